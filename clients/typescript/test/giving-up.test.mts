/** Callers whose wait ends while a port is failing, and work that outlasts its lock. */

import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type ServerResponse } from 'node:http';
import type { AddressInfo } from 'node:net';
import { it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Leadership, LockLost, tryLead } from 'tenure';
import { MemoryStore } from 'tenure/testing';
import { freeAddress, LONG_TTL_MS, until } from './support.mjs';

type Handler = (response: ServerResponse) => void;

const log = () => {};
const never = assert.fail as () => never;
const elect: Handler = (response) => response.write('{"event":"contends"}\n{"event":"elected","token":7}\n');
const grant: Handler = (response) => response.end(`{"leads":true,"token":7,"valid_ms":${LONG_TTL_MS}}`);
const refuse =
  (status: number, code: string, detail: string): Handler =>
  (response) =>
    response.writeHead(status).end(JSON.stringify({ code, detail }));

/** A port that handles each `PUT` with the next handler, and all later ones with the last. */
async function scripted(t: TestContext, onPuts: Handler[], onCheck = grant) {
  const requests: { method: string; query: URLSearchParams }[] = [];
  const sent = (method: string) => requests.filter((it) => it.method === method).map((it) => it.query);
  const server = createServer(({ method = '', url = '' }, response) => {
    requests.push({ method, query: new URLSearchParams(url.split('?')[1]) });
    if (method === 'PUT') (onPuts[sent('PUT').length - 1] ?? onPuts.at(-1))?.(response);
    else if (method === 'POST') onCheck(response);
    else response.end('{"can":["died"]}');
  });
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const url = `127.0.0.1:${(server.address() as AddressInfo).port}`;
  return { at: { url, ttlMs: LONG_TTL_MS, log }, sent };
}

it('only a request that cannot wait asks for a grant', async (t) => {
  const { at, sent } = await scripted(t, [elect]);
  for (const waitMs of [0, 60_000]) await tryLead('e', () => {}, { ...at, waitMs });
  assert.deepEqual(
    sent('PUT').map((query) => query.get('grant')),
    ['true', null],
  );
  assert.equal(sent('POST').length, 2, 'each has sent one check');
});

it('a job asks for a grant although it waits', async (t) => {
  const { at, sent } = await scripted(t, [elect]);
  await tryLead('e', () => {}, { ...at, slot: '1', waitMs: 60_000 });
  assert.equal(sent('PUT')[0]?.get('grant'), 'true');
});

it('the next call waits for the release of a cancelled one', async (t) => {
  const put = Promise.withResolvers<ServerResponse>();
  const { at, sent } = await scripted(t, [put.resolve, refuse(409, 'duplicate', 'in use')]);
  const cancel = new AbortController();
  const first = tryLead('e', never, { ...at, signal: cancel.signal });
  await put.promise;
  cancel.abort();
  await first;
  const next = tryLead('e', never, { ...at, signal: AbortSignal.timeout(200) });
  assert.deepEqual(await next, { status: 'stopped' }, 'that wait can be cancelled');
  assert.equal(sent('PUT').length, 1);
  assert.deepEqual(await tryLead('e', never, at), { status: 'skipped' }, 'and has a limit');
});

it('a cancellation returns before its release, which does not overtake a check', async (t) => {
  const check = Promise.withResolvers<ServerResponse>();
  const { at, sent } = await scripted(t, [elect], check.resolve);
  const cancel = new AbortController();
  const outcome = tryLead('e', never, { ...at, waitMs: 60_000, signal: cancel.signal });
  const response = await check.promise;
  cancel.abort();
  assert.deepEqual(await outcome, { status: 'stopped' });
  assert.equal(sent('DELETE').length, 0);
  grant(response);
  const release = await until('the release', () => sent('DELETE')[0]);
  assert.deepEqual([release.get('token'), release.get('result')], ['7', 'failed']);
});

for (const slot of [undefined, '1']) {
  it(`a wait that ends in an outage names the last error, with slot ${slot}`, async (t) => {
    const { at } = await scripted(t, [refuse(503, 'no_quorum', 'Redis is full')]);
    const options = { ...at, url: [at.url, await freeAddress()], slot, waitMs: 3000 };
    const message = /the wait ended before the store answered.*Redis is full/;
    await assert.rejects(tryLead('e', never, options), { name: 'Unavailable', message });
  });
}

it('the end of a wait is named once', async (t) => {
  const words = 'the wait ended before the store answered';
  const { at } = await scripted(t, [refuse(503, 'no_quorum', words)]);
  const hasWordsOnce = ({ message }: Error) => message.split(words).length === 2;
  await assert.rejects(tryLead('e', never, { ...at, waitMs: 1000 }), hasWordsOnce);
});

it('an id that is in use until the wait ends is a skip', async (t) => {
  const { at } = await scripted(t, [refuse(409, 'duplicate', 'in use')]);
  assert.deepEqual(await tryLead('e', never, { ...at, waitMs: 2000 }), { status: 'skipped' });
});

it('a waiter whose connection breaks before its first check contends again', async (t) => {
  const { at } = await scripted(t, [(response) => response.end('{"event":"contends"}\n'), elect]);
  assert.equal((await tryLead('e', () => 1, { ...at, waitMs: 60_000 })).value, 1);
});

it('a slot in doubt is retried beyond the wait', async (t) => {
  const { at } = await scripted(t, [(response) => sleep(3000).then(() => response.destroy()), elect]);
  assert.equal((await tryLead('e', () => 1, { ...at, slot: '1', waitMs: 2000 })).value, 1);
});

it('an unseen loss is an error after the release, unless the body has its own', async () => {
  const store = new MemoryStore();
  const outlast = (end: (leadership: Leadership) => unknown) => {
    const body = async (leadership: Leadership) => {
      store.evict('e');
      await sleep(1);
      return end(leadership);
    };
    return tryLead('e', body, { store, ttlMs: LONG_TTL_MS, log });
  };
  await assert.rejects(outlast(log), LockLost);
  assert.equal(store.leader('e'), null);
  await assert.rejects(
    outlast(() => assert.fail('its own')),
    /its own/,
  );
  assert.deepEqual(await outlast(({ check }) => check()), { status: 'stopped' });
});
