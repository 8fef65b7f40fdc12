"""Clients that use S3, gRPC and the native API in turn, on the same keys of a bucket without versioning."""

import asyncio
import zlib
from typing import Any, Final

from tracegen.clients.http import HttpConnection
from tracegen.core.cluster import Cluster, Connection
from tracegen.systems.amberio.workload.asked import Read, Write
from tracegen.systems.amberio.workload.grpc_calls import GrpcConnection, reflect
from tracegen.systems.amberio.workload.named import Named
from tracegen.systems.amberio.workload.native import Native
from tracegen.systems.amberio.workload.s3 import S3
from tracegen.systems.amberio.workload.shapes import Result

APIS: Final = ("s3", "grpc", "native")


class Mixed(S3):
    """See `api.Api`. Only plain puts, gets and deletes change the API; everything else stays with S3."""

    def __init__(self, bucket: str) -> None:
        super().__init__(bucket, "off")
        self._native = Native(is_beside_s3=True)
        self._service: Any = None

    async def begin(self, cluster: Cluster) -> None:
        await super().begin(cluster)
        self._service = await asyncio.to_thread(reflect, _address(cluster.connection(cluster.nodes[0])))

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
        if isinstance(connection, Named):
            return Named(self._by(api, connection.connection), connection.id)
        return GrpcConnection(_address(connection), self._service) if api == "grpc" else connection


def api_for(operation_id: str) -> str:
    """The API of an operation. Retries keep it, as S3 and the native API do not know each other's write ids."""
    return APIS[zlib.crc32(operation_id.encode()) % len(APIS)]


def _address(connection: Connection) -> str:
    assert isinstance(connection, HttpConnection), "the simulator refuses these scenarios"
    return connection.address
