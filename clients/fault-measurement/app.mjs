/** The application of the fault table, for node-cron and Nest. */

import { setTimeout as sleep } from 'node:timers/promises';

const TASKS = { short: ['*/2 * * * * *', 300], long: ['*/10 * * * * *', 6000] };
const plugin = process.argv[2];

async function work(task, tick = new Date()) {
  console.log(`begin ${task} ${tick.getTime()}`);
  await sleep(TASKS[task][1]);
  console.log(`end ${task} ${tick.getTime()}`);
}

if (plugin === 'node-cron') {
  const { default: cron } = await import('node-cron');
  const { coordinator } = await import('tenure/node-cron');
  cron.setRunCoordinator(coordinator({ cron, prefix: 'app/' }));
  for (const name in TASKS) cron.schedule(TASKS[name][0], ({ date }) => work(name, date), { name, distributed: true });
  process.once('SIGTERM', () => cron.shutdown());
} else {
  const { Module } = await import('@nestjs/common');
  const { NestFactory } = await import('@nestjs/core');
  const { Cron, ScheduleModule } = await import('@nestjs/schedule');
  const hasSlots = plugin === 'nest-ticks';
  const { OncePerTick, TenureCron, LeaderOnly, TenureModule } = await import(hasSlots ? 'tenure/nest-cron' : 'tenure/nest');
  class Jobs {}
  for (const [name, [line]] of Object.entries(TASKS)) {
    const decorators = hasSlots ? [OncePerTick(`app/${name}`, line)] : [Cron(line), LeaderOnly({ expectEveryMs: 60_000 })];
    const method = { value: (_, tick) => work(name, tick) };
    Object.defineProperty(Jobs.prototype, name, Reflect.decorate(decorators, Jobs.prototype, name, method));
  }
  class App {}
  const module = { imports: [ScheduleModule.forRoot()], providers: [Jobs] };
  if (hasSlots) module.providers.push(TenureCron.provider());
  else module.imports.push(TenureModule.forRoot({ election: 'app' }));
  Module(module)(App);
  (await NestFactory.createApplicationContext(App)).enableShutdownHooks();
}
console.log('started');
