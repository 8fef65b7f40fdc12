"""The HTTP API of Delta Sharing, through which recipients list and read shared tables.

A file's URL contains a sealed ticket, and this API serves the file itself. Unlike a presigned S3 URL, such a URL
expires with the recipient's token, obeys the recipient's networks, and stops working when the table (or its
history) is no longer shared, or when a column of the file is dropped from the table.
"""

from dataclasses import dataclass
from email.utils import formatdate
from functools import partial
from typing import Final, NamedTuple, TypeVar
from urllib.parse import quote, unquote

import msgspec

from impl.access.credentials import Identity
from impl.access.policy_conditions import RequestProperties
from impl.access.principal import Principal
from impl.api.http import arguments
from impl.api.http.arguments import matched
from impl.api.http.conditions import byte_range
from impl.api.http.exchange import Request, Response, json_response, read_body
from impl.base.errors import AmberioError, BadSeal, KeyUnavailable, NeverWritten, NoSuchRoute, RangeNotSatisfiable
from impl.base.request_scope import claim_share, reserve_decoded
from impl.base.s3_errors import AccessDenied
from impl.components.lakehouse.catalog import entries
from impl.components.lakehouse.catalog.errors import CatalogError, Forbidden, NoSuchFile
from impl.components.lakehouse.catalog.files import Files, JobFiles
from impl.components.lakehouse.catalog.formats.tables import Json, refusing
from impl.components.lakehouse.delta_sharing.queries import (
    CAPABILITIES,
    Query,
    Question,
    SharedFiles,
    SharingJob,
    check_download,
)
from impl.components.lakehouse.sharing.registry import Recipient, Registry, Share, SharedTable, Token, digest_of

PAGE_MAX: Final = 1000
URL_LIFETIME_MS: Final = 3_600_000
BODY_BYTES_MAX: Final = 64 * 1024
TICKET: Final = "X-Amz-Signature"
"""The query parameter that carries the ticket in a file's URL.

Delta Kernel fetches a URL unchanged only if the URL has a parameter of this name.
"""
_SHARE: Final = "/shares/{share}"
_TABLE: Final = _SHARE + "/schemas/{schema}/tables/{table}"
ROUTES: Final = (
    ("GET", "/shares", "list_shares"),
    ("GET", _SHARE, "get_share"),
    ("GET", _SHARE + "/schemas", "list_schemas"),
    ("GET", _SHARE + "/schemas/{schema}/tables", "list_tables"),
    ("GET", _SHARE + "/all-tables", "list_tables"),
    ("HEAD", _TABLE, "version"),
    ("GET", _TABLE + "/version", "version"),
    ("GET", _TABLE + "/metadata", "metadata"),
    ("POST", _TABLE + "/query", "query"),
    ("GET", _TABLE + "/changes", "changes"),
    ("GET", _TABLE + "/files/{file}", "file"),
    ("HEAD", _TABLE + "/files/{file}", "file"),
)
_QUESTIONS: Final = {
    each.__name__: each for each in (Question.version, Question.metadata, Question.query, Question.changes)
}
_CODES: Final = {
    400: "INVALID_PARAMETER_VALUE",
    401: "UNAUTHENTICATED",
    403: "PERMISSION_DENIED",
    404: "RESOURCE_DOES_NOT_EXIST",
}
T = TypeVar("T", "_Ticket", "_Page")


class _Ticket(NamedTuple):
    """The right to download one file, which a query has checked against the table's latest `version`.

    `metadata` is the digest of the location of an Iceberg table's metadata at that time.
    """

    recipient: str
    digest: str
    location: str
    expires_ms: int
    needs_history: bool = False
    version: int = -1
    metadata: str = ""


class _Page(NamedTuple):
    version: int
    offset: int
    expires_ms: int


@dataclass(frozen=True)
class _Call:
    """A recipient's request, with the lower-case names from its URL, and the arguments `given` in query and body."""

    request: Request
    names: dict[str, str]
    given: Json

    def purpose(self, kind: type) -> str:
        """Return the purpose under which a ticket or page token is sealed, which makes it valid for this table only."""
        return f"{kind.__name__} {_TABLE.format(**self.names)}"


