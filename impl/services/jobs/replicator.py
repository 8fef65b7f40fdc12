"""Repeats one change of an outbox in the destination bucket, and records the result in the version."""

from collections import Counter
from typing import Final
from urllib.parse import quote

import structlog

from impl.api.s3.object.locks import retention_of
from impl.api.s3.object.object_keys import revealed
from impl.api.s3.wire import lock_headers, metadata, sse, xml, xml_structs
from impl.api.s3.wire.names import OTHER_APIS
from impl.config.rules import Target
from impl.errors import Overloaded
from impl.model import STATE_START, Head, attribute, stays_in_bucket, with_attribute
from impl.node.interface import ObjectNode
from impl.protocol.change import Condition
from impl.protocol.retention import Lock, lock_of
from impl.services.encryption.envelope import Method, envelope_of
from impl.services.encryption.service import Encryption
from impl.services.jobs.delivery import DeliveryClient
from impl.services.jobs.remote import Outdated, Refused, RemoteObject
from impl.services.outbox.entries import Entry
from impl.services.outbox.registers import Outboxes
from impl.services.rules.lifecycle import STORAGE_CLASS
from impl.services.rules.object_lock import LegalHold
from impl.services.rules.replication import STAMP_HEADER, STATUS, Destination, Stamp, identity_of

TRIES_MAX: Final = 16
_COPY: Final = STATE_START + "replica"
"""The attribute that says where a version's copy is: `TARGET/BUCKET VERSION`."""

log = structlog.get_logger(__name__)


class Replicator:
    """Replicates changes. `sent_bytes` counts the bodies that have arrived, by target."""

    def __init__(
        self, node: ObjectNode, outboxes: Outboxes, encryption: Encryption, delivery_client: DeliveryClient
    ) -> None:
        self._node = node
        self._outboxes = outboxes
        self._encryption = encryption
        self._delivery_client = delivery_client
        self.sent_bytes: Counter[tuple[str]] = Counter()

    async def replicate(self, target: Target, destination: Destination, path: str, entry: Entry) -> bool:
        """False if the destination refuses the change for good. Raises AmberioError if it must be tried again.

        A version that was deleted meanwhile is skipped.
        """
        version = await self._version(path, entry)
        if version is None or version.current is None:
            return True
        source = f"{self._node.cluster_id}/{path.partition('/')[0]}"
        stamp = Stamp(source, entry.generation, identity_of(version.current))
        try:
            try:
                await self._repeat(self._remote(target, destination, path, stamp), destination, path, entry, version)
            except Outdated as outdated:
                if outdated.copy is not None:
                    await self.record(path, entry, "COMPLETED", _place(target, destination) + outdated.copy)
                elif await self._must_follow(outdated.latest, path, entry):
                    remote = self._remote(
                        target, destination, path, stamp._replace(position=outdated.latest.position + 1)
                    )
                    await self._repeat(remote, destination, path, entry, version)
        except Refused as error:
            log.error("not replicated", path=path, reason=str(error))
            await self.record(path, entry, "FAILED")
            return False
        return True

    async def record(self, path: str, entry: Entry, status: str, copy: str = "") -> None:
        """Set the status of the entry's version, and where its copy is. Raises what the node does, and Overloaded."""
        for _ in range(TRIES_MAX):
            version = await self._version(path, entry)
            if version is None or version.marker:
                return
            kept = with_attribute(version.attributes, _COPY, copy) if copy else version.attributes
            written = await self._node.amend(
                path,
                condition=Condition("generation_is", generation=version.generation),
                write_id=None,
                version=version.version,
                attributes=with_attribute(kept, STATUS, status),
            )
            if written.outcome != "refused":
                return
        raise Overloaded(f"{path!r} is changed too often to record its replication")

    def _remote(self, target: Target, destination: Destination, path: str, stamp: Stamp) -> RemoteObject:
        """The object in the destination. Raises Refused if its URL could mean anything else: the operator signs it."""
        key = path.partition("/")[2]
        if destination.name in OTHER_APIS or not stays_in_bucket(key):
            raise Refused(f"the key {key!r} in the bucket {destination.name} may not be an object for the destination")
        common = {STAMP_HEADER: str(stamp)}
        if destination.account:
            common["x-amz-expected-bucket-owner"] = destination.account
        return RemoteObject(self._delivery_client, target, f"/{destination.name}/{quote(key)}", common)

    async def _must_follow(self, latest: Stamp, path: str, entry: Entry) -> bool:
        """Must a change be sent again, to follow the `latest` one that the destination has reported?

        A change is sent only when all earlier ones have left the outbox. So if this one is still there, `latest` is not
        its successor, but from a history that the source has lost. The exception is an entry that was abandoned and
        added again: raises Refused if its version would replace a newer one.
        """
        entries = await self._outboxes.update(path)
        if not any(each.destination for other in entries if other.id == entry.id for each in other.deliveries):
            return False
        head = await self._node.head(path)
        newer = [identity_of(each) for each in head.versions if each.id > entry.generation] if head else []
        if latest.identity in newer and entry.event.startswith(("ObjectCreated", "ObjectRemoved")):
            raise Refused("the destination has a newer version already")
        return True

    async def _repeat(
        self, remote: RemoteObject, destination: Destination, path: str, entry: Entry, version: Head
    ) -> None:
        place, copy = _place(remote.target, destination), attribute(version.attributes, _COPY)
        if version.marker:
            await remote.mark()
        elif not entry.event.startswith("ObjectCreated"):
            if not copy.startswith(place):
                raise Refused("the version has no known copy in the destination")
            await remote.amend(copy.removeprefix(place), *self._amendment(entry, version))
        elif not copy:
            content = await self._encryption.content(path, version)
            content = content._replace(head=revealed(version, content.key))
            made = await remote.put(content, self._headers(version, destination))
            self.sent_bytes[remote.target.name,] += version.size_bytes
            await self.record(path, entry, "COMPLETED", place + made)

    async def _version(self, path: str, entry: Entry) -> Head | None:
        head = await self._node.head(path)
        return head.at(entry.applied.version) if head and entry.applied else None

    def _amendment(self, entry: Entry, version: Head) -> tuple[str, bytes]:
        """The sub-resource that the change was about, as it is now."""
        if entry.event == "ObjectRetention:Put":
            return "retention", xml_structs.write(retention_of(self._lock(version)))
        if entry.event == "ObjectLegalHold:Put":
            return "legal-hold", xml_structs.write(LegalHold(self._lock(version).hold or "OFF"))
        return "tagging", xml.tagging(metadata.tags_of(version.attributes))

    def _headers(self, version: Head, destination: Destination) -> dict[str, str]:
        """What a copy inherits, and the lock and the kind of encryption."""
        lock = self._lock(version)
        headers = dict(metadata.without_checksum(version.attributes)) | lock_headers.of_retention(lock)
        headers["content-type"] = version.content_type
        if lock.hold is not None:
            headers[lock_headers.HOLD] = lock.hold
        if destination.storage_class:
            headers[STORAGE_CLASS] = destination.storage_class
        if (envelope := envelope_of(version.attributes)) is not None:
            mode, key = envelope.method.mode, destination.encryption_configuration
            headers.update(sse.response_headers(Method(mode, key.key_id if key and mode == "aws:kms" else ""), {}))
        return headers

    def _lock(self, version: Head) -> Lock:
        """Without a retention that has ended, which no store would accept."""
        lock = lock_of(version.attributes)
        return lock if lock.until_ms > self._node.quorum_time().earliest_ms else Lock(hold=lock.hold)


def _place(target: Target, destination: Destination) -> str:
    return f"{target.name}/{destination.name} "
