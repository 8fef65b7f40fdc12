"""Conflicts: someone else has replaced or deleted an object at the origin of an exclusive bucket. Spec: IsConflict.

A shipment finds one by its probe (`shipper.py`), and a read when the origin no longer has an evicted body. Either way
the head is quarantined (`refusals.py`), and both sides stay as they are until an operator has chosen one.
"""

from contextlib import suppress

from msgspec.structs import replace

from impl.base.errors import (
    AmberioError,
    ChecksumMismatch,
    Conflict,
    NeverWritten,
    NotAtOrigin,
    OriginConflict,
)
from impl.base.model import (
    FOREIGN,
    NULL_VERSION,
    WHOLE_OBJECT,
    Head,
    StreamedBody,
    is_version,
    with_attribute,
)
from impl.node.context import NodeContext
from impl.node.coordinator import locks
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.node.parts.uploads import Uploads
from impl.node.versions.loading import VersionLoader
from impl.origin.exclusive.reading.foreign import require_no_loss
from impl.origin.exclusive.reading.importer import checked
from impl.origin.exclusive.reading.missing_bodies import replaced_meanwhile, report_lost_version
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.refusals import OriginQuarantine
from impl.origin.exclusive.shipping.shipper import Shipper
from impl.origin.remote.bucket import labels
from impl.protocol.messages import Read, State
from impl.protocol.operations import Admit, Amend, Assign, Condition, Delete, Import, Mark, Put, Write
from impl.protocol.origin_fields import OriginTerms
from impl.protocol.retention import Clearance
from impl.protocol.tiering import Seen, is_conflict
from impl.protocol.versions import has_history


