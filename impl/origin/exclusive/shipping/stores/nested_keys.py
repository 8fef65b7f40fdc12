"""Protects keys at a store that keeps them as files, where `a` and `a/b` get in each other's way.

Such a store either omits `a/b` from its lists, or loses `a` (`Origin.nesting`). At the first kind, `a/b` gets a note
(bucket/unlisted.py) before the shipment that would hide it. At the second kind, that shipment is refused.

Each shipment looks for the keys above and below its own, first in the registers and then at the origin. A write is in
its register before it is shipped, and the register stays until the origin has the object. So of two shipments of `a`
and `a/b`, at least one finds the other key, whichever nodes run them and however they interleave.
"""

import math
from collections import OrderedDict
from collections.abc import AsyncGenerator
from contextlib import aclosing, suppress
from functools import partial
from typing import Final, NoReturn

from impl.base.concurrency import each
from impl.base.errors import InvalidArgument, NoQuorum, NotAtOrigin, ObjectRefused, Overloaded
from impl.base.model import Head, is_version
from impl.node.context import NodeContext
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.reader import Reader
from impl.origin.definition.origin import is_in_internal_folder
from impl.origin.exclusive.shipping.stores.examination import Examination
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket.interface import PAGE_MAX, ListOptions
from impl.origin.remote.bucket.unlisted import UnlistedKeys

_DELETE_MARKER: Final = ("x-amz-delete-marker", "true")


