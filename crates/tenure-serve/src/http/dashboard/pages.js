// @ts-check
// The pages of elections, nodes and operators.

import { CONDITIONS, commandLine, condition, inTrouble, missing, model } from './model.js';
import { clock, fact, gantt, gapBefore, lease, link, longestGap, make, matrix, past, since, span, steps, table, windowFor } from './pictures.js';
import { runCells, runsSection, workState } from './work.js';

/** @typedef {import('./model.js').Election} Election */
/** @typedef {import('./pictures.js').Piece} Piece */
/** @typedef {'transfer' | 'pause' | 'resume' | 'evict'} Word */
/** What pages ask for. @typedef {{learn: (name: string) => void, loadRuns: (name: string) => void, ask: (word: Word, name: string) => void, draw: () => void}} Wishes */

/** Elections whose past is drawn in the list; each takes a question. */
const DRAWN = 60;
/** Runs of a job that the list shows. */
const RUNS_IN_LIST = 12;

/** How the last tenure of an election without candidates ended. Only a bad end has a colour. @param {Election} election */
function lastEnd(election) {
  const last = model.details.get(election.election)?.detail?.history?.slice(-1)[0];
  if (!last?.ended) return null;
  const isBad = last.reason === 'died' || last.reason === 'expired';
  return [': ', make('span', { class: isBad ? 'bad' : null }, isBad ? `${last.id} ${last.reason}` : 'ended'), ' ', since(last.ended), ' ago'];
}

/** @param {Election} election */
function leaderOf(election) {
  // The banner says why, once for all rows.
  if (election.view === 'unknown') return make('span', { class: 'quiet' }, '? not known');
  const { leader, candidates } = election;
  if (!leader && candidates) return make('span', { class: 'bad' }, `✕ no leader, ${candidates} ${candidates === 1 ? 'waits' : 'wait'}`);
  const lastRun = model.jobs.get(election.election)?.last_run;
  if (!leader && lastRun) return make('span', { class: 'quiet' }, `○ ran on ${lastRun.host} `, since(lastRun.started), ' ago');
  if (!leader) return make('span', { class: 'quiet' }, model.services.has(election.election) ? '○ no leader' : ['○ idle', lastEnd(election)].flat());
  const value = leader.value && leader.value !== leader.id ? leader.value : null;
  return make('span', { title: value ? `${leader.id}: ${value}` : leader.id }, make('span', { class: 'dot' }, '●'), ` ${leader.id}`, value && make('span', { class: 'value' }, ` ${value}`));
}

const paused = () => make('span', { class: 'bad' }, '❚❚ paused');

/** @param {string | number} value @param {boolean} isIll */
const figure = (value, isIll) => make('span', { class: model.isClusterOld ? 'quiet' : isIll ? 'bad' : null }, value);

/** @param {import('./model.js').Cluster} cluster */
function votes(cluster) {
  const spare = cluster.may_fail;
  if (spare == null) return [];
  return [fact('Voters heard', figure(`${cluster.voters_heard} of ${cluster.voters}`, missing(cluster).length > 0)),
    fact('Can still lose', figure(spare < 0 ? 'no quorum' : `${spare} ${spare === 1 ? 'voter' : 'voters'}`, spare < 1 && cluster.voters > 1))];
}

/**
 * What is ill in the cluster as a whole, and the next step.
 *
 * @returns {{kind: 'old' | 'alarm' | 'warning', what: string, next: Piece[]} | null}
 */
export function banner() {
  if (model.lostAt != null) return { kind: 'old', what: '○ The server does not answer.', next: [`This page shows the state of ${new Date(model.lostAt).toLocaleTimeString()}, and keeps trying.`] };
  const cluster = model.isClusterOld ? null : model.cluster;
  const gone = cluster ? missing(cluster) : [];
  const [who, them] = [`${cluster?.node} does not hear ${gone.map((node) => node.node).join(', ')}`, gone.map((node) => `${node.node} (${node.addr})`).join(', ')];
  const spare = cluster?.may_fail ?? Infinity;
  const mend = `Start ${them}, or check the network.`;
  if (spare < 0) return { kind: 'alarm', what: `✕ No quorum: node ${who}.`, next: [`${mend} If they are gone for good: `, make('code', {}, 'tenure cluster recover --help')] };
  if ([...model.elections.values()].some((election) => election.view === 'unknown')) {
    return { kind: 'alarm', what: `✕ ${model.onlyLeases ? 'The store does not answer' : 'No quorum answers'}, so this page cannot say who leads.`, next: ['To find out why: ', make('code', {}, model.onlyLeases ? 'tenure doctor --url URL' : commandLine('tenure cluster status'))] };
  }
  const risk = spare === 0 ? 'One more failure, and no quorum is left.' : '';
  if (gone.length) return { kind: 'warning', what: `▲ Node ${who}. ${risk}`, next: [mend] };
  return risk && cluster?.voters === 2 ? { kind: 'warning', what: `▲ ${risk}`, next: ['Add a third node: ', make('code', {}, 'tenure cluster add --help')] } : null;
}

