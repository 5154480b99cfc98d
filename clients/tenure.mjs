// @ts-check
/**
 * Leads and observes elections of Tenure over HTTP. Node 26 or later, or a browser; no dependencies.
 *
 *     for await (const leadership of campaign('http://127.0.0.1:7480', 'billing', 'worker-1')) {
 *       while (leadership.check()) await write(leadership.token); // let the resource refuse lower tokens
 *     }
 *
 * A body that ends while it leads has done its work: the next one leads at once. After a loss, a hand-over or a
 * broken connection it contends again. To leave from outside the loop, abort the option `signal`: `check()` turns
 * false, and the next one leads when the body has ended. The package in clients/typescript can do more.
 */

const TTL_MS = 4800;

/** One clock stands still while the machine sleeps, the other one can be set: what lasts, lasts by both. */
const clocks = () => [performance.now(), Date.now()];
/** @param {number[]} until */
const isAhead = (until) => clocks().every((now, clock) => now < until[clock]);
/** @param {number} ms */
const sleep = (ms) => new Promise((done) => { setTimeout(done, ms); });
/**
 * Whether `fetch` found nobody at the other end, as before a node has started.
 * @param {any} error
 */
const isUnreachable = (error) => /^(E[A-Z]+|EAI_AGAIN|UND_ERR_SOCKET|UND_ERR_CONNECT_TIMEOUT)$/.test(error?.cause?.code);

/** The server said no: what happened, why, and what to do next. */
export class Refused extends Error {
  /** @param {{title: string, detail: string, next: string, code: string, retryable: boolean}} problem */
  constructor(problem) {
    super(`${problem.title}: ${problem.detail}. ${problem.next}`);
    this.code = problem.code;
    this.retryable = problem.retryable;
  }
}

/**
 * @param {string} url
 * @param {string | undefined} token
 * @param {string} method
 * @param {string} path
 * @param {{signal?: AbortSignal, last?: string}} [how]
 */
async function request(url, token, method, path, how = {}) {
  /** @type {Record<string, string>} */
  const headers = method === 'POST' ? { 'Content-Type': 'application/json' } : {};
  if (token) headers.Authorization = `Bearer ${token}`;
  if (how.last) headers['Last-Event-ID'] = how.last;
  const body = method === 'POST' ? '{}' : undefined;
  const base = /^[a-z]+:\/\//i.test(url) ? url : `http://${url}`;
  const response = await fetch(new URL(path, base), { method, headers, body, signal: how.signal });
  if (response.ok) return response;
  // Something on the way may say so, which has words of its own.
  const other = { title: `${response.status} ${response.statusText}`, detail: 'the response is not from Tenure', next: 'Check the URL and any proxy', code: 'other', retryable: response.status >= 500 };
  throw new Refused({ ...other, ...await response.json().catch(() => null) });
}

/** @param {Response} response */
async function* lines(response) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  for (let rest = ''; reader;) {
    const { value, done } = await reader.read();
    if (done) return;
    const whole = (rest + value).split('\n');
    rest = whole.pop() ?? '';
    yield* whole;
  }
}

/** One tenure. Ask `check` before each effect. */
export class Leadership {
  /** @param {number} token */
  constructor(token) {
    this.token = token;
    this.until = [0, 0];
    /** An operator, or a better candidate, asks this one to stop its work. */
    this.askedToHandOver = false;
    this.isOver = false;
  }

  /** Whether this process may still act: compares numbers, and asks nobody. What is over stays over. */
  check() {
    if (this.askedToHandOver || !isAhead(this.until)) this.isOver = true;
    return !this.isOver;
  }
}

/** @typedef {{token?: string, ttlMs?: number, value?: string, priority?: number, rank?: number, signal?: AbortSignal}} Options */

/**
 * Contends, and gives each tenure. `value`, `priority` and `rank` as in `tenure campaign`.
 *
 * @param {string} url
 * @param {string} election
 * @param {string} id
 * @param {Options} [options]
 * @returns {AsyncGenerator<Leadership, void, void>}
 */
