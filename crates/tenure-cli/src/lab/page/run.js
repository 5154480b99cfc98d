// A run's trace from the server, and the playback position. Times are simulated microseconds. Nodes are
// numbered from 0, except in action strings, where they are numbered from 1.

/** @typedef {'runs' | 'paused' | 'down'} Life */
/**
 * @typedef {object} State A node's state from time `at` on.
 * @property {number} at
 * @property {number} node
 * @property {Life} life
 * @property {string} stands
 * @property {number | null} leader
 * @property {boolean} leads
 * @property {number | null} until
 * @property {number | null} token
 */
/** @typedef {[sent: number, flight: number | null, from: number, to: number, word: number]} Message */
/** @typedef {'kept' | 'overwrote' | 'refused'} WriteOutcome */
/** @typedef {{ at: number, arrived: number, node: number, token: number | null, verdict: WriteOutcome }} Write */
/** @typedef {[at: number, action: string]} Action */
/**
 * @typedef {object} Trace
 * @property {string[]} words
 * @property {Message[]} messages
 * @property {State[]} changes
 * @property {Write[]} writes
 * @property {Action[]} deeds
 * @property {boolean | null} done
 */
/** @typedef {{ at: number, text: string, kind: 'deed' | 'bad' | '', arrived?: number }} LogEntry A log entry. Only writes have `arrived`. */

/** Periodic messages: they are drawn faintly, and single-stepping skips them. */
export const ROUTINE = new Set([
  'heartbeat', 'heard', 'ping', 'log', 'log taken', 'renew my lease', 'renewed', 'are you there?', 'yes',
  'do you follow?', 'I am here', 'do you still lead?', 'I still lead', 'taken', 'connects', 'word between voters',
]);

/** @type {State} */
const INITIAL_STATE = { at: 0, node: 0, life: 'down', stands: '', leader: null, leads: false, until: null, token: null };

/**
 * Counts the items at or before `time` in a list sorted by time.
 * @template T
 * @param {T[]} list
 * @param {number} time
 * @param {(item: T) => number} at
 */
function countUntil(list, time, at) {
  let [low, high] = [0, list.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (at(list[middle]) <= time) low = middle + 1;
    else high = middle;
  }
  return low;
}

export class Run {
  /**
   * @param {Trace} trace
   * @param {{ way: string, nodes: number }} config
   * @param {{ from: number, length: number }} range Messages before `from` are omitted.
   */
  constructor(trace, config, range) {
    this.trace = trace;
    this.way = config.way;
    this.nodes = config.nodes;
    this.from = range.from;
    this.length = range.length;
    this.lines = buildLog(trace, config.way === 'fence');
    /** The state of each node at `time`. `next` is the index of the next change. */
    this.states = Array.from({ length: config.nodes }, () => INITIAL_STATE);
    /** Expiry of each node's last lease, even if the node no longer relies on it. */
    this.leases = this.states.map(() => 0);
    this.next = 0;
    this.time = 0;
    this.cachedStats = { arrived: 0, highest: 0, counts: { kept: 0, overwrote: 0, refused: 0 } };
    /** @type {Write | null} The latest delivered write of a stale leader. */
    this.staleWrite = null;
  }

  /**
   * Moves the playback position to `time`.
   * @param {number} time
   */
  seek(time) {
    if (time < this.time) [this.states, this.next] = [this.states.map(() => INITIAL_STATE), 0];
    const { changes } = this.trace;
    while (this.next < changes.length && changes[this.next].at <= time) {
      const change = changes[this.next];
      this.states[change.node] = change;
      // A running node that no longer leads has released its lease or seen it expire.
      if (change.until != null || change.life === 'runs') this.leases[change.node] = change.until ?? 0;
      this.next += 1;
    }
    this.time = time;
  }

  leader() {
    const leader = this.states.findIndex((state) => state.leads && state.life === 'runs');
    return leader < 0 ? null : leader;
  }

  messagesSent() {
    return countUntil(this.trace.messages, this.time, (message) => message[0]);
  }

  /**
   * Statistics of the delivered writes: counts by outcome, the highest token and the last stale write. Also the
   * most recent writes, including those in flight.
   * @param {number} flightTime Duration of a write's animation.
   */
  writeStats(flightTime) {
    const { writes } = this.trace;
    const arrived = countUntil(writes, this.time - flightTime, (write) => write.arrived);
    const sent = countUntil(writes, this.time, (write) => write.arrived);
    if (this.cachedStats.arrived !== arrived) {
      const counts = { kept: 0, overwrote: 0, refused: 0 };
      let highest = 0;
      this.staleWrite = null;
      for (const write of writes.slice(0, arrived)) {
        counts[write.verdict] += 1;
        highest = Math.max(highest, write.token ?? 0);
        if (write.verdict !== 'kept') this.staleWrite = write;
      }
      this.cachedStats = { arrived, highest, counts };
    }
    const { counts, highest } = this.cachedStats;
    return { ...counts, highest, staleWrite: this.staleWrite, last: writes.slice(Math.max(0, arrived - 12), sent) };
  }

  /**
   * The latest action so far that matches the predicate.
   * @param {(action: string) => boolean} predicate
   */
  latestAction(predicate) {
    const { deeds } = this.trace;
    const applied = deeds.slice(0, countUntil(deeds, this.time, ([at]) => at)).map(([, action]) => action);
    return applied.reverse().find(predicate) ?? '';
  }

