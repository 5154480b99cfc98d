// @ts-check
// Jobs and services: status text, run history charts, and the jobs page.

import { commandLine, isProblem, model } from './model.js';
import { timestamp, stat, electionUrl, el, elapsed, formatDuration, table } from './pictures.js';

/** @typedef {import('./model.js').Run} Run */
/** @typedef {import('./model.js').Job} Job */
/** @typedef {import('./model.js').Service} Service */

/** Maximum number of jobs whose runs are shown; each needs a request. */
const MAX_CHARTS = 60;
/** Number of runs that a node keeps per job. */
const MAX_RUNS = 32;
/** How long a service's last failure is shown. */
const FAILURE_SHOWN_MS = 86_400_000;
/** A symbol for each result, so that colour is never the only cue. @type {Record<Run['result'], string>} */
const RESULT_SYMBOLS = { succeeded: '', running: '▸', failed: '✕', timed_out: 'T', lost: '?' };

/** The same for conditions. Other problems get a triangle. @type {Record<string, string>} */
const CONDITION_SYMBOLS = { succeeded: '✓', restarting: '↻', restarted: '↻', retrying: '↻', failed: '✕', stopped: '✕', leaderless: '✕', unreadable: '✕' };

/** Why a service failed, in the words of `tenure status`. @type {Record<string, string>} */
const FAILURE_REASONS = { vanished: 'killed or cut off', check_failed: 'health check failed', promote_failed: '--on-promote failed', crashed: 'crashed' };

/** @param {{exit_code?: number | null, signal?: number | null}} exit */
const exitStatus = ({ exit_code: code, signal }) => (signal != null ? `signal ${signal}` : code != null ? `code ${code}` : null);

/** @param {Run} run */
function resultText(run) {
  const result = run.result === 'failed' && exitStatus(run) ? `failed with ${exitStatus(run)}` : run.result.replace('_', ' ');
  const notes = [run.is_backfill && 'backfill', run.reason?.replaceAll('_', ' ')].filter(Boolean);
  return notes.length ? `${result} (${notes.join(', ')})` : result;
}

/** @param {Run} run */
const hasFailed = (run) => run.result !== 'succeeded' && run.result !== 'running';

/** Nobody knows when a lost run ended. @param {Run} run */
const took = (run) => (run.duration_ms == null ? 'unknown' : formatDuration(run.duration_ms));

/** @param {Run} run */
const describe = (run) => `${new Date(run.started).toLocaleString()} on ${run.host}: ${resultText(run)}, duration ${took(run)}`;

/** @param {Run | null | undefined} run */
const ago = (run) => (run ? el('span', {}, elapsed(run.ended ?? run.started), ' ago') : 'never');

/** @param {Job} job */
const lastSuccess = (job) => (job.has_future_run && job.last_success ? new Date(job.last_success.started).toLocaleString() : ago(job.last_success));

/** The condition in a few words, and the details quietly beside it. @param {import('./model.js').Health} health @param {any[]} details */
function state(health, details) {
  const symbol = CONDITION_SYMBOLS[health.condition] ?? (isProblem(health) ? '▲' : '');
  const quiet = el('span', { class: 'value' }, details.filter(Boolean).flatMap((detail, index) => [index && detail[0] !== '(' ? ', ' : ' ', detail]).flat());
  return el('span', { title: `${health.label}${quiet.textContent}` }, el('span', { class: isProblem(health) ? 'bad' : 'quiet' }, `${symbol} ${health.label}`.trim()), quiet);
}

/** @param {Job} job */
function jobDetails(job) {
  const run = job.last_run;
  if (!run) return [job.error];
  if (job.removed_at) return [[elapsed(job.removed_at), ' ago']];
  if (job.has_future_run) return ['ran in the future: see tenure explain slot'];
  if (job.health.condition === 'overdue') return [['by ', elapsed(job.overdue_at ?? '')], run.result === 'running' && 'still running'];
  if (run.result === 'running') return [job.health.condition === 'running' ? ['for ', elapsed(run.started)] : 'running again'];
  if (job.state === 'retrying') return [job.retry_at && `at ${new Date(job.retry_at).toLocaleTimeString()}`, exitStatus(run) ?? resultText(run)];
  return [resultText(run).replace(job.health.label, '').trim(), job.retry_at && `retry due at ${new Date(job.retry_at).toLocaleTimeString()}`];
}

