/** One wait for the election and the tenure that follows, at one port or at several in turn. */

import type { CandidateRequest } from './candidate-request.js';
import { hasCode, isRetryable, Refused } from './errors.js';
import type { Port, PortMessage } from './port.js';
import type { PortSelector } from './port-selector.js';
import { abortAfter, Notifier, now, onAbort, withTimeout } from './time.js';

/** A port answers a campaign within this time, also when its store does not. */
const FIRST_WORD_MS = 10_000;
/** A port says something to a candidate every 15 s, or at each renewal. */
const STREAM_IDLE_TIMEOUT_MS = 30_000;

/** One `PUT`. It is broken when its signal is aborted, and the reason says why. */
interface Connection {
  port: Port;
  life: AbortController;
}

const isLength = (ms: unknown): ms is number => Number.isFinite(ms) && (ms as number) > 0;

export class Candidacy {
  readonly changes = new Notifier();
  /** The token of the first `elected` line. A contest works under no other. */
  token: bigint | undefined;
  /** Until when the body may act, by `now`. */
  deadline = 0;
  /** Why no body may start any more. */
  end: 'hand_over' | 'lost' | 'disconnected' | undefined;
  /** What ended it, unless a port did that in good order. */
  failure: unknown;
  /** Whether the campaign was sent, so that the port may have acted on it. */
  wasSent = false;
  /** The lease that is in force. */
  ttlMs: number;

  readonly #request: CandidateRequest;
  readonly #selector: PortSelector;
  readonly #closed = new AbortController();
  #hangMs: number;
  #connection: Connection | undefined;
  #key: string | undefined;
  /** The token that the port named last. After a loss it may elect this candidate again while the body still stops. */
  #named: bigint | undefined;
  #isMoving = false;

  constructor(request: CandidateRequest, ports: PortSelector) {
    this.#request = request;
    this.#selector = ports;
    this.ttlMs = this.#hangMs = request.ttlMs;
  }

  /** The body is told to stop when only this much of the lease is left. */
  get stopMs(): number {
    return this.ttlMs / 5;
  }

