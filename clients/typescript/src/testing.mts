/** The ES module entry point. It re-exports `testing.js`, so `import` and `require` share one copy of all state. */

import * as all from './testing.js';

export type * from './testing.js';
export { MemoryStore } from './testing.js';
export default all;
