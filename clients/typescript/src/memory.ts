/** The address `mem://`: elections inside this process, for development. */

import { setImmediate } from 'node:timers/promises';
import { badOption } from './errors.js';
import type { Port } from './port.js';
import { MemoryStore } from './testing.js';

let shared: Port | undefined;

/** The port of this process's store, if `urls` selects it. Warns the first time. */
export function memoryPort(urls: string[], warn: (message: string) => void): Port | undefined {
  if (!urls.some((url) => /^mem:\/\//i.test(url))) return undefined;
  if (urls.length > 1) {
    const why = 'it elects only inside this process';
    throw badOption('mem:// cannot be combined with other addresses', why, 'name it alone, or remove it');
  }
  if (shared) return shared;
  shared = new MemoryStore().port;
  // Without I/O, a loop of attempts would starve the event loop.
  const features = shared.features.bind(shared);
  shared.features = (signal) => setImmediate(signal).then(features);
  warn('using mem://, so every process leads; use it only for development');
  return shared;
}
