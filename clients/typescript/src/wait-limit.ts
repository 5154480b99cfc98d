/** A wait above zero limits the whole call, also while a port or its store hangs. */

import type { Port } from './port.js';
import { now } from './time.js';

/** The time beyond the wait for connecting and for the store's response. The documented bound is 1 s. */
const MARGIN_MS = 900;
/** With less, a healthy but distant store could fail at every address. */
const MIN_MS_PER_PORT = 500;

export class WaitLimit {
  readonly deadline: number;
  readonly #waitUntil: number;
  readonly #untried: Set<Port>;

  constructor(waitUntil: number, ports: Port[]) {
    this.deadline = waitUntil + MARGIN_MS;
    this.#waitUntil = waitUntil;
    this.#untried = new Set(ports);
  }

  /** How long the first request can be put off, and still have time for its response. */
  get spareMs(): number {
    return this.deadline - MIN_MS_PER_PORT - now();
  }

  /** After the wait itself, only a port that has not been tried gets a request. */
  allowsRetry(port: Port): boolean {
    return now() < (this.#untried.has(port) ? this.deadline : this.#waitUntil);
  }

  /** Returns when this port must have responded, so that the untried ones have time too. */
  startTry(port: Port): number {
    this.#untried.delete(port);
    const share = (this.deadline - now()) / (this.#untried.size + 1);
    return Math.min(now() + Math.max(share, MIN_MS_PER_PORT), this.deadline);
  }
}
