/** In-process elections, for tests and for systems that cannot run a node. */

import { Refused } from './errors.js';
import type { Candidate, ElectionEvent, Leader, Port, PortMessage, Query, View } from './port.js';
import { Notifier, onAbort } from './time.js';

interface Registration {
  id: string;
  query: Query;
  lines: PortMessage[];
  /** Evicted candidates are not elected again. */
  isEvicted?: boolean;
}

interface Tenure {
  registration: Registration;
  token: bigint;
  successor?: string | undefined;
}

interface Election {
  name: string;
  registrations: Registration[];
  tenure?: Tenure | undefined;
  isPaused?: boolean;
  slot?: string;
  observers: Set<ElectionEvent[]>;
}

function refused(code: string, detail: string, next = 'check the state of the election, then retry'): Refused {
  return new Refused({ title: 'request refused', detail, next, code });
}

function viewOf({ tenure }: Election): View {
  if (!tenure) return { view: 'vacant', leader: null };
  const { id, query } = tenure.registration;
  return { view: 'led', leader: { id, value: String(query.value ?? id), token: tenure.token } };
}

/** An in-memory port. A tenure lasts until its candidate leaves. */
class MemoryPort implements Port {
  readonly name = 'the memory store';
  readonly changes = new Notifier();
  renews = true;
  readonly #elections = new Map<string, Election>();
  #token = 0n;

  election(name: string): Election {
    return this.#elections.getOrInsert(name, { name, registrations: [], observers: new Set() });
  }

  elect(election: Election, successor?: string): void {
    const ahead = (name: string, a: Registration, b: Registration) =>
      Number(b.query[name] ?? 0) - Number(a.query[name] ?? 0);
    const queue = election.registrations.filter((other) => !other.isEvicted);
    queue.sort((a, b) => ahead('priority', a, b) || ahead('rank', a, b));
    const registration = queue.find((other) => other.id === successor) ?? queue[0];
    if (registration && !election.tenure && !election.isPaused) {
      this.#token += 1n;
      election.tenure = { registration, token: this.#token };
      registration.lines.push({ event: 'elected', token: this.#token });
      this.#announce(election, 'elected');
    }
    this.changes.notify();
  }

  async features(): Promise<string[]> {
    return [];
  }

  async contend(candidate: Candidate, query: Query, signal: AbortSignal): Promise<AsyncGenerator<PortMessage, void>> {
    signal.throwIfAborted();
    const election = this.election(candidate.election);
    if (election.registrations.some((other) => other.id === candidate.id)) {
      throw refused('duplicate', `${candidate.id} is already in use`, 'give every candidate a unique id');
    }
    const registration: Registration = { id: candidate.id, query, lines: [{ event: 'contends' }] };
    election.registrations.push(registration);
    onAbort(signal, () => this.#leave(election, registration));
    this.elect(election);
    if (query.wait_ms !== undefined) {
      const leads = () => election.tenure?.registration === registration;
      await this.changes.until(() => leads() || signal.aborted, Number(query.wait_ms));
      const slot = query.slot?.toString();
      const isTaken = slot !== undefined && Buffer.compare(Buffer.from(slot), Buffer.from(election.slot ?? '')) <= 0;
      if (!leads() || isTaken) {
        this.#leave(election, registration);
        if (isTaken && byNumber(slot) > byNumber(election.slot ?? '')) {
          throw refused('slot_order', `slot ${slot} sorts before ${election.slot}, byte by byte`);
        }
        throw isTaken ? refused('slot_taken', 'the slot is taken') : refused('not_elected', 'another candidate leads');
      }
      if (slot !== undefined) election.slot = slot;
    }
    return this.#drain(registration.lines, signal, { event: 'waits' });
  }

  async check(candidate: Candidate): Promise<PortMessage> {
    const { tenure } = this.election(candidate.election);
    if (!this.renews || tenure?.registration.id !== candidate.id || tenure.registration.isEvicted)
      return { leads: false };
    return { leads: true, token: tenure.token, valid_ms: Number(tenure.registration.query.ttl_ms) };
  }

  /** The connection ends next, and with it the tenure. */
  async release(): Promise<void> {}

  async view(election: string): Promise<View> {
    return viewOf(this.election(election));
  }

  async *events(name: string, signal: AbortSignal): AsyncGenerator<ElectionEvent | null> {
    const election = this.election(name);
    const queue: ElectionEvent[] = [{ event: 'now', election: name, ...viewOf(election) }];
    election.observers.add(queue);
    try {
      yield* this.#drain(queue, signal, null);
    } finally {
      election.observers.delete(queue);
    }
  }

  /** Yields the items of the queue, and a keepalive as often as a port does. */
  async *#drain<T>(queue: T[], signal: AbortSignal, keepalive: T): AsyncGenerator<T, void> {
    onAbort(signal, () => this.changes.notify());
    while (!signal.aborted) {
      await this.changes.until(() => queue.length > 0 || signal.aborted, 15_000);
      yield queue.shift() ?? keepalive;
    }
  }

  #leave(election: Election, registration: Registration): void {
    election.registrations = election.registrations.filter((other) => other !== registration);
    const { tenure } = election;
    if (tenure?.registration === registration) {
      election.tenure = undefined;
      this.#announce(election, 'ended');
    }
    this.elect(election, tenure?.successor);
  }

  #announce(election: Election, event: string): void {
    for (const queue of election.observers) queue.push({ event, election: election.name, ...viewOf(election) });
  }
}

/** Pass it as `store` to `lead`, `tryLead`, `leader`, `observe` or a plug-in. Its methods simulate operators and faults. */
export class MemoryStore {
  readonly #port = new MemoryPort();

  /** What the package calls in place of a node. */
  get port(): Port {
    return this.#port;
  }

  /** Who leads now. */
  leader(election: string): Leader | null {
    return viewOf(this.#port.election(election)).leader;
  }

  /** Asks the leader to hand over: to the candidate `to`, else to the next in the queue. */
  transfer(election: string, to?: string): void {
    this.#send(election, 'hand_over').successor = to;
  }

  /** Ends the tenure. The next one leads when the body has returned. */
  evict(election: string): void {
    this.#send(election, 'lost').registration.isEvicted = true;
  }

  /** Elects no new leader until `resume`. */
  pause(election: string): void {
    this.#port.election(election).isPaused = true;
  }

  resume(election: string): void {
    this.#port.election(election).isPaused = false;
    this.#port.elect(this.#port.election(election));
  }

  /** Renews no lease until `restore`, like an unreachable store: each body runs short of time. */
  stall(): void {
    this.#port.renews = false;
  }

  /** Each leader continues with its token. */
  restore(): void {
    this.#port.renews = true;
  }

  #send(election: string, event: string): Tenure {
    const { tenure } = this.#port.election(election);
    if (!tenure) throw refused('vacant', `nobody leads ${election}`, 'wait until a body has started');
    tenure.registration.lines.push({ event, token: tenure.token });
    this.#port.changes.notify();
    return tenure;
  }
}

function byNumber(slot: string): string {
  return slot.replace(/\d+/g, (digits) => digits.padStart(32, '0'));
}
