// A run is determined by its config: the algorithm, the node count, the seed and the timed actions. The URL
// holds that config. The server simulates the run; this page only displays it.

import { Stage, flightTimeAt } from './draw.js';
import { Run } from './run.js';

/** @typedef {import('./run.js').State} State */
/** @typedef {{ name: string, title: string, idea: string, source: string, most: number }} Algorithm */
/**
 * @typedef {object} Lesson
 * @property {string} name
 * @property {string} title
 * @property {string} text
 * @property {string} task
 * @property {string} learned
 * @property {string} way
 * @property {number} nodes
 * @property {number} seed
 */
/** @typedef {{ way: string, nodes: number, seed: number, actions: [at: number, action: string][], lesson: string }} RunConfig */
/**
 * @typedef {object} KeyBinding A key binding for an action on the selected node (numbered from 1) or on all nodes.
 * @property {string} key
 * @property {boolean} isGlobal
 * @property {string} help The tooltip.
 * @property {(state: State, node: number) => string} name
 * @property {(state: State, node: number) => string} action
 * @property {(state: State) => boolean} isEnabled
 */

const MS = 1000;
/** A run is fetched in chunks of CHUNK_MS simulated milliseconds, PREFETCH_MS before the current one ends. */
const CHUNK_MS = 20_000;
const PREFETCH_MS = 5000;
const MAX_RUN_MS = 600_000;
/** Maximum cluster size at which each node gets a button. */
const MAX_NODE_BUTTONS = 12;

/**
 * @template {HTMLElement} T
 * @param {string} id
 * @param {new () => T} kind
 */
function byId(id, kind) {
  const found = document.getElementById(id);
  if (!(found instanceof kind)) throw new Error(`the page has no ${id}`);
  return found;
}
/** @param {string} id */
const element = (id) => byId(id, HTMLElement);
/** @param {string} id */
const input = (id) => byId(id, HTMLInputElement);
/** @param {string} id */
const select = (id) => byId(id, HTMLSelectElement);

const stage = new Stage(byId('canvas', HTMLCanvasElement));
/** @type {{ ways: Algorithm[], lessons: Lesson[] }} */
let catalog = { ways: [], lessons: [] };
/** @type {RunConfig} The parameters of the run. */
let config = { way: 'fence', nodes: 5, seed: 1, actions: [], lesson: '' };
/** @type {Run | null} */
let run = null;
/** Simulated time, in microseconds. */
let now = 0;
let isPlaying = false;
/** Whether the displayed run is out of date. Playback is suspended while it is. */
let isStale = true;
/** @type {number | null} */
let selected = null;
/** Counters of requests and restarts, used to discard stale responses. */
let [requestCount, restartCount] = [0, 0];
let isLoading = false;
/** Resolves when the latest request completes. */
let pendingLoad = Promise.resolve();
let checkedAt = 0;
let isLessonDone = false;
/** @type {EventTarget | null} The focused control, once its value has changed. */
let changedControl = null;

const always = () => true;
/** @param {State} state */
const isUp = (state) => state.life !== 'down';

