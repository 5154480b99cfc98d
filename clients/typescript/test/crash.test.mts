/** An uncaught exception beside a body counts like a kill. */

import assert from 'node:assert/strict';
import { it, type TestContext } from 'node:test';
import { Child, candidate, LONG_TTL_MS, node, until } from './support.mjs';

/** Throws outside the body, once it leads. */
const PROGRAM = `
  import { start } from 'tenure';
  const body = () => new Promise(() => setImmediate(() => { throw new Error('boom'); }));
  start('e', body, { ttlMs: ${LONG_TTL_MS} });`;

async function election(url: string) {
  const response = await fetch(`${url}/v1/elections/e`);
  type Work = { failing?: boolean; restarting?: boolean };
  return (await response.json()) as { leader: { id: string } | null; waiting?: unknown[]; work: Work | null };
}

/** Starts a healthy leader, because the record of a stopped service does not say. */
async function hasAlarm(t: TestContext, url: string): Promise<boolean> {
  const next = candidate(t, 'e', { url, id: 'next' });
  const { failing, restarting } = await until('the next leader', async () => {
    const { leader, work } = await election(url);
    return leader?.id === 'next' && work?.failing !== undefined ? work : undefined;
  });
  await next.leave();
  return Boolean(failing || restarting);
}

it('a crash loop raises an alarm', async (t) => {
  const { url } = await node(t);
  for (let count = 0; count < 4; count += 1) await Child.of(t, PROGRAM, { TENURE_HTTP: url }).expectExit(1);
  assert(await hasAlarm(t, url));
});

it('untidy shutdowns in a deploy raise no alarm', async (t) => {
  const { url } = await node(t);
  const first = candidate(t, 'e', { url });
  await first.run(0);
  const children = Array.from({ length: 4 }, () => Child.of(t, PROGRAM, { TENURE_HTTP: url }));
  await until('four that wait', async () => (await election(url)).waiting?.length === 4);
  await first.leave();
  for (const child of children) await child.expectExit(1);
  assert(!(await hasAlarm(t, url)));
});
