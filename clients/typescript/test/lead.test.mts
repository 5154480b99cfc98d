/** These tests run at a node and at the test double, which must behave alike. */

import assert from 'node:assert/strict';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Leadership, lead, leader, observe, start, tryLead } from 'tenure';
import { MemoryStore } from 'tenure/testing';
import { candidate, LONG_TTL_MS, node, operate, queued, until } from './support.mjs';

const E = 'eu/jobs';
/** Long enough for a release that came too early to show. */
const SETTLE_MS = 300;

const backends = {
  async 'a node'(t: TestContext) {
    const { url } = await node(t);
    const operator = (verb: string, to?: string) => operate(url, E, verb, { to });
    return { at: { url, ttlMs: LONG_TTL_MS }, operator, waits: () => queued(url, E) };
  },
  async 'the memory store'(_: TestContext) {
    const store = new MemoryStore();
    const operator = async (verb: 'transfer' | 'evict' | 'pause' | 'resume', to?: string) => store[verb](E, to);
    return { at: { store, ttlMs: LONG_TTL_MS }, operator, waits: () => sleep(1) };
  },
};

for (const [name, backend] of Object.entries(backends)) {
  describe(`at ${name}`, { concurrency: 4 }, () => {
    it('start logs an error, contends again, and releases at close', async (t) => {
      const { at } = await backend(t);
      const logged: string[] = [];
      const tokens: bigint[] = [];
      const body = async ({ token, signal }: Leadership) => {
        if (tokens.push(token) === 1) throw new Error('the query failed');
        await sleep(LONG_TTL_MS, null, { signal });
      };
      assert.throws(() => start(E, body, { ...at, ttlMs: -1 }), { code: 'bad_option' });
      const campaign = start(E, body, { ...at, log: (line) => logged.push(line) });
      t.after(campaign.close);
      await until('a second tenure', () => new Set(tokens).size === 2);
      await campaign.close();
      assert.match(logged.join('\n'), /contending again in 1 s: Error: the query failed/);
      assert.equal(await lead(E, () => 'next', { ...at, id: 'b' }), 'next');
    });

    it('a version that sorts too low is an error', async (t) => {
      const { at } = await backend(t);
      const migrate = (slot: string) => tryLead(E, () => {}, { ...at, slot, log() {} });
      assert.equal((await migrate('v1.9.0')).status, 'finished');
      await assert.rejects(migrate('v1.10.0'), { code: 'slot_order' });
      for (const slot of ['v1.9.0', 'v1.8.0']) assert.equal((await migrate(slot)).status, 'skipped');
    });

    it('a body that ends by itself gives its result or its error, and is released', async (t) => {
      const { at } = await backend(t);
      const first = await lead(E, (leadership) => (leadership.check() ? leadership : undefined), at);
      assert.equal(first?.check(), false);
      assert.equal(first.remainingMs(), 0);
      const failing = ({ token }: Leadership) => assert.fail(token > first.token ? 'its own' : 'a token went down');
      await assert.rejects(lead(E, failing, at), /its own/);
      await until('a vacancy', async () => (await leader(E, at)) === null);
    });

    it('leadership is released only after the body has returned', async (t) => {
      const { at, waits } = await backend(t);
      const a = candidate(t, E, at);
      const first = await a.run(0);
      const b = candidate(t, E, at);
      await waits();
      a.stop();
      assert.equal(first.signal.reason.reason, 'application');
      await sleep(SETTLE_MS);
      assert.deepEqual([first.check(), first.remainingMs() > 0, b.runs.length], [false, true, 0]);
      assert.equal(await a.leave(), undefined);
      assert((await b.run(0)).token > first.token);
      assert.deepEqual(b.logged, [], 'two campaigns of one process have ids of their own');
    });

    it('a candidate that waits can leave', async (t) => {
      const { at, waits } = await backend(t);
      await candidate(t, E, at).run(0);
      const b = candidate(t, E, at);
      await waits();
      await b.leave();
      assert.equal(b.runs.length, 0);
    });

    it('after a hand-over it contends again', async (t) => {
      const { at, operator, waits } = await backend(t);
      const a = candidate(t, E, at);
      const first = await a.run(0);
      const b = candidate(t, E, { ...at, id: 'b' });
      await waits();
      await operator('transfer', 'b');
      await until('the stop', () => first.signal.aborted);
      await sleep(SETTLE_MS);
      assert.deepEqual([first.signal.reason.reason, b.runs.length], ['hand_over', 0]);
      a.finish();
      const second = await b.run(0);
      await b.leave();
      assert((await a.run(1)).token > second.token);
    });

    it('an eviction ends the leadership at once, and a pause holds the next one back', async (t) => {
      const { at, operator } = await backend(t);
      const a = candidate(t, E, { ...at, ttlMs: 10_000 });
      const first = await a.run(0);
      await operator('pause');
      await operator('evict');
      await until('the stop', () => first.signal.aborted);
      assert.deepEqual([first.signal.reason.reason, first.check(), first.remainingMs()], ['lost', false, 0]);
      a.finish();
      await sleep(SETTLE_MS);
      assert.equal(a.runs.length, 1);
      await operator('resume');
      assert((await a.run(1)).token > first.token);
    });

    it('an attempt is skipped while another one leads, unless it waits', async (t) => {
      const { at, waits } = await backend(t);
      const a = candidate(t, E, at);
      await a.run(0);
      assert.deepEqual(await tryLead(E, () => assert.fail(), at), { status: 'skipped' });
      const waiting = tryLead(E, () => 7, { ...at, waitMs: LONG_TTL_MS });
      await waits();
      await a.leave();
      assert.deepEqual(await waiting, { status: 'finished', value: 7 });
    });

    it('a slot runs once, and not after a later one', async (t) => {
      const { at } = await backend(t);
      const turns = [];
      for (const slot of ['b +&', 'b +&', 'a', 'c']) {
        turns.push((await tryLead(E, () => {}, { ...at, slot, waitMs: LONG_TTL_MS })).status);
      }
      assert.deepEqual(turns, ['finished', 'skipped', 'skipped', 'finished']);
    });

    it('observers see who leads, until their signal is aborted', async (t) => {
      const { at } = await backend(t);
      const stop = new AbortController();
      const events = observe(E, { ...at, signal: stop.signal });
      assert.equal((await events.next()).value?.view, 'vacant');
      const value = '{"token": 1} \\ "token":2 é';
      const { token } = await candidate(t, E, { ...at, id: 'a', value }).run(0);
      const observed = await until('a leader', async () => (await events.next()).value?.leader);
      for (const result of [observed, await leader(E, at)]) {
        assert.deepEqual([result?.id, result?.value, result?.token], ['a', value, token]);
      }
      setImmediate(() => stop.abort());
      for await (const event of events) assert.equal(event.view, 'led');
    });
  });
}

