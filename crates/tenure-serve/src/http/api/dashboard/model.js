// @ts-check
// Client-side state of the dashboard.

/** @typedef {{id: string, value: string, token: number, ttl_ms: number, since: string}} Leader */
/** @typedef {{id: string, token: number, started: string, ended: string | null, reason: string | null, gap_ms: number | null, idle_ms: number | null, cause?: string | null, gap_cause?: string | null, led_until?: string, unknown_ms?: number | null}} PastTenure */
/** @typedef {{id: string, value: string, eligible: boolean, priority: number, rank: number}} Candidate */
/** @typedef {{token: number, gap_ms: number, noticed_ms: number | null, quorum_led_ms: number | null, granted_ms: number, told_ms: number | null}} Timing */
/**
 * An event or the current state of an election: both have the same fields.
 * @typedef {{
 *   event?: string, at: string, election: string, revision: number, view: 'led' | 'vacant' | 'unknown', leader: Leader | null,
 *   previous?: {id: string} | null, reason: string | null, gap_ms?: number | null, candidates: number | null, paused?: boolean | null,
 *   to?: string | null, candidate?: string, token?: number, lease_ms?: number | null, changedAt?: number,
 * }} Election
 */
/**
 * @typedef {Election & {
 *   handover: {to: string | null} | null, revoked: boolean, waiting: Candidate[], banned: string[], gap_ms: number | null, gap_cause?: string | null, idle_ms: number | null,
 *   history: PastTenure[], timings: Timing[], work: {kind: string} | null,
 *   last_known_leader?: {id: string, token: number, since: string, seen: string} | null,
 * }} Detail
 */
/** @typedef {{node: string, addr: string, role: string, zone: string | null, reachable: boolean, hears: string[] | null}} Member */
/**
 * @typedef {{
 *   cluster: string, certificate_until: string | null, node: string, quorum_leader: string | null, term: number, contact_age_ms: number | null, sessions: number, elections: number,
 *   members: Member[], voters: number, voters_heard: number | null, may_fail: number | null, faults?: string[],
 * }} Cluster
 */
/**
 * @typedef {{
 *   slot: string, attempt: number, host: string, token: number, started: string, ended: string | null, duration_ms: number | null,
 *   result: 'running' | 'succeeded' | 'failed' | 'timed_out' | 'lost', exit_code: number | null, signal: number | null,
 *   reason: string | null, is_backfill: boolean,
 * }} Run
 */
/**
 * @typedef {{
 *   election: string, state: 'failed' | 'overdue' | 'running' | 'retrying' | 'acknowledged' | 'removed' | 'scheduled' | 'succeeded' | 'unreadable', health: Health, paused?: boolean, error?: string,
 *   last_run?: Run | null, backfill?: Run | null, last_success?: Run | null, expect_every_ms?: number | null, overdue_at?: string | null, has_future_run?: boolean,
 *   retry_at?: string | null, removed_at?: string | null, failed_runs?: number, last_failure_at?: string | null, missed_ticks?: number, gaps?: { first: string, last: string, count: number }[],
 * }} Job
 */
/** @typedef {{state: string, restarts?: number, last_failure?: {id: string, at: string, reason: string} | null, exit_code?: number | null, signal?: number | null}} Service */
/**
 * The server's verdict on an election. The page only shows it.
 * @typedef {{
 *   kind: string, condition: string, label: string, severity: 'ok' | 'warning' | 'unknown' | 'critical', service: string | null,
 *   partitions: {total: number, led: number, healthy: number} | null,
 * }} Health
 */

