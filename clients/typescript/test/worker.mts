/** The worker of the shared cases in clients/conformance. */

import { existsSync, writeSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { type Leadership, lead, tryLead } from 'tenure';

const [text, flag] = [{ type: 'string' }, { type: 'boolean' }] as const;
const { values, positionals } = parseArgs({
  allowPositionals: true,
  options: {
    ...{ id: text, 'ttl-ms': text, 'hang-ms': text, 'step-ms': text, steps: text, 'busy-ms': text },
    ...{ elections: text, slot: text, rude: flag, fork: flag, kill: flag, try: flag },
    ...{ callers: text, 'wait-ms': text, 'until-file': text, 'cancel-file': text, 'impatient-ms': text },
  },
});
const number = (given: string | undefined) => (given === undefined ? undefined : Number(given));
const [election = ''] = positionals;
const count = number(values.elections);
let busyMs = number(values['busy-ms']);

/** The wall clock in nanoseconds. `Date.now` is too coarse to order the lines of two workers. */
const origin = (() => {
  for (;;) {
    const [before, first, second] = [process.hrtime.bigint(), Date.now(), Date.now()];
    const isSharp = process.hrtime.bigint() - before < 20_000n;
    if (second !== first && isSharp) return BigInt(second) * 1_000_000n - before;
  }
})();
const nanos = () => origin + process.hrtime.bigint();
const emit = (word: string, token = 0n, at = nanos()) => writeSync(1, `${word} ${token} ${at}\n`);

async function waitForFile({ token }: Leadership): Promise<void> {
  emit('elected', token);
  while (!existsSync(values['until-file'] ?? '')) await sleep(50);
  emit('over', token);
}

async function takeSteps({ token, signal, check }: Leadership): Promise<void> {
  emit('elected', token);
  try {
    for (let step = 1; step <= (number(values.steps) ?? Number.POSITIVE_INFINITY); step += 1) {
      const at = nanos();
      if (!check()) return;
      if (count === undefined) emit('work', token, at);
      if (step === 3 && busyMs !== undefined) {
        Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, busyMs);
        busyMs = undefined;
      }
      await sleep(number(values['step-ms']) ?? 50, undefined, values.rude ? {} : { signal });
    }
  } finally {
    emit('over', token);
  }
}

if (values.kill || values.fork) {
  console.error(values.kill ? 'Node cannot set a timer of the kernel: use `tenure run`' : 'Node cannot fork');
  process.exit(3);
}
const body = values['until-file'] ? waitForFile : takeSteps;
const stop = new AbortController();
process.on('SIGTERM', () => stop.abort());
emit('started');
const options = {
  id: values.id,
  ttlMs: number(values['ttl-ms']),
  hangMs: number(values['hang-ms']),
  signal: stop.signal,
};
const waitMs = number(values['wait-ms']) ?? 0;
const callers = <T,>(call: () => Promise<T>) => Promise.all(Array.from({ length: number(values.callers) ?? 1 }, call));

async function callImpatiently(): Promise<void> {
  const work = async ({ token }: Leadership) => {
    emit('elected', token);
    await sleep(10);
    emit('over', token);
  };
  const end = performance.now() + Number(values['impatient-ms']);
  while (performance.now() < end && !stop.signal.aborted) {
    const signal = AbortSignal.timeout(Math.round(Math.random() * 200));
    const { status } = await tryLead(election, work, { ...options, signal, waitMs: Math.random() < 0.75 ? 10_000 : 0 });
    if (status === 'skipped') await sleep(20);
  }
}

async function callUntilCancelled(file: string): Promise<void> {
  const cancel = new AbortController();
  const watch = setInterval(() => existsSync(file) && cancel.abort(), 10);
  await tryLead(election, body, { ...options, slot: values.slot, waitMs, signal: cancel.signal });
  if (cancel.signal.aborted) emit('cancelled');
  await sleep(2 ** 31 - 1, undefined, { signal: stop.signal }).catch(() => {});
  clearInterval(watch);
}

try {
  if (values['impatient-ms']) {
    await callers(callImpatiently);
  } else if (values['cancel-file']) {
    await callUntilCancelled(values['cancel-file']);
  } else if (values.try || values.slot !== undefined) {
    const attempt = () => tryLead(election, body, { ...options, slot: values.slot, waitMs });
    for (const { status } of await callers(attempt)) {
      if (status === 'skipped') emit('skipped');
    }
  } else {
    const names = count === undefined ? [election] : Array.from({ length: count }, (_, at) => `${election}-${at}`);
    await Promise.all(names.map((name) => lead(name, body, options)));
  }
  emit('left');
} catch (error) {
  console.error((error as Error).message);
  process.exitCode = 1;
  stop.abort();
}