  /** The nodes that are currently cut off, numbered from 1. */
  cutOffNodes() {
    const [kind, target = ''] = this.latestAction((action) => /^(cut|heal)/.test(action)).split('.');
    return kind === 'cut' ? target.split('-').map(Number).filter(Boolean) : [];
  }

  /**
   * Whether a node (numbered from 1) has a slowed clock.
   * @param {number} node
   */
  isSlow(node) {
    const action = this.latestAction((other) => other.startsWith(`skew.${node}.`));
    return action !== '' && !action.endsWith('.100');
  }

  /**
   * Labels for the active faults of a node (numbered from 0), which its state does not show.
   * @param {number} node
   */
  faultLabels(node) {
    const network = this.latestAction((action) => action === 'heal' || action.startsWith(`slow.${node + 1}.`));
    return [
      ...(this.cutOffNodes().includes(node + 1) ? ['cut off'] : []),
      ...(this.isSlow(node + 1) ? ['slow clock'] : []),
      ...(network.startsWith('slow') ? ['slow network'] : []),
    ];
  }

  /**
   * The time of the next or previous event, for single-stepping.
   * @param {boolean} forwards
   * @param {number} flightTime Duration of a write's animation.
   */
  adjacentEventTime(forwards, flightTime) {
    const { changes, deeds, messages, words, writes } = this.trace;
    const times = [...changes.map((change) => change.at), ...deeds.map(([at]) => at)];
    for (const write of writes) if (write.verdict !== 'kept') times.push(write.arrived + flightTime);
    for (const [sent, flightTime, , , word] of messages) {
      // Stop mid-flight, where the label is readable.
      if (!ROUTINE.has(words[word])) times.push(sent + (flightTime ?? 3000) * 0.6);
    }
    const now = this.time;
    const candidates = times.filter((at) => (forwards ? at > now : at < now - 1));
    return candidates.reduce((best, at) => (forwards ? Math.min(best, at) : Math.max(best, at)), candidates[0] ?? now);
  }
}

/**
 * Builds the event log of a run. Tokens are shown only with a fence, since nothing else checks them.
 * @param {Trace} trace
 * @param {boolean} isFenced
 */
function buildLog(trace, isFenced) {
  /** @type {LogEntry[]} */
  const lines = trace.deeds.map(([at, action]) => ({ at, text: describeAction(action), kind: 'deed' }));
  /** The nodes that believe they lead, and the subset that is running. */
  const [leading, acting] = [new Set(), new Set()];
  for (const { at, life, leads, node, token } of trace.changes) {
    const led = leading.has(node);
    const acted = acting.has(node);
    leading[leads && life !== 'down' ? 'add' : 'delete'](node);
    acting[leads && life === 'runs' ? 'add' : 'delete'](node);
    const splitSuffix = !acted && acting.has(node) && acting.size > 1 ? '. Two lead!' : '';
    const tokenSuffix = token == null || !isFenced ? '' : `, with token ${token}`;
    const name = `Node ${node + 1}`;
    if (led && !leading.has(node)) lines.push({ at, text: endedText(node), kind: '' });
    else if (!led && leading.has(node)) lines.push({ at, text: `${name} leads${tokenSuffix}${splitSuffix}`, kind: splitSuffix && 'bad' });
    else if (splitSuffix) lines.push({ at, text: `${name} still leads${splitSuffix}`, kind: 'bad' });
  }
  // A stale leader keeps writing: log only the first of consecutive writes with the same outcome.
  /** @type {Map<number, WriteOutcome>} */
  const last = new Map();
  for (const { at, arrived, node, verdict } of trace.writes) {
    if (last.get(node) === verdict) continue;
    last.set(node, verdict);
    if (verdict === 'kept') continue;
    const text = verdict === 'refused'
      ? `The fence refuses an old write of node ${node + 1}`
      : `Node ${node + 1} overwrites the work of a later leader`;
    // A resumed node sends its pending write before it notices that it no longer leads.
    const end = lines.findIndex((line) => line.at === at && line.text === endedText(node));
    lines.splice(end < 0 ? lines.length : end, 0, { at, text, kind: 'bad', arrived });
  }
  return lines.sort((a, b) => a.at - b.at);
}

/** @param {number} node */
const endedText = (node) => `Node ${node + 1} leads no more`;

/** @param {string} action */
function describeAction(action) {
  const [kind, target = '', amount] = action.split('.');
  const nodes = target.includes('-') ? `Nodes ${target.replaceAll('-', ', ')} are` : `Node ${target} is`;
  switch (kind) {
    case 'kill': return `Node ${target} loses its power`;
    case 'start': return `Node ${target} starts`;
    case 'leave': return `Node ${target} is stopped in order`;
    case 'pause': return `Node ${target} stands still`;
    case 'wake': return `Node ${target} goes on`;
    case 'cut': return `${nodes} cut off from the others`;
    case 'mute': return `Nobody hears node ${target}`;
    case 'heal': return 'The network is whole';
    case 'slow': return `The network of node ${target} is ${amount} ms slower`;
    case 'skew': return `The clock of node ${target} runs at ${amount} %`;
    case 'lose': return `${target} % of the messages are lost`;
    default: return action;
  }
}
