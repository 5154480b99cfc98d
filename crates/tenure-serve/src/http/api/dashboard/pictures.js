// @ts-check
// UI components. Server data is always inserted as text, never as markup.

import { lastKnownLeader, leaseOf } from './model.js';

/** @typedef {import('./model.js').PastTenure} PastTenure */
/** @typedef {import('./model.js').Detail} Detail */
/** `bound` is set if the real length is not `to - from`. @typedef {PastTenure & {from: number, to: number, failover: number, gap: number, bound?: 'at least' | 'at most' | 'unknown'}} Tenure */
/** @typedef {Node | string | number | false | null | undefined} Child */

const DAY = 24 * 3600 * 1000;
/** Shorter failovers are not highlighted. */
const MIN_HIGHLIGHTED_FAILOVER_MS = 1000;
/** Time ranges available for the list's timelines. @type {[number, string][]} */
const WINDOWS = [[60_000, 'minute'], [300_000, '5 minutes'], [900_000, '15 minutes'], [3_600_000, 'hour'], [DAY / 4, '6 hours'], [DAY, '24 hours']];
const SVG_TAGS = new Set(['svg', 'rect', 'title']);

/**
 * Creates an element with attributes and children (elements or text).
 *
 * @param {string} tag
 * @param {Record<string, any>} [attributes]
 * @param {(Child | Child[])[]} children
 * @returns {HTMLElement}
 */
export function el(tag, attributes = {}, ...children) {
  const element = /** @type {HTMLElement} */ (SVG_TAGS.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag));
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith('on')) element.addEventListener(name.slice(2), value);
    else if (value !== false && value != null) element.setAttribute(name, value === true ? '' : String(value));
  }
  for (const child of children.flat()) {
    if (child != null && child !== false) element.append(typeof child === 'number' ? String(child) : child);
  }
  return element;
}

/** @param {string} election */
export const electionUrl = (election) => `#/election/${encodeURIComponent(election)}`;

/** A labelled statistic. @param {string} name @param {(Child | Child[])[]} value */
export const stat = (name, ...value) => el('div', {}, el('dt', {}, name), el('dd', {}, ...value));

/** `85 ms`, `3.9 s`, `4m 12s`, `3d 4h`. @param {number | null | undefined} ms */
export function formatDuration(ms) {
  if (ms == null) return '–';
  if (ms < 1000) return `${Math.round(ms)} ms`;
  const s = ms / 1000;
  if (s < 60) return `${s < 10 ? s.toFixed(1) : Math.floor(s)} s`;
  const pair = (/** @type {number} */ major, /** @type {string} */ a, /** @type {number} */ minor, /** @type {string} */ b) =>
    `${Math.floor(s / major)}${a} ${Math.floor((s % major) / minor)}${b}`;
  if (s < 3600) return pair(60, 'm', 1, 's');
  return s < 86400 ? pair(3600, 'h', 60, 'm') : pair(86400, 'd', 3600, 'h');
}

/** The time elapsed since `at`, updated every second. @param {string} at */
export const elapsed = (at) => el('span', { 'data-since': at, title: at }, formatDuration(Math.max(0, Date.now() - Date.parse(at))));

/** A timestamp, with the date if it is more than 12 hours old. @param {string} at */
export function timestamp(at) {
  const date = new Date(at);
  const text = Date.now() - date.getTime() < DAY / 2 ? date.toLocaleTimeString() : date.toLocaleString();
  return el('time', { datetime: at, title: at }, text);
}

/** Whether the leader renews in time. @param {import('./model.js').Election} election */
export function leaseStatus(election) {
  if (!election.leader) return '–';
  const [reported, ttl] = [leaseOf(election), formatDuration(election.leader.ttl_ms)];
  if (reported?.low) return el('span', { class: 'bad' }, `▲ late: down to ${formatDuration(reported.low.left)} of ${ttl}`);
  return el('span', { class: 'quiet', title: `Lease TTL ${ttl}` }, reported ? 'renewed in time' : ttl);
}

/**
 * A table whose cells show their column header on narrow screens.
 *
 * @param {(string | [string, string])[]} headers each with an optional CSS class for its column
 * @param {{cells: (Child | Child[])[], kind?: string}[]} rows
 * @param {string} [kind]
 */
