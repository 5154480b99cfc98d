/** The HTTP client for one port. */

import * as http from 'node:http';
import * as https from 'node:https';
import { finished } from 'node:stream/promises';
import type { TLSSocket } from 'node:tls';
import { type Credentials, readCredentials } from './credentials.js';
import { badOption, Refused } from './errors.js';
import { lookup } from './lookup.js';
import type { ConnectOptions } from './options.js';
import type { Candidate, ElectionEvent, Port, PortMessage, Query, View } from './port.js';
import { onAbort } from './time.js';

const MAX_LINE_LENGTH = 1 << 20;
/** The state of an election lists all waiting candidates. */
const MAX_BODY_LENGTH = 16 << 20;

/**
 * The short requests of all campaigns share these connections; an idle one keeps no process alive, and is closed before
 * the port does that. Dedicated agents ignore the proxy settings of the environment.
 */
const POOL = { keepAlive: true, maxSockets: 4, timeout: 60_000 };
const pools = { plain: new http.Agent(POOL), secure: new https.Agent(POOL) };
/** Releases and reports wait for the store, and no check may queue behind them. */
const WRITE_POOL = { ...POOL, maxSockets: 16 };
const writePools = { plain: new http.Agent(WRITE_POOL), secure: new https.Agent(WRITE_POOL) };

/** Reads a token from its digits, because a number would round it. */
function reviveToken(name: string, value: unknown, { source = '' }: { source?: string }): unknown {
  return name === 'token' && /^\d+$/.test(source) ? BigInt(source) : value;
}

/** Reads a JSON object, and its tokens as bigint. */
function parse<T>(text: string): T {
  let parsed: unknown;
  try {
    parsed = JSON.parse(text, reviveToken);
  } catch {
    // The parser's own message would quote the text, which may contain a resume key.
  }
  if (typeof parsed !== 'object' || parsed === null) throw new Error('the response is not a JSON object');
  return parsed as T;
}

async function readBody(response: http.IncomingMessage): Promise<string> {
  let text = '';
  for await (const chunk of response) {
    text += chunk;
    if (text.length > MAX_BODY_LENGTH) throw new Error(`the response is longer than ${MAX_BODY_LENGTH} characters`);
  }
  return text;
}

/** Yields complete lines only. */
async function* lines(response: http.IncomingMessage): AsyncGenerator<string> {
  let rest = '';
  for await (const chunk of response) {
    const found = (rest + chunk).split(/\r?\n/);
    rest = found.pop() ?? '';
    yield* found;
    if (rest.length > MAX_LINE_LENGTH) throw new Error(`a line is longer than ${MAX_LINE_LENGTH} characters`);
  }
}

/** A proxy may respond in place of the port, with a body of any format. */
async function parseError(response: http.IncomingMessage): Promise<Refused> {
  const status = response.statusCode ?? 0;
  const problem = await readBody(response)
    .then(parse<Record<string, unknown>>)
    .catch(() => undefined);
  const field = (name: string, fallback: string) => (typeof problem?.[name] === 'string' ? problem[name] : fallback);
  return new Refused({
    title: field('title', `${status} ${response.statusMessage}`),
    detail: field('detail', 'the response is not a Tenure error'),
    next: field('next', 'check the URL, and any proxy between this process and the port'),
    code: field('code', 'other'),
    status,
    slot: field('slot', '') || undefined,
    retryable: status >= 500 || status === 408 || status === 429 || problem?.retryable === true,
  });
}

/** Ports only gain features, so one that lists this has all that do not depend on its store. */
const NEWEST_FEATURE = 'died';

function tooOld(url: string, version: unknown): Refused {
  return new Refused({
    title: `the agent or node at ${url} is too old`,
    detail: `it runs Tenure ${version}, which lacks features that this client library needs`,
    next: 'upgrade Tenure there, or use the client library of that version',
    code: 'unsupported',
    status: 200,
  });
}

