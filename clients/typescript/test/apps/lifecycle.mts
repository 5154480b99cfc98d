/** A Nest application with resources in three kinds of modules, and a job that stalls and then runs until SIGTERM. */

import { once } from 'node:events';
import { setTimeout as sleep } from 'node:timers/promises';
import { Global, Injectable, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Interval, ScheduleModule, Timeout } from '@nestjs/schedule';
// biome-ignore lint/style/useImportType: Nest reads the types of a constructor at run time.
import { LeaderOnly, TenureModule, TenureService } from 'tenure/nest';

@Injectable()
class Database {
  onModuleDestroy() {
    console.log('closed');
  }
}

@Injectable()
class Jobs {
  #phase = 'before';

  constructor(private readonly tenure: TenureService) {}

  @Timeout(0)
  @LeaderOnly()
  async atStart() {
    console.log('ran at the start');
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3100);
    this.#phase = 'after';
    await once(process, 'SIGTERM');
    await sleep(300);
    console.log('job ended');
  }

  @Interval(1000)
  @LeaderOnly()
  often() {
    console.log(`interval ${this.#phase} the stall with ${this.tenure.leadership.token} at ${Date.now()}`);
  }
}

@Global()
@Module({ providers: [Database] })
class Shared {}

@Module({ providers: [Database] })
class Feature {}

const tenure = TenureModule.forRoot({ election: 'jobs', ttlMs: 3000 });

@Module({ imports: [Shared, ScheduleModule.forRoot(), Feature, tenure], providers: [Jobs, Database] })
class App {}

(await NestFactory.createApplicationContext(App)).enableShutdownHooks();