export function table(headers, rows, kind) {
  const columns = headers.map((header) => (typeof header === 'string' ? [header, null] : header));
  const cells = (/** @type {(Child | Child[])[]} */ values) => values.map((cell, index) => {
    const isEmpty = cell === '' || cell === '–' || cell == null || cell === false;
    const title = columns[index][1] === 'name' && typeof cell === 'string' ? cell : null;
    return el('td', { title, 'data-head': columns[index][0], class: [columns[index][1], isEmpty && 'empty'].filter(Boolean).join(' ') || null }, cell);
  });
  return el('table', { class: kind },
    el('thead', {}, el('tr', {}, columns.map(([header, name]) => el('th', { scope: 'col', class: name }, header)))),
    el('tbody', {}, rows.map((row) => el('tr', { class: row.kind }, cells(row.cells)))));
}

/**
 * Tenures with their start, end and following failover. A failover starts at the previous leader's last
 * sign of life. A gap in which no candidate was ready is not a failover, unless a fault caused it.
 *
 * @param {Detail} detail
 * @returns {Tenure[]}
 */
function tenuresOf(detail) {
  const last = lastKnownLeader(detail);
  const leader = detail.leader ?? (detail.history.some(({ token }) => token === last?.token) ? null : last);
  const outage = last && { led_until: last.seen, unknown_ms: Math.max(1, Date.now() - Date.parse(last.seen)) };
  /** @type {PastTenure[]} */
  const current = leader ? [{ id: leader.id, token: leader.token, started: leader.since, ended: null, reason: null, gap_ms: detail.gap_ms, gap_cause: detail.gap_cause, idle_ms: detail.idle_ms, ...outage }] : [];
  const all = [...detail.history, ...current];
  return all.map((tenure, index) => {
    const from = Date.parse(tenure.started);
    const next = all[index + 1];
    // An external store does not know when a leader was lost: at the latest, when the next one began.
    if (tenure.reason && !tenure.ended) return { ...tenure, from, to: Math.max(from, next ? Date.parse(next.started) : Date.now()), unknown_ms: 0, gap: 0, failover: 0, bound: next ? 'at most' : 'unknown' };
    const end = tenure.led_until ?? tenure.ended;
    const to = end ? Date.parse(end) : Date.now();
    const unknown = tenure.unknown_ms ?? 0;
    const gap = Math.max(next?.gap_ms ?? 0, unknown);
    return { ...tenure, from, to: Math.max(from, to), gap, failover: next?.idle_ms === 0 || next?.gap_cause ? gap - unknown : 0, bound: unknown ? 'at least' : undefined };
  });
}

/** The total length of these tenures since `begin`, as far as it is known. @param {Tenure[]} tenures @param {number} [begin] */
function totalLength(tenures, begin = 0) {
  const total = tenures.reduce((sum, tenure) => sum + Math.max(0, tenure.to - Math.max(begin, tenure.from)), 0);
  const bounds = [...new Set(tenures.flatMap((tenure) => tenure.bound ?? []))];
  return bounds.length > 1 || bounds.includes('unknown') || bounds.length && !total ? 'unknown' : [...bounds, formatDuration(total)].join(' ');
}

/** Why a tenure ended, in the words of `tenure history`. @param {PastTenure} tenure */
export const ending = ({ reason, cause }) => {
  if (cause === 'vanished') return cause; // It was the agent that resigned, which would be taken for a deploy.
  return cause ? `${reason} (${cause.replaceAll('_', ' ')})` : reason;
};

/** How long a past tenure lasted. An external store does not know when a leader died. @param {PastTenure} tenure */
export function lengthOf({ started, ended, led_until: ledUntil, unknown_ms: unknown }) {
  if (!ended) return unknown ? `at most ${formatDuration(unknown)}` : 'unknown';
  return formatDuration(Date.parse(ledUntil ?? ended) - Date.parse(started)) + (unknown ? `, then ${formatDuration(unknown)} unknown` : '');
}

/** The gap or idle time before a tenure. @param {PastTenure} tenure */
export const gapBefore = ({ gap_ms: gap, gap_cause: cause, idle_ms: idle }) => (idle && !cause ? el('span', { class: 'quiet', title: 'No candidate was ready to lead' }, `idle ${formatDuration(idle)}`) : formatDuration(gap));

/**
 * A timeline of bars from `begin` until now.
 *
 * @param {{kind: string, from: number, to: number, title: string}[]} bars
 * @param {number} begin
 * @param {string} label the label for screen readers
 */
function timeline(bars, begin, label) {
  const now = Date.now();
  const toX = (/** @type {number} */ time) => 1000 * Math.min(1, Math.max(0, (time - begin) / Math.max(1, now - begin)));
  const rects = bars.filter((bar) => bar.to >= begin).map(({ kind, from, to, title }) => {
    const width = Math.max(6, toX(to) - toX(from) - (kind === 'gap' || to >= now ? 0 : 4));
    // Shift a bar that has just started to the left, so that it is visible.
    return el('rect', { class: kind, x: Math.min(toX(from), 1000 - width).toFixed(1), y: 0, height: 10, width: width.toFixed(1) }, el('title', {}, title));
  });
  return el('svg', { class: 'strip', viewBox: '0 0 1000 10', preserveAspectRatio: 'none', role: 'img', 'aria-label': label }, rects);
}

