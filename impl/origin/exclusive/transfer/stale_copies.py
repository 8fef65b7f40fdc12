"""Updates or deletes the objects and records that the default origin has kept from before a bucket was attached.

The default origin has missed all deletes since the attachment, so a recovery would undo them. Before a detachment ends,
each such copy therefore gets a head that is allowed to replace it (Admit in Tiering.tla). That head is a tombstone if
the path has no other. It is shipped like any head, and so is ordered with the writes of clients. Any node can repeat
any step.

Only copies that this very site has shipped are touched. A copy from an earlier site may be the only one of a live
object.
"""

from typing import Final

from msgspec.structs import replace

from impl.base.errors import NotAtOrigin, OriginCorrupted, Overloaded
from impl.base.model import NULL_VERSION, STATE_START, Head, is_version, object_of, version_id_of, version_path
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.interface import ObjectNode
from impl.node.versions.reading import version_of
from impl.origin.exclusive.tier import OriginTier
from impl.origin.exclusive.tiering import Tiering
from impl.origin.remote.bucket import labels
from impl.origin.remote.bucket.fence import FENCE_KEY
from impl.protocol import versions
from impl.protocol.operations import READ, Admit, Amend, Condition, Delete, Mark, Write, with_terms
from impl.protocol.tiering import Seen, as_ours, is_conflict

ATTEMPTS_MAX: Final = 10
_PLACEHOLDER: Final = "stale copy "
"""The write id prefix of a *placeholder*, the temporary delete marker from which a stale copy's tombstone is made.

The marker is needed because only a version can be deleted.
"""
_IS_PLACEHOLDER: Final = STATE_START + "placeholder", "true"
"""The attribute that identifies a placeholder even after a client has written a newer version."""


async def remove_placeholder(node: ObjectNode, path: str) -> None:
    """Delete the temporary delete marker that `StaleCopies` may have left as a path's null version.

    The marker remains if a client's write, or a detachment with `abandon`, has kept it from becoming a tombstone.
    Raises Overloaded if the path keeps changing, and the errors of a delete.
    """
    for _ in range(ATTEMPTS_MAX):
        null = await version_of(node, path, NULL_VERSION)
        if null is None or not null.marker or _IS_PLACEHOLDER not in null.attributes:
            return
        await node.delete(path, condition=Condition("generation_is", generation=null.generation), write_id=None)
    raise Overloaded(f"{path!r} is changing too often; slow down")


class StaleCopies:
    """The cleanup of the outdated copies that the default origin, `tier`, has of a bucket that is being detached.

    The copies are from before the bucket got its own origin. Each method may raise the errors of writes and shipments.
    """

    def __init__(
        self, context: NodeContext, tiering: Tiering, node: ObjectNode, coordinator: Coordinator, tier: OriginTier
    ) -> None:
        self._context = context
        self._tiering = tiering
        self._coordinator = coordinator
        self._node = node
        self._tier = tier

    async def page(self, bucket: str, token: str | None, *, of_records: bool) -> tuple[list[str], str | None]:
        """Return a page of keys that may be stale copies of a bucket, and the next token or None at the end.

        If `of_records` is true, the version records of all buckets are listed, because their keys do not show the
        bucket. Objects older than the fence are left out, because another cluster of the same name may have written
        them.
        """
        tier = self._tier
        if (fence := await tier.find(tier.prefix + FENCE_KEY)) is None:
            return [], None
        prefix = tier.folder("versions") if of_records else tier.key_of(f"{bucket}/")
        page = await tier.origin_bucket.list(prefix, token, self._context.settings.advanced.job_page_rows)
        return [each.key for each in page.objects if each.modified_at_ms >= fence.modified_at_ms], page.next_token

    async def supersede(self, bucket: str, key: str) -> None:
        """Replace or delete the default origin's object or record at `key`, if it is a stale copy from this bucket."""
        tier = self._tier
        try:
            if key.startswith(tier.reserved_prefix):
                about, record, _ = await tier.read_record(key)
                path = version_path(record.path, record.id)
            else:
                about, path = await tier.origin_bucket.head(key), key.removeprefix(tier.prefix)
        except (NotAtOrigin, OriginCorrupted):  # no recovery imports that
            return
        seen = labels.seen(about, self._context.site_name)
        if seen.labelled and object_of(path).startswith(f"{bucket}/"):
            await self._supersede(path, seen)
            await remove_placeholder(self._node, object_of(path))

    async def _supersede(self, path: str, seen: Seen) -> None:
        for _ in range(ATTEMPTS_MAX):
            head = await self._tiering.lookup.head(path)
            if (route := await self._tiering.resolver.route(path)).transfer not in ("fetch", "leave"):
                return
            if head is not None and head.origin == self._tier.id:
                if is_conflict(head, as_ours(head, seen)):
                    await self._coordinator.run(path, Admit(seen.etag or "", head.generation))
                if head.generation != seen.generation:
                    await self._tiering.refusals.retry(path)
                return
            if head is not None and not head.deleted:  # the transfer moves it
                return
            if head is not None and head.origin:  # the origin that is detached must have this deletion first
                await self._tiering.refusals.retry(path)
            change = await self._for_version(path, head) if is_version(path) else self._for_object(head)
            if change is None:
                return
            if change.operation != "mark":  # a placeholder is not shipped, so after a crash its key is listed again
                change = with_terms(
                    change, origin=self._tier.id, origin_etag=seen.etag or "", hides=route.own_lookup_id
                )
            await self._run(path, head, with_terms(change, reassigns=head.generation if head else 0))
        raise Overloaded(f"{path!r} is changing too often; slow down")

    def _for_object(self, head: Head | None) -> Write:
        """Return the next write towards a new generation of a deleted head, which no replica records as shipped."""
        token = self._context.random.token()
        if head is None or not head.marker:
            return Mark(_PLACEHOLDER + token, attributes=(_IS_PLACEHOLDER,))
        if (head.last_write_id or "").startswith(_PLACEHOLDER) and head.version_ids == (NULL_VERSION,):
            return Delete(token)
        return Amend(token, version=head.version, attributes=head.attributes)

    async def _for_version(self, name: str, register: Head | None) -> Write | None:
        """Return the next write towards a new tombstone in a version's register, or None if the version exists.

        The write acts as a flush. Its stamp must stop the late flushes of earlier writes, but no flush of a later
        write.
        """
        stamp = versions.stamp_in(register)
        if register is not None and register.marker:
            return Delete(versions.removal_id(stamp + 1, register), is_flush=True)
        head = (await self._coordinator.run(object_of(name), READ)).result.head  # even a vacant one has a generation
        if head is not None:
            exists = version_id_of(name) in head.version_ids
            if exists and versions.has_history(head):
                return None
            stamp = max(stamp, self._context.settings.site.id_base + head.generation - exists)
        entry = versions.ENTRY, f"0 {stamp - 1} marker"
        return Mark(_PLACEHOLDER + self._context.random.token(), attributes=(entry,), is_flush=True)

    async def _run(self, path: str, head: Head | None, change: Write) -> None:
        same = Condition("generation_is", generation=head.generation if head else 0)
        change = replace(change, condition=same, updated_at_ms=self._context.clock.now_ms())
        await self._tiering.loader.apply(path, change, self._coordinator.run)
