// @ts-check
// The elections, nodes and operators pages.

import { commandLine, detailOf, healthOf, isProblem, lastKnownLeader, leaseOf, unreachableVoters, model } from './model.js';
import { timestamp, stat, gantt, ending, gapBefore, leaseStatus, lengthOf, electionUrl, longestGap, el, connectivityMatrix, historyTimeline, elapsed, formatDuration, failoverSteps, table, windowFor } from './pictures.js';
import { jobStats, runCells, runsSection, workState } from './work.js';

/** @typedef {import('./model.js').Election} Election */
/** @typedef {import('./pictures.js').Child} Child */
/** @typedef {'transfer' | 'pause' | 'resume' | 'evict'} ActionName */
/** Callbacks passed to the pages. @typedef {{loadDetail: (name: string) => void, loadRuns: (name: string) => void, confirmAction: (action: ActionName, name: string) => void, draw: () => void}} PageCallbacks */

/** Maximum number of timelines in the list; each needs a request. */
const MAX_TIMELINES = 60;
/** Number of runs per job in the list. */
const RUNS_IN_LIST = 12;
/** How long PostgreSQL and Redis can list a standby that has died. */
const STANDBY_LIFETIME_MS = 60_000;

/** The order of the list. A late renewal may be `ok`. @type {(string | undefined)[]} */
const SEVERITIES = ['critical', 'unknown', 'warning', 'ok'];

/** A job's tenures include instances that only found the slot taken, and its gaps are no failovers. @param {string} name */
const isJob = (name) => model.jobs.has(name) && healthOf(name)?.kind !== 'service';

/** How the last tenure of an idle election ended. Only failures are coloured. @param {Election} election */
function lastEnd(election) {
  const last = model.details.get(election.election)?.detail?.history?.slice(-1)[0];
  if (!last?.ended) return null;
  const isBad = last.reason === 'died' || last.reason === 'expired';
  return [': ', el('span', { class: isBad ? 'bad' : null }, isBad ? `${last.id} ${last.reason}` : 'ended'), ' ', elapsed(last.ended), ' ago'];
}

/** @param {Election} election */
function leaderOf(election) {
  // The banner gives the reason once for all rows.
  if (election.view === 'unknown') return el('span', { class: 'quiet' }, '? unknown');
  const { leader, candidates } = election;
  if (!leader && candidates) return el('span', { class: 'bad' }, `✕ no leader, ${candidates} waiting`);
  const lastRun = model.jobs.get(election.election)?.last_run;
  if (!leader && lastRun && isJob(election.election)) return el('span', { class: 'quiet', title: `ran on ${lastRun.host}` }, '○ ', elapsed(lastRun.started), ` ago on ${lastRun.host}`);
  if (!leader) return el('span', { class: 'quiet' }, !model.conditions.size || healthOf(election.election)?.kind === 'service' ? '○ no leader' : ['○ idle', lastEnd(election)].flat());
  const value = leader.value && leader.value !== leader.id ? leader.value : null;
  return el('span', { title: `${leader.id}${value ? `: ${value}` : ''}, token ${leader.token}` }, el('span', { class: 'dot' }, '●'), ` ${leader.id}`, value && el('span', { class: 'value' }, ` ${value}`));
}

/** Who led before the outage, and when that was last confirmed. @param {string} name */
function lastKnown(name) {
  const last = lastKnownLeader(detailOf(name));
  return last && el('span', { title: `token ${last.token}` }, last.id, el('span', { class: 'value' }, ' seen ', elapsed(last.seen), ' ago'));
}

const paused = () => el('span', { class: 'bad' }, '❚❚ paused');

/** @param {string | number} value @param {boolean} isUnhealthy */
const clusterValue = (value, isUnhealthy) => el('span', { class: model.isClusterStale ? 'quiet' : isUnhealthy ? 'bad' : null }, value);