  /** For short requests on which no deadline hangs. */
  get #patienceMs(): number {
    return Math.min(Math.max(this.ttlMs / 4, 1000), 5000);
  }

  /** Contends at the present port, and goes on checking until `close`. */
  async open(signal: AbortSignal | undefined): Promise<void> {
    await this.#connect(FIRST_WORD_MS + (this.#request.waitMs ?? 0), signal);
    this.#keep().catch((error) => this.#finish('disconnected', error));
  }

  /** Says that no body runs, and leaves. When that does not arrive, the lease runs out. */
  async close(): Promise<void> {
    // Only a port that holds the tenure can release it.
    await this.changes.until(() => !this.#isMoving, Math.min(this.#patienceMs, this.deadline - now()));
    this.#closed.abort();
    this.deadline = 0;
    this.changes.notify();
    if (!this.#connection) return;
    const { port, life } = this.#connection;
    const release = (token: bigint | undefined) =>
      withTimeout(this.#patienceMs, undefined, (signal) => port.release(this.#request, token, signal));
    const named = this.#named;
    try {
      // Without a token or a connection, the candidate of this id may be another process.
      if (named !== undefined || !life.signal.aborted) await release(named);
    } catch (error) {
      // The port has ended that tenure meanwhile, or begun one in which nothing has run.
      if (hasCode(error, 'token_changed') && !life.signal.aborted) {
        await release(this.#named === named ? undefined : this.#named).catch(() => {});
      }
    }
    life.abort();
  }

  async #connect(answerMs: number, signal: AbortSignal | undefined): Promise<void> {
    const port = this.#selector.current;
    const can = await withTimeout(this.#patienceMs, signal, (signal) => port.features(signal));
    const query = this.#request.query(port, can, this.#key);
    const connection = { port, life: new AbortController() };
    const cancels = [abortAfter(answerMs, connection.life), onAbort(signal, () => connection.life.abort())];
    try {
      this.wasSent = true;
      const lines = await port.contend(this.#request, query, connection.life.signal);
      this.#connection = connection;
      void this.#listen(connection, lines);
    } finally {
      for (const cancel of cancels) cancel();
    }
  }

  async #listen({ life }: Connection, lines: AsyncIterable<PortMessage>): Promise<void> {
    const watch = () => abortAfter(STREAM_IDLE_TIMEOUT_MS + this.ttlMs, life);
    let cancel = watch();
    try {
      for await (const line of lines) {
        if (life.signal.aborted || line.event === 'left') break;
        this.#hear(line);
        cancel();
        cancel = watch();
      }
      life.abort(new Error('the port has ended the connection'));
    } catch (error) {
      life.abort(error);
    }
    cancel();
    this.changes.notify();
  }

  /** No line gives time: it may have waited in a buffer. */
  #hear({ event, token, ttl_ms, hang_ms, why }: PortMessage): void {
    if (event === 'contends') {
      if (isLength(ttl_ms)) this.ttlMs = ttl_ms;
      this.#hangMs = isLength(hang_ms) ? hang_ms : this.ttlMs;
    } else if (event === 'elected' && typeof token === 'bigint') {
      this.#named = token;
      this.token ??= token;
      if (token !== this.token) this.#finish('lost');
    } else if (event === 'lost') {
      this.#finish('lost');
    } else if (event === 'hand_over') {
      this.#finish('hand_over');
    } else if (event === 'refused') {
      const title = 'the store does not let this candidate contend';
      throw new Refused({ title, detail: String(why), next: 'wait', code: 'refused', retryable: true });
    }
    this.changes.notify();
  }

  #finish(end: NonNullable<Candidacy['end']>, failure?: unknown): void {
    if (end === 'lost') [this.deadline, this.#key] = [0, undefined];
    if (this.end !== 'lost') this.end = end;
    this.failure ??= failure;
    this.changes.notify();
  }

  async #keep(): Promise<void> {
    while (this.#connection) {
      const failure = await this.#attend(this.#connection);
      if (this.#closed.signal.aborted) return;
      this.#connection.life.abort();
      if (this.#key === undefined) return this.#finish('disconnected', this.end ? undefined : failure);
      this.#isMoving = true;
      try {
        if (!(await this.#move(failure))) return;
      } finally {
        this.#isMoving = false;
        this.changes.notify();
      }
    }
  }

  /** Checks until this connection is of no more use, and gives the cause. */
  async #attend({ port, life }: Connection): Promise<unknown> {
    const isGone = () => life.signal.aborted || this.#closed.signal.aborted;
    for (let misses = 0; !isGone(); ) {
      const { token } = this;
      const hangMs = this.#hangMs;
      const asked = now();
      try {
        const answer = await withTimeout(this.ttlMs / 4, life.signal, (signal) => port.check(this.#request, signal));
        if (isGone()) break;
        misses = 0;
        this.#selector.succeeded();
        if (token !== undefined) this.#believe(answer, asked);
      } catch (error) {
        if (isGone()) break;
        misses += 1;
        // Without a key, to leave costs the tenure or the place in the queue: one miss is not worth that.
        if (this.#key !== undefined || misses > 1 || hasCode(error, 'no_candidate')) return error;
      }
      const hasNews = () => isGone() || this.token !== token || this.#hangMs !== hangMs;
      await this.changes.until(hasNews, this.#pauseMs(misses));
      if (token !== undefined) this.#noteStall(now() - asked);
    }
    return life.signal.reason;
  }

  #pauseMs(misses: number): number {
    if (this.token === undefined && misses === 0) return this.#hangMs / 4;
    const isShort = this.deadline - now() < this.ttlMs / 2;
    return Math.min(this.ttlMs / (isShort ? 32 : 8), this.#hangMs / 4);
  }

  /** Counts from before the question, so that no delay makes it believe too long. */
  #believe({ leads, token, valid_ms, ttl_ms, resume }: PortMessage, asked: number): void {
    if (this.end === 'lost' || leads !== true || token !== this.token || !isLength(valid_ms)) return;
    // A leadership whose deadline has passed learns that first, and stays over.
    this.changes.notify();
    if (isLength(ttl_ms)) this.ttlMs = ttl_ms;
    if (typeof resume === 'string') this.#key = resume;
    this.deadline = Math.max(this.deadline, asked + valid_ms);
    this.changes.notify();
  }

  /** A check and its pause take half a lease at most, if this process gets to run. */
  #noteStall(ms: number): void {
    if (ms <= this.ttlMs / 2) return;
    const what = `the leader of ${this.#request.election} did not get to renew for ${Math.round(ms)} ms`;
    const why = 'the event loop was blocked, or the process stood still';
    const next = 'An `await` that waits for nothing blocks it too: add `await setImmediate()` of node:timers/promises';
    this.#selector.logThrottled('stall', `${what}: ${why}. ${next}, or raise ttlMs`);
  }

  /** Goes on with the tenure at the next port that takes it. Gives whether one did. */
  async #move(cause: unknown): Promise<boolean> {
    const { signal } = this.#closed;
    for (let failure = cause; ; ) {
      await this.#selector.failed(failure, signal);
      if (signal.aborted) return false;
      try {
        await this.#connect(Math.max(this.ttlMs / 2, this.#patienceMs), signal);
        return true;
      } catch (error) {
        failure = error;
      }
      // While the lease lasts, the next port may do what this one refuses.
      const isHopeless = !isRetryable(failure) && now() >= this.deadline;
      if (hasCode(failure, 'tenure_over') || (isHopeless && hasCode(failure, 'too_old'))) {
        this.#finish('lost');
        return false;
      }
      if (isHopeless) throw failure;
    }
  }
}
