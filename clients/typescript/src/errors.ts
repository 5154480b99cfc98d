/** What can go wrong, and why a body is told to stop. */

export interface Problem {
  title: string;
  detail: string;
  next: string;
  code: string;
  retryable?: boolean;
  status?: number;
}

/** A port said no, or cannot be asked as it was named. `tenure explain` knows the codes of ports. */
export class Refused extends Error {
  override readonly name = 'Refused';
  readonly code: string;
  readonly retryable: boolean;
  /** The status of HTTP, if a port has answered. */
  readonly status: number | undefined;

  constructor({ title, detail, next, code, retryable = false, status }: Problem) {
    super(`${title}: ${detail}. Next: ${next}`);
    this.code = code;
    this.retryable = retryable;
    this.status = status;
  }
}

/** No port gave an answer in time. That is neither yes nor no. */
export class Unavailable extends Error {
  override readonly name = 'Unavailable';
}

export type StopReason = 'application' | 'hand_over' | 'lost' | 'time_short' | 'disconnected';

const WORDS: Record<StopReason, string> = {
  application: 'the application stops',
  hand_over: 'another candidate is to lead',
  lost: 'the tenure is lost',
  time_short: 'the lease was not renewed in time',
  disconnected: 'the connection to the port is gone',
};

/** The `reason` of a leadership's signal. It has the name by which libraries know an abort. */
export class Stopped extends Error {
  override readonly name = 'AbortError';

  constructor(readonly reason: StopReason) {
    super(`the leader must stop: ${WORDS[reason]}`);
  }
}

export function badOption(title: string, detail: string, next: string): Refused {
  return new Refused({ title, detail, next, code: 'bad_option' });
}

export function hasCode(error: unknown, ...codes: string[]): error is Refused {
  return error instanceof Refused && codes.includes(error.code);
}

/** Whether asking again can help. An id is free again, and a ban is over, after a while. */
export function mayPass(error: unknown): boolean {
  return !(error instanceof Refused) || error.retryable || ['duplicate', 'banned'].includes(error.code);
}

/** The error for a name with several addresses has a code, but no message. */
export function wordsOf(error: unknown): string {
  return error instanceof Error ? error.message || String((error as { code?: string }).code) : String(error);
}
