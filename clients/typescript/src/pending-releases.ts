/** A cancelled call releases in the background. Until then, the next call would find the lock busy. */

import { sleep } from './time.js';

/** By ports, election and id: the releases of callers that have given up. */
const pending = new Map<string, Set<Promise<void>>>();

export function trackRelease(key: string, released: Promise<void>): void {
  const releases = pending.getOrInsert(key, new Set()).add(released);
  void released.then(() => {
    if (releases.delete(released) && releases.size === 0) pending.delete(key);
  });
}

/** Waits for the releases that are pending now. Resolves early after `ms`, or on abort. */
export async function waitForReleases(key: string, ms: number, signal: AbortSignal): Promise<void> {
  const releases = pending.get(key);
  if (!releases) return;
  const done = new AbortController();
  void Promise.all(releases).then(() => done.abort());
  await sleep(ms, AbortSignal.any([signal, done.signal]));
}
