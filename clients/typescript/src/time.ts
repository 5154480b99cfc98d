/** The lease clock, timers and cancellable waits. */

import { performance } from 'node:perf_hooks';

/** `Date.now` counts whole milliseconds, so the two clocks may differ by this much from rounding alone. */
const CLOCK_TOLERANCE_MS = 4;
/** Timers with a longer delay fire immediately. */
const MAX_TIMER_MS = 2 ** 31 - 1;

let suspendedMs = 0;
let offset = Number.POSITIVE_INFINITY;

/**
 * Milliseconds, including time in suspend. Node has no such clock, so each jump of the wall clock ahead of
 * the monotonic one counts as suspend. Setting the wall clock can thus end a deadline early, but never late.
 */
export function now(): number {
  for (;;) {
    const before = performance.now();
    const wall = Date.now();
    const after = performance.now();
    // A pause between the readings would look like a jump.
    if (after - before > 1) continue;
    const jump = wall - after - offset;
    if (jump > CLOCK_TOLERANCE_MS) suspendedMs += jump;
    offset = wall - after;
    return after + suspendedMs;
  }
}

/** Calls `callback` after `ms`. Returns a function that cancels it. */
export function after(ms: number, callback: () => void): () => void {
  const timer = setTimeout(callback, Math.max(0, Math.min(Math.ceil(ms), MAX_TIMER_MS)));
  return () => clearTimeout(timer);
}

const listeners = new WeakMap<AbortSignal, Set<() => void>>();

/** Calls `callback` on abort, and returns a cancel function. One shared listener avoids Node's leak warning. */
export function onAbort(signal: AbortSignal | undefined, callback: () => void): () => void {
  if (signal?.aborted) callback();
  if (!signal || signal.aborted) return () => {};
  const callbacks = listeners.get(signal) ?? new Set();
  if (!listeners.has(signal)) {
    listeners.set(signal, callbacks);
    signal.addEventListener('abort', () => {
      for (const each of callbacks) each();
    });
  }
  callbacks.add(callback);
  return () => callbacks.delete(callback);
}

/** Resolves early on abort. */
export async function sleep(ms: number, signal?: AbortSignal): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>();
  const cancels = [after(ms, resolve), onAbort(signal, resolve)];
  await promise;
  for (const cancel of cancels) cancel();
}

/** Aborts with an error after `ms`. Returns a function that cancels the timeout. */
export function abortAfter(ms: number, controller: AbortController): () => void {
  const due = now() + ms;
  const giveUp = () => controller.abort(new Error(`no response within ${Math.round(ms)} ms`));
  let cancel = after(ms, () => {
    // A late timer means that this process was stalled: the response may already be buffered.
    if (now() - due > ms / 8) cancel = after(ms / 2, giveUp);
    else giveUp();
  });
  return () => cancel();
}

/** Calls `send` with a signal that is aborted after `ms`, or when `outer` is. */
export async function withTimeout<T>(
  ms: number,
  outer: AbortSignal | undefined,
  send: (signal: AbortSignal) => Promise<T>,
): Promise<T> {
  const controller = new AbortController();
  const cancels = [abortAfter(ms, controller), onAbort(outer, () => controller.abort())];
  try {
    return await send(controller.signal);
  } finally {
    for (const cancel of cancels) cancel();
  }
}

/** Wakes tasks that wait for a condition. */
export class Notifier {
  readonly #listeners = new Set<() => void>();

  notify(): void {
    for (const listener of [...this.#listeners]) listener();
  }

  /** Calls `listener` on each notification. Returns a function that unsubscribes. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => this.#listeners.delete(listener);
  }

  /** Waits until `condition` is true, for at most `ms`. */
  async until(condition: () => boolean, ms?: number): Promise<void> {
    if (condition()) return;
    const { promise, resolve } = Promise.withResolvers<void>();
    const cancels = [this.subscribe(() => condition() && resolve())];
    if (ms !== undefined) cancels.push(after(ms, resolve));
    await promise;
    for (const cancel of cancels) cancel();
  }
}
