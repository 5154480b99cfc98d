/** A single node that runs as a child of this process, for tests and single hosts. */

import { spawn } from 'node:child_process';
import cluster from 'node:cluster';
import { createHash } from 'node:crypto';
import { lstatSync, mkdirSync, mkdtempSync, readFileSync, realpathSync, rmSync, writeFileSync } from 'node:fs';
import { get } from 'node:http';
import Module from 'node:module';
import type { Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { messageOf, Unavailable } from './errors.js';
import { now, sleep } from './time.js';

const START_TIMEOUT_MS = 60_000;
/** How long to wait for another process that is starting the node in the same directory. */
const SHARE_TIMEOUT_MS = 3000;
const POLL_INTERVAL_MS = 200;
const MAX_STDERR_LENGTH = 2000;
const ANY_PORT = '127.0.0.1:0';
/** In the data directory: the `pid` and `url` of the node. The Python package uses it too. */
const RECORD_FILE = 'local.json';

export interface LocalOptions {
  /** Keeps the node's log, so that tokens go on rising after a restart. Default: a temporary directory. */
  dataDir?: string | undefined;
  /** The address of its HTTP port. Default: a free port of 127.0.0.1. */
  http?: string | undefined;
}

export interface LocalNode {
  /** For the option `url`. */
  readonly url: string;
  readonly pid: number;
  /** Ends the node if this process started it. It also ends with this process, and does not keep it alive. */
  close(): Promise<void>;
}

function findProgram(): string {
  if (process.env.TENURE_PROGRAM) return process.env.TENURE_PROGRAM;
  // Not a plain `require`, which bundlers would try to resolve.
  const load = Module.createRequire(typeof __filename === 'string' ? __filename : resolve(process.argv[1] ?? 'main'));
  try {
    load.resolve('tenure-node');
  } catch {
    return 'tenure';
  }
  return load('tenure-node').path;
}

/** In a worker of `node:cluster`: a directory that all workers of that application agree on. */
function directoryOfWorkers(): string | undefined {
  if (!cluster.isWorker) return undefined;
  const started = readFileSync(`/proc/${process.ppid}/stat`, 'latin1')
    .replace(/^.*\) /s, '')
    .split(' ')[19];
  // pm2 is the parent of all its applications.
  const script = createHash('sha256').update(String(process.argv[1])).digest('hex').slice(0, 8);
  const dir = join(tmpdir(), `tenure-workers-${process.ppid}-${started}-${script}`);
  mkdirSync(dir, { recursive: true, mode: 0o700 });
  if (lstatSync(dir).uid !== process.getuid?.()) throw new Unavailable(`${dir} belongs to another user: set dataDir`);
  return dir;
}

/** The last node in a directory, and whether it is running. */
function readRecord(dir: string): { pid: number; url: string; isRunning: boolean } | undefined {
  let record: ReturnType<typeof readRecord>;
  try {
    record = { ...JSON.parse(readFileSync(join(dir, RECORD_FILE), 'utf8')), isRunning: false };
    const command = readFileSync(`/proc/${record?.pid}/cmdline`, 'utf8').split('\0');
    return record && { ...record, isRunning: command.includes(`--data-dir=${dir}`) };
  } catch {
    return record;
  }
}

/**
 * Starts a cluster of one node, and resolves when it is ready. Calls with the same `dataDir` share one node, and so do
 * the workers of `node:cluster`; when the process that started it ends, another one restarts it at the same address.
 */
export async function local({
  dataDir = directoryOfWorkers(),
  http = ANY_PORT,
}: LocalOptions = {}): Promise<LocalNode> {
  if (process.env.TENURE_URL?.trim()) {
    const next = 'To elect in that store, remove local() and run `tenure agent -- COMMAND`';
    console.warn(`tenure: local() ignores TENURE_URL, so each replica elects its own leader. ${next}`);
  }
  if (dataDir === undefined) return startNode(mkdtempSync(join(tmpdir(), 'tenure-')), http, true);
  mkdirSync(dataDir, { recursive: true, mode: 0o700 });
  const dir = realpathSync(dataDir);
  for (const began = now(); ; await sleep(POLL_INTERVAL_MS)) {
    const record = readRecord(dir);
    if (record?.isRunning) return shareNode(dir, record);
    // Other processes may still use the recorded address.
    const reuse = record?.url && http === ANY_PORT && now() - began < SHARE_TIMEOUT_MS / 2;
    try {
      return await startNode(dir, reuse ? new URL(record.url).host : http, false);
    } catch (error) {
      if (now() - began > SHARE_TIMEOUT_MS) throw error;
    }
  }
}

