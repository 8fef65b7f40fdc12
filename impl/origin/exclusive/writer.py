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
    """Runs the writes of one node on paths that may have an exclusive origin."""

    def __init__(self, resolver: Resolver, assigner: Assigner, lookup: Lookup) -> None:
        self._resolver = resolver
        self._assigner = assigner
        self._lookup = lookup

    async def run(self, path: str, change: Write) -> Chosen:
        """Make a change, and queue it for the path's origin. Raises what `Lookup.run` does."""
        route = await self.writable_route(path)
        if route.transfer in ("fetch", "leave"):
            change = await self._assigner.detached(path, change)
        origin = route.origin_for(path) or await self._inherited_origin(route, path, change)
        if change.operation == "mark" and origin and route.target and not route.target.can_hold(path):
            head = await self._lookup.head(path)
            if head is None or not head.version_ids:  # an object from before the attachment can still be deleted
                require_key(route.target, path)
        return await self._lookup.run(path, with_terms(change, origin=origin) if origin else change)

    async def writable_route(self, path: str) -> Route:
        """Return the route of a path. Raises OriginReadOnly or Fenced if the cluster may not write to its origin."""
        route = await self._resolver.route(path)
        if (tier := route.target) and tier.origin.is_read_only:
            raise OriginReadOnly(f"the origin of {tier.bucket} is read-only; nothing was written")
        if tier and tier.mode_of(path) != "none":
            await tier.refuse_if_fenced(renews=tier.mode_of(path) == "write_through")
        return route

    async def _inherited_origin(self, route: Route, path: str, change: Write) -> str:
        """Return the origin of a write in the mode `none`: that which already has the key, or else "".

        The successor of an imported head inherits no origin by itself. What `init_scan` imports is left as it is.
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
    """Raise KeyTooLong or InvalidArgument if the origin can have no object for this path."""
    if tier.excess_bytes(path) > 0:
        raise KeyTooLong(f"{tier.no_key(path)}; nothing was written")
    if not tier.can_hold(path):
        raise InvalidArgument(f"{tier.no_key(path)}; nothing was written")
