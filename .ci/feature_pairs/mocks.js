// The backends, the authorization service and the OpenID provider of .ci/pairs, on loopback.
// They are in JavaScript because Python's standard library has neither HTTP/2 nor signatures.
// Usage: node mocks.js ISSUER BACKEND... Prints one line of JSON with the ports, the key set and each user's token.
'use strict';

const crypto = require('node:crypto');
const { once } = require('node:events');
const http = require('node:http');
const http2 = require('node:http2');
const { text } = require('node:stream/consumers');

const [issuer, ...backends] = process.argv.slice(2);
const LIFETIME = 86400;
const pair = crypto.generateKeyPairSync('ed25519');
const keySet = { keys: [pair.publicKey.export({ format: 'jwk' })] };

function sign(user, nonce, key = pair.privateKey) {
  const now = Math.floor(Date.now() / 1000);
  const claims = { iss: issuer, aud: 'shop', sub: user, role: user, iat: now, exp: now + LIFETIME, nonce };
  const signed = [{ alg: 'EdDSA' }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString('base64url')).join('.');
  return `${signed}.${crypto.sign(null, Buffer.from(signed), key).toString('base64url')}`;
}

function respond(response, status, headers) {
  response.writeHead(status, { ...headers, 'content-length': 0 }).end();
}

function backend(service) {
  return (request, response) => {
    const seen = JSON.stringify({ service, path: request.url, headers: request.headers });
    request.resume().on('end', () => respond(response, 200, { 'x-seen': seen }));
  };
}

// The first segment of the path names the header in which to return the user.
function authorizer(request, response) {
  const user = /^ticket-(admin|user)$/.exec(request.headers['x-ticket'])?.[1];
  respond(response, user ? 200 : 401, user ? { [request.url.split('/')[1]]: user } : {});
}

// An authorization code is USER:NONCE, so a client needs no visit to a login page.
async function provider(request, response) {
  const [user, nonce] = (new URLSearchParams(await text(request)).get('code') ?? '').split(':');
  const documents = {
    '/.well-known/openid-configuration':
      { issuer, authorization_endpoint: `${issuer}/login`, token_endpoint: `${issuer}/token`, jwks_uri: `${issuer}/keys` },
    '/keys': keySet,
    '/token': { token_type: 'Bearer', access_token: 'unused', expires_in: LIFETIME, id_token: sign(user, nonce) },
  };
  response.writeHead(request.url in documents ? 200 : 404, { 'content-type': 'application/json' });
  response.end(JSON.stringify(documents[request.url]));
}

async function listen(server) {
  server.keepAliveTimeout = 0;
  await once(server.listen(0, '127.0.0.1'), 'listening');
  return server.address().port;
}

async function main() {
  const ports = { authorizer: await listen(http.createServer(authorizer)), provider: await listen(http.createServer(provider)) };
  const http2Ports = {};
  for (const name of backends) {
    ports[name] = await listen(http.createServer(backend(name)));
    http2Ports[name] = await listen(http2.createServer(backend(name)));
  }
  const intruder = sign('admin', undefined, crypto.generateKeyPairSync('ed25519').privateKey);
  const tokens = { admin: sign('admin'), user: sign('user'), intruder };
  console.log(JSON.stringify({ ports, http2_ports: http2Ports, key_set: JSON.stringify(keySet), tokens }));
}

main();
