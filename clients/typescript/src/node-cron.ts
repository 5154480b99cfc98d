/** Lets one replica of many run each tick of a task of node-cron. */

import { tryLead } from './campaign.js';
import { badOption } from './errors.js';
import type { TryOptions } from './options.js';

export interface CoordinatorOptions extends Omit<TryOptions, 'slot' | 'id'> {
  /** Stands before the name of a task in the name of its election, where applications share a cluster. */
  prefix?: string | undefined;
}

/**
 * For `cron.setRunCoordinator`. The election of a task is held only to record the tick: node-cron does not report the
 * end of a run that was cancelled or whose process died, so one that was held for the run could be held for ever.
 */
export function coordinator(options: CoordinatorOptions = {}): { shouldRun(key: string): Promise<boolean> } {
  // To wait lets a replica take the tick of one that won the election and died before it recorded anything.
  const { prefix = '', ttlMs = 5000, hangMs = ttlMs, waitMs = 1000 } = options;
  return {
    async shouldRun(key) {
      const [, task, slot] = /^(.+):(\d{4}-\d\d-\d\dT[\d:.]+Z)$/s.exec(key) ?? [];
      if (!task) throw badOption(`cannot read the key ${key}`, 'it is not NAME:TIME', 'use node-cron 4.6 or later');
      const { status } = await tryLead(prefix + task, () => {}, { ...options, ttlMs, hangMs, waitMs, slot });
      // A tick that was recorded for this replica stays its own, also when the tenure has ended early.
      return status === 'finished' || (status === 'stopped' && !options.signal?.aborted);
    },
  };
}
