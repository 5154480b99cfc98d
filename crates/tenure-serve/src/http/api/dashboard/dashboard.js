// @ts-check
// Subscribes to the server's events and renders the page that the URL selects.

import { commandLine, isProblem, model, recordLeases, shellQuote } from './model.js';
import { OPERATOR_EVENT_LABELS, banner, electionPage, electionsPage, nodesPage, operatorsPage } from './pages.js';
import { el, formatDuration } from './pictures.js';
import { jobsPage } from './work.js';

/** @typedef {import('./model.js').Election} Election */
/** @typedef {import('./pages.js').ActionName} ActionName */

/** Maximum number of elections whose leases are polled from the quorum leader. */
const MAX_POLLED_LEASES = 200;
/** Maximum number of jobs to list. */
const MAX_JOBS = 500;
/** Delay before a failed request is retried, in milliseconds. */
const RETRY_DELAY_MS = 2000;
/** Length of the abbreviated cluster id. */
const SHORT_ID_LEN = 8;
/** @param {string} id @returns {any} */
const byId = (id) => document.getElementById(id);
/** @type {HTMLElement} */
const main = byId('main');
/** @param {string} election */
const electionPath = (election) => `v1/elections/${encodeURIComponent(election)}`;

/** @type {Record<ActionName, {confirmLabel: string, prompt: (e: string) => string, description: string, command: (e: string, to: string, token?: number) => string}>} */
const ACTIONS = {
  transfer: { confirmLabel: 'Hand over', prompt: (e) => `Hand ${e} over`, description: 'The leader stops its work first, and leads until it has stopped.', command: (e, to) => `tenure transfer ${e} --to ${to}` },
  pause: { confirmLabel: 'Pause', prompt: (e) => `Pause ${e}`, description: 'The current leader stays. No other is elected until you resume.', command: (e) => `tenure pause ${e}` },
  resume: { confirmLabel: 'Resume', prompt: (e) => `Resume ${e}`, description: 'New leaders are elected again.', command: (e) => `tenure resume ${e}` },
  evict: { confirmLabel: 'Evict', prompt: (e) => `Evict the leader of ${e}`, description: 'Use this for an unresponsive leader. The successor takes over when the leader has stopped, or when its lease expires.', command: (e, _, token) => `tenure evict ${e} --if-token ${token}` },
};

/** Opens a confirmation dialog that also shows the equivalent command. @param {ActionName} actionName @param {string} name */
function confirmAction(actionName, name) {
  const action = ACTIONS[actionName];
  const detail = model.details.get(name)?.detail;
  // Token 0 matches no leader, so the action cannot hit the successor of a leader that has just left.
  const token = (model.elections.get(name) ?? detail)?.leader?.token ?? 0;
  const waiting = actionName === 'transfer' ? detail?.waiting.filter((candidate) => candidate.eligible) ?? [] : [];
  const select = byId('to');
  select.replaceChildren(...waiting.map((candidate) => el('option', {}, candidate.id)));
  byId('choice').hidden = waiting.length === 0;
  byId('question').textContent = `${action.prompt(name)}${model.cluster ? ` in cluster ${model.cluster.cluster.slice(0, SHORT_ID_LEN)}` : ''}?`;
  byId('certificates').hidden = !model.cluster?.certificate_until;
  byId('meaning').textContent = action.description;
  byId('yes').textContent = action.confirmLabel;
  byId('yes').disabled = false;
  byId('copy').textContent = 'Copy';
  byId('refused').hidden = true;
  const updateCommand = () => { byId('command').textContent = commandLine(action.command(shellQuote(name), shellQuote(select.value), token)); };
  select.onchange = updateCommand;
  updateCommand();
  byId('yes').onclick = async () => {
    byId('yes').disabled = true;
    const body = actionName === 'transfer' ? { to: select.value, if_token: token } : actionName === 'evict' ? { if_token: token } : {};
    const error = await post(`${electionPath(name)}/${actionName}`, body);
    if (error) {
      byId('refused').textContent = error;
      byId('refused').hidden = false;
      byId('yes').disabled = false;
    } else {
      byId('ask').close();
      loadWork();
    }
  };
  byId('ask').showModal();
  byId('no').focus();
}

