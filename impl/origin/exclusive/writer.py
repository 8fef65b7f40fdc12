"""Gives each write the origin of its path, and has the cluster choose it. Shipping comes afterwards."""

from impl.base.errors import InvalidArgument, KeyTooLong, OriginReadOnly
from impl.node.coordinator.coordinator import Chosen
from impl.origin.exclusive.assigner import Assigner
from impl.origin.exclusive.lookup import Lookup
from impl.origin.exclusive.resolver import Resolver, Route
from impl.origin.exclusive.tier import OriginTier
from impl.protocol.change import is_overwrite
from impl.protocol.operations import Write, with_terms


class OriginWriter:
    """The component that commits writes in the cluster, each marked with the origin to which it must be shipped."""

    def __init__(self, resolver: Resolver, assigner: Assigner, lookup: Lookup) -> None:
        self._resolver = resolver
        self._assigner = assigner
        self._lookup = lookup

    async def run(self, path: str, change: Write) -> Chosen:
        """Commit a change in the cluster and queue it for the path's origin, without waiting for its shipment.

        Raises the errors of `writable_route`, `require_key` and `Lookup.run`.
        """
        route = await self.writable_route(path)
        if route.transfer in ("fetch", "leave"):
            change = await self._assigner.detached(path, change)
        origin = route.origin_for(path) or await self._inherited_origin(route, path, change)
        if change.operation == "mark" and origin and route.target and not route.target.can_hold(path):
            head = await self._lookup.head(path)
            if head is None or not head.version_ids:  # an object from before the attachment can still be deleted
                require_key(route.target, path)
        change = with_terms(change, in_use=route.in_use, hides=route.own_lookup_id)
        return await self._lookup.run(path, with_terms(change, origin=origin) if origin else change)

    async def writable_route(self, path: str) -> Route:
        """Return the origins of a path that is about to be written.

        Raises OriginReadOnly if its origin is read-only, and Fenced if the origin belongs to another site.
        """
        route = await self._resolver.route(path)
        if (tier := route.target) and tier.origin.is_read_only:
            raise OriginReadOnly(f"the origin of {tier.bucket} is read-only; nothing was written")
        if tier and tier.mode_of(path) != "none":
            await tier.refuse_if_fenced(renews=tier.mode_of(path) == "write_through")
        return route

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