/** @type {KeyBinding[]} */
const KEYS = [
  {
    key: 'k', isGlobal: false, isEnabled: always,
    help: 'The machine loses its power, or starts again',
    name: (state) => (isUp(state) ? 'Kill' : 'Start'),
    action: (state, node) => `${isUp(state) ? 'kill' : 'start'}.${node}`,
  },
  {
    key: 'p', isGlobal: false, isEnabled: isUp,
    help: 'The machine stands still and notices nothing, or goes on where it stood',
    name: (state) => (state.life === 'paused' ? 'Wake' : 'Pause'),
    action: (state, node) => `${state.life === 'paused' ? 'wake' : 'pause'}.${node}`,
  },
  {
    key: 'c', isGlobal: false, isEnabled: always,
    help: 'No message passes between this node and the others; it still reaches the file',
    name: (_, node) => (run?.cutOffNodes().includes(node) ? 'Let back in' : 'Cut off'),
    action: (_, node) => toggleCut(node),
  },
  {
    key: 'l', isGlobal: false, isEnabled: (state) => state.life === 'runs',
    help: 'The program says farewell and ends',
    name: () => 'Shut down', action: (_, node) => `leave.${node}`,
  },
  {
    key: 's', isGlobal: false, isEnabled: always,
    help: 'Every message from and to this node takes 400 ms more, until the network is healed',
    name: () => 'Slow network', action: (_, node) => `slow.${node}.400`,
  },
  {
    key: 'd', isGlobal: false, isEnabled: always,
    help: 'The clock of this node runs at half the speed, or as it should',
    name: (_, node) => (run?.isSlow(node) ? 'True clock' : 'Slow clock'),
    action: (_, node) => `skew.${node}.${run?.isSlow(node) ? 100 : 50}`,
  },
  {
    key: 'm', isGlobal: true, isEnabled: always,
    help: 'Every fifth message between any nodes is lost, until the network is healed',
    name: () => 'Lose messages', action: () => 'lose.20',
  },
  {
    key: 'h', isGlobal: true, isEnabled: always,
    help: 'Nobody is cut off, and no message is slow or lost any more',
    name: () => 'Heal network', action: () => 'heal',
  },
];

/** @param {number} node */
function toggleCut(node) {
  const old = run?.cutOffNodes() ?? [];
  const all = old.includes(node) ? old.filter((other) => other !== node) : [...old, node].sort((a, b) => a - b);
  return all.length ? `cut.${all.join('-')}` : 'heal';
}

const formatActions = () => config.actions.map(([at, action]) => `${action}@${at}`).join(',');

/**
 * @param {number} length
 * @param {number} from
 */
function runUrl(length, from) {
  const parts = { way: config.way, nodes: config.nodes, seed: config.seed, do: formatActions(), length, from, lesson: config.lesson };
  return `run?${Object.entries(parts).map(([name, value]) => `${name}=${value}`).join('&')}`;
}

/** @param {string} url */
async function get(url) {
  const response = await fetch(url).catch(() => null);
  if (!response) throw new Error('the program does not answer. Does it still run?');
  const body = await response.json();
  if (!response.ok) throw new Error(body.detail ?? body.title);
  return body;
}

/** Starts loading the run up to some time after `now`. */
function startLoad() {
  pendingLoad = loadRun();
}

async function loadRun() {
  const requestId = (requestCount += 1);
  const millis = Math.floor(now / MS);
  const length = Math.min(MAX_RUN_MS, Math.ceil((millis + PREFETCH_MS) / CHUNK_MS) * CHUNK_MS);
  const from = Math.max(0, millis - 1000);
  isLoading = true;
  try {
    const trace = await get(runUrl(length, from));
    if (requestId !== requestCount) return;
    run = new Run(trace, config, { from, length: length * MS });
    // The next action may come before the next frame, and depends on the node states.
    run.seek(now);
    isStale = false;
    element('warning').hidden = true;
  } catch (error) {
    if (requestId !== requestCount) return;
    isPlaying = false;
    element('warning').textContent = `This cannot be shown: ${error instanceof Error ? error.message : error}`;
    element('warning').hidden = false;
  }
  isLoading = false;
}

/**
 * Applies an action at the current time and discards all later actions.
 * @param {string} action
 */
function applyAction(action) {
  const millis = Math.floor(now / MS) + 1;
  config.actions = [...config.actions.filter(([at]) => at < millis), [millis, action]];
  now = millis * MS;
  isStale = true;
  saveToUrl();
  startLoad();
}

/** Saves the config in the URL, so that it reproduces the run. */
function saveToUrl() {
  const parts = [`way=${config.way}`, `nodes=${config.nodes}`, `seed=${config.seed}`];
  if (config.actions.length) parts.push(`do=${formatActions()}`);
  if (config.lesson) parts.push(`lesson=${config.lesson}`);
  history.replaceState(null, '', `#${parts.join('&')}`);
  const actions = config.actions.length ? ` --do ${formatActions()}` : '';
  element('command').textContent = `tenure lab play --way ${config.way} --nodes ${config.nodes} --seed ${config.seed}${actions}`;
}