/** @param {Service} service @param {import('./model.js').Health} health */
function serviceDetails(service, health) {
  const failure = service.last_failure;
  return [health.condition === 'led' && service.state, health.condition === 'restarting' && service.state === 'running' && 'running again',
    (isProblem(health) || service.state === 'exited') && exitStatus(service) && `last exit with ${exitStatus(service)}`,
    service.restarts && `${service.restarts} ${service.restarts === 1 ? 'restart' : 'restarts'}`,
    failure && Date.now() - Date.parse(failure.at) < FAILURE_SHOWN_MS && `(last failure on ${failure.id}: ${FAILURE_REASONS[failure.reason] ?? 'failed'})`];
}

/** The state of an election's work, or null if there is nothing to say beyond who leads. @param {string} name */
export function workState(name) {
  const { health, work } = model.conditions.get(name) ?? {};
  const job = model.jobs.get(name);
  if (!health || !isProblem(health) && ['election', 'internal'].includes(health.kind)) return null;
  const { led, healthy, total } = health.partitions ?? {};
  if (health.partitions) return state(health, [isProblem(health) ? `(${healthy} of ${total} partitions are healthy)` : `(${led} of ${total} partitions have a leader)`]);
  // The two lists come from separate requests, between which a run may start or end.
  const isOutdated = !isProblem(health) && job?.health.condition !== health.condition;
  return state(health, work ? serviceDetails(work, health) : job && !isOutdated ? jobDetails(job) : []);
}

/** One cell per run, the latest on the right. @param {string} name @param {number} [count] @param {number} [begin] omits the runs that ended earlier */
export function runCells(name, count = MAX_RUNS, begin = 0) {
  const runs = model.runs.get(name)?.runs.filter((run) => run.result === 'running' || Date.parse(run.ended ?? run.started) >= begin).slice(-count) ?? [];
  const label = `${runs.length} runs, of which ${runs.filter(hasFailed).length} failed`;
  return el('div', { class: 'runs', role: 'img', 'aria-label': label }, runs.map((run) => el('i', { class: run.result, title: describe(run) }, RESULT_SYMBOLS[run.result])));
}

/** One bar per run, from zero to the longest run. @param {Run[]} runs */
function durationBars(runs) {
  const longest = Math.max(1, ...runs.map((run) => run.duration_ms ?? 0));
  const bars = runs.map((run, index) => {
    const height = Math.max(3, 100 * (run.duration_ms ?? 0) / longest);
    return el('rect', { class: run.result, x: 10 * index + 1, y: (100 - height).toFixed(1), width: 8, height: height.toFixed(1) }, el('title', {}, describe(run)));
  });
  const text = runs.some((run) => run.duration_ms != null) ? formatDuration(longest) : 'unknown';
  const chart = el('svg', { class: 'durations', viewBox: `0 0 ${10 * MAX_RUNS} 100`, preserveAspectRatio: 'none', role: 'img', 'aria-label': `Durations of ${runs.length} runs, the longest: ${text}` }, bars);
  return { chart, longest: text };
}

const legend = () => el('p', { class: 'quiet legend runs' }, Object.entries(RESULT_SYMBOLS).map(([result, symbol]) => el('span', {}, el('i', { class: result }, symbol), result.replace('_', ' '))));

