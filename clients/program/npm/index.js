'use strict';

const platform = `${process.platform}-${process.arch}`;

try {
  exports.path = require.resolve(`tenure-node-${platform}/tenure`);
} catch (cause) {
  throw new Error(
    `tenure-node has no program here: the package tenure-node-${platform} is not installed. ` +
      'On Linux, install again without --omit=optional. Other systems get no node: use the test double, or TENURE_HTTP=mem://.',
    { cause },
  );
}
