"""A receiver copies the slots that move to it. Spec: Fence, Raise and Receive of spec/tla/Membership.tla.

It asks a quorum of each slot's source, whose nodes answer only once they are in the move's epoch for good. So whatever
was or will be decided in an earlier epoch is on one of their disks. From them it takes

1. the floors, so that what was forgotten stays so, and generations go on;
2. all parts, named by a head or not: an upload may be in progress;
3. each path, by a full round of its register. Copying the head would not do: a proposal of an earlier epoch may still
   be on its way, and only a higher ballot on a quorum of the target supersedes it.

Nothing of this is recorded. After an error it goes on where it was; after a restart it begins again, and keeps parts.
"""

import asyncio
from collections.abc import Collection
from contextlib import suppress
from typing import Final

from impl.errors import NeverWritten, NotReady, PeerError
from impl.model import VIRGIN, Register
from impl.node.life.wiring import Common
from impl.node.moving.calls import Calls, CheckPart, Floors, GetFloors, ListParts, ListPaths, Paths, Progress, outcomes
from impl.node.moving.throttle import Throttle
from impl.node.request.coordinator import Coordinator
from impl.protocol import events
from impl.protocol.membership import receivers
from impl.protocol.read_leases import GRANT_MS
from impl.storage.floors import raised_floor

PATHS_AT_ONCE_MAX: Final = 32
SLOTS_AT_ONCE: Final = 16
PATH_BYTES_MIN: Final = 16 * 1024
"""What a path counts against the rate at least: a round costs more than its bytes."""


class Transfer:
    """This node's share of the current move."""

    def __init__(
        self, common: Common, coordinator: Coordinator, calls: Calls, throttle: Throttle, progress: Progress
    ) -> None:
        self._common = common
        self._node_id = common.topology.node_id
        self._coordinator = coordinator
        self._calls = calls
        self._throttle = throttle
        self._progress = progress
        membership = common.record.epochs.current
        self.move = membership.move
        self._sources = {
            slot: group.source for slot, group in enumerate(membership.groups) if self._node_id in receivers(group)
        }
        self._slots_of: dict[str, tuple[int, ...]] = {}
        self._fenced_s = 0.0
        self._without_parts = list(self._sources)
        self._after: str | None = ""
        self._copied: set[str] = set()
        self._limit = asyncio.Semaphore(PATHS_AT_ONCE_MAX)

    async def run(self) -> None:
        """Copy what is left. Raises AmberioError, also if the move is paused or over."""
        if not self._sources:
            return
        await self._take_floors()
        while self._without_parts:
            await self._take_parts(self._without_parts[:SLOTS_AT_ONCE])
            del self._without_parts[:SLOTS_AT_ONCE]
        while self._after is not None:
            self._after = await self._take_paths(self._after)
            self._copied.clear()
        # a read lease of a path without a row was recalled by no round, and the target knows nothing of it
        clock = self._common.clock
        await clock.sleep(max(0.0, self._fenced_s + GRANT_MS / 1000 - clock.monotonic_s()))
        self._check_wanted()
        total_slots = len(self._common.topology.groups)
        self._common.tracer.emit(events.Receive(move=self.move, slots=tuple(self._sources), total_slots=total_slots))

    def _check_wanted(self) -> None:
        membership = self._common.record.epochs.current
        if membership.move != self.move or membership.pace.is_paused:
            raise NotReady("the move is paused, or was abandoned")

    def _check_quorums(self, answered: Collection[str], failures: list[str]) -> None:
        if self._node_id not in answered or not all(each.is_quorum(answered) for each in set(self._sources.values())):
            raise NotReady(f"too few nodes say what they hold: {'; '.join(failures)}")

    async def _take_floors(self) -> None:
        """Also finds out whom to ask. That includes this node, whose rows from before now lack the floors."""
        slots_of = {
            node: tuple(slot for slot, source in self._sources.items() if node in (self._node_id, *source.nodes))
            for node in self._common.topology.nodes
        }
        asked = {node: self._calls.ask(node, GetFloors(slots), Floors) for node, slots in slots_of.items() if slots}
        answers, failures = await outcomes(asked)
        self._check_quorums(answers, failures)
        floors: dict[int, Register] = {}
        for slot, floor in (each for answer in answers.values() for each in answer):
            floors[slot] = raised_floor(floors.get(slot, VIRGIN), floor)
        await self._common.store.raise_floors(floors)
        self._slots_of = {node: slots_of[node] for node in answers}
        self._fenced_s = self._common.clock.monotonic_s()

    async def _take_parts(self, slots: Collection[int]) -> None:
        here: set[tuple[int, str]] = set()
        for node, held in self._slots_of.items():
            wanted = tuple(slot for slot in held if slot in slots)
            if wanted and node != self._node_id:
                for part in await self._calls.ask(node, ListParts(wanted), list[tuple[int, str]]):
                    if part not in here:
                        with suppress(NeverWritten):  # collected or evicted since, or unreadable there
                            await self._take_part(node, *part)
                            here.add(part)

    async def _take_part(self, node: str, slot: int, digest: str) -> None:
        self._check_wanted()
        parts = self._common.parts
        if await parts.missing(slot, [digest]):
            chunks = await self._get_part(node, slot, digest)
            await parts.put(slot, digest, chunks)
            self._progress.size_bytes += sum(map(len, chunks))
            await self._throttle.spend(sum(map(len, chunks)))

    async def _get_part(self, node: str, slot: int, digest: str) -> list[bytes]:
        """Raises NeverWritten if the node has no good copy. No head that needs the part is accepted without it."""
        try:
            return await self._common.peers.get_part(node, slot, digest, self._common.timing.part_s)
        except PeerError as error:
            if await self._calls.ask(node, CheckPart(slot, digest), bool):
                raise
            raise NeverWritten(str(error)) from error

    async def _take_paths(self, after: str) -> str | None:
        """Copy the next paths, as far as all pages go; returns where that is, None at the end."""
        asked = {node: self._calls.ask(node, ListPaths(slots, after), Paths) for node, slots in self._slots_of.items()}
        pages, failures = await outcomes(asked)
        self._check_quorums(pages, failures)
        until = min((end for _, end in pages.values() if end is not None), default=None)
        paths = {path for listed, _ in pages.values() for path in listed if until is None or path <= until}
        _, failures = await outcomes({path: self._take_path(path) for path in sorted(paths - self._copied)})
        if failures:
            raise NotReady(f"{len(failures)} paths are not copied, such as {failures[0]}")
        return until

    async def _take_path(self, path: str) -> None:
        async with self._limit:
            self._check_wanted()
            head = await self._coordinator.receive(path)
            size_bytes = sum(len(version.body or b"") for version in head.versions) if head else 0
            self._copied.add(path)
            self._progress.paths += 1
            self._progress.size_bytes += size_bytes
            await self._throttle.spend(max(size_bytes, PATH_BYTES_MIN))
