"""The native API from a client's point of view: requests, and what each response means for the history."""

from dataclasses import replace
from typing import Final
from urllib.parse import quote

import msgspec

from checker.systems.amberio.operations import OperationKind
from tracegen.amberio.cluster.client.retrying import BLOBS
from tracegen.amberio.load.workload.exchange import (
    Read,
    Result,
    Sizes,
    Write,
    bare,
    content_type,
    generation,
    other_type,
    read_headers,
    read_result,
    refused,
    unexpected,
)
from tracegen.core.cluster import Cluster, Connection, Response

WRITE_ID: Final = "x-amberio-write-id"


class _Written(msgspec.Struct):
    generation: int
    etag: str | None = None
    idempotent_replay: bool = False


class _Item(msgspec.Struct):
    path: str
    generation: int
    etag: str | None
    size_bytes: int


class _Listing(msgspec.Struct):
    items: list[_Item]
    next_cursor: str | None


class Native:
    """The `Api` adapter that sends the workload's operations through Amberio's native API.

    Args:
        is_beside_s3: Whether S3 clients use the same keys. If so, writes send the Content-Type that those clients
            expect, and reads do not check the type.
    """

    delete_kind: OperationKind = "delete"
    is_versioned = False
    is_id_traced = True
    lists: tuple[OperationKind, ...] = ("list",)

    def __init__(self, is_beside_s3: bool = False) -> None:
        self._is_beside_s3 = is_beside_s3
        self._sizes = Sizes()
        self._etags: dict[str | None, str] = {}  # by the SHA-256 of the body

    async def begin(self, cluster: Cluster) -> None:
        return None

    async def begin_load(self, cluster: Cluster) -> None:
        return None

    async def prepare(self, connection: Connection, write: Write, deadline_s: float) -> Write | Result:
        return write

    async def write(self, connection: Connection, write: Write, deadline_s: float) -> Result:
        headers = ((WRITE_ID, write.sent_id), *write.condition.headers())
        is_put = write.kind == "put"
        method, body = ("PUT", write.body) if is_put else ("DELETE", None)
        if write.sha256 is not None:
            headers += (("content-type", content_type("" if self._is_beside_s3 else write.sha256)),)
        response = await connection.request(method, _target(write.path), headers, body, deadline_s)
        result = _written(response, deleted=not is_put)
        if is_put and not result.is_replay:
            self._sizes.learn(result.etag, len(write.body))
            if result.outcome == "ok" and result.etag:
                known = self._etags.setdefault(write.sha256, result.etag)
                if known != result.etag:  # a retry would be mistaken for another write
                    return replace(result, unexpected=f"the same bytes got the etags {known} and {result.etag}")
        return result

    async def read(self, connection: Connection, read: Read) -> Result:
        if read.kind == "list":
            return await self._list(connection, read)
        headers = read_headers(read.condition, read.span)
        response = await connection.request("GET", _target(read.path), headers, None, read.deadline_s)
        found = read_result(response, read.condition, read.span)
        if found is not None:
            wrong = other_type(response, found.sha256) if found.sha256 is not None and not self._is_beside_s3 else ""
            return unexpected(response, wrong) if wrong else found
        match response.status:
            case 404:
                return Result(outcome="ok", status=404, generation=0, deleted=False)
            case 410:
                return Result(outcome="ok", status=410, generation=generation(response), deleted=True)
            case _:
                return refused(response)

    async def check_lists(self, connection: Connection, prefix: str, deadline_s: float) -> str:
        return ""

    async def _list(self, connection: Connection, read: Read) -> Result:
        """List all paths under the read's prefix with their generations, including deleted paths."""
        paths: list[tuple[str, int]] = []
        first = target = f"{BLOBS}?prefix={quote(read.path)}&limit={read.page}&include_deleted=true"
        while True:
            response = await connection.request("GET", target, (), None, read.deadline_s)
            if response.status != 200:
                return refused(response)
            try:
                listing = msgspec.json.decode(response.body, type=_Listing)
            except msgspec.MsgspecError as error:
                return unexpected(response, str(error))
            for item in listing.items:
                if paths and item.path.encode() <= paths[-1][0].encode():
                    return unexpected(response, f"{item.path} is listed after {paths[-1][0]}")
                if wrong := self._sizes.fault(item.path, bare(item.etag), item.size_bytes):
                    return unexpected(response, wrong)
                paths.append((item.path, item.generation))
            if listing.next_cursor is None:
                return Result(outcome="ok", status=200, paths=paths)
            if not listing.items:
                return unexpected(response, "a page without paths has a next one")
            target = f"{first}&cursor={quote(listing.next_cursor)}"


def _target(path: str) -> str:
    return f"{BLOBS}/{quote(path)}"


def _written(response: Response, *, deleted: bool) -> Result:
    if response.status not in (200, 201):
        result = refused(response)
        return replace(result, generation=0) if response.status == 404 else result
    try:
        written = msgspec.json.decode(response.body, type=_Written)
    except msgspec.MsgspecError as error:
        return unexpected(response, str(error))
    return Result(
        outcome="ok",
        status=response.status,
        generation=written.generation,
        etag=bare(written.etag),
        deleted=deleted,
        is_replay=written.idempotent_replay,
    )
