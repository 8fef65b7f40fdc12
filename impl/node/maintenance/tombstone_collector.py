"""Removes a tombstone from this node once no replica needs to learn of the deletion any more. Spec: Collect.

Each node collects independently. It asks every replica for what it would report to a reader, and the replies decide
(`impl/protocol/garbage.py`). A tombstone is kept for a minimum time, because clients may retry, and requests to an
origin may arrive late. While a replica is down, the other replicas keep all tombstones of its slots.

A backup of a replica that lacks the deletion would bring the object back, once the tombstone is gone. So a node notes
the disks' watermarks when it first finds that all replicas have the tombstone, and makes them the needed watermarks
before it collects (impl/node/startup/restored_epoch.py).
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from functools import partial
from itertools import compress
from typing import Final

import msgspec
import structlog
from prometheus_client import Metric

from impl.base import metrics
from impl.base.background import BackgroundTask, Job, every
from impl.base.errors import AmberioError
from impl.base.model import Ballot, Register
from impl.node.context import NodeContext
from impl.node.replica.replica import Replica
from impl.protocol.garbage import is_forgettable, may_collect, on_collect
from impl.protocol.messages import Read, Reply, State

PAUSE_S: Final = 0.02
"""The pause after each page, and after each `job_concurrency` tombstones, which bounds the rate."""
ACCEPTED_S: Final = 0.5
"""The delay before an evicted register's tombstone is collected, so that the slowest replica can accept it."""

log = structlog.get_logger(__name__)


class TombstoneTotals(msgspec.Struct):
    """The counts of a tombstone collector.

    `watched` is the number of tombstones whose age the last pass tracked. `collected` and `kept` count the successful
    and the unsuccessful attempts to remove one since the process started.
    """

    watched: int = 0
    collected: int = 0
    kept: int = 0