function restart() {
  restartCount += 1;
  [now, run, isStale, isPlaying, isLessonDone, checkedAt] = [0, null, true, true, false, 0];
  element('learned').hidden = true;
  element('goal').hidden = false;
  saveToUrl();
  renderForm();
  startLoad();
}

/** @param {string} name */
function startLesson(name) {
  const lesson = catalog.lessons.find((other) => other.name === name);
  if (lesson) config = { way: lesson.way, nodes: lesson.nodes, seed: lesson.seed, actions: [], lesson: name };
  else config = { ...config, actions: [], lesson: '' };
  // The `split` lesson asks the user to find a seed, so that field must be visible.
  byId('setup', HTMLDetailsElement).open = !lesson || name === 'split';
  selected = null;
  restart();
}

/** Renders the config form and the lesson. */
function renderForm() {
  select('lesson').value = config.lesson;
  select('way').value = config.way;
  input('count').value = String(config.nodes);
  input('seed').value = String(config.seed);
  const algorithm = catalog.ways.find((other) => other.name === config.way);
  input('count').max = String(algorithm?.most ?? 1000);
  element('source').textContent = algorithm ? `${algorithm.title}: ${algorithm.source}` : '';
  const lesson = catalog.lessons.find((other) => other.name === config.lesson);
  element('title').textContent = lesson?.title ?? algorithm?.title ?? '';
  element('text').textContent = lesson?.text ?? `${algorithm?.idea ?? ''} Do what you like to the nodes.`;
  element('goal').textContent = lesson ? `Try it: ${lesson.task}` : '';
  const buttons = Array.from({ length: config.nodes <= MAX_NODE_BUTTONS ? config.nodes : 0 }, (_, node) => {
    const button = document.createElement('button');
    button.type = 'button';
    button.setAttribute('role', 'radio');
    button.append(`Node ${node + 1}`, document.createElement('small'));
    button.addEventListener('click', () => selectNode(node));
    return button;
  });
  element('nodes').replaceChildren(...buttons);
}

/**
 * Sets the text only if it differs: most frames change nothing.
 * @param {Node | null} node
 * @param {string} text
 */
function setText(node, text) {
  if (node && node.textContent !== text) node.textContent = text;
}

/** @param {State} state */
const describeState = ({ life, stands }) => ({ down: 'down', paused: 'stands still', runs: stands })[life];

/** Renders everything outside the canvas. */
function render() {
  setText(element('play'), isPlaying ? 'Freeze time' : 'Let time run');
  setText(element('clock'), `${(now / 1e6).toFixed(3)} s`);
  setText(element('line'), isLoading && isStale ? 'working' : '');
  if (!run) return;
  for (const [node, button] of [...element('nodes').children].entries()) {
    setText(button.lastChild, [describeState(run.states[node]), ...run.faultLabels(node)].join(', '));
    button.setAttribute('aria-checked', String(node === selected));
    button.setAttribute('tabindex', node === (selected ?? 0) ? '0' : '-1');
  }
  for (const [index, { isGlobal, name, isEnabled }] of KEYS.entries()) {
    const button = element('keys').children[index];
    const state = run.states[selected ?? 0];
    setText(button.firstChild, `${name(state, (selected ?? 0) + 1)} `);
    button.toggleAttribute('disabled', !isGlobal && (selected == null || !isEnabled(state)));
  }
  const hint = 'Choose a node: click on it, or press its number. Then do something to it.';
  const nodeLabel = selected == null ? '' : `Node ${selected + 1} (${describeState(run.states[selected])})`;
  setText(element('told'), nodeLabel ? `${nodeLabel}: what is to happen to it?` : hint);
  renderLog(run);
}

/** @param {number} node */
function selectNode(node) {
  selected = node;
  // Enable the node's action buttons immediately.
  render();
}

/** Duration of a write's animation. Its outcome is logged when it reaches the file. */
const flightTime = () => flightTimeAt(Number(select('speed').value));