/** @param {Tenure} tenure */
const ledBar = (tenure) => ({
  kind: tenure.bound === 'unknown' ? 'unknown' : tenure.bound === 'at most' ? 'uncertain' : 'led',
  from: tenure.from,
  to: tenure.to,
  title: `${tenure.id} led for ${totalLength([tenure]).replace('unknown', 'an unknown time')} with token ${tenure.token}${tenure.reason ? `: ${ending(tenure)}` : ''}`,
});

/** When the gap after a tenure began. @param {Tenure} tenure */
const gapStart = (tenure) => tenure.to + (tenure.unknown_ms ?? 0);

/** @param {Tenure[]} tenures */
const gapBars = (tenures) => tenures.filter((tenure) => tenure.failover >= MIN_HIGHLIGHTED_FAILOVER_MS)
  .map((tenure) => ({ kind: 'gap', from: gapStart(tenure), to: gapStart(tenure) + tenure.failover, title: `${formatDuration(tenure.failover)} without a leader after ${tenure.id} ${ending(tenure)}` }));

/** Bars for periods that no node observed. @param {Tenure[]} tenures */
const unknownBars = (tenures) => tenures.filter((tenure) => tenure.unknown_ms)
  .map((tenure) => ({ kind: 'unknown', from: tenure.to, to: gapStart(tenure), title: `unknown for ${formatDuration(tenure.unknown_ms)}: there is no record of this time` }));

/** The tenures that, including the following gap, extend past `begin`. @param {Detail} detail @param {number} begin */
const tenuresSince = (detail, begin) => tenuresOf(detail).filter((tenure) => tenure.to + tenure.gap >= begin);

/** The shortest time range that covers the history of these elections, at most a day. @param {Detail[]} details */
export function windowFor(details) {
  const first = Math.min(...details.map((detail) => tenuresOf(detail)[0]?.from ?? Infinity));
  const [length, name] = WINDOWS.find(([ms]) => Date.now() - first <= ms) ?? WINDOWS[WINDOWS.length - 1];
  return { begin: Date.now() - length, name: `Last ${name}` };
}

/** The history of an election as one timeline. @param {Detail} detail @param {{begin: number, name: string}} window */
export function historyTimeline(detail, { begin, name }) {
  const tenures = tenuresSince(detail, begin);
  return timeline([...tenures.map(ledBar), ...unknownBars(tenures), ...gapBars(tenures)], begin, `${name}: ${tenures.length} tenures`);
}

/**
 * The longest time without a leader between two tenures. Jobs, locks and other idle elections are free between
 * their runs, so only their failovers count.
 *
 * @param {Detail[]} details
 * @param {number} begin
 */
export function longestGap(details, begin) {
  const gaps = details.flatMap((detail) => {
    if (detail.view === 'unknown') return [Infinity];
    const isContinuous = detail.work ? detail.work.kind === 'service' : detail.leader;
    const tenures = tenuresSince(detail, begin);
    return tenures.flatMap((tenure, index) => {
      // A store does not know when a leader vanished, so the gap after it may be the longest.
      if (!tenure.ended) return tenure.reason && isContinuous ? [Infinity] : [];
      if (tenure.unknown_ms && isContinuous) return [tenure.gap];
      const next = tenures[index + 1];
      return next && (isContinuous || next.idle_ms === 0) ? [tenure.gap] : [];
    });
  });
  if (!gaps.length) return '–';
  const longest = Math.max(...gaps);
  if (longest === Infinity) return 'unknown';
  return longest > 0 ? formatDuration(longest) : '< 1 ms';
}