/** How it is, in a few numbers. @param {Election[]} all */
function summary(all) {
  const count = (/** @type {(election: Election) => any} */ is) => all.filter(is).length;
  const [leaderless, idle] = [count((it) => it.view === 'vacant' && it.candidates), count((it) => condition(it) === 'idle')];
  const cluster = model.cluster;
  const failing = count((election) => condition(election) === 'failing');
  return make('dl', {},
    failing > 0 && fact('Work failing', make('span', { class: 'bad' }, failing)),
    leaderless > 0 && fact('Waiting for a leader', make('span', { class: 'bad' }, leaderless)),
    fact('With a leader', count((it) => it.view === 'unknown') ? make('span', { class: 'quiet' }, 'not known') : count((it) => it.leader)),
    idle > 0 && fact('Idle', make('span', { class: 'quiet' }, idle)),
    cluster && votes(cluster),
    cluster && fact('Processes', figure(cluster.sessions, false)));
}

/**
 * The partitions, seats and count of one `tenure run --partitions`.
 *
 * @typedef {{name: string, partitions: Election[], count: Election | undefined}} Family
 */

/** Replaces the healthy members of each family with one entry. @param {Election[]} elections @returns {(Election | Family)[]} */
function grouped(elections) {
  /** @type {Map<string, Family>} */
  const families = new Map();
  for (const { election } of elections) {
    const name = election.match(/^(.+)\/seat\/\d+$/)?.[1];
    if (name) families.set(name, { name, partitions: [], count: model.elections.get(`${name}/count`) });
  }
  const listed = new Set();
  return elections.flatMap((/** @type {Election} */ election) => {
    const [, name, member] = election.election.match(/^(.+?)\/(seat\/\d+|count|\d+)$/) ?? [];
    const family = families.get(name);
    if (family && /^\d/.test(member)) family.partitions.push(election);
    if (!family || inTrouble(election)) return /** @type {(Election | Family)[]} */ ([election]);
    if (listed.has(family)) return [];
    listed.add(family);
    return [family];
  });
}

/** @param {Election[]} elections */
const detailsOf = (elections) => elections.flatMap((election) => {
  const detail = model.details.get(election.election)?.detail;
  return detail?.history ? [detail] : [];
});

/** The partitions of a family, and how many of them lack a leader although it is running. @param {Family} family */
function coverage({ partitions, count }) {
  const total = Number.parseInt(count?.leader?.value ?? '', 10) || partitions.length;
  const led = partitions.filter((partition) => partition.leader).length;
  return { total, led, isIll: Boolean(count?.leader) && led < total };
}

/** @param {Family} family @param {number} begin @param {() => void} draw */
function familyRow(family, begin, draw) {
  const { total, led, isIll } = coverage(family);
  const leaders = [...new Set(family.partitions.flatMap((partition) => partition.leader?.id ?? []))].sort();
  const expand = (/** @type {Event} */ event) => {
    event.preventDefault();
    model.filter = `${family.name}/`;
    /** @type {HTMLInputElement} */ (document.getElementById('filter')).value = model.filter;
    draw();
  };
  return { kind: isIll ? 'ill' : led ? undefined : 'quiet', cells: [
    make('a', { href: '#/', title: 'Show each partition', onclick: expand }, `${family.name}/…`),
    led ? make('span', { title: leaders.join(', ') }, make('span', { class: 'dot' }, '●'), ` ${leaders.join(', ')}`) : make('span', { class: 'quiet' }, '○ idle'),
    make('span', { class: isIll ? 'bad' : 'quiet' }, `${led} of ${total} partitions led`),
    '–', '–', '–', '–', null, longestGap(detailsOf(family.partitions), begin),
  ] };
}

