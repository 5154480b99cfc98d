/** What a campaign needs of a port. HTTP is one way to get it, the test double is another. */

export interface Candidate {
  election: string;
  id: string;
}

/** A line of the answer to a campaign, or the answer to a check. */
export interface Told {
  event?: string;
  token?: bigint | null;
  ttl_ms?: number;
  hang_ms?: number;
  why?: string;
  leads?: boolean;
  valid_ms?: number;
  resume?: string;
}

export interface Leader {
  id: string;
  value: string | null;
  token: bigint;
}

/** Something that happened to an election, and how it stands then. `/openapi.json` of a port lists all fields. */
export interface ElectionEvent {
  event: string;
  /** `unknown`: the port cannot tell who leads. */
  view: 'led' | 'vacant' | 'unknown';
  leader: Leader | null;
  [field: string]: unknown;
}

export type View = Pick<ElectionEvent, 'view' | 'leader'>;

/** Only the signal ends a request that gets no answer. */
export interface Port {
  readonly name: string;
  /** The parameters that it knows beyond those of the first release. */
  abilities(signal: AbortSignal): Promise<string[]>;
  contend(who: Candidate, query: Record<string, string>, signal: AbortSignal): Promise<AsyncIterable<Told>>;
  check(who: Candidate, signal: AbortSignal): Promise<Told>;
  release(who: Candidate, token: bigint | undefined, signal: AbortSignal): Promise<void>;
  view(election: string, signal: AbortSignal): Promise<View>;
  /** How the election stands, then what happens to it. A mere sign of life is null. */
  events(election: string, signal: AbortSignal): AsyncIterable<ElectionEvent | null>;
}
