/** `TENURE_HTTP=mem://`, and calling a scheduled method in a test. */

import assert from 'node:assert/strict';
import { describe, it } from 'node:test';
import { type Leadership, lead, leader, tryLead } from 'tenure';
import { OncePerTick } from 'tenure/nest-cron';
import { MemoryStore } from 'tenure/testing';
import { Child, example, LONG_TTL_MS } from './support.mjs';

describe('mem://', () => {
  it('is one store with one warning, and lets the process end', async (t) => {
    const source = `
      import { lead, leader, tryLead } from 'tenure';
      import { MemoryStore } from 'tenure/testing';
      await lead('e', async () => {
        console.log((await tryLead('e', () => {}, { url: ['mem://'] })).status);
        console.log(await leader('e', { store: new MemoryStore() }));
      }, { ttlMs: ${LONG_TTL_MS} });`;
    const child = Child.of(t, source, { TENURE_HTTP: ' MEM://dev ' });
    await child.expectExit(0);
    assert.deepEqual(child.lines, ['skipped', 'null']);
    assert.equal(child.errors.match(/every process leads/g)?.length, 1);
  });

  it('runs the ticks of node-cron', async (t) => {
    const child = Child.of(t, example('node-cron').replace('0 3 * * *', '* * * * * *'), { TENURE_HTTP: 'mem://' });
    await child.waitFor(/is done/, 1);
  });

  it('lets timers run between attempts, as a port does', async () => {
    let hasYielded = false;
    setImmediate(() => {
      hasYielded = true;
    });
    await tryLead('e', () => {}, { url: 'mem://', log() {} });
    assert(hasYielded);
  });

  it('is no fallback for other addresses', async () => {
    for (const url of ['mem://,127.0.0.1:1', ['127.0.0.1:1', 'mem://']]) {
      await assert.rejects(leader('e', { url }), /mem:\/\/ cannot be combined/);
    }
  });
});

it('a test can call a method with @OncePerTick', async () => {
  class Reports {
    @OncePerTick('report', '0 3 * * *')
    async write({ token }: Leadership, tick: Date) {
      return [token, tick];
    }
  }
  const tick = new Date(0);
  const options = { store: new MemoryStore(), ttlMs: LONG_TTL_MS };
  assert.deepEqual(await lead('e', (leadership) => new Reports().write(leadership, tick), options), [1n, tick]);
  // The scheduler's call, on an object from `useFactory`, into which Nest injects nothing.
  await assert.rejects(Reflect.apply(Reports.prototype.write, new Reports(), [() => {}]));
});
