"""Quarantines heads that the origin refuses while it accepts others, so that they do not block the queue.

Heads that are quarantined do not count as lag: a write that can never be shipped must not stop all others. They stay on
the disks of their replicas and are retried every `archive.quarantine_retry_s`. The next write to such a path is shipped
as usual. Operators may retry one themselves (`retry`), or decide that the origin can do without it (`drop`). Until
then, it holds back the changes that wait for it (`order/`).
A head is also quarantined while another writer's object is in its place (`conflicts.py`).

An error does not always show whether one object or the whole origin is at fault. A probe does: a write with a condition
that never holds. Only an origin that takes writes refuses it because of its condition. The origin may have recovered
between a refusal and that probe, so a head is quarantined only once its path has been refused for LASTING_S.
"""

from functools import partial
from typing import Final, NamedTuple

import structlog

from impl.base.errors import (
    AmberioError,
    DiskFailed,
    DiskFull,
    InternalError,
    NeverWritten,
    NoQuorum,
    NotReady,
    ObjectRefused,
    OriginConflict,
    OriginError,
    OriginRefused,
    OriginThrottled,
    Overloaded,
    PeerError,
)
from impl.base.model import Quarantine
from impl.node.context import NodeContext
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.shipping.order.barriers import HeldBack
from impl.origin.exclusive.shipping.shipper import Shipper, ShipResult
from impl.protocol.messages import Refused
from impl.protocol.tiering import on_conflict_over, on_quarantine

OF_THE_CLUSTER: Final = (NoQuorum, NotReady, Overloaded, PeerError, DiskFull, DiskFailed, InternalError)
"""Errors of this cluster that prevent a shipment; the origin is not at fault."""
FAILURES_MAX: Final = 5
"""The number of transient failures in a row, while the origin takes other writes, that quarantine a head."""
LASTING_S: Final = 1.5
"""The minimum time for which a path must be refused before an ambiguous error, such as a denial, quarantines it."""
UNRELATED_S: Final = 60.0
"""The time after which a refusal says nothing about later writes to its path, which another node may have shipped."""
WATCHED_MAX: Final = 10_000
"""The maximum number of paths whose failures are remembered."""
REASON_CHARS_MAX: Final = 500

log = structlog.get_logger(__name__)


class _Refusals(NamedTuple):
    """The monotonic times at which the origin has refused a path, and the generation that it has refused last."""

    first_s: float
    last_s: float
    generation: int


