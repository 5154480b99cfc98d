/** Tokens and certificates, read from files in UTF-8 or UTF-16. */

import { readFileSync } from 'node:fs';
import { createSecureContext } from 'node:tls';
import { badOption, messageOf } from './errors.js';
import type { ConnectOptions } from './options.js';

export interface Credentials {
  headers: Record<string, string>;
  tls: { ca?: string; cert?: string; key?: string };
}

/** The error omits the path: people put the secret itself there by mistake. */
function text(path: string, what: string): string {
  let bytes: Buffer;
  try {
    bytes = readFileSync(path);
  } catch (error) {
    const why = String((error as { code?: string }).code);
    throw badOption(`cannot read ${what}`, why, 'give the path of a file that this user may read');
  }
  const isEvenLength = bytes.length % 2 === 0;
  if (isEvenLength && bytes[0] === 0xfe && bytes[1] === 0xff) bytes.swap16();
  const decoded = bytes.toString(bytes[0] === 0xff && bytes[1] === 0xfe ? 'utf16le' : 'utf8');
  // `trim` also removes a byte order mark.
  const lines = decoded.split(/[\r\n]+/).map((line) => line.trim());
  return lines.filter(Boolean).join('\n');
}

function authorizationHeader({
  token,
  tokenFile = process.env.TENURE_HTTP_TOKEN_FILE,
}: ConnectOptions): Record<string, string> {
  if (!token && !tokenFile) return {};
  const lines = (token || text(tokenFile ?? '', 'the token (tokenFile, TENURE_HTTP_TOKEN_FILE)')).trim().split('\n');
  // A single line is the token even if it starts with #.
  const secret = lines.find((line) => lines.length === 1 || !line.startsWith('#')) ?? '';
  if (!/^[!-~]+$/.test(secret)) {
    throw badOption('the token cannot be sent', 'it is not one word of ASCII', "copy the port's --http-token-file");
  }
  return { authorization: `Bearer ${secret}` };
}

function pem(path: string, what: string): string {
  const found = text(path, what);
  if (found.includes('-----BEGIN ')) return `${found}\n`;
  throw badOption(`cannot use ${what}`, `${path} is not in PEM`, 'name a file with a line -----BEGIN ...');
}

function certificates(options: ConnectOptions, previous?: Credentials['tls']): Credentials['tls'] {
  const { env } = process;
  const { caFile = env.TENURE_HTTP_CA, certFile = env.TENURE_HTTP_CERT, keyFile = env.TENURE_HTTP_KEY } = options;
  const trust = caFile ? { ca: pem(caFile, 'the CA (caFile, TENURE_HTTP_CA)') } : {};
  if (!certFile && !keyFile) return trust;
  const identity = {
    cert: pem(certFile ?? '', 'the client certificate (certFile, TENURE_HTTP_CERT)'),
    key: pem(keyFile || (certFile ?? ''), 'the key (keyFile, TENURE_HTTP_KEY)'),
  };
  try {
    // Every check reads the files, and parsing them would cost more than the request.
    if (identity.cert !== previous?.cert || identity.key !== previous.key) createSecureContext(identity);
  } catch (error) {
    throw badOption('cannot use the client certificate', messageOf(error), 'name its identity key, without a password');
  }
  return { ...trust, ...identity };
}

export function readCredentials(options: ConnectOptions, isSecure: boolean, previous?: Credentials): Credentials {
  return { headers: authorizationHeader(options), tls: isSecure ? certificates(options, previous?.tls) : {} };
}
