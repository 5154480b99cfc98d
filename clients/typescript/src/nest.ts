/** Lets the methods of a Nest application run in one of its instances. */

import {
  type DynamicModule,
  type FactoryProvider,
  Inject,
  Logger,
  type ModuleMetadata,
  type OnApplicationBootstrap,
  type OnModuleDestroy,
} from '@nestjs/common';
import { lead } from './campaign.js';
import type { Leadership } from './leadership.js';
import type { LeadOptions } from './options.js';
import { onAbort } from './time.js';

export interface TenureOptions extends Omit<LeadOptions, 'signal'> {
  election: string;
  /** Hears the refusal that ends the campaign, such as a wrong token. Without it, that is an unhandled rejection. */
  onError?: ((error: unknown) => void) | undefined;
}

export interface TenureAsyncOptions
  extends Pick<ModuleMetadata, 'imports'>,
    Pick<FactoryProvider<TenureOptions>, 'useFactory' | 'inject'> {}

/** Contends from the start of the application to its shutdown. */
export class TenureService implements OnApplicationBootstrap, OnModuleDestroy {
  readonly #options: TenureOptions;
  readonly #stop = new AbortController();
  readonly #jobs = new Set<Promise<unknown>>();
  #leadership: Leadership | undefined;
  #campaign: Promise<unknown> | undefined;

  constructor(options: TenureOptions) {
    this.#options = options;
  }

  /** The leadership under which the present `@LeaderOnly()` methods run. Throws in an instance that does not lead. */
  get leadership(): Leadership {
    if (this.#leadership) return this.#leadership;
    throw new Error('this instance does not lead: read `leadership` in a method with @LeaderOnly(), or ask `leads`');
  }

  /** Whether a `@LeaderOnly()` method would run now. */
  get leads(): boolean {
    return this.#leadership?.signal.aborted === false;
  }

  /** Runs `job` if this instance leads. Nobody else leads until it has returned, as long as the lease is renewed. */
  async ifLeading<T>(job: (leadership: Leadership) => T | PromiseLike<T>): Promise<T | undefined> {
    if (!this.leads) return undefined;
    const running = (async () => job(this.leadership))();
    this.#jobs.add(running);
    try {
      return await running;
    } finally {
      this.#jobs.delete(running);
    }
  }

  onApplicationBootstrap(): void {
    const logger = new Logger('Tenure');
    const { election, onError, log = (message) => logger.warn(message) } = this.#options;
    const body = async (leadership: Leadership) => {
      this.#leadership = leadership;
      logger.log(`leads ${election} with token ${leadership.token}`);
      await new Promise<void>((stop) => onAbort(leadership.signal, stop));
      await Promise.allSettled(this.#jobs);
      this.#leadership = undefined;
      logger.log(`leads ${election} no more (${leadership.signal.reason.reason})`);
    };
    this.#campaign = lead(election, body, { ...this.#options, log, signal: this.#stop.signal }).catch(onError);
  }

  /** The first hook of a shutdown, so that jobs end while most of what they use is still open. */
  async onModuleDestroy(): Promise<void> {
    this.#stop.abort();
    await this.#campaign;
  }
}

// biome-ignore lint/complexity/noStaticOnlyClass: Nest knows a module by its class.
export class TenureModule {
  static forRoot(options: TenureOptions): DynamicModule {
    return TenureModule.forRootAsync({ useFactory: () => options });
  }

  static forRootAsync({ imports = [], inject = [], useFactory }: TenureAsyncOptions): DynamicModule {
    const create = async (...injected: unknown[]) => new TenureService(await useFactory(...injected));
    const providers = [{ provide: TenureService, inject, useFactory: create }];
    return { module: TenureModule, global: true, imports, providers, exports: [TenureService] };
  }
}

const SERVICE = Symbol('TenureService');

/** The method runs only in the instance that leads, and resolves with undefined in the others. */
export function LeaderOnly(): MethodDecorator {
  return (target, name, descriptor: PropertyDescriptor) => {
    const method = descriptor.value;
    if (!Reflect.hasOwnMetadata(SERVICE, target)) Inject(TenureService)(target, SERVICE);
    Reflect.defineMetadata(SERVICE, true, target);
    descriptor.value = async function (this: { [SERVICE]?: TenureService }, ...given: unknown[]) {
      const service = this[SERVICE];
      if (service) return service.ifLeading(() => method.apply(this, given));
      throw new Error(
        `${String(name)} has @LeaderOnly(), but Nest did not construct its object: list the class in providers`,
      );
    };
    // `@Cron` and its like keep their settings on the function, and may have come first.
    Object.defineProperty(descriptor.value, 'name', { value: method.name });
    for (const key of Reflect.getOwnMetadataKeys(method)) {
      Reflect.defineMetadata(key, Reflect.getOwnMetadata(key, method), descriptor.value);
    }
  };
}
