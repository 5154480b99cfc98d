// @ts-check
// Pieces of the pages. What the server says is put into them as text and never as markup.

import { leaseOf } from './model.js';

/** @typedef {import('./model.js').Past} Past */
/** @typedef {import('./model.js').Detail} Detail */
/** @typedef {Past & {from: number, to: number, failover: number, gap: number}} Tenure */
/** @typedef {Node | string | number | false | null | undefined} Piece */

const DAY = 24 * 3600 * 1000;
/** A shorter failover is no trouble worth a colour. */
const SEEN = 1000;
/** What the list can show of the past. @type {[number, string][]} */
const WINDOWS = [[60_000, 'minute'], [300_000, '5 minutes'], [900_000, '15 minutes'], [3_600_000, 'hour'], [DAY / 4, '6 hours'], [DAY, '24 hours']];
const DRAWN = new Set(['svg', 'rect', 'title']);

/**
 * An element with attributes, and children that are elements or text.
 *
 * @param {string} tag
 * @param {Record<string, any>} [attributes]
 * @param {(Piece | Piece[])[]} children
 * @returns {HTMLElement}
 */
export function make(tag, attributes = {}, ...children) {
  const element = /** @type {HTMLElement} */ (DRAWN.has(tag) ? document.createElementNS('http://www.w3.org/2000/svg', tag) : document.createElement(tag));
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
export const link = (election) => `#/election/${encodeURIComponent(election)}`;

/** A labelled figure. @param {string} name @param {(Piece | Piece[])[]} value */
export const fact = (name, ...value) => make('div', {}, make('dt', {}, name), make('dd', {}, ...value));

/** `85 ms`, `3.9 s`, `4m 12s`, `3d 4h`. @param {number | null | undefined} ms */
export function span(ms) {
  if (ms == null) return '–';
  if (ms < 1000) return `${Math.round(ms)} ms`;
  const s = ms / 1000;
  if (s < 60) return `${s < 10 ? s.toFixed(1) : Math.floor(s)} s`;
  const pair = (/** @type {number} */ big, /** @type {string} */ a, /** @type {number} */ small, /** @type {string} */ b) =>
    `${Math.floor(s / big)}${a} ${Math.floor((s % big) / small)}${b}`;
  if (s < 3600) return pair(60, 'm', 1, 's');
  return s < 86400 ? pair(3600, 'h', 60, 'm') : pair(86400, 'd', 3600, 'h');
}

/** Time since then, which goes on by itself. @param {string} at */
export const since = (at) => make('span', { 'data-since': at, title: at }, span(Math.max(0, Date.now() - Date.parse(at))));

/** A time of the last hours, or with its date. @param {string} at */
export function clock(at) {
  const then = new Date(at);
  const text = Date.now() - then.getTime() < DAY / 2 ? then.toLocaleTimeString() : then.toLocaleString();
  return make('time', { datetime: at, title: at }, text);
}

/** Whether the leader renews in time. @param {import('./model.js').Election} election */
export function lease(election) {
  if (!election.leader) return '–';
  const [known, length] = [leaseOf(election), span(election.leader.ttl_ms)];
  if (known?.low) return make('span', { class: 'bad' }, `▲ late: down to ${span(known.low.left)} of ${length}`);
  return make('span', { class: 'quiet', title: `The lease lasts ${length}` }, known ? 'renewed in time' : length);
}

/**
 * A table, whose cells say on a narrow screen which column they are from.
 *
 * @param {(string | [string, string])[]} heads each with the class of its column, if it has one
 * @param {{cells: (Piece | Piece[])[], kind?: string}[]} rows
 * @param {string} [kind]
 */
export function table(heads, rows, kind) {
  const columns = heads.map((head) => (typeof head === 'string' ? [head, null] : head));
  const cells = (/** @type {(Piece | Piece[])[]} */ all) => all.map((cell, at) => {
    const isEmpty = cell === '' || cell === '–' || cell == null || cell === false;
    const title = columns[at][1] === 'name' && typeof cell === 'string' ? cell : null;
    return make('td', { title, 'data-head': columns[at][0], class: [columns[at][1], isEmpty && 'empty'].filter(Boolean).join(' ') || null }, cell);
  });
  return make('table', { class: kind },
    make('thead', {}, make('tr', {}, columns.map(([head, name]) => make('th', { scope: 'col', class: name }, head)))),
    make('tbody', {}, rows.map((row) => make('tr', { class: row.kind }, cells(row.cells)))));
}

/**
 * Tenures with their beginning and end, and the failover that followed each. A failover begins at the former leader's last
 * sign of life. Where no candidate was ready to follow, there was none.
 *
 * @param {Detail} detail
 * @returns {Tenure[]}
 */
function tenuresOf(detail) {
  const leader = detail.leader;
  /** @type {Past[]} */
  const present = leader ? [{ id: leader.id, token: leader.token, started: leader.since, ended: null, reason: null, gap_ms: detail.gap_ms, idle_ms: detail.idle_ms }] : [];
  const all = [...detail.history, ...present];
  return all.map((tenure, place) => {
    const from = Date.parse(tenure.started);
    const next = all[place + 1];
    const to = tenure.ended ? Date.parse(tenure.led_until ?? tenure.ended) : Date.now();
    const gap = next?.gap_ms ?? 0;
    return { ...tenure, from, to: Math.max(from, to), gap, failover: next?.idle_ms === 0 ? gap : 0 };
  });
}

/** What came before a tenure. @param {Past} tenure */
export const gapBefore = ({ gap_ms: gap, idle_ms: idle }) => (idle ? make('span', { class: 'quiet', title: 'No candidate was ready to lead' }, `idle ${span(idle)}`) : span(gap));

/**
 * Bars in a line, from `begin` until now.
 *
 * @param {{kind: string, from: number, to: number, title: string}[]} bars
 * @param {number} begin
 * @param {string} text what it shows, for people who do not see it
 */
function strip(bars, begin, text) {
  const now = Date.now();
  const at = (/** @type {number} */ time) => 1000 * Math.min(1, Math.max(0, (time - begin) / Math.max(1, now - begin)));
  const seen = bars.filter((bar) => bar.to >= begin).map(({ kind, from, to, title }) => {
    const width = Math.max(6, at(to) - at(from) - (kind === 'gap' || to >= now ? 0 : 4));
    // What has just begun is seen, too.
    return make('rect', { class: kind, x: Math.min(at(from), 1000 - width).toFixed(1), y: 0, height: 10, width: width.toFixed(1) }, make('title', {}, title));
  });
  return make('svg', { class: 'strip', viewBox: '0 0 1000 10', preserveAspectRatio: 'none', role: 'img', 'aria-label': text }, seen);
}

/** @param {Tenure} tenure */
const ledBar = (tenure) => ({
  kind: 'led',
  from: tenure.from,
  to: tenure.to,
  title: `${tenure.id} led for ${span(tenure.to - tenure.from)} with token ${tenure.token}${tenure.reason ? `: ${tenure.reason}` : ''}`,
});

/** When the gap after a tenure began. @param {Tenure} tenure */
const gapStart = (tenure) => tenure.to + (tenure.unknown_ms ?? 0);

/** @param {Tenure[]} tenures */
const gapBars = (tenures) => tenures.filter((tenure) => tenure.failover >= SEEN)
  .map((tenure) => ({ kind: 'gap', from: gapStart(tenure), to: gapStart(tenure) + tenure.failover, title: `the failover took ${span(tenure.failover)}` }));

/** Time that no node witnessed. @param {Tenure[]} tenures */
const unknownBars = (tenures) => tenures.filter((tenure) => tenure.unknown_ms)
  .map((tenure) => ({ kind: 'unknown', from: tenure.to, to: gapStart(tenure), title: `unknown for ${span(tenure.unknown_ms)}: no node witnessed this time` }));

/** The tenures that reach into the time since `begin`, with what followed them. @param {Detail} detail @param {number} begin */
const tenuresSince = (detail, begin) => tenuresOf(detail).filter((tenure) => gapStart(tenure) + tenure.gap >= begin);

/** The shortest stretch of the past that shows all there is of these elections, at most a day. @param {Detail[]} details */
export function windowFor(details) {
  const first = Math.min(...details.map((detail) => tenuresOf(detail)[0]?.from ?? Infinity));
  const [length, name] = WINDOWS.find(([ms]) => Date.now() - first <= ms) ?? WINDOWS[WINDOWS.length - 1];
  return { begin: Date.now() - length, name: `Last ${name}` };
}

/** The past of an election in one line. @param {Detail} detail @param {{begin: number, name: string}} window */
export function past(detail, { begin, name }) {
  const tenures = tenuresSince(detail, begin);
  return strip([...tenures.map(ledBar), ...unknownBars(tenures), ...gapBars(tenures)], begin, `${name}: ${tenures.length} tenures`);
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
    const isContinuous = detail.work ? detail.work.kind === 'service' : detail.leader;
    const tenures = tenuresSince(detail, begin);
    return tenures.flatMap((tenure, index) => {
      if (tenure.unknown_ms) return [Infinity];
      const next = tenures[index + 1];
      return next && (isContinuous || next.idle_ms === 0) ? [tenure.gap] : [];
    });
  });
  if (!gaps.length) return '–';
  const longest = Math.max(...gaps);
  if (longest === Infinity) return 'unknown';
  return longest > 0 ? span(longest) : '< 1 ms';
}

