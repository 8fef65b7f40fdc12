"""Despite evictions and missed writes, each version of a path stays on enough disks or in the origin."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final, NamedTuple, cast

import msgspec
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.base.errors import ChecksumMismatch, NotReady, OriginCorrupted
from impl.base.model import NO_BALLOT, NULL_VERSION, UNPROMISED, Ballot, Head, PartRef, Register, ReplicaSet
from impl.node.interface import Source
from impl.node.replica.part_pinning import PartPinning
from impl.node.tests.rig import context_of, seen_by
from impl.protocol.acceptor import on_accept
from impl.protocol.change import adds_version, apply
from impl.protocol.messages import Accept
from impl.protocol.operations import Amend, Delete, Mark, Put, Write
from impl.protocol.tiering import may_evict, on_confirm

PATH: Final = "bucket/key"
GROUP: Final = ReplicaSet(("n1", "n2", "n3"), 2)
BODIES: Final = [tuple(PartRef(digest, len(digest)) for digest in body) for body in (["a"], ["a", "bb"], ["bb", "a"])]


def offsets(body: Iterable[PartRef]) -> dict[str, int]:
    """Return the byte offset of each part in a body, by digest."""
    found, offset = {}, 0
    for ref in body:
        found[ref.digest] = offset
        offset += ref.size_bytes
    return found


class Replica:
    """One replica: its register of the path, and its parts. It provides all dependencies of `PartPinning`."""

    def __init__(self, world: "World") -> None:
        self.register: Register = UNPROMISED
        self.here: set[str] = set()
        self._world = world
        itself = cast(Any, self)
        context = context_of(topology=seen_by("n1", GROUP), registers=self, parts=self)
        self._pinning = PartPinning(
            context, itself, itself, itself, at_origin=world.source, on_accepted=lambda path, head: None
        )

    async def read(self, path: str) -> Register:
        return self.register

    def hold(self, slot: int, digests: Collection[str]) -> None: ...

    def release(self, slot: int, digests: Collection[str]) -> None: ...

    async def missing(self, slot: int, digests: Collection[str]) -> list[str]:
        return [digest for digest in digests if digest not in self.here]

    async def have(self, slot: int, group: ReplicaSet, refs: Sequence[PartRef], source: Source | None) -> None:
        for ref in refs:
            if not any(ref.digest in replica.here for replica in self._world.up):
                if source is None:
                    raise ChecksumMismatch("nobody has it")
                await source(ref)
            self.here.add(ref.digest)

    async def accept(self, ballot: Ballot, head: Head) -> bool:
        try:
            async with self._pinning.held(PATH, head):
                step = on_accept(self.register, Accept(PATH, ballot, head, NO_BALLOT))
        except NotReady:
            return False
        self.register = step.register
        return True

    def evict(self) -> None:
        head = self.register.head
        if head is not None and may_evict(self.register):
            self.here -= offsets(head.parts).keys() - {ref.digest for each in head.older for ref in each.parts}


class World:
    """A model of three replicas and an origin that holds one body. `up` lists the reachable replicas."""

    def __init__(self) -> None:
        self.replicas = [Replica(self) for _ in GROUP.nodes]
        self.up = self.replicas
        self.chosen: Head | None = None
        self.origin: tuple[PartRef, ...] = ()
        self._round = 0

    def source(self, path: str, head: Head) -> Source | None:
        async def fetch(ref: PartRef) -> bytes:
            offset = offsets(head.parts).get(ref.digest)
            if offset is None or offsets(self.origin).get(ref.digest) != offset:
                raise OriginCorrupted("the origin has other bytes there")
            return b""

        return fetch if head.parts else None

    @property
    def found(self) -> Head | None:
        return max((replica.register for replica in self.up), key=lambda register: register.accepted).head

    async def write(self, change: Write, evicting: Collection[int]) -> None:
        """Write as `Node` does. Before each proposal, the replicas in `evicting` evict all the parts that they may."""
        found = self.found
        self._store(change.parts if isinstance(change, Put) else ())
        if adds_version(change) and found is not None and found.version == NULL_VERSION and found.parts:
            self._store(found.parts)
            await self._run(Put(parts=found.parts), evicting)
        await self._run(change, evicting)

    def _store(self, body: Sequence[PartRef]) -> None:
        for replica in self.up:
            replica.here |= offsets(body).keys()

    async def _run(self, change: Write, evicting: Collection[int]) -> None:
        for number in evicting:
            self.replicas[number].evict()
        change = msgspec.structs.replace(change, write_id=f"w{self._round}")
        # at the first attempt, a replica may be asked before the only one that can fetch a part
        assert await self._attempt(change) or await self._attempt(change), "refused for parts that can be had"

    async def _attempt(self, change: Write) -> bool:
        self._round += 1
        head = apply(change, self.found).head
        if head is None:
            return True
        accepted = [await replica.accept(Ballot(self._round, "n1"), head) for replica in self.up]
        if sum(accepted) < GROUP.write_quorum:
            return False
        self.chosen = head
        return True

    def ship(self, telling: Collection[int]) -> None:
        """Ship the chosen body to the origin, and record it as finalized on the replicas in `telling`."""
        if self.chosen is None:
            return
        self.origin = self.chosen.parts
        for number in telling:
            replica = self.replicas[number]
            confirmed = on_confirm(replica.register, PATH, self.chosen.generation, "learned", "", True)
            replica.register = confirmed.register

    def check(self) -> None:
        if self.chosen is None:
            return
        for version in self.chosen.versions:
            at_origin = offsets(self.origin) if version.id == self.chosen.version else {}
            for digest, offset in offsets(version.parts).items():
                copies = sum(digest in replica.here for replica in self.replicas)
                is_safe = copies >= GROUP.write_quorum or at_origin.get(digest) == offset
                assert is_safe, f"{digest} of version {version.id} is on {copies} disks, and not in the origin"


class PlannedWrite(NamedTuple):
    """A write in a generated scenario, with replicas given by index.

    The replicas in `evicting` evict first, and the replica `down` misses the write. Unless `learning` is None, the
    write is then shipped, and the replicas in `learning` are notified.
    """

    change: Write
    evicting: Collection[int] = ()
    learning: Collection[int] | None = None
    down: int | None = None


ALL: Final = (0, 1, 2)
SOME: Final = st.sampled_from([ALL, (), (0, 1), (1, 2), (0, 2)])
PUTS: Final = st.builds(Put, parts=st.sampled_from(BODIES), versioned=st.booleans())
MARKS: Final = st.builds(Mark, versioned=st.booleans())
OTHERS: Final = st.builds(Amend, version=st.integers(0, 3)) | st.builds(Delete, version=st.integers(0, 3))
STEPS: Final = st.builds(PlannedWrite, PUTS | MARKS | OTHERS, SOME, st.none() | SOME, st.none() | st.sampled_from(ALL))

SHORT, LONG, TURNED = (Put(parts=body) for body in BODIES)
SAME_AGAIN: Final = Put(parts=SHORT.parts, versioned=True)


@settings(max_examples=150, deadline=None)
@given(st.lists(STEPS, min_size=2, max_size=8))
@example([PlannedWrite(SHORT, learning=ALL), PlannedWrite(Mark(versioned=True), ALL)])
@example(
    [
        PlannedWrite(SHORT, learning=ALL),
        PlannedWrite(SAME_AGAIN, ALL, ALL),
        PlannedWrite(Mark(versioned=True), ALL, ALL),
    ]
)
@example([PlannedWrite(LONG, learning=ALL), PlannedWrite(TURNED, ALL)])
@example([PlannedWrite(TURNED), PlannedWrite(SHORT, learning=ALL, down=0), PlannedWrite(TURNED, ALL, down=1)])
def test_no_version_is_lost_despite_evictions_and_replicas_that_miss_writes(steps: list[PlannedWrite]) -> None:
    async def run() -> None:
        world = World()
        for step in steps:
            world.up = [replica for number, replica in enumerate(world.replicas) if number != step.down]
            await world.write(step.change, step.evicting)
            world.check()
            if step.learning is not None:
                world.ship(step.learning)
                world.check()

    asyncio.run(run())
