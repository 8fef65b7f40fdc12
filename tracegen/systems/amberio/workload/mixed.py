"""Clients that use S3, gRPC and the native API in turn, on the same keys of a bucket without versioning.

Sends the S3 clients' puts, gets and deletes by gRPC instead, and gives the results the form of S3's responses.

So one set of checks covers both APIs. The schema comes from the node, by reflection.
"""

import asyncio
import os
import zlib
from collections.abc import Sequence
from email.utils import formatdate
from functools import partial
from typing import Any, Final
from urllib.parse import unquote

from tracegen.clients.http import HttpConnection
from tracegen.core.cluster import Cluster, Connection
from tracegen.systems.amberio.workload.exchange import Read, Result, TaggedConnection, Write
from tracegen.systems.amberio.workload.native import Native
from tracegen.systems.amberio.workload.s3 import S3

os.environ["GRPC_ENABLE_FORK_SUPPORT"] = "0"  # the harness forks only to start programs

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase

from tracegen.core.cluster import Response
from tracegen.core.errors import HarnessError, Lost
from tracegen.systems.amberio.workload.exchange import REQUEST_ID

SERVICE: Final = "mems3.v1.ObjectStore"
PIECE_BYTES: Final = 32 * 1024
_USER: Final = "x-amz-meta-"
OPTIONS: Final = (("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1), ("grpc.enable_retries", 0))
_FIELDS: Final = {
    "amz-sdk-invocation-id": "write_id",
    "content-type": "content_type",
    "if-match": "if_match",
    "if-none-match": "if_none_match",
}
_STATUSES: Final = {
    "NOT_FOUND": 404,
    "ABORTED": 409,
    "FAILED_PRECONDITION": 412,
    "UNKNOWN": 424,
    "RESOURCE_EXHAUSTED": 503,
    "UNAVAILABLE": 503,
}
APIS: Final = ("s3", "grpc", "native")


def reflect(address: str) -> Any:
    """The descriptor of the service. Blocks; raises HarnessError."""
    try:
        with grpc.insecure_channel(address, OPTIONS) as channel:
            return DescriptorPool(ProtoReflectionDescriptorDatabase(channel)).FindServiceByName(SERVICE)
    except (grpc.RpcError, KeyError) as error:
        raise HarnessError(f"{address} does not serve {SERVICE}: {error}") from None


class GrpcConnection:
    """See `Connection`; only for whole objects in their current version. Each request has its own channel."""

    def __init__(self, address: str, service: Any) -> None:
        self._address = address
        self._service = service

    async def request(
        self, method: str, target: str, headers: Sequence[tuple[str, str]], body: bytes | None, deadline_s: float
    ) -> Response:
        _, bucket, key = unquote(target).split("/", 2)
        known = ((name, value) for name, value in headers if not name.startswith((_USER, REQUEST_ID)))
        fields: dict[str, object] = {_FIELDS[name]: value for name, value in known}
        metadata = [(name, value) for name, value in headers if name == REQUEST_ID]
        call = partial(self._call, metadata, deadline_s)
        fields["object"] = {"bucket": bucket, "key": key}
        try:
            if method == "GET":
                return _read(await call("GetObjectStream", [fields]))
            if method == "DELETE":
                (deleted,) = await call("DeleteObject", [fields])
                return _respond(204, deleted, {})
            fields["metadata"] = {name.removeprefix(_USER): value for name, value in headers if name.startswith(_USER)}
            (put,) = await call(*_put(fields, body or b""))
            return _respond(200, put, {"etag": put.etag})
        except grpc.aio.AioRpcError as error:
            trailers = {name.encode(): str(value).encode() for name, value in tuple(error.trailing_metadata() or ())}
            if b"x-amberio-code" not in trailers:
                raise Lost(f"{error.code().name}: {error.details()}") from None
            return Response(_STATUSES.get(error.code().name, 500), trailers, str(error.details()).encode())

    def close(self) -> None:
        """Nothing stays open."""

    async def _call(
        self, metadata: Sequence[tuple[str, str]], deadline_s: float, name: str, sent: Sequence[dict[str, object]]
    ) -> list[Any]:
        method = self._service.methods_by_name[name]
        request, response = GetMessageClass(method.input_type), GetMessageClass(method.output_type)
        async with grpc.aio.insecure_channel(self._address, OPTIONS) as channel:
            call = channel.stream_stream(f"/{SERVICE}/{name}", request.SerializeToString, response.FromString)
            messages = (request(**fields) for fields in sent)
            return [each async for each in call(messages, timeout=deadline_s, metadata=tuple(metadata))]


def _put(fields: dict[str, object], body: bytes) -> tuple[str, list[dict[str, object]]]:
    if len(body) <= PIECE_BYTES:
        return "PutObject", [fields | {"data": body}]
    sent = [fields | {"size": len(body)}]
    for start in range(0, len(body), PIECE_BYTES):
        sent.append({"data": body[start : start + PIECE_BYTES]})
    return "PutObjectStream", sent


def _read(messages: Sequence[Any]) -> Response:
    first = messages[0]
    headers = {
        "etag": first.etag,
        "content-type": first.content_type,
        "last-modified": formatdate(first.last_modified.seconds, usegmt=True),
        **{_USER + name: value for name, value in first.metadata.items()},
    }
    return _respond(304 if first.not_modified else 200, first, headers, b"".join(each.data for each in messages))


def _respond(status: int, message: Any, headers: dict[str, str], body: bytes = b"") -> Response:
    headers = headers | {"x-amberio-generation": str(message.generation)}
    return Response(status, {name.encode(): value.encode() for name, value in headers.items()}, body)


class Mixed(S3):
    """See `api.Api`. Only plain puts, gets and deletes change the API; everything else stays with S3."""

    def __init__(self, bucket: str) -> None:
        super().__init__(bucket, "off")
        self._native = Native(is_beside_s3=True)
        self._service: Any = None

    async def begin(self, cluster: Cluster) -> None:
        await super().begin(cluster)
        self._service = await asyncio.to_thread(reflect, address_of(cluster.connection(cluster.nodes[0])))

    async def write(self, connection: Connection, write: Write, deadline_s: float) -> Result:
        is_plain = write.kind in ("put", "delete") and not write.parts and write.version is None
        api = api_for(write.sent_id) if is_plain else "s3"
        if api == "native":
            return await self._native.write(connection, write, deadline_s)
        return await super().write(self._by(api, connection), write, deadline_s)

    async def read(self, connection: Connection, read: Read) -> Result:
        is_plain = read.kind == "get" and read.span is None and read.version is None
        api = api_for(f"{read.client}/{read.op}") if is_plain else "s3"
        if api == "native":
            return await self._native.read(connection, read)
        return await super().read(self._by(api, connection), read)

    def _by(self, api: str, connection: Connection) -> Connection:
        if isinstance(connection, TaggedConnection):
            return TaggedConnection(self._by(api, connection.connection), connection.id)
        return GrpcConnection(address_of(connection), self._service) if api == "grpc" else connection


def api_for(operation_id: str) -> str:
    """The API of an operation. Retries keep it, as S3 and the native API do not know each other's write ids."""
    return APIS[zlib.crc32(operation_id.encode()) % len(APIS)]


def address_of(connection: Connection) -> str:
    """The host and port of a real node."""
    assert isinstance(connection, HttpConnection), "the simulator refuses these scenarios"
    return connection.address
