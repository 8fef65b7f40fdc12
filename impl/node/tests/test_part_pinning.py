"""A replica accepts a head only with the parts that it refers to, and these are not collected meanwhile."""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import cast
from unittest.mock import Mock, patch

import msgspec
import pytest

from impl.base.environment import RealClock, RealDisk
from impl.base.errors import ChecksumMismatch, DiskFull
from impl.base.model import NO_BALLOT, Ballot, Head, PartRef, Register, ReplicaSet, Version
from impl.node.interface import Source
from impl.node.parts.uploads import Uploads
from impl.node.replica.part_pinning import PartPinning
from impl.node.replica.replica import Replica
from impl.node.tests.rig import context_of
from impl.protocol.change import apply
from impl.protocol.messages import Accept, Failure, Reply, State
from impl.protocol.operations import Amend, Mark
from impl.protocol.tiering import on_confirm, on_invalidate
from impl.storage.layout import DiskLayout
from impl.storage.parts import PartStore, sha256
from impl.storage.slot_files import SlotFiles
from impl.storage.store import Store
from impl.storage.tests.rig import Remembering, disk_stalled, head, opened
from impl.tests.waiting import until

pytestmark = pytest.mark.gate

PATH = "a/large"
SLOT = 3
GROUP = ReplicaSet(("n1", "n2"), 2)
BODIES = {sha256([body]): body for body in (b"one", b"two", b"three")}
ONE, TWO, THREE = (PartRef(digest, len(body)) for digest, body in BODIES.items())


class Others:
    """A double of the replicas from which missing parts are fetched. Fetches raise `error` if it is set."""

    def __init__(self, parts: PartStore) -> None:
        self.fetched: list[str] = []
        self.error: ChecksumMismatch | DiskFull | None = None
        self._parts = parts

    async def have(self, slot: int, group: ReplicaSet, refs: Sequence[PartRef], source: Source | None = None) -> None:
        for ref in refs:
            if self.error is not None:
                raise self.error
            self.fetched.append(ref.digest)
            await self._parts.put(slot, ref.digest, [BODIES[ref.digest]])


@dataclass
class Node:
    store: Store
    parts: PartStore
    others: Others
    replica: Replica

    async def accept(self, round: int, *refs: PartRef, older: Sequence[PartRef] = ()) -> Reply:
        """Ask to accept a head that refers to these parts, and to `older` in an earlier version."""
        named = msgspec.structs.replace(head(round, None), parts=refs)
        if older:
            before = Version(1, False, "e", 1, "", 0, None, tuple(older), ())
            named = msgspec.structs.replace(named, version=round, older=(before,))
        return await self.accept_head(round, named)

    async def accept_head(self, round: int, named: Head | None) -> Reply:
        response: asyncio.Future[Reply] = asyncio.get_running_loop().create_future()
        self.replica.handle(Accept(PATH, Ballot(round, "n2"), named, NO_BALLOT), response.set_result)
        return await response

    async def here(self) -> set[str]:
        return {digest for _, digest in await self.parts.names([SLOT])}

    async def collect(self, ref: PartRef) -> bool:
        """Delete a part as the garbage collector does once it was unused for long enough."""
        self.parts.uses.seen([], [(SLOT, ref.digest)], 0.0)
        return await self.parts.discard(SLOT, ref.digest)

    async def evict(self, ref: PartRef) -> bool:
        """Delete a part as the evictor does once the origin has the first generation."""
        self.parts.uses.seen([], [(SLOT, ref.digest)], 0.0)
        await self.store.registers.apply(PATH, SLOT, partial(on_confirm, path=PATH, generation=1, by="probe", cause=""))
        return await self.parts.discard(SLOT, ref.digest)


@asynccontextmanager
async def node(directory: Path) -> AsyncIterator[Node]:
    async with opened(directory) as store:
        parts = PartStore(SlotFiles(DiskLayout(directory), RealDisk()))
        others = Others(parts)

        topology = Mock(locate=lambda path: (SLOT, GROUP), groups=[GROUP] * (SLOT + 1), is_foreign=lambda path: False)
        context = context_of(topology=topology, store=store, parts=parts, tracer=Remembering())
        pinning = PartPinning(
            context, cast(Uploads, others), Mock(), Mock(), at_origin=lambda path, head: None, on_accepted=Mock()
        )
        replica = Replica(context, pinning, Mock())
        yield Node(store, parts, others, replica)
        await replica.close()
        await parts.close()


