"""Routes each request of the Iceberg REST catalog to its operation and warehouse.

The `{prefix}` in a URL is the name of the warehouse's bucket.
"""

from contextlib import suppress
from inspect import isfunction
from typing import Final
from urllib.parse import unquote

from impl.access.auth import Verifier
from impl.access.authorizer import PAYER, check_owner, check_payer
from impl.api.http import arguments
from impl.api.http.arguments import matched
from impl.api.http.exchange import Request, Response, json_response, read_body
from impl.api.native.guard import owners_expected
from impl.api.native.inputs import OWNER_EXPECTED
from impl.base.errors import AmberioError, NoSuchRoute
from impl.base.request_audit import announce_change
from impl.base.request_scope import reserve_decoded
from impl.components.lakehouse.catalog.errors import NoSuchFile
from impl.components.lakehouse.catalog.files import SCHEME
from impl.components.lakehouse.catalog.policies import S3_ACTION
from impl.components.lakehouse.catalog.store import KEY_LIFETIME_MS
from impl.components.lakehouse.catalog.warehouse import Catalog
from impl.components.lakehouse.iceberg.authentication import Authentication, signs_body
from impl.components.lakehouse.iceberg.errors import error_response
from impl.components.lakehouse.iceberg.operations import commits, governance, loading, members, namespaces
from impl.components.lakehouse.iceberg.operations.call import IcebergCall, IcebergOperation

DEFAULT_WAREHOUSE: Final = "warehouse"
BODY_BYTES_MAX: Final = 4 * 1024 * 1024
SMALL_BODY_BYTES_MAX: Final = 64 * 1024
"""The maximum body size for clients without an access key, and for methods that need no body."""
RETRIES_MAX: Final = 3


def _rows_of(*modules: object) -> tuple[IcebergOperation, ...]:
    handlers = (each for module in modules for each in vars(module).values() if isfunction(each))
    return tuple(row for handle in handlers for row in vars(handle).get("rows", ()))


SPECIFIED: Final = _rows_of(namespaces, members, loading, commits)
"""The operations of Iceberg's REST specification."""
OPERATIONS: Final = SPECIFIED + _rows_of(governance)


class IcebergApi:
    """The HTTP handler that serves the Iceberg REST catalog on one node."""

    def __init__(self, catalog: Catalog, verifier: Verifier) -> None:
        self._catalog = catalog
        self._verifier = verifier
        self._authentication = Authentication(catalog, verifier)

    async def handle(self, request: Request) -> Response:
        """Serve a catalog request, whose path contains /v1/. Errors are returned in Iceberg's JSON format."""
        try:
            return await self._respond(request, request.path.partition("/v1/")[2].split("/"))
        except AmberioError as error:
            self._verifier.add_reference(error, request.request_id)
            request.error_code = error.code
            return error_response(error)

    async def _respond(self, request: Request, path: list[str]) -> Response:
        if (request.method, path) == ("POST", ["oauth", "tokens"]):
            request.operation = "iceberg_get_token"
            return await self._authentication.issue_token(request, await read_body(request, SMALL_BODY_BYTES_MAX))
        row, name, segments = _route(request, path)
        request.operation = f"iceberg_{row.handle.__name__}"
        if not isinstance(request.body, bytes):
            bytes_max = BODY_BYTES_MAX if signs_body(request) else await self._admit_body(request, name, segments)
            request.body = await read_body(request, bytes_max)
        call = await self._call(request, name, segments)  # after the body: the client may have lost its rights by now
        await reserve_decoded(call.content)
        await announce_change()
        for _ in range(RETRIES_MAX):
            with suppress(NoSuchFile):  # later commits may have deleted the metadata file that was current
                return await row.handle(call)
        return await row.handle(call)

    async def _admit_body(self, request: Request, name: str, segments: dict[str, str]) -> int:
        """Authenticate a request before its body is read, and return the maximum size of the body in bytes.

        The exact action may be known only from the body. A caller is therefore denied here only if it has no right at
        all on the table or view.
        """
        call = await self._call(request, name, segments)
        request.admit = None  # the rate limits have counted the request
        if "table" in segments or "view" in segments:
            resource = await call.resource()
            if not any(map(resource.decide, S3_ACTION)):
                resource.require(f"Update{resource.kind.title()}")
        is_known = self._catalog.is_open or not request.identity.anonymous
        return BODY_BYTES_MAX if is_known and request.method in ("POST", "PUT") else SMALL_BODY_BYTES_MAX

    async def _call(self, request: Request, name: str, segments: dict[str, str]) -> IcebergCall:
        properties = await self._authentication.verify(request)
        warehouse = await self._catalog.open(name, request.identity, properties)
        for expected in owners_expected(request):
            check_owner(OWNER_EXPECTED.decode(), expected, warehouse.bucket.owner)
        if warehouse.must_pay:
            check_payer(request.identity, warehouse.bucket.owner, request.header(PAYER.encode()))
        return IcebergCall(request, request.body if isinstance(request.body, bytes) else b"", warehouse, segments)


async def get_config(call: IcebergCall) -> Response:
    """Serve GET /v1/config: respond with the settings and endpoints that a client uses for the warehouse.

    No permission is required. The response reveals only that the bucket exists and its region, as S3 does to anybody.
    """
    config = {
        "defaults": call.s3_settings,
        "overrides": {"prefix": call.warehouse.bucket.name},
        "endpoints": [f"{row.method} /v1/{{prefix}}{row.url}" for row in SPECIFIED],
        "idempotency-key-lifetime": f"PT{KEY_LIFETIME_MS // 60_000}M",
    }
    return json_response(200, config)


def _route(request: Request, path: list[str]) -> tuple[IcebergOperation, str, dict[str, str]]:
    """Return a request's operation, warehouse name and URL variables. Raises NoSuchRoute if no operation matches.

    If the URL has no prefix, the warehouse is the one in the query, or else DEFAULT_WAREHOUSE.
    """
    default = arguments.query_arguments(request.query).get("warehouse", "").removeprefix(SCHEME).rstrip("/")
    if (request.method, path) == ("GET", ["config"]):
        return IcebergOperation("GET", "/config", get_config), default or DEFAULT_WAREHOUSE, {}
    for warehouse, rest in ((unquote(path[0]), path[1:]), (default or DEFAULT_WAREHOUSE, path)):
        for row in OPERATIONS:
            if row.method == request.method and (segments := matched(row.url, rest)) is not None:
                return row, warehouse, segments
    raise NoSuchRoute(f"the catalog has no {request.method} {request.path[:200]}; /v1/config lists what it has")
