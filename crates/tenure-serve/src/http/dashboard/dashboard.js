// @ts-check
// Follows the events of this port, and shows the page that the address names.

import { commandLine, model, noteLeases, quoted } from './model.js';
import { DONE, banner, electionPage, electionsPage, nodesPage, operatorsPage } from './pages.js';
import { make, span } from './pictures.js';
import { jobsPage } from './work.js';

/** @typedef {import('./model.js').Election} Election */
/** @typedef {import('./pages.js').Word} Word */

/** With more elections than this, the quorum leader is not asked for their leases. */
const FEW = 200;
/** Jobs that are listed at most. */
const MAX_JOBS = 500;
/** Until a question that got no answer is asked again. */
const AGAIN = 2000;
/** So many digits of its id name a cluster where there is little room. */
const SHORT = 8;
/** @param {string} id @returns {any} */
const byId = (id) => document.getElementById(id);
/** @type {HTMLElement} */
const main = byId('main');
/** @param {string} election */
const path = (election) => `v1/elections/${encodeURIComponent(election)}`;

/** @type {Record<Word, {yes: string, question: (e: string) => string, meaning: string, line: (e: string, to: string, token?: number) => string}>} */
const ACTIONS = {
  transfer: { yes: 'Hand over', question: (e) => `Hand ${e} over`, meaning: 'The leader stops its work first, and leads until it has stopped.', line: (e, to) => `tenure transfer ${e} --to ${to}` },
  pause: { yes: 'Pause', question: (e) => `Pause ${e}`, meaning: 'The current leader stays. The cluster elects no other until you resume.', line: (e) => `tenure pause ${e}` },
  resume: { yes: 'Resume', question: (e) => `Resume ${e}`, meaning: 'The cluster elects new leaders again.', line: (e) => `tenure resume ${e}` },
  evict: { yes: 'Evict', question: (e) => `Evict the leader of ${e}`, meaning: 'Use this for a leader that does not react. The successor takes over when the leader has stopped, or when its lease runs out.', line: (e, _, token) => `tenure evict ${e} --if-token ${token}` },
};

/** Asks a person before anything is changed, and shows the same for a terminal. @param {Word} word @param {string} name */
function ask(word, name) {
  const action = ACTIONS[word];
  const detail = model.details.get(name)?.detail;
  // Nobody has the token 0: when the leader has just gone, its successor is not meant.
  const token = (model.elections.get(name) ?? detail)?.leader?.token ?? 0;
  const waiting = word === 'transfer' ? detail?.waiting.filter((candidate) => candidate.eligible) ?? [] : [];
  const select = byId('to');
  select.replaceChildren(...waiting.map((candidate) => make('option', {}, candidate.id)));
  byId('choice').hidden = waiting.length === 0;
  byId('question').textContent = `${action.question(name)} in cluster ${model.cluster?.cluster.slice(0, SHORT)}?`;
  byId('certificates').hidden = !model.cluster?.certificate_until;
  byId('meaning').textContent = action.meaning;
  byId('yes').textContent = action.yes;
  byId('yes').disabled = false;
  byId('copy').textContent = 'Copy';
  byId('refused').hidden = true;
  const line = () => { byId('command').textContent = commandLine(action.line(quoted(name), quoted(select.value), token)); };
  select.onchange = line;
  line();
  byId('yes').onclick = async () => {
    byId('yes').disabled = true;
    const body = word === 'transfer' ? { to: select.value, if_token: token } : word === 'evict' ? { if_token: token } : {};
    const refused = await post(`${path(name)}/${word}`, body);
    if (refused) {
      byId('refused').textContent = refused;
      byId('refused').hidden = false;
      byId('yes').disabled = false;
    } else byId('ask').close();
  };
  byId('ask').showModal();
  byId('no').focus();
}

/** Gives what was wrong, if anything was. @param {string} where @param {object} body @returns {Promise<string | null>} */
async function post(where, body) {
  try {
    const answer = await fetch(where, { method: 'POST', headers: { 'Content-Type': 'application/json' }, body: JSON.stringify(body) });
    if (answer.ok) return null;
    const problem = await answer.json();
    return `${problem.title}: ${problem.detail}. ${problem.next}`;
  } catch {
    return 'The server does not answer.';
  }
}