/** @param {Election} election @param {{begin: number, name: string}} window */
function electionRow(election, window) {
  const name = election.election;
  const details = detailsOf([election]);
  const state = condition(election);
  const isQuiet = state === 'idle' || state === 'unknown';
  const isFresh = Date.now() - (election.told ?? 0) < 1000;
  const isKnown = election.view !== 'unknown';
  return { kind: isQuiet ? 'quiet' : state !== 'led' ? 'ill' : isFresh ? 'fresh' : undefined, cells: [
    make('a', { href: link(name), title: name }, name),
    make('span', {}, election.paused && [paused(), ' '], leaderOf(election)),
    isKnown && workState(name) || '–',
    election.leader?.token ?? '–',
    election.leader ? since(election.leader.since) : '–',
    lease(election),
    election.candidates && !isQuiet ? Math.max(0, election.candidates - (election.leader ? 1 : 0)) : '–',
    model.jobs.has(name) ? runCells(name, RUNS_IN_LIST) : details[0] && past(details[0], window),
    longestGap(details, window.begin),
  ] };
}

/** @param {Wishes} wishes */
export function electionsPage({ learn, loadRuns, draw }) {
  const place = (/** @type {Election} */ election) => CONDITIONS.indexOf(condition(election));
  const all = [...model.elections.values()].sort((a, b) => place(a) - place(b) || (a.election < b.election ? -1 : 1));
  const matching = all.filter((election) => election.election.includes(model.filter));
  const isIll = (/** @type {Election | Family} */ entry) => ('partitions' in entry ? coverage(entry).isIll : inTrouble(entry));
  const entries = model.filter ? matching : grouped(matching);
  const found = [...entries.filter(isIll), ...entries.filter((entry) => !model.onlyTrouble && !isIll(entry))];
  const shown = found.slice(0, model.rows);
  const drawn = shown.flatMap((entry) => ('partitions' in entry ? entry.partitions : [entry])).slice(0, DRAWN);
  for (const { election } of drawn) {
    learn(election);
    loadRuns(election);
  }
  const window = windowFor(detailsOf(drawn.filter(({ election }) => !model.jobs.has(election))));
  const rows = shown.map((entry) => ('partitions' in entry ? familyRow(entry, window.begin, draw) : electionRow(entry, window)));
  const search = make('input', { type: 'search', id: 'filter', placeholder: 'Filter by name ( / )', 'aria-label': 'Filter by name', 'aria-keyshortcuts': '/', value: model.filter,
    oninput: (/** @type {any} */ event) => { model.filter = event.target.value; draw(); } });
  const trouble = make('input', { type: 'checkbox', checked: model.onlyTrouble, onchange: (/** @type {any} */ event) => { model.onlyTrouble = event.target.checked; draw(); } });
  /** @type {[string, string][]} */
  const heads = [['Election', 'name'], ['Leader', 'name'], ['Work', 'short'], ['Token', 'short'], ['For', 'short'], ['Lease', 'short'], ['Waiting', 'short'], [window.name, 'wide'], ['Longest gap', 'short']];
  const more = found.length > shown.length && make('p', {}, make('button', { onclick: () => { model.rows += 200; draw(); } }, `Show more: ${found.length - shown.length} are left`));
  const none = all.length ? 'No election matches.' : ['No elections yet. This starts one: ', make('code', {}, commandLine('tenure campaign NAME'))];
  return [make('h1', {}, 'Elections'), summary(all),
    make('div', { class: 'tools' }, search, make('label', {}, trouble, ' only those in trouble'),
      make('span', { class: 'quiet' }, (model.filter || model.onlyTrouble) && `${found.length} of ${all.length}`)),
    rows.length ? table(heads, rows, 'elections') : make('p', { class: 'quiet' }, none), more];
}