/** Returns an error message, or null on success. @param {string} url @param {object} body @returns {Promise<string | null>} */
async function post(url, body) {
  try {
    const response = await fetch(url, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) });
    if (response.ok) return null;
    const problem = await response.json();
    return `${problem.title}: ${problem.detail}. ${problem.next}`;
  } catch {
    return 'The server is not responding.';
  }
}

/** @param {string} url @returns {Promise<{ok: boolean, status: number, data: any} | null>} */
async function get(url) {
  try {
    // Without a timeout, requests to a dead server would pile up. The cast is for old TypeScript versions.
    const response = await fetch(url, { headers: { 'X-Requested-With': 'fetch' }, signal: /** @type {any} */ (AbortSignal).timeout(10_000) });
    return { ok: response.ok, status: response.status, data: await response.json() };
  } catch {
    return null;
  }
}

/** Loads an election's details if the cached ones are older than its latest event. @param {string} name */
async function loadDetail(name) {
  const revision = model.elections.get(name)?.revision ?? 0;
  const cached = model.details.get(name);
  if (cached && cached.revision >= revision) return;
  const pending = { revision, detail: cached?.detail };
  model.details.set(name, pending);
  const response = await get(electionPath(name));
  if (!response || response.status >= 500) {
    // Keep the cached details until a retry succeeds.
    setTimeout(() => { pending.revision = -1; draw(); }, RETRY_DELAY_MS);
    return;
  }
  // A store that is down reports no history, so keep what it reported last.
  const detail = response.data.view === 'vacant' && !model.storeError ? response.data : { ...pending.detail, ...response.data };
  model.details.set(name, response.ok ? { revision, detail } : { revision, loadError: response.data.title });
  // Not every event carries the paused flag.
  const election = model.elections.get(name);
  if (response.ok && election && response.data.revision >= election.revision) election.paused = response.data.paused;
  draw();
}

async function loadCluster() {
  const response = await get('v1/cluster');
  const snapshot = () => JSON.stringify({ ...model.cluster, members: model.cluster?.members.map((node) => ({ ...node, matched: 0 })), isOld: model.isClusterStale, needsLogin: model.needsLogin, at: 0, contact_age_ms: 0, committed: 0, applied: 0, last_index: 0, revision: 0 });
  const before = snapshot();
  if (response) model.needsLogin = response.status === 401;
  if (response && !model.needsLogin) model.onlyLeases = response.status === 501;
  if (response?.ok) model.cluster = response.data;
  model.isClusterStale = !response?.ok;
  // A hung server does not close the event stream, so detect it here.
  if (!response || stream?.readyState === EventSource.OPEN) setConnected(response != null && !model.needsLogin);
  document.querySelectorAll('nav .quorum').forEach((a) => { /** @type {HTMLElement} */ (a).hidden = model.onlyLeases; });
  if (snapshot() !== before || location.hash === '#/nodes') draw();
  if (response?.ok && response.data.elections < model.elections.size) pruneElections();
  else confirmEmpty();
}

/** Asks the server whether an empty list is complete. */
async function confirmEmpty() {
  const response = model.elections.size ? null : await get('v1/elections?limit=1');
  const isEmpty = response?.ok === true && response.data.elections.length === 0;
  if (isEmpty !== model.isEmpty) draw();
  model.isEmpty = isEmpty;
}

/** Removes elections that the cluster has dropped, for which it sends no event. */
async function pruneElections() {
  const removed = new Map(model.elections);
  for (let after = ''; after != null;) {
    const response = await get(`v1/elections${after && `?after=${encodeURIComponent(after)}`}`);
    if (!response?.ok) return;
    for (const election of response.data.elections) removed.delete(election.election);
    after = response.data.after;
  }
  for (const [name, election] of removed) {
    // The election may have been recreated in the meantime.
    if (model.elections.get(name) !== election) continue;
    model.elections.delete(name);
    model.details.delete(name);
  }
  draw();
  confirmEmpty();
}

/** Only the quorum leader knows how long each lease lasts. */
async function loadLeases() {
  const [, page, name] = location.hash.split('/');
  if (model.onlyLeases || page && page !== 'election') return;
  const pollAll = model.elections.size <= MAX_POLLED_LEASES;
  if (!pollAll && !name) return;
  const response = await get(`v1/elections?from=leader&limit=${pollAll ? MAX_POLLED_LEASES : 1}&prefix=${pollAll ? '' : name}`);
  const snapshot = () => JSON.stringify([...model.leases].map(([election, { token, low }]) => [election, token, low?.left]));
  const before = snapshot();
  recordLeases(response?.ok ? response.data.elections : []);
  if (snapshot() !== before) draw();
}

