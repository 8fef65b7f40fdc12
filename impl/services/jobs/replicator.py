"""Bucket replication: repeating a change in the destination bucket, and recording the result in the source version."""

from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Final, Protocol

import structlog

from impl.base.errors import AmberioError, TargetUnavailable
from impl.base.model import STATE_START, Attributes, Head, attribute, with_attribute
from impl.config.apis import TargetSettings
from impl.node.interface import ObjectNode
from impl.node.versions.reading import version_of, versions_of
from impl.protocol.retention import ObjectLock, lock_of
from impl.services.encryption.service import Encryption
from impl.services.encryption.streams import Content
from impl.services.outbox import BegunUpload, OutboxEntry, Outboxes, with_upload
from impl.services.registers import amend_version
from impl.services.rules.notification import EventName
from impl.services.rules.replication import STATUS, Destination, Stamp, identity_of

_COPY: Final = STATE_START + "replica"
"""The name of the attribute that locates a version's replica, in the form `TARGET/BUCKET VERSION`."""
UPLOADS_MAX: Final = 4
"""The number of uploads that the outbox records for one delivery. The oldest is aborted before another is recorded.

The others are aborted only when the delivery ends, because another node may be sending the same change. Two nodes that
aborted each other's uploads at once would never finish.
"""

log = structlog.get_logger(__name__)


class ReplicaRefused(AmberioError):
    """The replication destination has refused this change permanently."""


class ReplicaOutdated(AmberioError):
    """The replication destination already has this change, or one with an equal or later position.

    `latest` is the stamp of the newest change that the destination has from this source. `copy` is the destination's
    version id for this very version, or None if it has no such version.
    """

    def __init__(self, text: str, latest: Stamp, copy: str | None) -> None:
        super().__init__(text)
        self.latest = latest
        self.copy = copy


class RemoteObject(Protocol):
    """An object in a replication destination, to which one change is to be applied.

    Every method must raise `ReplicaRefused` if the destination refuses the change permanently, `ReplicaOutdated` if it
    already has this change or a later one, and `TargetUnavailable` if the change should be retried.
    """

    async def require_order(self) -> None:
        """Raise `TargetUnavailable` unless the destination shows that it rejects duplicate and late changes."""

    async def put(self, content: Content, lock: ObjectLock, on_upload: Callable[[str], Awaitable[None]]) -> str:
        """Write a new version with this content and lock, and return its version id in the destination.

        If the content is sent as a multipart upload, `on_upload` must be awaited with its id before any part is sent.
        """

    async def abort(self, upload_id: str) -> None:
        """Abort a multipart upload, unless it has ended or the destination does not allow that.

        Only `TargetUnavailable` may be raised.
        """

    async def add_delete_marker(self, marker: Head) -> None:
        """Add a delete marker in the destination, as the replica of the source's `marker`."""

    async def amend(self, copy: str, event: EventName, version: Head, lock: ObjectLock) -> None:
        """Update the tags, retention or legal hold of a replica, whichever `event` has changed at the source.

        `copy` is the replica's version id in the destination. `version` and `lock` supply the new values.
        """


RemoteOf = Callable[[TargetSettings, Destination, str, Stamp], RemoteObject]
"""A factory that returns the `RemoteObject` for a target, a destination bucket, a key and the change's stamp.

It raises `ReplicaRefused` if the destination cannot have an object with that key.
"""


class _Uploads:
    """The multipart uploads of one delivery, which its outbox entry records so that any node can abort them."""

    def __init__(self, outboxes: Outboxes, path: str, entry: OutboxEntry, target: str, bucket: str) -> None:
        self._outboxes = outboxes
        self._path = path
        self._entry = entry
        self._place = target, bucket
        self.open = self._of(entry)
        """The uploads that may still have parts at the destination, oldest first."""
        self._own: BegunUpload | None = None

    async def record(self, remote: RemoteObject, upload_id: str) -> None:
        """Record an upload that has just begun."""
        self._own = begun = BegunUpload(*self._place, upload_id)
        ended = self.open[: 1 - UPLOADS_MAX]
        for each in ended:
            await remote.abort(each.upload_id)
        edit = partial(with_upload, entry=self._entry, begun=begun, ended=ended)
        entries = await self._outboxes.update(self._path, edit)
        self.open = [each for entry in entries if entry.id == self._entry.id for each in self._of(entry)]

    def complete(self) -> None:
        """Note that the upload which was recorded last, if any, has been completed."""
        self.open = [each for each in self.open if each != self._own]

    def _of(self, entry: OutboxEntry) -> list[BegunUpload]:
        return [each for each in entry.uploads if (each.target, each.bucket) == self._place]


