/** After a `PUT` has failed, `duplicate` does not show a busy lock: that request may still hold the id. */

import { now } from './time.js';

/** By candidate: the campaigns whose `PUT` has failed since a caller of this thread last held its lease. */
const inDoubt = new Map<string, Set<FailedPut>>();

export class FailedPut {
  readonly #key: string;
  #expiresAt = 0;

  constructor(ports: string, election: string, id: string) {
    this.#key = `${ports}\n${election}\n${id}`;
  }

  get mayHoldId(): boolean {
    return this.#isInDoubt && now() < this.#expiresAt;
  }

  get #isInDoubt(): boolean {
    return inDoubt.get(this.#key)?.has(this) ?? false;
  }

  /** Counts from the last failure of any request, because a store may not expire leases while it is down. */
  onFailure(putSent: boolean, ttlMs: number): void {
    if (!putSent && !this.#isInDoubt) return;
    this.#expiresAt = now() + 2 * ttlMs;
    inDoubt.getOrInsert(this.#key, new Set()).add(this);
  }

  /** This campaign holds the id, so no failed `PUT` of any caller does. */
  onLease(): void {
    inDoubt.delete(this.#key);
  }

  end(): void {
    const campaigns = inDoubt.get(this.#key);
    if (campaigns?.delete(this) && campaigns.size === 0) inDoubt.delete(this.#key);
  }
}