@pytest.mark.deep
def test_a_head_with_unavailable_parts_is_refused_and_the_previous_head_stays(tmp_path: Path) -> None:
    async def run() -> None:
        async with node(tmp_path) as one:
            assert isinstance(await one.accept(1, ONE), State)
            assert one.others.fetched == [ONE.digest]
            one.others.error = ChecksumMismatch("nobody has it")
            refused = await one.accept(2, TWO)
            assert isinstance(refused, Failure) and TWO.digest[:8] not in await one.here()
            assert "nobody has it" in refused.detail
            one.others.error = DiskFull("no space")
            assert (await one.accept(3, THREE)) == Failure("disk_full", "no space")
            found = await one.store.registers.read(PATH)
            assert (found.accepted, cast(Head, found.head).parts) == (Ballot(1, "n2"), (ONE,))

    asyncio.run(run())


def test_parts_of_older_versions_are_needed_too(tmp_path: Path) -> None:
    async def run() -> None:
        async with node(tmp_path) as one:
            assert isinstance(await one.accept(2, TWO, older=[ONE]), State)
            assert await one.here() == {ONE.digest, TWO.digest}

    asyncio.run(run())


def test_a_locally_lost_part_does_not_block_a_later_head_with_the_same_body(tmp_path: Path) -> None:
    async def run() -> None:
        async with node(tmp_path) as one:
            await one.accept(1, ONE)
            (DiskLayout(tmp_path).parts(SLOT) / ONE.digest).unlink()
            one.others.error = ChecksumMismatch("nobody has it")
            assert isinstance(await one.accept(2, ONE), State)

    asyncio.run(run())


@pytest.mark.deep
def test_a_part_that_was_evicted_is_fetched_for_a_new_version_but_not_for_new_attributes(tmp_path: Path) -> None:
    async def run() -> None:
        async with node(tmp_path) as one:
            await one.accept(1, ONE)
            assert await one.evict(ONE)
            one.others.fetched.clear()
            found = cast(Head, (await one.store.registers.read(PATH)).head)
            amended = apply(Amend("tags", attributes=(("tag", "new"),)), found).head
            assert isinstance(await one.accept_head(2, amended), State) and one.others.fetched == []
            marked = apply(Mark("marker", versioned=True), amended).head
            one.others.error = ChecksumMismatch("nobody has it")
            assert isinstance(await one.accept_head(3, marked), Failure)
            one.others.error = None
            assert isinstance(await one.accept_head(4, marked), State) and one.others.fetched == [ONE.digest]

    asyncio.run(run())


@pytest.mark.deep
def test_an_evicted_part_is_fetched_even_if_the_origin_was_invalidated_since(tmp_path: Path) -> None:
    async def run() -> None:
        async with node(tmp_path) as one:
            await one.accept(1, ONE)
            assert await one.evict(ONE)
            await one.store.registers.apply(PATH, SLOT, partial(on_invalidate, path=PATH, generation=1, cause=""))
            assert isinstance(await one.accept(2, TWO, older=[ONE]), State)
            assert await one.here() == {ONE.digest, TWO.digest}

    asyncio.run(run())


@pytest.mark.deep
def test_a_part_that_is_evicted_while_a_head_is_on_its_way_is_noticed(tmp_path: Path) -> None:
    async def run() -> None:
        async with node(tmp_path) as one:
            await one.accept(1, ONE)
            read = one.store.registers.read

            async def read_then_evict(path: str) -> Register:
                register = await read(path)
                await one.evict(ONE)
                return register

            with patch.object(one.store.registers, "read", read_then_evict):
                assert isinstance(await one.accept(2, TWO, older=[ONE]), State)
            assert await one.here() == {ONE.digest, TWO.digest}

    asyncio.run(run())


def test_a_part_is_pinned_during_an_accept_until_its_head_is_durable(tmp_path: Path) -> None:
    async def run() -> None:
        async with node(tmp_path) as one:
            await one.parts.put(SLOT, ONE.digest, [BODIES[ONE.digest]])
            with disk_stalled(tmp_path):
                accepting = asyncio.create_task(one.accept(1, ONE))
                await until(lambda: one.store.registers.queued[0])
                assert not await one.collect(ONE)
            await accepting
            assert await one.here() == {ONE.digest}
            # from now on, the collector must notice that a head refers to it
            assert await one.collect(ONE)

    asyncio.run(run())


def test_a_part_that_is_on_its_way_is_waited_for_and_not_fetched(tmp_path: Path) -> None:
    async def run() -> None:
        async with node(tmp_path) as one:

            async def arrive(*_: object) -> None:
                await one.parts.put(SLOT, ONE.digest, [BODIES[ONE.digest]])

            with patch.object(RealClock, "sleep", arrive):
                assert isinstance(await one.accept(1, ONE), State)
            assert one.others.fetched == []

    asyncio.run(run())
