/** What a body holds while it runs. */

import type { Candidacy } from './candidacy.js';
import { Stopped, type StopReason } from './errors.js';
import { after, now, onAbort } from './time.js';

/** One run of a body. Its members work on their own: `({ token, signal, check }) => ...`. */
export interface Leadership {
  /** Higher than that of every earlier tenure. Send it with each write, so that the resource can refuse lower ones. */
  readonly token: bigint;
  /** Aborted when the body is to stop, with a `Stopped` as its reason. */
  readonly signal: AbortSignal;
  /** Whether to take the next step: false for good once the body is to stop. It reads the clock, and asks nobody. */
  readonly check: () => boolean;
  /** For how long nobody else can lead. A body that stops may use this time to tidy up. */
  readonly remainingMs: () => number;
}

/** Makes a signal look at the clock whenever it is read: after a freeze, or in a busy loop, no timer has done that. */
function lookWhenRead(signal: AbortSignal, look: () => void): void {
  const isAborted = () => {
    look();
    return Reflect.get(AbortSignal.prototype, 'aborted', signal);
  };
  const throwIfAborted = () => {
    if (isAborted()) throw signal.reason;
  };
  Object.defineProperties(signal, { aborted: { get: isAborted }, throwIfAborted: { value: throwIfAborted } });
}

/** Tells a body when to stop, by the contest and by the application's signal. */
export class LeadershipMonitor {
  readonly leadership: Leadership;
  /** Why the body was told to stop, if it was. */
  reason: StopReason | undefined;

  readonly #candidacy: Candidacy;
  readonly #controller = new AbortController();
  readonly #cancels: (() => void)[];
  #cancelTimer = () => {};
  #isOver = false;

  constructor(candidacy: Candidacy, token: bigint, application: AbortSignal | undefined) {
    this.#candidacy = candidacy;
    const { signal } = this.#controller;
    const remainingMs = () => this.#look();
    this.leadership = { token, signal, remainingMs, check: () => !signal.aborted };
    lookWhenRead(signal, remainingMs);
    this.#cancels = [
      candidacy.changes.subscribe(() => this.#arm()),
      onAbort(application, () => this.#stop('application')),
    ];
    this.#arm();
  }

  /** The body has returned. Gives whether it has finished: in time, and without having been told to stop. */
  end(): boolean {
    const hasFinished = this.reason === undefined && now() < this.#candidacy.deadline;
    for (const cancel of [...this.#cancels, this.#cancelTimer]) cancel();
    // What the body left running must not believe on.
    this.#isOver = true;
    this.#stop(hasFinished ? 'application' : 'time_short');
    return hasFinished;
  }

  #arm(): void {
    this.#cancelTimer();
    const left = this.#look();
    if (!this.reason) this.#cancelTimer = after(left - this.#candidacy.stopMs, () => this.#arm());
  }

  /** Gives the time that is left, and tells the body to stop if that is due. */
  #look(): number {
    const { deadline, end, stopMs } = this.#candidacy;
    const left = deadline - now();
    this.#isOver ||= left <= 0;
    if (this.reason || !(end || left <= stopMs)) return this.#isOver ? 0 : left;
    this.#stop(end ?? 'time_short');
    // The listeners of the signal have taken time.
    return this.#look();
  }

  #stop(reason: StopReason): void {
    if (this.reason) return;
    this.reason = reason;
    this.#controller.abort(new Stopped(reason));
  }
}
