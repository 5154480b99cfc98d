/** Each plug-in with three replicas: polite restart, kill -9, a pause, and a killed node. */

import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Child, example, freeAddress, node, queued, scratch, until } from './support.mjs';

/** Each fault hits the replica that has just run a tick. Returns the ticks that nobody ran, and all output. */
async function injectFaults(
  t: TestContext,
  start: (url: string) => Child,
  tick: RegExp,
  outageMs: number,
  election?: string,
) {
  const options = { http: await freeAddress(), dataDir: scratch(t) };
  const { url, close } = await node(t, options);
  const replicas = [start(url), start(url), start(url)];
  const nextWorker = async () => {
    const before = replicas.map((replica) => replica.matches(tick).length);
    const worker = await until('a tick', () => replicas.find((each, at) => each.matches(tick).length !== before[at]));
    await sleep(300);
    return worker;
  };
  const nextTarget = async () => {
    // Only a standby that has started can log the ticks that a fault costs.
    if (election) await nextWorker().then(() => queued(url, election));
    return nextWorker();
  };
  for (const signal of ['SIGTERM', 'SIGKILL'] as const) {
    (await nextTarget()).process.kill(signal);
    replicas.push(start(url));
  }
  const paused = await nextTarget();
  paused.process.kill('SIGSTOP');
  await nextWorker();
  paused.process.kill('SIGCONT');
  await nextWorker();
  await close();
  await sleep(outageMs);
  await node(t, options);
  for (const _ of 'abc') await nextWorker();

  for (const replica of replicas) replica.process.kill('SIGTERM');
  await until('all to exit', () => replicas.every((replica) => replica.hasEnded));

  const toSecond = (time: string) => Math.floor(Date.parse(time) / 1000) * 1000;
  const ticks = replicas.flatMap((replica) => replica.matches(tick).map(toSecond));
  assert.deepEqual(ticks, [...new Set(ticks)], 'a tick ran twice');
  const missed: number[] = [];
  for (let time = Math.min(...ticks); time < Math.max(...ticks); time += 1000) {
    if (!ticks.includes(time)) missed.push(time);
  }
  assert(missed.length > 0, 'the faults cost no tick, so this test shows nothing');
  return { missed, output: () => replicas.map(({ lines, errors }) => lines.join('\n') + errors).join('\n') };
}

describe('three replicas', { concurrency: 2 }, () => {
  it('node-cron runs each tick once, or logs it', async (t) => {
    const source = example('node-cron')
      .replace('0 3 * * *', '* * * * * *')
      .replace('{ cron }', '{ cron, ttlMs: 2000, waitMs: 500 }');
    const start = (url: string) => Child.of(t, source, { TENURE_HTTP: url });
    const { missed, output } = await injectFaults(t, start, /the work of (\S+) is done/, 5000);
    for (const time of missed.map((ms) => new Date(ms))) {
      const isLogged = () =>
        [`slot ${time.toISOString()}`, `missed execution at ${time}`].some((args) => output().includes(args));
      await until(`a log line for ${time.toISOString()}`, isLogged);
    }
  });

  it('Nest runs each tick once, or logs it', async (t) => {
    const start = (url: string) => new Child(t, ['build/apps/nest.mjs'], { TENURE_HTTP: url, TTL_MS: '3000' });
    const { missed, output } = await injectFaults(t, start, /^cron \d+ at (\S+)/, 3000, 'jobs');
    const spans = [...output().matchAll(/skipped the runs of Jobs.tick from (\S+) to (\S+):/g)];
    for (const time of missed) {
      const isLogged = spans.some(([, from = '', to = '']) => Date.parse(from) < time + 1000 && time <= Date.parse(to));
      assert(
        isLogged,
        `${new Date(time).toISOString()} is not logged:\n${output()
          .match(/.*skipped.*/g)
          ?.join('\n')}`,
      );
    }
  });
});