class Conflicts:
    """The component that reports and resolves changes which another writer has made at an exclusive origin."""

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        shipper: Shipper,
        quarantine: OriginQuarantine,
        loader: VersionLoader,
        *,
        reader: Reader,
        coordinator: Coordinator,
        uploads: Uploads,
    ) -> None:
        self._context = context
        self._locate = context.topology.locate
        self._reads = context.topology.read_ids("k")
        self._resolver = resolver
        self._shipper = shipper
        self.quarantine = quarantine
        self._loader = loader
        self._reader = reader
        self._coordinator = coordinator
        self._uploads = uploads

    async def keep_ours(self, path: str) -> int:
        """Resolve a conflict by shipping the cluster's head over the other writer's change. Return its generation.

        Raises:
            NeverWritten: The path has no conflict.
            Conflict: The cluster no longer has its own body, or the path was written meanwhile.
            AmberioError: The shipment has failed; see `Shipper.ship`.
        """
        head, seen = await self._in_conflict(path)
        gone = Conflict(f"only the origin had the body of {path!r}; take theirs, or first write the object again")
        if head.is_only_at_origin:
            raise gone
        try:
            for ref in head.parts:
                await self._uploads.spread_again(*self._locate(path), ref, None)
        except ChecksumMismatch:
            raise gone from None
        if head.deleted:
            await self._coordinator.run(path, Admit(seen.etag or "", head.generation))
            if head.marker:  # which may have no origin yet
                await self._coordinator.run(path, Assign(head.origin, head.generation))
        else:  # a new generation, as this one may be recorded as shipped
            terms = OriginTerms(origin_etag=seen.etag or "")
            await self._run(path, head, Amend(version=head.version, attributes=head.attributes, terms=terms))
        return (await self.quarantine.retry(path)).generation

    async def take_theirs(self, path: str) -> int:
        """Resolve a conflict by making the origin's object, or its absence, current. Return the new generation.

        If the cluster's version has a version id, it is kept as an older version.

        Raises:
            NeverWritten: The path has no conflict.
            Conflict: The path was written meanwhile.
            Locked: An object lock protects the cluster's version.
            ForeignObject: The origin's object cannot become a version without losing some of its properties.
            OriginError: A request to the origin has failed.
        """
        head, seen = await self._in_conflict(path)
        is_versioned = head.version != NULL_VERSION
        if not seen.is_present:
            deletion = Mark(versioned=True) if is_versioned else Delete(version=WHOLE_OBJECT)
            return await self._run(path, head, deletion)
        tier = await self._resolver.holding(path, head)
        about = await tier.origin_bucket.head(tier.key_of(path))
        theirs = await labels.imported(tier.origin_bucket, about.key, about)
        if has_history(head):
            await require_no_loss(tier, path, about, theirs, "copy the object to another key there and keep ours")
        else:
            theirs = labels.as_foreign(theirs, about)
        theirs = await checked(self._resolver.site, tier, path, about, theirs)
        change = (Put if has_history(head) else Import)(
            etag=theirs.etag,
            size_bytes=theirs.size_bytes,
            content_type=theirs.content_type,
            updated_at_ms=about.modified_at_ms,
            attributes=with_attribute(theirs.attributes, FOREIGN, "true"),
            versioned=is_versioned,
            terms=OriginTerms(origin_etag=about.etag),
        )
        if has_history(head):  # the version needs a record of its own
            size_bytes = theirs.stored_bytes
            fetched = await tier.origin_bucket.get(about.key, 0, size_bytes or None, if_match=about.etag)
            stored = await self._uploads.store(StreamedBody(fetched.chunks, size_bytes), *self._locate(path), 0, path)
            change = replace(change, body=stored.body, parts=stored.parts)
        return await self._run(path, head, change)

    async def report(self, path: str, head: Head) -> None:
        """Find out why a head's body could not be read from its origin, and raise the error for the reader.

        Returns normally if none of the following explains the failure.

        Raises:
            OriginConflict: Another writer has replaced the origin's object. The head is quarantined.
            NotAtOrigin: Another writer has deleted the origin's object. The head is quarantined.
            ReplacedMeanwhile: This cluster has written the path again.
            ChecksumMismatch: The origin has lost the only copy of a version's body.
        """
        if is_version(path):
            await report_lost_version(self._reader, path, head)
            return
        if has_history(head) or await self._resolver.find(path, head) is None:
            return
        was_shipped = await self._was_shipped(path, head)
        seen = await self._shipper.seen(path, head)
        now = await self._reader.head(path)  # after the probe, which a later write of ours would explain
        if now is None or now.generation != head.generation:
            raise replaced_meanwhile(path)
        if now.version != head.version or not _has_changed(now, seen, was_shipped):
            return
        reason = f"someone else has {'replaced' if seen.is_present else 'deleted'} the origin's object"
        with suppress(AmberioError):  # the next read reports it again
            await self.quarantine.quarantined(path, head.generation, reason, is_conflict=True)
        message = f"{path!r} is not cached, and {reason}; an operator can accept that: amberio origin take-theirs"
        raise OriginConflict(message) if seen.is_present else NotAtOrigin(message)

    async def _in_conflict(self, path: str) -> tuple[Head, Seen]:
        head = await self._reader.head(path)
        if head is not None and head.marker and await self._resolver.find(path, head) is None:
            # A delete marker from before the attachment or move is not shipped, but it hides the origin's object.
            if head.origin:
                await self._coordinator.run(path, Assign("", head.generation))
            head = replace(head, origin=(await self._resolver.route(path)).origin_for(path))
        if head is not None and head.origin:
            was_shipped = await self._was_shipped(path, head)
            if _has_changed(head, seen := await self._shipper.seen(path, head), was_shipped):
                return head, seen
        raise NeverWritten(f"{path!r} has no conflict; `amberio origin conflicts` lists those that have")

    async def _was_shipped(self, path: str, head: Head) -> bool:
        """Return whether the origin is known to have held this head, or an earlier head with the same body."""
        context, is_moving = self._context, (await self._resolver.route(path)).transfer  # a move amends it, too
        generation = head.generation if is_moving else _generation_of_body(head)
        if head.is_imported or (await context.store.registers.read_or_bypass(path)).archived >= generation:
            return True
        for node in self._locate(path)[1].nodes:
            if node != context.topology.node_id:
                state = await context.peers.ask(node, Read(path, next(self._reads)), context.timing.step_s)
                if isinstance(state, State) and state.archived >= generation:
                    return True
        return False

    async def _run(self, path: str, head: Head, change: Write) -> int:
        """Apply a change on condition that `head` is still current, and return the new generation."""
        context, route = self._context, await self._resolver.route(path)
        change = replace(
            change,
            write_id=context.random.token(),
            condition=Condition("generation_is", generation=head.generation),
            updated_at_ms=change.updated_at_ms or context.clock.now_ms(),
            clearance=Clearance(context.liveness.clocks.quorum_time().earliest_ms, False),
            terms=replace(change.terms, origin=head.origin, hides=route.own_lookup_id),
        )
        result = (await self._loader.apply(path, change, self._coordinator.run)).result
        if result.is_forbidden:
            raise locks.refusal(path, change, result.lock)
        if result.outcome == "refused" or result.head is None:
            raise Conflict(f"{path!r} was written meanwhile; nothing was changed: look at it again")
        return result.head.generation


def _has_changed(head: Head, seen: Seen, was_shipped: bool) -> bool:
    """Return whether another writer has replaced or deleted a head's object at the origin.

    Once the head has been shipped, putting back the object that it was allowed to replace also counts.
    """
    if head.is_imported:
        return seen.etag != head.origin_etag
    return is_conflict(head, seen) or (was_shipped and not head.deleted and not seen.generation)


def _generation_of_body(head: Head) -> int:
    """Return the earliest remembered generation since which only the attributes of a head have changed.

    For a deleted head, or one with a version id, this is its current generation.
    """
    if head.version != NULL_VERSION or head.deleted:
        return head.generation
    generation = head.generation
    for write in reversed(head.recent):
        generation = write.generation
        if write.is_put or write.deleted or write.version != NULL_VERSION:
            break
    return generation
