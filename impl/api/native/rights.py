"""The permissions that operations of the native API need, as functions of the request. `guard.py` checks them."""

from collections.abc import Callable, Mapping
from typing import Final

from impl.access.actions import action_on
from impl.access.policy_conditions import Context
from impl.api.http import arguments
from impl.api.http.exchange import Request, Right, RightOf
from impl.services.objects.versions import spelled

BLOBS: Final = "/_/api/v1/blobs/"
_REVEALING: Final = frozenset({b"if-match", b"x-amberio-if-generation"})
"""Write conditions whose refusal reveals something about the existing object."""


def on_object(start: str, action: str, parse: Callable[[str], str] = arguments.object_path) -> RightOf:
    """Permission for `action` on the object whose path follows `start` in the URL; `parse` is the handler's."""

    def right(request: Request) -> Right | None:
        bucket, _, key = parse(request.path.removeprefix(start)).partition("/")
        named = arguments.query_arguments(request.query).get("version") if request.query else None
        version = None if (number := arguments.version_id(named)) is None else spelled(number)
        actions = [action_on(action, version)]
        if request.method == "PUT" and not _REVEALING.isdisjoint(request.headers):
            actions.append("s3:GetObject")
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
