// AWS Signature Version 4. The tab keeps only the signing keys of today and tomorrow, never the secret that they are from.

import { hex, hmac, sha256 } from "./sha256.js";

export const { region } = document.documentElement.dataset;
export const UNSIGNED = "UNSIGNED-PAYLOAD";
const ALGORITHM = "AWS4-HMAC-SHA256";
const DAY_MS = 86_400_000;
const SKEW_MS = Number(document.documentElement.dataset.nowMs) - Date.now();

const timestamp = (aheadMs = 0) => new Date(Date.now() + SKEW_MS + aheadMs).toISOString().replace(/[-:]|\.\d+/g, "");
const scopeOf = (time, service) => `${time.slice(0, 8)}/${region}/${service}/aws4_request`;

export function signIn(keyId, secret, token) {
  const scopes = [0, DAY_MS].flatMap((ms) => ["s3", "iam", "sts"].map((service) => scopeOf(timestamp(ms), service)));
  const keys = Object.fromEntries(scopes.map((scope) => [scope, scope.split("/").reduce(hmac, `AWS4${secret}`)]));
  sessionStorage.setItem("credentials", JSON.stringify({ keyId, token, keys }));
}

export const signOut = () => sessionStorage.clear();

/** Those of this tab; null if it has none that can still sign. */
export function credentials() {
  const kept = JSON.parse(sessionStorage.getItem("credentials"));
  return kept?.keys[scopeOf(timestamp(), "s3")] ? kept : null;
}

export const encode = (text) =>
  encodeURIComponent(text).replace(/[!'()*]/g, (character) => `%${character.charCodeAt(0).toString(16).toUpperCase()}`);

/** The canonical form of a query. Arguments that are undefined or null are left out. */
export function queryText(query = {}) {
  const names = Object.keys(query).filter((name) => query[name] != null);
  return names
    .sort()
    .map((name) => `${encode(name)}=${encode(query[name])}`)
    .join("&");
}

export const urlOf = ({ path, query }) => `${location.origin}${path}?${queryText(query)}`.replace(/\?$/, "");

/** The headers to send with a request (requests.js). */
export function signedHeaders(request) {
  const { keyId, token } = required();
  const time = timestamp();
  const payload = request.body instanceof Blob ? UNSIGNED : hex(sha256(request.body ?? ""));
  const headers = { ...request.headers, "x-amz-date": time, "x-amz-content-sha256": payload };
  if (token) headers["x-amz-security-token"] = token;
  // browsers may respell other headers, such as Content-Type
  const signed = Object.fromEntries(Object.entries(headers).filter(([name]) => name.startsWith("x-amz-")));
  const { names, signature } = sign({ ...request, headers: signed }, time, payload);
  const credential = `${keyId}/${scopeOf(time, request.service)}`;
  return {
    ...headers,
    authorization: `${ALGORITHM} Credential=${credential}, SignedHeaders=${names}, Signature=${signature}`,
  };
}

/** A URL with which anybody can make this request, for so many seconds. */
export function presign(request, seconds) {
  const { keyId, token } = required();
  const time = timestamp();
  const query = {
    ...request.query,
    "X-Amz-Algorithm": ALGORITHM,
    "X-Amz-Credential": `${keyId}/${scopeOf(time, request.service)}`,
    "X-Amz-Date": time,
    "X-Amz-Expires": seconds,
    "X-Amz-Security-Token": token || null,
    "X-Amz-SignedHeaders": "host",
  };
  const { signature } = sign({ ...request, query, headers: {} }, time, UNSIGNED);
  return urlOf({ path: request.path, query: { ...query, "X-Amz-Signature": signature } });
}

function required() {
  const kept = credentials();
  if (!kept) throw new Error("Your session has ended. Reload the page to sign in again.");
  return kept;
}

function sign(request, time, payload) {
  const headers = { ...request.headers, host: location.host };
  const sorted = Object.keys(headers).sort();
  const names = sorted.join(";");
  const lines = sorted.map((name) => `${name}:${headers[name]}`);
  const canonical = [request.method, request.path, queryText(request.query), ...lines, "", names, payload].join("\n");
  const scope = scopeOf(time, request.service);
  const text = [ALGORITHM, time, scope, hex(sha256(canonical))].join("\n");
  return { names, signature: hex(hmac(required().keys[scope], text)) };
}