function noApi(url: string): Refused {
  return new Refused({
    title: `${url} does not serve Tenure's API`,
    detail: 'GET /v1 responded with 404',
    next: 'check the address and any proxy; if both are right, upgrade Tenure there, which is too old',
    code: 'other',
    status: 404,
  });
}

function parseUrl(given: string): URL {
  // The messages do not repeat the URL, which may contain a password.
  const bad = (why: string, next: string) => badOption('invalid URL for an HTTP port', why, next);
  const scheme = /^([a-z][a-z\d+.-]*):\/\//i.exec(given)?.[1]?.toLowerCase();
  if (scheme && scheme !== 'http' && scheme !== 'https') {
    const next = scheme.startsWith('tenure')
      ? 'name the address of `tenure node --http` or `tenure agent --http`, such as http://127.0.0.1:7480'
      : "run `tenure agent --url` with that URL, and name the agent's --http address here";
    throw bad(`${scheme}:// names a store, not an HTTP port`, next);
  }
  if (given.includes('@')) throw bad('it contains a user or password', 'give the token as tokenFile or token');
  try {
    return new URL(scheme ? given : `http://${given}`);
  } catch {
    throw bad('it cannot be parsed', 'write it as http://HOST:PORT');
  }
}

const electionPath = (election: string) => `/v1/elections/${encodeURIComponent(election)}`;

function candidatePath({ election, id }: Candidate, query: Query, suffix = ''): string {
  const pairs = Object.entries(query).filter(([, value]) => value != null);
  const search = pairs.map(([name, value]) => `${name}=${encodeURIComponent(String(value))}`).join('&');
  return `${electionPath(election)}/candidates/${encodeURIComponent(id)}${suffix}${search && `?${search}`}`;
}

interface Request {
  method: string;
  path: string;
  signal: AbortSignal;
  /** A streaming response gets a dedicated connection. */
  isStream?: boolean;
  isWrite?: boolean;
  /** Its dedicated connection keeps no process alive. */
  isBackground?: boolean;
}

export class HttpPort implements Port {
  readonly name: string;
  readonly #url: URL;
  readonly #options: ConnectOptions;
  #credentials: Credentials | undefined;

  constructor(url: string, options: ConnectOptions) {
    this.#url = parseUrl(url);
    this.#options = options;
    this.name = this.#url.origin + this.#prefix;
  }

