/** Errors, and the reasons for which a body is stopped. */

export interface Problem {
  title: string;
  detail: string;
  next: string;
  code: string;
  retryable?: boolean;
  status?: number;
  slot?: string | undefined;
}

/** A port rejected the request, or an option is invalid. `tenure explain CODE` has details on a port's codes. */
export class Refused extends Error {
  override readonly name = 'Refused';
  readonly code: string;
  readonly retryable: boolean;
  /** The HTTP status, if a port responded. */
  readonly status: number | undefined;
  /** With `slot_taken`: the recorded slot. */
  readonly slot: string | undefined;

  constructor({ title, detail, next, code, retryable = false, status, slot }: Problem) {
    super(`${title}: ${detail}. Next: ${next}`);
    this.code = code;
    this.retryable = retryable;
    this.status = status;
    this.slot = slot;
  }
}

/** No port or store responded in time, so the state of the election is unknown. */
export class Unavailable extends Error {
  override readonly name = 'Unavailable';
}

/** The work outlasted its lock without noticing, so it may have overlapped with another holder's. */
export class LockLost extends Error {
  override readonly name = 'LockLost';

  constructor(election: string, token: bigint) {
    const what = 'lock was lost before the work ended; another process may have held it meanwhile';
    super(`${what} (election ${election}, token ${token})`);
  }
}

export type StopReason = 'application' | 'hand_over' | 'lost' | 'time_short' | 'disconnected';

const STOP_MESSAGES: Record<StopReason, string> = {
  application: 'the application is stopping',
  hand_over: 'leadership is being handed over',
  lost: 'the tenure is lost',
  time_short: 'the lease was not renewed in time',
  disconnected: 'the connection to the port is gone',
};

/** The `reason` of a leadership's signal. Its name lets libraries recognise it as an abort. */
export class Stopped extends Error {
  override readonly name = 'AbortError';

  constructor(readonly reason: StopReason) {
    super(`the leader must stop: ${STOP_MESSAGES[reason]}`);
  }
}

export function badOption(title: string, detail: string, next: string): Refused {
  return new Refused({ title, detail, next, code: 'bad_option' });
}

export function hasCode(error: unknown, ...codes: string[]): error is Refused {
  return error instanceof Refused && codes.includes(error.code);
}

/** Whether the same request may succeed later. Duplicate ids and bans expire. */
export function isRetryable(error: unknown): boolean {
  return !(error instanceof Refused) || error.retryable || ['duplicate', 'banned'].includes(error.code);
}

/** The last error of a port that responded, since that names the cause; else the last one. */
export function mainCause(errors: unknown[]): unknown {
  const responses = errors.filter((error) => error instanceof Refused && error.status && error.code !== 'other');
  return responses.at(-1) ?? errors.at(-1);
}

/** The connection error for a host with several addresses has a code but no message. */
export function messageOf(error: unknown): string {
  return error instanceof Error ? error.message || String((error as { code?: string }).code) : String(error);
}
