"""This node's own records, read without a quorum: for the internal API and for tools."""

from collections.abc import AsyncIterator, Sequence

from impl.base.errors import NeverWritten
from impl.base.model import Head, Register
from impl.config.limits import AdvancedSettings
from impl.storage.digests import Slotlet
from impl.storage.parts import PartStore
from impl.storage.store import Store


class LocalReplica:
    """Direct access to the registers and parts on this node's disks. No quorum is asked, so heads may be stale."""

    def __init__(self, store: Store, parts: PartStore, advanced: AdvancedSettings) -> None:
        self._advanced = advanced
        self._store = store
        self._parts = parts

    async def register(self, slot: int, path: str) -> Register:
        """Return this node's register of a path, or an empty one if it has no record of the path. `slot` is ignored."""
        return await self._store.registers.read(path)

    async def live_heads(self, prefix: str) -> AsyncIterator[tuple[str, Head]]:
        """Yield each local path with this prefix that is not deleted, and its head. Other nodes may be ahead."""
        after, has_more = None, True
        while has_more:
            rows = await self._store.queries.scan(prefix, after, self._advanced.job_page_rows, with_tombstones=False)
            for path, register in rows.registers:
                if register.head is not None and not register.head.deleted:
                    yield path, register.head
            after, has_more = rows.end, rows.has_more

    async def put_part(self, slot: int, digest: str, pieces: list[bytes]) -> bool:
        """Store and fsync a part on this node only, and return whether it was already here.

        Raises DigestMismatch if the pieces do not have this SHA-256, and DiskFull if there is no space.
        """
        return await self._parts.put(slot, digest, pieces)

    async def get_part(self, slot: int, digest: str) -> bytes | None:
        """Return the bytes of a part from this node's disks, or None if this node does not have the part."""
        try:
            return await self._parts.get(slot, digest)
        except NeverWritten:
            return None

    async def slotlets(self, slot: int, prefix_len: int) -> Sequence[Slotlet]:
        """Return digests of a slot's local heads, grouped by the first `prefix_len` hex digits of each path's hash."""
        return await self._store.queries.slotlets(slot, prefix_len)

    async def heads(self, slot: int, prefixes: Sequence[str]) -> Sequence[tuple[str, Head]]:
        """Return the local paths of a slot whose hashes begin with one of these hex prefixes, with their heads."""
        return await self._store.queries.heads(slot, prefixes)
