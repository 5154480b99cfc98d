/** Elections inside this process, for tests and for systems on which no node runs. */

import { Refused } from './errors.js';
import type { Candidate, ElectionEvent, Leader, Port, Told, View } from './port.js';
import { Changes, onAbort } from './time.js';

interface Entrant {
  id: string;
  query: Record<string, string>;
  lines: Told[];
  /** It was evicted, and is elected no more. */
  isOut?: boolean;
}

interface Tenure {
  entrant: Entrant;
  token: bigint;
  heir?: string | undefined;
}

interface Election {
  name: string;
  entrants: Entrant[];
  tenure?: Tenure | undefined;
  isPaused?: boolean;
  slot?: string;
  observers: Set<ElectionEvent[]>;
}

function refused(code: string, detail: string, next = 'look at the election, then decide anew'): Refused {
  return new Refused({ title: 'nothing was changed', detail, next, code });
}

function viewOf({ tenure }: Election): View {
  if (!tenure) return { view: 'vacant', leader: null };
  const { id, query } = tenure.entrant;
  return { view: 'led', leader: { id, value: query.value ?? id, token: tenure.token } };
}

/** What a node's port does, without a network. A tenure lasts until its candidate leaves. */
class MemoryPort implements Port {
  readonly name = 'the memory store';
  readonly changes = new Changes();
  renews = true;
  readonly #elections = new Map<string, Election>();
  #token = 0n;

  election(name: string): Election {
    const election = this.#elections.get(name) ?? { name, entrants: [], observers: new Set() };
    this.#elections.set(name, election);
    return election;
  }

  elect(election: Election, heir?: string): void {
    const ahead = (name: string, a: Entrant, b: Entrant) => Number(b.query[name] ?? 0) - Number(a.query[name] ?? 0);
    const queue = election.entrants.filter((it) => !it.isOut);
    queue.sort((a, b) => ahead('priority', a, b) || ahead('rank', a, b));
    const entrant = queue.find((it) => it.id === heir) ?? queue[0];
    if (entrant && !election.tenure && !election.isPaused) {
      this.#token += 1n;
      election.tenure = { entrant, token: this.#token };
      entrant.lines.push({ event: 'elected', token: this.#token });
      this.#announce(election, 'elected');
    }
    this.changes.tell();
  }

  async abilities(): Promise<string[]> {
    return ['wait_ms', 'slot'];
  }

  async contend(who: Candidate, query: Record<string, string>, signal: AbortSignal): Promise<AsyncIterable<Told>> {
    signal.throwIfAborted();
    const election = this.election(who.election);
    if (election.entrants.some((it) => it.id === who.id)) {
      throw refused('duplicate', `${who.id} contends already`, 'give every candidate an id of its own');
    }
    const entrant: Entrant = { id: who.id, query, lines: [] };
    election.entrants.push(entrant);
    onAbort(signal, () => this.#leave(election, entrant));
    this.elect(election);
    if (query.wait_ms !== undefined) {
      const leads = () => election.tenure?.entrant === entrant;
      await this.changes.until(() => leads() || signal.aborted, Number(query.wait_ms));
      const { slot } = query;
      const isTaken = slot !== undefined && Buffer.compare(Buffer.from(slot), Buffer.from(election.slot ?? '')) <= 0;
      if (!leads() || isTaken) {
        this.#leave(election, entrant);
        throw isTaken ? refused('slot_taken', 'the slot had its turn') : refused('not_elected', 'another one leads');
      }
      if (slot !== undefined) election.slot = slot;
    }
    return this.#drain(entrant.lines, signal, { event: 'waits' });
  }

  async check(who: Candidate): Promise<Told> {
    const { tenure } = this.election(who.election);
    if (!this.renews || tenure?.entrant.id !== who.id || tenure.entrant.isOut) return { leads: false };
    return { leads: true, token: tenure.token, valid_ms: Number(tenure.entrant.query.ttl_ms) };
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

  /** Gives what is put into the queue, and a sign of life as often as a port does. */
  async *#drain<T>(queue: T[], signal: AbortSignal, sign: T): AsyncGenerator<T> {
    onAbort(signal, () => this.changes.tell());
    while (!signal.aborted) {
      await this.changes.until(() => queue.length > 0 || signal.aborted, 15_000);
      yield queue.shift() ?? sign;
    }
  }

  #leave(election: Election, entrant: Entrant): void {
    election.entrants = election.entrants.filter((it) => it !== entrant);
    const { tenure } = election;
    if (tenure?.entrant === entrant) {
      election.tenure = undefined;
      this.#announce(election, 'ended');
    }
    this.elect(election, tenure?.heir);
  }

  #announce(election: Election, event: string): void {
    for (const queue of election.observers) queue.push({ event, election: election.name, ...viewOf(election) });
  }
}

/** Give it as `store` to `lead`, `tryLead`, `leader`, `observe` or a plug-in, and play what an operator or a fault does. */
export class MemoryStore {
  readonly #port = new MemoryPort();

  /** What the package asks in place of a node. */
  get port(): Port {
    return this.#port;
  }

  /** Who leads now. */
  leader(election: string): Leader | null {
    return viewOf(this.#port.election(election)).leader;
  }

  /** Asks the leader to hand over: to the candidate `to`, else to the next in the queue. */
  transfer(election: string, to?: string): void {
    this.#tell(election, 'hand_over').heir = to;
  }

  /** Ends the tenure. The next one leads when the body has returned. */
  evict(election: string): void {
    this.#tell(election, 'lost').entrant.isOut = true;
  }

  /** Elects no new leader until `resume`. */
  pause(election: string): void {
    this.#port.election(election).isPaused = true;
  }

  resume(election: string): void {
    this.#port.election(election).isPaused = false;
    this.#port.elect(this.#port.election(election));
  }

  /** Renews no lease until `restore`, as a store that is out of reach: each body runs short of time. */
  stall(): void {
    this.#port.renews = false;
  }

  /** Each leader goes on under its token. */
  restore(): void {
    this.#port.renews = true;
  }

  #tell(election: string, event: string): Tenure {
    const { tenure } = this.#port.election(election);
    if (!tenure) throw refused('vacant', `nobody leads ${election}`, 'wait until a body has started');
    tenure.entrant.lines.push({ event, token: tenure.token });
    this.#port.changes.tell();
    return tenure;
  }
}
