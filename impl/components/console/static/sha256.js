// SHA-256 (FIPS 180-4) and HMAC (RFC 2104). Browsers offer WebCrypto only with TLS or on localhost, and many clusters
// are first reached without either.

const PRIMES = [];
for (let n = 2; PRIMES.length < 64; n++) if (PRIMES.every((prime) => n % prime)) PRIMES.push(n);
const fraction = (root) => ((root % 1) * 2 ** 32) >>> 0;
const INITIAL = PRIMES.slice(0, 8).map(Math.sqrt).map(fraction);
const ROUNDS = PRIMES.map(Math.cbrt).map(fraction);
const BLOCK_BYTES = 64;

const bytesOf = (message) => (typeof message === "string" ? new TextEncoder().encode(message) : message);
const rotate = (word, bits) => (word >>> bits) | (word << (32 - bits));

export const hex = (bytes) => bytes.map((byte) => byte.toString(16).padStart(2, "0")).join("");

/** The digest of a text or an array of bytes, as an array of bytes. */
export function sha256(message) {
  const bytes = bytesOf(message);
  const padded = new Uint8Array(Math.ceil((bytes.length + 9) / BLOCK_BYTES) * BLOCK_BYTES);
  padded.set(bytes);
  padded[bytes.length] = 0x80;
  const view = new DataView(padded.buffer);
  view.setBigUint64(padded.length - 8, BigInt(bytes.length * 8));
  let state = INITIAL;
  for (let at = 0; at < padded.length; at += BLOCK_BYTES) {
    state = compress(
      state,
      Array.from({ length: 16 }, (_, word) => view.getUint32(at + 4 * word)),
    );
  }
  return state.flatMap((word) => [24, 16, 8, 0].map((bits) => (word >>> bits) & 0xff));
}

export function hmac(key, message) {
  const short = bytesOf(key).length > BLOCK_BYTES ? sha256(key) : bytesOf(key);
  const pad = (byte) => Array.from({ length: BLOCK_BYTES }, (_, at) => (short[at] ?? 0) ^ byte);
  return sha256([...pad(0x5c), ...sha256([...pad(0x36), ...bytesOf(message)])]);
}

function compress(state, w) {
  for (let t = 16; t < 64; t++) {
    const s0 = rotate(w[t - 15], 7) ^ rotate(w[t - 15], 18) ^ (w[t - 15] >>> 3);
    const s1 = rotate(w[t - 2], 17) ^ rotate(w[t - 2], 19) ^ (w[t - 2] >>> 10);
    w[t] = (w[t - 16] + s0 + w[t - 7] + s1) | 0;
  }
  let [a, b, c, d, e, f, g, h] = state;
  for (let t = 0; t < 64; t++) {
    const t1 = h + (rotate(e, 6) ^ rotate(e, 11) ^ rotate(e, 25)) + ((e & f) ^ (~e & g)) + ROUNDS[t] + w[t];
    const t2 = (rotate(a, 2) ^ rotate(a, 13) ^ rotate(a, 22)) + ((a & b) ^ (a & c) ^ (b & c));
    [a, b, c, d, e, f, g, h] = [(t1 + t2) | 0, a, b, c, (d + t1) | 0, e, f, g];
  }
  return [a, b, c, d, e, f, g, h].map((word, at) => (word + state[at]) | 0);
}
