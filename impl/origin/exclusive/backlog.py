"""Finds out which writes of the whole cluster have not reached their origins, from the queues of its nodes.

An acknowledged write is in the queues of a write quorum until it is shipped. So it is enough to ask a read quorum of
each slot.

A *barrier* is a snapshot of a node's queue, and is passed once all of it is shipped. It compares generations and not
times, because an overwrite gives a queue entry a new time, which hides how old the entry is.
"""

from collections.abc import AsyncIterator, Collection
from typing import Final
from zlib import crc32

from impl.base.errors import NoQuorum, NotReady, NotShipped, Overloaded
from impl.base.model import NOTHING_AFTER, RECENT_WRITES_MAX, Register, object_of
from impl.node.context import NodeContext
from impl.origin.exclusive.shipper import ShipmentTotals, is_removal
from impl.origin.pages.calls import Barrier, BarrierState, ListBacklog, NodeBacklog, NodeCalls

PATHS_MAX: Final = 200_000
"""The longest queue for which a node keeps a barrier."""
BARRIERS_MAX: Final = 64
LISTED_MAX: Final = 1000
POLL_FIRST_S: Final = 0.05
POLL_MOST_S: Final = 1.0


class Backlogs:
    """The component that asks all nodes for their unshipped writes, and responds to such calls for this node.

    The node's shipper counts its shipments in the attribute `totals`.
    """

    def __init__(self, context: NodeContext) -> None:
        self._context = context
        self._store = context.store
        self._calls = NodeCalls(context, self.respond)
        self.totals = ShipmentTotals()
        self._barriers: dict[str, list[tuple[str, int]]] = {}
        self._moved: dict[object, set[str]] = {}
        """The paths that have entered or left the quarantine during each running call of `_outstanding`."""
        self._store.registers.follow(self._note_move)

    async def drain(
        self, bucket: str, needed: tuple[str, ...], *, with_removals: bool = False
    ) -> dict[str, BarrierState]:
        """Wait until all writes so far have been shipped, and return the final state of each node by its id.

        Args:
            bucket: The only bucket to wait for, or "" for all paths.
            needed: The path prefixes below which a quarantined object is an error. Others are not waited for.
            with_removals: Whether to wait for the deletions in `bucket` too. Without a bucket, they always count.

        Raises:
            NoQuorum: Too few nodes report their queues.
            NotShipped: An object below one of the prefixes in `needed` is quarantined.
        """
        call, wait_s = Barrier(self._context.random.token(), bucket, needed, with_removals), POLL_FIRST_S
        passed: dict[str, BarrierState] = {}
        while True:
            asked = {node: call for node in self._calls.nodes() if node not in passed}
            states, failures = await self._calls.ask_each(asked, BarrierState)
            if not self.sees_all(passed | states):
                raise NoQuorum(f"too few nodes report what is not shipped: {'; '.join(failures.values())}")
            if refused := next(filter(None, (state.quarantined for state in states.values())), ""):
                raise NotShipped(f"{refused!r} is quarantined; see `amberio origin status`")
            passed |= {node: state for node, state in states.items() if state.is_passed}
            if all(state.is_passed for state in states.values()):
                return passed
            await self._context.clock.sleep(wait_s)
            wait_s = min(2 * wait_s, POLL_MOST_S)

    async def overtaken(self, bucket: str) -> dict[str, int]:
        """Return, by node id, a digest of a bucket's queued deletions that have replaced an unshipped write.

        A digest is 0 if the node has no such deletion. Nodes that do not respond are left out.
        """
        states, _ = await self._calls.ask_each(
            dict.fromkeys(self._calls.nodes(), Barrier("", bucket, ())), BarrierState
        )
        return {node: state.overtaken for node, state in states.items()}

    async def of_nodes(self) -> tuple[dict[str, NodeBacklog], dict[str, str]]:
        """Return two mappings by node id: the unshipped writes of each node that responds, and the others' errors."""
        return await self._calls.ask_each(dict.fromkeys(self._calls.nodes(), ListBacklog()), NodeBacklog)

    def sees_all(self, nodes: Collection[str]) -> bool:
        """Return whether these nodes overlap every write quorum, and so together know each acknowledged write."""
        groups = set(self._context.topology.groups)
        return all(group.is_quorum(nodes, lambda side: side.overlapping(side.write_quorum)) for group in groups)

    async def respond(self, call: Barrier | ListBacklog) -> BarrierState | NodeBacklog:
        """Report whether this node has passed a barrier, or list its unshipped and quarantined paths.

        Raises:
            NotReady: The queue is incomplete, because the node is recovering a disk or queuing earlier versions.
            Overloaded: The queue is too long for a barrier.
            InternalError: The node's database cannot be read.
        """
        if self._context.slots_behind():
            raise NotReady(f"{self._calls.node_id} is recovering its disk")
        if not self._store.records.is_backfilled:
            raise NotReady(f"{self._calls.node_id} is queuing the versions from before its upgrade")
        return await (self._barrier(call) if isinstance(call, Barrier) else self._listed())

    async def _barrier(self, call: Barrier) -> BarrierState:
        waiting = self._barriers.pop(call.token, None)
        if waiting is None:
            outstanding = self._outstanding(call.bucket)
            waiting = [(path, register.generation) async for path, register in outstanding] if call.token else []
        while waiting:
            path, generation = waiting[-1]
            register = await self._store.registers.read(path)
            if _is_blocked(call, path, register):
                return BarrierState(is_passed=False, quarantined=object_of(path))
            if not _is_passed(call, register, generation):
                if len(self._barriers) >= BARRIERS_MAX:
                    del self._barriers[next(iter(self._barriers))]
                self._barriers[call.token] = waiting
                return BarrierState(is_passed=False)
            waiting.pop()
        return BarrierState(True, "", await self._overtaken(call.bucket) if call.bucket else 0, self.totals.objects)

    async def _overtaken(self, bucket: str) -> int:
        digest = 0
        async for path, register in self._outstanding(bucket):
            if register.head and is_removal(register.head) and register.generation > register.archived + 1:
                digest += crc32(f"{path} {register.generation}".encode())
        return digest

    async def _listed(self) -> NodeBacklog:
        backlog = self._store.registers.backlog
        registers = [each async for each in self._outstanding("", LISTED_MAX)]
        return NodeBacklog(
            {path: _since_ms(register) for path, register in registers if register.waits_for_origin},
            {path: _since_ms(register) for path, register in registers if register.quarantined is not None},
            max(0, backlog.registers - LISTED_MAX),
            max(0, backlog.quarantined - LISTED_MAX),
        )

    async def _outstanding(self, bucket: str, limit: int | None = None) -> AsyncIterator[tuple[str, Register]]:
        """Yield each path that is queued or quarantined, with its register. `limit` applies to each of the two lists.

        A refusal moves a path from the queue into quarantine, and an overwrite moves it back. Paths that move while
        the lists are read are therefore added. A query may see a path's last move before `_note_move` does, so the
        quarantine is read both before and after the queue: a path has to move twice to evade all three queries.
        """
        self._moved[key := object()] = set()
        try:
            paths = [*await self._quarantined(limit), *await self._queue(limit), *await self._quarantined(limit)]
        finally:
            moved = self._moved.pop(key)
        for path in dict.fromkeys(paths + sorted(moved)):
            if not bucket or object_of(path).startswith(f"{bucket}/"):
                yield path, await self._store.registers.read(path)

    def _note_move(self, path: str, before: Register, after: Register) -> None:
        if (before.quarantined is None) != (after.quarantined is None):
            for moved in self._moved.values():
                moved.add(path)

    async def _queue(self, limit: int | None) -> list[str]:
        # in one query: between two pages, an entry could move to an earlier one
        rows = await self._store.queries.unshipped(NOTHING_AFTER, limit or PATHS_MAX)
        if len(rows) == PATHS_MAX:
            raise Overloaded(f"{PATHS_MAX} objects or more wait for origins on {self._calls.node_id}")
        return [row.path for row in rows]

    async def _quarantined(self, limit: int | None) -> list[str]:
        paths: list[str] = []
        page_rows = limit or self._context.settings.advanced.scan_page_rows
        while page := await self._store.queries.quarantined(paths[-1] if paths else "", page_rows):
            paths += [path for path, _ in page]
            if limit:
                break
        return paths


def _is_blocked(call: Barrier, path: str, register: Register) -> bool:
    """Return whether the barrier needs this path although it is quarantined, so that waiting would not help."""
    if register.quarantined is None or (register.quarantined.is_dropped and not call.bucket):
        return False
    return object_of(path).startswith(call.needed) and not _is_exempt(call, register)


def _is_passed(call: Barrier, register: Register, generation: int) -> bool:
    return not register.waits_for_origin or register.archived >= generation or _is_exempt(call, register)


def _is_exempt(call: Barrier, register: Register) -> bool:
    """Return whether a barrier skips this register because it is a deletion.

    A deletion waits for the checkpoint of its bucket's tables, so that checkpoint must not wait for the deletion.
    """
    return bool(call.bucket) and not call.with_removals and register.head is not None and is_removal(register.head)


def _since_ms(register: Register) -> int:
    """Return the time of a register's oldest unshipped write, or 0 if the head no longer remembers it."""
    recent = register.head.recent if register.head else ()
    waiting = [write for write in recent if write.generation > register.archived] or recent[-1:]
    return waiting[0].at_ms if 0 < len(waiting) < RECENT_WRITES_MAX else 0