/** @param {import('./model.js').Cluster} cluster */
function quorumStats(cluster) {
  const spare = cluster.may_fail;
  if (spare == null) return [];
  return [stat('Voters reachable', clusterValue(`${cluster.voters_heard} of ${cluster.voters}`, unreachableVoters(cluster).length > 0)),
    stat('Failure tolerance', clusterValue(spare < 0 ? 'no quorum' : `${spare} ${spare === 1 ? 'voter' : 'voters'}`, spare < 1 && cluster.voters > 1))];
}

/**
 * The current cluster-wide problem and the suggested next step.
 *
 * @returns {{kind: 'old' | 'alarm' | 'warning', headline: string, next: Child[]} | null}
 */
export function banner() {
  if (model.needsLogin) return { kind: 'old', headline: '○ The access token is no longer valid.', next: ['Log in again: reload this page, and give the new token.'] };
  // An agent that has never reached its store refuses the event stream, although it responds.
  if (model.disconnectedAt != null && !model.storeError) return { kind: 'old', headline: '○ The server is not responding.', next: [`This page shows the state of ${new Date(model.disconnectedAt).toLocaleTimeString()}, and is reconnecting.`] };
  const cluster = model.isClusterStale ? null : model.cluster;
  const unreachable = cluster ? unreachableVoters(cluster) : [];
  const [problem, addresses] = [`${cluster?.node} cannot reach ${unreachable.map((node) => node.node).join(', ')}`, unreachable.map((node) => `${node.node} (${node.addr})`).join(', ')];
  const spare = cluster?.may_fail ?? Infinity;
  const advice = `Start ${addresses}, or check the network.`;
  if (cluster?.faults?.length) {
    const faults = [...cluster.faults, ...(unreachable.length ? [problem] : [])].join(', ');
    const state = spare < 0 ? '✕ The quorum cannot commit in time' : '▲ The quorum is degraded';
    return { kind: spare < 0 ? 'alarm' : 'warning', headline: `${state}: ${faults}.`, next: ['Repair that before you stop a node.'] };
  }
  if (spare < 0) return { kind: 'alarm', headline: `✕ No quorum: node ${problem}.`, next: [`${advice} If they are permanently lost: `, el('code', {}, 'tenure cluster recover --help')] };
  if (model.storeError || [...model.elections.values()].some((election) => election.view === 'unknown')) {
    const isStore = model.onlyLeases || !model.cluster;
    return { kind: 'alarm', headline: `✕ ${isStore ? 'The store is not responding' : 'No quorum is reachable'}, so the leaders are unknown.`, next: [model.storeError ? `${model.storeError}. ` : '', 'To find out why: ', el('code', {}, isStore ? 'tenure doctor --url URL' : commandLine('tenure cluster status'))] };
  }
  const risk = spare === 0 ? 'One more failure will lose the quorum.' : '';
  if (unreachable.length) return { kind: 'warning', headline: `▲ Node ${problem}. ${risk}`, next: [advice] };
  return risk && cluster?.voters === 2 ? { kind: 'warning', headline: `▲ ${risk}`, next: ['Add a third node: ', el('code', {}, 'tenure cluster add --help')] } : null;
}

/** The partitions of a service. @param {string} name */
const partitionsOf = (name) => [...model.elections.values()].filter(({ election }) => healthOf(election)?.service === name && healthOf(election)?.kind !== 'internal');

/** Whether the election, or one of its partitions, has a leader. @param {string} name */
const isLed = (name) => Boolean(healthOf(name)?.partitions?.led || model.elections.get(name)?.leader);

/** An external store keeps the name of forgotten work for the sake of its token. @param {string} name */
const isUnused = (name) => model.onlyLeases && !model.storeError && !isLed(name) && (healthOf(name)?.condition ?? 'idle') === 'idle';

/** @param {string} name */
function needsAttention(name) {
  const election = model.elections.get(name);
  return isProblem(healthOf(name)) || Boolean(election && leaseOf(election)?.low);
}