let isLoadingWork = false;
/** When the last poll began that the store answered. */
let confirmedAt = 0;

/** Polls the state of jobs and services. Without a response, nothing is shown as current. */
async function loadWork() {
  if (isLoadingWork) return;
  isLoadingWork = true;
  const snapshot = () => JSON.stringify([[...model.jobs], [...model.conditions], model.jobsError, model.hasMoreJobs, model.storeError]);
  const [, page, name] = location.hash.split('/');
  const sentAt = Date.now();
  const [jobs, conditions] = await Promise.all([get(`v1/jobs?limit=${MAX_JOBS}`), get('v1/conditions')]);
  /** @type {import('./model.js').Job[]} */
  const list = jobs?.ok ? jobs.data.jobs : [];
  if (page === 'election' && jobs?.data.more) list.push(...(await get(`v1/jobs?prefix=${name}`))?.data.jobs ?? []);
  isLoadingWork = false;
  const before = snapshot();
  // During an outage, the request for the conditions can time out before the server gives up.
  const response = conditions ?? jobs;
  model.storeError = response?.status === 503 ? response.data.detail : null;
  if (conditions?.ok) confirmedAt = sentAt;
  // While disconnected, the whole page is greyed out and shows its age.
  if (!jobs) {
    if (snapshot() !== before) draw();
    return;
  }
  model.jobs = new Map(list.map((job) => [job.election, job]));
  model.hasMoreJobs = Boolean(jobs.data.more);
  model.jobsError = jobs.ok ? null : `The state of the jobs is unknown: ${jobs.data.detail}`;
  // Without verdicts, partitions still belong to their service.
  model.conditions = new Map(conditions?.ok ? conditions.data.elections.map((/** @type {any} */ entry) => [entry.election, entry])
    : [...model.conditions].map(([election, { health }]) => [election, { health: { ...health, condition: 'unknown', label: 'unknown', severity: 'unknown' } }]));
  for (const election of model.runs.keys()) if (!model.jobs.has(election)) model.runs.delete(election);
  if (model.onlyLeases && conditions?.ok) updateMarks(conditions.data.elections, page === 'election' && decodeURIComponent(name ?? ''));
  if (snapshot() !== before) draw();
}

/** An external store sends no events about pauses, standbys or requests. @param {Election[]} entries @param {string | false} openElection */
function updateMarks(entries, openElection) {
  for (const { election: name, candidates, paused } of entries) {
    const [election, cached] = [model.elections.get(name), model.details.get(name)];
    if (!election || candidates == null) continue;
    if (election.candidates === candidates && election.paused === paused && name !== openElection) continue;
    Object.assign(election, { candidates, paused });
    if (cached) cached.revision = -1;
    draw();
  }
}

/** Loads the runs of a job if its last run has changed. @param {string} name */
async function loadRuns(name) {
  const job = model.jobs.get(name);
  const last = job?.backfill ?? job?.last_run;
  const cached = model.runs.get(name);
  if (!last) return;
  const version = `${last.token} ${last.result}`;
  if (cached?.version === version) {
    // Update the duration of a run in progress.
    cached.runs = cached.runs.map((run) => (run.token === last.token ? last : run));
    return;
  }
  const entry = { version, runs: cached?.runs ?? [] };
  model.runs.set(name, entry);
  const response = await get(`v1/jobs/${encodeURIComponent(name)}`);
  if (response?.ok) {
    entry.runs = response.data.runs ?? [];
    draw();
  } else setTimeout(() => { entry.version = ''; }, RETRY_DELAY_MS);
}

async function loadOperators() {
  const response = await get('v1/operators');
  if (response?.ok) model.operators = { since: response.data.since, done: response.data.done.reverse() };
  draw();
}

/** Time and election of the latest `ended` event. A ready successor is elected with the same timestamp. */
let lastEnd = '';