class SharingApi:
    """The HTTP handler that serves the Delta Sharing Protocol to recipients on one node."""

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._catalog = registry.catalog

    async def handle(self, request: Request) -> Response:
        """Serve a Delta Sharing request, whose path contains /v1/.

        Errors are returned in the protocol's JSON format.
        """
        try:
            return await self._respond(request)
        except AmberioError as error:
            request.error_code = error.code
            text = "the provider may no longer read this table" if isinstance(error, AccessDenied) else str(error)
            return json_response(
                error.status, {"errorCode": _CODES.get(error.status, "INTERNAL_ERROR"), "message": text}
            )

    async def _respond(self, request: Request) -> Response:
        name, names = _route(request)
        request.operation = f"sharing_{name}"
        call = _Call(request, names, dict(arguments.query_arguments(request.query)))
        if name == "file":
            return await self._file(call)
        text = (request.header(b"authorization") or "").partition(" ")[2].strip()
        recipient, token = await self._admit(request, text.partition(".")[0], digest_of(text))
        if name in _QUESTIONS:
            await reserve_decoded(body := await read_body(request, BODY_BYTES_MAX))
            call.given.update(arguments.json_body(body, Json, CatalogError))
            return await self._ask(call, name, recipient, token)
        if name == "list_shares":
            shares = [await self._registry.granted(recipient, each) for each in recipient.shares]
            return _page(call, {each.name: {"name": each.name, "id": each.id} for each in shares if each})
        return _contents(call, name, await self._share(call, recipient))

    async def _admit(self, request: Request, name: str, digest: str) -> tuple[Recipient, Token]:
        """Authenticate a recipient by the digest of its token, and return the recipient and the token.

        The request gets an identity without any rights, which names the recipient in the audit log.
        """
        recipient, token = await self._registry.admit(name, digest, request.source_ip)
        label = f"recipient/{recipient.name}"
        request.signed_by(Identity(label, label, issued=Principal("", label, frozenset(), {}, ())))
        claim_share()
        return recipient, token

    async def _share(self, call: _Call, recipient: Recipient) -> Share:
        if (share := await self._registry.granted(recipient, call.names["share"])) is None:
            raise NeverWritten(f"there is no share {call.names['share'][:100]!r} for this recipient")
        return share

    async def _table(self, call: _Call, recipient: Recipient) -> SharedTable:
        share, key = await self._share(call, recipient), "{schema}.{table}".format(**call.names)
        if key not in share.tables:
            raise NeverWritten(f"{share.name} has no table {key[:200]!r}")
        return share.tables[key]

    async def _ask(self, call: _Call, name: str, recipient: Recipient, token: Token) -> Response:
        table = await self._table(call, recipient)
        with refusing("The query is not valid"):
            asked = msgspec.convert(call.given, Query, strict=False)
        _check_history(table, asked.needs_history)
        files, location = await self._registry.open(table, self._properties(call))
        expires_ms = min(token.expires_ms, self._catalog.clock.now_ms() + URL_LIFETIME_MS)
        page = self._open(call, "pageToken", _Page)[:2] if call.given.get("pageToken") else (None, 0)

        async def url_of(file: str, version: int) -> str:
            files.require("s3:GetObject", file)
            checked = asked.needs_history, version, entries.digest(location)
            ticket = await self._seal(call, _Ticket(recipient.name, token.digest, file, expires_ms, *checked))
            start = call.request.base_url + call.request.path.rpartition("/")[0]
            return f"{start}/files/{digest_of(file)[:32]}.parquet?{TICKET}={quote(ticket, safe='')}"

        async def token_of(version: int, offset: int) -> str:
            return await self._seal(call, _Page(version, offset, self._page_end_ms(call, expires_ms)))

        job = SharingJob(_QUESTIONS[name], files.directory, location, asked, _capabilities(call), expires_ms, page)
        return await self._catalog.run(
            job, SharedFiles(*_directories(files, location), url_of=url_of, token_of=token_of)
        )

    def _properties(self, call: _Call) -> RequestProperties:
        return call.request.properties(self._catalog.clock.now_ms(), self._catalog.region)

    def _page_end_ms(self, call: _Call, expires_ms: int) -> int:
        """Return the expiry time of the next page token: that of the request's page token, or else `expires_ms`.

        The expiry is inherited so that paging cannot keep an old version readable forever.
        """
        return self._open(call, "pageToken", _Page).expires_ms if call.given.get("pageToken") else expires_ms

    async def _file(self, call: _Call) -> Response:
        request, ticket = call.request, self._open(call, TICKET, _Ticket)
        recipient, _ = await self._admit(request, ticket.recipient, ticket.digest)
        _check_history(table := await self._table(call, recipient), ticket.needs_history)
        files, metadata = await self._registry.open(table, self._properties(call))
        if await _has_changed(files, metadata, ticket):
            job = partial(check_download, files.directory, metadata, ticket.location)
            await self._catalog.run(job, JobFiles(*_directories(files, metadata)))
        head, content = await files.open(ticket.location)
        if (wanted := byte_range(request.header(b"range"), head.size_bytes)) == "unsatisfiable":
            raise RangeNotSatisfiable(f"the file has {head.size_bytes} bytes")
        start, end = wanted or (0, head.size_bytes)
        headers = {"Content-Type": "application/octet-stream", "Accept-Ranges": "bytes", "ETag": f'"{head.etag}"'}
        headers["Last-Modified"] = formatdate(head.modified_ms // 1000, usegmt=True)
        if wanted:
            headers["Content-Range"] = f"bytes {start}-{end - 1}/{head.size_bytes}"
        is_read = request.method == "GET"
        self._catalog.metrics.shared_bytes += (end - start) * is_read
        return Response(
            206 if wanted else 200, tuple(headers.items()), content.pieces(start, end) if is_read else b"", end - start
        )

    async def _seal(self, call: _Call, value: _Ticket | _Page) -> str:
        return await self._catalog.directory.keys.seal_token(msgspec.msgpack.encode(value), call.purpose(type(value)))

    def _open(self, call: _Call, argument: str, kind: type[T]) -> T:
        try:
            content = self._catalog.directory.keys.open(str(call.given.get(argument)), call.purpose(kind))
        except (BadSeal, KeyUnavailable):
            raise Forbidden(f"{argument} was not issued for this table, or has expired with its master key") from None
        if (value := msgspec.msgpack.decode(content, type=kind)).expires_ms <= self._catalog.clock.now_ms():
            raise Forbidden(f"{argument} has expired; query the table again")
        return value


def _check_history(table: SharedTable, needs_history: bool) -> None:
    if needs_history and not table.has_history:
        raise Forbidden("the table is shared without its history; ask for its latest version")


def _directories(files: Files, metadata: str) -> tuple[Files, ...]:
    return (files.at(metadata), files) if metadata else (files,)


async def _has_changed(files: Files, metadata: str, ticket: _Ticket) -> bool:
    """Return whether a table has had a commit since a ticket was issued. `metadata` is "" for a Delta table."""
    if metadata:
        return entries.digest(metadata) != ticket.metadata
    try:
        await files.open(f"{files.directory}/_delta_log/{ticket.version + 1:020}.json")
    except NoSuchFile:
        return False
    return True


def _route(request: Request) -> tuple[str, dict[str, str]]:
    path = request.path.partition("/v1/")[2].split("/")
    for method, url, name in ROUTES:
        if method == request.method and (segments := matched(url, path)) is not None:
            return name, {variable: unquote(value).lower() for variable, value in segments.items()}
    raise NoSuchRoute(f"Delta Sharing has no {request.method} {request.path[:200]}")


def _capabilities(call: _Call) -> dict[str, list[str]]:
    pairs = (call.request.header(CAPABILITIES.encode()) or "").lower().replace(" ", "").split(";")
    return {name: values.split(",") for name, _, values in (pair.partition("=") for pair in pairs)}


def _contents(call: _Call, name: str, share: Share) -> Response:
    if name == "get_share":
        return json_response(200, {"share": {"name": share.name, "id": share.id}})
    if name == "list_schemas":
        return _page(call, {each.schema: {"name": each.schema, "share": share.name} for each in share.tables.values()})
    tables = {
        key: {"name": each.name, "schema": each.schema, "share": share.name, "shareId": share.id}
        for key, each in share.tables.items()
        if call.names.get("schema", each.schema) == each.schema
    }
    if not tables and "schema" in call.names:
        raise NeverWritten(f"{share.name} has no schema {call.names['schema'][:100]!r}")
    return _page(call, tables)


def _page(call: _Call, items: dict[str, dict[str, str]]) -> Response:
    """Return the requested page of `items`, in key order. A page's token is the key of its first item."""
    size = call.given.get("maxResults", str(PAGE_MAX))
    if not arguments.is_number(size):
        raise CatalogError(f"maxResults is {size[:20]!r}; use a number")
    keys, count = sorted(key for key in items if key >= call.given.get("pageToken", "")), min(int(size), PAGE_MAX)
    more = {"nextPageToken": keys[count]} if len(keys) > count else {}
    return json_response(200, {"items": [items[key] for key in keys[:count]], **more})
