/** One wait for the election and the tenure that follows, at one port or at several in turn. */

import type { CandidateRequest } from './candidate-request.js';
import { hasCode, messageOf, Refused } from './errors.js';
import type { Port, PortMessage, Query } from './port.js';
import type { PortSelector } from './port-selector.js';
import { deliver } from './report.js';
import { abortAfter, after, Notifier, now, onAbort, sleep, withTimeout } from './time.js';

/** How long a port waits for its store by default, and in the first round over the ports. */
const STORE_TIMEOUT_MS = 5000;
const SHORT_STORE_TIMEOUT_MS = 1500;
/** A port may also wait 2 s for the id to become free, and 5 s to record a slot. */
const PUT_TIMEOUT_MS = STORE_TIMEOUT_MS + 7000;
/** How long before a call's deadline a port gives up on its store, so that its error arrives in time. */
const RESPONSE_MARGIN_MS = 150;
const MIN_TIMEOUT_MS = 50;
/** How long a grant is awaited after its caller has given up. That keeps the process alive, so it is short. */
const ABANDONED_PUT_TIMEOUT_MS = 5000;
/** A port sends a candidate an event every 15 s, or at each renewal. */
const STREAM_IDLE_TIMEOUT_MS = 30_000;

/** One `PUT`. It is closed when its signal is aborted, and the reason says why. */
interface Connection {
  port: Port;
  features: string[];
  /** Identifies the port among several behind one address. The in-memory port has no id. */
  portId: string | undefined;
  controller: AbortController;
}

const isDuration = (ms: unknown): ms is number => Number.isFinite(ms) && (ms as number) > 0;

export class Candidacy {
  readonly changes = new Notifier();
  /** The first token that was granted. A candidacy never uses another. */
  token: bigint | undefined;
  /** Until when the body may act, by `now`. */
  deadline = 0;
  /** Why no body may start any more. */
  end: 'hand_over' | 'lost' | 'disconnected' | undefined;
  /** The error that ended it, if any. */
  failure: unknown;
  /** Whether a `PUT` was sent, so that the port may have acted on it. */
  putSent = false;
  /** Whether a port held the tenure for a whole lease without confirming it. */
  isStranded = false;
  /** The lease that the port has granted. */
  ttlMs: number;

  readonly #request: CandidateRequest;
  readonly #selector: PortSelector;
  readonly #onLease: () => void;
  readonly #closed = new AbortController();
  #hangMs: number;
  #connection: Connection | undefined;
  #resumeKey: string | undefined;
  /** The resume key, which is kept after a loss: it still identifies the run. */
  #releaseKey: string | undefined;
  /** After a loss, the port may elect this candidate again while the body is still stopping. */
  #latestToken: bigint | undefined;
  #isMoving = false;
  #isChecking = false;
  /** When we last left a port that did not renew. That happens at most once per lease. */
  #movedAt = Number.NEGATIVE_INFINITY;
  /** Since when ports have accepted the tenure, but no check has granted time for a body. */
  #unconfirmedSince = Number.POSITIVE_INFINITY;

  constructor(request: CandidateRequest, selector: PortSelector, onLease: () => void) {
    this.#request = request;
    this.#onLease = onLease;
    this.#selector = selector;
    this.ttlMs = this.#hangMs = request.ttlMs;
  }

  /** The body is told to stop when only this much of the lease is left. */
  get stopMs(): number {
    return this.ttlMs / 5;
  }

  get hasTime(): boolean {
    return this.deadline - now() > this.stopMs;
  }