class NestedKeys:
    """The component that keeps an origin from hiding or losing a key. Other origins get no request from it."""

    def __init__(self, context: NodeContext, reader: Reader, lister: Lister, examination: Examination) -> None:
        self._clock = context.clock
        self._reader = reader
        self._lister = lister
        self._examination = examination
        self._valid_s = context.settings.shipping.lookup_lifetime_s / 2
        self._remembered_max = context.settings.advanced.grace_timers_max
        self._vacant: OrderedDict[tuple[str, str], float] = OrderedDict()
        """The time before the request that has found no object, by origin id and path. It counts like a lookup."""
        self._noted: OrderedDict[tuple[str, str], float] = OrderedDict()
        """The paths that this node has noted, so that an interrupted shipment goes on where it has stopped."""

    async def check_write(self, tier: OriginTier, path: str) -> None:
        """Raise InvalidArgument if the registers show that the origin could not take a new object at this path.

        The check only lets a write fail early. It never asks the origin, so it works in an outage too.
        """
        if tier.origin.nesting != "lost" or is_version(path):
            return
        with suppress(NoQuorum):
            if _is_live(await self._reader.head(path)):
                return
            parents = _parents(tier, path)
            heads = zip(parents, await each(self._reader.head, parents), strict=True)
            others = [parent for parent, head in heads if head is not None and not head.deleted]
            if not others and not path.endswith("/"):
                others = [child for child, _ in (await self._lister.page(f"{path}/", 1, None, False)).items]
            if others:
                raise InvalidArgument(f"{_cannot_hold(path, others[0])}; nothing was written")

    async def before_shipment(self, tier: OriginTier, path: str, *, is_new: bool) -> None:
        """Note the keys that an object would hide, or among which it would be hidden.

        `is_new` says that the origin has no object under the path's key.

        Raises:
            ObjectRefused: The origin would lose this object or another.
            Overloaded: The origin would lose one of them unless a deletion is shipped first.
            NoQuorum, OriginError: The registers or the origin cannot be read, or a note cannot be written.
        """
        if not tier.origin.may_hide_keys or is_version(path):
            return
        if is_in_internal_folder(tier.relative_key(path)):
            await self._note(tier, path)
        if tier.origin.nesting == "lost" and not is_new:
            return
        if parent := await self._object_above(tier, path):
            if await self._loses_keys(tier):
                await self._refuse(path, parent)
            await self._note(tier, path)
        if is_new and not path.endswith("/") and tier.excess_bytes(f"{path}/") <= 0:
            async with aclosing(self._objects_below(tier, f"{path}/")) as pages:
                async for children in pages:
                    if children and await self._loses_keys(tier):
                        await self._refuse(path, children[0])
                    await each(partial(self._note, tier), children)

    async def before_eviction(self, tier: OriginTier, path: str) -> None:
        """Note a shipped key that may be hidden, since releases before 1.6 did not. Raises NoQuorum or OriginError."""
        if not tier.origin.may_hide_keys or tier.origin.is_read_only:
            return
        is_hidden = is_in_internal_folder(tier.relative_key(path))
        if is_hidden or (tier.origin.nesting == "unlisted" and await self._object_above(tier, path)):
            await self._note(tier, path)

    async def _loses_keys(self, tier: OriginTier) -> bool:
        if not tier.origin.is_tested:
            await self._examination.run()
        return tier.origin.nesting == "lost"

    async def _refuse(self, path: str, other: str) -> NoReturn:
        if (head := await self._reader.head(other)) is not None and head.deleted and not head.is_dropped:
            raise Overloaded(f"{path!r} is shipped after the deletion of {other!r}")
        raise ObjectRefused(_cannot_hold(path, other))

    async def _object_above(self, tier: OriginTier, path: str) -> str:
        """Return a path that is both an object and a folder of the given path, or "" if there is none."""
        parents = _parents(tier, path)
        verdicts = await each(partial(self._is_object, tier), parents)
        return next((parent for parent, is_object in zip(parents, verdicts, strict=True) if is_object), "")

    async def _is_object(self, tier: OriginTier, path: str) -> bool:
        """Return whether the origin has, or may get, something under a path's key that is in the way of a folder.

        MinIO goes on hiding keys behind a delete marker, which a deletion leaves in a bucket with versioning.
        """
        vacant_s, markers_hide = self._vacant.get((tier.id, path), -math.inf), tier.origin.nesting == "unlisted"
        head = await self._reader.head(path)
        has_register = head is not None and not head.is_dropped
        if _is_live(head) or (has_register and markers_hide):
            return True
        if (asked_s := self._clock.monotonic_s()) - vacant_s < self._valid_s and not has_register:
            return False
        try:
            await tier.origin_bucket.head(tier.key_of(path))
        except NotAtOrigin as absence:
            if not (markers_hide and _DELETE_MARKER in absence.reply.headers):
                self._remember(self._vacant, (tier.id, path), asked_s)
                return False
        return True

    async def _objects_below(self, tier: OriginTier, folder: str) -> AsyncGenerator[list[str], None]:
        """Yield pages of the paths in a folder that the origin may get, and then of those that it has."""
        after: str | None = None
        while True:
            own = await self._lister.page(folder, PAGE_MAX, after, include_deleted=True)
            yield [path for path, head in own.items if _is_live(head) and tier.can_hold(path)]
            if (after := own.next_after) is None:
                break
        prefix = tier.key_of(folder)
        has_more = bool((await tier.origin_bucket.sample(prefix, None, PAGE_MAX)).objects)  # usually the only request
        while has_more:
            page = await tier.origin_bucket.list(prefix, after, PAGE_MAX, ListOptions(self._valid_s))
            yield [folder + entry.key.removeprefix(prefix) for entry in page.objects]
            has_more = (after := page.next_token) is not None

    async def _note(self, tier: OriginTier, path: str) -> None:
        if (tier.id, path) not in self._noted:
            await UnlistedKeys(tier.origin_bucket, tier.prefix).note(tier.key_of(path))
            self._remember(self._noted, (tier.id, path), self._clock.monotonic_s())

    def _remember(self, times: OrderedDict[tuple[str, str], float], name: tuple[str, str], at_s: float) -> None:
        times[name] = at_s
        times.move_to_end(name)
        if len(times) > self._remembered_max:
            times.popitem(last=False)


def _parents(tier: OriginTier, path: str) -> list[str]:
    """Return the paths whose keys at the origin would be folders of this path's key."""
    start = len(path) - len(tier.relative_key(path))
    return [path[:at] for at in range(start + 1, len(path)) if path[at] == "/" and tier.can_hold(path[:at])]


def _is_live(head: Head | None) -> bool:
    """Return whether a register has an object, or keeps an earlier head that is yet to be shipped."""
    return head is not None and (not head.deleted or bool(head.kept))


def _cannot_hold(path: str, other: str) -> str:
    return f"the origin keeps keys as files, and cannot hold {path!r} beside {other!r}: use another key"