  get #prefix(): string {
    return this.#url.pathname.replace(/\/+$/, '');
  }

  get #isSecure(): boolean {
    return this.#url.protocol === 'https:';
  }

  async features(signal: AbortSignal): Promise<string[]> {
    this.#readFiles();
    const info = await this.#call<{ can?: unknown; version?: unknown }>('GET', '/v1', signal).catch((error) => {
      throw error instanceof Refused && error.status === 404 ? noApi(this.name) : error;
    });
    const features = Array.isArray(info.can) ? info.can : [];
    // A port whose store has no candidates lists nothing, and explains that in response to the `PUT`.
    if (features.length > 0 && !features.includes(NEWEST_FEATURE)) throw tooOld(this.name, info.version);
    return features;
  }

  async contend(candidate: Candidate, query: Query, signal: AbortSignal): Promise<AsyncGenerator<PortMessage, void>> {
    const response = await this.#open({ method: 'PUT', path: candidatePath(candidate, query), signal, isStream: true });
    return (async function* () {
      for await (const line of lines(response)) if (line.trim()) yield parse<PortMessage>(line);
    })();
  }

  check(candidate: Candidate, query: Query, signal: AbortSignal): Promise<PortMessage> {
    this.#readFiles();
    return this.#call('POST', candidatePath(candidate, query, '/check'), signal);
  }

  async release(candidate: Candidate, query: Query, signal: AbortSignal): Promise<void> {
    this.#readFiles();
    await this.#call('DELETE', candidatePath(candidate, query), signal, query.resume !== undefined);
  }

  async report(candidate: Candidate, query: Query, signal: AbortSignal): Promise<void> {
    const suffix = query.token === undefined ? '/runs' : '/result';
    await this.#call('POST', candidatePath(candidate, query, suffix), signal, true);
  }

  async watchRun(candidate: Candidate, query: Query, signal: AbortSignal): Promise<void> {
    this.#readFiles();
    const path = candidatePath(candidate, query, '/result');
    const response = await this.#open({ method: 'PUT', path, signal, isStream: true, isBackground: true });
    await finished(response.resume()).catch(() => {});
  }

  async view(election: string, signal: AbortSignal): Promise<View> {
    this.#readFiles();
    return this.#call('GET', electionPath(election), signal);
  }

  async *events(election: string, signal: AbortSignal): AsyncGenerator<ElectionEvent | null> {
    this.#readFiles();
    const response = await this.#open({
      method: 'GET',
      path: `${electionPath(election)}/events`,
      signal,
      isStream: true,
    });
    for await (const line of lines(response)) yield line.startsWith('data:') ? parse(line.slice(5)) : null;
  }

  #readFiles(): void {
    try {
      this.#credentials = readCredentials(this.#options, this.#isSecure, this.#credentials);
    } catch (error) {
      // A file that is being replaced may be missing or empty for a moment.
      if (!this.#credentials) throw error;
    }
  }

  async #call<T>(method: string, path: string, signal: AbortSignal, isWrite = false): Promise<T> {
    return parse(await readBody(await this.#open({ method, path, signal, isWrite })));
  }

  async #open(request: Request): Promise<http.IncomingMessage> {
    const response = await this.#send(request);
    response.setEncoding('utf8');
    if (response.statusCode !== 200) throw await parseError(response);
    return response;
  }

  #send(options: Request): Promise<http.IncomingMessage> {
    const { method, path, signal, isStream, isWrite, isBackground } = options;
    const body = method === 'POST' ? '{}' : undefined;
    return new Promise((resolve, reject) => {
      signal.throwIfAborted();
      const request = (this.#isSecure ? https : http).request(this.#url, {
        ...this.#credentials?.tls,
        lookup,
        method,
        path: this.#prefix + path,
        headers: { ...this.#credentials?.headers, ...(body && { 'content-type': 'application/json' }) },
        agent: isStream ? false : (isWrite ? writePools : pools)[this.#isSecure ? 'secure' : 'plain'],
      });
      const cancel = onAbort(signal, () => {
        // A request that still waits for a connection would report its end only when it gets one.
        reject(signal.reason);
        request.destroy();
      });
      let hasResponse = false;
      if (isBackground) request.on('socket', (socket) => socket.unref());
      request.on('close', cancel);
      request.on('response', (response) => {
        hasResponse = true;
        resolve(response);
      });
      request.on('error', (error: NodeJS.ErrnoException) => {
        if (hasResponse || signal.aborted) return;
        // The port may have closed an idle connection just now.
        const wasIdle = request.reusedSocket && ['ECONNRESET', 'EPIPE'].includes(error.code ?? '');
        if (wasIdle) resolve(this.#send(options));
        else reject(this.#tlsError(error, request.socket as TLSSocket | null) ?? error);
      });
      request.end(body);
    });
  }

  /** TLS failures that a retry cannot fix. */
  #tlsError(error: NodeJS.ErrnoException, socket: TLSSocket | null): Refused | undefined {
    const refused = (title: string, detail: string, next: string) => new Refused({ title, detail, next, code: 'tls' });
    if (socket?.authorizationError) {
      const next = 'name its CA in caFile or TENURE_HTTP_CA, and a host that the certificate names';
      return refused(`the certificate of ${this.name} cannot be trusted`, error.message, next);
    }
    if (/wrong version number|packet length too long/.test(error.message)) {
      return refused(
        `cannot use TLS with ${this.name}`,
        'it does not use TLS',
        'write http://, or give it --http-certs',
      );
    }
    const alert = /alert [a-z ]*(?:certificate|unknown ca|decrypt error)[a-z ]*/.exec(error.message)?.[0];
    if (!alert) return undefined;
    return refused(`${this.name} rejects the client certificate`, alert, 'use one signed by the CA in --http-certs');
  }
}
