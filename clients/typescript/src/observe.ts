/** Who leads, for those who do not contend. */

import { checkName } from './application.js';
import { hasCode, mayPass, Unavailable, wordsOf } from './errors.js';
import type { ConnectOptions } from './options.js';
import type { ElectionEvent, Leader } from './port.js';
import { Ports } from './ports.js';
import { abortAfter, onAbort, within } from './time.js';

const ANSWER_MS = 5000;
/** A machine that vanishes closes no connection. A port that is there says something every 15 s. */
const SILENCE_MS = 30_000;

/** Who leads now, or null if nobody does. Rejects with `Unavailable` when no port knows. */
export async function leader(election: string, options: ConnectOptions = {}): Promise<Leader | null> {
  checkName('election', election);
  const ports = new Ports(options);
  for (;;) {
    try {
      const told = await within(ANSWER_MS, options.signal, (signal) => ports.present.view(election, signal));
      if (told.view === 'led' || told.view === 'vacant') return told.leader;
      throw new Error(`${ports.present.name} does not hear its store`);
    } catch (error) {
      options.signal?.throwIfAborted();
      if (hasCode(error, 'no_election')) return null;
      if (!mayPass(error)) throw error;
      await ports.failed(error, options.signal);
      if (!ports.haveAllFailed) continue;
      throw new Unavailable(`cannot tell who leads ${election}: ${wordsOf(error)}. Ask again later`, { cause: error });
    }
  }
}

/**
 * What happens to an election, beginning with how it stands, until `options.signal` is aborted. When its connection
 * breaks it gives the event `disconnected` with the view `unknown`, and then how the election stands again.
 */
export async function* observe(election: string, options: ConnectOptions = {}): AsyncGenerator<ElectionEvent, void> {
  checkName('election', election);
  const ports = new Ports(options);
  for (let knows = false; !options.signal?.aborted; knows = false) {
    const connection = new AbortController();
    const cancel = onAbort(options.signal, () => connection.abort());
    let cancelTimer = abortAfter(SILENCE_MS, connection);
    let failure: unknown = new Error('the port has ended the connection');
    try {
      for await (const event of ports.present.events(election, connection.signal)) {
        cancelTimer();
        ports.answered();
        if (event) {
          knows = true;
          yield event;
        }
        cancelTimer = abortAfter(SILENCE_MS, connection);
      }
    } catch (error) {
      if (!mayPass(error)) throw error;
      failure = error;
    } finally {
      cancel();
      cancelTimer();
      connection.abort();
    }
    if (options.signal?.aborted) return;
    if (knows) yield { event: 'disconnected', election, view: 'unknown', leader: null };
    await ports.failed(failure, options.signal);
  }
}