/** Summary statistics. @param {string[]} names */
function summary(names) {
  const count = (/** @type {(name: string) => any} */ predicate) => names.filter(predicate).length;
  const leaderless = count((name) => healthOf(name)?.condition === 'leaderless');
  const failing = count((name) => healthOf(name)?.severity === 'critical') - leaderless;
  const warnings = count((name) => healthOf(name)?.severity === 'warning');
  const idle = count((name) => healthOf(name)?.severity === 'ok' && !isLed(name));
  const cluster = model.cluster;
  const isKnown = names.length ? [...model.elections.values()].every((election) => election.view !== 'unknown') : model.isEmpty;
  return el('dl', {},
    names.length > 0 && (!model.conditions.size || names.every((name) => healthOf(name)?.condition === 'unknown')) && stat('Work', el('span', { class: 'quiet' }, 'unknown')),
    failing > 0 && stat('Work failing', el('span', { class: 'bad' }, failing)),
    leaderless > 0 && stat('Waiting for a leader', el('span', { class: 'bad' }, leaderless)),
    warnings > 0 && stat('Warnings', el('span', { class: 'bad' }, warnings)),
    stat('With a leader', isKnown ? count(isLed) : el('span', { class: 'quiet' }, 'unknown')),
    idle > 0 && stat('Idle', el('span', { class: 'quiet' }, idle)),
    cluster && quorumStats(cluster),
    cluster && stat('Processes', (cluster.may_fail ?? 0) < 0 ? el('span', { class: 'quiet' }, 'unknown') : clusterValue(cluster.sessions, false)));
}

/** @param {Election[]} elections */
const detailsOf = (elections) => elections.flatMap((election) => {
  const detail = detailOf(election.election);
  return detail?.history ? [detail] : [];
});

/** One row for all partitions of a service. @param {string} name @param {number} begin @param {() => void} draw */
function partitionsRow(name, begin, draw) {
  const partitions = partitionsOf(name);
  const leaders = [...new Set(partitions.flatMap((partition) => partition.leader?.id ?? []))].sort();
  // The service's verdict can arrive before its partitions do. Until then, only the verdict can say that nobody leads.
  const health = healthOf(name);
  const isKnown = partitions.length ? partitions.every((partition) => partition.view !== 'unknown') : health?.severity !== 'unknown' && !health?.partitions?.led;
  const expand = (/** @type {Event} */ event) => {
    event.preventDefault();
    model.filter = `${name}/`;
    /** @type {HTMLInputElement} */ (document.getElementById('filter')).value = model.filter;
    draw();
  };
  return { kind: needsAttention(name) ? 'ill' : leaders.length ? undefined : 'quiet', cells: [
    el('a', { href: '#/', title: 'Show each partition', onclick: expand }, `${name}/…`),
    leaders.length ? el('span', { title: leaders.join(', ') }, el('span', { class: 'dot' }, '●'), ` ${leaders.join(', ')}`) : el('span', { class: 'quiet' }, isKnown ? '○ no leader' : '? unknown'),
    isKnown && workState(name) || '–', '–', '–', '–', null, longestGap(detailsOf(partitions), begin),
  ] };
}

/** @param {Election} election @param {{begin: number, name: string}} window */
function electionRow(election, window) {
  const name = election.election;
  const details = detailsOf([election]);
  const isQuiet = election.view === 'unknown' || !election.leader && !election.candidates && !needsAttention(name);
  const isFresh = Date.now() - (election.changedAt ?? 0) < 1000;
  const isKnown = election.view !== 'unknown';
  const last = lastKnownLeader(detailOf(name));
  return { kind: isQuiet ? 'quiet' : needsAttention(name) ? 'ill' : isFresh ? 'fresh' : undefined, cells: [
    el('a', { href: electionUrl(name), title: name }, name),
    el('span', {}, election.paused && [paused(), ' '], leaderOf(election), last && `, was ${last.id}`),
    isKnown && workState(name) || '–',
    election.leader ? elapsed(election.leader.since) : '–',
    leaseStatus(election),
    election.candidates && !isQuiet ? Math.max(0, election.candidates - (election.leader ? 1 : 0)) : '–',
    model.jobs.has(name) ? runCells(name, RUNS_IN_LIST, window.begin) : details[0] && historyTimeline(details[0], window),
    isJob(name) ? '–' : longestGap(details, window.begin),
  ] };
}

