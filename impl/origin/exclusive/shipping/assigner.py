"""Gives a head the origin that its path has now, which queues it for shipping there on every replica.

A head without an origin gets one in place. An object that has one moves by a new generation, which no record calls
shipped, and which a replica accepts only with the whole body on its disk (impl/node/replica/part_pinning.py).
"""

from collections.abc import Awaitable, Callable
from typing import Final

from impl.base.errors import Overloaded
from impl.base.model import NULL_VERSION, Head, version_id_of
from impl.config.tiers import DEFAULT_START
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.coordinator.reader import Reader
from impl.node.parts.uploads import Uploads
from impl.origin.exclusive.reading.fetcher import Fetcher
from impl.origin.exclusive.resolver import Resolver
from impl.protocol.change import Result
from impl.protocol.operations import Admit, Amend, Assign, Condition, Put, Write, with_terms
from impl.protocol.origin_fields import OriginTerms

ATTEMPTS_MAX: Final = 10


class Assigner:
    """The component that sets `Head.origin`, and so queues a head for shipping. Any node may use it at any time."""

    def __init__(
        self,
        context: NodeContext,
        resolver: Resolver,
        reader: Reader,
        coordinator: Coordinator,
        uploads: Uploads,
        fetcher: Fetcher,
    ) -> None:
        self._context = context
        self._resolver = resolver
        self._reader = reader
        self._coordinator = coordinator
        self._uploads = uploads
        self._fetcher = fetcher

    async def assign(self, path: str, *, on_demand: bool = False, follows: str = "") -> None:
        """Give a path's head the origin to which the path now belongs, which queues it for shipping there.

        An imported head whose body only its origin has is left alone; `Restorer.restore` moves it.

        Args:
            on_demand: Whether to assign the origin even in the mode `none`, which otherwise ships nothing.
            follows: For a version's register, the origin id of its object, or "". In the mode `none`, a version is
                shipped if its object is.

        Raises:
            Overloaded: The path keeps changing.
            AmberioError: Reading the body or writing the head has failed.
        """
        for _ in range(ATTEMPTS_MAX):
            head = await self._reader.head(path)  # before the route, which then is not older than the head's origin
            if head is None or head.is_only_at_origin:
                return
            if (origin := await self._wanted(path, head, on_demand, follows)) == head.origin:
                return
            if head.origin and not head.deleted:
                await self._move(path, head, origin)
            else:
                is_write_back = (await self._resolver.route(path)).is_write_back(path)
                await self._coordinator.run(path, Assign(origin, head.generation, is_write_back))
        raise Overloaded(f"{path!r} is changing too often; slow down")

    async def flush(self, path: str, change: Write, confirm: Callable[[], Awaitable[None]] | None) -> Result:
        """Apply a change to a version's register, queue the register for its origin, and return the result.

        `change.terms.origin` must be the origin of the object's head. `confirm` is passed to `Coordinator.run`. Raises
        the errors of `assign`.
        """
        may_be_evicted = (
            change.terms.origin and isinstance(change, Put) and change.parts and version_id_of(path) == NULL_VERSION
        )
        if not may_be_evicted:  # or else only that origin may have the body
            change = with_terms(change, origin=(await self._resolver.route(path)).origin_for(path, change.terms.origin))
        result = (await self._coordinator.run(path, change, confirm=confirm)).result
        if (head := result.head) and not head.deleted and head.origin != await self._wanted(path, head, False):
            await self.assign(path)  # a transfer may have passed this path
        return result

    async def detached(self, path: str, change: Write) -> Write:
        """Return the change, adjusted so that its head does not inherit an origin that is being detached.

        An amend is returned unchanged, because its head may still need the body at that origin. So is a change to an
        imported head, whose successor inherits no origin. Raises NoQuorum if the head cannot be read.
        """
        head = await self._reader.head(path)
        if head is None or head.is_imported or change.operation == "amend":
            return change
        return with_terms(change, reassigns=head.generation)

    async def admit(self, path: str, etag: str, *, precedes: int = 0) -> None:
        """Allow shipments of a path to replace the origin's object with this ETag, instead of finding a conflict.

        `precedes` is explained at `Admit`. Raises the errors of `Coordinator.run`.
        """
        await self._coordinator.run(path, Admit(etag, precedes=precedes))

    async def _wanted(self, path: str, head: Head, on_demand: bool, follows: str = "") -> str:
        """Return the id of the origin that a head should have, or "" for none.

        A deletion stays with the origin that has the object, because at another origin the key may be somebody else's.
        """
        route = await self._resolver.route(path)
        if head.deleted and await self._resolver.find(path, head) is not None:
            return head.origin
        is_following = follows.startswith(DEFAULT_START) or (
            follows and not head.deleted and route.origin_for(path, follows)
        )
        if (on_demand or is_following) and route.target is not None:
            return route.target.id
        return "" if head.deleted else route.origin_for(path, head.origin)

    async def _move(self, path: str, head: Head, origin: str) -> None:
        context, source = self._context, self._fetcher.source(path, head)
        for ref in head.parts:
            await self._uploads.spread_again(*context.topology.locate(path), ref, source)
        change = Amend(
            write_id=context.random.token(),
            condition=Condition("generation_is", generation=head.generation),
            updated_at_ms=context.clock.now_ms(),
            version=head.version,
            attributes=head.attributes,
            terms=OriginTerms(origin=origin, reassigns=head.generation),
        )
        await self._coordinator.run(path, change)
