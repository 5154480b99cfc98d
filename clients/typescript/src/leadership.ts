/** The `Leadership` that a body receives. */

import type { Candidacy } from './candidacy.js';
import { Stopped, type StopReason } from './errors.js';
import { after, now, onAbort } from './time.js';

/** One run of a body. Its members can be destructured: `({ token, signal, check }) => ...`. */
export interface Leadership {
  /** Higher than that of every earlier tenure. Send it with each write, so that the resource can reject lower ones. */
  readonly token: bigint;
  /** Aborted when the body must stop, with a `Stopped` as its reason. */
  readonly signal: AbortSignal;
  /** Whether to take the next step: false for good once the body must stop. It only reads the clock. */
  readonly check: () => boolean;
  /** For how long nobody else can lead. A stopping body may use this time to clean up. */
  readonly remainingMs: () => number;
}

const monitors = new WeakMap<Leadership, LeadershipMonitor>();

/** Whether a campaign has granted this value. */
export function isLeadership(value: unknown): boolean {
  return monitors.has(value as Leadership);
}

/**
 * Waits out a stall: resolves with a valid leadership once the same token is renewed, or with undefined if the body
 * must stop for any reason other than `time_short`.
 */
export async function resume(leadership: Leadership): Promise<Leadership | undefined> {
  return monitors.get(leadership)?.latest.resume();
}

/** Makes a signal read the clock whenever it is read: after a pause, or in a busy loop, no timer has done that. */
function refreshOnRead(signal: AbortSignal, refresh: () => void): void {
  const isAborted = () => {
    refresh();
    return Reflect.get(AbortSignal.prototype, 'aborted', signal);
  };
  const throwIfAborted = () => {
    if (isAborted()) throw signal.reason;
  };
  Object.defineProperties(signal, { aborted: { get: isAborted }, throwIfAborted: { value: throwIfAborted } });
}

/** Tells a body when to stop, from the state of the candidacy and the application's signal. */
export class LeadershipMonitor {
  readonly leadership: Leadership;
  /** Why the body was told to stop, if it was. */
  reason: StopReason | undefined;
  /** Whether the body can have learned of the stop. */
  stopSeen = false;
  isResuming = false;

  readonly #candidacy: Candidacy;
  readonly #application: AbortSignal | undefined;
  readonly #controller = new AbortController();
  readonly #cancels: (() => void)[];
  #cancelTimer = () => {};
  #next: LeadershipMonitor | undefined;
  #hasExpired = false;
  #hasEnded = false;
  /** The body has taken its signal, so it may be listening, and counts as having seen any stop. */
  #hasSignal = false;

  constructor(candidacy: Candidacy, token: bigint, application: AbortSignal | undefined) {
    this.#candidacy = candidacy;
    this.#application = application;
    const remainingMs = () => {
      const left = this.#refresh();
      this.stopSeen ||= this.reason !== undefined;
      return left;
    };
    const takeSignal = () => {
      this.#hasSignal = true;
      this.stopSeen ||= this.reason !== undefined;
      return this.signal;
    };
    this.leadership = {
      token,
      get signal() {
        return takeSignal();
      },
      remainingMs,
      check: () => remainingMs() > 0 && !this.reason,
    };
    monitors.set(this.leadership, this);
    refreshOnRead(this.signal, () => this.#refresh());
    this.#cancels = [
      candidacy.changes.subscribe(() => this.#arm()),
      onAbort(application, () => this.#stop('application')),
    ];
    this.#arm();
  }

  get signal(): AbortSignal {
    return this.#controller.signal;
  }

  /** The monitor of the most recently resumed leadership. */
  get latest(): LeadershipMonitor {
    return this.#next?.latest ?? this;
  }

  async resume(): Promise<Leadership | undefined> {
    const candidacy = this.#candidacy;
    const isFinal = () => this.#hasEnded || candidacy.end !== undefined || this.#application?.aborted === true;
    this.isResuming = true;
    await candidacy.changes.until(() => isFinal() || candidacy.hasTime);
    this.isResuming = false;
    if (isFinal()) {
      this.stopSeen = true;
      return undefined;
    }
    if (!this.signal.aborted) return this.leadership;
    this.#next ??= new LeadershipMonitor(candidacy, this.leadership.token, this.#application);
    return this.#next.leadership;
  }

  /** Invalidates the leadership when the body has returned. Returns whether the body can have seen a stop. */
  end(): boolean {
    const stopSeen = this.#next?.end() ?? this.stopSeen;
    for (const cancel of [...this.#cancels, this.#cancelTimer]) cancel();
    this.#hasEnded = this.#hasExpired = true;
    this.#stop(now() < this.#candidacy.deadline ? 'application' : 'time_short');
    return stopSeen;
  }

  #arm(): void {
    this.#cancelTimer();
    const left = this.#refresh();
    if (!this.reason) this.#cancelTimer = after(left - this.#candidacy.stopMs, () => this.#arm());
  }

  /** Returns the remaining time, and tells the body to stop if that is due. */
  #refresh(): number {
    const { deadline, end, stopMs } = this.#candidacy;
    const left = deadline - now();
    this.#hasExpired ||= left <= 0;
    if (this.reason || !(end || left <= stopMs)) return this.#hasExpired ? 0 : left;
    this.#stop(end ?? 'time_short');
    // `#stop` has run the signal's listeners, which may have been slow, so read the clock again.
    return this.#refresh();
  }

  #stop(reason: StopReason): void {
    if (this.reason) return;
    this.reason = reason;
    this.stopSeen ||= this.#hasSignal;
    this.#controller.abort(new Stopped(reason));
  }
}