export function campaign(url, election, id, options = {}) {
  const leaving = new AbortController();
  const leave = () => leaving.abort();
  if (options.signal?.aborted) leave();
  options.signal?.addEventListener('abort', leave, { signal: leaving.signal });
  /** @type {() => void} */
  let end = () => {};
  const ended = new Promise((/** @type {(value: void) => void} */ done) => { end = done; }).then(leave);
  const all = tenures(url, election, id, { ...options, signal: leaving.signal }, end);
  const [next, close] = [all.next.bind(all), all.return.bind(all)];
  // A generator that waits hears of `return` only at its next `yield`.
  const quit = () => { leave(); return close(); };
  let hasLoop = false;
  // A loop gets an iterator of its own: only its `return` says that the body has ended.
  const loop = { next: () => { hasLoop = true; return next(); }, return: quit, throw: all.throw.bind(all), [Symbol.asyncIterator]: () => loop };
  return Object.assign(all, {
    [Symbol.asyncIterator]: () => loop,
    async return() {
      if (!hasLoop) return quit();
      leave();
      // The body itself may wait for this, so the wait has an end.
      await new Promise((done) => {
        const timer = setTimeout(done, options.ttlMs ?? TTL_MS);
        ended.then(() => done(clearTimeout(timer)));
      });
      return { done: true, value: undefined };
    },
  });
}

/**
 * Contends anew whenever a connection is over.
 *
 * @param {string} url
 * @param {string} election
 * @param {string} id
 * @param {Options & {signal: AbortSignal}} options
 * @param {() => void} end
 * @returns {AsyncGenerator<Leadership, void, void>}
 */
async function* tenures(url, election, id, options, end) {
  try {
    for (let isFirst = true; !options.signal.aborted; isFirst = false) {
      try {
        for await (const leadership of contest(url, election, id, options)) {
          yield leadership;
          // The work has stopped by itself.
          if (leadership.check()) return;
          if (leadership.askedToHandOver) break;
        }
      } catch (error) {
        if (options.signal.aborted) return;
        // The id is free again when the former lease is over. A wrong URL or certificate shows at the first try.
        const mayRetry = error instanceof Refused ? error.retryable || error.code === 'duplicate' : !isFirst || isUnreachable(error);
        if (!mayRetry) throw error;
        if (isFirst) console.warn(`tenure: cannot contend for ${election} yet, retrying: ${/** @type {any} */ (error).cause ?? error}`);
      }
      if (!options.signal.aborted) await sleep(500);
    }
  } finally {
    end();
  }
}

/**
 * Contends for as long as one connection lives.
 *
 * @param {string} url
 * @param {string} election
 * @param {string} id
 * @param {Options & {signal: AbortSignal}} options
 * @returns {AsyncGenerator<Leadership, void, void>}
 */