export const model = {
  /** The latest state of each election, by name. @type {Map<string, Election>} */
  elections: new Map(),
  /** Whether the server has confirmed that there are no elections. The event stream does not say so. */
  isEmpty: false,
  /** Cached details, each with the revision at which it was requested. @type {Map<string, {revision: number, detail?: Detail, loadError?: string}>} */
  details: new Map(),
  /** The leases last reported by the quorum leader, each with its recent minimum. @type {Map<string, {token: number, low: {left: number, at: number} | null}>} */
  leases: new Map(),
  /** Jobs, problems first. Work reports send no events, so they are polled. @type {Map<string, Job>} */
  jobs: new Map(),
  hasMoreJobs: false,
  /** Why the jobs are unavailable. @type {string | null} */
  jobsError: 'Loading …',
  /** The runs of the displayed jobs. `version` identifies the last run at load time. @type {Map<string, {version: string, runs: Run[]}>} */
  runs: new Map(),
  /** The verdict on each election, the worst first, with the state of its service. @type {Map<string, {health: Health, work?: Service}>} */
  conditions: new Map(),
  /** Why the store gives no verdicts. @type {string | null} */
  storeError: null,
  /** Operator actions, newest first, and the time at which the log starts. @type {{since: string | null, done: Election[]}} */
  operators: { since: null, done: [] },
  /** @type {Cluster | null} */
  cluster: null,
  /** Whether the last request for the cluster status failed. */
  isClusterStale: false,
  /** When the connection to the server was lost. @type {number | null} */
  disconnectedAt: null,
  /** Whether the server has refused the page's access token. */
  needsLogin: false,
  /** Whether the store reports only leaders, without candidates or history. */
  onlyLeases: false,
  filter: '',
  onlyProblems: false,
  /** Maximum number of rows in the list. */
  rows: 200,
};

/** How long a late renewal stays visible. Otherwise the next renewal would hide it too soon. */
const LATE_RENEWAL_DISPLAY_MS = 10_000;

/** Records the leases reported by the quorum leader. Holders renew within the first third, so less than a third left is late. @param {Election[]} elections */
export function recordLeases(elections) {
  const [previous, at] = [model.leases, performance.now()];
  model.leases = new Map();
  for (const { election, leader, lease_ms: left } of elections) {
    if (!leader || left == null) continue;
    const cached = previous.get(election);
    const low = cached?.token === leader.token && cached.low && at - cached.low.at < LATE_RENEWAL_DISPLAY_MS ? cached.low : null;
    model.leases.set(election, { token: leader.token, low: left < leader.ttl_ms / 3 ? { left: Math.min(left, low?.left ?? left), at } : low });
  }
}

/** The current leader's lease, if known. @param {Election} election */
export function leaseOf(election) {
  const lease = model.leases.get(election.election);
  return lease && lease.token === election.leader?.token ? lease : null;
}

/** An election's cached details, with its latest state. @param {string} name @returns {Detail | undefined} */
export function detailOf(name) {
  const cached = model.details.get(name)?.detail;
  if (!cached) return undefined;
  const detail = { ...cached, ...model.elections.get(name), gap_ms: cached.gap_ms, idle_ms: cached.idle_ms };
  const [last, previous] = [lastKnownLeader(cached), cached.history?.at(-1)];
  if (!last || !previous?.ended || previous.unknown_ms || cached.gap_ms == null) return detail;
  // A node without a quorum omits the leader, and so counts the failover before it as part of the previous tenure.
  const since = Date.parse(last.since);
  const ledUntil = new Date(Math.max(Date.parse(previous.started), since - cached.gap_ms)).toISOString();
  return { ...detail, idle_ms: since - Date.parse(previous.ended), history: [...cached.history.slice(0, -1), { ...previous, led_until: ledUntil }] };
}

/** Who led before an outage, while it lasts. @param {Detail | undefined} detail */
export const lastKnownLeader = (detail) => (detail?.view === 'unknown' ? detail.last_known_leader : null);

/** Undefined until the next poll, for a new election. @param {string} name */
export const healthOf = (name) => model.conditions.get(name)?.health;

/** An unknown leader does not count: the banner reports that once. @param {Health | undefined} health */
export const isProblem = (health) => health?.severity === 'critical' || health?.severity === 'warning';

/** The voters that the responding node cannot reach. Empty on a non-voter, which cannot tell. @param {Cluster} cluster */
export const unreachableVoters = (cluster) => (cluster.voters_heard == null ? [] : cluster.members.filter((node) => node.role === 'voter' && !node.reachable));

/** Quotes an argument for the shell: names may contain any character. @param {string} arg */
export const shellQuote = (arg) => (/^[\w@%+=:,./-]+$/.test(arg) ? arg : `'${arg.replaceAll("'", "'\\''")}'`);

/** Adds `--url`, so that the command targets this cluster regardless of the environment. @param {string} command */
export function commandLine(command) {
  const voters = model.cluster?.members.filter((node) => node.role === 'voter' && node.addr).map((node) => node.addr) ?? [];
  return voters.length ? `${command} --url ${shellQuote(`tenure://${voters.join(',')}?cluster=${model.cluster?.cluster}`)}` : command;
}
