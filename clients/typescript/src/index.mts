/** The ES module entry point. It re-exports `index.js`, so `import` and `require` share one copy of all state. */

import * as all from './index.js';

export type * from './index.js';
export {
  LockLost,
  lead,
  leader,
  local,
  observe,
  Refused,
  reportRun,
  resume,
  Stopped,
  start,
  tryLead,
  Unavailable,
} from './index.js';
export default all;
