"""What clients send to the catalog: names in URLs, bodies, and what they may use."""

from typing import Any, Final
from urllib.parse import unquote, unquote_plus

import msgspec

from impl.api import arguments
from impl.api.http.exchange import Request, Right, RightOf, read_body
from impl.api.iceberg.errors import CatalogError, Forbidden
from impl.api.iceberg.namespaces import Levels, Namespace, split

ICEBERG: Final = "/_/iceberg"
BODY_BYTES_MAX: Final = 16 * 1024 * 1024
IDEMPOTENCY: Final = b"idempotency-key"


def on_names(*actions: str) -> RightOf:
    """Permission for the table or namespace in the URL: for the objects under its name in the warehouse."""

    def right(request: Request) -> Right | None:
        _, *names = _segments(request)
        table_levels = levels(request) if len(names) > 1 and names[0] == "namespaces" else ()
        name = (table(request),) if len(names) > 3 and names[2] == "tables" else ()
        return Right(actions, warehouse(request), "/".join((*table_levels, *name, "")) if table_levels else None)

    return right


def on_warehouse(request: Request) -> Right | None:
    """Permission to list the warehouse that a client asks for."""
    bucket = arguments.query_arguments(request.query).get("warehouse")
    return Right(("s3:ListBucket",), bucket) if bucket else None


def _segments(request: Request) -> list[str]:
    return request.path.removeprefix(f"{ICEBERG}/v1/").split("/")


def warehouse(request: Request) -> str:
    return unquote(_segments(request)[0])


def levels(request: Request) -> Levels:
    return split(_segments(request)[2])


def table(request: Request) -> str:
    return unquote_plus(_segments(request)[4])


async def body(request: Request) -> dict[str, Any]:
    """The JSON object in a request's body. Raises CatalogError."""
    try:
        decoded = msgspec.json.decode(await read_body(request, BODY_BYTES_MAX))
    except msgspec.DecodeError as error:
        raise CatalogError(f"the body is no JSON: {error}") from None
    if not isinstance(decoded, dict):
        raise CatalogError("the body must be a JSON object")
    return decoded


def namespace(value: Any) -> Namespace:
    try:
        return msgspec.convert(value, Namespace)
    except msgspec.ValidationError as error:
        raise CatalogError(f"a namespace cannot be so: {error}") from None


def identifier(value: Any) -> tuple[Levels, str]:
    if not isinstance(value, dict) or not isinstance(value.get("namespace"), list) or not value.get("name"):
        raise CatalogError("a table is named by an object with its namespace, a list, and its name")
    return tuple(map(str, value["namespace"])), str(value["name"])


def write_id(request: Request) -> str | None:
    """The write id that makes retries idempotent; it includes the account, so accounts cannot collide."""
    given = request.header(IDEMPOTENCY)
    return None if not given else f"iceberg {request.account} {given}"


def directory(bucket: str, levels: Levels, *table: str) -> str:
    """Where a namespace or a table may have its files: anyone who may use these objects may use the table."""
    return f"s3://{bucket}/{'/'.join((*levels, *table))}/"


def check_may(request: Request, levels: Levels, name: str, *actions: str) -> None:
    """Raises Forbidden unless the client may do this to a table that only the request's body names."""
    for action in actions:
        if request.may is not None and not request.may(action, "/".join((*levels, name, ""))):
            raise Forbidden(f"{action} on {'.'.join((*levels, name))} is not allowed")


def check_location(request: Request, location: str, directory: str) -> None:
    """Raises Forbidden if a client other than the bucket's owner names files outside a directory."""
    is_owner = request.bucket is not None and request.account != "" and request.bucket.owner == request.account
    is_owner &= request.identity.principal.is_account
    if request.may is not None and not is_owner and not f"{location}/".startswith(directory):
        raise Forbidden(f"only the owner of the bucket may use {location[:200]} here; use a location below {directory}")


def creates(body: dict[str, Any]) -> bool:
    """Is this the first commit of a staged table?"""
    requirements = body.get("requirements") or ()
    return any(isinstance(each, dict) and each.get("type") == "assert-create" for each in requirements)


def object_path(bucket: str, place: str) -> str:
    """The object path for a location. Raises CatalogError unless it is in the warehouse's own bucket."""
    start = f"s3://{bucket}/"
    if not place.startswith(start) or place == start:
        raise CatalogError(f"{place[:200]!r} is not in the bucket of this warehouse; use a location below {start}")
    return place.removeprefix("s3://")
