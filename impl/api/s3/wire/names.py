"""Bucket names and keys, and how a request names them: in the path, the Host header, or a copy source. Pure.

Keys are arbitrary UTF-8 and never normalised: `//`, `.` and `..` have no special meaning.
"""

import re
from collections.abc import Collection, Iterable
from typing import Final
from urllib.parse import unquote_to_bytes

import msgspec

from impl.base.s3_errors import InvalidArgument, InvalidBucketName, InvalidURI, KeyTooLongError
from impl.services.rules.bucket import check_bucket_name

KEY_BYTES_MAX: Final = 1024

_BAD_ESCAPE: Final = re.compile("%(?![0-9A-Fa-f]{2})")
_PORT: Final = re.compile(r":[0-9]*\Z")


class S3Resource(msgspec.Struct, frozen=True):
    """The target of a request: the service (`bucket` is None), a bucket (`key` is None), or an object."""

    bucket: str | None = None
    key: str | None = None


class CopySource(msgspec.Struct, frozen=True):
    """The object that a copy reads. `version_id` is None for its current version."""

    bucket: str
    key: str
    version_id: str | None = None


def check_key(key: str) -> str:
    """Return a key unchanged. Raise InvalidURI if it is empty, and KeyTooLongError above 1024 bytes of UTF-8."""
    size_bytes = len(key.encode())
    if size_bytes > KEY_BYTES_MAX:
        raise KeyTooLongError(Size=size_bytes, MaxSizeAllowed=KEY_BYTES_MAX)
    if not key:
        raise InvalidURI("The key is empty; give it at least one character.")
    return key


def decode_path(encoded: str) -> str:
    """Decode a percent-encoded path, or part of one. `encoded` has one character per byte.

    A `+` is a space, in paths as in queries. This contradicts RFC 3986, but S3 does it, so every client encodes a plus
    as `%2B`. Raises InvalidURI for a malformed escape and for bytes that are not UTF-8.
    """
    if "%" not in encoded and "+" not in encoded and encoded.isascii():
        return encoded
    if _BAD_ESCAPE.search(encoded):
        raise InvalidURI(f"Couldn't parse the specified URI: {encoded[:200]!r} has a % without two hex digits.")
    try:
        return unquote_to_bytes(encoded.replace("+", " ").encode("latin-1")).decode()
    except UnicodeError:
        raise InvalidURI(f"Couldn't parse the specified URI: {encoded[:200]!r} is not UTF-8.") from None


def target(host: str, path: str, host_suffixes: Collection[str]) -> S3Resource:
    """Return the bucket and key that a request addresses, given its Host header and its percent-encoded path.

    If the host is `<bucket>.<suffix>` for one of `host_suffixes`, the key is the path after its first `/`. Otherwise
    the first segment of the path is the bucket. The path must not include the query.

    Raises:
        InvalidURI, InvalidBucketName, KeyTooLongError: The path, the bucket's name or the key is invalid.
    """
    if not path.startswith("/"):
        raise InvalidURI(f"Couldn't parse the specified URI: {path[:200]!r} does not begin with a slash.")
    bucket = bucket_of_host(host, host_suffixes) if host_suffixes else None
    if bucket is None:
        encoded, _, rest = path[1:].partition("/")
        if not encoded:
            if rest:
                raise InvalidBucketName("The specified bucket is not valid: it is empty.", BucketName="")
            return S3Resource()
        bucket = decode_path(encoded)
    else:
        rest = path[1:]
    check_bucket_name(bucket)
    return S3Resource(bucket, check_key(decode_path(rest)) if rest else None)


def host_name(host: str) -> str:
    """Return the value of a Host header in lower case, without its port or a trailing dot."""
    return _PORT.sub("", host).lower().removesuffix(".")


def bucket_of_host(host: str, host_suffixes: Iterable[str]) -> str | None:
    """Return the bucket in a Host header of the form `<bucket>.<suffix>`, or None for any other host.

    `host_suffixes` are lower-case host names without a port or a leading dot. If several match, the longest applies.
    """
    name = host_name(host)
    fitting = [suffix for suffix in host_suffixes if name == suffix or name.endswith("." + suffix)]
    if not fitting:
        return None
    return name[: -len(max(fitting, key=len)) - 1] or None


def copy_source(header: str) -> CopySource:
    """Parse `x-amz-copy-source`: `bucket/key`, with an optional leading slash and an optional `?versionId=` at the end.

    `header` has one character per byte. Raises InvalidArgument, InvalidBucketName and KeyTooLongError.
    """
    path, has_version, version = header.partition("?versionId=")
    try:
        bucket, _, key = decode_path(path).removeprefix("/").partition("/")
        version_id = decode_path(version) if has_version else None
    except InvalidURI as error:
        raise _bad_source(header, str(error)) from None
    if not bucket or not key:
        raise _bad_source(header, "Copy Source must mention the source bucket and key: sourcebucket/sourcekey")
    if bucket.startswith("arn:"):
        raise _bad_source(header, "Access points are not offered; name the source as sourcebucket/sourcekey")
    return CopySource(check_bucket_name(bucket), check_key(key), version_id or None)


def _bad_source(header: str, text: str) -> InvalidArgument:
    return InvalidArgument(text, ArgumentName="x-amz-copy-source", ArgumentValue=header[:1024])
