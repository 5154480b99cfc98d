/** A body is told to stop before the lease ends, and leadership is released only after the body has returned. */

import { inspect } from 'node:util';
import { Candidacy } from './candidacy.js';
import { CandidateRequest } from './candidate-request.js';
import { hasCode, LockLost, messageOf, Refused, Unavailable } from './errors.js';
import { FailedPut } from './failed-put.js';
import { type Leadership, LeadershipMonitor } from './leadership.js';
import type { LeadOptions, TryOptions } from './options.js';
import { trackRelease, waitForReleases } from './pending-releases.js';
import { PortSelector } from './port-selector.js';
import { failedRun } from './report.js';
import { after, now, onAbort, sleep } from './time.js';
import { WaitLimit } from './wait-limit.js';

const MAX_RETRY_DELAY_S = 30;
/** How long a service that is stopped waits for the response to its `PUT`. */
const PENDING_PUT_TIMEOUT_MS = 1000;
/** How long a call waits for the release of an earlier one that has given up. */
const PENDING_RELEASE_TIMEOUT_MS = 1000;

/** By the signal of a running body: the ports and the election that it holds. */
const heldLocks = new WeakMap<AbortSignal, string>();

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

export interface BackgroundCampaign {
  /** Tells the body to stop. Resolves when it has returned and leadership is released; never rejects. */
  close(): Promise<void>;
}

/** Runs `lead` in the background. Errors are logged, and it contends again after a backoff. Invalid options throw. */
export function start(election: string, body: Body<unknown>, options: LeadOptions = {}): BackgroundCampaign {
  const stop = new AbortController();
  const { signal } = stop;
  const forever = { ...options, signal, waitMs: undefined, slot: undefined };
  const retry = async (first: Campaign<unknown>) => {
    for (let failures = 0; ; failures += 1) {
      const delay = Math.min(2 ** failures, MAX_RETRY_DELAY_S);
      try {
        const { status } = await (failures ? new Campaign(election, body, forever) : first).run();
        if (status !== 'finished' || options.service === false) return;
        return first.log(`the body for ${election} returned, so this process stops contending`);
      } catch (error) {
        const then = signal.aborted ? '' : `; contending again in ${delay} s`;
        const cause = error instanceof Refused ? error.message : inspect(error);
        first.log(`the campaign for ${election} failed${then}: ${cause}`);
      }
      await sleep(delay * 1000, signal);
      if (signal.aborted) return;
    }
  };
  const first = new Campaign(election, body, forever);
  const cancel = onAbort(options.signal, () => stop.abort());
  const ended = retry(first).finally(cancel);
  return {
    close() {
      stop.abort();
      return ended;
    },
  };
}

/**
 * Runs `body` at most once: if this process can lead `election` now, and `options.slot` is not taken.
 * If `options.signal` is aborted before the body has begun, it resolves at once, and releases in the background.
 *
 * In an outage it rejects with `Unavailable`: within a second after a `waitMs` above 0, and otherwise when every port
 * has failed and one lease has passed. A request that may have taken the slot is read to its end, and retried.
 * Rejects with `LockLost` if the body returns after its lock was lost, and has not seen a stop.
 */
export async function tryLead<T>(election: string, body: Body<T>, options: TryOptions = {}): Promise<Outcome<T>> {
  return new Campaign(election, body, { ...options, waitMs: options.waitMs ?? 0 }).run();
}

/** `tryLead` for the scheduler plug-ins: it retries for a lease beyond its wait, and only logs a lost lock. */
export async function tryTick<T>(election: string, body: Body<T>, options: TryOptions): Promise<Outcome<T>> {
  return new Campaign(election, body, { ...options, waitMs: options.waitMs ?? 0 }, true).run();
}

class Campaign<T> {
  readonly #body: Body<T>;
  readonly #selector: PortSelector;
  readonly #request: CandidateRequest;
  readonly #signal: AbortSignal | undefined;
  /** Aborted by `#signal`, or when the wait's limit has passed. */
  readonly #stop = new AbortController();
  /** Whether a caller, not a plug-in, makes a single attempt. */
  readonly #isDirectAttempt: boolean;
  readonly #waitLimit: WaitLimit | undefined;
  readonly #released = Promise.withResolvers<void>();
  #isOpening = false;
  #hasBegun = false;
  #result = failedRun('the body did not start');
  /** Whether the body has ended without having been told to stop. Only then does a service have a result. */
  #hasFinished = false;
  readonly #failedPut: FailedPut;
  /** Whether a failed `PUT` of this campaign may have taken the slot. */
  #mayHaveSlot = false;

