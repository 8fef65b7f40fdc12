"""Brings bodies that only an origin may have back to the disks, and verifies the origin's copies.

An import that is restored becomes an ordinary write, and is shipped again. That must not happen to a *foreign* object,
which this site and its predecessors have not written: it would lose its encryption, its ACL at the origin, and other
properties that the cluster cannot even see. So such an object is not restored, and its tags are changed in place.
"""

from typing import Final, Protocol

import msgspec
from msgspec.structs import replace

from impl.base.errors import (
    ChecksumMismatch,
    ForeignObject,
    NeverWritten,
    NotAtOrigin,
    OriginChanged,
    OriginCorrupted,
    Overloaded,
)
from impl.base.model import (
    ENVELOPE,
    NULL_VERSION,
    ORIGIN_ENCRYPTION,
    ORIGIN_ETAG,
    Head,
    StreamedBody,
    WholeBody,
    attribute,
    is_version,
    version_path,
    with_attribute,
)
from impl.node.context import NodeContext
from impl.node.interface import BodySource
from impl.node.parts.uploads import Uploads, unless_replaced
from impl.origin.exclusive.reading.fetcher import Fetcher
from impl.origin.exclusive.reading.foreign import require_no_loss
from impl.origin.exclusive.reading.lookup import Lookup
from impl.origin.exclusive.reading.missing_bodies import replaced_meanwhile
from impl.origin.exclusive.reading.paged import Pieces
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.writer import OriginWriter
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.interface import OriginObject
from impl.origin.remote.validation import TAGS_LOST
from impl.protocol.change import adds_version, holds, is_overwrite, recorded
from impl.protocol.operations import Amend, Condition, Rewrite, Write
from impl.protocol.origin_fields import OriginTerms
from impl.protocol.versions import position_in, position_of

BRING_BACK_ATTEMPTS: Final = 10


class BodyReader(Protocol):
    """The interface through which a `Restorer` reads bodies that only an origin may have."""

    def read(self, path: str, head: Head, start: int, end: int) -> Pieces:
        """Yield the bytes [start, end) of a body."""

    async def report_missing(self, path: str, head: Head) -> None:
        """Report that a body has no intact copy. This may raise a more precise error for the client."""


