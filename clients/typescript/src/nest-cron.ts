/** Cron jobs of Nest that every instance schedules, and that take a slot for each tick. */

import { Inject, Logger, type OnModuleDestroy, type Provider } from '@nestjs/common';
import { Cron, SchedulerRegistry } from '@nestjs/schedule';
import { tryTick } from './campaign.js';
import { deadlineQuery } from './candidate-request.js';
import { badOption } from './errors.js';
import type { Body, DeadlineOptions, LeadOptions } from './index.js';
import { isLeadership } from './leadership.js';
import { electionName } from './report.js';
import { Notifier } from './time.js';

/** A call that comes later than this after its tick is not taken for that tick. */
const MAX_DELAY_MS = 3_600_000;
/** A timer may fire just before the wall clock reaches the tick. */
const TIMER_TOLERANCE_MS = 20;

export type TenureCronOptions = Omit<LeadOptions, 'signal'>;

export interface TickOptions extends Pick<DeadlineOptions, 'expectEveryMs'> {
  /** It must be the same in all instances. Default: that of the process. */
  timeZone?: string | undefined;
}

/** Runs the `@OncePerTick` methods of a module. When the module is destroyed, it waits for them. */
export class TenureCron implements OnModuleDestroy {
  readonly #options: TenureCronOptions;
  readonly #log: (message: string) => void;
  /** By job: its pending ticks. They go in order, because a slot rules out all earlier ones. */
  readonly #queues = new Map<string, Date[]>();
  readonly #changes = new Notifier();
  #isStopping = false;

  static provider(options: TenureCronOptions = {}): Provider {
    return { provide: TenureCron, useFactory: () => new TenureCron(options) };
  }

  constructor(options: TenureCronOptions = {}) {
    this.#log = options.log ?? ((message) => new Logger('Tenure').warn(message));
    this.#options = { ...options, log: this.#log };
  }

  /** Resolves with undefined if it is not this instance that runs the tick. */
  async run<T>(name: string, tick: Date, body: Body<T>, deadline: DeadlineOptions = {}): Promise<T | undefined> {
    const { ttlMs = 5000, hangMs = Math.max(ttlMs, Math.min(30_000, deadline.nextRunMs ?? 30_000)) } = this.#options;
    const slot = tick.toISOString();
    // Outlasts an instance that died or was paused during the previous run.
    const giveUp = performance.now() + 2 * ttlMs;
    const queue = this.#queues.get(name) ?? [];
    this.#queues.set(name, queue);
    queue.push(tick);
    try {
      await this.#changes.until(() => queue[0] === tick || this.#isStopping, 2 * ttlMs);
      if (this.#isStopping) return undefined;
      if (queue[0] !== tick) {
        this.#log(`skipping slot ${slot} of ${name}: it is still running`);
        return undefined;
      }
      const waitMs = Math.max(1, Math.round(giveUp - performance.now()));
      const options = { ...this.#options, ...deadline, hangMs, slot, waitMs, skipIfTaken: true };
      return (await tryTick(name, body, options)).value;
    } finally {
      queue.splice(queue.indexOf(tick), 1);
      this.#changes.notify();
    }
  }

  async onModuleDestroy(): Promise<void> {
    this.#isStopping = true;
    await this.#changes.until(() => [...this.#queues.values()].every((queue) => queue.length === 0));
  }
}

/** Nest does not pass the scheduled time, so this finds the latest that is due. */
function dueTick(name: string, tickAfter: (time: number) => number): number {
  const now = Date.now() + TIMER_TOLERANCE_MS;
  for (let delay = 1000; delay < MAX_DELAY_MS; delay *= 2) {
    let tick = tickAfter(now - delay);
    if (tick > now) continue;
    for (let next = tickAfter(tick); tick < next && next <= now; next = tickAfter(tick)) tick = next;
    return tick;
  }
  throw new Error(`no tick of ${name} is due: only the scheduler may call a method with @OncePerTick`);
}

const RUNNER = Symbol('TenureCron');
const REGISTRY = Symbol('SchedulerRegistry');

/**
 * In place of `@Cron`: one instance runs each tick, and passes its leadership and the tick to the method. `name` is
 * the job's election, and its name in `tenure jobs` and in the `SchedulerRegistry`.
 */
export function OncePerTick(name: string, cronTime: string, options: TickOptions = {}): MethodDecorator {
  const { timeZone, expectEveryMs } = options;
  if (typeof name !== 'string' || !name || electionName(name) !== name) {
    throw badOption(`"${name}" cannot name a job`, 'it names an election', 'use up to 255 letters, digits and ._:/@-');
  }
  if (typeof cronTime !== 'string') {
    throw badOption(`cannot schedule ${name}`, 'instances might not agree on its ticks', 'give a cron expression');
  }
  deadlineQuery(options);
  return (target, key, descriptor: PropertyDescriptor) => {
    const method = descriptor.value;
    Inject(TenureCron)(target, RUNNER);
    Inject(SchedulerRegistry)(target, REGISTRY);
    descriptor.value = async function (
      this: { [RUNNER]: TenureCron; [REGISTRY]: SchedulerRegistry },
      ...args: unknown[]
    ) {
      // Only a test supplies a leadership and a tick. The scheduler passes an argument too.
      if (isLeadership(args[0]) && args[1] instanceof Date) return method.apply(this, args);
      const schedule = this[REGISTRY].getCronJob(name).cronTime;
      const tickAfter = (time: number) => schedule.getNextDateFrom(new Date(time), timeZone).toMillis();
      const tick = dueTick(name, tickAfter);
      const deadline = { expectEveryMs, nextRunMs: Math.max(0, tickAfter(tick) - tick) };
      return this[RUNNER].run(
        name,
        new Date(tick),
        (leadership) => method.call(this, leadership, new Date(tick)),
        deadline,
      );
    };
    Cron(cronTime, timeZone ? { name, timeZone } : { name })(target, key, descriptor);
  };
}
