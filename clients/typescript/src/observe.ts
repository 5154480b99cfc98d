/** Reading an election without contending: its leader and its events. */

import { checkName } from './candidate-request.js';
import { hasCode, messageOf, Refused, Unavailable } from './errors.js';
import type { ConnectOptions } from './options.js';
import type { ElectionEvent, Leader } from './port.js';
import { PortSelector } from './port-selector.js';
import { abortAfter, onAbort, withTimeout } from './time.js';

const RESPONSE_TIMEOUT_MS = 5000;
/** Detects a dead host, which closes no connection. A live port sends a keepalive every 15 s. */
const STREAM_IDLE_TIMEOUT_MS = 30_000;

/** Who leads now, or null if nobody does. Rejects with `Unavailable` when no port knows. */
export async function leader(election: string, options: ConnectOptions = {}): Promise<Leader | null> {
  checkName('election', election);
  const selector = new PortSelector(options);
  for (;;) {
    try {
      const state = await withTimeout(RESPONSE_TIMEOUT_MS, options.signal, (signal) =>
        selector.current.view(election, signal),
      );
      if (state.view === 'led' || state.view === 'vacant') return state.leader;
      const problem = { title: `${selector.current.name} cannot reach its store`, detail: 'its view is unknown' };
      throw new Refused({ ...problem, next: 'check the store', code: 'no_quorum', retryable: true, status: 200 });
    } catch (error) {
      options.signal?.throwIfAborted();
      if (hasCode(error, 'no_election')) return null;
      if (!selector.mayRetry(error)) throw error;
      await selector.failed(error, options.signal);
      if (!selector.allFailed) continue;
      const { cause } = selector;
      throw new Unavailable(`the leader of ${election} is unknown: ${messageOf(cause)}`, { cause });
    }
  }
}

/**
 * The events of an election, beginning with its current state, until `options.signal` is aborted. When its connection
 * breaks it yields the event `disconnected` with the view `unknown`, and then the current state again.
 */
export async function* observe(election: string, options: ConnectOptions = {}): AsyncGenerator<ElectionEvent, void> {
  checkName('election', election);
  const selector = new PortSelector(options);
  for (let inSync = false; !options.signal?.aborted; inSync = false) {
    const connection = new AbortController();
    const cancel = onAbort(options.signal, () => connection.abort());
    let cancelTimer = abortAfter(STREAM_IDLE_TIMEOUT_MS, connection);
    let failure: unknown = new Error('the port closed the connection');
    try {
      for await (const event of selector.current.events(election, connection.signal)) {
        cancelTimer();
        selector.succeeded();
        if (event) {
          inSync = true;
          yield event;
        }
        cancelTimer = abortAfter(STREAM_IDLE_TIMEOUT_MS, connection);
      }
    } catch (error) {
      if (!selector.mayRetry(error)) throw error;
      failure = error;
    } finally {
      cancel();
      cancelTimer();
      connection.abort();
    }
    if (options.signal?.aborted) return;
    if (inSync) yield { event: 'disconnected', election, view: 'unknown', leader: null };
    await selector.failed(failure, options.signal);
  }
}