/** Who led when: a line for each candidate, over what is kept, at most a day. @param {Detail} detail */
export function gantt(detail) {
  const tenures = tenuresOf(detail);
  if (!tenures.length) return [];
  const begin = Math.max(Date.now() - DAY, tenures[0].from);
  const late = tenuresSince(detail, begin);
  const rows = [...new Set(late.map((tenure) => tenure.id))].sort().map((id) => {
    const own = late.filter((tenure) => tenure.id === id);
    const led = own.reduce((sum, tenure) => sum + Math.max(0, tenure.to - Math.max(begin, tenure.from)), 0);
    return { cells: /** @type {Piece[]} */ ([id, span(led), strip(own.map(ledBar), begin, `${id} led ${own.length} times, ${span(led)} together`)]) };
  });
  for (const [name, bars] of Object.entries({ failovers: gapBars(late), unknown: unknownBars(late) })) {
    const total = span(bars.reduce((sum, bar) => sum + bar.to - bar.from, 0));
    if (bars.length) rows.push({ cells: [make('em', {}, name), total, strip(bars, begin, `${name}: ${total} in total`)] });
  }
  const [now, time] = [Date.now(), (/** @type {number} */ at) => new Date(at).toLocaleTimeString([], { hour: '2-digit', minute: '2-digit', second: now - begin < 600_000 ? '2-digit' : undefined })];
  const axis = make('div', { class: 'axis', 'aria-hidden': 'true' }, [0, 1, 2, 3].map((part) => make('span', {}, time(begin + part * (now - begin) / 4))), make('span', {}, 'now'));
  rows.push({ cells: ['', '', axis] });
  return [make('h2', {}, `Who led in the last ${now - begin < DAY - 1000 ? span(now - begin) : '24 hours'}`), table([['Candidate', 'name'], ['In total', 'short'], ['', 'wide']], rows, 'gantt')];
}

