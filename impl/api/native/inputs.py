"""The permissions that native API requests need (which `guard.py` checks), and validation of their inputs.

Each query argument of a request, and each header of a write, is honoured or refused, never accepted and ignored. An
unknown one might restrict the request or change its meaning, so nothing is done. S3 writes follow the same rule
(`impl/api/s3/input_policy.py`).
"""

import base64
import binascii
from collections.abc import Callable, Mapping, Sequence
from typing import Final

from impl.access.names import action_on
from impl.access.policy_conditions import Context
from impl.api.http import arguments
from impl.api.http.exchange import Request, Right, RightOf
from impl.base.errors import InvalidArgument, NotYetBuilt

PREFIX: Final = "/_/api/v1"
BLOBS: Final = PREFIX + "/blobs/"
PAGING: Final = ("limit", "cursor")
"""The query arguments of every list."""
WITH_DELETED: Final = ("include_deleted", "include_tombstoned")
"""The two names of the query argument that adds deleted paths to a list."""
_REVEALING: Final = frozenset({b"if-match", b"x-amberio-if-generation"})
"""The conditional headers of writes whose failure reveals something about the existing object."""

OWNER_EXPECTED: Final = b"x-amz-expected-bucket-owner"
_AMZ: Final = b"x-amz-"
_SIGNING: Final = ("algorithm", "credential", "date", "expires", "signedheaders", "signature", "security-token")
_HONOURED: Final = (b"content-sha256", b"date", b"request-payer", b"security-token", b"user-agent")
_KNOWN: Final = frozenset((OWNER_EXPECTED, *(_AMZ + name for name in _HONOURED)))
_UNSAFE: Final = (b"content-range", b"if-unmodified-since")
"""Standard HTTP headers that restrict a write, and that this API does not support."""
_OF_PRESIGNED_URLS: Final = frozenset(
    (OWNER_EXPECTED.decode(), *(f"x-amz-{name}" for name in (*_SIGNING, "content-sha256")))
)
"""The query arguments, in lower case, that the guard honours for every operation."""
_MD5_BYTES: Final = 16


def on_object(start: str, action: str, parse: Callable[[str], str] = arguments.object_path) -> RightOf:
    """Return a function that gives the permission needed to perform `action` on the object in a request's URL.

    A write whose condition could reveal the object's state also needs s3:GetObject. A path that is not of the form
    `bucket/key` needs a root key.

    Args:
        start: The part of the URL that precedes the object's path.
        parse: The function that decodes the path. It must be the one that the handler uses.
    """

    def right(request: Request) -> Right | None:
        bucket, _, key = parse(request.path.removeprefix(start)).partition("/")
        named = arguments.query_arguments(request.query).get("version") if request.query else None
        version = None if request.method == "PUT" else arguments.version_id(named)  # A PUT's is a new number.
        actions = [action_on(action, version)]
        if request.method == "PUT" and not _REVEALING.isdisjoint(request.headers):
            actions.append("s3:GetObject")
        elif request.method == "DELETE" and any(request.headers.get(name, b"*") != b"*" for name in _REVEALING):
            actions.append(action_on("s3:GetObject", version))
        return Right(tuple(actions), bucket, key, version, _preconditions(request)) if key else None

    return right


def on_requested_path(request: Request) -> Right | None:
    """Return the permission to read the object in the query argument `path`, or None if it needs a root key."""
    bucket, _, key = arguments.query_arguments(request.query).get("path", "").lstrip("/").partition("/")
    return Right(("s3:GetObject",), bucket, key) if key else None


def on_list(action: str, parse: Callable[[Mapping[str, str]], str] = arguments.blobs_prefix) -> RightOf:
    """Return a function that gives the permission needed for a listing: `action` on the prefix's bucket.

    Listing deleted objects also needs s3:ListBucketVersions. A prefix without a slash needs a root key, because it may
    match several buckets. `parse` extracts the prefix from the query arguments.
    """

    def right(request: Request) -> Right | None:
        query = arguments.query_arguments(request.query)
        bucket, slash, prefix = parse(query).partition("/")
        actions = (action, "s3:ListBucketVersions") if includes_deleted(query) else (action,)
        parameters: Context = {"s3:prefix": prefix, "s3:max-keys": query.get("limit", ())}
        return Right(actions, bucket, parameters=parameters) if slash else None

    return right


def includes_deleted(query: Mapping[str, str]) -> bool:
    """Return whether a list must include deleted paths. Raise InvalidArgument for a bad value, or for both names."""
    given = [arguments.flag(name, query[name]) for name in WITH_DELETED if name in query]
    if len(given) > 1:
        raise InvalidArgument(f"{' and '.join(WITH_DELETED)} mean the same; give only one")
    return any(given)


def _preconditions(request: Request) -> Context:
    """Return the preconditions of a write as policy condition keys.

    An If-None-Match other than `*` is left out, because such a write may replace an object. S3 refuses that header, so
    policies take the mere presence of the key as a guarantee that nothing is replaced.
    """
    if request.method not in ("PUT", "DELETE"):
        return {}
    only_creates = (request.header(b"if-none-match") or "").strip() == "*"
    return {"s3:if-match": request.header(b"if-match") or (), "s3:if-none-match": "*" if only_creates else ()}


def check_arguments(query: str, known: Sequence[str]) -> None:
    """Raise InvalidArgument if a query repeats an argument, or has one that is not `known` or part of a signature."""
    for name, value in arguments.query_arguments(query).items():
        if (name or value) and name not in known and name.lower() not in _OF_PRESIGNED_URLS:
            raise InvalidArgument(
                f"this request does not accept the argument {name[:80]!r}, and nothing was done; it accepts "
                f"{', '.join(known) or 'none'}"
            )


def check_write_headers(request: Request) -> None:
    """Raise NotYetBuilt if a write has a header that would be ignored."""
    for name in request.headers:
        if name in _UNSAFE or (name.startswith(_AMZ) and name not in _KNOWN):
            raise NotYetBuilt(
                f"the native API does not honour {name.decode('latin-1')[:80]} on a write, and nothing was done; leave "
                "it out, or use the S3 API"
            )


def content_md5(request: Request) -> str | None:
    """Return the Content-MD5 header in hex, or None if it is absent. Raise InvalidArgument if it is malformed."""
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