/** A Gantt chart of the retained history, with one row per candidate, covering at most a day. @param {Detail} detail */
export function gantt(detail) {
  const tenures = tenuresOf(detail);
  if (!tenures.length) return [];
  const begin = Math.max(Date.now() - DAY, tenures[0].from);
  const recent = tenuresSince(detail, begin);
  const rows = [...new Set(recent.map((tenure) => tenure.id))].sort().map((id) => {
    const own = recent.filter((tenure) => tenure.id === id);
    const led = totalLength(own, begin);
    return { cells: /** @type {Child[]} */ ([id, led, timeline(own.map(ledBar), begin, `${id} led ${own.length} times, ${led} in total`)]) };
  });
  for (const [name, bars] of Object.entries({ failovers: gapBars(recent), unknown: unknownBars(recent) })) {
    const total = formatDuration(bars.reduce((sum, bar) => sum + bar.to - bar.from, 0));
    if (bars.length) rows.push({ cells: [el('em', {}, name), total, timeline(bars, begin, `${name}: ${total} in total`)] });
  }
  const [now, time] = [Date.now(), (/** @type {number} */ at) => new Date(at).toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', second: now - begin < 600_000 ? '2-digit' : undefined })];
  const axis = el('div', { class: 'axis', 'aria-hidden': 'true' }, [0, 1, 2, 3].map((part) => el('span', {}, time(begin + part * (now - begin) / 4))), el('span', {}, 'now'));
  rows.push({ cells: ['', '', axis] });
  return [el('h2', {}, `Leaders in the last ${now - begin < DAY - 1000 ? formatDuration(now - begin) : '24 hours'}`), table([['Candidate', 'name'], ['In total', 'short'], ['', 'wide']], rows, 'gantt')];
}

/** @type {['noticed_ms' | 'quorum_led_ms' | 'granted_ms' | 'told_ms', string][]} */
const STEPS = [['noticed_ms', 'Failure detected'], ['quorum_led_ms', 'New quorum leader'], ['granted_ms', 'Granted'], ['told_ms', 'New leader notified']];

/** A breakdown of the latest failovers by step. @param {Detail} detail */
export function failoverSteps(detail) {
  const names = new Map(tenuresOf(detail).filter((tenure) => tenure.idle_ms === 0).map((tenure) => [tenure.token, tenure.id]));
  const timings = detail.timings.filter((timing) => names.has(timing.token)).reverse().slice(0, 10);
  // One scale for all rows, so that their bars can be compared.
  const scale = Math.max(...timings.flatMap((timing) => STEPS.map(([step]) => timing[step] ?? 0))) || 1;
  const rows = timings.map((timing) => {
    let before = 0;
    const bars = STEPS.flatMap(([step, label], index) => {
      const after = timing[step];
      if (after == null) return [];
      const [from, to] = [before, Math.max(before, after)];
      before = to;
      const width = Math.max(2, 1000 * (to - from) / scale);
      return [el('rect', { class: `s${index}`, x: 1000 * from / scale, y: 0, height: 10, width }, el('title', {}, `${label}: after ${formatPrecise(after)}`))];
    });
    const chart = el('svg', { class: 'strip', viewBox: '0 0 1000 10', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, bars);
    return { cells: [names.get(timing.token) ?? '', timing.token, ...STEPS.map(([step]) => formatPrecise(timing[step])), chart] };
  });
  if (!rows.length) return [];
  /** @type {[string, string][]} */
  const headers = [['Leader', 'name'], ['Token', 'short'], ...STEPS.map(([, label], index) => /** @type {[string, string]} */ ([label, `short key s${index}`])), ['', 'wide']];
  return [el('h2', {}, 'Timing of recent failovers'), table(headers, rows, 'steps'),
    el('p', { class: 'quiet' }, 'Measured from the previous leader’s last heartbeat.')];
}

const formatPrecise = (/** @type {number | null} */ ms) => (ms == null ? '–' : ms < 10 ? `${ms.toFixed(1)} ms` : formatDuration(ms));

/** The connectivity matrix, in which a network partition shows as a pattern. @param {import('./model.js').Member[]} voters */
export function connectivityMatrix(voters) {
  if (voters.length < 2) return [];
  const mark = (/** @type {string} */ symbol, /** @type {string} */ text, /** @type {string} */ kind) => el('span', { class: kind, role: 'img', 'aria-label': text, title: text }, symbol);
  const cell = (/** @type {import('./model.js').Member} */ row, /** @type {import('./model.js').Member} */ column) => {
    if (row === column) return '';
    if (!row.hears) return mark('?', `${row.node} has no recent report on ${column.node}`, 'quiet');
    return row.hears.includes(column.node) ? mark('●', `${row.node} can reach ${column.node}`, 'quiet') : mark('✕', `${row.node} cannot reach ${column.node}`, 'bad');
  };
  const rows = voters.map((row) => ({ cells: [row.node, ...voters.map((column) => cell(row, column))] }));
  /** @type {[string, string][]} */
  const headers = [['From', 'name'], ...voters.map((voter) => /** @type {[string, string]} */ ([voter.node, 'mark']))];
  return [el('h2', {}, 'Peer connectivity'), table(headers, rows, 'matrix'), el('p', { class: 'quiet' }, '● reachable   ✕ unreachable   ? no recent report')];
}
