"""What a request to the native API asks for: the permission that `guard.py` checks, and the inputs of a write.

Each header and argument of a write is honoured or refused, never accepted and ignored.
S3 writes follow the same rule (`impl/api/s3/input_policy.py`). An unknown header or argument might restrict the write
or change its meaning, so nothing is written.
"""

import base64
import binascii
from collections.abc import Callable, Collection, Mapping
from typing import Final

from impl.access.names import action_on
from impl.access.policy_conditions import Context
from impl.api.http import arguments
from impl.api.http.exchange import Request, Right, RightOf
from impl.base.errors import InvalidArgument, NotYetBuilt

BLOBS: Final = "/_/api/v1/blobs/"
_REVEALING: Final = frozenset({b"if-match", b"x-amberio-if-generation"})
"""Write conditions whose refusal reveals something about the existing object."""

OWNER_EXPECTED: Final = b"x-amz-expected-bucket-owner"
_AMZ: Final = b"x-amz-"
_SIGNING: Final = ("algorithm", "credential", "date", "expires", "signedheaders", "signature", "security-token")
_KNOWN: Final = frozenset(
    (OWNER_EXPECTED, *(_AMZ + name for name in (b"content-sha256", b"date", b"security-token", b"user-agent")))
)
_UNSAFE: Final = (b"content-range", b"if-unmodified-since")
"""Standard HTTP headers that restrict a write, and that this API does not support."""
_ARGUMENTS: Final = frozenset(
    ("version", "versioned", OWNER_EXPECTED.decode(), *(f"x-amz-{name}" for name in (*_SIGNING, "content-sha256")))
)
_MD5_BYTES: Final = 16


def on_object(start: str, action: str, parse: Callable[[str], str] = arguments.object_path) -> RightOf:
    """Permission for `action` on the object whose path follows `start` in the URL; `parse` is the handler's."""

    def right(request: Request) -> Right | None:
        bucket, _, key = parse(request.path.removeprefix(start)).partition("/")
        named = arguments.query_arguments(request.query).get("version") if request.query else None
        version = arguments.version_id(named)
        actions = [action_on(action, version)]
        if request.method == "PUT" and not _REVEALING.isdisjoint(request.headers):
            actions.append("s3:GetObject")
        elif request.method == "DELETE" and any(request.headers.get(name, b"*") != b"*" for name in _REVEALING):
            actions.append(action_on("s3:GetObject", version))
        return Right(tuple(actions), bucket, key, version, _preconditions(request)) if key else None

    return right


def on_requested_path(request: Request) -> Right | None:
    bucket, _, key = arguments.query_arguments(request.query).get("path", "").lstrip("/").partition("/")
    return Right(("s3:GetObject",), bucket, key) if key else None


def on_list(action: str, parse: Callable[[Mapping[str, str]], str] = arguments.blobs_prefix) -> RightOf:
    """Permission to list a bucket. None if the prefix does not contain a whole bucket name, as it may match several."""

    def right(request: Request) -> Right | None:
        query = arguments.query_arguments(request.query)
        bucket, slash, prefix = parse(query).partition("/")
        with_deleted = arguments.flag("include_deleted", query.get("include_deleted"))
        actions = (action, "s3:ListBucketVersions") if with_deleted else (action,)
        parameters: Context = {"s3:prefix": prefix, "s3:max-keys": query.get("limit", ())}
        return Right(actions, bucket, parameters=parameters) if slash else None

    return right


def _preconditions(request: Request) -> Context:
    """The preconditions of a write as condition keys.

    An If-None-Match other than `*` may replace an object. S3 refuses such a header, so policies take the mere presence
    of the key as a guarantee that nothing is replaced. It is therefore hidden from them.
    """
    if request.method not in ("PUT", "DELETE"):
        return {}
    only_creates = (request.header(b"if-none-match") or "").strip() == "*"
    return {"s3:if-match": request.header(b"if-match") or (), "s3:if-none-match": "*" if only_creates else ()}


def check(request: Request, arguments: Collection[str]) -> None:
    """Raises NotYetBuilt for a header that writes do not support, and InvalidArgument for such an argument."""
    for name in request.headers:
        if name in _UNSAFE or (name.startswith(_AMZ) and name not in _KNOWN):
            raise NotYetBuilt(
                f"the native API does not honour {name.decode('latin-1')[:80]} on a write, and nothing was done; leave "
                "it out, or use the S3 API"
            )
    for argument in arguments:
        if argument.lower() not in _ARGUMENTS:
            raise InvalidArgument(
                f"a write does not accept the argument {argument[:80]!r}, and nothing was done; leave it out"
            )


def content_md5(request: Request) -> str | None:
    """The MD5 that the body must have, in hex, or None. Raises InvalidArgument if the header is malformed."""
    text = request.header(b"content-md5")
    if text is None:
        return None
    try:
        digest = base64.b64decode(text.strip(), validate=True)
    except (binascii.Error, ValueError):
        digest = b""
    if len(digest) != _MD5_BYTES:
        raise InvalidArgument(f"Content-MD5 is {text[:80]!r}; give the {_MD5_BYTES} bytes of the MD5 in base 64")
    return digest.hex()
