/** Tries the ports in round-robin order, and logs outages. */

import { badOption, hasCode, isRetryable, mainCause, messageOf, Refused } from './errors.js';
import { HttpPort } from './http.js';
import { memoryPort } from './memory.js';
import type { ConnectOptions } from './options.js';
import type { Port } from './port.js';
import { now, sleep } from './time.js';

type Log = (message: string) => void;

const MAX_BACKOFF_MS = 400;
const LOG_INTERVAL_MS = 60_000;
const ACCESS_ERRORS = ['tls', 'unauthorized', 'other_user', 'other_host', 'other', 'unsupported', 'bad_option'];

const toConsole: Log = (message) => console.warn(`tenure: ${message}`);
/** By logger: when each ongoing problem was logged, so that a hundred campaigns log it only once. */
const loggedProblems = new WeakMap<Log, Map<string, number>>();

/** By list of ports: the index of the one that last responded to a single attempt. */
const lastGood = new Map<string, number>();

function resolvePorts(options: ConnectOptions, log: Log): Port[] {
  if (options.store) return [options.store.port];
  const given = options.url ?? (process.env.TENURE_HTTP?.trim() || '127.0.0.1:7480');
  const urls = [given].flat().flatMap((list) => list.split(/[\s,]+/).filter(Boolean));
  if (urls.length === 0) throw badOption('no port is configured', 'the list of URLs is empty', 'name one');
  const memory = memoryPort(urls, log);
  return memory ? [memory] : urls.map((url) => new HttpPort(url, options));
}

export class PortSelector {
  readonly #all: Port[];
  readonly #log: Log;
  readonly #logged: Map<string, number>;
  readonly #names: string;
  readonly #isSticky: boolean;
  readonly #rejecting = new Set<Port>();
  /** Each port's latest error since the last success, oldest first. */
  readonly #errors = new Map<Port, unknown>();
  #hasConnected = false;
  #index = 0;
  #failures = 0;
  #refusal: string | undefined;

  constructor(options: ConnectOptions, isSticky = false) {
    this.#log = options.log ?? toConsole;
    this.#all = resolvePorts(options, (message) => this.log(message));
    this.#names = this.#all.map((port) => port.name).join(', ');
    this.#isSticky = isSticky && this.#all.length > 1;
    if (this.#isSticky) this.#index = lastGood.get(this.#names) ?? 0;
    this.#logged = loggedProblems.getOrInsert(this.#log, new Map());
  }

  get current(): Port {
    return this.#all[this.#index % this.#all.length] as Port;
  }

  get names(): string {
    return this.#names;
  }

  /** Whether every port has failed since the last success. */
  get allFailed(): boolean {
    return this.#failures >= this.#all.length;
  }

  /** Whether a single attempt may give up. One address may be a balancer for several ports. */
  get triedEnough(): boolean {
    return this.allFailed && this.#failures >= 3;
  }

  /** The error to report for the failures since the last success. */
  get cause(): unknown {
    return mainCause([...this.#errors.values()]);
  }

  /** Returns to the first port, which should be the nearest. */
  rewind(): void {
    this.#index = 0;
  }

  /** All ports, with the current one first. */
  get inOrder(): Port[] {
    const index = this.#index % this.#all.length;
    return [...this.#all.slice(index), ...this.#all.slice(0, index)];
  }

  /** A bad certificate, token, address or version is final only if every port has one, and none has worked before. */
  mayRetry(error: unknown): boolean {
    if (isRetryable(error)) return true;
    if (!hasCode(error, ...ACCESS_ERRORS)) return false;
    this.#rejecting.add(this.current);
    if (!this.#hasConnected && this.#rejecting.size === this.#all.length) return false;
    this.logThrottled(`access ${this.current.name}`, `cannot use ${this.current.name}: ${error.message}`);
    return true;
  }

  succeeded(): void {
    this.#hasConnected = true;
    this.#failures = 0;
    this.#errors.clear();
    this.#refusal = undefined;
    if (this.#isSticky) lastGood.set(this.#names, this.#index % this.#all.length);
    if (this.#logged.delete(this.#names)) this.log(`${this.current.name} is reachable`);
  }

  /** Moves to the next port, with exponential backoff. */
  async failed(error: unknown, signal: AbortSignal | undefined, isExpected = false): Promise<void> {
    this.#failures += 1;
    this.#errors.delete(this.current);
    this.#errors.set(this.current, error);
    if (hasCode(error, 'duplicate', 'banned')) {
      // Every port would respond the same.
      if (this.#refusal !== error.code && !isExpected) {
        this.log(`retrying after a rejection: ${error.message}`);
        this.#refusal = error.code;
      }
    } else {
      this.#index += 1;
      // The first failure may only be a closed connection, so it does not count.
      if (this.#failures > this.#all.length && !this.#logged.has(this.#names)) {
        this.#logged.set(this.#names, now());
        const { cause } = this;
        const next = 'Is `tenure agent` or `tenure node --http` running there?';
        if (cause instanceof Refused && cause.status) this.log(`${cause.message}. Retrying at ${this.#names}`);
        else this.log(`no port is reachable at ${this.#names}, retrying: ${messageOf(error)}. ${next}`);
      }
    }
    const rounds = Math.floor(this.#failures / this.#all.length);
    await sleep(Math.min(MAX_BACKOFF_MS, 20 * 2 ** rounds) * (0.5 + Math.random() / 2), signal);
  }

  log(message: string): void {
    try {
      this.#log(message);
    } catch {
      // A logger that throws must not end the checks while a body runs.
    }
  }

  /** Logs at most one message per subject and minute. */
  logThrottled(subject: string, message: string): void {
    if (now() - (this.#logged.get(subject) ?? -LOG_INTERVAL_MS) < LOG_INTERVAL_MS) return;
    this.#logged.set(subject, now());
    this.log(message);
  }
}