  get #requestTimeoutMs(): number {
    return Math.min(Math.max(this.ttlMs / 4, 1000), 5000);
  }

  /**
   * Contends at the current port, and sends checks until `close`. The port and its store get until `respondBy`, apart
   * from any wait for a holder.
   */
  async open(signal: AbortSignal, respondBy?: number): Promise<void> {
    await this.#connect(signal, respondBy);
    this.#keepAlive().catch((error) => this.#finish('disconnected', error));
  }

  /** Releases, once no body runs. A retry omits `serviceResult`, which another port would record as a job's. */
  async close(result: Query, serviceResult: Query): Promise<void> {
    // Only a port that holds the tenure can release it.
    await this.changes.until(() => !this.#isMoving, Math.min(this.#requestTimeoutMs, this.deadline - now()));
    this.#closed.abort();
    const { isSingleAttempt } = this.#request;
    const mayHaveUnreadPromise = isSingleAttempt && this.deadline === 0 && this.end !== 'lost';
    const isHeld = now() < this.deadline || mayHaveUnreadPromise;
    this.deadline = 0;
    this.changes.notify();
    if (!this.#connection) return;
    const { port, features, portId, controller } = this.#connection;
    if (isSingleAttempt) {
      // It sends no check before it has a token, so the port has promised it nothing.
      if (this.token === undefined) return controller.abort();
      // A check that the DELETE overtakes would promise time to the id's next caller.
      await this.changes.until(() => !this.#isChecking, this.#requestTimeoutMs);
    }
    const resume = features.includes('release') ? this.#releaseKey : undefined;
    const ownQuery = {
      token: this.token,
      ...result,
      ...(resume && { resume, slot: this.#request.options.slot, ...this.#request.jobQuery }),
    };
    const release = (token: bigint | undefined) => {
      // The resume key makes the port wait for the store, which only a single attempt needs.
      const own = isSingleAttempt ? ownQuery : serviceResult;
      const query = { token, port: portId, ...(token !== undefined && token === this.token && own) };
      return this.#send(this.#requestTimeoutMs, undefined, (signal) => port.release(this.#request, query, signal));
    };
    const token = this.#latestToken;
    try {
      // Without a token or a connection, the candidate with this id may be another process.
      if (token !== undefined || !controller.signal.aborted) await release(token);
      // The stream ends once the store has the release. Before that, our next PUT could find our own id in use.
      if (portId) await sleep(this.#requestTimeoutMs, controller.signal);
    } catch (error) {
      // The port has ended that tenure meanwhile, or begun one in which nothing has run.
      if (hasCode(error, 'token_changed') && !controller.signal.aborted) {
        await release(this.#latestToken === token ? undefined : this.#latestToken).catch(() => {});
      }
      controller.abort();
      // Without a key, only the port that holds the tenure can release it.
      const isOver = (failure: unknown) => !resume && hasCode(failure, 'no_candidate', 'token_changed');
      if (this.token === undefined || isOver(error) || !(isHeld || result.result)) return;
      const action = `${result.result ? 'record the result and release' : 'release'} ${this.#request.election}`;
      this.#selector.log(`could not ${action}: ${messageOf(error)}. Retrying until its lease expires`);
      const query = { ...ownQuery, port: resume ? undefined : portId };
      await this.#selector.failed(error, undefined);
      await deliver(this.#selector, action, this.ttlMs, (next) =>
        withTimeout(2 * this.#requestTimeoutMs, undefined, (signal) =>
          next.release(this.#request, query, signal),
        ).catch((failure) => (isOver(failure) ? undefined : Promise.reject(failure))),
      );
    }
    controller.abort();
  }

  /** Retries until a load balancer picks the port that holds the `PUT`. `sent` is just before the last request. */
  #send<T>(timeoutMs: number, outer: AbortSignal | undefined, send: (signal: AbortSignal) => Promise<T>) {
    const giveUp = now() + Math.min(timeoutMs * 0.8, 2000);
    return withTimeout(timeoutMs, outer, async (signal) => {
      for (let attempt = 1; ; attempt += 1) {
        const sent = now();
        try {
          return { sent, response: await send(signal) };
        } catch (error) {
          if (!hasCode(error, 'wrong_port') || now() > giveUp) throw error;
        }
        if (attempt > 2) await sleep(Math.random() * 20, signal);
      }
    });
  }

  async #connect(signal: AbortSignal, respondBy = Number.POSITIVE_INFINITY): Promise<void> {
    const port = this.#selector.current;
    const limited = (ms: number, marginMs = 0) => Math.min(ms, Math.max(respondBy - marginMs - now(), MIN_TIMEOUT_MS));
    const features = await withTimeout(limited(this.#requestTimeoutMs), signal, (signal) => port.features(signal));
    signal.throwIfAborted();
    const isFirstRound = !this.#selector.allFailed;
    const isResume = this.#resumeKey !== undefined;
    let storeTimeoutMs = limited(isFirstRound ? SHORT_STORE_TIMEOUT_MS : STORE_TIMEOUT_MS, RESPONSE_MARGIN_MS);
    let timeoutMs = PUT_TIMEOUT_MS + this.#request.remainingWaitMs;
    if (isResume) {
      // The lease is running out, so leave time for the other ports.
      storeTimeoutMs = Math.min(storeTimeoutMs, this.ttlMs / (isFirstRound ? 5 : 2));
      timeoutMs = storeTimeoutMs + 500;
    }
    const query = this.#request.query(port, features, this.#resumeKey, storeTimeoutMs);
    const controller = new AbortController();
    // A closed connection does not end a grant. So a response that may have one is read, which lets us release it.
    // But left open after its caller has gone, a job's request would take a slot for nobody.
    const graceMs = query.grant && !isResume && query.slot === undefined ? ABANDONED_PUT_TIMEOUT_MS : 0;
    const cancels = [abortAfter(timeoutMs, controller)];
    const abort = () => controller.abort();
    cancels.push(onAbort(signal, () => (graceMs ? cancels.push(after(graceMs, abort)) : abort())));
    try {
      this.putSent = true;
      const sent = now();
      const events = await port.contend(this.#request, query, controller.signal);
      const { done, value: first } = await events.next();
      if (done) throw new Error('the port closed the connection');
      this.#onEvent(first);
      this.#connection = { port, features, portId: first.port, controller };
      if (isResume) this.#unconfirmedSince = Math.min(this.#unconfirmedSince, now());
      if (first.event === 'contends' && isDuration(first.valid_ms)) {
        this.#selector.succeeded();
        this.#onEvent({ ...first, event: 'elected' });
        this.#renew({ ...first, leads: true }, sent);
      }
      void this.#readEvents(controller, events);
    } catch (error) {
      controller.abort(error);
      throw controller.signal.reason;
    } finally {
      for (const cancel of cancels) cancel();
    }
  }

  async #readEvents(controller: AbortController, events: AsyncIterable<PortMessage>): Promise<void> {
    const startTimeout = () => abortAfter(STREAM_IDLE_TIMEOUT_MS + this.ttlMs, controller);
    let cancel = startTimeout();
    try {
      for await (const event of events) {
        if (controller.signal.aborted || event.event === 'left') break;
        this.#onEvent(event);
        cancel();
        cancel = startTimeout();
      }
      controller.abort(new Error('the port closed the connection'));
    } catch (error) {
      controller.abort(error);
    }
    cancel();
    this.changes.notify();
  }

  /** An event never extends the deadline: it may have been buffered. */
  #onEvent({ event, token, ttl_ms, hang_ms, why }: PortMessage): void {
    if (event === 'contends') {
      if (isDuration(ttl_ms)) this.ttlMs = ttl_ms;
      this.#hangMs = isDuration(hang_ms) ? hang_ms : this.ttlMs;
    } else if (event === 'elected' && typeof token === 'bigint') {
      this.#latestToken = token;
      this.token ??= token;
      if (token !== this.token) this.#finish('lost');
    } else if (event === 'lost' || event === 'hand_over') {
      this.#finish(event);
    } else if (event === 'refused') {
      const title = 'the store rejects this candidate';
      throw new Refused({ title, detail: String(why), next: 'wait', code: 'refused', retryable: true });
    }
    this.changes.notify();
  }

  #finish(end: NonNullable<Candidacy['end']>, failure?: unknown): void {
    if (end === 'lost') {
      this.deadline = 0;
      this.#resumeKey = undefined;
    }
    if (this.end !== 'lost') this.end = end;
    this.failure ??= failure;
    this.changes.notify();
  }

  async #keepAlive(): Promise<void> {
    while (this.#connection) {
      const failure = await this.#sendChecks(this.#connection);
      if (this.#closed.signal.aborted) return;
      this.#connection.controller.abort();
      if (this.#resumeKey === undefined) return this.#finish('disconnected', this.end ? undefined : failure);
      this.#isMoving = true;
      try {
        if (!(await this.#resume(failure))) return;
      } finally {
        this.#isMoving = false;
        this.changes.notify();
      }
    }
  }

  /** Sends checks until this connection fails, and returns the cause. */
  async #sendChecks({ port, portId, controller }: Connection): Promise<unknown> {
    const isClosed = () => controller.signal.aborted || this.#closed.signal.aborted;
    const check = (signal: AbortSignal) => port.check(this.#request, { port: portId }, signal);
    // A single attempt leads already, but a check gives it time only once its stream has named the token.
    if (this.#request.isSingleAttempt) await this.changes.until(() => isClosed() || this.token !== undefined);
    // A grant in the first line counts as the first check.
    const connectedAt = now();
    if (this.deadline - connectedAt > this.ttlMs / 2) await this.changes.until(isClosed, this.#checkIntervalMs(0));
    this.#logStall(now() - connectedAt);
    for (let failures = 0; !isClosed();) {
      const { token } = this;
      const hangMs = this.#hangMs;
      const began = now();
      if (began - this.#unconfirmedSince > this.ttlMs && began > this.deadline) {
        this.isStranded = true;
        this.#finish('disconnected');
      }
      this.#isChecking = true;
      try {
        const { sent, response } = await this.#send(this.ttlMs / 4, controller.signal, check);
        if (isClosed()) break;
        failures = 0;
        this.#selector.succeeded();
        if (token !== undefined) this.#renew(response, sent);
        if (this.#shouldLeavePort(port, response)) return new Error(`${port.name} is not renewing the lease`);
      } catch (error) {
        if (isClosed()) break;
        failures += 1;
        if (hasCode(error, 'wrong_port')) this.#selector.logThrottled('balancer', error.message);
        // Without a key, leaving costs the tenure or the place in the queue: one failure is not worth that.
        if (this.#resumeKey !== undefined || failures > 1 || hasCode(error, 'no_candidate')) return error;
      } finally {
        this.#isChecking = false;
        this.changes.notify();
      }
      const hasChanged = () => isClosed() || this.token !== token || this.#hangMs !== hangMs;
      await this.changes.until(hasChanged, this.#checkIntervalMs(failures));
      if (token !== undefined) this.#logStall(now() - began);
    }
    return controller.signal.reason;
  }

  /** A port that grants less than half a lease has probably lost its quorum. */
  #shouldLeavePort(port: Port, { valid_ms = 0 }: PortMessage): boolean {
    const canMove = this.#resumeKey !== undefined && now() - this.#movedAt > this.ttlMs;
    if (!canMove || valid_ms >= this.ttlMs / 2) return false;
    this.#movedAt = now();
    this.#selector.log(
      `${port.name} is not renewing the lease for ${this.#request.election}; resuming at the next port`,
    );
    return true;
  }

  /** A standby checks to show that it is alive. A leader extends its deadline, more often once that is near. */
  #checkIntervalMs(failures: number): number {
    if (this.token === undefined && failures === 0) return this.#hangMs / 4;
    const isShort = this.deadline - now() < this.ttlMs / 2;
    return Math.min(this.ttlMs / (isShort ? 32 : 8), this.#hangMs / 4);
  }

  /** Counts from before the request was sent, so that no delay extends the deadline. */
  #renew({ leads, token, valid_ms, ttl_ms, resume }: PortMessage, sent: number): void {
    if (this.end === 'lost' || leads !== true || token !== this.token || !isDuration(valid_ms)) return;
    // Notify before the deadline moves. A leadership that has lapsed unnoticed then sees that, and stays lapsed.
    this.changes.notify();
    if (isDuration(ttl_ms)) this.ttlMs = ttl_ms;
    if (typeof resume === 'string') this.#resumeKey = this.#releaseKey = resume;
    this.deadline = Math.max(this.deadline, sent + valid_ms);
    if (now() < this.deadline) this.#onLease();
    if (this.hasTime) this.#unconfirmedSince = Number.POSITIVE_INFINITY;
    this.changes.notify();
  }

  /** A check and its interval take at most half a lease, unless this process is stalled. */
  #logStall(ms: number): void {
    if (ms <= this.ttlMs / 2) return;
    const what = `the leader of ${this.#request.election} could not renew for ${Math.round(ms)} ms`;
    const why = 'the event loop was blocked, or the process was paused';
    const next = 'Awaiting settled promises blocks it too: add `await setImmediate()` of node:timers/promises';
    this.#selector.logThrottled('stall', `${what}: ${why}. ${next}, or raise ttlMs`);
  }

  /** Resumes the tenure at the next port that accepts it. Returns whether one did. */
  async #resume(cause: unknown): Promise<boolean> {
    const { signal } = this.#closed;
    for (let failure = cause; ;) {
      await this.#selector.failed(failure, signal);
      if (signal.aborted) return false;
      try {
        await this.#connect(signal);
        return true;
      } catch (error) {
        failure = error;
      }
      // While the lease lasts, the next port may accept what this one rejects.
      const isFatal = !this.#selector.mayRetry(failure) && now() >= this.deadline;
      if (hasCode(failure, 'tenure_over') || (isFatal && hasCode(failure, 'no_resume'))) {
        this.#finish('lost');
        return false;
      }
      if (isFatal) throw failure;
    }
  }
}
