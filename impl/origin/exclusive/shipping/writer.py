"""Gives each write the origin of its path, and has the cluster choose it. Shipping comes afterwards."""

from typing import Final

from msgspec.structs import replace

from impl.base.errors import InvalidArgument, KeyTooLong, OriginReadOnly, OriginUnusable
from impl.base.model import object_of
from impl.base.requester import is_copy_target
from impl.node.coordinator.coordinator import Chosen
from impl.origin.definition.origin import RESERVED, is_in_internal_folder, is_reserved
from impl.origin.exclusive.reading.lookup import Lookup
from impl.origin.exclusive.resolver import Resolver, Route
from impl.origin.exclusive.shipping.assigner import Assigner
from impl.origin.exclusive.shipping.order.backlog import Backlogs
from impl.origin.exclusive.shipping.order.kept import KeptHeads
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket import labels
from impl.protocol.change import is_overwrite, needs_exact_stamp
from impl.protocol.operations import Write, with_terms
from impl.protocol.order import Queueing, is_log_entry

_RESERVED_KEY: Final = f"this path goes to an origin, where every folder {RESERVED} is reserved; nothing was written"


class OriginWriter:
    """The component that commits writes in the cluster, each marked with the origin to which it must be shipped."""

    def __init__(
        self, resolver: Resolver, assigner: Assigner, lookup: Lookup, backlogs: Backlogs, kept: KeptHeads
    ) -> None:
        self._backlogs = backlogs
        self._kept = kept
        self._resolver = resolver
        self._assigner = assigner
        self._lookup = lookup

    async def run(self, path: str, change: Write) -> Chosen:
        """Commit a change in the cluster and queue it for the path's origin, without waiting for its shipment.

        Raises the errors of `writable_route`, `require_key`, `Backlogs.exact_stamp` and `Lookup.run`.
        """
        route = await self.writable_route(path)
        if route.transfer in ("fetch", "leave"):
            change = await self._assigner.detached(path, change)
        origin = route.origin_for(path) or await self._inherited_origin(route, path, change)
        if change.operation == "mark" and origin and route.target and not route.target.can_hold(path):
            head = await self._lookup.head(path)
            if head is None or not head.version_ids:  # an object from before the attachment can still be deleted
                require_key(route.target, path)
        queueing = await self._queueing(route, path, change)
        change = with_terms(
            change,
            origin=origin or change.terms.origin,
            in_use=route.in_use,
            hides=route.own_lookup_id,
            queueing=queueing,
        )
        chosen = await self._lookup.run(path, change)
        await self._kept.spill(path, chosen.result.head)
        return chosen

    async def _queueing(self, route: Route, path: str, change: Write) -> Queueing:
        """Return a write's stamp and mode. Raises NoQuorum if it needs an exact stamp, and too few nodes respond."""
        if not route.is_write_back(path):
            return Queueing(self._backlogs.local_stamp()) if route.tiers else change.terms.queueing
        terms = Queueing(is_write_back=True, is_copy=is_copy_target(path), is_log_entry=is_log_entry(path))
        if needs_exact_stamp(change, terms):
            return replace(terms, stamp=await self._backlogs.exact_stamp(), is_exact=True)
        return replace(terms, stamp=self._backlogs.local_stamp())

    async def writable_route(self, path: str) -> Route:
        """Return the origins of a path that is about to be written. Every write passes here, whatever its mode is.

        Raises OriginReadOnly if its origin is read-only, OriginUnusable if that is unsafe, and the errors of
        `OriginFence.admit`, such as Fenced.
        """
        route = await self._resolver.route(path)
        if (tier := route.target) and tier.origin.is_read_only:
            raise OriginReadOnly(f"the origin of {tier.bucket} is read-only; nothing was written")
        if tier and tier.monitor.refusal and tier.mode_of(path) != "none":
            raise OriginUnusable(f"{tier.monitor.refusal}; nothing was written")
        if tier and self._resolver.is_written(tier):
            await tier.refuse_if_fenced()
        return route

    async def protect_reserved(self, path: str, change: Write) -> None:
        """Raise InvalidArgument if a change could reach an origin's object in a reserved folder, at any depth.

        This cluster's own objects there can still be amended and deleted, because earlier releases accepted such keys.
        Call this before anything is sent to the origin. Raises the errors of `Lookup.head`.
        """
        if not is_reserved(path) or (tier := (await self._resolver.route(path)).target) is None:
            return
        if not is_reserved(tier.relative_key(object_of(path))) or not tier.ships_imports(path):
            return
        head = await self._lookup.head(object_of(path))
        if head is None or (head.deleted and not head.version_ids):
            is_allowed = change.operation != "mark" or tier.mode_of(path) == "none"
        elif head.is_imported:
            about = await tier.find(tier.key_of(object_of(path)))
            is_allowed = about is not None and labels.seen(about, self._resolver.site.name).labelled > 0
        else:
            is_allowed = True
        if not is_allowed:
            raise InvalidArgument(_RESERVED_KEY)

    async def _inherited_origin(self, route: Route, path: str, change: Write) -> str:
        """Return the origin id for a write in the mode `none`: that of the origin which already has the key, or "".

        The successor of an imported head inherits no origin by itself. Objects that `init_scan` has imported are left
        unchanged at the origin.
        """
        tier = route.lookup
        if tier is None or tier is not route.target or not tier.ships_imports(path):
            return ""
        if is_overwrite(change) and not tier.bucket:  # a recovered site goes on in an outage
            head, _ = await self._lookup.try_to_find(tier, path) or (None, 0)
        else:
            head = await self._lookup.head(path)
        return route.origin_for(path, head.origin) if head else ""


def require_key(tier: OriginTier, path: str) -> None:
    """Raise KeyTooLong if a path's key is too long for the origin, or InvalidArgument if it is reserved or unsafe."""
    if tier.excess_bytes(path) > 0:
        raise KeyTooLong(f"{tier.no_key(path)}; nothing was written")
    if not tier.can_hold(path):
        raise InvalidArgument(f"{tier.no_key(path)}; nothing was written")
    if is_reserved(tier.relative_key(object_of(path))):
        raise InvalidArgument(_RESERVED_KEY)
    if tier.origin.walks_tree and is_in_internal_folder(tier.relative_key(object_of(path))):
        raise InvalidArgument(
            "this path goes to an origin that takes folders named .uploads or *.versions for its own, and does not "
            "list them: use another key; nothing was written"
        )
