/** Deadlines when timers do not fire. These tests block the process or move its clock, so they run one by one. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { it } from 'node:test';
import { type Leadership, lead, resume } from 'tenure';
import { MemoryStore } from 'tenure/testing';
import { candidate, LONG_TTL_MS, node, until } from './support.mjs';

const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

it('a body is told to stop while time is left, and starts again under its token', async (t) => {
  const store = new MemoryStore();
  const a = candidate(t, 'e', { store, ttlMs: 5000 });
  const first = await a.run(0);
  store.stall();
  const left = await new Promise<number>((resolve) => {
    first.signal.addEventListener('abort', () => resolve(first.remainingMs()));
  });
  assert(left > 0 && left <= 1000, `${left}`);
  assert.equal(first.signal.reason.reason, 'time_short');
  store.restore();
  a.finish();
  assert.equal((await a.run(1)).token, first.token);
});

it('a deadline that passed unseen is not undone by a renewal', async (t) => {
  const store = new MemoryStore();
  const a = candidate(t, 'e', { store, ttlMs: 1000 });
  const first = await a.run(0);
  block(1100);
  await until('the warning of a slow body', () => a.logged.some((line) => /still runs/.test(line)));
  assert.equal(first.remainingMs(), 0);
});

const loops = {
  check: ({ check }: Leadership) => check(),
  'signal.aborted': ({ signal }: Leadership) => !signal.aborted,
  'signal.throwIfAborted': ({ signal }: Leadership) => signal.throwIfAborted() === undefined,
};
for (const [name, shouldContinue] of Object.entries(loops)) {
  it(`a loop that never waits and asks ${name} is stopped with a logged reason, and keeps its token`, async (t) => {
    const { url } = await node(t);
    const [tokens, logged] = [[] as bigint[], [] as string[]];
    const body = async (leadership: Leadership) => {
      if (tokens.push(leadership.token) > 1) return;
      for (let step = 0; shouldContinue(leadership); step += 1) await (step < 100 ? block(50) : process.exit(9));
    };
    await lead('e', body, { url, ttlMs: 2000, log: (line) => logged.push(line) });
    assert.equal(tokens[1], tokens[0]);
    assert.match(logged.join(), /event loop was blocked/);
  });
}

it('a body that blocks past its deadline has finished if its token is confirmed', async (t) => {
  const at = { url: (await node(t)).url, ttlMs: 2000, log() {} };
  let runs = 0;
  const body = () => block(++runs === 1 ? 2100 : 0) && runs;
  assert.equal(await lead('e', body, at), 1);
});

it('a body that blocks past its deadline runs again if its tenure has ended', async () => {
  const store = new MemoryStore();
  const body = ({ token }: Leadership) => {
    if (token > 1n) return 'second tenure';
    store.evict('e');
    return block(1100);
  };
  assert.equal(await lead('e', body, { store, ttlMs: 1000, log() {} }), 'second tenure');
});

it('resume waits out a stall, and ends at a hand-over', async () => {
  const store = new MemoryStore();
  const body = async (first: Leadership) => {
    if (first.token > 1n) return;
    block(1100);
    const second = await resume(first);
    assert.deepEqual([first.check(), second?.check(), second?.token], [false, true, 1n]);
    store.transfer('e');
    await once(second?.signal as AbortSignal, 'abort');
    steps.push(await resume(first));
  };
  const steps: unknown[] = [];
  await lead('e', body, { store, ttlMs: 1000, log() {} });
  assert.deepEqual(steps, [undefined]);
});

it('a sleep of the machine ends the leadership, also after the wall clock was set back', async (t) => {
  const first = await candidate(t, 'e', { store: new MemoryStore() }).run(0);
  const [wall, moved] = [Date.now, { ms: -10 * LONG_TTL_MS }];
  t.mock.method(Date, 'now', () => wall() + moved.ms);
  assert(first.check() && first.remainingMs() <= LONG_TTL_MS);
  moved.ms += LONG_TTL_MS;
  assert.deepEqual([first.check(), first.remainingMs()], [false, 0]);
});
