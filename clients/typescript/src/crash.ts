/**
 * Reports the running services as failed when an uncaught exception ends the process. A port takes that report only
 * with a release, so it is sent when no code of the application can run any more, or not at all.
 */

import { isMainThread, Worker } from 'node:worker_threads';
import type { PreparedRequest } from './port.js';

type PrepareRelease = (error: unknown) => PreparedRequest | undefined;

const TIMEOUT_MS = 1000;
/** Thread ids count up. A higher one means that the application has started a worker, which may still be acting. */
const FIRST_THREAD_ID = 1;

/** The main event loop has ended, so a thread sends the requests. Its source is text, which bundlers leave alone. */
const SENDER = `
  const { threadId, workerData: { requests, done } } = require('node:worker_threads');
  const send = (request) => new Promise((resolve) => {
    require(request.protocol.slice(0, -1))
      .request({ ...request, agent: false }, (response) => resolve(response.resume().statusCode))
      .on('error', resolve)
      .end();
  }).then((status) => status === 421 && send(request)); // A load balancer chose another port.
  Promise.allSettled(threadId === ${FIRST_THREAD_ID} ? requests.map(send) : []).then(() => {
    Atomics.store(done, 0, 1);
    Atomics.notify(done, 0);
  });`;

const services = new Set<PrepareRelease>();
let isExitWatched = false;

/** Sends the request of `prepare` if the process crashes. Returns a function that cancels this. */
export function releaseOnCrash(prepare: PrepareRelease): () => void {
  if (isMainThread && services.size === 0) process.on('uncaughtExceptionMonitor', onUncaughtException);
  services.add(prepare);
  return () => {
    services.delete(prepare);
    if (services.size === 0) process.off('uncaughtExceptionMonitor', onUncaughtException);
  };
}

/**
 * The exception is fatal if the process exits before the next tick. An `exit` listener would run too early: others may
 * follow it, and packages such as signal-exit wrap `emit` to run after all of them.
 */
function onUncaughtException(error: unknown): void {
  if (isExitWatched) return;
  isExitWatched = true;
  const emitter: NodeJS.EventEmitter = process;
  const { emit } = emitter;
  let hasSurvived = false;
  const wrapper: typeof emit = (event, ...args) => {
    const result = emit.call(process, event, ...args);
    if (event === 'exit' && Number(args[0]) && !hasSurvived && emitter.emit === wrapper) sendReleases(error);
    return result;
  };
  emitter.emit = wrapper;
  process.nextTick(() => {
    hasSurvived = true;
    isExitWatched = false;
    if (emitter.emit === wrapper) emitter.emit = emit;
  });
}

function sendReleases(error: unknown): void {
  try {
    const requests = [...services].flatMap((prepare) => prepare(error) ?? []);
    if (requests.length === 0) return;
    const done = new Int32Array(new SharedArrayBuffer(4));
    // Without flags and NODE_OPTIONS, the thread preloads none of the application's modules.
    const options = { eval: true, execArgv: [], env: {}, workerData: { requests, done } };
    // Bundlers take the argument of `new Worker` for a file.
    const sender: Worker = Reflect.construct(Worker, [SENDER, options]);
    if (sender.threadId === FIRST_THREAD_ID) Atomics.wait(done, 0, 0, TIMEOUT_MS);
  } catch {
    // Threads may be forbidden. The port still notices that the leader is gone.
  }
}