/** @param {string} where @returns {Promise<{ok: boolean, status: number, data: any} | null>} */
async function get(where) {
  try {
    // A server that vanished would keep more and more questions waiting. Old checkers of types do not know that function.
    const answer = await fetch(where, { signal: /** @type {any} */ (AbortSignal).timeout(10_000) });
    return { ok: answer.ok, status: answer.status, data: await answer.json() };
  } catch {
    return null;
  }
}

/** Asks for an election in full when what is known is older than its latest word. @param {string} name */
async function learn(name) {
  const revision = model.elections.get(name)?.revision ?? 0;
  const known = model.details.get(name);
  if (known && known.revision >= revision) return;
  const asked = { revision, detail: known?.detail };
  model.details.set(name, asked);
  const answer = await get(path(name));
  if (!answer || answer.status >= 500) {
    // What was known stays until somebody answers.
    setTimeout(() => { asked.revision = -1; draw(); }, AGAIN);
    return;
  }
  model.details.set(name, answer.ok ? { revision, detail: answer.data } : { revision, missing: answer.data.title });
  // Not every event says that.
  const election = model.elections.get(name);
  if (answer.ok && election && answer.data.revision >= election.revision) election.paused = answer.data.paused;
  draw();
}

async function learnCluster() {
  const answer = await get('v1/cluster');
  if (answer) model.onlyLeases = answer.status === 501;
  const shown = () => JSON.stringify({ ...model.cluster, members: model.cluster?.members.map((node) => ({ ...node, matched: 0 })), isOld: model.isClusterOld, at: 0, contact_age_ms: 0, committed: 0, applied: 0, last_index: 0, revision: 0 });
  const before = shown();
  if (answer?.ok) model.cluster = answer.data;
  model.isClusterOld = !answer?.ok;
  // A server that hangs breaks no connection.
  if (!answer || stream?.readyState === EventSource.OPEN) say(answer != null);
  document.querySelectorAll('nav .quorum').forEach((a) => { /** @type {HTMLElement} */ (a).hidden = model.onlyLeases; });
  if (shown() !== before || location.hash === '#/nodes') draw();
  if (answer?.ok && answer.data.elections < model.elections.size) letGo();
}

/** Takes away what the cluster has forgotten, which is no event. */
async function letGo() {
  const gone = new Map(model.elections);
  for (let after = ''; after != null;) {
    const answer = await get(`v1/elections${after && `?after=${encodeURIComponent(after)}`}`);
    if (!answer?.ok) return;
    for (const election of answer.data.elections) gone.delete(election.election);
    after = answer.data.after;
  }
  for (const [name, election] of gone) {
    // It may have begun anew meanwhile.
    if (model.elections.get(name) !== election) continue;
    model.elections.delete(name);
    model.details.delete(name);
  }
  draw();
}

/** Only the quorum leader knows how long each lease lasts. */
async function learnLeases() {
  const [, page, name] = location.hash.split('/');
  if (model.onlyLeases || page && page !== 'election') return;
  const isFew = model.elections.size <= FEW;
  if (!isFew && !name) return;
  const answer = await get(`v1/elections?from=leader&limit=${isFew ? FEW : 1}&prefix=${isFew ? '' : name}`);
  const shown = () => JSON.stringify([...model.leases].map(([election, { token, low }]) => [election, token, low?.left]));
  const before = shown();
  noteLeases(answer?.ok ? answer.data.elections : []);
  if (shown() !== before) draw();
}

let isLoadingWork = false;

/** Polls the state of jobs and services. Without a response, nothing is shown as current. */
async function loadWork() {
  if (isLoadingWork) return;
  isLoadingWork = true;
  const snapshot = () => JSON.stringify([[...model.jobs], [...model.services], model.jobsError]);
  const [, page, name] = location.hash.split('/');
  const [jobs, services] = await Promise.all([get(`v1/jobs?limit=${MAX_JOBS}`), model.onlyLeases ? null : get('v1/services')]);
  /** @type {import('./model.js').Job[]} */
  const list = jobs?.ok ? jobs.data.jobs : [];
  if (page === 'election' && jobs?.data.more) list.push(...(await get(`v1/jobs?prefix=${name}`))?.data.jobs ?? []);
  isLoadingWork = false;
  // Without a connection the whole page is greyed out, and says how old it is.
  if (!jobs) return;
  const before = snapshot();
  model.jobs = new Map(list.map((job) => [job.election, job]));
  model.hasMoreJobs = Boolean(jobs.data.more);
  model.jobsError = jobs.ok ? null : `The state of the jobs is not known: ${jobs.data.detail}`;
  model.services = new Map(services?.ok ? services.data.services.map((/** @type {any} */ service) => [service.election, service.work]) : []);
  for (const known of model.runs.keys()) if (!model.jobs.has(known)) model.runs.delete(known);
  if (snapshot() !== before) draw();
}