function shareNode(dir: string, { url, pid }: { url: string; pid: number }): LocalNode {
  let own: Promise<LocalNode | undefined> | undefined;
  const timer = setInterval(async () => {
    if (own || readRecord(dir)?.isRunning) return;
    own = startNode(dir, new URL(url).host, false).catch(() => undefined);
    if (!(await own)) own = undefined;
  }, POLL_INTERVAL_MS).unref();
  const close = async () => {
    clearInterval(timer);
    await (await own)?.close();
  };
  return { url, pid, close };
}

async function startNode(dir: string, http: string, isTemporary: boolean): Promise<LocalNode> {
  const path = findProgram();
  const args = ['node', '--json', '--id=local', `--data-dir=${dir}`, `--die-with-parent=${process.pid}`];
  args.push(`--listen=${ANY_PORT}`, `--http=${http}`);
  // TENURE_PEERS or TENURE_JOIN would make it a member of another cluster.
  const env = Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith('TENURE_')));
  // Ctrl-C must not reach the node: campaigns still need it to release.
  const child = spawn(path, args, { env, detached: true, stdio: ['ignore', 'pipe', 'pipe'] });
  let stderr = '';
  child.stderr.on('data', (chunk) => {
    stderr = (stderr + chunk).slice(-MAX_STDERR_LENGTH);
  });
  child.on('error', (error) => {
    stderr = `${messageOf(error)}. Install the package tenure-node, put tenure on the PATH, or set TENURE_PROGRAM`;
  });
  const cleanUp = () => {
    process.off('exit', cleanUp);
    child.kill('SIGKILL');
    if (isTemporary) rmSync(dir, { recursive: true, force: true, maxRetries: 3 });
  };
  process.on('exit', cleanUp);
  const exited = new AbortController();
  const closed = new Promise<void>((done) => child.on('close', () => done())).then(() => exited.abort());
  const close = async () => {
    child.ref();
    for (const pipe of [child.stdout, child.stderr]) (pipe as Socket).ref();
    // Everything that it has acknowledged is on disk, and a single node has nobody to hand over to.
    child.kill('SIGKILL');
    await closed;
    cleanUp();
  };
  const timer = setTimeout(close, START_TIMEOUT_MS);
  try {
    const url = await readUrl(child.stdout);
    await waitUntilReady(url, exited.signal);
    const record = { url, pid: child.pid as number };
    writeFileSync(join(dir, RECORD_FILE), JSON.stringify(record));
    for (const handle of [child, child.stdout as Socket, child.stderr as Socket]) handle.unref();
    return { ...record, close };
  } catch (error) {
    await close();
    throw new Unavailable(`${path} did not start a node: ${stderr.trim() || messageOf(error)}`);
  } finally {
    clearTimeout(timer);
  }
}

/** Keeps reading afterwards, so that the node never blocks on a full pipe. */
function readUrl(output: NodeJS.ReadableStream): Promise<string> {
  return new Promise((found, failed) => {
    output.on('close', () => failed(new Error('it exited without printing its address')));
    createInterface(output).on('line', (line) => {
      const url = line.includes('"node_started"') && /"http":\s*"([^"]+?)\/?"/.exec(line)?.[1];
      if (url) found(url);
    });
  });
}

async function waitUntilReady(url: string, signal: AbortSignal): Promise<void> {
  while (!signal.aborted) {
    const status = await new Promise((done) => {
      get(`${url}/readyz`, { agent: false, signal }, (reply) => done(reply.resume().statusCode)).on('error', done);
    });
    if (status === 200) return;
    await sleep(10, signal);
  }
  throw new Error('it exited before it was ready');
}
