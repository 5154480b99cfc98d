/** Runs methods of a Nest application in only one of its instances. */

import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import {
  type DynamicModule,
  type FactoryProvider,
  Inject,
  Logger,
  type ModuleMetadata,
  type OnApplicationBootstrap,
  type OnModuleDestroy,
} from '@nestjs/common';
import { ModulesContainer } from '@nestjs/core';
import { deadlineQuery } from './candidate-request.js';
import { type DeadlineOptions, type Leadership, type LeadOptions, lead, leader, resume } from './index.js';
import type { Query } from './port.js';
import { electionName, failedRun, sendReport } from './report.js';

/** How long the bootstrap waits for a vacant election, so that jobs that are due at the start run. */
const BOOTSTRAP_TIMEOUT_MS = 1000;
/** A follower skips every run, so it logs them in batches. */
const LOG_DELAY_MS = 300_000;
/** Of a job that runs more often, only some runs are recorded. */
const REPORT_INTERVAL_MS = 500;

export interface TenureOptions extends Omit<LeadOptions, 'signal'> {
  election: string;
  /** Receives an error that ends the campaign, such as a wrong token. Without it, that is an unhandled rejection. */
  onError?: ((error: unknown) => void) | undefined;
}

export interface TenureAsyncOptions
  extends Pick<ModuleMetadata, 'imports'>,
    Pick<FactoryProvider<TenureOptions>, 'useFactory' | 'inject'> {}

/** Contends from the start of the application to its shutdown. */
export class TenureService implements OnApplicationBootstrap, OnModuleDestroy {
  readonly #options: TenureOptions;
  readonly #logger = new Logger('Tenure');
  readonly #log: (message: string) => void;
  readonly #stop = new AbortController();
  readonly #jobs = new Set<Promise<unknown>>();
  /** By job: the first and last of the runs that were skipped and are not logged yet. */
  readonly #skipped = new Map<string, { from: Date; to: Date }>();
  /** By job: the report in flight. */
  readonly #reports = new Map<string, Promise<unknown>>();
  #leadership: Leadership | undefined;
  #campaign: Promise<unknown> | undefined;
  #logTimer: NodeJS.Timeout | undefined;
  #lastToken: bigint | undefined;
  #tookOverAt = Number.NEGATIVE_INFINITY;

  constructor(options: TenureOptions) {
    this.#options = options;
    this.#log = options.log ?? ((message) => this.#logger.warn(message));
  }