/** Loads the runs of a job if its last run has changed. @param {string} name */
async function loadRuns(name) {
  const last = model.jobs.get(name)?.last_run;
  const known = model.runs.get(name);
  if (!last) return;
  const version = `${last.token} ${last.result}`;
  if (known?.version === version) {
    // A run in progress grows.
    known.runs = known.runs.map((run) => (run.token === last.token ? last : run));
    return;
  }
  const entry = { version, runs: known?.runs ?? [] };
  model.runs.set(name, entry);
  const response = await get(`v1/jobs/${encodeURIComponent(name)}`);
  if (response?.ok) {
    entry.runs = response.data.runs ?? [];
    draw();
  } else setTimeout(() => { entry.version = ''; }, AGAIN);
}

async function learnOperators() {
  const answer = await get('v1/operators');
  if (answer?.ok) model.operators = { since: answer.data.since, done: answer.data.done.reverse() };
  draw();
}

/** When and where the latest tenure ended: a successor that was ready is elected in the same instant. */
let lastEnd = '';

/** Changes of leaders. The banner tells of the quorum. @type {Record<string, (event: Election) => string>} */
const NEWS = {
  elected: (event) => `${event.leader?.id} leads ${event.election}${event.gap_ms != null && lastEnd === `${event.at} ${event.election}` ? `: ${event.previous?.id} ${event.reason}, and the failover took ${event.gap_ms ? span(event.gap_ms) : '< 1 ms'}` : ''}`,
  ended: (event) => `${event.previous?.id} no longer leads ${event.election}: ${event.reason}`,
};

/** What follows is all there is, and perhaps another process tells it, of another cluster. */
function beginAnew() {
  model.elections.clear();
  for (const known of model.details.values()) known.revision = -1;
  learnOperators();
}

/** @param {Election} event */
function hear(event) {
  if (event.event === 'resync') return beginAnew();
  const word = event.event ?? '';
  const before = model.elections.get(event.election);
  // What is kept from before comes again: it changes nothing.
  if (before && event.revision < before.revision) return undefined;
  if (DONE[word]) learnOperators();
  if (word === 'ended') lastEnd = `${event.at} ${event.election}`;
  const paused = event.paused ?? { paused: true, resumed: false }[word] ?? before?.paused ?? false;
  const told = before && before.leader?.token !== event.leader?.token ? Date.now() : before?.told ?? 0;
  model.elections.set(event.election, { ...event, paused, told });
  if (before && NEWS[word]) byId('news').textContent = `${new Date(event.at).toLocaleTimeString()}  ${NEWS[word](event)}`;
  return draw();
}

const wishes = { learn, loadRuns, ask, draw };

/** @returns {any[]} */
function present() {
  const [, page, name] = location.hash.split('/');
  if (page === 'election') return electionPage(decodeURIComponent(name ?? ''), wishes);
  if (page === 'jobs') return jobsPage(loadRuns);
  if (page === 'nodes') return nodesPage();
  return page === 'operators' ? operatorsPage() : electionsPage(wishes);
}

let planned = false;
/** How long the last drawing took: a page with much on it is drawn less often. */
let took = 0;
/** Draws once for all that came together. What is the same stays, with whatever is selected or typed there. */
function draw() {
  if (planned) return;
  planned = true;
  setTimeout(() => requestAnimationFrame(() => {
    planned = false;
    const begun = performance.now();
    const next = present().flat().filter(Boolean);
    next.forEach((element, place) => {
      const old = main.children[place];
      if (!old) main.append(element);
      // A field keeps what is typed into it; only the count behind it is new.
      else if (old.querySelector('#filter') && element.querySelector('#filter')) old.lastElementChild?.replaceWith(element.lastElementChild);
      else if (!old.isEqualNode(element)) replace(old, element);
    });
    while (main.children.length > next.length) main.lastElementChild?.remove();
    const [, page, name] = location.hash.split('/');
    for (const a of /** @type {NodeListOf<HTMLAnchorElement>} */ (document.querySelectorAll('nav a'))) {
      const isHere = a.hash === (page === 'election' ? '#/' : location.hash || '#/');
      if (isHere) a.setAttribute('aria-current', 'page');
      else a.removeAttribute('aria-current');
    }
    drawFrame(page === 'election' ? decodeURIComponent(name ?? '') : null);
    took = performance.now() - begun;
  }), took > 20 ? took * 4 : 0);
}