class TombstoneCollector(Job):
    """The background job that removes this node's tombstones once no replica can hold an older head.

    A tombstone is kept for at least `grace_s`, unless it stands for an evicted register. `may_forget` must return
    whether a path stays deleted without its tombstone, given what its origin holds; see `ExternalCopies.may_forget`.
    """

    def __init__(
        self,
        context: NodeContext,
        replica: Replica,
        *,
        grace_s: float,
        may_forget: Callable[[str, Register, Callable[[], Awaitable[bool]]], Awaitable[bool]],
    ) -> None:
        self._advanced = context.settings.advanced
        self._node_id = context.topology.node_id
        self._locate = context.topology.locate
        self._reads = context.topology.read_ids("c")
        self._store = context.store
        self._replica = replica
        self._peers = context.peers
        self._clock = context.clock
        self._timing = context.timing
        self._grace_s = grace_s
        self._may_forget = may_forget
        # when each tombstone was first seen, by this process's monotonic clock; a restart begins again
        self._seen_s: dict[str, tuple[Ballot, float]] = {}
        self._replicated_at: dict[tuple[str, Ballot], Mapping[str, int]] = {}
        """For each tombstone that all replicas are known to have, the watermarks from the time when that was found."""
        self.total = TombstoneTotals()
        self._fence = context.fence
        self._context = context
        self.tasks = (
            BackgroundTask(
                "tombstones",
                self.run_pass,
                every(context.clock, context.settings.healing.tombstones_every_s),
                waits_first=False,
            ),
            BackgroundTask("evicted registers", self._collect_dropped, self._until_dropped, waits_first=True),
        )
        self._dropped: dict[str, Ballot] = {}
        self._has_dropped = asyncio.Event()

    def start(self) -> None:
        self._store.registers.follow(self._changed)
        super().start()

    def collect(self) -> Iterator[Metric]:
        """Yield the Prometheus metrics of tombstone collection."""
        yield metrics.TOMBSTONES_COLLECTED.of(self.total.collected)
        yield metrics.TOMBSTONES_KEPT.of(self.total.kept)
        yield metrics.TOMBSTONES_WATCHED.of(self.total.watched)

    async def run_pass(self) -> int:
        """Check every tombstone once, remove those that are no longer needed, and return how many were removed.

        Raises InternalError if the disk fails.
        """
        before, collected = self._seen_s, 0
        self._seen_s = {}
        watched = {(path, accepted) for path, (accepted, _) in before.items()}
        self._replicated_at = {each: marks for each, marks in self._replicated_at.items() if each in watched}
        after = ""
        while True:
            page = await self._store.queries.tombstones(after, self._advanced.scan_page_rows)
            rows = ((row.path, row.register) for row in page.intact)
            due = [(path, each.accepted) for path, each in rows if self._is_due(path, each, before)]
            found = watched.intersection((row.path, row.register.accepted) for row in page.intact)
            waiting = found.difference(due).difference(self._replicated_at)
            await self._note_replicated(sorted(waiting))
            for first in range(0, len(due), self._advanced.job_concurrency):
                batch = due[first : first + self._advanced.job_concurrency]
                outcomes = await asyncio.gather(*(self._collect(path, accepted) for path, accepted in batch))
                collected += sum(outcomes)
                self.total.kept += len(outcomes) - sum(outcomes)
                self.total.collected += sum(outcomes)
                await self._clock.sleep(PAUSE_S)
            if page.next_after is None:
                break
            after = page.next_after
            await self._clock.sleep(PAUSE_S)
        self.total.watched = len(self._seen_s)
        if collected:
            log.info("forgot tombstones", collected=collected)
        return collected

    def _changed(self, path: str, before: Register, after: Register) -> None:
        if after.head is not None and after.head.is_dropped and len(self._dropped) < self._advanced.grace_timers_max:
            self._dropped[path] = after.accepted
            self._has_dropped.set()

    async def _until_dropped(self) -> None:
        await self._has_dropped.wait()

    async def _collect_dropped(self) -> None:
        """Collect the tombstones of evicted registers without a grace period, leaving failures to `run_pass`."""
        due, self._dropped = list(self._dropped.items()), {}
        self._has_dropped.clear()
        await self._clock.sleep(ACCEPTED_S)
        for first in range(0, len(due), self._advanced.job_concurrency):
            some = due[first : first + self._advanced.job_concurrency]
            collected = await asyncio.gather(*(self._collect(*each) for each in some))
            self.total.collected += sum(collected)

    def _is_due(self, path: str, register: Register, before: dict[str, tuple[Ballot, float]]) -> bool:
        """Note when a tombstone was first seen, and return whether it is removable and past its grace period."""
        is_ours = self._node_id in self._locate(path)[1].nodes
        if not is_ours or not is_forgettable(register):
            return False
        if register.head is not None and register.head.is_dropped:
            return True
        now_s = self._clock.monotonic_s()
        known, since_s = before.get(path, (None, now_s))
        if known != register.accepted:
            since_s = now_s
        if len(self._seen_s) < self._advanced.grace_timers_max:
            self._seen_s[path] = (register.accepted, since_s)
        # a register must outlast its requests (spec: NamesNoBytes of TieringMC.tla)
        lifetime_s = self._context.settings.shipping.request_lifetime_s if register.origin else 0.0
        return now_s - since_s >= max(self._grace_s, lifetime_s)

    async def _note_replicated(self, tombstones: Sequence[tuple[str, Ballot]]) -> None:
        """Note the current watermarks for each of these tombstones that all replicas have."""
        shared = [each for each in tombstones if len(self._locate(each[0])[1].nodes) > 1]
        for first in range(0, len(shared), self._advanced.job_concurrency):
            batch = shared[first : first + self._advanced.job_concurrency]
            outcomes = await asyncio.gather(*(self._is_replicated(*each) for each in batch))
            self._replicated_at |= dict.fromkeys(compress(batch, outcomes), self._context.marks.all())
            await self._clock.sleep(PAUSE_S)

    async def _is_replicated(self, path: str, accepted: Ballot) -> bool:
        try:
            return await self._is_latest(path, accepted)
        except AmberioError as error:
            log.debug("not compared", path=path, reason=str(error))
            return False

    async def _collect(self, path: str, accepted: Ballot) -> bool:
        try:
            register = await self._store.registers.read(path)
            if register.accepted != accepted:  # The tombstone is not committed yet, or has been replaced.
                return False
            confirm = partial(self._is_latest, path, accepted)
            return await self._may_forget(path, register, confirm) and await self._forget(path, accepted)
        except Exception as error:  # a failure of one path must not block the others
            if isinstance(error, AmberioError):
                log.debug("not forgotten", path=path, reason=str(error))
            else:
                log.exception("not forgotten", path=path)
            return False

    async def _forget(self, path: str, accepted: Ballot) -> bool:
        slot, group = self._locate(path)
        if not self._context.is_epoch_final() or self._node_id not in group.nodes:
            return False
        epoch = self._fence.epoch
        register = await self._store.registers.read(path)
        if register.accepted != accepted:
            return False  # written since the scan: a newer tombstone has its own grace time
        request = Read(path, next(self._reads))
        own = await self._ask(self._node_id, request)
        if not isinstance(own, State) or own.accepted != accepted:
            return False
        # The others must report after the tombstone was proposed (spec: Clearances), and their cause shows that.
        others = [node for node in group.nodes if node != self._node_id]
        states = {self._node_id: own} | await self._states(others, Read(path, request.read, cause=own.event))
        if not may_collect(accepted, group, states):
            return False
        if len(group.nodes) > 1 and not (register.head is not None and register.head.is_dropped):
            marks = self._context.marks
            await marks.require(self._replicated_at.get((path, accepted)) or marks.all())
        if epoch != self._fence.epoch:
            return False
        decide = partial(
            on_collect,
            path=path,
            read=request.read,
            accepted=accepted,
            states=states,
        )
        with self._fence.forgetting:
            return (await self._store.registers.apply(path, slot, decide)).taken

    async def _is_latest(self, path: str, accepted: Ballot) -> bool:
        """Return whether no replica has another head than this tombstone, which this node still has.

        A quorum read would not do, because it could copy the tombstone back to a replica that has collected it.
        """
        group = self._locate(path)[1]
        states = await self._states(group.nodes, Read(path, next(self._reads)))
        is_here = self._node_id in group.nodes and (await self._store.registers.read(path)).accepted == accepted
        return is_here and may_collect(accepted, group, states)

    async def _states(self, nodes: Sequence[str], request: Read) -> dict[str, State]:
        replies = await asyncio.gather(*(self._ask(node, request) for node in nodes))
        return {node: reply for node, reply in zip(nodes, replies, strict=True) if isinstance(reply, State)}

    async def _ask(self, node: str, request: Read) -> Reply | AmberioError:
        if node != self._node_id:
            return await self._peers.ask(node, request, self._timing.step_s)
        reply: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()

        def respond(response: Reply) -> None:
            if not reply.done():
                reply.set_result(response)

        self._replica.handle(request, respond)
        return await reply
