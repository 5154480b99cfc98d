/** A port that is asked by HTTP. */

import * as http from 'node:http';
import * as https from 'node:https';
import type { TLSSocket } from 'node:tls';
import { type Credentials, readCredentials } from './credentials.js';
import { badOption, Refused } from './errors.js';
import type { ConnectOptions } from './options.js';
import type { Candidate, ElectionEvent, Port, Told, View } from './port.js';
import { onAbort } from './time.js';

const LONGEST_LINE = 1 << 20;
/** An election is told with all who wait for it. */
const LONGEST_BODY = 16 << 20;

/**
 * The short requests of all campaigns share these connections; an idle one keeps no process alive, and is closed before
 * the port does that. Agents of our own take no proxy from the environment.
 */
const POOL = { keepAlive: true, maxSockets: 4, timeout: 60_000 };
const pools = { plain: new http.Agent(POOL), secure: new https.Agent(POOL) };

/** Reads a JSON object, and its tokens as bigint: `JSON.parse` alone would round them. */
function parse<T>(text: string): T {
  let plain: unknown;
  try {
    plain = JSON.parse(text);
  } catch {
    // The parser's own message would quote the text, which may hold the key of a tenure.
  }
  if (typeof plain !== 'object' || plain === null) throw new Error('the answer is no JSON object');
  const quoted = text.replace(/("[^"\\]*(?:\\.[^"\\]*)*")(?:\s*:\s*(\d+)(?![\d.eE]))?/g, (all, name, digits) =>
    name === '"token"' && digits ? `"token":"${digits}"` : all,
  );
  return JSON.parse(quoted, (name, value) => (name === 'token' && /^\d+$/.test(value) ? BigInt(value) : value));
}

async function whole(response: http.IncomingMessage): Promise<string> {
  let text = '';
  for await (const piece of response) {
    text += piece;
    if (text.length > LONGEST_BODY) throw new Error(`the answer is longer than ${LONGEST_BODY} characters`);
  }
  return text;
}

/** A line that was cut off is not given. */
async function* lines(response: http.IncomingMessage): AsyncGenerator<string> {
  let rest = '';
  for await (const piece of response) {
    const found = (rest + piece).split(/\r?\n/);
    rest = found.pop() ?? '';
    yield* found;
    if (rest.length > LONGEST_LINE) throw new Error(`a line is longer than ${LONGEST_LINE} characters`);
  }
}

/** Something on the way may answer in the port's place, with words of its own. */
async function refusal(response: http.IncomingMessage): Promise<Refused> {
  const status = response.statusCode ?? 0;
  const said = await whole(response)
    .then(parse<Record<string, unknown>>)
    .catch(() => undefined);
  const word = (name: string, otherwise: string) => (typeof said?.[name] === 'string' ? said[name] : otherwise);
  return new Refused({
    title: word('title', `${status} ${response.statusMessage}`),
    detail: word('detail', 'this is no answer of Tenure'),
    next: word('next', 'check the URL, and what stands between this process and the port'),
    code: word('code', 'other'),
    status,
    retryable: status >= 500 || status === 408 || status === 429 || said?.retryable === true,
  });
}

function place(given: string): URL {
  // The messages do not repeat the URL, which may hold a password.
  const bad = (why: string, next: string) => badOption('that is no URL of an HTTP port', why, next);
  const scheme = /^([a-z][a-z\d+.-]*):\/\//i.exec(given)?.[1]?.toLowerCase();
  if (scheme && scheme !== 'http' && scheme !== 'https') {
    const next = 'name the address of `tenure node --http` or `tenure agent --http`, such as http://127.0.0.1:7480';
    throw bad(`${scheme}:// names a store, which speaks no HTTP`, next);
  }
  if (given.includes('@')) throw bad('it holds a user or password', 'give the token as tokenFile or token');
  try {
    return new URL(scheme ? given : `http://${given}`);
  } catch {
    throw bad('it cannot be read', 'write it as http://HOST:PORT');
  }
}

const pathOf = (election: string) => `/v1/elections/${encodeURIComponent(election)}`;
const seatOf = ({ election, id }: Candidate) => `${pathOf(election)}/candidates/${encodeURIComponent(id)}`;

interface Request {
  method: string;
  path: string;
  signal: AbortSignal;
  /** The answer goes on and on, so it gets a connection of its own. */
  isStream?: boolean;
}

export class HttpPort implements Port {
  readonly name: string;
  readonly #url: URL;
  readonly #options: ConnectOptions;
  #credentials: Credentials = { headers: {}, tls: {} };

  constructor(url: string, options: ConnectOptions) {
    this.#url = place(url);
    this.#options = options;
    this.name = this.#url.origin + this.#prefix;
  }

  get #prefix(): string {
    return this.#url.pathname.replace(/\/+$/, '');
  }

  get #isSecure(): boolean {
    return this.#url.protocol === 'https:';
  }

  async abilities(signal: AbortSignal): Promise<string[]> {
    this.#readFiles();
    try {
      const { can } = await this.#ask<{ can?: unknown }>('GET', '/v1', signal);
      return Array.isArray(can) ? can : [];
    } catch (error) {
      if (error instanceof Refused && error.status === 404) return [];
      throw error;
    }
  }

  async contend(who: Candidate, query: Record<string, string>, signal: AbortSignal): Promise<AsyncIterable<Told>> {
    const words = Object.entries(query).map(([name, value]) => `${name}=${encodeURIComponent(value)}`);
    const path = `${seatOf(who)}?${words.join('&')}`;
    const response = await this.#open({ method: 'PUT', path, signal, isStream: true });
    return (async function* () {
      for await (const line of lines(response)) if (line.trim()) yield parse<Told>(line);
    })();
  }

  check(who: Candidate, signal: AbortSignal): Promise<Told> {
    return this.#ask('POST', `${seatOf(who)}/check`, signal);
  }

  async release(who: Candidate, token: bigint | undefined, signal: AbortSignal): Promise<void> {
    await this.#ask('DELETE', seatOf(who) + (token === undefined ? '' : `?token=${token}`), signal);
  }

  async view(election: string, signal: AbortSignal): Promise<View> {
    this.#readFiles();
    return this.#ask('GET', pathOf(election), signal);
  }

  async *events(election: string, signal: AbortSignal): AsyncGenerator<ElectionEvent | null> {
    this.#readFiles();
    const response = await this.#open({ method: 'GET', path: `${pathOf(election)}/events`, signal, isStream: true });
    for await (const line of lines(response)) yield line.startsWith('data:') ? parse(line.slice(5)) : null;
  }

  #readFiles(): void {
    this.#credentials = readCredentials(this.#options, this.#isSecure);
  }

  async #ask<T>(method: string, path: string, signal: AbortSignal): Promise<T> {
    return parse(await whole(await this.#open({ method, path, signal })));
  }

  async #open(request: Request): Promise<http.IncomingMessage> {
    const response = await this.#send(request);
    response.setEncoding('utf8');
    if (response.statusCode !== 200) throw await refusal(response);
    return response;
  }

  #send(asked: Request): Promise<http.IncomingMessage> {
    const { method, path, signal, isStream } = asked;
    const body = method === 'POST' ? '{}' : undefined;
    return new Promise((answered, failed) => {
      signal.throwIfAborted();
      const request = (this.#isSecure ? https : http).request({
        ...this.#credentials.tls,
        // Given the URL itself, `https` of Node 18 ignores the path below.
        hostname: this.#url.hostname.replace(/^\[|\]$/g, ''),
        port: this.#url.port,
        method,
        path: this.#prefix + path,
        headers: { ...this.#credentials.headers, ...(body && { 'content-type': 'application/json' }) },
        agent: isStream ? false : pools[this.#isSecure ? 'secure' : 'plain'],
      });
      const cancel = onAbort(signal, () => {
        // A request that still waits for a connection would report its end only when it gets one.
        failed(signal.reason);
        request.destroy();
      });
      let isAnswered = false;
      request.on('close', cancel);
      request.on('response', (response) => {
        isAnswered = true;
        answered(response);
      });
      request.on('error', (error: NodeJS.ErrnoException) => {
        if (isAnswered || signal.aborted) return;
        // The port may have closed an idle connection just now.
        const wasIdle = request.reusedSocket && ['ECONNRESET', 'EPIPE'].includes(error.code ?? '');
        if (wasIdle) answered(this.#send(asked));
        else failed(this.#distrust(error, request.socket as TLSSocket | null) ?? error);
      });
      request.end(body);
    });
  }

  /** The failures of TLS that no second try mends. */
  #distrust(error: NodeJS.ErrnoException, socket: TLSSocket | null): Refused | undefined {
    const refused = (title: string, detail: string, next: string) => new Refused({ title, detail, next, code: 'tls' });
    if (socket?.authorizationError) {
      const next = 'name its CA in caFile or TENURE_HTTP_CA, and a host that the certificate names';
      return refused(`the certificate of ${this.name} cannot be trusted`, error.message, next);
    }
    if (/wrong version number|packet length too long/.test(error.message)) {
      return refused(`cannot encrypt to ${this.name}`, 'it speaks no TLS', 'write http://, or give it --http-certs');
    }
    const alert = /alert [a-z ]*(?:certificate|unknown ca|decrypt error)[a-z ]*/.exec(error.message)?.[0];
    if (!alert) return undefined;
    return refused(`${this.name} refuses the client certificate`, alert, 'name a valid one of the CA in --http-certs');
  }
}