it('an error after the stop is logged, and the campaign goes on', async () => {
  const [store, logged] = [new MemoryStore(), [] as string[]];
  const body = async ({ token, signal }: Leadership) => {
    if (token > 1n) return 'again';
    store.evict(E);
    await sleep(LONG_TTL_MS, null, { signal }).catch(() => assert.fail('fenced off'));
  };
  assert.equal(await lead(E, body, { store, log: (line) => logged.push(line) }), 'again');
  assert.match(logged.join(), /failed after it was told to stop: fenced off/);
});

it('a call that waits for the lock of the body whose signal it has is logged', async () => {
  const logged: string[] = [];
  const at = { store: new MemoryStore(), log: (line: string) => logged.push(line) };
  const body = async ({ signal }: Leadership) => {
    await tryLead('other', () => {}, { ...at, signal, waitMs: 50 });
    await tryLead(E, () => assert.fail(), { ...at, signal });
    await tryLead(E, () => assert.fail(), { ...at, waitMs: 50 });
    assert.equal(logged.length, 0);
    assert.equal((await tryLead(E, () => assert.fail(), { ...at, signal, waitMs: 50 })).status, 'skipped');
  };
  await lead(E, body, { ...at, ttlMs: LONG_TTL_MS });
  assert.match(logged.join(), /^this call is waiting for a lock that its caller already holds.*eu\/jobs\)$/);
});

it('lead records a service', async (t) => {
  const { url } = await node(t);
  const at = { url, ttlMs: LONG_TTL_MS };
  const work = async (name: string) => {
    const response = await fetch(`${url}/v1/elections/${name}`);
    return ((await response.json()) as { work: { state: string; restarts: number; failing: boolean } | null }).work;
  };
  const fail = () => assert.fail('broken');
  const stopped = candidate(t, 'web', at);
  // The start is recorded in the background, and a release waits only a second for that.
  await until('a running service', async () => (await work('web'))?.state === 'running');
  await stopped.leave();
  await until('a stopped service', async () => (await work('web'))?.state === 'stopped');
  for (let count = 0; count < 3; count += 1) await assert.rejects(lead('web', fail, at), /broken/);
  const crashing = await work('web');
  assert.deepEqual([crashing?.state, crashing?.restarts, crashing?.failing], ['restarting', 2, true]);
  await lead('web', () => {}, at);
  assert.equal(await work('web'), null, 'a body that has finished is no problem');
  await assert.rejects(lead('off', fail, { ...at, service: false }), /broken/);
  assert.equal(await work('off'), null);
});
