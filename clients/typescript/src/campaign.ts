/** The one rule: a body is told to stop before the lease ends, and leadership is released only after it has returned. */

import { Application } from './application.js';
import { Contest } from './contest.js';
import { hasCode, mayPass, Refused, Unavailable, wordsOf } from './errors.js';
import { type Leadership, Watch } from './leadership.js';
import type { LeadOptions, TryOptions } from './options.js';
import { Ports } from './ports.js';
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
  readonly #ports: Ports;
  readonly #wanted: Application;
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
    this.#ports = new Ports(options);
    this.#wanted = new Application(election, options);
  }

  async run(): Promise<Outcome<T>> {
    try {
      while (!this.#signal?.aborted) {
        const outcome = await this.#contend();
        if (outcome) return outcome;
      }
      return { status: 'stopped' };
    } finally {
      this.#wanted.end();
    }
  }

  /** One contest. Gives nothing when another one is to follow. */
  async #contend(): Promise<Outcome<T> | undefined> {
    const contest = new Contest(this.#wanted, this.#ports);
    try {
      await contest.open(this.#signal);
    } catch (error) {
      if (this.#signal?.aborted) return undefined;
      this.#isInDoubt ||= contest.wasSent && (!(error instanceof Refused) || error.retryable);
      return this.#afterRefusal(error);
    }
    const cancel = onAbort(this.#signal, () => contest.changes.tell());
    try {
      const outcome = await this.#serve(contest);
      if (outcome) return outcome;
    } finally {
      cancel();
      await contest.close();
    }
    const { failure } = contest;
    if (failure === undefined) this.#ports.rewind();
    else if (mayPass(failure) || hasCode(failure, 'no_candidate')) await this.#ports.failed(failure, this.#signal);
    else throw failure;
    return undefined;
  }

  async #afterRefusal(error: unknown): Promise<Outcome<T> | undefined> {
    const { election, ttlMs, waitMs = 0 } = this.#wanted;
    const unknown = (why: string) =>
      new Unavailable(`cannot tell whose turn it is in ${election}: ${why}. The body did not run`, { cause: error });
    if (hasCode(error, 'slot_taken', 'not_elected') && this.#isInDoubt && this.#wanted.hasSlot) {
      throw unknown('the slot may be recorded for an attempt of this process whose answer was lost');
    }
    if (hasCode(error, 'not_elected', 'slot_taken') || (this.#isOnce && hasCode(error, 'banned'))) {
      this.#ports.answered();
      return { status: 'skipped' };
    }
    const mayNextKnow = hasCode(error, 'too_old') && this.#ports.count > 1;
    if (!mayPass(error) && !mayNextKnow) throw error;
    await this.#ports.failed(error, this.#signal);
    if (this.#isOnce && this.#ports.haveAllFailed && now() - this.#begun > ttlMs + waitMs)
      throw unknown(wordsOf(error));
    return undefined;
  }

  /** Runs the body, and again under the same token when only time had run short. */
  async #serve(contest: Contest): Promise<Outcome<T> | undefined> {
    const isOver = () => contest.end !== undefined || this.#signal?.aborted === true;
    const hasTime = () => contest.deadline - now() > contest.stopMs;
    for (;;) {
      // A single attempt is elected already, and does not wait for ever to hear for how long.
      await contest.changes.until(() => isOver() || hasTime(), this.#isOnce ? 2 * contest.ttlMs : undefined);
      const { token } = contest;
      const outcome = token !== undefined && !isOver() && hasTime() ? await this.#runBody(contest, token) : undefined;
      if (outcome) return outcome;
      if (this.#isOnce || this.#signal?.aborted) return { status: 'stopped' };
      if (isOver()) return undefined;
    }
  }

  /** Gives nothing when the body has not finished. */
  async #runBody(contest: Contest, token: bigint): Promise<Outcome<T> | undefined> {
    const watch = new Watch(contest, token, this.#signal);
    const subject = `the body that leads ${this.#wanted.election}`;
    let cancelWarning = () => {};
    const cancel = onAbort(watch.leadership.signal, () => {
      const warning = `${subject} was told to stop a lease ago, and still runs. Let it ask check(), and pass its signal on`;
      cancelWarning = after(contest.ttlMs, () => this.#ports.log(warning));
    });
    try {
      const value = await this.#body(watch.leadership);
      return watch.end() ? { status: 'finished', value } : undefined;
    } catch (error) {
      if (watch.end()) throw error;
      if (error instanceof Error && error.name === 'AbortError') return undefined;
      if (this.#isOnce || this.#signal?.aborted) throw error;
      // A fence that refuses a former leader is no reason to stop contending.
      this.#ports.log(`${subject} failed after it was told to stop: ${wordsOf(error)}`);
      return undefined;
    } finally {
      cancel();
      cancelWarning();
    }
  }
}
