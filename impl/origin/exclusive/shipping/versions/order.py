"""The order in which objects and version records are shipped. Spec: NullIsSafe and IsHeadShipped of Records.tla.

The register of each version is queued and shipped like an object. Without these rules they would arrive in any order,
and a site that is lost in between would lose versions that were safe before.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Protocol

from impl.base.errors import ChecksumMismatch
from impl.base.model import NULL_VERSION, Head, object_of, version_id_of, version_path
from impl.node.coordinator.reader import Reader
from impl.origin.exclusive.shipping.assigner import Assigner
from impl.protocol.versions import position_of

FlushAll = Callable[[str, Head], Awaitable[None]]
"""A function that writes all versions of a path's head to their own registers; see `Flusher.flush_all`."""


class Shipping(Protocol):
    """The methods of `Shipper` with which `ShipmentOrder` ships an object or a version ahead of another."""

    async def ship(self, path: str, *, trusts_record: bool) -> object: ...

    async def ship_version(self, path: str) -> Head | None: ...


class ShipmentOrder:
    """The component that orders the shipments of an object and its versions, so that a site can be lost at any time.

    Each method may raise the errors of `Flusher.flush_all` and `Shipper.ship`.
    """

    def __init__(self, shipper: Shipping, assigner: Assigner, reader: Reader, flush_all: FlushAll) -> None:
        self._shipper = shipper
        self._assigner = assigner
        self._reader = reader
        self.flush_all = flush_all

    async def before_object(self, path: str, current: Head, head: Head, may_send: bool) -> None:
        """Queue all versions of the chosen head `current`, and ship the records that must precede `head` as an object.

        `head` is the chosen head, or one that it keeps. The records are those of the null version and of the
        version in `head`. If `may_send` is false, the versions are only queued.
        """
        await self.flush_all(path, current)
        if not may_send or (head.version == NULL_VERSION and current.kept):  # The null version may be a later one.
            return
        if head.version != NULL_VERSION:
            await self._ship_null(path, current, head.version)
        if head.version_ids:
            await self._ship(path, head, head.version)

    async def before_record(self, name: str) -> bool:
        """Ship the object and the other versions that must reach the origin before the version register `name`.

        Returns True if the register was found deleted and its deletion may now be shipped. After False, the register
        may be shipped only if it is not deleted.
        """
        path, register = object_of(name), await self._reader.head(name)
        head = await self._reader.head(path)  # second, so that it has the removal
        if register is not None and register.deleted:
            if head is not None and head.origin == register.origin:
                await self._shipper.ship(path, trusts_record=True)
                await self._ship(path, head, head.version)
            return True
        if head is not None and version_id_of(name) != NULL_VERSION:
            if head.index and any(entry.id == NULL_VERSION for entry in head.index.pending):
                await self.flush_all(path, head)
            await self._ship_null(path, head, version_id_of(name))
        return False

    async def _ship_null(self, path: str, head: Head, before: int) -> None:
        """Ship the null version's record if it is older than the version `before`. A later one must wait its turn."""
        if 0 < position_of(head, NULL_VERSION) < before:
            with suppress(ChecksumMismatch):  # its body is lost, and must not hold up the others
                await self._ship(path, head, NULL_VERSION)

    async def _ship(self, path: str, head: Head, version_id: int) -> None:
        register = await self._shipper.ship_version(name := version_path(path, version_id))
        if register is not None and head.origin and register.origin != head.origin:  # a transfer has yet to move it
            await self._assigner.assign(name, follows=head.origin)
            await self._shipper.ship_version(name)
