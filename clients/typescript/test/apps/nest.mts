/** A Nest application with a job each second, and one that runs until a line arrives on stdin. */

import { once } from 'node:events';
import { Injectable, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { Cron, Interval, ScheduleModule } from '@nestjs/schedule';
// biome-ignore lint/style/useImportType: Nest reads the types of a constructor when the program runs.
import { LeaderOnly, TenureModule, TenureService } from 'tenure/nest';

@Injectable()
class Jobs {
  #isBusy = process.env.SLOW === undefined;

  constructor(private readonly tenure: TenureService) {}

  @Cron('* * * * * *')
  @LeaderOnly()
  tick() {
    console.log(`cron ${this.tenure.leadership.token} at ${new Date().toISOString()}`);
  }

  /** The decorators are in the opposite order here. */
  @LeaderOnly()
  @Interval(50)
  async often() {
    const { token, signal } = this.tenure.leadership;
    console.log(`interval ${token}`);
    if (this.#isBusy) return;
    this.#isBusy = true;
    await once(signal, 'abort');
    console.log('told to stop');
    await once(process.stdin, 'data');
  }
}

// Without the process id, only a release lets the next one lead before the lease is over.
const ttlMs = Number(process.env.TTL_MS);
const tenure = TenureModule.forRootAsync({
  useFactory: async () => ({ election: 'jobs', ttlMs, hangMs: ttlMs, pid: false }),
});

@Module({ providers: [Jobs] })
class Feature {}

@Module({ imports: [ScheduleModule.forRoot(), tenure, Feature] })
class App {}

(await NestFactory.createApplicationContext(App)).enableShutdownHooks();
