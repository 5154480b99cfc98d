/** Results of runs, for `tenure jobs`. */

import { defaultId } from './candidate-request.js';
import { isRetryable, messageOf } from './errors.js';
import type { ConnectOptions } from './options.js';
import type { Query } from './port.js';
import { PortSelector } from './port-selector.js';
import { withTimeout } from './time.js';

const TIMEOUT_MS = 5000;
const MAX_ERROR_LENGTH = 200;

export interface RunReport {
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

/**
 * Records a run that went on after its `tryLead` with `record: false` had released. Does nothing at a port that does
 * not support this, and logs errors instead of rejecting.
 */
export async function reportRun(election: string, run: RunReport, options: ConnectOptions = {}): Promise<void> {
  const selector = new PortSelector(options, true);
  const { token, slot, durationMs, error } = run;
  const result = error === undefined ? { result: 'ok' } : failedRun(error);
  const query = { token, slot, duration_ms: Math.round(durationMs), ...result };
  for (;;) {
    const port = selector.current;
    try {
      return await withTimeout(TIMEOUT_MS, undefined, async (signal) => {
        const isSupported = (await port.features(signal)).includes('late_result');
        if (isSupported) await port.report?.({ election, id: defaultId() }, query, signal);
      });
    } catch (failure) {
      await selector.failed(failure, undefined);
      if (isRetryable(failure) && !selector.allFailed) continue;
      return selector.log(`cannot record the result of ${election}: ${messageOf(failure)}`);
    }
  }
}
