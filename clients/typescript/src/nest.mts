/** The ES module entry point. It re-exports `nest.js`, so `import` and `require` share one copy of all state. */

import * as all from './nest.js';

export type * from './nest.js';
export { LeaderOnly, TenureModule, TenureService } from './nest.js';
export default all;
