/** A node as a child of this process, for tests and single hosts. */

import { spawn } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { get } from 'node:http';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { messageOf, Unavailable } from './errors.js';
import { sleep } from './time.js';

const START_TIMEOUT_MS = 60_000;
/** So much of what the program said last goes into an error. */
const MAX_STDERR_LENGTH = 2000;

export interface LocalOptions {
  /** Keeps the node's log, so that tokens go on rising after a restart. Default: a directory that is removed again. */
  dataDir?: string | undefined;
  /** The address of its HTTP port. Default: a free port of 127.0.0.1. */
  http?: string | undefined;
}

export interface LocalNode {
  /** For the option `url`. */
  readonly url: string;
  readonly pid: number;
  /** Resolves when the node has ended. It also ends with this process, and keeps none alive. */
  close(): Promise<void>;
}

function program(): string {
  if (process.env.TENURE_PROGRAM) return process.env.TENURE_PROGRAM;
  try {
    require.resolve('tenure-node');
  } catch {
    return 'tenure';
  }
  return require('tenure-node').path;
}

/** Starts a cluster of one node, and resolves when it elects. Each call makes a cluster of its own. */
export async function local(options: LocalOptions = {}): Promise<LocalNode> {
  const path = program();
  const dir = options.dataDir ?? mkdtempSync(join(tmpdir(), 'tenure-'));
  const words = ['node', '--json', '--id=local', `--data-dir=${dir}`, `--die-with-parent=${process.pid}`];
  words.push('--listen=127.0.0.1:0', `--http=${options.http ?? '127.0.0.1:0'}`);
  // The variables that are meant for other nodes could make this one join them.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('TENURE_')));
  // Ctrl-C must not reach the node: it is needed until the leaders have released.
  const child = spawn(path, words, { env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
  let said = '';
  child.stderr.on('data', (piece) => {
    said = (said + piece).slice(-MAX_STDERR_LENGTH);
  });
  child.on('error', (error) => {
    said = `${messageOf(error)}. Install the package tenure-node, put tenure on the PATH, or set TENURE_PROGRAM`;
  });
  const remove = () => {
    process.off('exit', remove);
    child.kill('SIGKILL');
    if (options.dataDir === undefined) rmSync(dir, { recursive: true, force: true, maxRetries: 3 });
  };
  process.on('exit', remove);
  const gone = new AbortController();
  const ended = new Promise<void>((done) => child.on('close', () => done())).then(() => gone.abort());
  const close = async () => {
    child.ref();
    for (const pipe of [child.stdout, child.stderr]) (pipe as Socket).ref();
    // What a node has acknowledged is on its disk, and a lone one has nobody to hand over to.
    child.kill('SIGKILL');
    await ended;
    remove();
  };
  const timer = setTimeout(close, START_TIMEOUT_MS);
  try {
    const url = await addressOf(child.stdout);
    await untilReady(url, gone.signal);
    for (const handle of [child, child.stdout as Socket, child.stderr as Socket]) handle.unref();
    return { url, pid: child.pid as number, close };
  } catch (error) {
    await close();
    throw new Unavailable(`${path} did not start a node: ${said.trim() || messageOf(error)}`);
  } finally {
    clearTimeout(timer);
  }
}

/** Goes on reading afterwards, so that the node never waits for its pipe. */
function addressOf(output: NodeJS.ReadableStream): Promise<string> {
  return new Promise((found, failed) => {
    output.on('close', () => failed(new Error('it ended without naming its port')));
    createInterface(output).on('line', (line) => {
      const url = line.includes('"node_started"') && /"http":\s*"([^"]+?)\/?"/.exec(line)?.[1];
      if (url) found(url);
    });
  });
}

async function untilReady(url: string, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const status = await new Promise((done) => {
      get(`${url}/readyz`, { agent: false, signal }, (answer) => done(answer.resume().statusCode)).on('error', done);
    });
    if (status === 200) return;
    await sleep(10, signal);
  }
  throw new Error('it ended before it was ready');
}