/** Messages for leader changes. Quorum problems go in the banner. @type {Record<string, (event: Election) => string>} */
const EVENT_MESSAGES = {
  elected: (event) => `${event.leader?.id} became the leader of ${event.election}${event.gap_ms != null && lastEnd === `${event.at} ${event.election}` ? `: ${event.previous?.id} ${event.reason}, and the failover took ${event.gap_ms ? formatDuration(event.gap_ms) : '< 1 ms'}` : ''}`,
  ended: (event) => `${event.previous?.id} is no longer the leader of ${event.election}: ${event.reason}`,
};

/** Resets the state before a full snapshot, which may come from another process or cluster. */
function resync() {
  model.elections.clear();
  for (const cached of model.details.values()) cached.revision = -1;
  loadOperators();
}

/** @param {Election} event */
function onEvent(event) {
  if (event.event === 'resync') return resync();
  const type = event.event ?? '';
  const before = model.elections.get(event.election);
  // Ignore replayed events.
  if (before && event.revision < before.revision) return undefined;
  const cached = model.details.get(event.election);
  // An outage begins and ends without a new revision.
  if (cached?.detail && (before ?? cached.detail).view !== event.view) {
    // While an external store is down, each request would occupy one of the six connections for seconds.
    if (model.onlyLeases && before && event.view === 'unknown') {
      cached.detail.last_known_leader = before.leader && { ...before.leader, seen: new Date(Math.max(confirmedAt, Date.parse(before.leader.since))).toISOString() };
    } else cached.revision = -1;
  }
  if (OPERATOR_EVENT_LABELS[type]) loadOperators();
  if (type === 'ended') lastEnd = `${event.at} ${event.election}`;
  const paused = event.paused ?? { paused: true, resumed: false }[type] ?? before?.paused ?? false;
  const changedAt = before && before.leader?.token !== event.leader?.token ? Date.now() : before?.changedAt ?? 0;
  model.elections.set(event.election, { ...event, candidates: event.candidates ?? before?.candidates ?? null, paused, changedAt });
  if (before && EVENT_MESSAGES[type]) byId('news').textContent = `${new Date(event.at).toLocaleTimeString()}  ${EVENT_MESSAGES[type](event)}`;
  return draw();
}

const callbacks = { loadDetail, loadRuns, confirmAction, draw };

/** @returns {any[]} */
function renderPage() {
  const [, page, name] = location.hash.split('/');
  if (page === 'election') return electionPage(decodeURIComponent(name ?? ''), callbacks);
  if (page === 'jobs') return jobsPage(loadRuns);
  if (page === 'nodes') return nodesPage();
  return page === 'operators' ? operatorsPage() : electionsPage(callbacks);
}

let isDrawScheduled = false;
/** Duration of the last render, used to throttle large pages. */
let lastDrawMs = 0;
/** Schedules one render for a batch of changes. Unchanged elements are kept, with their selection and input. */
function draw() {
  if (isDrawScheduled) return;
  isDrawScheduled = true;
  setTimeout(() => requestAnimationFrame(() => {
    isDrawScheduled = false;
    const start = performance.now();
    const next = renderPage().flat().filter(Boolean);
    next.forEach((element, index) => {
      const old = main.children[index];
      if (!old) main.append(element);
      // Keep the filter input and its text; replace only the count after it.
      else if (old.querySelector('#filter') && element.querySelector('#filter')) old.lastElementChild?.replaceWith(element.lastElementChild);
      else if (!old.isEqualNode(element)) replaceKeepingFocus(old, element);
    });
    while (main.children.length > next.length) main.lastElementChild?.remove();
    const [, page, name] = location.hash.split('/');
    for (const a of /** @type {NodeListOf<HTMLAnchorElement>} */ (document.querySelectorAll('nav a'))) {
      const isCurrent = a.hash === (page === 'election' ? '#/' : location.hash || '#/');
      if (isCurrent) a.setAttribute('aria-current', 'page');
      else a.removeAttribute('aria-current');
    }
    drawFrame(page === 'election' ? decodeURIComponent(name ?? '') : null);
    lastDrawMs = performance.now() - start;
  }), lastDrawMs > 20 ? lastDrawMs * 4 : 0);
}

