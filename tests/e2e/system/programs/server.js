const { execFile } = require('node:child_process');
const { createServer } = require('node:http');

const server = createServer((_request, response) => execFile('./work', (_error, output) => response.end(output)));
server.listen(process.env.PORT, '127.0.0.1');
// A second SIGTERM ends the process at once.
process.once('SIGTERM', () => server.close());
