/** Port URLs, authentication, and port failures. */

import assert from 'node:assert/strict';
import dns from 'node:dns';
import { once } from 'node:events';
import { writeFileSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { lead, leader, observe, Refused, tryLead, Unavailable } from 'tenure';
import { Child, candidate, freeAddress, LONG_TTL_MS, node, scratch, until } from './support.mjs';

const log = () => {};

describe('ports', { concurrency: 4 }, () => {
  it('a campaign waits for its node, and logs the outage once', async (t) => {
    const http = await freeAddress();
    const a = candidate(t, 'e', { url: http });
    await until('a log line', () => a.logged.length);
    await node(t, { http });
    await a.run(0);
    assert.equal(a.logged.length, 2, a.logged.join('\n'));
    assert.match(a.logged.join('\n'), /^no port is reachable at .*ECONNREFUSED.*\n.* is reachable$/);
  });

  it('the last addresses serve while lookups fail or hang', async (t) => {
    const url = (await node(t)).url.replace('127.0.0.1', 'localhost');
    const systemLookup = dns.lookup;
    let lookups = 0;
    t.mock.method(dns, 'lookup', (host: string, options: dns.LookupOptions, callback: (error: unknown) => void) => {
      if (host !== 'localhost') systemLookup(host, options, callback);
      else if (++lookups === 1) systemLookup('127.0.0.1', options, callback);
      else if (lookups === 2) setImmediate(callback, new Error('no name server'));
    });
    for (const election of ['a', 'b', 'c']) await lead(election, () => {}, { url, log });
    assert.equal(lookups, 3);
  });

  it('a tenure outlasts the restart of its node, and an observer reports the view as unknown', async (t) => {
    const options = { http: await freeAddress(), dataDir: scratch(t) };
    const first = await node(t, options);
    const a = candidate(t, 'e', { url: first.url, ttlMs: 20_000 });
    const leadership = await a.run(0);
    const events = observe('e', { url: first.url, log });
    t.after(() => events.return());
    await events.next();
    await first.close();
    await until('the unknown view', async () => (await events.next()).value?.view === 'unknown');
    const deadline = () => performance.now() + leadership.remainingMs();
    const before = deadline();
    const second = await node(t, options);
    await until('a renewal', () => deadline() > before + 5000);
    assert.equal(leadership.signal.aborted, false);
    assert.equal((await until('a leader', async () => (await events.next()).value?.leader)).token, leadership.token);
    await a.leave();
    await until('the release', async () => (await leader('e', { url: second.url })) === null);
  });

  it('checks to a paused node time out, and the candidate leads again afterwards', async (t) => {
    const { url, pid } = await node(t);
    const a = candidate(t, 'e', { url, ttlMs: 5000 });
    const first = await a.run(0);
    process.kill(pid, 'SIGSTOP');
    await until('the deadline', () => first.remainingMs() === 0);
    process.kill(pid, 'SIGCONT');
    a.finish();
    await a.run(1);
  });

  it('the next URL of a list is tried', async (t) => {
    const url = `${await freeAddress()}, ${(await node(t)).url}/`;
    assert.equal(await lead('e', () => 1, { url }), 1);
    assert.equal(await leader('other', { url }), null);
  });

  it('an unreachable port is an error, not a skip', async () => {
    const at = { url: await freeAddress(), ttlMs: 200, log };
    await assert.rejects(tryLead('e', assert.fail as () => never, at), Unavailable);
    await assert.rejects(leader('e', at), Unavailable);
  });

  it('invalid options are rejected with their cause, and without secrets', async (t) => {
    const { url } = await node(t);
    const dir = scratch(t);
    const file = (name: string, content: string) => {
      writeFileSync(join(dir, name), content);
      return join(dir, name);
    };
    const secure = url.replace('http', 'https');
    for (const [options, cause] of [
      [{ url: url.replace('http', 'tenure') }, /tenure:\/\/ names a store/],
      [{ url: url.replace('//', '//me:SECRET@') }, /user or password/],
      [{ url: 'postgres://app:SECRET@db/app' }, /postgres:\/\/ names a store.*tenure agent/s],
      [{ url: [] }, /empty/],
      [{ url: `${url}/behind` }, /check the address and any proxy/],
      [{ url: secure }, /does not use TLS/],
      [{ url: secure, caFile: file('ca', 'SECRET') }, /not in PEM/],
      [{ url: secure, certFile: file('cert', '-----BEGIN CERTIFICATE-----\nSECRET') }, /client certificate/],
      [{ tokenFile: join(dir, 'SECRET') }, /cannot read the token.*ENOENT/],
      [{ tokenFile: file('two', 'SECRET SECRET') }, /not one word/],
      [{ ttlMs: Number.NaN }, /ttlMs cannot be NaN/],
      [{ ttlMs: 10 }, /too short/],
      [{ id: '\ud800' }, /the id cannot be sent/],
    ] as const) {
      const isExpected = (error: unknown) => {
        assert(error instanceof Refused);
        assert.match(error.message, cause);
        return !error.message.includes('SECRET');
      };
      await assert.rejects(lead('e', assert.fail as () => never, { url, ...options }), isExpected);
    }
  });

  it('100 elections share their checks, cause no warning, and leave nothing that keeps the process alive', async (t) => {
    const source = `
      import { subscribe } from 'node:diagnostics_channel';
      import { setTimeout as sleep } from 'node:timers/promises';
      import { lead } from 'tenure';
      const [sockets, stop] = [new Set(), new AbortController()];
      let [checks, leaders] = [0, 0];
      subscribe('http.client.response.finish', ({ request }) => {
        // Each campaign has its own PUT, and another if a busy port has refused that.
        if (request.method !== 'PUT') sockets.add(request.socket);
        if (request.method === 'POST' && leaders === 100 && ++checks === 100) stop.abort();
      });
      const body = ({ signal }) => sleep(${LONG_TTL_MS}, ++leaders, { signal });
      // The package logs retries, which a busy machine causes. Node's own warnings still reach stderr.
      const options = { ttlMs: 20_000, signal: stop.signal, log() {} };
      await Promise.all([...Array(100).keys()].map((at) => lead('e' + at, body, options)));
      await sleep(50);
      console.log(sockets.size, 'sockets', process.getActiveResourcesInfo().includes('Timeout') ? 'and a timer' : 'alone');`;
    const child = Child.of(t, source, { TENURE_HTTP: (await node(t)).url });
    await child.expectExit(0);
    const sockets = Number(await child.waitFor(/^(\d+) sockets alone/));
    // Four at a time. A request that times out closes its connection.
    assert(sockets >= 1 && sockets <= 50, `${sockets}`);
    assert.equal(child.errors, '');
  });
});

it('the leader is unknown for the reason that a responding port gives', async (t) => {
  const server = createServer((_, response) => response.end('{"view":"unknown","leader":null}'));
  await once(server.listen(0, '127.0.0.1'), 'listening');
  t.after(() => server.close().closeAllConnections());
  const url = [`127.0.0.1:${(server.address() as AddressInfo).port}`, await freeAddress()];
  await assert.rejects(leader('e', { url }), /cannot reach its store/);
});
