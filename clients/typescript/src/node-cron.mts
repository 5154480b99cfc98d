/** The ES module entry point. It re-exports `node-cron.js`, so `import` and `require` share one copy of all state. */

import * as all from './node-cron.js';

export type * from './node-cron.js';
export { coordinator } from './node-cron.js';
export default all;
