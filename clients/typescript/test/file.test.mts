/** clients/tenure.mjs, the file that people have copied. TENURE_MJS names another version of it. */

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { describe, it, type TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { pathToFileURL } from 'node:url';
import { Child, candidate, freeAddress, LONG_TTL_MS, node, PACKAGE, queued, until } from './support.mjs';

const FILE = pathToFileURL(process.env.TENURE_MJS ?? join(PACKAGE, '../tenure.mjs'));

/** Each step lasts until a line arrives on stdin. `atSigterm` is how the program leaves. */
function worker(t: TestContext, url: string, options: string, atSigterm = ''): Child {
  const source = `
    import { once } from 'node:events';
    import { campaign } from '${FILE}';
    const stop = new AbortController();
    const tenures = campaign('${url}', 'e', 'a', { ${options} });
    process.on('SIGTERM', async () => { console.log('stopping'); ${atSigterm}; });
    for await (const leadership of tenures) {
      while (leadership.check()) {
        console.log('step');
        await once(process.stdin, 'data');
      }
    }
    process.exit(0);`;
  return Child.of(t, source);
}

const WAYS = {
  'return()': [`ttlMs: ${LONG_TTL_MS}`, 'await tenures.return()'],
  'a signal': [`ttlMs: ${LONG_TTL_MS}, signal: stop.signal`, 'stop.abort()'],
} as const;

describe('tenure.mjs', { concurrency: 4 }, () => {
  for (const [way, [options, leave]] of Object.entries(WAYS)) {
    it(`a campaign that waits is left by ${way}`, async (t) => {
      const { url } = await node(t);
      await candidate(t, 'e', { url }).run(0);
      const a = worker(t, url, options, leave);
      await queued(url, 'e');
      a.process.kill('SIGTERM');
      await a.expectExit(0);
    });

    it(`${way} releases only when the step has ended`, async (t) => {
      const { url } = await node(t);
      const a = worker(t, url, options, leave);
      await a.waitFor(/step/);
      const b = candidate(t, 'e', { url });
      await queued(url, 'e');
      a.process.kill('SIGTERM');
      await a.waitFor(/stopping/);
      await sleep(1000);
      assert.equal(b.runs.length, 0, 'both work at once');
      a.process.stdin.write('\n');
      await a.expectExit(0);
      await b.run(0);
    });
  }

  it('a leader that was killed starts again under its id', async (t) => {
    const { url } = await node(t);
    const first = worker(t, url, '');
    await first.waitFor(/step/);
    // It is always rejected, however slowly it starts, since the first one still lives.
    const second = worker(t, url, '');
    await until('the refusal', () => /is already a candidate of e/.test(second.errors));
    first.process.kill('SIGKILL');
    await second.waitFor(/step/);
  });

  it('a campaign waits for its node', async (t) => {
    const http = await freeAddress();
    const a = worker(t, http, '');
    await until('the first try', () => /ECONNREFUSED/.test(a.errors));
    await node(t, { http });
    await a.waitFor(/step/);
  });

  it('a wrong URL still fails at once', async (t) => {
    const { url } = await node(t);
    for (const scheme of ['tenure', 'https']) await worker(t, url.replace('http', scheme), '').expectExit(1);
  });

  it('return() still works by hand, and from within the body', async (t) => {
    const { url } = await node(t);
    const source = `
      import { campaign } from '${FILE}';
      const byHand = campaign('${url}', 'e', 'a', { ttlMs: ${LONG_TTL_MS} });
      await byHand.next();
      await byHand.return();
      const looped = campaign('${url}', 'e', 'b', { ttlMs: 2000 });
      for await (const leadership of looped) await looped.return();
      process.exit(0);`;
    await Child.of(t, source).expectExit(0);
  });
});