  constructor(election: string, body: Body<T>, options: TryOptions, isTick = false) {
    if (typeof body !== 'function') throw new TypeError('the second argument must be the function that a leader runs');
    this.#body = body;
    this.#signal = options.signal;
    this.#selector = new PortSelector(options, options.waitMs !== undefined);
    this.#request = new CandidateRequest(election, options);
    this.#failedPut = new FailedPut(this.#selector.names, election, this.#request.id);
    this.#isDirectAttempt = this.#request.isSingleAttempt && !isTick;
    if (this.#isDirectAttempt && options.waitMs) {
      this.#waitLimit = new WaitLimit(this.#request.waitUntil, this.#selector.inOrder);
    }
  }

  log(message: string): void {
    this.#selector.log(message);
  }

  get #lockKey(): string {
    return `${this.#selector.names}\n${this.#request.election}`;
  }

  /** Calls without an id count as one candidate, although each gets a default id that is not in use. */
  get #candidateKey(): string {
    return `${this.#lockKey}\n${this.#request.options.id ?? ''}`;
  }

  get #isStopped(): boolean {
    return this.#signal?.aborted || this.#stop.signal.aborted;
  }

  /** A job whose slot is in doubt retries beyond its wait: nobody else will do its work. */
  get #limit(): WaitLimit | undefined {
    return this.#mayHaveSlot && this.#request.options.slot !== undefined ? undefined : this.#waitLimit;
  }

  get #waitAllowsRetry(): boolean {
    return this.#isStopped || (this.#limit?.allowsRetry(this.#selector.current) ?? true);
  }

  /** A call counts as nested only if it was passed the body's signal. Any other may belong to an unrelated request. */
  #warnIfNested(): void {
    const { election, isSingleAttempt, options } = this.#request;
    if (!this.#signal || this.#signal.aborted || heldLocks.get(this.#signal) !== this.#lockKey) return;
    if (isSingleAttempt && !options.waitMs) return;
    const what = 'this call is waiting for a lock that its caller already holds';
    this.log(`${what}; locks are not reentrant (election ${election})`);
  }

  /** A caller that gives up before its body has begun does not wait for the release. */
  async run(): Promise<Outcome<T>> {
    this.#warnIfNested();
    const { isSingleAttempt, options } = this.#request;
    const gaveUp = Promise.withResolvers<Outcome<T>>();
    const giveUp = () => {
      trackRelease(this.#candidateKey, this.#released.promise);
      gaveUp.resolve({ status: 'stopped' });
    };
    const cancels: (() => void)[] = [];
    const onStop = () => {
      this.#stop.abort();
      if (!isSingleAttempt) cancels.push(after(PENDING_PUT_TIMEOUT_MS, () => this.#isOpening && giveUp()));
      else if (!this.#hasBegun) giveUp();
    };
    const onDeadline = () => {
      if (this.#hasBegun) return;
      trackRelease(this.#candidateKey, this.#released.promise);
      gaveUp.reject(this.#waitEnded());
      this.#stop.abort();
    };
    cancels.push(onAbort(this.#signal, onStop));
    // A job's request may take its slot, so its caller waits for the response.
    if (this.#limit && options.slot === undefined) cancels.push(after(this.#limit.deadline - now(), onDeadline));
    try {
      return await Promise.race([this.#contendUntilDone(), gaveUp.promise]);
    } finally {
      for (const cancel of cancels) cancel();
    }
  }

  async #contendUntilDone(): Promise<Outcome<T>> {
    try {
      const timeoutMs = Math.min(PENDING_RELEASE_TIMEOUT_MS, this.#waitLimit?.spareMs ?? Number.POSITIVE_INFINITY);
      await waitForReleases(this.#candidateKey, timeoutMs, this.#stop.signal);
      while (!this.#isStopped) {
        const outcome = await this.#contend();
        if (outcome) return outcome;
        if (!this.#waitAllowsRetry) throw this.#waitEnded();
      }
      return { status: 'stopped' };
    } finally {
      this.#request.end();
      this.#failedPut.end();
      this.#released.resolve();
    }
  }

  /** Runs one candidacy. Returns undefined if another should follow. */
  async #contend(): Promise<Outcome<T> | undefined> {
    const { signal } = this.#stop;
    const candidacy = new Candidacy(this.#request, this.#selector, () => this.#failedPut.onLease());
    try {
      this.#isOpening = true;
      await candidacy.open(signal, this.#limit?.startTry(this.#selector.current)).finally(() => {
        this.#isOpening = false;
      });
    } catch (error) {
      if (this.#isStopped) return undefined;
      if (!hasCode(error, 'duplicate') && (!(error instanceof Refused) || error.retryable)) {
        this.#failedPut.onFailure(candidacy.putSent, candidacy.ttlMs);
        this.#mayHaveSlot ||= candidacy.putSent && !hasCode(error, 'no_quorum');
      }
      return this.#onRejected(error);
    }
    const cancel = onAbort(signal, () => candidacy.changes.notify());
    try {
      const outcome = await this.#runWhileLeading(candidacy);
      if (outcome) return outcome;
    } finally {
      cancel();
      const { isJob, isService } = this.#request;
      await candidacy.close(isJob ? this.#result : {}, isService && this.#hasFinished ? this.#result : {});
    }
    const { failure, ttlMs } = candidacy;
    this.#failedPut.onFailure(true, ttlMs);
    this.#mayHaveSlot = true;
    if (candidacy.isStranded) {
      const what = `giving up the tenure of ${this.#request.election}: no check has confirmed it for a whole lease`;
      this.#selector.log(`${what}. Is ${this.#selector.current.name} a load balancer?`);
      await sleep(ttlMs, signal);
    } else if (failure === undefined) this.#selector.rewind();
    else if (this.#selector.mayRetry(failure) || hasCode(failure, 'no_candidate', 'wrong_port')) {
      await this.#selector.failed(failure, signal);
    } else throw failure;
    return undefined;
  }

  /**
   * Decides whether a failed `PUT` is retried, is a skip, or is an error. A refusal counts as a skip only if it cannot
   * have been caused by an earlier `PUT` of this campaign whose response was lost.
   */
  async #onRejected(error: unknown): Promise<Outcome<T> | undefined> {
    const { ttlMs, waitUntil, isSingleAttempt, options } = this.#request;
    // After a port's crash, the candidate with our id is our own until its lease expires.
    const isExpected = hasCode(error, 'duplicate') && this.#failedPut.mayHoldId;
    const isIdInUse = isSingleAttempt && hasCode(error, 'duplicate') && !isExpected;
    const isBusy = (isIdInUse && now() >= waitUntil) || hasCode(error, 'not_elected', 'slot_taken');
    if (isBusy && this.#mayHaveSlot && options.slot !== undefined) {
      throw this.#unavailable('an earlier request of this process may have taken the slot', error);
    }
    if (isBusy || (isSingleAttempt && hasCode(error, 'banned'))) {
      this.#selector.succeeded();
      if (options.slot !== undefined) this.#logSkippedSlot(error as Refused, options.slot);
      return { status: 'skipped' };
    }
    if (!this.#selector.mayRetry(error)) throw error;
    const backoff = this.#selector.failed(error, this.#stop.signal, isExpected);
    if (this.#waitAllowsRetry) await backoff;
    if (isIdInUse && !this.#waitAllowsRetry) return this.#onRejected(error);
    if (isSingleAttempt && !this.#limit && this.#selector.triedEnough && now() > waitUntil + ttlMs) {
      if (isExpected) throw this.#unavailable('an earlier request failed, and may still hold this id', error);
      throw this.#unavailable(messageOf(this.#selector.cause), this.#selector.cause);
    }
    return undefined;
  }

  #unavailable(why: string, cause: unknown): Unavailable {
    const { election, options } = this.#request;
    const subject = options.slot === undefined ? election : `${election} for slot ${options.slot}`;
    return new Unavailable(`cannot determine the leader of ${subject}: ${why}. The body did not run`, { cause });
  }

  #waitEnded(): Unavailable {
    const { cause } = this.#selector;
    const why = 'the wait ended before the store answered';
    if (!cause) return this.#unavailable(why, cause);
    const detail = messageOf(cause);
    return this.#unavailable(detail.includes(why) ? detail : `${why}: ${detail}`, cause);
  }

  /** Logs a skip unless it is the normal case: another candidate has taken this slot, or is taking it. */
  #logSkippedSlot({ code, slot: taken }: Refused, slot: string): void {
    const { election, options } = this.#request;
    const skipping = `skipping slot ${slot} of ${election}`;
    if (taken !== undefined && taken !== slot) {
      const remedy = `run \`tenure forget ${election}\` at Tenure's nodes, or rename the task on other stores`;
      const next = `If a wrong clock or a manual run caused that, ${remedy}`;
      this.#selector.log(`${skipping}: the later slot ${taken} is already taken. ${next}`);
    } else if (code !== 'slot_taken' && options.waitMs) {
      this.#selector.log(`${skipping}: it is paused, or still running (${code})`);
    }
  }

  /** Runs the body, and runs it again under the same token if it stopped only because time ran short. */
  async #runWhileLeading(candidacy: Candidacy): Promise<Outcome<T> | undefined> {
    const isOver = () => candidacy.end !== undefined || this.#isStopped;
    for (;;) {
      await candidacy.changes.until(() => isOver() || candidacy.hasTime, this.#confirmTimeoutMs(candidacy));
      const { token } = candidacy;
      const canStart = token !== undefined && !isOver() && candidacy.hasTime;
      const outcome = canStart ? await this.#runBody(candidacy, token) : undefined;
      if (outcome) return outcome;
      // A waiter whose first check has failed goes on as after any other failed request.
      if (this.#waitLimit && !this.#hasBegun && !this.#isStopped) return undefined;
      if (this.#request.isSingleAttempt || this.#isStopped) return { status: 'stopped' };
      if (isOver()) return undefined;
    }
  }

  #confirmTimeoutMs(candidacy: Candidacy): number | undefined {
    return this.#request.isSingleAttempt ? 2 * candidacy.ttlMs : undefined;
  }

  /** Returns undefined if the body has not finished. */
  async #runBody(candidacy: Candidacy, token: bigint): Promise<Outcome<T> | undefined> {
    this.#hasBegun = true;
    const monitor = new LeadershipMonitor(candidacy, token, this.#signal);
    heldLocks.set(monitor.signal, this.#lockKey);
    const { election } = this.#request;
    const subject = `the body that leads ${election}`;
    let cancelWarning = () => {};
    const cancel = onAbort(monitor.signal, () => {
      cancelWarning = after(candidacy.ttlMs, () => {
        if (!monitor.latest.reason || monitor.latest.isResuming) return;
        this.#selector.log(
          `${subject} was told to stop a lease ago, and still runs. It should use check() or its signal`,
        );
      });
    });
    let settled: { value: T } | { error: unknown };
    try {
      settled = { value: await this.#body(monitor.leadership) };
    } catch (error) {
      settled = { error };
    }
    cancel();
    cancelWarning();
    const stopSeen = monitor.end();
    if (stopSeen) this.#result = failedRun(`stopped: ${monitor.latest.reason}`);
    else this.#result = 'error' in settled ? failedRun(settled.error) : { result: 'ok' };
    const isUnbroken = !stopSeen && (await this.#isTenureUnbroken(candidacy));
    if (!stopSeen && !isUnbroken) {
      const loss = new LockLost(election, token);
      if (this.#isDirectAttempt && 'value' in settled) {
        this.#result = failedRun(loss);
        throw loss;
      }
      this.log(loss.message);
      if (this.#isDirectAttempt && 'error' in settled) throw settled.error;
    }
    this.#hasFinished = isUnbroken && !this.#signal?.aborted;
    if ('value' in settled) return this.#hasFinished ? { status: 'finished', value: settled.value } : undefined;
    const { error } = settled;
    if (this.#hasFinished) throw error;
    if (error instanceof Error && error.name === 'AbortError') return undefined;
    if (this.#request.isSingleAttempt || this.#signal?.aborted) throw error;
    // Such as a fence that rejected the token, which is no reason to stop contending.
    this.#selector.log(`${subject} failed after it was told to stop: ${messageOf(error)}`);
    return undefined;
  }

  /** A body that blocks the event loop may outlast its deadline, yet keep its tenure. Only a renewal shows that. */
  async #isTenureUnbroken(candidacy: Candidacy): Promise<boolean> {
    const isValid = () => now() < candidacy.deadline;
    const isOver = () => candidacy.end === 'lost' || candidacy.end === 'disconnected' || !!this.#signal?.aborted;
    await candidacy.changes.until(() => isValid() || isOver(), this.#confirmTimeoutMs(candidacy));
    return isValid();
  }
}