class Replicator:
    """The sender that repeats changes of objects in their replication destinations.

    `sent_bytes` counts the body bytes that were replicated successfully, by target name.
    """

    def __init__(self, node: ObjectNode, outboxes: Outboxes, encryption: Encryption, remote_of: RemoteOf) -> None:
        self._node = node
        self._outboxes = outboxes
        self._encryption = encryption
        self._remote_of = remote_of
        self._ordered_targets: set[str] = set()
        self.sent_bytes: Counter[tuple[str]] = Counter()

    async def replicate(self, target: TargetSettings, destination: Destination, path: str, entry: OutboxEntry) -> bool:
        """Apply one change to the destination bucket, and update the source version's replication status.

        The multipart uploads that earlier attempts have left there are aborted too.

        Returns:
            False if the destination refuses the change permanently. True if the change was applied or is no longer
            needed, for example because its version has been deleted.

        Raises:
            AmberioError: The attempt failed and must be retried.
        """
        uploads = _Uploads(self._outboxes, path, entry, target.name, destination.name)
        is_accepted = await self._apply(target, destination, path, entry, uploads)
        await self._abort(target, destination, path, entry, uploads)
        return is_accepted

    async def discard(self, target: TargetSettings, destination: Destination, path: str, entry: OutboxEntry) -> None:
        """Try once to abort the uploads of a change that is no longer wanted, perhaps because its target is gone."""
        uploads = _Uploads(self._outboxes, path, entry, target.name, destination.name)
        try:
            await self._abort(target, destination, path, entry, uploads)
        except TargetUnavailable as error:
            log.warning("uploads are left at the destination", path=path, target=target.name, reason=str(error))

    async def record(self, path: str, entry: OutboxEntry, status: str, copy: str = "") -> None:
        """Store a replication status, such as "COMPLETED" or "FAILED", in the version that an entry concerns.

        Errors of the node propagate, and `Overloaded` is raised after too many conflicts.

        Args:
            copy: The replica's location as `TARGET/BUCKET VERSION`, or "" to leave the stored location unchanged.
        """

        async def edit(attributes: Attributes) -> Attributes:
            return with_attribute(with_attribute(attributes, _COPY, copy) if copy else attributes, STATUS, status)

        if entry.applied is not None:
            await amend_version(self._node, path, entry.applied.version, edit)

    async def _abort(
        self, target: TargetSettings, destination: Destination, path: str, entry: OutboxEntry, uploads: _Uploads
    ) -> None:
        for each in uploads.open:
            remote = self._remote_of(target, destination, path.partition("/")[2], self._stamp(path, entry, ""))
            await remote.abort(each.upload_id)

    def _stamp(self, path: str, entry: OutboxEntry, identity: str) -> Stamp:
        return Stamp(f"{self._node.cluster_id}/{path.partition('/')[0]}", entry.generation, identity)

    async def _apply(
        self, target: TargetSettings, destination: Destination, path: str, entry: OutboxEntry, uploads: _Uploads
    ) -> bool:
        version = await self._version(path, entry)
        if version is None or version.current is None:
            return True
        stamp = self._stamp(path, entry, identity_of(version.current))
        try:
            try:
                await self._repeat(target, destination, stamp, path, entry, version, uploads)
            except ReplicaOutdated as outdated:
                if outdated.copy is not None:
                    await self.record(path, entry, "COMPLETED", _place(target, destination) + outdated.copy)
                elif await self._must_follow(outdated.latest, path, entry):
                    stamp = stamp._replace(position=outdated.latest.position + 1)
                    await self._repeat(target, destination, stamp, path, entry, version, uploads)
        except ReplicaRefused as error:
            log.error("not replicated", path=path, reason=str(error))
            await self.record(path, entry, "FAILED")
            return False
        return True

    async def _must_follow(self, latest: Stamp, path: str, entry: OutboxEntry) -> bool:
        """Return whether a change that was rejected as outdated must be sent again, positioned after `latest`.

        A change is sent only after all earlier changes have left the outbox. If this change is still in the outbox, the
        destination's `latest` therefore cannot be its successor, and comes from a history that the source has lost. The
        exception is an entry that was abandoned and then added again.

        Raises:
            ReplicaRefused: The change would replace a newer version in the destination.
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
        uploads: _Uploads,
    ) -> None:
        remote = self._remote_of(target, destination, path.partition("/")[2], stamp)
        place, copy = _place(target, destination), attribute(version.attributes, _COPY)
        is_amendment = not version.marker and not entry.event.startswith("ObjectCreated")
        if is_amendment and not copy.startswith(place):
            raise ReplicaRefused("the version has no known copy in the destination")
        if not target.allow_unordered and target.name not in self._ordered_targets:
            await remote.require_order()
            self._ordered_targets.add(target.name)
        if version.marker:
            await remote.add_delete_marker(version)
        elif is_amendment:
            await remote.amend(copy.removeprefix(place), entry.event, version, self._lock(version))
        elif not copy:
            content = await self._encryption.content(path, version)
            made = await remote.put(content, self._lock(version), partial(uploads.record, remote))
            uploads.complete()
            self.sent_bytes[target.name,] += version.size_bytes
            await self.record(path, entry, "COMPLETED", place + made)

    async def _version(self, path: str, entry: OutboxEntry) -> Head | None:
        return await version_of(self._node, path, entry.applied.version) if entry.applied else None

    def _lock(self, version: Head) -> ObjectLock:
        """Return the object lock for a version's replica. An expired retention is omitted, as no store accepts it."""
        lock = lock_of(version.attributes)
        return lock if lock.until_ms > self._node.quorum_time().earliest_ms else ObjectLock(hold=lock.hold)


def _place(target: TargetSettings, destination: Destination) -> str:
    return f"{target.name}/{destination.name} "
