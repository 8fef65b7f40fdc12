"""Replays one change of an outbox in the destination bucket, and records the result in the version."""

from collections import Counter
from collections.abc import Callable
from contextlib import aclosing
from typing import Final, Protocol

import structlog

from impl.base.errors import AmberioError
from impl.base.model import STATE_START, Attributes, Head, attribute, with_attribute
from impl.config.apis import TargetSettings
from impl.node.interface import ObjectNode
from impl.node.versions.reading import version_of, versions_of
from impl.protocol.retention import ObjectLock, lock_of
from impl.services.encryption.service import Encryption
from impl.services.encryption.streams import Content
from impl.services.outbox import OutboxEntry, Outboxes
from impl.services.registers import amend_version
from impl.services.rules.notification import EventName
from impl.services.rules.replication import STATUS, Destination, Stamp, identity_of

_COPY: Final = STATE_START + "replica"
"""The attribute that says where a version's copy is: `TARGET/BUCKET VERSION`."""

log = structlog.get_logger(__name__)


class ReplicaRefused(AmberioError):
    """The store will never take this change."""


class ReplicaOutdated(AmberioError):
    """The store has reached this change's position, with `latest`. `copy` is its id for this very version, if any."""

    def __init__(self, text: str, latest: Stamp, copy: str | None) -> None:
        super().__init__(text)
        self.latest = latest
        self.copy = copy


class RemoteObject(Protocol):
    """The object in the destination, for one change. All methods raise Refused, Outdated, TargetUnavailable."""

    async def put(self, content: Content, lock: ObjectLock) -> str:
        """Write a version, and return its id there."""

    async def add_delete_marker(self, marker: Head) -> None:
        """Hide its current version, as this delete marker does."""

    async def amend(self, copy: str, event: EventName, version: Head, lock: ObjectLock) -> None:
        """Give the version with the id `copy` what the event has changed: tags, retention or legal hold."""


RemoteOf = Callable[[TargetSettings, Destination, str, Stamp], RemoteObject]
"""The object with a key. Raises Refused if the destination can have none."""


class Replicator:
    """Replicates changes. `sent_bytes` counts the bodies that have arrived, by target."""

    def __init__(self, node: ObjectNode, outboxes: Outboxes, encryption: Encryption, remote_of: RemoteOf) -> None:
        self._node = node
        self._outboxes = outboxes
        self._encryption = encryption
        self._remote_of = remote_of
        self.sent_bytes: Counter[tuple[str]] = Counter()

    async def replicate(self, target: TargetSettings, destination: Destination, path: str, entry: OutboxEntry) -> bool:
        """False if the destination refuses the change permanently. Raises AmberioError if it must be tried again.

        A version that was deleted meanwhile is skipped.
        """
        version = await self._version(path, entry)
        if version is None or version.current is None:
            return True
        source = f"{self._node.cluster_id}/{path.partition('/')[0]}"
        stamp = Stamp(source, entry.generation, identity_of(version.current))
        try:
            try:
                await self._repeat(target, destination, stamp, path, entry, version)
            except ReplicaOutdated as outdated:
                if outdated.copy is not None:
                    await self.record(path, entry, "COMPLETED", _place(target, destination) + outdated.copy)
                elif await self._must_follow(outdated.latest, path, entry):
                    stamp = stamp._replace(position=outdated.latest.position + 1)
                    await self._repeat(target, destination, stamp, path, entry, version)
        except ReplicaRefused as error:
            log.error("not replicated", path=path, reason=str(error))
            await self.record(path, entry, "FAILED")
            return False
        return True

    async def record(self, path: str, entry: OutboxEntry, status: str, copy: str = "") -> None:
        """Set the status of the entry's version, and where its copy is. Raises what the node does, and Overloaded."""

        async def edit(attributes: Attributes) -> Attributes:
            return with_attribute(with_attribute(attributes, _COPY, copy) if copy else attributes, STATUS, status)

        if entry.applied is not None:
            await amend_version(self._node, path, entry.applied.version, edit)

    async def _must_follow(self, latest: Stamp, path: str, entry: OutboxEntry) -> bool:
        """Must a change be sent again, to follow the `latest` one that the destination has reported?

        A change is sent only when all earlier ones have left the outbox. So if this one is still there, `latest` is not
        its successor, but from a history that the source has lost. The exception is an entry that was abandoned and
        added again: raises Refused if its version would replace a newer one.
        """
        entries = await self._outboxes.update(path)
        if not any(each.destination for other in entries if other.id == entry.id for each in other.deliveries):
            return False
        head, own_id = await self._node.head(path), entry.applied.version if entry.applied else 0
        if head is not None and entry.event.startswith(("ObjectCreated", "ObjectRemoved")):
            async with aclosing(versions_of(self._node, path, head)) as versions:
                while (newer := await anext(versions, None)) and newer.id != own_id:
                    if identity_of(newer) == latest.identity:
                        raise ReplicaRefused("the destination has a newer version already")
        return True

    async def _repeat(
        self,
        target: TargetSettings,
        destination: Destination,
        stamp: Stamp,
        path: str,
        entry: OutboxEntry,
        version: Head,
    ) -> None:
        remote = self._remote_of(target, destination, path.partition("/")[2], stamp)
        place, copy = _place(target, destination), attribute(version.attributes, _COPY)
        if version.marker:
            await remote.add_delete_marker(version)
        elif not entry.event.startswith("ObjectCreated"):
            if not copy.startswith(place):
                raise ReplicaRefused("the version has no known copy in the destination")
            await remote.amend(copy.removeprefix(place), entry.event, version, self._lock(version))
        elif not copy:
            made = await remote.put(await self._encryption.content(path, version), self._lock(version))
            self.sent_bytes[target.name,] += version.size_bytes
            await self.record(path, entry, "COMPLETED", place + made)

    async def _version(self, path: str, entry: OutboxEntry) -> Head | None:
        return await version_of(self._node, path, entry.applied.version) if entry.applied else None

    def _lock(self, version: Head) -> ObjectLock:
        """Without a retention that has ended, which no store would accept."""
        lock = lock_of(version.attributes)
        return lock if lock.until_ms > self._node.quorum_time().earliest_ms else ObjectLock(hold=lock.hold)


def _place(target: TargetSettings, destination: Destination) -> str:
    return f"{target.name}/{destination.name} "
