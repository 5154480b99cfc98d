/** The interface of a port, implemented by `HttpPort` and by the test double. */

/** Undefined parameters are omitted. */
export type Query = Record<string, string | number | bigint | boolean | undefined>;

export interface Candidate {
  election: string;
  id: string;
}

/** An event on a candidate's stream, or the response to a check. */
export interface PortMessage {
  event?: string;
  token?: bigint | null;
  ttl_ms?: number;
  hang_ms?: number;
  why?: string;
  leads?: boolean;
  valid_ms?: number;
  resume?: string;
  port?: string;
}

export interface Leader {
  id: string;
  value: string | null;
  token: bigint;
}

/** An event of an election, with the resulting state. `/openapi.json` of a port lists all fields. */
export interface ElectionEvent {
  event: string;
  /** `unknown`: the port cannot tell who leads. */
  view: 'led' | 'vacant' | 'unknown';
  leader: Leader | null;
  [field: string]: unknown;
}

export type View = Pick<ElectionEvent, 'view' | 'leader'>;

/** Requests have no timeout of their own: only the signal ends them. */
export interface Port {
  readonly name: string;
  /** What the port supports, of which only some depends on its store. Rejects if the port is too old. */
  features(signal: AbortSignal): Promise<string[]>;
  contend(candidate: Candidate, query: Query, signal: AbortSignal): Promise<AsyncGenerator<PortMessage, void>>;
  check(candidate: Candidate, query: Query, signal: AbortSignal): Promise<PortMessage>;
  release(candidate: Candidate, query: Query, signal: AbortSignal): Promise<void>;
  /** Without a token, the run took place under another election. */
  report?(candidate: Candidate, query: Query, signal: AbortSignal): Promise<void>;
  /**
   * The run counts as lost if the signal is aborted, or this process ends, before its result is recorded.
   * Resolves when the watch has ended, and rejects if it could not start.
   */
  watchRun?(candidate: Candidate, query: Query, signal: AbortSignal): Promise<void>;
  view(election: string, signal: AbortSignal): Promise<View>;
  /** The current state of the election, then its events. A keepalive is null. */
  events(election: string, signal: AbortSignal): AsyncIterable<ElectionEvent | null>;
}
