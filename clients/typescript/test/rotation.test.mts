/** Credentials that are replaced while work runs. */

import assert from 'node:assert/strict';
import { execFileSync, spawn } from 'node:child_process';
import { X509Certificate } from 'node:crypto';
import { subscribe, unsubscribe } from 'node:diagnostics_channel';
import { readFileSync, writeFileSync } from 'node:fs';
import type { ClientRequest } from 'node:http';
import { createServer } from 'node:net';
import { join } from 'node:path';
import { it } from 'node:test';
import type { TLSSocket } from 'node:tls';
import { Child, candidate, freeAddress, scratch, until } from './support.mjs';

// A port closes a connection whose certificate has ended, and the checks must then have the new one.
it('checks present a renewed certificate', async (t) => {
  const dir = scratch(t);
  const openssl = (args: string) => execFileSync('openssl', args.split(' '), { cwd: dir, stdio: 'ignore' });
  const request = 'req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes';
  const leaf = '-CA ca.crt -CAkey ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1';
  const issue = (name: string) => openssl(`${request} ${leaf} -subj /CN=${name} -keyout ${name}.key -out ${name}.crt`);
  openssl(`${request} -subj /CN=ca -keyout ca.key -out ca.crt`);
  issue('tls');
  issue('client');
  const address = await freeAddress();
  const args = `node --id=n --data-dir=data --listen=127.0.0.1:0 --http=${address} --http-certs=.`;
  const node = spawn(process.env.TENURE_PROGRAM ?? 'tenure', args.split(' '), { cwd: dir, stdio: 'ignore' });
  const [caFile, certFile, keyFile] = [join(dir, 'ca.crt'), join(dir, 'client.crt'), join(dir, 'client.key')];
  const a = candidate(t, 'e', { url: `https://${address}`, ttlMs: 10_000, caFile, certFile, keyFile });
  t.after(() => node.kill('SIGKILL'));
  const leadership = await a.run(0);

  const presented = new Set<string | undefined>();
  const onResponse = (message: unknown) => {
    const { method, socket } = (message as { request: ClientRequest }).request;
    if (method === 'POST') presented.add((socket as TLSSocket).getX509Certificate()?.fingerprint);
  };
  subscribe('http.client.response.finish', onResponse);
  t.after(() => unsubscribe('http.client.response.finish', onResponse));
  issue('client');
  const renewed = new X509Certificate(readFileSync(certFile)).fingerprint;
  await until('a check with the new certificate', () => presented.has(renewed));
  assert.equal(leadership.signal.aborted, false);
});

// The port closes the connection that watches the run, because that has the old token.
it('a run of node-cron is recorded as lost if its process dies after a rotation', async (t) => {
  const [dir, address] = [scratch(t), await freeAddress()];
  const tokenFile = join(dir, 'token');
  writeFileSync(tokenFile, 'old-0123456789abcdef');
  const args = `node --id=n --data-dir=data --listen=127.0.0.1:0 --http=${address} --http-token-file=token`;
  const node = spawn(process.env.TENURE_PROGRAM ?? 'tenure', args.split(' '), { cwd: dir, stdio: 'ignore' });
  t.after(() => node.kill('SIGKILL'));
  const get = (path: string) => fetch(`http://${address}${path}`).then((response) => response.text(), String);
  await until('the node', async () => (await get('/v1/jobs')).includes('"jobs"'));
  const source = `
    import { subscribe } from 'node:diagnostics_channel';
    import cron from 'node-cron';
    import { coordinator } from 'tenure/node-cron';
    subscribe('http.client.response.finish', ({ request, response }) => {
      if (request.method === 'PUT' && request.path.includes('/result')) console.log('watch', response.statusCode);
    });
    cron.setRunCoordinator(coordinator({ cron }));
    const options = { name: 'nightly', distributed: true, noOverlap: true };
    cron.schedule('* * * * * *', () => new Promise(() => {}), options);`;
  const child = Child.of(t, source, { TENURE_HTTP: address, TENURE_HTTP_TOKEN_FILE: tokenFile });
  await child.waitFor(/^watch 200/);

  writeFileSync(tokenFile, 'new-0123456789abcdef');
  await child.waitFor(/^watch 200/, 1);
  assert.doesNotMatch(await get('/v1/jobs/nightly'), /"lost"/);
  child.process.kill('SIGKILL');
  await until('the loss', async () => (await get('/v1/jobs/nightly')).includes('"lost"'));
});

it('a watch that gets no response keeps no process alive', async (t) => {
  const address = await freeAddress();
  const silent = createServer((socket) => socket.resume()).listen(Number(address.split(':')[1]), '127.0.0.1');
  t.after(() => silent.close());
  const source = `
    import { watchRun } from './dist/report.js';
    void watchRun('e', { token: 1n }, new AbortController().signal, { url: 'http://${address}' });`;
  await Child.of(t, source).expectExit(0);
});
