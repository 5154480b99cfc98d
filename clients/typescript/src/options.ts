/** The options of the public functions. */

import type { Port } from './port.js';

export interface ConnectOptions {
  /** The HTTP port of a node or agent, or several, or `mem://`. Default: `TENURE_HTTP`, else `127.0.0.1:7480`. */
  url?: string | readonly string[] | undefined;
  /** The secret of the port's `--http-token-file`. */
  token?: string | undefined;
  /** A file with that secret, reread for each connection. Default: `TENURE_HTTP_TOKEN_FILE`. */
  tokenFile?: string | undefined;
  /** A file with the CA that signed the port's certificate. Default: `TENURE_HTTP_CA`, else the CAs of Node. */
  caFile?: string | undefined;
  /** A file with a client certificate. Default: `TENURE_HTTP_CERT`. */
  certFile?: string | undefined;
  /** A file with its key. Default: `TENURE_HTTP_KEY`, else the file of the certificate. */
  keyFile?: string | undefined;
  /** A `MemoryStore` of `tenure/testing`, in place of any port. */
  store?: { readonly port: Port } | undefined;
  /** Stops the campaign or the observer. */
  signal?: AbortSignal | undefined;
  /** Receives warnings. Default: `console.warn`. */
  log?: ((message: string) => void) | undefined;
}

export interface LeadOptions extends ConnectOptions {
  /** The name of this candidate. Default: `HOST-PID`. */
  id?: string | undefined;
  /** What observers see of the leader, such as its address. Default: the id. */
  value?: string | undefined;
  /** The higher one leads first. */
  priority?: number | undefined;
  /** Orders candidates of the same priority, as in `tenure campaign`. */
  rank?: number | bigint | undefined;
  /** The lease. Default: 5000. */
  ttlMs?: number | undefined;
  /** For how long a process on the port's machine may be busy and keep its token. Default: 30000, or a longer lease. */
  hangMs?: number | undefined;
  /** Whether the next one may lead as soon as this process is dead. Set it to false if its children can outlive it. */
  pid?: boolean | undefined;
  /**
   * Whether `lead` records a service, which is reported when it is stopped or its body throws. Default: true. Turn it
   * off for elections that come and go.
   */
  service?: boolean | undefined;
}

export interface DeadlineOptions {
  /** The job is overdue after this long without a success; 0 for never. */
  expectEveryMs?: number | undefined;
  /** The time from this tick to the next. Without `expectEveryMs`, the job is overdue if that one is missed. */
  nextRunMs?: number | undefined;
}

export interface TryOptions extends LeadOptions, DeadlineOptions {
  /** For how long to wait for the election. Default: 0. Above 0, it limits the call to this plus a second. */
  waitMs?: number | undefined;
  /** Lead only if neither this key nor a later one, byte by byte, has been taken. */
  slot?: string | undefined;
  /** Whether the wait ends as soon as another candidate has taken the slot. */
  skipIfTaken?: boolean | undefined;
  /**
   * Whether the run and its result appear in `tenure jobs`. By default they do if there is a slot or a deadline, or
   * if the election is a job already.
   */
  record?: boolean | undefined;
}