/** What surrounds every page: the cluster's name, and what is ill in the cluster. @param {string | null} election */
function drawFrame(election) {
  const [cluster, trouble, warning] = [model.cluster, banner(), byId('warning')];
  byId('cluster').textContent = cluster ? `cluster ${cluster.cluster}, node ${cluster.node}` : location.host;
  const isFailing = [...model.jobs.values(), ...model.services.values()].some((work) => work.problem);
  const sign = trouble ? `${trouble.what[0]} ` : isFailing ? '▲ ' : '';
  document.title = `${sign}${election ? `${election} – ` : ''}Tenure ${cluster?.cluster.slice(0, SHORT) ?? location.host}`;
  main.classList.toggle('old', model.lostAt != null || model.isClusterOld && location.hash === '#/nodes');
  warning.hidden = !trouble;
  warning.className = trouble?.kind ?? '';
  const text = make('p', {}, make('strong', {}, trouble?.what), ' ', trouble?.next ?? []);
  // A screen reader reads an alert anew whenever it is replaced.
  if (!text.isEqualNode(warning.firstChild)) warning.replaceChildren(text);
}

/** Keeps the focus of people who walk through the page by keys. @param {Element} old @param {Element} next */
function replace(old, next) {
  const focusable = 'a, button, input';
  const place = [...old.querySelectorAll(focusable)].indexOf(/** @type {Element} */ (document.activeElement));
  old.replaceWith(next);
  if (place >= 0) /** @type {HTMLElement | undefined} */ (next.querySelectorAll(focusable)[place])?.focus({ preventScroll: true });
}

/** @param {boolean} isLive */
function say(isLive) {
  byId('line').textContent = isLive ? '● connected' : '○ not connected';
  if (isLive === (model.lostAt == null)) return;
  model.lostAt = isLive ? null : Date.now();
  draw();
}

/** @type {EventSource | null} */
let stream = null;

/** All tabs of a browser share six connections: only a page that is looked at keeps one. */
function listen() {
  if (document.hidden) {
    stream?.close();
    stream = null;
  } else if (!stream || stream.readyState === EventSource.CLOSED) follow();
}

function follow() {
  const events = new EventSource('v1/events');
  stream = events;
  let isNew = true;
  events.onopen = () => {
    // One that comes back goes on where it was, or hears that it cannot.
    if (isNew) beginAnew();
    isNew = false;
    say(true);
  };
  events.onerror = () => {
    say(false);
    // A browser tries again by itself, unless it was refused.
    if (events.readyState === EventSource.CLOSED) setTimeout(listen, AGAIN);
  };
  events.onmessage = (message) => hear(JSON.parse(message.data));
}

document.addEventListener('visibilitychange', () => {
  listen();
  if (!document.hidden) learnCluster();
});
addEventListener('hashchange', () => {
  main.replaceChildren();
  draw();
  main.focus();
  learnLeases();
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
  // Without encryption a page may not copy by itself, except on the machine itself.
  if (navigator.clipboard) await navigator.clipboard.writeText(byId('command').textContent);
  else getSelection()?.selectAllChildren(byId('command'));
  byId('copy').textContent = navigator.clipboard ? 'Copied' : 'Ctrl + C';
};
setInterval(() => {
  if (model.lostAt != null) return;
  for (const element of /** @type {NodeListOf<HTMLElement>} */ (document.querySelectorAll('[data-since]'))) {
    element.textContent = span(Math.max(0, Date.now() - Date.parse(element.dataset.since ?? '')));
  }
}, 1000);
// The pictures of the past move on, unless the reader has selected some text to copy.
setInterval(() => { if (model.lostAt == null && getSelection()?.isCollapsed) draw(); }, 5000);
setInterval(() => { if (!document.hidden) learnCluster(); }, 2000);
setInterval(() => { if (!document.hidden) learnLeases(); }, 1000);
setInterval(() => { if (!document.hidden) loadWork(); }, 2000);
learnCluster().then(loadWork);
learnOperators();
learnLeases();
listen();
draw();
