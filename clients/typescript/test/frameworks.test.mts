/** Two instances of each framework at a real node. */

import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { isDeepStrictEqual } from 'node:util';
import { tryLead } from 'tenure';
import { TenureCron } from 'tenure/nest-cron';
import { MemoryStore } from 'tenure/testing';
import { Child, checkNestLifecycle, example, freeAddress, LONG_TTL_MS, node, queued, until } from './support.mjs';

const CRON = example('node-cron').replace('0 3 * * *', '* * * * * *');
const DONE = /the work of (\S+) is done/;

function nest(t: TestContext, url: string, ttlMs: number, env = {}): Child {
  return new Child(t, ['build/apps/nest.mjs'], { TENURE_HTTP: url, TTL_MS: String(ttlMs), ...env });
}

/** By job, without the hash in its name: the result of its last run. */
async function jobResults(url: string): Promise<Record<string, string>> {
  type Job = { election: string; last_run?: { result: string } };
  const { jobs } = (await (await fetch(`${url}/v1/jobs`)).json()) as { jobs: Job[] };
  return Object.fromEntries(jobs.map((job) => [job.election.replace(/-\w{16}$/, ''), `${job.last_run?.result}`]));
}

describe('frameworks', { concurrency: 4 }, () => {
  it('node-cron skips and logs a tick for which no port responds', async (t) => {
    const alone = Child.of(t, CRON.replace('{ cron }', '{ ttlMs: 200, waitMs: 0 }'), {
      TENURE_HTTP: await freeAddress(),
    });
    await until('the error', () => /cannot determine the leader of nightly/.test(alone.errors));
    assert.deepEqual(alone.matches(DONE), []);
  });

  it('node-cron accepts any task name, and reports results like tryLead', async (t) => {
    const { url } = await node(t);
    const source = `${CRON.replace("'nightly'", "'nächtlicher Lauf'")}
      cron.schedule('* * * * * *', () => { throw new Error('no'); }, { name: 'broken', distributed: true });`;
    await Child.of(t, source, { TENURE_HTTP: url }).waitFor(DONE);
    await tryLead('good', () => {}, { url, record: true });
    await assert.rejects(tryLead('bad', () => assert.fail('line\nbreak'), { url, expectEveryMs: 60_000 }));
    await tryLead('lock', () => {}, { url, record: false });
    const expected = { bad: 'failed', broken: 'failed', good: 'succeeded', n_chtlicher_Lauf: 'succeeded' };
    await until('the results', async () => isDeepStrictEqual(await jobResults(url), expected));
  });

  it('node-cron logs the ticks that a slot from the future blocks', async (t) => {
    const { url } = await node(t);
    await tryLead('nightly', () => {}, { url, slot: '2999-01-01T00:00:00.000Z' });
    const child = Child.of(t, CRON, { TENURE_HTTP: url });
    await until('the warning', () => /the later slot 2999-01-01\S+ is already taken/.test(child.errors));
  });

  it('node-cron records a killed run as lost', async (t) => {
    const { url } = await node(t);
    const child = Child.of(t, CRON.replace('is done`)', 'is done`) ?? new Promise(() => {})'), { TENURE_HTTP: url });
    await child.waitFor(DONE, 1);
    child.process.kill('SIGKILL');
    await until('the loss', async () => (await jobResults(url)).nightly === 'lost');
  });

  it('node-cron records a failure after its shutdown', async (t) => {
    const { url } = await node(t);
    const fails = 'is done`) ?? cron.shutdown(1).then(() => Promise.reject(new Error()))';
    Child.of(t, CRON.replace('is done`)', fails), { TENURE_HTTP: url });
    await until('the failure', async () => (await jobResults(url)).nightly === 'failed');
  });

  it('Nest with slots runs each tick once, and finishes its run at SIGTERM', async (t) => {
    const { url } = await node(t);
    const apps = [0, 1].map(() => new Child(t, ['build/apps/ticks.mjs'], { TENURE_HTTP: url }));
    const all = (word: string) => apps.flatMap((app) => app.matches(new RegExp(`^${word} (.*)`)));
    for (const app of apps) await app.waitFor(/^started/);
    for (const app of apps) {
      const count = all('begin').length;
      await until('a run', () => all('begin').length > count);
      app.process.kill('SIGTERM');
      await app.expectExit('SIGTERM');
    }
    assert.deepEqual([...new Set(all('begin'))], all('end'));
    await until('the result', async () => (await jobResults(url)).ticks === 'succeeded');
  });

  it('Nest with slots skips and logs a tick while its own run hangs', async () => {
    const lines: string[] = [];
    const cron = new TenureCron({ store: new MemoryStore(), ttlMs: 2000, log: (line) => lines.push(line) });
    await cron.run('job', new Date(0), () => cron.run('job', new Date(1000), () => assert.fail('it overlaps')));
    assert.match(lines.join(), /00:00:01.000Z of job: it is still running/);
  });

  it('Nest 12 orders its hooks and jobs', async (t) => checkNestLifecycle(t, 'build/apps/lifecycle.mjs'));

  it('Nest hands over at SIGTERM, after its running job', async (t) => {
    const { url } = await node(t);
    const a = nest(t, url, LONG_TTL_MS, { SLOW: '1' });
    const first = await a.waitFor(/^cron (\d+)/);
    const b = nest(t, url, LONG_TTL_MS);
    await queued(url, 'jobs');
    a.process.kill('SIGTERM');
    await a.waitFor(/told to stop/);
    const started = a.matches(/^(?:cron|interval)/).length;
    await sleep(1200);
    assert.deepEqual([a.matches(/^(?:cron|interval)/).length, b.matches(/^(?:cron|interval)/)], [started, []]);
    a.process.stdin.write('finish\n');
    await a.expectExit('SIGTERM');
    assert(BigInt(await b.waitFor(/^cron (\d+)/)) > BigInt(first));
    await until('the record', async () => (await jobResults(url))['jobs/Jobs.tick'] === 'succeeded');
  });

  it('Nest runs no job of a leader that was frozen and replaced', async (t) => {
    const { url } = await node(t);
    const a = nest(t, url, 5000);
    await a.waitFor(/^cron/);
    const b = nest(t, url, 5000);
    await queued(url, 'jobs');
    a.process.kill('SIGSTOP');
    const second = BigInt(await b.waitFor(/^cron (\d+)/));
    const stale = () => a.matches(/^(?:cron|interval) (\d+)/).filter((token) => BigInt(token) < second).length;
    const before = stale();
    a.process.kill('SIGCONT');
    await a.waitFor(/no longer leading jobs/);
    b.process.kill('SIGTERM');
    await a.waitFor(/acquired leadership of jobs/, 1);
    // One job may have been frozen between its check and its line. At the thaw two are due.
    assert(stale() <= before + 1, a.lines.join('\n'));
  });

  it('Nest exits on a fatal rejection', async (t) => {
    const app = nest(t, (await node(t)).url, 10);
    await app.expectExit(1);
    assert.match(app.errors, /too short/);
  });

  it('Express hands over and exits at SIGTERM', async (t) => {
    const { url } = await node(t);
    const source = example('Express').replace('\n});', `\n}, { ttlMs: ${LONG_TTL_MS} });`);
    // Without the process id, only a release lets the next one lead before the lease is over.
    const start = () =>
      Child.of(t, source.replace('ttlMs', 'pid: false, ttlMs').replace('?? 3000,', "?? 3000, '127.0.0.1',"), {
        TENURE_HTTP: url,
        PORT: '0',
      });
    const a = start();
    await a.waitFor(/sending/);
    const b = start();
    await queued(url, 'outbox');
    const served = await fetch(`http://127.0.0.1:${await b.waitFor(/serving at (\d+)/)}`);
    assert.deepEqual([await served.text(), b.matches(/sending/)], ['every replica serves\n', []]);
    a.process.kill('SIGTERM');
    await a.expectExit(0);
    await b.waitFor(/sending/);
  });
});
