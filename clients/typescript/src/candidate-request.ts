/** What a candidate asks of a port. */

import { readFileSync, readlinkSync } from 'node:fs';
import { hostname } from 'node:os';
import { threadId } from 'node:worker_threads';
import { badOption, Refused } from './errors.js';
import type { TryOptions } from './options.js';
import type { Candidate, Port } from './port.js';

/** The elections and default ids of this thread's campaigns. */
const taken = new Set<string>();

/** By these the kernel tells this process from a later one with its number. */
function thisProcess(): Record<string, string> {
  try {
    // The second field is the program's name, which may hold blanks and brackets.
    const fields = readFileSync('/proc/self/stat', 'latin1').replace(/^.*\) /s, '');
    const started = fields.split(' ')[19];
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim();
    const host = `${boot}.${readlinkSync('/proc/self/ns/pid')}`;
    return started ? { pid: String(process.pid), pid_started: started, pid_host: host } : {};
  } catch {
    return {};
  }
}

export function checkName(what: string, name: unknown): void {
  // Half a surrogate pair cannot be written in a URL.
  if (typeof name === 'string' && name !== '' && !/\p{Surrogate}/u.test(name)) return;
  throw badOption(`the ${what} cannot be sent`, 'it is empty, or no text', 'give a string');
}

function millis(name: string, ms: number, least: number): number {
  if (Number.isSafeInteger(ms) && ms >= least) return ms;
  throw badOption(`${name} cannot be ${ms}`, 'it counts milliseconds', `give a whole number of ${least} or more`);
}

export class CandidateRequest implements Candidate {
  readonly id: string;
  readonly ttlMs: number;
  /** Undefined for a candidate that waits for ever. */
  readonly waitMs: number | undefined;
  readonly hasSlot: boolean;
  readonly #hangMs: number;
  readonly #options: TryOptions;

  constructor(
    readonly election: string,
    options: TryOptions,
  ) {
    const { id, slot, value, ttlMs = 5000, hangMs = Math.max(30_000, ttlMs), waitMs } = options;
    checkName('election', election);
    if (id !== undefined) checkName('id', id);
    if (slot !== undefined) checkName('slot', slot);
    if (value) checkName('value', value);
    this.#options = options;
    this.hasSlot = slot !== undefined;
    this.ttlMs = millis('ttlMs', ttlMs, 1);
    this.#hangMs = millis('hangMs', hangMs, 1);
    this.waitMs = waitMs === undefined ? undefined : millis('waitMs', waitMs, 0);
    const own = `${hostname()}-${process.pid}${threadId ? `.${threadId}` : ''}`;
    this.id = id ?? own;
    if (id !== undefined) return;
    for (let count = 2; taken.has(this.#seat); count += 1) this.id = `${own}-${count}`;
    taken.add(this.#seat);
  }

  get #seat(): string {
    return `${this.election}\n${this.id}`;
  }

  /** Frees the default id. */
  end(): void {
    if (this.#options.id === undefined) taken.delete(this.#seat);
  }

  /** The parameters for a port that `can` so much: to contend, or to go on with the tenure of `key`. */
  query(port: Port, can: string[], key: string | undefined): Record<string, string> {
    const { value, priority, rank, slot, pid = true } = this.#options;
    const needed = key === undefined ? { wait_ms: this.waitMs, slot } : { resume: key };
    for (const [name, given] of Object.entries(needed)) {
      if (given === undefined || can.includes(name)) continue;
      const next = 'upgrade Tenure there';
      throw new Refused({
        title: `${port.name} is too old`,
        detail: `it does not know ${name}`,
        next,
        code: 'too_old',
      });
    }
    const all = {
      ...{ checks: true, ttl_ms: this.ttlMs, value, priority, rank },
      ...(pid && can.includes('pid') && thisProcess()),
      ...(can.includes('hang_ms') && { hang_ms: this.#hangMs }),
      ...(can.includes('resume') && key === undefined && { resumable: true }),
      ...needed,
    };
    return Object.fromEntries(Object.entries(all).flatMap(([name, it]) => (it == null ? [] : [[name, String(it)]])));
  }
}
