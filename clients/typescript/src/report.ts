/** Results of runs, for `tenure jobs`, and the retries that they share with releases. */

import { createHash } from 'node:crypto';
import { setTimeout as delay } from 'node:timers/promises';
import { deadlineQuery, defaultId } from './candidate-request.js';
import { hasCode, mainCause, messageOf } from './errors.js';
import type { ConnectOptions, DeadlineOptions, LeadOptions } from './options.js';
import type { Port, Query } from './port.js';
import { PortSelector } from './port-selector.js';
import { now, sleep, withTimeout } from './time.js';

const TIMEOUT_MS = 6000;
/** How long a caller waits for retries. Later ones keep no process alive. */
const MAX_RETRY_WAIT_MS = 5000;
const REWATCH_DELAY_MS = 250;
const MAX_ERROR_LENGTH = 200;

export interface RunReport extends DeadlineOptions {
  /** The token of the attempt that took the slot. */
  token: bigint;
  slot: string;
  durationMs: number;
  /** Undefined if the run succeeded. */
  error?: unknown;
}

export function failedRun(error: unknown): Query {
  const text = messageOf(error).slice(0, MAX_ERROR_LENGTH);
  return { result: 'failed', error: text.replace(/[\p{Control}\p{Surrogate}]/gu, ' ') };
}

/** Records a run that went on after its `tryLead` with `record: false` had released. Logs errors instead of rejecting. */
export async function reportRun(election: string, run: RunReport, options: ConnectOptions = {}): Promise<void> {
  const { token, slot, durationMs, error } = run;
  const result = error === undefined ? { result: 'ok' } : failedRun(error);
  await sendReport(election, { token, slot, duration_ms: Math.round(durationMs), ...result }, run, options);
}

export async function sendReport(election: string, run: Query, deadline: DeadlineOptions, options: LeadOptions) {
  const jobQuery = deadlineQuery(deadline);
  await deliver(new PortSelector(options, true), `record a run of ${election}`, options.ttlMs ?? 5000, (port) =>
    withTimeout(TIMEOUT_MS, undefined, async (signal) => {
      const features = await port.features(signal);
      const token = features.includes('late_result') ? run.token : undefined;
      await port.report?.({ election, id: defaultId() }, { ...run, ...jobQuery, token }, signal);
    }),
  );
}

/** Has a port record the run as lost if `signal` is aborted, or this process ends, before there is a result. */
export async function watchRun(election: string, run: Query, signal: AbortSignal, options: ConnectOptions) {
  for (const port of new PortSelector(options, true).inOrder) {
    // A port closes the connection when its credential ends. The next one has the present credential.
    const watch = () => port.watchRun?.({ election, id: defaultId() }, run, signal).then(() => !signal.aborted);
    while (await watch()?.catch(() => false)) await delay(REWATCH_DELAY_MS, null, { ref: false });
  }
}

/** Calls `send` for the ports in turn until it succeeds, for a lease and one round. */
export async function deliver(
  selector: PortSelector,
  action: string,
  ttlMs: number,
  send: (port: Port) => Promise<void>,
) {
  const giveUp = now() + ttlMs;
  const retry = async () => {
    for (; ; await delay(100 + Math.random() * 300, null, { ref: false })) {
      const errors: unknown[] = [];
      for (const port of selector.inOrder) {
        try {
          return await send(port);
        } catch (error) {
          errors.push(error);
        }
      }
      if (now() > giveUp || hasCode(errors.at(-1), 'token_changed', 'no_election')) {
        return selector.log(`could not ${action}: ${messageOf(mainCause(errors))}`);
      }
    }
  };
  const done = new AbortController();
  void retry().finally(() => done.abort());
  await sleep(MAX_RETRY_WAIT_MS, done.signal);
}

/** Any task name works: one that is not a valid election name gets a hash, so that it stays unique. */
export function electionName(name: string): string {
  const valid = name.replace(/[^\w.:/@-]/g, '_').slice(0, 255);
  return valid === name
    ? name
    : `${valid.slice(0, 200)}-${createHash('sha256').update(name).digest('hex').slice(0, 16)}`;
}
