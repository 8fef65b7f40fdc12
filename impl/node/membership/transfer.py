"""Copies the slots that move to this node. Spec: Fence, Copy and HasReceived of spec/membership/Membership.tla.

The receiver asks a quorum of each slot's source, whose nodes respond only once they have durably entered the move's
epoch. Whatever was or will be decided in an earlier epoch is therefore on one of their disks. The receiver takes

1. the floors, so that what was forgotten stays forgotten, and generations continue;
2. all parts, whether or not a head refers to them, because an upload may be in progress;
3. each path: in batches if a quorum agrees on its head, and otherwise by a full round of its register.

Progress is kept only in memory. After an error, the transfer resumes where it stopped. After a restart, it begins
again, but keeps the parts that it has copied.

A batch takes one message to each replica of the source, and writes nothing there. The rule is `on_copy` in
`impl/protocol/membership.py`.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final, cast

from impl.base.errors import NeverWritten, NotReady, PeerError
from impl.base.model import UNPROMISED, Head, Register
from impl.node.context import NodeContext
from impl.node.coordinator.coordinator import Coordinator
from impl.node.membership.calls import (
    CheckPart,
    Floors,
    GetFloors,
    ListParts,
    ListPaths,
    MoveCalls,
    MoveProgress,
    PathPage,
    ReadRows,
    States,
    TracedFloors,
    outcomes,
)
from impl.node.membership.throttle import Throttle
from impl.node.replica import records
from impl.node.replica.part_pinning import PartPinning
from impl.protocol import events
from impl.protocol.acceptor import AcceptorStep, raised_floor
from impl.protocol.membership import AgreedCopy, agreed_on, on_copy, receivers
from impl.protocol.messages import GRANT_MS, State

FAILED_MAX: Final = 10_000
"""The maximum number of paths that a transfer skips after a failure, and tries again at its end."""
PATH_BYTES_MIN: Final = 4 * 1024
"""The minimum charged to the rate limit for a path: a page of the database."""


class Copier:
    """Copies the registers of moving slots to this node in batches, without a round of Paxos for each path."""

    def __init__(self, context: NodeContext, pinning: PartPinning, calls: MoveCalls) -> None:
        self._store = context.store
        self._locate = context.topology.locate
        self._epochs = context.epochs
        self._reads = context.topology.read_ids("m")
        self._pinning = pinning
        self._fence = context.fence
        self._calls = calls

    async def copy(self, paths: Sequence[str], fenced: Mapping[str, Collection[int]]) -> dict[str, Head | None]:
        """Copy to this node the paths on whose heads a quorum of the old replicas agrees (spec: Copy).

        Args:
            fenced: The nodes that have recorded the current move, each with the slots whose floors it has reported.

        Returns:
            The copied heads, by path. The caller must copy the other paths by a full round.
        """
        read, reply_epoch, move = next(self._reads), self._fence.epoch, self._epochs.current.move
        asked: dict[str, list[tuple[str, bool]]] = {node: [] for node in fenced}
        wanted = {}
        for path in paths:
            slot, group = self._locate(path)
            if holders := [node for node in group.source.nodes if slot in fenced.get(node, ())]:
                donor = holders[slot % len(holders)]
                wanted[path] = slot, group.source, donor
                for node in holders:
                    asked[node].append((path, node == donor))
        calls = {node: self._calls.ask(node, ReadRows(read, rows), States) for node, rows in asked.items() if rows}
        responses, _ = await outcomes(calls)
        steps = {}
        for path, (slot, source, donor) in wanted.items():
            states: dict[str, State] = {node: of[path] for node, of in responses.items() if path in of}
            if (agreed := agreed_on(move, read, source, states, donor)) is not None:
                steps[path] = self._store_row(path, slot, agreed, reply_epoch)
        stored, _ = await outcomes(steps)  # the round that follows a failure reports the reason
        return {path: register.head for path, register in stored.items() if register is not None}

    async def _store_row(self, path: str, slot: int, agreed: AgreedCopy, reply_epoch: int) -> Register | None:
        def decide(register: Register) -> AcceptorStep:
            if reply_epoch != self._fence.epoch:  # a later epoch, or a node has lost its disk
                return AcceptorStep(register, False, None)
            if slot in self._store.disks.behind:  # this node's disk was replaced after the move had listed the paths
                return AcceptorStep(register, False, None)
            return on_copy(register, dict(self._store.registers.floors((slot,))).get(slot, UNPROMISED), path, agreed)

        async with self._pinning.held(path, agreed.head):
            committed = await self._store.registers.apply(path, slot, decide)
        if not committed.taken:
            return None
        records.take_over(self._store.registers, path, slot, agreed.states.values())
        return committed.register


class SlotTransfer:
    """The resumable copying of all slots that this node gains in the current move."""

    def __init__(
        self,
        context: NodeContext,
        coordinator: Coordinator,
        copier: Copier,
        calls: MoveCalls,
        throttle: Throttle,
        progress: MoveProgress,
    ) -> None:
        self._advanced = context.settings.advanced
        self._context = context
        self._node_id = context.topology.node_id
        self._coordinator = coordinator
        self._copier = copier
        self._calls = calls
        self._throttle = throttle
        self._progress = progress
        membership = context.epochs.current
        self.move = membership.move
        self._sources = {
            slot: group.source for slot, group in enumerate(membership.groups) if self._node_id in receivers(group)
        }
        self._source_sets = frozenset(self._sources.values())
        self._slots_of: dict[str, frozenset[int]] = {}
        self._fenced_s = 0.0
        self._without_parts = list(self._sources)
        self._after: str | None = ""
        self._copied: set[str] = set()
        self._failed: set[str] = set()

    async def run(self) -> None:
        """Copy the floors, parts and registers of the slots that this node gains, and return when all are here.

        Raises NotReady if the move is paused or abandoned, and an AmberioError if something cannot be copied. The next
        call resumes where this one stopped.
        """
        if not self._sources:
            return
        await self._take_floors()
        while self._without_parts:
            await self._take_parts(self._without_parts[: self._advanced.remote_slots_batch])
            del self._without_parts[: self._advanced.remote_slots_batch]
        while self._after is not None:
            self._after = await self._take_paths(self._after)
            self._copied.clear()
        await self._take_failed()
        # a read lease of a path without a row was recalled by no round, and the target knows nothing of it
        clock = self._context.clock
        await clock.sleep(max(0.0, self._fenced_s + GRANT_MS / 1000 - clock.monotonic_s()))
        self._check_wanted()
        total_slots = len(self._context.topology.groups)
        self._context.tracer.emit(events.Receive(move=self.move, slots=tuple(self._sources), total_slots=total_slots))

    def _check_wanted(self) -> None:
        membership = self._context.epochs.current
        if membership.move != self.move or membership.pace.is_paused:
            raise NotReady("the move is paused, or was abandoned")

    def _check_quorums(self, responded: Collection[str], failures: list[str]) -> None:
        if self._node_id not in responded or not all(each.is_quorum(responded) for each in self._source_sets):
            raise NotReady(f"too few nodes reported their contents: {'; '.join(failures)}")

    async def _take_floors(self) -> None:
        """Raise this node's floors to those of the source replicas, and note the nodes to ask for paths and parts.

        Those nodes include this one, because the rows that it wrote before now lack the floors.
        """
        slots_of = {
            node: frozenset(slot for slot, source in self._sources.items() if node in (self._node_id, *source.nodes))
            for node in self._context.topology.nodes
        }
        asked = {node: self._ask_floors(node, slots) for node, slots in slots_of.items() if slots}
        responses, failures = await outcomes(asked)
        self._check_quorums(responses, failures)
        floors: dict[int, Register] = {}
        for slot, floor in (each for response in responses.values() for each in response.floors):
            floors[slot] = raised_floor(floors.get(slot, UNPROMISED), floor)
        await self._context.store.registers.raise_floors(floors)
        self._slots_of = {node: slots_of[node] for node in responses}
        self._fenced_s = self._context.clock.monotonic_s()
        self._trace_fences({node: response.event for node, response in responses.items() if response.event})

    async def _ask_floors(self, node: str, slots: frozenset[int]) -> TracedFloors:
        either = cast("type[TracedFloors | Floors]", TracedFloors | Floors)
        response = await self._calls.ask(node, GetFloors(slots, wants_event=True), either)
        return TracedFloors(response) if isinstance(response, list) else response

    def _trace_fences(self, fences: Mapping[str, str]) -> None:
        """Emit a CountFences for each set of old replicas. `fences` has the id of each node's FenceMove event."""
        if self._context.epochs.current.move != self.move:
            return
        slots_of: dict[tuple[str, ...], list[int]] = {}
        for slot, source in self._sources.items():
            if counted := tuple(node for node in fences if node in source.nodes):
                slots_of.setdefault(counted, []).append(slot)
        for counted, slots in slots_of.items():
            event = events.CountFences(
                cause=tuple(fences[node] for node in counted),
                slots=tuple(slots),
                total_slots=len(self._context.topology.groups),
                move=self.move,
                counted=counted,
            )
            self._context.tracer.emit(event)

    async def _take_parts(self, slots: Collection[int]) -> None:
        here: set[tuple[int, str]] = set()
        for node, held in self._slots_of.items():
            wanted = held.intersection(slots)
            if wanted and node != self._node_id:
                for part in await self._calls.ask(node, ListParts(wanted), list[tuple[int, str]]):
                    if part not in here:
                        with suppress(NeverWritten):  # collected or evicted since, or unreadable there
                            await self._take_part(node, *part)
                            here.add(part)

    async def _take_part(self, node: str, slot: int, digest: str) -> None:
        self._check_wanted()
        parts = self._context.parts
        if await parts.missing(slot, [digest]):
            async with self._throttle.batch():
                chunks = await self._get_part(node, slot, digest)
                await parts.put(slot, digest, chunks)
            self._progress.size_bytes += sum(map(len, chunks))
            await self._throttle.spend(sum(map(len, chunks)))

    async def _get_part(self, node: str, slot: int, digest: str) -> list[bytes]:
        """Fetch a part from a node. Raises NeverWritten if the node has no intact copy.

        Skipping such a part is safe, because no head that needs the part is accepted without it.
        """
        try:
            return await self._context.peers.get_part(node, slot, digest, self._context.timing.part_s)
        except PeerError as error:
            if await self._calls.ask(node, CheckPart(slot, digest), bool):
                raise
            raise NeverWritten(str(error)) from error

    async def _take_paths(self, after: str) -> str | None:
        """Copy the next page of paths, and return the path after which to continue, or None at the end."""
        async with self._throttle.batch():
            pages, failures = await outcomes(
                {
                    node: self._calls.ask(node, ListPaths(slots, after), PathPage)
                    for node, slots in self._slots_of.items()
                }
            )
        self._check_quorums(pages, failures)
        until = min((end for _, end in pages.values() if end is not None), default=None)
        listed = {path for paths, _ in pages.values() for path in paths if until is None or path <= until}
        paths, fenced = sorted(listed - self._copied), {node: self._slots_of[node] for node in pages}
        failures = []
        for first in range(0, len(paths), self._advanced.read_concurrency):
            failures += await self._take_batch(paths[first : first + self._advanced.read_concurrency], fenced)
        if len(self._failed) + len(failures) > FAILED_MAX:
            raise NotReady(f"more than {FAILED_MAX} paths are not copied, such as {failures[0]}")
        self._failed |= listed - self._copied
        return until

    async def _take_failed(self) -> None:
        """Retry the paths that were skipped so as not to block the others. Raises NotReady if any fails again."""
        paths, failures = sorted(self._failed), []
        for first in range(0, len(paths), self._advanced.read_concurrency):
            failures += await self._take_batch(paths[first : first + self._advanced.read_concurrency], self._slots_of)
            self._failed -= self._copied
        if failures:
            raise NotReady(f"{len(failures)} paths are not copied, such as {failures[0]}")

    async def _take_batch(self, paths: Sequence[str], fenced: Mapping[str, Collection[int]]) -> list[str]:
        """Copy a batch of paths, and return an error message for each path that could not be copied."""
        self._check_wanted()
        async with self._throttle.batch():
            heads = await self._copier.copy(paths, fenced)
            self._check_wanted()
            rounds = {path: self._coordinator.receive(path) for path in paths if path not in heads}
            chosen, failures = await outcomes(rounds)
        heads |= chosen
        sizes = [sum(len(version.body or b"") for version in head.bodies) if head else 0 for head in heads.values()]
        self._copied.update(heads)
        self._progress.paths += len(heads)
        self._progress.size_bytes += sum(sizes)
        await self._throttle.spend(sum(max(size_bytes, PATH_BYTES_MIN) for size_bytes in sizes))
        return failures
