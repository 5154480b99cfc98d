/** Lets one replica of many run each tick of a node-cron task. */

import { createHash } from 'node:crypto';
import { Refused, reportRun, type TryOptions, tryLead } from './index.js';

/** node-cron does not report the end of a cancelled run, so only the latest runs are remembered. */
const MAX_OPEN_RUNS = 10_000;

interface Task {
  name?: string | undefined;
  lastRun(): { error?: unknown } | null;
}

export interface CoordinatorOptions extends Omit<TryOptions, 'slot' | 'id' | 'record'> {
  /** Prepended to the name of a task in the name of its election, where applications share a cluster. */
  prefix?: string | undefined;
  /** The node-cron module. With it, each run appears in `tenure jobs` with its result. */
  cron?: { getTasks(): Map<string, Task> } | undefined;
}

export interface Coordinator {
  shouldRun(key: string): Promise<boolean>;
  onComplete?(key: string): Promise<void>;
}

/** Any task name works: one that is not a valid election name gets a hash, so that it stays unique. */
function electionName(name: string): string {
  const valid = name.replace(/[^\w.:/@-]/g, '_').slice(0, 255);
  return valid === name
    ? name
    : `${valid.slice(0, 200)}-${createHash('sha256').update(name).digest('hex').slice(0, 16)}`;
}

/**
 * For `cron.setRunCoordinator`. A task's election is held only to take the tick's slot: node-cron lets runs overlap,
 * and does not report the end of one that was cancelled.
 */
export function coordinator(options: CoordinatorOptions = {}): Coordinator {
  // Waiting for more than a lease outlasts a replica or port that died while it held the election.
  const { prefix = '', cron, ttlMs = 5000, hangMs = ttlMs, waitMs = ttlMs + 2000 } = options;
  const runs = new Map<string, { task: string; slot: string; token: bigint; started: number }>();
  return {
    async shouldRun(key) {
      const [, task, slot] = /^(.+):(\d{4}-\d\d-\d\dT[\d:.]+Z)$/s.exec(key) ?? [];
      if (!task || !slot) {
        const title = `cannot parse the key ${key}`;
        throw new Refused({
          title,
          detail: 'it is not NAME:TIME',
          next: 'use node-cron 4.6 or later',
          code: 'bad_option',
        });
      }
      const attempt = { ...options, ttlMs, hangMs, waitMs, slot, record: false };
      const { status, value: token } = await tryLead(electionName(prefix + task), ({ token }) => token, attempt);
      if (cron && token !== undefined) runs.set(key, { task, slot, token, started: performance.now() });
      if (runs.size > MAX_OPEN_RUNS) runs.delete(runs.keys().next().value as string);
      // A slot that this replica has taken stays its own, even if the tenure ended early.
      return status === 'finished' || (status === 'stopped' && !options.signal?.aborted);
    },

    async onComplete(key) {
      const run = runs.get(key);
      runs.delete(key);
      const last = run && [...(cron?.getTasks().values() ?? [])].find(({ name }) => name === run.task)?.lastRun();
      if (!run || !last) return;
      const report = { ...run, durationMs: performance.now() - run.started, error: last.error };
      await reportRun(electionName(prefix + run.task), report, options);
    },
  };
}
