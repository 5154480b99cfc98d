/** Deadlines when timers do not fire. These tests block the process or move its clock, so they run one by one. */

import assert from 'node:assert/strict';
import { it } from 'node:test';
import { type Leadership, lead } from 'tenure';
import { MemoryStore } from 'tenure/testing';
import { candidate, LONG, node, until } from './support.mjs';

const block = (ms: number) => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, ms);

it('a body is told to stop while time is left, and starts again under its token', async (t) => {
  const store = new MemoryStore();
  const a = candidate(t, 'e', { store, ttlMs: 5000 });
  const first = await a.run(0);
  store.stall();
  const left = await new Promise<number>((told) => {
    first.signal.addEventListener('abort', () => told(first.remainingMs()));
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
  await until('the warning of a slow body', () => a.logged.some((it) => /still runs/.test(it)));
  assert.equal(first.remainingMs(), 0);
});

const loops = {
  check: ({ check }: Leadership) => check(),
  'signal.aborted': ({ signal }: Leadership) => !signal.aborted,
  'signal.throwIfAborted': ({ signal }: Leadership) => signal.throwIfAborted() === undefined,
};
for (const [name, goesOn] of Object.entries(loops)) {
  it(`a loop that never waits and asks ${name} is stopped, told why, and keeps its token`, async (t) => {
    const { url } = await node(t);
    const [tokens, logged] = [[] as bigint[], [] as string[]];
    const body = async (leadership: Leadership) => {
      if (tokens.push(leadership.token) > 1) return;
      for (let step = 0; goesOn(leadership); step += 1) await (step < 100 ? block(50) : process.exit(9));
    };
    await lead('e', body, { url, ttlMs: 2000, log: (it) => logged.push(it) });
    assert.equal(tokens[1], tokens[0]);
    assert.match(logged.join(), /event loop was blocked/);
  });
}

it('a body that returns after its deadline has not finished', async () => {
  let runs = 0;
  const body = () => (++runs === 1 ? block(1100) : 'in time');
  assert.equal(await lead('e', body, { store: new MemoryStore(), ttlMs: 1000, log() {} }), 'in time');
});

it('a sleep of the machine ends the leadership, also after the wall clock was set back', async (t) => {
  const first = await candidate(t, 'e', { store: new MemoryStore() }).run(0);
  const [wall, moved] = [Date.now, { ms: -10 * LONG }];
  t.mock.method(Date, 'now', () => wall() + moved.ms);
  assert(first.check() && first.remainingMs() <= LONG);
  moved.ms += LONG;
  assert.deepEqual([first.check(), first.remainingMs()], [false, 0]);
});
