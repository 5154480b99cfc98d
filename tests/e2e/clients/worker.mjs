// Leads an election until it is stopped, and prints each change. As "watcher", prints the election's events.

import { campaign, observe } from '../../../clients/tenure.mjs';

const [url, name] = process.argv.slice(2);
let stop = false;
process.on('SIGTERM', () => { stop = true; });
const say = (event, more = {}) => process.stdout.write(`${JSON.stringify({ event, ...more })}\n`);

if (name.startsWith('watcher')) {
  for await (const event of observe(url, 'eu/jobs')) say('heard', { what: event.event, leader: event.leader });
}

let last;
for await (const leadership of campaign(url, 'eu/jobs', name, { ttlMs: 1500, value: 'from JavaScript' })) {
  last = leadership;
  say('leads', { token: leadership.token });
  while (!stop) {
    const now = Number(process.hrtime.bigint());
    if (!leadership.check()) break;
    say('acts', { mono_ns: now, token: leadership.token });
    await new Promise((done) => { setTimeout(done, 10); });
  }
  say('stopped');
}
say('left', { believes: last?.check() ?? false });