class OriginQuarantine:
    """The component that takes heads which an origin refuses out of the shipping queue, and retries or drops them."""

    def __init__(self, context: NodeContext, resolver: Resolver, shipper: Shipper) -> None:
        self._advanced = context.settings.advanced
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._is_replica = context.is_replica
        self._resolver = resolver
        self._store = context.store
        self._shipper = shipper
        self._peers = context.peers
        self._liveness = context.liveness
        self._clock = context.clock
        self._failures: dict[str, int] = {}
        self._refusals: dict[str, _Refusals] = {}

    async def refused(self, path: str, generation: int, error: Exception) -> bool:
        """Record that a head could not be shipped, and return whether the error concerns only this object.

        Finding that out may take a test write to the origin. If the result is true and `is_lasting` holds, the head is
        quarantined. Raises the errors of `quarantined`.
        """
        refused_s = self._clock.monotonic_s()
        if not await self._is_for_good(path, error):
            return False
        self._note_refusal(path, generation, refused_s)
        if not self.is_lasting(path, error):
            return True
        reason = str(error) if isinstance(error, AmberioError) else f"an unexpected error: {error!r}"
        if await self.quarantined(path, generation, reason, is_conflict=isinstance(error, OriginConflict)):
            log.warning("quarantined: the object cannot be shipped", path=path, reason=reason)
        return True

    def is_lasting(self, path: str, error: Exception) -> bool:
        """Return whether retrying soon is useless, given an error for which `refused` has returned True."""
        if isinstance(error, ObjectRefused) or not isinstance(error, OriginRefused):
            return True
        known = self._refusals.get(path)
        return known is not None and known.last_s - known.first_s >= LASTING_S

    def _note_refusal(self, path: str, generation: int, at_s: float) -> None:
        known = self._refusals.pop(path, None)
        if known is None or (known.generation != generation and at_s - known.last_s > UNRELATED_S):
            known = _Refusals(at_s, at_s, generation)
        if len(self._refusals) >= WATCHED_MAX:
            del self._refusals[next(iter(self._refusals))]
        self._refusals[path] = _Refusals(known.first_s, at_s, generation)

    async def _is_for_good(self, path: str, error: Exception) -> bool:
        if isinstance(error, (*OF_THE_CLUSTER, OriginThrottled)):
            return False
        if isinstance(error, ObjectRefused) or not isinstance(error, OriginError):
            return True
        if not await self._takes_writes(path):
            origin = self._origin_of(path)
            self._failures = {each: count for each, count in self._failures.items() if self._origin_of(each) != origin}
            self._refusals = {each: times for each, times in self._refusals.items() if self._origin_of(each) != origin}
            return False
        if len(self._failures) >= WATCHED_MAX:
            self._failures.clear()
        self._failures[path] = self._failures.get(path, 0) + 1
        return isinstance(error, OriginRefused) or self._failures[path] >= FAILURES_MAX

    async def _takes_writes(self, path: str) -> bool:
        tier = self._resolver.latest(path)
        return tier is not None and await tier.monitor.takes_writes()

    def _origin_of(self, path: str) -> str:
        tier = self._resolver.latest(path)
        return "" if tier is None else tier.id

    def shipped(self, path: str) -> None:
        """Forget the earlier failures of a path, because the origin has now accepted it."""
        self._refusals.pop(path, None)
        self._failures.pop(path, None)

    async def quarantined(
        self, path: str, generation: int, reason: str, *, is_dropped: bool = False, is_conflict: bool = False
    ) -> bool:
        """Quarantine a generation of a path on all its replicas, which takes it out of the shipping queue.

        Args:
            is_dropped: Whether an operator has given up shipping the head, so that it is not sent again.
            is_conflict: Whether the reason is another writer's change at the origin.

        Returns:
            Whether the head was quarantined. It is not if there is a newer head. Except in a conflict, it is also not
            if it has been shipped, or if this node is not its replica.

        Raises:
            DiskFull, DiskFailed, Overloaded, InternalError: This node cannot store the change.
        """
        self._failures.pop(path, None)
        why = Quarantine(reason[:REASON_CHARS_MAX], self._clock.now_ms(), is_dropped, is_conflict)
        slot, group = self._locate(path)
        others = [node for node in group.nodes if node != self._node_id]
        if not self._is_replica(slot):
            if is_conflict:  # a read has found it, which no replica may repeat
                self._peers.report_refused(others, Refused(path, generation, why))
            return is_conflict
        committed = await self._store.registers.apply(
            path, slot, partial(on_quarantine, generation=generation, why=why)
        )
        if committed.taken:
            self._peers.report_refused(others, Refused(path, generation, why))
        return committed.taken

    async def named(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        """Return up to `limit` paths after `after` that are quarantined on this node, each with the reason."""
        return await self._store.queries.quarantined(after, limit)

    async def retry(self, path: str, *, may_wait: bool = True) -> ShipResult:
        """Ship a path's head now, even if it is quarantined, and return the result.

        Raises NeverWritten if the path has no head, and otherwise the errors of `Shipper.ship_in_order`. If `may_wait`
        is false, raises HeldBack instead of waiting for earlier writes.
        """
        shipped = await (self._shipper.ship_in_order if may_wait else self._shipper.ship)(path)
        if shipped is None or not shipped.generation:
            raise NeverWritten(f"{path!r} was never written")
        return shipped

    async def drop(self, path: str) -> int:
        """Permanently give up shipping a quarantined head, and return its generation. The cluster keeps the object.

        The changes that wait for it go on. If the origin refuses heads that this one keeps, only those are given up.

        Raises NeverWritten if the path is not quarantined on this node, and otherwise the errors of `quarantined`.
        """
        register = await self._store.registers.read(path)
        if register.quarantined is None:
            raise NeverWritten(f"{path!r} is not quarantined on this node; see GET /_admin/v1/origins/shipping")
        why = register.quarantined
        if register.head is not None and register.head.kept:
            await self._shipper.kept.drop(path, register.generation)
            if not why.is_conflict:
                return register.head.kept[-1].generation
        await self.quarantined(path, register.generation, why.reason, is_dropped=True, is_conflict=why.is_conflict)
        return register.generation

    async def retry_due(self) -> None:
        """Try again to ship the quarantined heads of which this node is the first live replica.

        Other quarantined heads are only probed, because another node may have shipped them: its report can get lost,
        and a node that is not a replica sends none. Once an origin fails as a whole, its remaining paths are skipped.
        Raises InternalError if the node's database cannot be read.
        """
        after = ""
        in_trouble: set[str] = set()
        while page := await self._store.queries.quarantined(after, self._advanced.job_page_rows):
            for path, why in page:
                if self._origin_of(path) in in_trouble:
                    continue
                is_ours = self._liveness.first_live(self._locate(path)[1].nodes) == self._node_id
                if not await self._is_over(path, why, may_send=is_ours and not why.is_dropped):
                    in_trouble.add(self._origin_of(path))
            after = page[-1][0]

    async def _is_over(self, path: str, why: Quarantine, may_send: bool) -> bool:
        """Retry a quarantined path. Return False if the origin or the cluster is failing, so that others must wait."""
        try:
            if why.is_conflict and await self._check_if_shipped(path):
                return True
            shipped = await self._shipper.ship(path, may_send)
        except HeldBack:
            return True
        except OriginError as error:
            return isinstance(error, ObjectRefused) or await self._takes_writes(path)
        except AmberioError as error:
            return not isinstance(error, OF_THE_CLUSTER)
        except Exception:  # that may be why it was quarantined, and must not block the paths after it
            log.exception("not shipped", path=path)
            return True
        if shipped is not None:
            log.info("the origin accepted a quarantined object", path=path)
        return True

    async def _check_if_shipped(self, path: str) -> bool:
        """Return whether a path has nothing to ship. If so, end its conflict if the origin has its object again."""
        register = await self._store.registers.read(path)
        head = register.head
        if head is None or not (head.is_imported or register.archived >= head.generation):
            return False
        if await self._shipper.is_held(path, head):
            over = partial(on_conflict_over, generation=head.generation)
            await self._store.registers.apply(path, self._locate(path)[0], over)
        return True