/** @param {PageCallbacks} callbacks */
export function electionsPage({ loadDetail, loadRuns, draw }) {
  const sortKey = (/** @type {string} */ name) => (needsAttention(name) ? SEVERITIES.indexOf(healthOf(name)?.severity) : SEVERITIES.length + Number(!isLed(name)));
  const names = [...new Set([...model.elections.keys(), ...[...model.conditions.keys()].filter((name) => healthOf(name)?.partitions)])];
  names.sort((a, b) => sortKey(a) - sortKey(b) || (a < b ? -1 : 1));
  const all = names.filter((name) => !healthOf(name)?.service && !isUnused(name));
  // A filter also finds single partitions.
  const matching = model.filter ? names.filter((name) => name.includes(model.filter) && healthOf(name)?.kind !== 'internal') : all;
  const found = matching.filter((name) => !model.onlyProblems || needsAttention(name));
  const shown = found.slice(0, model.rows);
  const ownElection = (/** @type {string} */ name) => (healthOf(name)?.partitions ? undefined : model.elections.get(name));
  const withTimeline = shown.flatMap((name) => ownElection(name) ?? partitionsOf(name)).slice(0, MAX_TIMELINES);
  for (const { election } of withTimeline) {
    loadDetail(election);
    loadRuns(election);
  }
  const timelines = detailsOf(withTimeline.filter(({ election }) => !model.jobs.has(election)));
  const window = timelines.length || !model.jobs.size ? windowFor(timelines) : { begin: 0, name: 'Recent runs' };
  const rows = shown.map((name) => {
    const election = ownElection(name);
    return election ? electionRow(election, window) : partitionsRow(name, window.begin, draw);
  });
  const search = el('input', { type: 'search', id: 'filter', placeholder: 'Filter by name ( / )', 'aria-label': 'Filter by name', 'aria-keyshortcuts': '/', value: model.filter,
    oninput: (/** @type {any} */ event) => { model.filter = event.target.value; draw(); } });
  const problemsCheckbox = el('input', { type: 'checkbox', checked: model.onlyProblems, onchange: (/** @type {any} */ event) => { model.onlyProblems = event.target.checked; draw(); } });
  /** @type {[string, string][]} */
  const headers = [['Election', 'name'], ['Leader', 'name'], ['Work', 'work'], ['For', 'short'], ['Lease', 'short'], ['Waiting', 'short'], [window.name, 'wide'], ['Longest gap', 'short']];
  const more = found.length > shown.length && el('p', {}, el('button', { onclick: () => { model.rows += 200; draw(); } }, `Show more: ${found.length - shown.length} remaining`));
  const emptyMessage = all.length ? 'No election matches.' : model.storeError ? 'The elections are unknown.' : names.length && !model.jobsError ? 'No election is in use.' : !model.isEmpty ? 'Loading …' : ['No elections yet. Start one with: ', el('code', {}, commandLine('tenure campaign NAME'))];
  return [el('h1', {}, 'Elections'), summary(all),
    el('div', { class: 'tools' }, search, el('label', {}, problemsCheckbox, ' unhealthy only'),
      el('span', { class: 'quiet' }, (model.filter || model.onlyProblems) && `${found.length} found`)),
    rows.length ? table(headers, rows, 'elections') : el('p', { class: 'quiet' }, emptyMessage), more];
}

