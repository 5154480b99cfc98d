/** Name resolution that tolerates a slow or failing name server. */

import * as dns from 'node:dns';
import type { LookupFunction } from 'node:net';

/** How long a lookup may take before the last addresses serve instead. */
const SLOW_LOOKUP_MS = 250;

const lastAddresses = new Map<string, dns.LookupAddress[]>();
/** A lookup outlives the request that started it, so that a retry gets its result. */
const pending = new Map<string, Promise<dns.LookupAddress[]>>();

function startLookup(host: string, options: dns.LookupOptions): Promise<dns.LookupAddress[]> {
  const last = lastAddresses.get(host);
  const result = new Promise<dns.LookupAddress[]>((resolve, reject) => {
    if (last) setTimeout(resolve, SLOW_LOOKUP_MS, last).unref();
    dns.lookup(host, { ...options, all: true }, (error, addresses) => {
      pending.delete(host);
      if (!error) lastAddresses.set(host, addresses);
      const known = lastAddresses.get(host);
      if (known) resolve(known);
      else reject(error);
    });
  });
  pending.set(host, result);
  return result;
}

export const lookup: LookupFunction = (host, options, callback) => {
  (pending.get(host) ?? startLookup(host, options)).then(
    (all) => (options.all ? callback(null, all) : callback(null, all[0]?.address ?? '', all[0]?.family)),
    (error) => callback(error, ''),
  );
};