/** @param {(name: string) => void} loadRuns */
export function jobsPage(loadRuns) {
  const title = el('h1', {}, 'Jobs');
  const jobs = [...model.jobs.values()];
  if (model.jobsError) return [title, el('p', { class: 'quiet' }, model.jobsError)];
  if (!jobs.length) return [title, el('p', { class: 'quiet' }, 'No runs are recorded. Run a job with: ', el('code', {}, `${commandLine('tenure run NAME --once-per 1d')} -- COMMAND`))];
  jobs.slice(0, MAX_CHARTS).forEach((job) => loadRuns(job.election));
  const count = (/** @type {string} */ state) => jobs.filter((job) => job.state === state).length;
  // Problems are listed first, so a truncated list that reaches a success has all of them.
  const hasAllProblems = !model.hasMoreJobs || count('succeeded') > 0;
  const alertStat = (/** @type {string} */ name, /** @type {number} */ number) => number > 0 && stat(name, el('span', { class: 'bad' }, !hasAllProblems && 'at least ', number));
  const atLeast = model.hasMoreJobs && 'at least ';
  const rows = jobs.map((job) => {
    const run = job.last_run;
    const runs = model.runs.get(job.election)?.runs ?? [];
    return { kind: isProblem(job.health) ? 'ill' : undefined, cells: [
      el('a', { href: electionUrl(job.election), title: job.election }, job.election), state(job.health, [...jobDetails(job), job.failed_runs && run && !hasFailed(run) && !isProblem(job.health) && `${job.failed_runs} failed before`, job.missed_ticks && `${job.missed_ticks} missed`, job.paused && job.health.condition !== 'paused' && 'paused']),
      runs.length > 0 && el('div', { class: 'history' }, durationBars(runs).chart, runCells(job.election)),
      run?.host ?? '–', run ? timestamp(run.started) : '–', run ? took(run) : '–', run ? lastSuccess(job) : '–',
    ] };
  });
  return [title,
    el('dl', {}, alertStat('Failed', count('failed')), alertStat('Overdue', count('overdue')), stat('Running', atLeast, count('running')), stat('Succeeded', atLeast, count('succeeded')),
      ['Retrying', 'Acknowledged', 'Removed', 'Scheduled'].map((name) => count(name.toLowerCase()) > 0 && stat(name, atLeast, count(name.toLowerCase())))),
    model.hasMoreJobs && el('p', { class: 'quiet' }, `Only ${jobs.length} jobs are shown, failed and overdue ones first. To list all: `, el('code', {}, commandLine('tenure jobs'))),
    table([['Job', 'name'], ['Result', 'work'], ['Recent runs', 'wide'], ['Host', 'name'], ['Started', 'short'], ['Took', 'short'], ['Last success', 'short']], rows, 'jobs'),
    legend()];
}

/** @param {Job} job */
export const jobStats = (job) => [stat('Last success', lastSuccess(job)), job.expect_every_ms != null && stat('Expected every', formatDuration(job.expect_every_ms)),
  !!job.failed_runs && stat('Failed runs', job.failed_runs, el('span', { class: 'value' }, ' last ', elapsed(job.last_failure_at ?? ''), ' ago')),
  !!job.missed_ticks && stat('Missed ticks', job.missed_ticks)];

/** The part of an election's page that shows its runs. @param {string} name */
export function runsSection(name) {
  const job = model.jobs.get(name);
  const runs = model.runs.get(name)?.runs ?? [];
  if (!job || !runs.length) return [];
  const { chart, longest } = durationBars(runs);
  const rows = [...runs].reverse().map((run) => ({ cells: [
    run.slot || '–', el('span', { class: hasFailed(run) ? 'bad' : null }, resultText(run)), run.attempt, run.host, run.token, timestamp(run.started), took(run),
  ] }));
  const gaps = [...job.gaps ?? []].reverse().map((gap) => ({ cells: [gap.first, gap.last, gap.count] }));
  const missed = gaps.length ? [el('h2', {}, 'Missed ticks'), table([['First', 'name'], ['Last', 'name'], ['Ticks', 'short']], gaps)] : [];
  return [...missed, el('h2', {}, 'Runs'),
    el('figure', { class: 'history' }, el('figcaption', { class: 'quiet' }, `Longest run: ${longest}`), chart, runCells(name)),
    table([['Slot', 'name'], ['Result', 'short'], ['Attempt', 'short'], ['Host', 'name'], ['Token', 'short'], ['Started', 'short'], ['Took', 'short']], rows)];
}