/** @type {['noticed_ms' | 'quorum_led_ms' | 'granted_ms' | 'told_ms', string][]} */
const STEPS = [['noticed_ms', 'Saw the death'], ['quorum_led_ms', 'New quorum leader'], ['granted_ms', 'Granted'], ['told_ms', 'Told the new leader']];

/** Where the time of the latest failovers went. @param {Detail} detail */
export function steps(detail) {
  const names = new Map(tenuresOf(detail).filter((tenure) => tenure.idle_ms === 0).map((tenure) => [tenure.token, tenure.id]));
  const timings = detail.timings.filter((timing) => names.has(timing.token)).reverse().slice(0, 10);
  // One scale for all rows, so that their bars can be compared.
  const whole = Math.max(...timings.flatMap((timing) => STEPS.map(([step]) => timing[step] ?? 0))) || 1;
  const rows = timings.map((timing) => {
    let before = 0;
    const bars = STEPS.flatMap(([step, word], place) => {
      const after = timing[step];
      if (after == null) return [];
      const [from, to] = [before, Math.max(before, after)];
      before = to;
      const width = Math.max(2, 1000 * (to - from) / whole);
      return [make('rect', { class: `s${place}`, x: 1000 * from / whole, y: 0, height: 10, width }, make('title', {}, `${word}: after ${precise(after)}`))];
    });
    const picture = make('svg', { class: 'strip', viewBox: '0 0 1000 10', preserveAspectRatio: 'none', 'aria-hidden': 'true' }, bars);
    return { cells: [names.get(timing.token) ?? '', timing.token, ...STEPS.map(([step]) => precise(timing[step])), picture] };
  });
  if (!rows.length) return [];
  /** @type {[string, string][]} */
  const heads = [['Leader', 'name'], ['Token', 'short'], ...STEPS.map(([, word], place) => /** @type {[string, string]} */ ([word, `short key s${place}`])), ['', 'wide']];
  return [make('h2', {}, 'Where the time of the latest failovers went'), table(heads, rows, 'steps'),
    make('p', { class: 'quiet' }, 'This node counts from the former leader’s last sign of life.')];
}

const precise = (/** @type {number | null} */ ms) => (ms == null ? '–' : ms < 10 ? `${ms.toFixed(1)} ms` : span(ms));

/** Who hears whom: a cut shows as a pattern. @param {import('./model.js').Member[]} voters */
export function matrix(voters) {
  if (voters.length < 2) return [];
  const mark = (/** @type {string} */ sign, /** @type {string} */ text, /** @type {string} */ kind) => make('span', { class: kind, role: 'img', 'aria-label': text, title: text }, sign);
  const cell = (/** @type {import('./model.js').Member} */ row, /** @type {import('./model.js').Member} */ column) => {
    if (row === column) return '';
    if (!row.hears) return mark('?', `${row.node} has not reported lately whether it hears ${column.node}`, 'quiet');
    return row.hears.includes(column.node) ? mark('●', `${row.node} hears ${column.node}`, 'quiet') : mark('✕', `${row.node} does not hear ${column.node}`, 'bad');
  };
  const rows = voters.map((row) => ({ cells: [row.node, ...voters.map((column) => cell(row, column))] }));
  /** @type {[string, string][]} */
  const heads = [['hears', 'name'], ...voters.map((voter) => /** @type {[string, string]} */ ([voter.node, 'mark']))];
  return [make('h2', {}, 'Who hears whom'), table(heads, rows, 'matrix'), make('p', { class: 'quiet' }, '● hears   ✕ does not   ? has not reported lately')];
}
