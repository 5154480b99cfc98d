/** A Nest application that takes a slot for each second. */

import { setTimeout as sleep } from 'node:timers/promises';
import { Injectable, Module } from '@nestjs/common';
import { NestFactory } from '@nestjs/core';
import { ScheduleModule } from '@nestjs/schedule';
import type { Leadership } from 'tenure';
import { OncePerTick, TenureCron } from 'tenure/nest-cron';

@Injectable()
class Jobs {
  @OncePerTick('ticks', '* * * * * *', { timeZone: 'Asia/Kolkata' })
  async work(_: Leadership, tick: Date) {
    console.log(`begin ${tick.toISOString()}`);
    await sleep(500);
    console.log(`end ${tick.toISOString()}`);
  }
}

@Module({ imports: [ScheduleModule.forRoot()], providers: [Jobs, TenureCron.provider()] })
class App {}

(await NestFactory.createApplicationContext(App)).enableShutdownHooks();
console.log('started');
