"""This node's own records, read without a quorum: for the internal API and for tools."""

from collections.abc import AsyncIterator, Sequence

from impl.base.errors import NeverWritten
from impl.base.model import Head, Register
from impl.config.limits import AdvancedSettings
from impl.storage.digests import Slotlet
from impl.storage.parts import PartStore
from impl.storage.store import Store


class LocalReplica:
    """The registers and parts on this node's disks."""

    def __init__(self, store: Store, parts: PartStore, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._store = store
        self._parts = parts

    async def register(self, slot: int, path: str) -> Register:
        """The register of a path; unpromised if this node has no record of it."""
        return await self._store.registers.read(path)

    async def live_heads(self, prefix: str) -> AsyncIterator[tuple[str, Head]]:
        """The paths with this prefix that are not deleted here, with their heads. Other nodes may have newer ones."""
        after, has_more = None, True
        while has_more:
            rows = await self._store.queries.scan(prefix, after, self._advanced.job_page_rows, with_tombstones=False)
            for path, register in rows.registers:
                if register.head is not None and not register.head.deleted:
                    yield path, register.head
            after, has_more = rows.end, rows.has_more

    async def put_part(self, slot: int, digest: str, pieces: list[bytes]) -> bool:
        """Store a part; True if it was here already."""
        return await self._parts.put(slot, digest, pieces)

    async def get_part(self, slot: int, digest: str) -> bytes | None:
        """A part's bytes, None if it is not here."""
        try:
            return await self._parts.get(slot, digest)
        except NeverWritten:
            return None

    async def slotlets(self, slot: int, prefix_len: int) -> Sequence[Slotlet]:
        """Digests of a slot's heads by hash prefix."""
        return await self._store.queries.slotlets(slot, prefix_len)

    async def heads(self, slot: int, prefixes: Sequence[str]) -> Sequence[tuple[str, Head]]:
        """The heads of a slot under these hash prefixes."""
        return await self._store.queries.heads(slot, prefixes)