async function* contest(url, election, id, options) {
  const { token, ttlMs = TTL_MS, signal, ...parameters } = options;
  const path = `/v1/elections/${encodeURIComponent(election)}/candidates/${encodeURIComponent(id)}`;
  // A check that fails to come for a ttl ends the tenure: a process that hangs does not lead on.
  const query = new URLSearchParams({ ttl_ms: String(ttlMs), checks: 'true' });
  for (const [name, value] of Object.entries(parameters)) if (value != null) query.set(name, String(value));
  const connection = new AbortController();
  const hangUp = () => connection.abort();
  signal.addEventListener('abort', hangUp);
  const response = await request(url, token, 'PUT', `${path}?${query}`, { signal: connection.signal })
    .finally(() => signal.removeEventListener('abort', hangUp));
  /** @type {Leadership | null} */
  let current = null;
  let isOpen = true;
  /** @type {(() => void)[]} */
  let waiting = [];
  const changed = () => new Promise((/** @type {(value: void) => void} */ done) => { waiting.push(done); });
  const notify = () => waiting.splice(0).forEach((wake) => wake());

  const listen = async () => {
    try {
      for await (const line of lines(response)) {
        const event = JSON.parse(line);
        if (event.event === 'elected') current = new Leadership(event.token);
        else if (event.event === 'hand_over' && current) current.askedToHandOver = true;
        else if (event.event === 'lost' && current) [current.until, current] = [[0, 0], null];
        else continue;
        notify();
      }
    } catch { /* The connection broke: what was told last counts until its end. */ }
    isOpen = false;
    notify();
  };
  const keepChecking = async () => {
    for (let responded = performance.now(); isOpen;) {
      let leadership = current;
      const sent = clocks();
      try {
        // The next one still comes within the ttl when this one gets no response.
        const check = await (await request(url, token, 'POST', `${path}/check`, { signal: AbortSignal.timeout(Math.ceil(ttlMs / 2)) })).json();
        responded = performance.now();
        if (isOpen && leadership && leadership === current && check.token === leadership.token) {
          // It was checked late, and lasts: the work may begin anew.
          if (leadership.isOver && !leadership.askedToHandOver) current = leadership = new Leadership(leadership.token);
          // Counted from before the request, so that no delay makes it believe too long.
          // A response that was long on its way takes nothing back that an earlier one promised.
          const promised = leadership.until;
          leadership.until = sent.map((clock, at) => Math.max(clock + check.valid_ms, promised[at] ?? 0));
        }
      } catch { /* The next one may get through; until then the deadline stays. */ }
      // A machine that vanishes closes no connection.
      if (performance.now() - responded > 2 * ttlMs) connection.abort();
      notify();
      // A tenure that has just begun is checked at once. After a silence of the store, little of the lease may be
      // left to hear that it was renewed.
      const isShort = leadership !== null && !isAhead(leadership.until.map((clock) => clock - ttlMs / 2));
      if (current === leadership) await Promise.race([sleep(ttlMs / (isShort ? 32 : 8)), changed()]);
    }
  };
  // The checks go on while the body ends, so that a slow one keeps others out.
  const stopWork = () => {
    if (current) current.askedToHandOver = true;
    notify();
  };
  signal.addEventListener('abort', stopWork);
  listen();
  keepChecking();
  try {
    while (!signal.aborted && (isOpen || current)) {
      const leadership = /** @type {Leadership | null} */ (current);
      if (leadership && !leadership.isOver && isAhead(leadership.until)) yield leadership;
      else if (isOpen) await changed();
      else return;
    }
  } finally {
    const held = /** @type {Leadership | null} */ (current);
    isOpen = false;
    signal.removeEventListener('abort', stopWork);
    // Before it is said: then another one may lead.
    if (held) held.isOver = true;
    notify();
    // Says that the work has stopped. When that does not arrive, the lease runs out.
    await request(url, token, 'DELETE', path + (held ? `?token=${held.token}` : ''), { signal: AbortSignal.timeout(ttlMs) }).catch(() => {});
    connection.abort();
  }
}

/**
 * What happens to an election, beginning with how it stands. Goes on over broken connections.
 *
 * @param {string} url
 * @param {string} election
 * @param {{token?: string}} [options]
 */
export async function* observe(url, election, options = {}) {
  let last = '';
  for (;;) {
    const connection = new AbortController();
    // A machine that vanishes closes no connection. One that is there says something every 15 s.
    const startIdleTimer = () => setTimeout(() => connection.abort(), 30_000);
    let [number, data, idleTimer] = [last, '', startIdleTimer()];
    try {
      const path = `/v1/elections/${encodeURIComponent(election)}/events`;
      for await (const line of lines(await request(url, options.token, 'GET', path, { last, signal: connection.signal }))) {
        clearTimeout(idleTimer);
        idleTimer = startIdleTimer();
        if (line.startsWith('id: ')) number = line.slice(4);
        else if (line.startsWith('data: ')) data = line.slice(6);
        else if (line === '') {
          // An event ends with an empty line. What was cut off comes again.
          const complete = data;
          [last, data] = [number, ''];
          if (complete) yield JSON.parse(complete);
        }
      }
    } catch (error) {
      if (error instanceof Refused && !error.retryable) throw error;
    } finally {
      clearTimeout(idleTimer);
      connection.abort();
    }
    await sleep(500);
  }
}