/** Renders the parts common to all pages: the cluster name, the title and the banner. @param {string | null} election */
function drawFrame(election) {
  const [cluster, problem, warning] = [model.cluster, banner(), byId('warning')];
  byId('cluster').textContent = cluster ? `cluster ${cluster.cluster}, node ${cluster.node}` : location.host;
  const isFailing = [...model.conditions.values()].some(({ health }) => isProblem(health));
  const symbol = problem ? `${problem.headline[0]} ` : isFailing ? '▲ ' : '';
  document.title = `${symbol}${election ? `${election} – ` : ''}Tenure ${cluster?.cluster.slice(0, SHORT_ID_LEN) ?? location.host}`;
  main.classList.toggle('old', model.disconnectedAt != null || model.isClusterStale && location.hash === '#/nodes');
  warning.hidden = !problem;
  warning.className = problem?.kind ?? '';
  const text = el('p', {}, el('strong', {}, problem?.headline), ' ', problem?.next ?? []);
  // Screen readers announce an alert again whenever it is replaced.
  if (!text.isEqualNode(warning.firstChild)) warning.replaceChildren(text);
}

/** Replaces an element and preserves keyboard focus. @param {Element} old @param {Element} next */
function replaceKeepingFocus(old, next) {
  const focusable = 'a, button, input';
  const index = [...old.querySelectorAll(focusable)].indexOf(/** @type {Element} */ (document.activeElement));
  old.replaceWith(next);
  if (index >= 0) /** @type {HTMLElement | undefined} */ (next.querySelectorAll(focusable)[index])?.focus({ preventScroll: true });
}

/** @param {boolean} isConnected */
function setConnected(isConnected) {
  byId('line').textContent = isConnected ? '● connected' : '○ not connected';
  if (isConnected === (model.disconnectedAt == null)) return;
  model.disconnectedAt = isConnected ? null : Date.now();
  draw();
}

/** @type {EventSource | null} */
let stream = null;

/** All tabs share six connections per host, so only a visible page keeps its stream open. */
function updateStream() {
  if (document.hidden) {
    stream?.close();
    stream = null;
  } else if (!stream || stream.readyState === EventSource.CLOSED) openStream();
}

function openStream() {
  const events = new EventSource('v1/events');
  stream = events;
  let isNew = true;
  events.onopen = () => {
    // A reconnected stream resumes where it left off, or receives a `resync` event.
    if (isNew) resync();
    isNew = false;
    setConnected(true);
  };
  events.onerror = () => {
    setConnected(false);
    // The browser reconnects automatically unless the server rejected the request.
    if (events.readyState === EventSource.CLOSED) setTimeout(updateStream, RETRY_DELAY_MS);
  };
  events.onmessage = (message) => onEvent(JSON.parse(message.data));
}

document.addEventListener('visibilitychange', () => {
  updateStream();
  if (!document.hidden) loadCluster();
});
addEventListener('hashchange', () => {
  main.replaceChildren();
  draw();
  main.focus();
  loadLeases();
  loadWork();
});
addEventListener('keydown', (event) => {
  const isTyping = /INPUT|SELECT/.test(/** @type {HTMLElement} */ (event.target).tagName);
  if (event.key === '/' && !isTyping && byId('filter')) {
    event.preventDefault();
    byId('filter').focus();
  }
});
byId('copy').onclick = async () => {
  // The clipboard API is available only over HTTPS or on localhost.
  if (navigator.clipboard) await navigator.clipboard.writeText(byId('command').textContent);
  else getSelection()?.selectAllChildren(byId('command'));
  byId('copy').textContent = navigator.clipboard ? 'Copied' : 'Ctrl + C';
};
setInterval(() => {
  if (model.disconnectedAt != null) return;
  for (const element of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll('[data-since]'))) {
    element.textContent = formatDuration(Math.max(0, Date.now() - Date.parse(element.dataset.since ?? '')));
  }
}, 1000);
// Advance the timelines, unless the user has selected text.
setInterval(() => { if (model.disconnectedAt == null && getSelection()?.isCollapsed) draw(); }, 5000);
setInterval(() => { if (!document.hidden) loadCluster(); }, 2000);
setInterval(() => { if (!document.hidden) loadLeases(); }, 1000);
setInterval(() => { if (!document.hidden) loadWork(); }, 2000);
loadCluster();
loadWork();
loadOperators();
loadLeases();
updateStream();
draw();
