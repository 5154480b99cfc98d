/** The validated options of a candidate, and the parameters that they become. */

import { readFileSync, readlinkSync } from 'node:fs';
import { hostname } from 'node:os';
import { threadId } from 'node:worker_threads';
import { badOption, Refused } from './errors.js';
import type { DeadlineOptions, TryOptions } from './options.js';
import type { Candidate, Port, Query } from './port.js';
import { now } from './time.js';

/** The elections and default ids of this thread's campaigns. */
const idsInUse = new Set<string>();

/** What the port needs to verify this process with the kernel. Empty without /proc. */
function processIdentity(): Record<string, string> {
  try {
    // The second field is the program's name, which may contain spaces and parentheses.
    const fields = readFileSync('/proc/self/stat', 'latin1').replace(/^.*\) /s, '');
    const started = fields.split(' ')[19];
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'latin1').trim();
    const host = `${boot}.${readlinkSync('/proc/self/ns/pid')}`;
    return started ? { pid: String(process.pid), pid_started: started, pid_host: host } : {};
  } catch {
    return {};
  }
}

export const defaultId = () => `${hostname()}-${process.pid}${threadId ? `.${threadId}` : ''}`;

export function checkName(what: string, name: unknown): void {
  // A lone surrogate cannot be encoded in a URL.
  if (typeof name === 'string' && name !== '' && !/\p{Surrogate}/u.test(name)) return;
  throw badOption(`the ${what} cannot be sent`, 'it is empty or not valid text', 'give a string');
}

function millis(name: string, ms: number, min: number): number {
  if (Number.isSafeInteger(ms) && ms >= min) return ms;
  throw badOption(`${name} cannot be ${ms}`, 'it counts milliseconds', `give a whole number of ${min} or more`);
}

export function deadlineQuery({ expectEveryMs, nextRunMs }: DeadlineOptions): Query {
  if (expectEveryMs !== undefined) return { expect_every_ms: millis('expectEveryMs', expectEveryMs, 0) };
  return nextRunMs === undefined ? {} : { next_run_ms: millis('nextRunMs', nextRunMs, 0) };
}

export class CandidateRequest implements Candidate {
  readonly id: string;
  readonly ttlMs: number;
  readonly isSingleAttempt: boolean;
  /** Whether the attempt is a run of a job, whose result appears in `tenure jobs`. */
  readonly isJob: boolean;
  readonly isService: boolean;
  readonly jobQuery: Query;
  /** When a single attempt stops waiting for its turn, by `now`. */
  readonly waitUntil: number;
  readonly #hangMs: number;

  constructor(
    readonly election: string,
    readonly options: TryOptions,
  ) {
    const { id, slot, value, ttlMs = 5000, hangMs = Math.max(30_000, ttlMs), waitMs, record } = options;
    checkName('election', election);
    if (id !== undefined) checkName('id', id);
    if (slot !== undefined) checkName('slot', slot);
    if (value) checkName('value', value);
    this.ttlMs = millis('ttlMs', ttlMs, 1);
    this.#hangMs = millis('hangMs', hangMs, 1);
    this.isSingleAttempt = waitMs !== undefined;
    this.isJob = this.isSingleAttempt && record !== false;
    this.isService = !this.isSingleAttempt && options.service !== false;
    const createsJob = record ?? Boolean(slot || options.expectEveryMs || options.nextRunMs);
    this.jobQuery = this.isJob ? { create_job: createsJob, ...deadlineQuery(options) } : {};
    this.waitUntil = now() + millis('waitMs', waitMs ?? 0, 0);
    this.id = id ?? defaultId();
    if (id !== undefined) return;
    for (let count = 2; idsInUse.has(this.#key); count += 1) this.id = `${defaultId()}-${count}`;
    idsInUse.add(this.#key);
  }

  get #key(): string {
    return `${this.election}\n${this.id}`;
  }

  get remainingWaitMs(): number {
    return Math.max(0, Math.ceil(this.waitUntil - now()));
  }

  /** Frees the default id. */
  end(): void {
    if (this.options.id === undefined) idsInUse.delete(this.#key);
  }

  /** The parameters for a port with these features: to contend, or to resume the tenure of `resumeKey`. */
  query(port: Port, features: string[], resumeKey: string | undefined, storeTimeoutMs: number): Query {
    const { value, priority, rank, slot, pid = true } = this.options;
    const waitMs = this.isSingleAttempt ? this.remainingWaitMs : undefined;
    const canResume = features.includes('resume');
    if (resumeKey !== undefined && !canResume) {
      const title = `${port.name} cannot resume a tenure`;
      const next = 'list only ports of one store';
      throw new Refused({ title, detail: 'its store does not support that', next, code: 'no_resume' });
    }
    const start = { wait_ms: waitMs, slot, resumable: canResume || undefined };
    // A waiter gives up by closing its request, and an unread grant would then keep the lock.
    // A job always needs one: its slot is spent even if its first check fails.
    const grant = resumeKey !== undefined || slot !== undefined || !waitMs || undefined;
    return {
      ...{ checks: true, grant, ttl_ms: this.ttlMs, value, priority, rank },
      ...{ hang_ms: this.#hangMs, timeout_ms: Math.ceil(storeTimeoutMs) },
      ...(pid && processIdentity()),
      ...(this.isJob && { run: true }),
      ...(this.isService && { service: true }),
      ...{ ...this.jobQuery, skip_if_taken: this.options.skipIfTaken },
      ...(resumeKey === undefined ? start : { resume: resumeKey }),
    };
  }
}