/** The entry of a leader that was just lost may date from before its tenure. @param {import('./model.js').Candidate} candidate @param {import('./model.js').Detail} detail */
function eligibility(candidate, { history }) {
  const tenure = history.filter(({ id }) => id === candidate.id).at(-1);
  const mayBeDead = tenure && !tenure.ended && Date.now() - Date.parse(tenure.started) < STANDBY_LIFETIME_MS;
  if (mayBeDead) return el('span', { class: 'quiet' }, '? lost as the leader, and may be down');
  return candidate.eligible ? 'eligible' : el('span', { class: 'bad' }, 'not eligible');
}

/** @param {Election} election */
function noStandbysText({ view, leader, paused: isPaused }) {
  if (view === 'unknown') return 'The standbys are unknown.';
  if (leader) return 'No other candidate: if the leader fails, the election stays without one.';
  return model.onlyLeases && !isPaused ? 'The standbys are unknown while nobody leads.' : 'No candidates.';
}

/** @param {string} name @param {PageCallbacks} callbacks */
export function electionPage(name, { loadDetail, loadRuns, confirmAction }) {
  loadDetail(name);
  loadRuns(name);
  const detail = detailOf(name);
  const title = el('h1', {}, name);
  if (!detail) return [title, el('p', { class: 'quiet' }, model.storeError ? 'The state of this election is unknown.' : model.details.get(name)?.loadError ?? 'Loading …')];
  const isKnown = detail.view !== 'unknown';
  const work = isKnown && workState(name);
  const last = lastKnown(name);
  const job = model.jobs.get(name);
  const isBetweenRuns = isJob(name) && detail.view === 'vacant' && !detail.candidates;
  const facts = el('dl', {},
    work && stat('Work', work), job?.last_run && jobStats(job),
    !isBetweenRuns && stat('Leader', leaderOf(detail)), last && stat('Last known leader', last),
    !isBetweenRuns && isKnown && [stat('Token', String(detail.leader?.token ?? '–')),
      stat('For', detail.leader ? elapsed(detail.leader.since) : '–'), stat('Lease', leaseStatus(detail))],
    detail.paused && stat('Paused', el('span', { class: 'bad' }, '❚❚ no new leader will be elected')),
    detail.handover && stat('Asked', `to hand over${detail.handover.to ? ` to ${detail.handover.to}` : ''}`),
    detail.revoked && stat('Evicted', 'the successor waits until this leader has stopped'));
  if (!isKnown && !job && healthOf(name)?.kind === 'job') return [title, facts, el('p', { class: 'quiet' }, 'The runs are unknown.')];
  if (!detail.history) return [title, facts, runsSection(name), !job && el('p', { class: 'quiet' }, isKnown && !model.storeError ? 'This store reports no standbys or history.' : 'The standbys and the history are unknown.')];
  const waiting = isKnown ? detail.waiting.filter((candidate) => candidate.id !== detail.leader?.id) : [];
  const actionButton = (/** @type {ActionName} */ action, /** @type {string} */ text) => el('button', { onclick: () => confirmAction(action, name) }, text);
  const former = [...detail.history].reverse().map((tenure) => ({ cells: [
    tenure.id, tenure.token, timestamp(tenure.started),
    lengthOf(tenure),
    ending(tenure), gapBefore(tenure),
  ] }));
  const row = (/** @type {import('./model.js').Candidate} */ candidate) => ({ cells: [
    candidate.id, candidate.value === candidate.id ? '' : candidate.value, candidate.priority, candidate.rank, eligibility(candidate, detail),
  ] });
  const head = [title, facts,
    isKnown && el('div', { class: 'tools' }, detail.leader && !detail.paused && waiting.length > 0 && actionButton('transfer', 'Hand over …'),
      detail.paused ? actionButton('resume', 'Resume …') : actionButton('pause', 'Pause …'), detail.leader && actionButton('evict', 'Evict the leader …')),
    runsSection(name)];
  const queue = [el('h2', {}, 'Standbys'),
    waiting.length ? table([['Candidate', 'name'], ['Value', 'name'], ['Priority', 'short'], ['Rank', 'short'], ['', 'short']], waiting.map(row))
      : el('p', { class: 'quiet' }, noStandbysText(detail)),
    model.onlyLeases && waiting.length > 0 && el('p', { class: 'quiet' }, 'On this store, a standby that has died stays listed for about a minute.'),
    detail.banned.length > 0 && el('p', {}, `Banned: ${detail.banned.join(', ')}`)];
  if (isJob(name)) return [...head, waiting.length + detail.banned.length > 0 && queue];
  return [...head, gantt(detail), failoverSteps(detail), queue,
    el('h2', {}, 'Previous leaders'),
    former.length ? table([['Leader', 'name'], ['Token', 'short'], ['From', 'short'], ['For', 'short'], ['Ended', 'short'], ['Gap before', 'short']], former)
      : el('p', { class: 'quiet' }, !isKnown || model.onlyLeases ? 'No earlier tenure is recorded.' : detail.leader ? 'This is the first tenure.' : 'No candidate has led yet.')];
}

