"""Signature Version 4: the canonical request ("Create a canonical request", S3 API Reference), and its signature.

S3 differs from other AWS services: the path is not normalised (`//` and `..` stay), and it is encoded once. Path and
query are decoded and encoded again, since clients sign the strict encoding even if they send another (the AWS C++ SDK
sends `=` and signs `%3D`).
"""

import hashlib
import hmac
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final
from urllib.parse import quote, unquote_to_bytes

import msgspec

from impl.access.credentials import Credential
from impl.base.s3_errors import SignatureDoesNotMatch

Pairs = list[tuple[str, str]]

CACHED_CHARACTERS_MAX: Final = 256
_PLAIN: Final = re.compile(r"[A-Za-z0-9_.~-]*")
_PLAIN_PATH: Final = re.compile(r"[A-Za-z0-9_.~/-]+")

ALGORITHM: Final = "AWS4-HMAC-SHA256"
SERVICE: Final = "s3"
QUERY_SERVICES: Final = ("iam", "sts")
TERMINATOR: Final = "aws4_request"
CACHED_KEYS_MAX: Final = 4096
_EMPTY_SHA256: Final = hashlib.sha256(b"").hexdigest()


def canonical_path(path: str) -> str:
    """Return a path in its canonical form, in which only unreserved characters and `/` are not percent-encoded.

    `path` is as it was sent: percent-encoded, with one character for each byte. A `+` is read as a space, just as when
    the object key is decoded. Otherwise a signature for one key would also be valid for another.
    """
    if _PLAIN_PATH.fullmatch(path):
        return path
    return quote(unquote_to_bytes(path.replace("+", " ").encode("latin-1")), safe="/") or "/"


def canonical_pairs(query: str) -> Pairs:
    """Return the (name, value) pairs of a raw query, canonically encoded and sorted. A missing value is ""."""
    if not query:
        return []
    pairs = (pair.partition("=") for pair in query.split("&") if pair)
    return sorted((_encoded(name), _encoded(value)) for name, _, value in pairs)


def _encoded(text: str) -> str:
    if _PLAIN.fullmatch(text):
        return text
    return _encode_short(text) if len(text) <= CACHED_CHARACTERS_MAX else _encode(text)


def _encode(text: str) -> str:
    return quote(unquote_to_bytes(text.replace("+", " ").encode("latin-1")), safe="")


_encode_short = lru_cache(maxsize=4096)(_encode)


def canonical_request(
    method: str,
    path: str,
    pairs: Iterable[tuple[str, str]],
    signed: Sequence[bytes],
    headers: Mapping[bytes, bytes],
    payload_hash: bytes,
) -> bytes:
    """Return the canonical request of Signature Version 4.

    Args:
        path: The path in the form in which it was signed. It is used unchanged.
        pairs: The query, as `canonical_pairs` returns it.
        signed: The lower-case names of the signed headers, all of which must be in `headers`.
    """
    query = "&".join([f"{name}={value}" for name, value in pairs])
    lines = [f"{method}\n{path}\n{query}".encode("latin-1")]
    lines += [name + b":" + b" ".join(headers[name].split()) for name in signed]
    lines += (b"", b";".join(signed), payload_hash)
    return b"\n".join(lines)


class Scope(msgspec.Struct, frozen=True):
    """The scope of a signing key: a day (YYYYMMDD), a region and a service. `text` is its form in signatures."""

    date: str
    region: str
    text: str
    service: str = SERVICE

    @classmethod
    def of(cls, date: str, region: str, service: str = SERVICE) -> "Scope":
        """Return the scope for a day (YYYYMMDD), a region and a service, with its `text` filled in."""
        return cls(date, region, f"{date}/{region}/{service}/{TERMINATOR}", service)


def signing_key(secret: str, scope: Scope) -> bytes:
    """Derive the Signature Version 4 signing key for a secret access key and a scope."""
    key = b"AWS4" + secret.encode()
    for part in (scope.date, scope.region, scope.service, TERMINATOR):
        key = hmac.digest(key, part.encode(), "sha256")
    return key


