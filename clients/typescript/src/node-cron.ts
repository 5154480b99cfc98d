/** Lets one replica of many run each tick of a node-cron task. */

import { tryTick } from './campaign.js';
import { Refused, type TryOptions } from './index.js';
import { electionName, failedRun, sendReport, watchRun } from './report.js';

/** node-cron does not report the end of a cancelled run, so only the latest runs are remembered. */
const MAX_OPEN_RUNS = 10_000;
/** Each takes a connection. */
const MAX_WATCHED_RUNS = 64;

interface Task {
  name?: string | undefined;
  lastRun(): { error?: unknown } | null;
  getNextRun?(): Date | null;
}

interface Run {
  task: string;
  handle: Task | undefined;
  slot: string;
  token: bigint;
  started: number;
  nextRunMs: number | undefined;
  watch: AbortController;
}

export interface CoordinatorOptions extends Omit<TryOptions, 'slot' | 'id' | 'record' | 'nextRunMs'> {
  /** Prepended to the name of a task in the name of its election, where applications share a cluster. */
  prefix?: string | undefined;
  /** The node-cron module. With it, `tenure jobs` has each run's outcome and each task's deadline. */
  cron?: { getTasks(): Map<string, Task> } | undefined;
}

export interface Coordinator {
  shouldRun(key: string): Promise<boolean>;
  onComplete?(key: string): Promise<void>;
}

/**
 * For `cron.setRunCoordinator`. A task's election is held only to take the tick's slot: node-cron lets runs overlap,
 * and does not report the end of one that was cancelled.
 */
export function coordinator(options: CoordinatorOptions = {}): Coordinator {
  // Waiting for more than a lease outlasts a replica or port that died while it held the election.
  const { prefix = '', cron, ttlMs = 5000, hangMs = ttlMs, waitMs = ttlMs + 2000 } = options;
  const runs = new Map<string, Run>();
  const findTask = (name: string) => [...(cron?.getTasks().values() ?? [])].find((task) => task.name === name);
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
      // Read now: a shutdown removes the task, even while it runs.
      const handle = findTask(task);
      const next = handle?.getNextRun?.();
      const nextRunMs = next ? Math.max(0, next.getTime() - Date.parse(slot)) : undefined;
      const attempt = { ...options, ttlMs, hangMs, waitMs, slot, record: false, skipIfTaken: true };
      const { status, value: token } = await tryTick(electionName(prefix + task), ({ token }) => token, attempt);
      if (token !== undefined) {
        const watch = new AbortController();
        runs.set(key, { task, handle, slot, token, started: performance.now(), nextRunMs, watch });
        if (runs.size <= MAX_WATCHED_RUNS)
          void watchRun(electionName(prefix + task), { token, slot }, watch.signal, options);
      }
      if (runs.size > MAX_OPEN_RUNS) runs.delete(runs.keys().next().value as string);
      // A slot that this replica has taken stays its own, even if the tenure ended early.
      return status === 'finished' || (status === 'stopped' && !options.signal?.aborted);
    },

    async onComplete(key) {
      const run = runs.get(key);
      runs.delete(key);
      if (!run) return;
      const { token, slot, started, watch } = run;
      const last = run.handle?.lastRun();
      const result = last?.error === undefined ? { result: last ? 'ok' : 'unknown' } : failedRun(last.error);
      const report = { token, slot, duration_ms: Math.round(performance.now() - started), ...result };
      await sendReport(electionName(prefix + run.task), report, { ...options, nextRunMs: run.nextRunMs }, options);
      watch.abort();
    },
  };
}
