/** The ports that a campaign or an observer asks in turn, and what it says while they fail. */

import { badOption, hasCode, wordsOf } from './errors.js';
import { HttpPort } from './http.js';
import type { ConnectOptions } from './options.js';
import type { Port } from './port.js';
import { now, sleep } from './time.js';

type Log = (message: string) => void;

const LONGEST_PAUSE_MS = 400;
const REPEAT_MS = 60_000;

const toConsole: Log = (message) => console.warn(`tenure: ${message}`);
/** When each log was told of each trouble that lasts: a hundred campaigns say it once. */
const troubles = new WeakMap<Log, Map<string, number>>();

function listed(options: ConnectOptions): Port[] {
  if (options.store) return [options.store.port];
  const given = options.url ?? (process.env.TENURE_HTTP?.trim() || '127.0.0.1:7480');
  const urls = [given].flat().flatMap((list) => list.split(/[\s,]+/).filter(Boolean));
  if (urls.length === 0) throw badOption('there is no port to ask', 'the list of URLs is empty', 'name one');
  return urls.map((url) => new HttpPort(url, options));
}

export class Ports {
  readonly #all: Port[];
  readonly #log: Log;
  readonly #said: Map<string, number>;
  readonly #names: string;
  #turn = 0;
  #failures = 0;
  #refusal: string | undefined;

  constructor(options: ConnectOptions) {
    this.#all = listed(options);
    this.#names = this.#all.map((port) => port.name).join(', ');
    this.#log = options.log ?? toConsole;
    this.#said = troubles.get(this.#log) ?? new Map();
    troubles.set(this.#log, this.#said);
  }

  get present(): Port {
    return this.#all[this.#turn % this.#all.length] as Port;
  }

  get count(): number {
    return this.#all.length;
  }

  /** Whether each port has failed since one answered. */
  get haveAllFailed(): boolean {
    return this.#failures >= this.#all.length;
  }

  /** Begins at the first port again, which is meant to be the nearest. */
  rewind(): void {
    this.#turn = 0;
  }

  answered(): void {
    this.#failures = 0;
    this.#refusal = undefined;
    if (this.#said.delete(this.#names)) this.log(`${this.present.name} answers`);
  }

  /** Turns to the next port, after a pause that grows. */
  async failed(error: unknown, signal: AbortSignal | undefined): Promise<void> {
    this.#failures += 1;
    if (hasCode(error, 'duplicate', 'banned')) {
      // Every port would say the same.
      if (this.#refusal !== error.code) this.log(`trying on after a refusal: ${error.message}`);
      this.#refusal = error.code;
    } else {
      this.#turn += 1;
      // A port whose connection broke is asked once more before it counts as silent.
      if (this.#failures > this.#all.length && !this.#said.has(this.#names)) {
        this.#said.set(this.#names, now());
        const next = 'Is `tenure node --http` or `tenure agent` running there?';
        this.log(`no port answers at ${this.#names}, trying on: ${wordsOf(error)}. ${next}`);
      }
    }
    const rounds = Math.floor(this.#failures / this.#all.length);
    await sleep(Math.min(LONGEST_PAUSE_MS, 20 * 2 ** rounds) * (0.5 + Math.random() / 2), signal);
  }

  log(message: string): void {
    try {
      this.#log(message);
    } catch {
      // A log that fails must not end the checks while a body runs.
    }
  }

  /** Says something on this subject at most once a minute. */
  logRarely(subject: string, message: string): void {
    if (now() - (this.#said.get(subject) ?? -REPEAT_MS) < REPEAT_MS) return;
    this.#said.set(subject, now());
    this.log(message);
  }
}