def sign(key: bytes, text: bytes) -> str:
    """Return the HMAC-SHA256 of a text under a signing key, as 64 lower-case hexadecimal digits."""
    mac = _keyed(key).copy()  # hmac.digest would hand the GIL to another thread, and wait for it
    mac.update(text)
    return mac.hexdigest()


@lru_cache(maxsize=CACHED_KEYS_MAX)
def _keyed(key: bytes) -> hmac.HMAC:
    return hmac.new(key, digestmod="sha256")


def fits(key: bytes, text: bytes, signature: str) -> bool:
    """Return whether `signature` is the correct signature of a text. The comparison takes constant time."""
    return hmac.compare_digest(sign(key, text).encode(), signature.encode())


def string_to_sign(timestamp: str, scope: Scope, canonical_request: bytes) -> bytes:
    """Return the "string to sign" of Signature Version 4 for a request. `timestamp` is YYYYMMDDTHHMMSSZ."""
    digest = hashlib.sha256(canonical_request).hexdigest()
    return f"{ALGORITHM}\n{timestamp}\n{scope.text}\n{digest}".encode()


class SigningKeys:
    """A cache of signing keys, as deriving one costs four HMACs.

    Only keys that verified a correct signature are cached (`keep`), so clients without credentials cannot fill it. The
    cache is keyed by secret, so no key outlives a secret that was replaced.
    """

    def __init__(self) -> None:
        self._keys: dict[tuple[str, str], bytes] = {}

    def __repr__(self) -> str:
        return f"SigningKeys({len(self._keys)} cached)"

    def get(self, credential: Credential, scope: Scope) -> bytes:
        """Return the signing key for a credential and a scope. If it is not cached, derive it without caching it."""
        known = self._keys.get((credential.secret, scope.text))
        return signing_key(credential.secret, scope) if known is None else known

    def keep(self, credential: Credential, scope: Scope, key: bytes) -> None:
        """Cache a signing key that has verified a correct signature. A full cache is cleared first."""
        place = (credential.secret, scope.text)
        if place not in self._keys:
            if len(self._keys) >= CACHED_KEYS_MAX:
                self._keys.clear()
            self._keys[place] = key


@dataclass(frozen=True, slots=True)
class ChunkChain:
    """The verifier of the chunk signatures in an aws-chunked body.

    Each signature covers the previous one, and the first covers `seed`, the signature of the request. The caller keeps
    track of the previous signature.
    """

    key: bytes = field(repr=False)
    timestamp: str
    scope: Scope
    seed: str

    def check_chunk(self, previous: str, sha256: str, signature: str) -> None:
        """Raise `SignatureDoesNotMatch` unless `signature` is correct for a chunk.

        Args:
            previous: The signature of the previous chunk, or `seed` for the first chunk.
            sha256: The hexadecimal digest of the chunk's data.
        """
        text = f"{ALGORITHM}-PAYLOAD\n{self.timestamp}\n{self.scope.text}\n{previous}\n{_EMPTY_SHA256}\n{sha256}"
        if not fits(self.key, text.encode(), signature):
            raise SignatureDoesNotMatch("the signature of a chunk does not match its data and the previous chunk")

    def check_trailer(self, previous: str, sha256: str, signature: str) -> None:
        """Raise `SignatureDoesNotMatch` unless `signature` is correct for the trailing headers.

        Args:
            previous: The signature of the last chunk.
            sha256: The hexadecimal digest of the trailing headers.
        """
        text = f"{ALGORITHM}-TRAILER\n{self.timestamp}\n{self.scope.text}\n{previous}\n{sha256}"
        if not fits(self.key, text.encode(), signature):
            raise SignatureDoesNotMatch(
                "x-amz-trailer-signature does not match the trailing headers and the last chunk"
            )
