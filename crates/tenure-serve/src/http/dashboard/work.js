// @ts-check
// Jobs and services: their state in words, their runs as cells and charts, and the jobs page.

import { commandLine, model } from './model.js';
import { clock, fact, link, make, since, span, table } from './pictures.js';

/** @typedef {import('./model.js').Run} Run */
/** @typedef {import('./model.js').Job} Job */
/** @typedef {import('./model.js').Service} Service */

/** Jobs whose runs are drawn; each takes a request. */
const MAX_DRAWN = 60;
/** Runs that a node keeps of one job. */
const MAX_RUNS = 32;
/** A sign for each result, so that colour is never the only cue. @type {Record<Run['result'], string>} */
const SIGNS = { succeeded: '', running: '▸', failed: '✕', timed_out: 'T', lost: '?' };

/** @param {{exit_code?: number | null, signal?: number | null}} exit */
const exitStatus = ({ exit_code: code, signal }) => (signal != null ? `signal ${signal}` : code != null ? `code ${code}` : null);

/** @param {Run} run */
const resultText = (run) => (run.result === 'failed' && exitStatus(run) ? `failed with ${exitStatus(run)}` : run.result.replace('_', ' '));

/** @param {Run} run */
const hasFailed = (run) => run.result !== 'succeeded' && run.result !== 'running';

/** @param {Run} run */
const describe = (run) => `${new Date(run.started).toLocaleString()} on ${run.host}: ${resultText(run)}, ${span(run.duration_ms)}`;

/** @param {Run | null | undefined} run */
const ago = (run) => (run ? make('span', {}, since(run.ended ?? run.started), ' ago') : 'never');

/** @param {Job} job */
function jobState(job) {
  const run = job.last_run;
  if (!run) return make('span', { class: 'bad', title: job.error }, '✕ unreadable run record');
  if (job.state === 'overdue') return make('span', { class: 'bad' }, '▲ overdue by ', since(job.overdue_at ?? ''), run.result === 'running' && ', still running');
  if (job.state === 'failed') return make('span', { class: 'bad' }, `✕ ${resultText(run)}`);
  return job.state === 'running' ? make('span', {}, '▸ running for ', since(run.started)) : make('span', { class: 'quiet' }, '✓ succeeded');
}

/** @param {Service} service */
function serviceState(service) {
  if (service.state === 'stopped') return make('span', { class: 'bad' }, '✕ stopped');
  const details = [exitStatus(service), service.restarts && `${service.restarts} ${service.restarts === 1 ? 'restart' : 'restarts'}`].filter(Boolean);
  const text = [service.problem ? '↻ restarting' : service.state, ...details].join(', ');
  return make('span', { class: service.problem ? 'bad' : 'quiet', title: text }, text);
}

/** The state of an election's work, or null if its leaders report none. @param {string} name */
export function workState(name) {
  const job = model.jobs.get(name);
  const service = model.services.get(name);
  if (job) return jobState(job);
  return service ? serviceState(service) : null;
}

/** One cell per run, the latest on the right. @param {string} name @param {number} [count] */
export function runCells(name, count = MAX_RUNS) {
  const runs = model.runs.get(name)?.runs.slice(-count) ?? [];
  const label = `${runs.length} runs, of which ${runs.filter(hasFailed).length} failed`;
  return make('div', { class: 'runs', role: 'img', 'aria-label': label }, runs.map((run) => make('i', { class: run.result, title: describe(run) }, SIGNS[run.result])));
}

/** One bar per run, from zero to the longest run. @param {Run[]} runs */
function durationBars(runs) {
  const longest = Math.max(1, ...runs.map((run) => run.duration_ms ?? 0));
  const bars = runs.map((run, index) => {
    const height = Math.max(3, 100 * (run.duration_ms ?? 0) / longest);
    return make('rect', { class: run.result, x: 10 * index + 1, y: (100 - height).toFixed(1), width: 8, height: height.toFixed(1) }, make('title', {}, describe(run)));
  });
  const chart = make('svg', { class: 'durations', viewBox: `0 0 ${10 * MAX_RUNS} 100`, preserveAspectRatio: 'none', role: 'img', 'aria-label': `Durations of ${runs.length} runs, up to ${span(longest)}` }, bars);
  return { chart, longest };
}

const legend = () => make('p', { class: 'quiet legend runs' }, Object.entries(SIGNS).map(([result, sign]) => make('span', {}, make('i', { class: result }, sign), result.replace('_', ' '))));

/** @param {(name: string) => void} loadRuns */
export function jobsPage(loadRuns) {
  const title = make('h1', {}, 'Jobs');
  const jobs = [...model.jobs.values()];
  if (model.jobsError) return [title, make('p', { class: 'quiet' }, model.jobsError)];
  if (!jobs.length) return [title, make('p', { class: 'quiet' }, 'No jobs yet. This runs one: ', make('code', {}, `${commandLine('tenure run NAME --once-per 1d')} -- COMMAND`))];
  jobs.slice(0, MAX_DRAWN).forEach((job) => loadRuns(job.election));
  const count = (/** @type {Job['state']} */ state) => jobs.filter((job) => job.state === state).length;
  const alarming = (/** @type {string} */ name, /** @type {number} */ number) => number > 0 && fact(name, make('span', { class: 'bad' }, number));
  const rows = jobs.map((job) => {
    const run = job.last_run;
    const runs = model.runs.get(job.election)?.runs ?? [];
    return { kind: job.problem ? 'ill' : undefined, cells: [
      make('a', { href: link(job.election), title: job.election }, job.election), jobState(job),
      runs.length > 0 && make('div', { class: 'history' }, durationBars(runs).chart, runCells(job.election)),
      run?.host ?? '–', run ? clock(run.started) : '–', span(run?.duration_ms), run ? ago(job.last_success) : '–',
    ] };
  });
  return [title,
    make('dl', {}, alarming('Failed', count('failed')), alarming('Overdue', count('overdue')), fact('Running', count('running')), fact('Succeeded', count('succeeded'))),
    table([['Job', 'name'], ['Result', 'short'], ['Runs, and how long they took', 'wide'], ['Host', 'name'], ['Started', 'short'], ['Took', 'short'], ['Last success', 'short']], rows, 'jobs'),
    legend(),
    model.hasMoreJobs && make('p', { class: 'quiet' }, 'There are more jobs; failed and overdue ones are shown first. To list all: ', make('code', {}, commandLine('tenure jobs')))];
}

/** The part of an election's page that shows its runs. @param {string} name */
export function runsSection(name) {
  const job = model.jobs.get(name);
  const runs = model.runs.get(name)?.runs ?? [];
  if (!job || !runs.length) return [];
  const { chart, longest } = durationBars(runs);
  const rows = [...runs].reverse().map((run) => ({ cells: [
    run.slot || '–', make('span', { class: hasFailed(run) ? 'bad' : null }, resultText(run)), run.attempt, run.host, run.token, clock(run.started), span(run.duration_ms),
  ] }));
  return [make('h2', {}, 'Runs'),
    make('dl', {}, fact('Last success', ago(job.last_success)), job.expect_every_ms != null && fact('Expected every', span(job.expect_every_ms))),
    make('figure', { class: 'history' }, make('figcaption', { class: 'quiet' }, `Longest run: ${span(longest)}`), chart, runCells(name)),
    table([['Slot', 'name'], ['Result', 'short'], ['Attempt', 'short'], ['Host', 'name'], ['Token', 'short'], ['Started', 'short'], ['Took', 'short']], rows)];
}