  /** The leadership under which `@LeaderOnly()` methods run. Throws in an instance that does not lead. */
  get leadership(): Leadership {
    if (this.#leadership) return this.#leadership;
    throw new Error('this instance does not lead: read `leadership` in a method with @LeaderOnly(), or check `leads`');
  }

  /** Whether a `@LeaderOnly()` method would run now. */
  get leads(): boolean {
    return this.#leadership?.check() === true;
  }

  /**
   * Runs `job` if this instance leads. Nobody else leads until it has returned, as long as the lease is renewed.
   * A skipped run is logged under `name`. For `intervalMs` after a takeover, runs are skipped too.
   */
  async ifLeading<T>(
    job: (leadership: Leadership) => T | PromiseLike<T>,
    { name = job.name || 'a job', intervalMs = 0 } = {},
  ): Promise<T | undefined> {
    if (!this.leads || performance.now() - this.#tookOverAt < intervalMs) {
      const to = new Date();
      this.#skipped.set(name, { from: this.#skipped.get(name)?.from ?? to, to });
      if (this.leads) this.#logSkipped();
      else
        this.#logTimer ??= setTimeout(() => this.#logSkipped((line) => this.#logger.log(line)), LOG_DELAY_MS).unref();
      return undefined;
    }
    const running = (async () => job(this.leadership))();
    this.#jobs.add(running);
    try {
      return await running;
    } finally {
      this.#jobs.delete(running);
    }
  }

  /** Runs `job`, and records that in `tenure jobs` as `ELECTION/NAME`, unless its last run has just been recorded. */
  async record<T>(name: string, job: () => T | PromiseLike<T>, deadline: DeadlineOptions = {}): Promise<T> {
    const started = performance.now();
    let result: Query = { result: 'ok' };
    try {
      return await job();
    } catch (error) {
      result = failedRun(error);
      throw error;
    } finally {
      if (!this.#reports.has(name)) {
        const options = { ...this.#options, log: this.#log };
        const run = { ...result, duration_ms: Math.round(performance.now() - started) };
        const sent = sendReport(electionName(`${options.election}/${name}`), run, deadline, options);
        this.#reports.set(name, sent);
        void sent.then(() => setTimeout(() => this.#reports.delete(name), REPORT_INTERVAL_MS).unref());
      }
    }
  }

  async onApplicationBootstrap(): Promise<void> {
    const { election, onError } = this.#options;
    const options = { ...this.#options, log: this.#log };
    const elected = new AbortController();
    const signal = AbortSignal.timeout(BOOTSTRAP_TIMEOUT_MS);
    const isVacant = (await leader(election, { ...options, signal }).catch(() => undefined)) === null;
    let isTakeover = !isVacant;
    const body = (leadership: Leadership) => {
      if (isTakeover && leadership.token !== this.#lastToken) this.#tookOverAt = performance.now();
      elected.abort();
      return this.#lead(leadership);
    };
    this.#campaign = lead(election, body, { ...options, signal: this.#stop.signal }).catch(onError);
    if (isVacant) await sleep(BOOTSTRAP_TIMEOUT_MS, null, { signal: elected.signal }).catch(() => {});
    isTakeover = true;
  }

  /** Runs before the hooks of all other modules, so that jobs end while what they use is still open. */
  async onModuleDestroy(): Promise<void> {
    this.#stop.abort();
    await this.#campaign;
    await Promise.all(this.#reports.values());
  }

  onApplicationShutdown(): void {
    this.#logSkipped();
  }

  async #lead(first: Leadership): Promise<void> {
    const { election } = this.#options;
    this.#lastToken = first.token;
    this.#logger.log(`acquired leadership of ${election} with token ${first.token}`);
    // After a stall, new jobs start as soon as the token is renewed, even while older ones still run.
    for (let next: Leadership | undefined = first; next; next = await resume(next)) {
      this.#leadership = next;
      this.#logSkipped();
      if (next.check()) await once(next.signal, 'abort');
    }
    await Promise.allSettled(this.#jobs);
    this.#logger.log(`no longer leading ${election} (${this.leadership.signal.reason.reason})`);
    this.#leadership = undefined;
  }

  #logSkipped(log = this.#log): void {
    clearTimeout(this.#logTimer);
    this.#logTimer = undefined;
    for (const [name, { from, to }] of this.#skipped) {
      const span = `from ${from.toISOString()} to ${to.toISOString()}`;
      log(`skipped the runs of ${name} ${span}: this instance was not the leader, or had just taken over`);
    }
    this.#skipped.clear();
  }
}

class TenureShutdownModule {}

// biome-ignore lint/complexity/noStaticOnlyClass: Nest identifies a module by its class.
export class TenureModule {
  static forRoot(options: TenureOptions): DynamicModule {
    return TenureModule.forRootAsync({ useFactory: () => options });
  }

  static forRootAsync({ imports = [], inject = [], useFactory }: TenureAsyncOptions): DynamicModule {
    const create = async (...injected: unknown[]) => new TenureService(await useFactory(...injected));
    const providers = [{ provide: TenureService, inject, useFactory: create }];
    const hook = {
      provide: TenureShutdownModule.name,
      inject: [TenureService, ModulesContainer],
      useFactory: stopFirst,
    };
    const shutdown = { module: TenureShutdownModule, providers: [hook] };
    return { module: TenureModule, global: true, imports: [...imports, shutdown], providers, exports: [TenureService] };
  }
}

/**
 * Nest orders hooks by each module's `distance`, and has no public way to go first. Nest 10 destroys the most distant
 * module first and later versions the nearest, so there is one module at each end.
 */
function stopFirst(service: TenureService, modules: ModulesContainer): OnModuleDestroy {
  for (const each of modules.values()) {
    if (each.metatype === TenureModule) {
      each.distance = Number.POSITIVE_INFINITY;
      // Nest 12.9 sorts by this first, and assigns it later. Without it, timers could start before the election.
      Object.defineProperty(each, 'hooksPriority', { get: () => each.distance, set: () => {}, configurable: true });
    }
    if (each.metatype === TenureShutdownModule) each.distance = Number.NEGATIVE_INFINITY;
  }
  return { onModuleDestroy: () => service.onModuleDestroy() };
}

const SERVICE = Symbol('TenureService');

export interface LeaderOnlyOptions extends Pick<DeadlineOptions, 'expectEveryMs'> {
  /** Whether runs appear in `tenure jobs`. Default: with `@Cron`, `@Interval` or `expectEveryMs`. */
  record?: boolean | undefined;
}

/** The method runs only in the instance that leads, and resolves with undefined in the others. */
export function LeaderOnly({ record, expectEveryMs }: LeaderOnlyOptions = {}): MethodDecorator {
  deadlineQuery({ expectEveryMs });
  return (target, key, descriptor: PropertyDescriptor) => {
    const method = descriptor.value;
    const name = `${target.constructor.name}.${String(key)}`;
    if (!Reflect.hasOwnMetadata(SERVICE, target)) Inject(TenureService)(target, SERVICE);
    Reflect.defineMetadata(SERVICE, true, target);
    descriptor.value = async function (this: { [SERVICE]?: TenureService }, ...args: unknown[]) {
      const service = this[SERVICE];
      // Each instance has its own phase of an `@Interval`, so the previous leader may just have run it.
      const intervalMs = Reflect.getMetadata('SCHEDULE_INTERVAL_OPTIONS', descriptor.value)?.timeout;
      const hasCron = typeof Reflect.getMetadata('SCHEDULE_CRON_OPTIONS', descriptor.value)?.cronTime === 'string';
      // After a takeover, two intervals may pass between runs.
      const deadline = { expectEveryMs, nextRunMs: intervalMs && Math.ceil(2 * intervalMs) };
      const call = () => method.apply(this, args);
      const job =
        (record ?? (hasCron || intervalMs || expectEveryMs)) ? () => service?.record(name, call, deadline) : call;
      if (service) return service.ifLeading(job, { name, intervalMs });
      throw new Error(`${name} has @LeaderOnly(), but Nest did not construct its object: list the class in providers`);
    };
    // `@Cron` and similar decorators keep their settings on the function, and may have been applied first.
    Object.defineProperty(descriptor.value, 'name', { value: method.name });
    for (const metadataKey of Reflect.getOwnMetadataKeys(method)) {
      Reflect.defineMetadata(metadataKey, Reflect.getOwnMetadata(metadataKey, method), descriptor.value);
    }
  };
}
