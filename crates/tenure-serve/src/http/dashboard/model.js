// @ts-check
// What the page knows.

/** @typedef {{id: string, value: string, token: number, ttl_ms: number, since: string}} Leader */
/** @typedef {{id: string, token: number, started: string, ended: string | null, reason: string | null, gap_ms: number | null, idle_ms: number | null, led_until?: string, unknown_ms?: number | null}} Past */
/** @typedef {{id: string, value: string, eligible: boolean, priority: number, rank: number}} Waiting */
/** @typedef {{token: number, gap_ms: number, noticed_ms: number | null, quorum_led_ms: number | null, granted_ms: number, told_ms: number | null}} Timing */
/**
 * An event, or how an election stands: the same words.
 * @typedef {{
 *   event?: string, at: string, election: string, revision: number, view: 'led' | 'vacant' | 'unknown', leader: Leader | null,
 *   previous?: {id: string} | null, reason: string | null, gap_ms?: number | null, candidates: number | null, paused?: boolean | null,
 *   to?: string | null, candidate?: string, token?: number, lease_ms?: number | null, told?: number,
 * }} Election
 */
/**
 * @typedef {Election & {
 *   handover: {to: string | null} | null, revoked: boolean, waiting: Waiting[], banned: string[], gap_ms: number | null, idle_ms: number | null,
 *   history: Past[], timings: Timing[], work: {kind: string} | null,
 * }} Detail
 */
/** @typedef {{node: string, addr: string, role: string, zone: string | null, reachable: boolean, hears: string[] | null}} Member */
/**
 * @typedef {{
 *   cluster: string, certificate_until: string | null, node: string, quorum_leader: string | null, term: number, contact_age_ms: number | null, sessions: number, elections: number,
 *   members: Member[], voters: number, voters_heard: number | null, may_fail: number | null,
 * }} Cluster
 */
/**
 * @typedef {{
 *   slot: string, attempt: number, host: string, token: number, started: string, ended: string | null, duration_ms: number | null,
 *   result: 'running' | 'succeeded' | 'failed' | 'timed_out' | 'lost', exit_code: number | null, signal: number | null,
 * }} Run
 */
/**
 * @typedef {{
 *   election: string, state: 'failed' | 'overdue' | 'running' | 'succeeded' | 'unreadable', problem: boolean, error?: string,
 *   last_run?: Run | null, last_success?: Run | null, expect_every_ms?: number | null, overdue_at?: string | null,
 * }} Job
 */
/** @typedef {{state: string, problem: boolean, restarts?: number, exit_code?: number | null, signal?: number | null}} Service */

export const model = {
  /** Elections by name, as the latest word about each has them. @type {Map<string, Election>} */
  elections: new Map(),
  /** Full answers, and the revision that each belongs to. @type {Map<string, {revision: number, detail?: Detail, missing?: string}>} */
  details: new Map(),
  /** The leases that the quorum leader reported last, each with its latest low. @type {Map<string, {token: number, low: {left: number, at: number} | null}>} */
  leases: new Map(),
  /** Jobs, problems first. Reports of work are no events, so they are polled. @type {Map<string, Job>} */
  jobs: new Map(),
  hasMoreJobs: false,
  /** Why the jobs are not known. @type {string | null} */
  jobsError: 'Loading …',
  /** The runs of the jobs that are drawn, and the last run for which they were loaded. @type {Map<string, {version: string, runs: Run[]}>} */
  runs: new Map(),
  /** @type {Map<string, Service>} */
  services: new Map(),
  /** What operators did, the latest first, and since when that is known. @type {{since: string | null, done: Election[]}} */
  operators: { since: null, done: [] },
  /** @type {Cluster | null} */
  cluster: null,
  /** The latest question about the cluster got no answer. */
  isClusterOld: false,
  /** Since when the server has not been heard. @type {number | null} */
  lostAt: null,
  /** The store behind this port knows who leads, and no more. */
  onlyLeases: false,
  filter: '',
  onlyTrouble: false,
  /** Rows of the list, at most. */
  rows: 200,
};

/** A late renewal stays on the page for so long: the next one would hide it before anybody has read it. */
const LATE_FOR = 10_000;

/** Notes what the quorum leader says of the leases. Holders renew before a third is gone, so less than a third left is late. @param {Election[]} elections */
export function noteLeases(elections) {
  const [before, at] = [model.leases, performance.now()];
  model.leases = new Map();
  for (const { election, leader, lease_ms: left } of elections) {
    if (!leader || left == null) continue;
    const known = before.get(election);
    const low = known?.token === leader.token && known.low && at - known.low.at < LATE_FOR ? known.low : null;
    model.leases.set(election, { token: leader.token, low: left < leader.ttl_ms / 3 ? { left: Math.min(left, low?.left ?? left), at } : low });
  }
}

/** What is known of the present leader's lease. @param {Election} election */
export function leaseOf(election) {
  const lease = model.leases.get(election.election);
  return lease && lease.token === election.leader?.token ? lease : null;
}

/** The conditions of an election, in the order of the list: what is ill comes first, what is over last. */
export const CONDITIONS = /** @type {const} */ (['failing', 'leaderless', 'late', 'paused', 'unknown', 'led', 'idle']);

/** @param {Election} election @returns {typeof CONDITIONS[number]} */
export function condition(election) {
  if (election.view === 'unknown') return election.candidates === 0 ? 'idle' : 'unknown';
  if ((model.jobs.get(election.election) ?? model.services.get(election.election))?.problem) return 'failing';
  if (leaseOf(election)?.low) return 'late';
  if (election.paused) return 'paused';
  if (election.leader) return 'led';
  return election.candidates ? 'leaderless' : 'idle';
}

/** @param {Election} election */
export const inTrouble = (election) => !['led', 'idle'].includes(condition(election));

/** The voters that the answering node does not hear. A node without a vote cannot tell. @param {Cluster} cluster */
export const missing = (cluster) => (cluster.voters_heard == null ? [] : cluster.members.filter((node) => node.role === 'voter' && !node.reachable));

/** As a shell takes it: names may hold anything. @param {string} word */
export const quoted = (word) => (/^[\w@%+=:,./-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`);

/** A command that reaches this cluster and no other, whatever the terminal's environment says. @param {string} command */
export function commandLine(command) {
  const voters = model.cluster?.members.filter((node) => node.role === 'voter' && node.addr).map((node) => node.addr) ?? [];
  return voters.length ? `${command} --url ${quoted(`tenure://${voters.join(',')}?cluster=${model.cluster?.cluster}`)}` : command;
}
