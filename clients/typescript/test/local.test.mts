/** The node as a child. */

import assert from 'node:assert/strict';
import { mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, it } from 'node:test';
import { lead, local } from 'tenure';
import { Child, node, PACKAGE, scratch, until } from './support.mjs';

const START = `import { local } from 'tenure'; console.log('pid', (await local()).pid);`;

function hasEnded(pid: string): boolean {
  try {
    return /\) Z /.test(readFileSync(`/proc/${pid}/stat`, 'utf8'));
  } catch {
    return true;
  }
}

describe('local()', { concurrency: 4 }, () => {
  it('warns that it ignores the store', async (t) => {
    const child = Child.of(t, START, { TMPDIR: scratch(t), TENURE_URL: 'redis://127.0.0.1' });
    await child.expectExit(0);
    assert.match(child.errors, /ignores TENURE_URL/);
  });

  it('keeps no process alive, and leaves nothing behind', async (t) => {
    const TMPDIR = scratch(t);
    const parent = Child.of(t, START, { TMPDIR });
    await parent.expectExit(0);
    const pid = await parent.waitFor(/pid (\d+)/);
    await until('the end of the node', () => hasEnded(pid));
    assert.deepEqual(readdirSync(TMPDIR), []);
  });

  it('does not outlive a parent that is killed', async (t) => {
    const parent = Child.of(t, `${START} setInterval(() => {}, 1000);`, { TMPDIR: scratch(t) });
    const pid = await parent.waitFor(/pid (\d+)/);
    assert(!hasEnded(pid));
    parent.process.kill('SIGKILL');
    await until('the end of the node', () => hasEnded(pid));
  });

  it('looks at TENURE_PROGRAM, then at tenure-node, then at the PATH', async (t) => {
    const [bin, modules] = [scratch(t), scratch(t)];
    symlinkSync(process.env.TENURE_PROGRAM ?? assert.fail('set TENURE_PROGRAM'), join(bin, 'tenure'));
    mkdirSync(join(modules, 'tenure-node'));
    writeFileSync(join(modules, 'tenure-node/index.js'), `exports.path = '${bin}/of-the-package';`);
    await Child.of(t, START, { TENURE_PROGRAM: '', PATH: bin }).expectExit(0);
    for (const [TENURE_PROGRAM, tried] of [
      ['', 'of-the-package'],
      [`${bin}/of-the-variable`, 'of-the-variable'],
    ] as const) {
      const parent = Child.of(t, START, { TENURE_PROGRAM, NODE_PATH: modules, PATH: bin });
      await parent.expectExit(1);
      assert.match(parent.errors, new RegExp(`${tried} did not start a node: .*ENOENT.*Install`));
    }
  });

  it('shares the node of a directory, and restarts it when its owner ends', async (t) => {
    const dataDir = scratch(t);
    const source = `${START.replace('local()', `local({ dataDir: '${dataDir}' })`)} setInterval(() => {}, 1000);`;
    const owner = Child.of(t, source);
    const pid = await owner.waitFor(/pid (\d+)/);
    const shared = await node(t, { dataDir });
    assert.equal(String(shared.pid), pid);
    owner.process.kill('SIGKILL');
    await until('the end of the node', () => hasEnded(pid));
    assert.equal(await lead('e', () => 'led', { url: shared.url, log() {} }), 'led');
  });

  it('gives the workers of node:cluster one node', async (t) => {
    const TMPDIR = scratch(t);
    const source = `
      const cluster = require('node:cluster');
      if (cluster.isPrimary) for (const _ of 'abc') cluster.fork();
      else require('${PACKAGE}').local().then(({ url }) => console.log('url', url));`;
    writeFileSync(join(TMPDIR, 'app.cjs'), source);
    const primary = new Child(t, [join(TMPDIR, 'app.cjs')], { TMPDIR });
    await primary.waitFor(/url (.*)/, 2);
    assert.equal(new Set(primary.matches(/url (.*)/)).size, 1);
  });

  it('fails with the error of the program', async (t) => {
    const http = (await node(t)).url.replace('http://', '');
    await assert.rejects(local({ http }), /did not start a node: .*in use/s);
  });
});
