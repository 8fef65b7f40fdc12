"""The registers of outboxes: `/o/<bucket>/<key>`, for as long as the object's outbox has entries."""

from collections.abc import AsyncIterator, Callable
from typing import Final

import msgspec

from impl.errors import Overloaded
from impl.model import NULL_VERSION, SYSTEM_START, Head, Stored
from impl.node.interface import ObjectNode
from impl.protocol.change import Condition
from impl.services.outbox.entries import Entries, Entry, confirmed, withdrawn
from impl.services.registers import walk

START: Final = SYSTEM_START + "o/"
TRIES_MAX: Final = 32
_NEVER: Final = Condition("etag_is", "no version has this")

_decode = msgspec.msgpack.Decoder(Entries).decode


class Waiting(msgspec.Struct):
    """How many changes a target is owed, and the time of the oldest."""

    changes: int
    since_ms: int


class Outboxes:
    """Reads and changes outboxes. Paths are those of their objects."""

    def __init__(self, node: ObjectNode) -> None:
        self._node = node
        self._ids = 0

    def new_id(self) -> str:
        """A text that is unique in the cluster. The time tells apart the lives of a node that lost its disk."""
        self._ids += 1
        return f"{self._node.node_id}.{self._node.incarnation}.{self._ids}.{self._node.quorum_time().latest_ms:x}"

    async def update(self, path: str, edit: Callable[[Entries], Entries] = lambda entries: entries) -> Entries:
        """Confirm what has happened, edit the entries, and return them. Raises what the node does, and Overloaded.

        The object is read while the outbox is unchanged. So if an entry is confirmed, all earlier changes are, too.
        """
        for _ in range(TRIES_MAX):
            box = await self._node.head(START + path)
            found: Entries = _decode(box.body) if box and box.body else ()
            head = await self._node.head(path) if any(entry.applied is None for entry in found) else None
            entries = confirmed(edit(confirmed(found, head)), None)
            if entries == found or await self._replace(path, box, entries):
                return entries
        raise Overloaded(f"{path!r} is changed too often; slow down")

    async def abandon(self, path: str, entry: Entry) -> Entries:
        """Give up an announced change, unless it has happened.

        A minority may have accepted it, which a read need not notice. A refused write decides it for good.
        """
        await self._node.delete(path, condition=_NEVER, write_id=None, version=NULL_VERSION)
        return await self.update(path, lambda entries: withdrawn(entries, entry))

    async def waiting(self) -> AsyncIterator[tuple[str, str, Waiting]]:
        """Each path with each target that it owes something. Raises NoQuorum."""
        async for path, box in walk(self._node, START):
            for target, summary in box.attributes:
                yield path.removeprefix(START), target, Waiting(*map(int, summary.split()))

    async def _replace(self, path: str, box: Head | None, entries: Entries) -> bool:
        unchanged = Condition("absent") if box is None or box.deleted else Condition("etag_is", box.etag)
        if not entries:
            return (await self._node.delete(START + path, condition=unchanged, write_id=None)).outcome != "refused"
        times_ms: dict[str, list[int]] = {}
        for entry in entries:
            for delivery in entry.deliveries:
                times_ms.setdefault(delivery.target, []).append(entry.time_ms)
        body = msgspec.msgpack.encode(entries)
        written = await self._node.write(
            START + path,
            Stored(body, (), len(body), self.new_id()),
            condition=unchanged,
            write_id=None,
            content_type="",
            attributes=tuple((target, f"{len(times)} {min(times)}") for target, times in times_ms.items()),
        )
        return written.outcome != "refused"
