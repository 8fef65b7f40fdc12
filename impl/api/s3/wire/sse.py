"""Pure functions for the headers of server-side encryption. They raise S3's errors, which never quote a key."""

import base64
import hashlib
from collections.abc import Mapping
from typing import Final

import msgspec

from impl.base.s3_errors import InvalidArgument, InvalidEncryptionAlgorithm, NotImplementedByS3, Pairs
from impl.services.encryption.envelope import Method
from impl.services.encryption.service import AWS_MANAGED_KEY

MODE: Final = "x-amz-server-side-encryption"
_KEY_ID: Final = f"{MODE}-aws-kms-key-id"
_CONTEXT: Final = f"{MODE}-context"
_BUCKET_KEY: Final = f"{MODE}-bucket-key-enabled"
MANAGED: Final = (MODE, _KEY_ID, _CONTEXT, _BUCKET_KEY)
"""The headers of SSE-S3 and SSE-KMS."""
CUSTOMER: Final = tuple(f"{MODE}-customer-{name}" for name in ("algorithm", "key", "key-md5"))
SOURCE: Final = tuple(name.replace("x-amz-", "x-amz-copy-source-") for name in CUSTOMER)
"""The headers with the client's key for the source of a copy."""
OF_WRITES: Final = (*MANAGED, *CUSTOMER)
CONTEXT_CHARACTERS_MAX: Final = 2048
_KEY_BYTES: Final = 32
_WITH_KEYS: Final = "Requests specifying Server Side Encryption with Customer provided keys must provide"


def customer_key(headers: Mapping[str, str], names: tuple[str, ...]) -> bytes | None:
    """Return the client's 32-byte SSE-C key, or None if none of its headers is present.

    `names` is CUSTOMER for the request's own object, or SOURCE for the source of a copy.

    Raises:
        InvalidArgument: One of the three headers is missing, or the key or its MD5 is wrong.
        InvalidEncryptionAlgorithm: The algorithm is not AES256.
    """
    if headers.keys().isdisjoint(names):
        return None
    algorithm, encoded, md5 = map(headers.get, names)
    if algorithm is None:
        raise _invalid(f"{_WITH_KEYS} a valid encryption algorithm.")
    if encoded is None:
        raise _invalid(f"{_WITH_KEYS} an appropriate secret key.")
    if md5 is None:
        raise _invalid(f"{_WITH_KEYS} the client calculated MD5 of the secret key.")
    if algorithm != "AES256":
        raise InvalidEncryptionAlgorithm(ArgumentName=MODE)
    if len(key := _decoded(encoded)) != _KEY_BYTES:
        raise _invalid("The secret key was invalid for the specified algorithm.")
    if _decoded(md5) != hashlib.md5(key, usedforsecurity=False).digest():
        raise _invalid("The calculated MD5 hash of the key did not match the hash that was provided.")
    return key


def method(headers: Mapping[str, str], default: Method | None) -> Method | None:
    """Return the encryption method for a write: that of its headers, or else the bucket's `default`.

    None means that the object is not encrypted.

    Raises:
        InvalidArgument: The headers are invalid, or contradict each other.
        NotImplementedByS3: Dual-layer encryption is requested.
    """
    mode = headers.get(MODE)
    if mode == "aws:kms:dsse":
        raise NotImplementedByS3("Dual-layer encryption is not offered; use aws:kms.", Header=MODE)
    if mode not in (None, "AES256", "aws:kms"):
        raise _invalid("The encryption method specified is not supported")
    if mode != "aws:kms" and (_KEY_ID in headers or _CONTEXT in headers):
        raise _invalid(f"Server Side Encryption with AWS KMS managed key requires HTTP header {MODE} : aws:kms")
    if not headers.keys().isdisjoint(CUSTOMER):
        if mode is not None:
            raise _invalid(
                "Server Side Encryption with Customer provided key is incompatible with the encryption method specified"
            )
        return Method("customer")
    if mode == "AES256":
        return Method("AES256")
    chosen = Method("aws:kms", headers.get(_KEY_ID) or AWS_MANAGED_KEY, _context(headers)) if mode else default
    if chosen is None or chosen.mode != "aws:kms":
        return chosen
    by_default = default is not None and default.bucket_key
    return msgspec.structs.replace(chosen, bucket_key=headers.get(_BUCKET_KEY, str(by_default)).lower() == "true")


def check_repeated(headers: Mapping[str, str], used: Method | None) -> None:
    """Raise InvalidArgument if an SSE-S3 or SSE-KMS header disagrees with the method that an upload began with.

    `used` is that method, or None if the upload is not encrypted. Absent headers are accepted.
    """
    values = (used.mode, used.key_id, used.context, str(used.bucket_key).lower()) if used else ("", "", "", "false")
    for name, value in zip(MANAGED, values, strict=True):
        if headers.get(name, value) != value:
            raise _invalid(f"{name} is {headers[name][:80]!r}, but the upload began with another value; leave it out")


def response_headers(used: Method, headers: Mapping[str, str]) -> Pairs:
    """Return the response headers that describe an object's encryption method.

    The SSE-C algorithm and key MD5, and the KMS context, are echoed from the request's `headers`.
    """
    if used.mode == "customer":
        algorithm, _, md5 = CUSTOMER
        return tuple((name, headers[name]) for name in (algorithm, md5) if name in headers)
    values = (used.mode, used.key_id, headers.get(_CONTEXT, ""), "true" if used.bucket_key else "")
    return tuple((name, value) for name, value in zip(MANAGED, values, strict=True) if value)


def _context(headers: Mapping[str, str]) -> str:
    encoded = headers.get(_CONTEXT, "")
    if len(encoded) > CONTEXT_CHARACTERS_MAX:
        raise _invalid(f"The header {_CONTEXT} may have up to {CONTEXT_CHARACTERS_MAX} characters")
    try:
        msgspec.json.decode(_decoded(encoded) if encoded else b"{}", type=dict[str, str])
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise _invalid(f"The header {_CONTEXT} shall be Base64-encoded JSON that maps strings to strings") from None
    return encoded


def _decoded(text: str) -> bytes:
    try:
        return base64.b64decode(text, validate=True)
    except ValueError:
        return b""


def _invalid(text: str) -> InvalidArgument:
    return InvalidArgument(text, ArgumentName=MODE)