/** @param {string} name @param {Wishes} wishes */
export function electionPage(name, { learn, loadRuns, ask }) {
  learn(name);
  loadRuns(name);
  const known = model.details.get(name);
  const title = make('h1', {}, name);
  if (!known?.detail) return [title, make('p', { class: 'quiet' }, known?.missing ?? 'Asking …')];
  const detail = { ...known.detail, ...model.elections.get(name), gap_ms: known.detail.gap_ms, idle_ms: known.detail.idle_ms };
  const work = detail.view !== 'unknown' && workState(name);
  const facts = make('dl', {},
    work && fact('Work', work),
    fact('Leader', leaderOf(detail)), fact('Token', String(detail.leader?.token ?? '–')),
    fact('For', detail.leader ? since(detail.leader.since) : '–'), fact('Lease', lease(detail)),
    detail.paused && fact('Paused', make('span', { class: 'bad' }, '❚❚ elects no new leader')),
    detail.handover && fact('Asked', `to hand over${detail.handover.to ? ` to ${detail.handover.to}` : ''}`),
    detail.revoked && fact('Evicted', 'the successor waits until this leader has stopped'));
  if (!detail.history) return [title, facts, runsSection(name), make('p', { class: 'quiet' }, 'This store does not report who waits or who led before.')];
  const waiting = detail.waiting.filter((candidate) => candidate.id !== detail.leader?.id);
  const act = (/** @type {Word} */ word, /** @type {string} */ text) => make('button', { onclick: () => ask(word, name) }, text);
  const former = [...detail.history].reverse().map((tenure) => ({ cells: [
    tenure.id, tenure.token, clock(tenure.started),
    span(Date.parse(tenure.led_until ?? tenure.ended ?? '') - Date.parse(tenure.started)) + (tenure.unknown_ms ? `, then ${span(tenure.unknown_ms)} unknown` : ''),
    tenure.reason, gapBefore(tenure),
  ] }));
  const row = (/** @type {import('./model.js').Waiting} */ candidate) => ({ cells: [
    candidate.id, candidate.value === candidate.id ? '' : candidate.value, candidate.priority, candidate.rank, candidate.eligible ? 'may lead' : make('span', { class: 'bad' }, 'may not lead now'),
  ] });
  return [title, facts,
    make('div', { class: 'tools' }, detail.leader && !detail.paused && waiting.length > 0 && act('transfer', 'Hand over …'),
      detail.paused ? act('resume', 'Resume …') : act('pause', 'Pause …'), detail.leader && act('evict', 'Evict the leader …')),
    runsSection(name), gantt(detail), steps(detail),
    make('h2', {}, 'Who waits'),
    waiting.length ? table([['Candidate', 'name'], ['Value', 'name'], ['Priority', 'short'], ['Rank', 'short'], ['', 'short']], waiting.map(row))
      : make('p', { class: 'quiet' }, detail.leader ? 'No other candidate: if the leader fails, the election stays without one.' : 'No candidate contends.'),
    detail.banned.length > 0 && make('p', {}, `Banned: ${detail.banned.join(', ')}`),
    make('h2', {}, 'Former leaders'),
    former.length ? table([['Leader', 'name'], ['Token', 'short'], ['From', 'short'], ['For', 'short'], ['Ended', 'short'], ['Gap before', 'short']], former)
      : make('p', { class: 'quiet' }, detail.leader ? 'This is the first tenure.' : 'No candidate has led yet.')];
}

export function nodesPage() {
  const cluster = model.cluster;
  if (!cluster) return [make('h1', {}, 'Nodes'), make('p', { class: 'quiet' }, 'Asking …')];
  const hearsVoters = cluster.voters_heard != null;
  const rows = cluster.members.map((node) => {
    // Voters hear each other. A node without a vote hears one of them, and only that one hears it.
    const isMissed = hearsVoters && (node.role === 'voter' || node.role === 'learner' && cluster.node === cluster.quorum_leader);
    const heard = node.reachable ? make('span', { class: 'quiet' }, '● heard') : isMissed ? make('span', { class: 'bad' }, '✕ not heard') : '–';
    const role = node.node === cluster.quorum_leader ? 'voter, leads the quorum' : node.role;
    return { kind: isMissed && !node.reachable ? 'ill' : undefined, cells: [node.node, role, node.node === cluster.node ? make('span', { class: 'quiet' }, '● this node') : heard, node.addr, node.zone ?? '–'] };
  });
  return [make('h1', {}, 'Nodes'),
    make('dl', {}, votes(cluster), fact('Quorum leader', cluster.quorum_leader ?? make('span', { class: 'bad' }, 'none')), fact('Term', String(cluster.term)),
      fact('Last contact with quorum', cluster.contact_age_ms == null ? 'never' : `${span(Math.ceil(cluster.contact_age_ms / 100) * 100)} ago`)),
    table([['Node', 'name'], ['Role', 'short'], ['Heard', 'short'], ['Address', 'name'], ['Zone', 'short']], rows),
    matrix(cluster.members.filter((node) => node.role === 'voter'))];
}

/** @type {Record<string, string>} */
export const DONE = { paused: 'paused', resumed: 'resumed', revoked: 'evicted the leader', handover_asked: 'asked the leader to hand over', handover_cancelled: 'let the leader stay', ban_lifted: 'a ban ended' };

export function operatorsPage() {
  const { since: begin, done } = model.operators;
  const rows = done.map((event) => ({ cells: [
    clock(event.at), make('a', { href: link(event.election) }, event.election), DONE[event.event ?? ''], event.to ?? event.candidate ?? '', event.token ?? '',
  ] }));
  const from = begin && make('p', { class: 'quiet' }, 'This list begins at ', clock(begin), ', when the server started.');
  return [make('h1', {}, 'What operators did'),
    rows.length ? table([['When', 'short'], ['Election', 'name'], ['What', 'short'], ['Whom', 'name'], ['Token', 'short']], rows) : make('p', {}, 'No operator has changed anything.'), from];
}
