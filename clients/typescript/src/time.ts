/** The clock of deadlines, and waits that can be ended. */

import { performance } from 'node:perf_hooks';

/** `Date.now` counts whole milliseconds, so the two clocks differ by this much without a cause. */
const NOISE_MS = 4;
/** Timers fire at once when they are set to more. */
const LONGEST_MS = 2 ** 31 - 1;

let slept = 0;
let offset = Number.POSITIVE_INFINITY;

/**
 * Milliseconds that go on while the machine sleeps. Node has no such clock, so each leap of the wall clock ahead of
 * the monotonic one counts as sleep. Setting the wall clock can thus end a deadline early, but never late.
 */
export function now(): number {
  for (;;) {
    const before = performance.now();
    const wall = Date.now();
    const after = performance.now();
    // A pause between the readings would look like a leap.
    if (after - before > 1) continue;
    const leap = wall - after - offset;
    if (leap > NOISE_MS) slept += leap;
    offset = wall - after;
    return after + slept;
  }
}

/** Calls `act` after `ms`. The result cancels that. */
export function after(ms: number, act: () => void): () => void {
  const timer = setTimeout(act, Math.max(0, Math.min(Math.ceil(ms), LONGEST_MS)));
  return () => clearTimeout(timer);
}

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/** Calls `act` at the abort; the result cancels that. All share one listener, since Node warns of more than ten. */
export function onAbort(signal: AbortSignal | undefined, act: () => void): () => void {
  if (signal?.aborted) act();
  if (!signal || signal.aborted) return () => {};
  const acts = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, acts);
    signal.addEventListener('abort', () => {
      for (const each of acts) each();
    });
  }
  acts.add(act);
  return () => acts.delete(act);
}

/** Ends early, and without an error, at the abort. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  let cancels: (() => void)[] = [];
  await new Promise<void>((done) => {
    cancels = [after(ms, done), onAbort(signal, done)];
  });
  for (const cancel of cancels) cancel();
}

/** Aborts with an error when a port has been silent for `ms`. The result cancels that. */
export function abortAfter(ms: number, controller: AbortController): () => void {
  const due = now() + ms;
  const giveUp = () => controller.abort(new Error(`no answer within ${Math.round(ms)} ms`));
  let cancel = after(ms, () => {
    // A late timer means that this process stood still: the answer may be there, unread.
    if (now() - due > ms / 8) cancel = after(ms / 2, giveUp);
    else giveUp();
  });
  return () => cancel();
}

/** Asks with a signal that is aborted after `ms`, or with `outer`. */
export async function within<T>(
  ms: number,
  outer: AbortSignal | undefined,
  ask: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const controller = new AbortController();
  const cancels = [abortAfter(ms, controller), onAbort(outer, () => controller.abort())];
  try {
    return await ask(controller.signal);
  } finally {
    for (const cancel of cancels) cancel();
  }
}

/** Lets tasks wait until something has changed. */
export class Changes {
  readonly #waiting = new Set<() => void>();

  tell(): void {
    for (const look of [...this.#waiting]) look();
  }

  /** Calls `look` at each change. The result cancels that. */
  follow(look: () => void): () => void {
    this.#waiting.add(look);
    return () => this.#waiting.delete(look);
  }

  /** Waits until `holds` is true, for at most `ms`. */
  async until(holds: () => boolean, ms?: number): Promise<void> {
    if (holds()) return;
    const cancels: (() => void)[] = [];
    await new Promise<void>((done) => {
      cancels.push(this.follow(() => holds() && done()));
      if (ms !== undefined) cancels.push(after(ms, done));
    });
    for (const cancel of cancels) cancel();
  }
}
