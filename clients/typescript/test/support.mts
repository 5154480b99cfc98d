/** Nodes, processes and bodies for the tests. */

import assert from 'node:assert/strict';
import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { TestContext } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { fileURLToPath } from 'node:url';
import { type Leadership, type LeadOptions, type LocalNode, type LocalOptions, lead, local } from 'tenure';

export const PACKAGE = fileURLToPath(new URL('..', import.meta.url));
/** No test waits for this lease to expire, so a takeover proves a release. */
export const LONG_TTL_MS = 600_000;
const TIMEOUT_MS = 60_000;

export async function until<T>(what: string, probe: () => T | Promise<T>): Promise<NonNullable<T>> {
  for (const end = performance.now() + TIMEOUT_MS; performance.now() < end; await sleep(20)) {
    const found = await probe();
    if (found) return found;
  }
  assert.fail(`timed out waiting for ${what}`);
}

export async function node(t: TestContext, options?: LocalOptions): Promise<LocalNode> {
  const started = await local(options);
  t.after(started.close);
  return started;
}

export function scratch(t: TestContext): string {
  const dir = mkdtempSync(join(tmpdir(), 'tenure-test-'));
  t.after(() => rmSync(dir, { recursive: true, force: true, maxRetries: 5 }));
  return dir;
}

/** An accepted connection keeps the port bound until this process exits, so nobody else is assigned it. */
export async function freeAddress(): Promise<string> {
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  const { port } = server.address() as AddressInfo;
  connect(port, '127.0.0.1').unref();
  const [accepted] = (await once(server, 'connection')) as [Socket];
  accepted.unref();
  server.close();
  return `127.0.0.1:${port}`;
}

export async function operate(url: string, election: string, verb: string, how: object = {}): Promise<void> {
  const request = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(how) };
  const response = await fetch(`${url}/v1/elections/${encodeURIComponent(election)}/${verb}`, request);
  assert.equal(response.status, 200, await response.text());
}

/** Waits until somebody is in the queue behind the leader. */
export async function queued(url: string, election: string): Promise<void> {
  await until('a candidate that waits', async () => {
    const response = await fetch(`${url}/v1/elections/${encodeURIComponent(election)}`);
    return ((await response.json()) as { waiting?: unknown[] }).waiting?.length;
  });
}

/** A candidate whose body, once it is told to stop, goes on until `finish` is called. */
export function candidate(t: TestContext, election: string, options: LeadOptions) {
  const stop = new AbortController();
  const runs: Leadership[] = [];
  const logged: string[] = [];
  const { promise: mayFinish, resolve: finish } = Promise.withResolvers<void>();
  const body = async (leadership: Leadership) => {
    runs.push(leadership);
    await once(leadership.signal, 'abort');
    await mayFinish;
  };
  const ended = lead(election, body, {
    ttlMs: LONG_TTL_MS,
    log: (line) => logged.push(line),
    ...options,
    signal: stop.signal,
  });
  const leave = () => {
    stop.abort();
    finish();
    return ended;
  };
  t.after(leave);
  const run = (index: number) => until(`run ${index} of a body`, () => runs[index]);
  return { runs, logged, run, finish, leave, stop: () => stop.abort() };
}

/** A process of Node, started in the package so that it finds `tenure` and the frameworks. */
export class Child {
  readonly lines: string[] = [];
  readonly process: ChildProcessWithoutNullStreams;
  errors = '';
  #end: number | string | undefined;

  constructor(t: TestContext, args: string[], env: Record<string, string> = {}) {
    this.process = spawn(process.execPath, args, { cwd: PACKAGE, env: { ...process.env, NO_COLOR: '1', ...env } });
    createInterface(this.process.stdout).on('line', (line) => this.lines.push(line));
    this.process.stderr.on('data', (piece) => {
      this.errors += piece;
    });
    this.process.on('close', (code, signal) => {
      this.#end = code ?? signal ?? undefined;
    });
    t.after(() => this.process.kill('SIGKILL'));
  }

  static of(t: TestContext, source: string, env?: Record<string, string>): Child {
    return new Child(t, ['--input-type=module', '-e', source], env);
  }

  get hasEnded(): boolean {
    return this.#end !== undefined;
  }

  /** The first group of each line that matches, or the whole match. */
  matches(pattern: RegExp): string[] {
    return this.lines.flatMap((line) => pattern.exec(line)?.at(-1) ?? []);
  }

  waitFor(pattern: RegExp, index = 0): Promise<string> {
    return until(`${pattern}`, () => {
      const found = this.matches(pattern)[index];
      assert(found || this.#end === undefined, `it ended without ${pattern}: ${this.errors}`);
      return found;
    });
  }

  async expectExit(how: number | string): Promise<void> {
    await until('the end of a process', () => this.#end !== undefined);
    assert.equal(this.#end, how, this.errors);
  }
}

/** The first JavaScript or TypeScript block below a heading of the README. */
export function example(heading: string): string {
  const [, section = ''] = readFileSync(join(PACKAGE, 'README.md'), 'utf8').split(`# ${heading}\n`);
  return /```[jt]s\n(.*?)```/s.exec(section)?.[1] ?? assert.fail(`no example for ${heading}`);
}

/** Runs `apps/lifecycle.mts` twice: the first leads from its start and stalls, the second takes over. */
export async function checkNestLifecycle(t: TestContext, app: string): Promise<void> {
  const { url } = await node(t);
  const first = new Child(t, [app], { TENURE_HTTP: url });
  await first.waitFor(/^ran at the start/);
  await first.waitFor(/^interval after the stall/);
  const second = new Child(t, [app], { TENURE_HTTP: url });
  await queued(url, 'jobs');
  first.process.kill('SIGTERM');
  await first.expectExit('SIGTERM');
  assert.deepEqual(first.matches(/^(?:job ended|closed)/), ['job ended', 'closed', 'closed', 'closed']);
  const lastOfFirst = Number(first.matches(/^interval .* at (\d+)/).at(-1));
  assert(Number(await second.waitFor(/^interval .* at (\d+)/)) - lastOfFirst >= 990, 'an interval was cut short');
  assert.match(second.lines.join('\n'), /skipped the runs of Jobs.atStart/);
}
