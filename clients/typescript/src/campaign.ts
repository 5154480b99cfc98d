/** The one rule: a body is told to stop before the lease ends, and leadership is released only after it has returned. */

import { Candidacy } from './candidacy.js';
import { CandidateRequest } from './candidate-request.js';
import { hasCode, isRetryable, messageOf, Refused, Unavailable } from './errors.js';
import { type Leadership, LeadershipMonitor } from './leadership.js';
import type { LeadOptions, TryOptions } from './options.js';
import { PortSelector } from './port-selector.js';
import { after, now, onAbort } from './time.js';

export type Body<T> = (leadership: Leadership) => T | PromiseLike<T>;

/** `skipped`: it was not this candidate's turn. `stopped`: the turn ended before the body had finished, or begun. */
export type Outcome<T> = { status: 'finished'; value: T } | { status: 'skipped' | 'stopped'; value?: undefined };

/**
 * Runs `body` whenever this process leads `election`, until the body finishes or `options.signal` is aborted.
 * Resolves when leadership is released: with the result of a body that has finished, else with undefined.
 */
export async function lead<T>(election: string, body: Body<T>, options: LeadOptions = {}): Promise<T | undefined> {
  const forever = { ...options, waitMs: undefined, slot: undefined };
  return (await new Campaign(election, body, forever).run()).value;
}

/**
 * Runs `body` at most once: if this process can lead `election` now, and `options.slot` has not had its turn.
 * Rejects with `Unavailable` when no port can tell within one lease.
 */
export async function tryLead<T>(election: string, body: Body<T>, options: TryOptions = {}): Promise<Outcome<T>> {
  return new Campaign(election, body, { ...options, waitMs: options.waitMs ?? 0 }).run();
}

class Campaign<T> {
  readonly #body: Body<T>;
  readonly #selector: PortSelector;
  readonly #request: CandidateRequest;
  readonly #signal: AbortSignal | undefined;
  readonly #isOnce: boolean;
  readonly #begun = now();
  /** An answer was lost, so this very candidate may have recorded the slot. */
  #isInDoubt = false;

  constructor(election: string, body: Body<T>, options: TryOptions) {
    if (typeof body !== 'function') throw new TypeError('the second argument must be the function that a leader runs');
    this.#body = body;
    this.#signal = options.signal;
    this.#isOnce = options.waitMs !== undefined;
    this.#selector = new PortSelector(options);
    this.#request = new CandidateRequest(election, options);
  }

  async run(): Promise<Outcome<T>> {
    try {
      while (!this.#signal?.aborted) {
        const outcome = await this.#contend();
        if (outcome) return outcome;
      }
      return { status: 'stopped' };
    } finally {
      this.#request.end();
    }
  }

  /** One candidacy. Gives nothing when another one is to follow. */
  async #contend(): Promise<Outcome<T> | undefined> {
    const candidacy = new Candidacy(this.#request, this.#selector);
    try {
      await candidacy.open(this.#signal);
    } catch (error) {
      if (this.#signal?.aborted) return undefined;
      this.#isInDoubt ||= candidacy.wasSent && (!(error instanceof Refused) || error.retryable);
      return this.#afterRefusal(error);
    }
    const cancel = onAbort(this.#signal, () => candidacy.changes.notify());
    try {
      const outcome = await this.#serve(candidacy);
      if (outcome) return outcome;
    } finally {
      cancel();
      await candidacy.close();
    }
    const { failure } = candidacy;
    if (failure === undefined) this.#selector.rewind();
    else if (isRetryable(failure) || hasCode(failure, 'no_candidate'))
      await this.#selector.failed(failure, this.#signal);
    else throw failure;
    return undefined;
  }

  async #afterRefusal(error: unknown): Promise<Outcome<T> | undefined> {
    const { election, ttlMs, waitMs = 0 } = this.#request;
    const unknown = (why: string) =>
      new Unavailable(`cannot tell whose turn it is in ${election}: ${why}. The body did not run`, { cause: error });
    if (hasCode(error, 'slot_taken', 'not_elected') && this.#isInDoubt && this.#request.hasSlot) {
      throw unknown('the slot may be recorded for an attempt of this process whose answer was lost');
    }
    if (hasCode(error, 'not_elected', 'slot_taken') || (this.#isOnce && hasCode(error, 'banned'))) {
      this.#selector.succeeded();
      return { status: 'skipped' };
    }
    const mayNextKnow = hasCode(error, 'too_old') && this.#selector.count > 1;
    if (!isRetryable(error) && !mayNextKnow) throw error;
    await this.#selector.failed(error, this.#signal);
    if (this.#isOnce && this.#selector.allFailed && now() - this.#begun > ttlMs + waitMs)
      throw unknown(messageOf(error));
    return undefined;
  }

  /** Runs the body, and again under the same token when only time had run short. */
  async #serve(candidacy: Candidacy): Promise<Outcome<T> | undefined> {
    const isOver = () => candidacy.end !== undefined || this.#signal?.aborted === true;
    const hasTime = () => candidacy.deadline - now() > candidacy.stopMs;
    for (;;) {
      // A single attempt is elected already, and does not wait for ever to hear for how long.
      await candidacy.changes.until(() => isOver() || hasTime(), this.#isOnce ? 2 * candidacy.ttlMs : undefined);
      const { token } = candidacy;
      const outcome = token !== undefined && !isOver() && hasTime() ? await this.#runBody(candidacy, token) : undefined;
      if (outcome) return outcome;
      if (this.#isOnce || this.#signal?.aborted) return { status: 'stopped' };
      if (isOver()) return undefined;
    }
  }

  /** Gives nothing when the body has not finished. */
  async #runBody(candidacy: Candidacy, token: bigint): Promise<Outcome<T> | undefined> {
    const watch = new LeadershipMonitor(candidacy, token, this.#signal);
    const subject = `the body that leads ${this.#request.election}`;
    let cancelWarning = () => {};
    const cancel = onAbort(watch.leadership.signal, () => {
      const warning = `${subject} was told to stop a lease ago, and still runs. Let it ask check(), and pass its signal on`;
      cancelWarning = after(candidacy.ttlMs, () => this.#selector.log(warning));
    });
    try {
      const value = await this.#body(watch.leadership);
      return watch.end() ? { status: 'finished', value } : undefined;
    } catch (error) {
      if (watch.end()) throw error;
      if (error instanceof Error && error.name === 'AbortError') return undefined;
      if (this.#isOnce || this.#signal?.aborted) throw error;
      // A fence that refuses a former leader is no reason to stop contending.
      this.#selector.log(`${subject} failed after it was told to stop: ${messageOf(error)}`);
      return undefined;
    } finally {
      cancel();
      cancelWarning();
    }
  }
}
