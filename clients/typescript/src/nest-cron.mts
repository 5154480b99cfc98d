/** The ES module entry point. It re-exports `nest-cron.js`, so `import` and `require` share all state. */

import * as all from './nest-cron.js';

export type * from './nest-cron.js';
export { OncePerTick, TenureCron } from './nest-cron.js';
export default all;
