/** The tarball in an empty project: the README's examples, as modules of both kinds and with their types. */

import assert from 'node:assert/strict';
import { execFile, execFileSync } from 'node:child_process';
import { copyFileSync, readdirSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { it } from 'node:test';
import { promisify } from 'node:util';
import { buildSync, type Format } from 'esbuild';
import { Child, checkNestLifecycle, example, node, PACKAGE, scratch } from './support.mjs';

const FIRST = example('Tenure for Node');
/** CommonJS has no `await` at the top. */
const FIRST_IN_COMMONJS = FIRST.replace('await lead', 'void lead');
const TYPES = `
  import { lead, tryLead } from 'tenure';
  import { coordinator } from 'tenure/node-cron';
  import { MemoryStore } from 'tenure/testing';
  import { setRunCoordinator } from 'node-cron';
  setRunCoordinator(coordinator());
  const token: Promise<bigint | undefined> = lead('e', ({ token }) => token, { store: new MemoryStore() });
  // @ts-expect-error: a token is no number.
  void tryLead('e', ({ token }): number => token, { store: new MemoryStore() });
  token.then((it) => console.log('token', it));`;

const TARBALL = join(PACKAGE, 'build/tenure-0.2.0.tgz');

it('import and require share one copy of each module', async () => {
  for (const name of ['tenure', 'tenure/nest', 'tenure/node-cron', 'tenure/testing']) {
    const { default: all, ...named } = await import(name);
    assert.deepEqual(named, { ...createRequire(import.meta.url)(name) });
    assert(Object.keys(named).every((key) => all[key] === named[key]));
  }
});

it('the manifest for installs from git mirrors the package', () => {
  const manifest = (path: string) => readFileSync(join(PACKAGE, path), 'utf8').replaceAll('/clients/typescript', '');
  const root = JSON.parse(manifest('../../package.json'));
  const own = JSON.parse(manifest('package.json'));
  for (const key of ['version', 'engines', 'exports', 'typesVersions', 'peerDependencies', 'peerDependenciesMeta']) {
    assert.deepEqual(root[key], own[key]);
  }
});

it('Nest 10, the oldest supported version, orders its hooks and jobs', async (t) => {
  const project = scratch(t);
  const nest = ['@nestjs/common@10.0.0', '@nestjs/core@10.0.0', '@nestjs/schedule@3.0.0'];
  const install = (...packages: string[]) =>
    promisify(execFile)('npm', ['install', '--prefer-offline', '--no-audit', '--ignore-scripts', ...packages], {
      cwd: project,
    });
  writeFileSync(join(project, 'package.json'), '{}');
  await install(TARBALL, ...nest, 'reflect-metadata@0.1.13', 'rxjs@7.8.2');
  copyFileSync(join(PACKAGE, 'build/apps/ticks.mjs'), join(project, 'ticks.mjs'));
  const ticks = new Child(t, [join(project, 'ticks.mjs')], { TENURE_HTTP: (await node(t)).url });
  await ticks.waitFor(/^end .*000Z/);
  ticks.process.kill('SIGKILL');
  // `@Timeout` of earlier versions calls `util.isString`, which Node has removed.
  await install('@nestjs/schedule@4.1.2');
  copyFileSync(join(PACKAGE, 'build/apps/lifecycle.mjs'), join(project, 'app.mjs'));
  await checkNestLifecycle(t, join(project, 'app.mjs'));
});

it('the tarball works in an empty project', async (t) => {
  const project = scratch(t);
  const run = (program: string, ...args: string[]) => {
    try {
      execFileSync(program, args, { cwd: project, encoding: 'utf8', stdio: 'pipe' });
    } catch (error) {
      assert.fail(`${error}\n${(error as { stdout: string }).stdout}`);
    }
  };
  const write = (name: string, text: string) => writeFileSync(join(project, name), text);
  const env = { TENURE_HTTP: (await node(t)).url };
  const works = async (file: string, pattern: RegExp) => {
    const child = new Child(t, [join(project, file)], env);
    await child.waitFor(pattern);
    child.process.kill('SIGKILL');
  };
  write('package.json', '{}');
  run('npm', 'install', '--offline', '--no-audit', TARBALL);
  const installed = readdirSync(join(project, 'node_modules')).filter((name) => !/^[.@]/.test(name));
  assert.deepEqual(installed, ['tenure']);
  write('plain.mjs', FIRST);
  await works('plain.mjs', /billing under token \d+/);
  write('entry.js', FIRST_IN_COMMONJS);
  for (const [format, file] of Object.entries({ esm: 'bundle.mjs', cjs: 'bundle.cjs' })) {
    const options = { bundle: true, platform: 'node', format: format as Format } as const;
    const { warnings } = buildSync({
      ...options,
      entryPoints: [join(project, 'entry.js')],
      outfile: join(project, file),
    });
    assert.deepEqual(warnings, []);
    await works(file, /billing under token \d+/);
  }

  for (const name of ['@types', '@nestjs', 'node-cron']) {
    rmSync(join(project, 'node_modules', name), { recursive: true, force: true });
    symlinkSync(join(PACKAGE, 'node_modules', name), join(project, 'node_modules', name));
  }
  const nest = example('Nest schedule').replace('0 3 * * *', '* * * * * *');
  const sources = {
    'leader.cts': example('With one leader').replace('0 3 * * *', '* * * * * *'),
    ...{ 'first.mts': FIRST, 'types.mts': TYPES, 'nest.mts': nest },
    ...{ 'first.cts': FIRST_IN_COMMONJS, 'types.cts': TYPES, 'nest.cts': nest },
  };
  for (const [name, text] of Object.entries(sources)) write(name, text);
  const how =
    '--strict --module nodenext --target es2022 --types node --experimentalDecorators --emitDecoratorMetadata';
  run(join(PACKAGE, 'node_modules/.bin/tsc'), ...how.split(' '), '--skipLibCheck', ...Object.keys(sources));
  await works('leader.cjs', /the report is written under token \d+/);
  for (const kind of ['mjs', 'cjs']) {
    await works(`first.${kind}`, /billing under token \d+/);
    await works(`types.${kind}`, /token 1n/);
    await works(`nest.${kind}`, /the report is written under token \d+/);
  }
});