export function nodesPage() {
  const cluster = model.cluster;
  if (!cluster) return [el('h1', {}, 'Nodes'), el('p', { class: 'quiet' }, model.onlyLeases ? 'This store has no Tenure nodes.' : model.isClusterStale ? 'The nodes are unknown.' : 'Loading …')];
  const seesVoters = cluster.voters_heard != null;
  const rows = cluster.members.map((node) => {
    // Voters connect to each other. A non-voter connects to one voter, and only that voter sees it.
    const isExpected = seesVoters && (node.role === 'voter' || node.role === 'learner' && cluster.node === cluster.quorum_leader);
    const reachability = node.reachable ? el('span', { class: 'quiet' }, '● reachable') : isExpected ? el('span', { class: 'bad' }, '✕ unreachable') : '–';
    const role = node.node === cluster.quorum_leader ? 'voter, quorum leader' : node.role;
    return { kind: isExpected && !node.reachable ? 'ill' : undefined, cells: [node.node, role, node.node === cluster.node ? el('span', { class: 'quiet' }, '● this node') : reachability, node.addr, node.zone ?? '–'] };
  });
  return [el('h1', {}, 'Nodes'),
    el('dl', {}, quorumStats(cluster), stat('Quorum leader', cluster.quorum_leader ?? el('span', { class: 'bad' }, 'unknown')), stat('Term', String(cluster.term)),
      stat('Last contact with quorum', cluster.contact_age_ms == null ? 'never' : `${formatDuration(Math.ceil(cluster.contact_age_ms / 100) * 100)} ago`)),
    table([['Node', 'name'], ['Role', 'short'], ['Status', 'short'], ['Address', 'name'], ['Zone', 'short']], rows),
    connectivityMatrix(cluster.members.filter((node) => node.role === 'voter'))];
}

/** @type {Record<string, string>} */
export const OPERATOR_EVENT_LABELS = { paused: 'paused', resumed: 'resumed', revoked: 'evicted the leader', handover_asked: 'requested a handover', handover_cancelled: 'cancelled the handover', ban_lifted: 'a ban ended' };

export function operatorsPage() {
  const { since: begin, done } = model.operators;
  const rows = done.map((event) => ({ cells: [
    timestamp(event.at), el('a', { href: electionUrl(event.election) }, event.election), OPERATOR_EVENT_LABELS[event.event ?? ''], event.to ?? event.candidate ?? '', event.token ?? '',
  ] }));
  const from = begin && el('p', { class: 'quiet' }, 'This list begins at ', timestamp(begin), ', when the server started.');
  return [el('h1', {}, 'Operator actions'),
    rows.length ? table([['When', 'short'], ['Election', 'name'], ['What', 'short'], ['Whom', 'name'], ['Token', 'short']], rows) : el('p', {}, begin && !model.onlyLeases ? 'No operator actions yet.' : 'The operator actions are unknown.'), !model.onlyLeases && from];
}