class Restorer:
    """The component that copies bodies from origins back to the cluster's disks, and verifies the origins' copies.

    Each method may raise the errors of reading and writing registers, and OriginError.
    """

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        lookup: Lookup,
        writer: OriginWriter,
        fetcher: Fetcher,
        uploads: Uploads,
        bodies: BodyReader,
    ) -> None:
        self._locate = context.topology.locate
        self._random = context.random
        self._context = context
        self._resolver = resolver
        self._lookup = lookup
        self._writer = writer
        self._fetcher = fetcher
        self._uploads = uploads
        self._bodies = bodies

    async def restore(self, path: str) -> int:
        """Copy a path's body from its origin back to the disks of its replicas, and return its size in bytes.

        On return, a write quorum has stored each part that the head names, with its digest verified.

        Raises:
            NeverWritten: The path has no object.
            ChecksumMismatch: There is no intact copy of the body.
            ForeignObject: Someone else wrote the object to the origin, where shipping it again could lose properties.
            NoQuorum, DiskFull, Overloaded: The cluster cannot store the body now.
        """
        restored = None
        for _ in range(BRING_BACK_ATTEMPTS):
            head = await self._lookup.head(path)
            if head is None or head.deleted:
                raise NeverWritten(f"{path!r} was never written, or is deleted")
            if head.is_indexed:
                return await self.restore(version_path(path, head.version))
            if head.parts == restored and not head.is_imported:
                return head.size_bytes
            if await self._foreign(path, head):
                raise ForeignObject(
                    f"someone else wrote {path!r} to the origin, where this request would rewrite it without its "
                    "encryption and other properties; only its tags can change, unless you replace it by a PUT or copy"
                    "; to cache it without changing the origin, read it or run `amberio origin warm`"
                )
            try:
                await self._restore_body(path, head)
            except ChecksumMismatch:
                await self._bodies.report_missing(path, head)
                raise
            restored = head.parts
        raise Overloaded(f"{path!r} is changing too often; slow down")

    async def tag_foreign(self, path: str, change: Amend) -> None:
        """Set the tags at the origin, if a change alters the tags of an object that someone else wrote there.

        Call this before applying the change. Of two concurrent changes, one is then refused by its condition, and its
        retry sets its tags at the origin again.
        """
        if (await self._resolver.route(path)).lookup is None:
            return
        head = await self._lookup.head(path)
        if head is None or not holds(change, head) or recorded(head, change.write_id):
            return
        names = labels.TAGS, TAGS_LOST
        if all(attribute(change.attributes, name) == attribute(head.attributes, name) for name in names):
            return
        if about := await self._foreign(path, head):
            tier = await self._resolver.holding(path, head)
            await tier.origin_bucket.put_tags(about.key, attribute(change.attributes, labels.TAGS), about.version)

    async def bring_back(self, path: str, change: Write) -> Write:
        """Restore the current body to the disks if a change adds a version and only the origin may have that body.

        The origin keeps one object for each key, so the next shipment replaces the body there. The current version is
        therefore written again with its parts on the cluster's disks, where they stay until that write is shipped and
        finalized.

        Returns:
            The change to apply. If it expected the generation that was written again, it now expects the new one.
        """
        if not adds_version(change) or not (await self._resolver.route(path)).tiers:
            return change
        for _ in range(BRING_BACK_ATTEMPTS):
            head = await self._lookup.head(path)
            if head is None or head.deleted or head.version != NULL_VERSION or not (head.parts or head.is_imported):
                return change
            if head.is_indexed:  # it has a record of its own
                return change
            if not holds(change, head):  # or the next generation might be the one that it expects
                return change
            head = await self._as_older_version(path, head)
            generation = await self.write_again(path, head, is_blind=is_overwrite(change) and head.is_unread)
            if generation is None:
                continue
            if change.condition.kind != "generation_is":
                return change
            return msgspec.structs.replace(change, condition=Condition("generation_is", generation=generation))
        raise Overloaded(f"{path!r} is changing too often; slow down")

    async def write_again(self, path: str, head: Head, *, is_blind: bool = False) -> int | None:
        """Write a head's current version again, unchanged, but with its body on the cluster's disks.

        If `is_blind` is true, the write does not count as a read that allows another writer's object to be replaced.
        Returns the new generation, or None if another write came first.
        """
        slot, group = self._locate(path)
        body: BodySource = WholeBody(head.body or b"")
        if head.body is None:
            pieces = self._bodies.read(path, head, 0, head.stored_bytes)
            body = StreamedBody(unless_replaced(path, head, pieces, self._lookup.head), head.stored_bytes)
        # whatever waits for the origin: a delete may need it
        stored = await self._uploads.store(body, slot, group, path=path)
        change = Rewrite(
            write_id=self._random.token(),
            condition=Condition("generation_is", generation=head.generation),
            etag=head.etag,
            size_bytes=head.size_bytes,
            content_type=head.content_type,
            updated_at_ms=head.updated_at_ms,
            body=stored.body,
            parts=stored.parts,
            attributes=tuple(pair for pair in head.attributes if pair[0] != ORIGIN_ENCRYPTION),
            terms=OriginTerms(is_blind=is_blind),
        )
        chosen = await self._writer.run(path, change)
        applied = chosen.result.applied
        return applied.generation if chosen.outcome == "applied" and applied is not None else None

    async def verify(self, path: str, generation: int) -> bool:
        """Read the origin's copy of a generation of a path, and return True if it is intact.

        Returns False if the path has been changed or deleted since. An import with a later generation is still
        verified, because it is the same object after its register was evicted.

        Raises:
            ChecksumMismatch: The copy is missing or damaged.
            OriginError, NoQuorum: The state of the copy is unknown.
        """
        head = await self._lookup.head(path)
        if head is None or head.deleted or (head.generation != generation and not head.is_imported):
            return False
        try:
            await self._fetcher.verify(path, await self._with_body(path, head))
        except (NotAtOrigin, OriginChanged, OriginCorrupted) as error:
            if (now := await self._lookup.head(path)) is None or now.recent != head.recent:
                return False
            raise ChecksumMismatch(f"the origin has no intact copy: {error}") from error
        return True

    async def _foreign(self, path: str, head: Head) -> OriginObject | None:
        """Return the foreign object that a shipment would replace if this head were written again, or None.

        Only Amberio writes to a directory, or makes an envelope, so those objects are never foreign.
        """
        if not head.is_only_at_origin or is_version(path) or attribute(head.attributes, ENVELOPE):
            return None
        tier = (await self._writer.writable_route(path)).target
        if tier is None or tier.is_directory or not tier.ships_imports(path):
            return None
        if (source := await self._resolver.find(path, head)) is None or source.id != tier.id:
            return None  # a transfer takes it elsewhere
        about = await tier.find(tier.key_of(path))
        if about is None or about.etag != head.origin_etag:
            await self._bodies.report_missing(path, head)
            raise replaced_meanwhile(path)
        seen = labels.seen(about, self._context.site_name)
        return None if seen.labelled or seen.is_inherited else about

    async def _as_older_version(self, path: str, head: Head) -> Head:
        """Return the head to keep as an older version. A foreign object gets the tags that it now has at the origin.

        Raises ForeignObject if that version would lack a property that the object has there.
        """
        if not head.is_only_at_origin or attribute(head.attributes, ORIGIN_ETAG):  # Only Amberio's objects have it.
            return head
        tier = (await self._resolver.route(path)).target
        if tier is None or tier.is_directory or tier.id != head.origin or not tier.ships_imports(path):
            return head
        about = await tier.find(tier.key_of(path))
        if about is None or about.etag != head.origin_etag:
            return head  # The read of the body, or the shipment, finds any conflict.
        if labels.seen(about, self._context.site_name).labelled or labels.ENCRYPTED in about.metadata:
            return head
        found = await labels.imported(tier.origin_bucket, about.key, about)
        await require_no_loss(tier, path, about, found, "suspend versioning to replace or delete the object")
        if not about.has_tags:  # Not every origin reports whether an object has tags.
            return head
        attributes = with_attribute(head.attributes, labels.TAGS, attribute(found.attributes, labels.TAGS))
        return replace(head, attributes=with_attribute(attributes, TAGS_LOST, ""))

    async def _with_body(self, path: str, head: Head) -> Head:
        """Return a head with the digests from its version's register. An import is verified by its ETag instead."""
        if head.is_imported or not head.is_indexed:
            return head
        register = await self._lookup.head(version_path(path, head.version))
        if register is None or register.is_imported or position_in(register) != position_of(head, head.version):
            return head
        return replace(head, body=register.body, parts=register.parts, is_indexed=False)

    async def _restore_body(self, path: str, head: Head) -> None:
        if head.is_imported:  # ranges are not checked against the origin's checksum
            await self.verify(path, head.generation)
        source = self._fetcher.source(path, head)
        for ref in head.parts:
            await self._uploads.spread_again(*self._locate(path), ref, source)
        if head.is_imported:
            await self.write_again(path, head)
