"""Drives `ShipmentOrder` through spec/tiering/models/RecordsWalk.tla."""

from collections.abc import Awaitable
from typing import Any, Final

from msgspec.structs import replace

from impl.base.model import NULL_VERSION, Head, version_id_of, version_path
from impl.origin.exclusive.shipping.versions.order import ShipmentOrder
from tracegen.amberio.cluster.sim.simulation import Simulation
from tracegen.amberio.targets.behaviours.adapter import Adapter

PATH: Final = "bucket/key"
NOTHING: Final = 0
NULL: Final = 1
"""The spec's number for the null version. Any other version has its number as its id."""
_OBJECT: Final = Head(1, False, "etag", 0, "", 0, b"", (), (), origin="origin")
_TOMBSTONE: Final = replace(_OBJECT, deleted=True, etag=None, body=None)


class RecordsAdapter(Adapter):
    """The adapter that replays RecordsWalk.tla on the code that orders the shipments of versions to an origin.

    In each state, the adapter asks the code what it would ship before each possible request. The adapter itself stands
    in for the shipper, the assigner and the reader.
    """

    def __init__(self, sim: Simulation) -> None:
        super().__init__(sim)
        self._written, self._object = 0, NOTHING
        self._versions, self._bodies, self._records = set[int](), set[int](), set[int]()
        self._shipped_first: set[str] = set()
        stand_in: Any = self
        self._order = ShipmentOrder(stand_in, stand_in, stand_in, self._flush_all)

    def Write(self, version: int) -> None:
        self._written = version
        self._versions.add(version)

    def Remove(self, version: int) -> None:
        self._versions.remove(version)

    def ShipBody(self, version: int) -> None:
        self._bodies.add(version)

    def ShipRecord(self, version: int) -> None:
        """Do nothing, because a record has no effect until it arrives."""

    def Arrive(self, version: int) -> None:
        self._records.add(version)

    def DeleteRecord(self, version: int) -> None:
        self._records.remove(version)

    def ShipObject(self) -> None:
        self._object = max(self._versions, default=NOTHING)

    def state(self) -> dict[str, object]:
        return self.sim.run(self._waiting())

    async def head(self, path: str) -> Head:
        """Return the head of the object or of one of its version registers, in place of `Reader.head`."""
        if path != PATH:
            return _OBJECT if _number(path) in self._versions else _TOMBSTONE
        heads = [replace(_OBJECT, version=version_id_of(_name(each))) for each in sorted(self._versions)]
        older = tuple(each.current for each in heads[:-1] if each.current)
        return replace(heads[-1], older=older) if heads else _TOMBSTONE

    async def ship(self, path: str, *, trusts_record: bool) -> None:
        """Note that the object would be shipped, unless the origin is up to date. Stands in for `Shipper.ship`."""
        if self._object != max(self._versions, default=NOTHING):
            self._shipped_first.add(path)

    async def ship_version(self, path: str) -> None:
        """Note that a version would be shipped if the origin lacks its record. Stands in for `Shipper.ship_version`."""
        if _number(path) in self._versions - self._records:
            self._shipped_first.add(path)

    async def _flush_all(self, path: str, head: Head) -> None:
        """Do nothing, because `head` derives the register of each version."""

    async def _waiting(self) -> dict[str, object]:
        # The code also ships the current record before the object, which the spec allows but does not demand.
        head = await self.head(PATH)
        before_object = await self._shipped_by(self._order.before_object(PATH, head, head, True))
        return {
            "object": self._written > NULL and _name(NULL) in before_object,
            "records": await self._waiting_among(self._versions & self._bodies),
            "deletions": await self._waiting_among(self._records - self._versions),
        }

    async def _waiting_among(self, versions: set[int]) -> set[int]:
        return {each for each in versions if await self._shipped_by(self._order.before_record(_name(each)))}

    async def _shipped_by(self, preparation: Awaitable[object]) -> set[str]:
        self._shipped_first = set()
        await preparation
        return self._shipped_first


def _name(number: int) -> str:
    return version_path(PATH, NULL_VERSION if number == NULL else number)


def _number(name: str) -> int:
    return version_id_of(name) or NULL
