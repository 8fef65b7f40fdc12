"""The metadata files of tables, which are objects in the warehouse's bucket."""

from types import ModuleType
from typing import Final

import msgspec

from impl.access import bucket as registers
from impl.access.bucket import Bucket
from impl.api.deletes import delete_current
from impl.api.encryption.service import Encryption
from impl.api.http.body import WholeBody
from impl.api.http.exchange import Answer, json_answer
from impl.api.iceberg import requests
from impl.api.iceberg.errors import CatalogError, NotInstalled
from impl.api.iceberg.namespaces import JSON_TYPE
from impl.api.node_face import ObjectNode
from impl.api.outbox.entries import Origin
from impl.api.writers import Writers
from impl.errors import NeverWritten
from impl.model import INLINE_BODY_BYTES_MAX
from impl.protocol.change import NO_CONDITION, Condition

METADATA_BYTES_MAX: Final = 64 * 1024 * 1024
PAGE: Final = 1000
_CATALOG: Final = Origin("iceberg", account="iceberg")


def tables() -> ModuleType:
    """The functions on table metadata. Raises NotInstalled if pyiceberg is missing."""
    try:
        from impl.api.iceberg import tables
    except ImportError as error:
        raise NotInstalled(f"this server has no pyiceberg ({error}): pip install 'amberio[iceberg]'") from None
    return tables


class Files:
    """Reads, writes and deletes the files of tables."""

    def __init__(self, node: ObjectNode, encryption: Encryption, writers: Writers) -> None:
        self._writers = writers
        self._node = node
        self._encryption = encryption

    async def keep(self, bucket: str, metadata: bytes, before: str | None) -> str:
        """Write metadata that follows what is at `before`, and return its location."""
        place: str = tables().next_location(metadata, before)
        path, found = requests.object_path(bucket, place), await self._bucket(bucket)
        versioned = found is not None and found.is_versioned
        inline_bytes_max = 0 if versioned else INLINE_BODY_BYTES_MAX
        stored, sealed = await self._encryption.store_in(found, path, WholeBody(metadata), inline_bytes_max)
        await self._writers.into(found, _CATALOG).write(
            path,
            stored,
            condition=Condition("absent"),
            write_id=None,
            content_type=JSON_TYPE,
            attributes=sealed,
            versioned=versioned,
        )
        return place

    async def metadata(self, bucket: str, place: str) -> bytes:
        """The metadata at a location. Raises NeverWritten, CatalogError."""
        path = requests.object_path(bucket, place)
        head = await self._node.head(path)
        if head is None or head.deleted:
            raise NeverWritten(f"the metadata {place} is not in the bucket")
        if head.size_bytes > METADATA_BYTES_MAX:
            raise CatalogError(f"{place} has {head.size_bytes} bytes; metadata has at most {METADATA_BYTES_MAX}")
        return await (await self._encryption.content(path, head)).read(0, head.size_bytes)

    async def purge(self, bucket: Bucket | None, name: str, location: str) -> None:
        """Delete all files below a location. `bucket` is None for a root key, which need not own any."""
        start = f"{requests.object_path(name, location)}/"
        bucket = bucket or await self._bucket(name)
        node = self._writers.into(bucket, _CATALOG)
        after: str | None = None
        while True:
            page = await self._node.list(start, PAGE, after, False)
            for path, _ in page.items:
                if bucket is None:
                    await self._node.delete(path, condition=NO_CONDITION, write_id=None)
                else:
                    await delete_current(node, bucket, path, condition=NO_CONDITION, write_id=None)
            after = page.next_after
            if after is None:
                return

    async def _bucket(self, name: str) -> Bucket | None:
        head = await self._node.head(registers.path_of(name))
        return registers.of_head(name, head) if head is not None and not head.deleted else None


def table_answer(place: str | None, metadata: bytes) -> Answer:
    """A table as clients get it. `place` is where its metadata is; None: it is only staged."""
    described = {"metadata": msgspec.Raw(metadata), "config": {}}
    return json_answer(200, {"metadata-location": place, **described} if place else described)