/** @param {Run} shown */
function renderLog(shown) {
  const log = element('log');
  // The log is append-only: entries after a write wait until it arrives.
  const seen = now - flightTime();
  const next = shown.lines.findIndex(({ at, arrived }) => (arrived == null ? at > now : arrived > seen));
  const count = next < 0 ? shown.lines.length : next;
  const cacheKey = `${restartCount}.${requestCount}.${count}`;
  if (log.dataset.place === cacheKey) return;
  log.dataset.place = cacheKey;
  log.replaceChildren(...shown.lines.slice(Math.max(0, count - 60), count).map(({ at, text, kind }) => {
    const line = document.createElement('li');
    const time = document.createElement('time');
    time.textContent = `${(at / 1e6).toFixed(2)} s`;
    line.className = kind;
    line.append(time, text);
    return line;
  }));
  log.scrollTop = log.scrollHeight;
}

/** Asks the server whether the lesson is complete, counting only what has been displayed. */
async function checkLesson() {
  const millis = Math.floor(Math.max(0, now - flightTime()) / MS);
  const lesson = catalog.lessons.find((other) => other.name === config.lesson);
  if (!lesson || isLessonDone || isStale || !run?.trace.done || Math.abs(millis - checkedAt) < 400) return;
  checkedAt = millis;
  const restartsBefore = restartCount;
  const { done } = await get(runUrl(Math.max(1, millis), MAX_RUN_MS)).catch(() => ({ done: false }));
  if (!done || isLessonDone || restartsBefore !== restartCount) return;
  isLessonDone = true;
  const next = catalog.lessons[catalog.lessons.indexOf(lesson) + 1];
  const learned = element('learned');
  learned.replaceChildren(`✓ Done. ${lesson.learned} `);
  if (next) {
    const button = document.createElement('button');
    button.type = 'button';
    button.textContent = `Next: ${next.title}`;
    button.addEventListener('click', () => startLesson(next.name));
    learned.append(button);
  }
  learned.hidden = false;
  element('goal').hidden = true;
}

let drawnAt = 0;
/** @param {number} time */
function frame(time) {
  // Cap the step, so that playback resumes where it was after the tab was hidden.
  const elapsed = Math.min(100, time - drawnAt);
  drawnAt = time;
  const speed = Number(select('speed').value);
  if (run && !isStale) {
    if (isPlaying) now = Math.min(now + elapsed * MS * speed, run.length);
    run.seek(now);
    stage.draw(run, speed, selected);
    checkLesson();
    if (run.length - now < PREFETCH_MS * MS && run.length < MAX_RUN_MS * MS && !isLoading) startLoad();
  }
  render();
  requestAnimationFrame(frame);
}

/** @param {boolean} forwards */
function step(forwards) {
  if (!run || isStale) return;
  isPlaying = false;
  now = run.adjacentEventTime(forwards, flightTime());
  run.seek(now);
  // Earlier messages are not loaded.
  if (now / MS < run.from) startLoad();
}

/** @param {KeyboardEvent} event */
function onKeyDown(event) {
  const { target } = event;
  if (!(target instanceof HTMLElement) || event.ctrlKey || event.metaKey || event.altKey) return;
  if (target.tagName === 'INPUT') return;
  const key = event.key.toLowerCase();
  if (target.tagName === 'SELECT') {
    // After a selection, the page's shortcuts work again; up and down still move within the list.
    if (target !== changedControl || !/^(.|arrowleft|arrowright)$/.test(key)) return;
    target.blur();
  }
  const binding = KEYS.findIndex((other) => other.key === key);
  if (key === ' ' && !/BUTTON|SUMMARY/.test(target.tagName)) isPlaying = !isPlaying;
  else if (target.getAttribute('role') === 'radio' && key.startsWith('arrow')) {
    const offset = key === 'arrowright' || key === 'arrowdown' ? 1 : config.nodes - 1;
    const node = ((selected ?? 0) + offset) % config.nodes;
    selectNode(node);
    const button = element('nodes').children[node];
    if (button instanceof HTMLElement) button.focus();
  } else if (key === 'arrowright' || key === 'arrowleft') step(key === 'arrowright');
  else if (/^[1-9]$/.test(key) && Number(key) <= config.nodes) selectNode(Number(key) - 1);
  else if (binding >= 0) {
    const button = element('keys').children[binding];
    if (button instanceof HTMLElement) button.click();
  } else return;
  event.preventDefault();
}

/**
 * Blurs a clicked button. Otherwise the space key would press it again instead of toggling playback.
 * @param {MouseEvent} event
 */
function blurAfterClick({ detail }) {
  const pressed = document.activeElement;
  // A keyboard click has `detail` 0, so keyboard users keep their focus.
  if (detail > 0 && pressed instanceof HTMLElement && /BUTTON|SUMMARY/.test(pressed.tagName)) pressed.blur();
}

/** Loads the config from the URL. */
function loadFromUrl() {
  const parts = new URLSearchParams(location.hash.slice(1));
  const way = parts.get('way');
  if (!way) return startLesson(parts.get('lesson') ?? catalog.lessons[0].name);
  /** @type {[number, string][]} */
  const actions = (parts.get('do') ?? '').split(',').filter(Boolean).map((text) => {
    const [action, at] = text.split('@');
    return [Number(at), action];
  });
  const [nodes, seed] = [Number(parts.get('nodes') ?? 5), Number(parts.get('seed') ?? 1)];
  config = { way, nodes, seed, actions, lesson: parts.get('lesson') ?? '' };
  selected = null;
  restart();
}

/** @param {Partial<RunConfig>} part */
function updateConfig(part) {
  config = { ...config, ...part, actions: [] };
  const maxNodes = catalog.ways.find((algorithm) => algorithm.name === config.way)?.most ?? 1000;
  config.nodes = Math.min(Math.max(2, Math.round(config.nodes) || 5), maxNodes);
  config.seed = Math.abs(Math.round(config.seed)) || 0;
  selected = null;
  restart();
}

function createKeyButtons() {
  element('keys').append(...KEYS.map(({ key, help, action }) => {
    const button = document.createElement('button');
    button.type = 'button';
    const letter = document.createElement('kbd');
    letter.textContent = key.toUpperCase();
    button.title = help;
    button.append(' ', letter);
    button.addEventListener('click', async () => {
      const node = selected ?? 0;
      // Wait for earlier actions to take effect.
      while (isStale && isLoading) await pendingLoad;
      if (run && !isStale) applyAction(action(run.states[node], node + 1));
    });
    return button;
  }));
}

/**
 * @param {string} id
 * @param {() => void} handler
 */
const onClick = (id, handler) => element(id).addEventListener('click', handler);

async function start() {
  catalog = await get('about');
  select('lesson').append(...catalog.lessons.map((item, index) => new Option(`${index + 1}. ${item.title}`, item.name)));
  select('lesson').append(new Option('None: free play', ''));
  select('way').append(...catalog.ways.map((item) => new Option(item.title, item.name)));
  createKeyButtons();
  select('lesson').addEventListener('change', () => startLesson(select('lesson').value));
  select('way').addEventListener('change', () => updateConfig({ way: select('way').value }));
  input('count').addEventListener('change', () => updateConfig({ nodes: Number(input('count').value) }));
  input('seed').addEventListener('change', () => updateConfig({ seed: Number(input('seed').value) }));
  onClick('another', () => updateConfig({ seed: config.seed + 1 }));
  onClick('again', () => updateConfig({}));
  onClick('copy', () => navigator.clipboard?.writeText(location.href));
  onClick('play', () => { isPlaying = !isPlaying; });
  onClick('step', () => step(true));
  onClick('back', () => step(false));
  element('canvas').addEventListener('click', (event) => {
    const node = stage.nodeAt(event.clientX, event.clientY, config.nodes);
    if (node != null) selectNode(node);
  });
  document.addEventListener('change', ({ target }) => { changedControl = target; });
  document.addEventListener('focusout', () => { changedControl = null; });
  document.addEventListener('keydown', onKeyDown);
  document.addEventListener('click', blurAfterClick);
  window.addEventListener('hashchange', loadFromUrl);
  loadFromUrl();
  requestAnimationFrame(frame);
}

start();
