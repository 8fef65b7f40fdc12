"""Neither a slow client nor a hanging replica can hold the memory that other transfers need."""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from unittest.mock import AsyncMock, Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.budget import Budget, Loan
from impl.base.errors import Overloaded
from impl.base.model import PART_BYTES, Head, PartRef, ReplicaSet, Stored
from impl.base.requester import CLIENT, Client
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.node.limits import MemoryLimits, Timing
from impl.node.parts.uploads import LentPart, Uploads
from impl.node.tests.rig import context_of, seen_by
from impl.tests.waiting import run_in_idle_time

pytestmark = pytest.mark.gate

GROUP = ReplicaSet(("n1", "n2", "n3"), 2)
CHUNK_BYTES = 32 * 1024
WAIT_S = 20.0
"""A timeout above the duration of any test here, so that an endless wait fails the test."""


class Replicas:
    """The disks of all nodes: n1's own and those behind its links. Those in `hung` never answer."""

    verified = ()

    def __init__(self, hung: Sequence[str] = ()) -> None:
        self.kept: dict[str, bytes] = {}
        self.hung = hung
        self.hanging_bytes = 0
        self.reads = 0

    async def put(self, slot: int, digest: str, chunks: Sequence[bytes], *, verified: bool = False) -> bool:
        self.kept[digest] = b"".join(chunks)
        assert hashlib.sha256(self.kept[digest]).hexdigest() == digest
        return False

    async def get(self, slot: int, digest: str) -> bytes:
        self.reads += 1
        return self.kept[digest]

    async def put_part(self, node: str, slot: int, digest: str, chunks: Sequence[bytes], timeout_s: float) -> None:
        if node in self.hung:
            self.hanging_bytes += sum(map(len, chunks))
            await asyncio.get_running_loop().create_future()

    async def get_part(self, node: str, slot: int, digest: str, timeout_s: float) -> list[bytes]:
        if node in self.hung:
            await asyncio.get_running_loop().create_future()
        return [self.kept[digest]]


class Body:
    """A request body that arrives in chunks. If `stalls` is true, it hangs after the last chunk instead of ending."""

    def __init__(self, chunks: Sequence[bytes], stalls: bool = False) -> None:
        self.size_bytes: int | None = None
        self._left = list(chunks)
        self._stalls = stalls

    async def read(self) -> bytes:
        await asyncio.sleep(0)
        if self._left:
            return self._left.pop(0)
        if self._stalls:
            await asyncio.get_running_loop().create_future()
        return b""


def uploads(
    replicas: Replicas, memory: MemoryLimits, node: str = "n1", advanced: AdvancedSettings = ADVANCED_DEFAULTS
) -> Uploads:
    return Uploads(
        context_of(
            advanced, topology=seen_by(node, GROUP), parts=replicas, peers=replicas, timing=Timing(request_s=WAIT_S)
        ),
        Mock(),
        object_bytes_max=1 << 40,
        memory=memory,
    )


def run(scenario: Callable[[], Awaitable[None]]) -> None:
    async def bounded() -> None:
        async with asyncio.timeout(3 * WAIT_S):
            await scenario()

    run_in_idle_time(bounded())


def head_of(stored: Stored) -> Head:
    return Head(1, False, stored.etag, stored.size_bytes, "text/plain", 0, None, stored.parts, ())


async def content(pieces: AsyncIterator[bytes | memoryview]) -> bytes:
    return b"".join([bytes(piece) async for piece in pieces])


@pytest.mark.deep
def test_uploads_that_stop_in_the_middle_keep_no_other_one_waiting() -> None:
    async def scenario() -> None:
        replicas = Replicas()
        here = uploads(replicas, MemoryLimits(uploads_bytes_max=2 * 1024 * 1024))
        begun = [bytes([number]) * CHUNK_BYTES for number in range(5)]
        dawdling = [asyncio.ensure_future(here.store(Body(begun, stalls=True), 0, GROUP)) for _ in range(15)]
        await asyncio.sleep(0.01)
        body = [b"x" * CHUNK_BYTES] * 100
        stored = await here.store(Body(body), 0, GROUP)
        assert await content(here.read(0, GROUP, head_of(stored), 0, stored.size_bytes)) == b"".join(body)
        assert not any(upload.done() for upload in dawdling)
        for upload in dawdling:
            upload.cancel()
        await asyncio.wait(dawdling)
        assert here._write_budget.held_bytes == 0

    run(scenario)


def test_stalled_downloads_do_not_block_other_downloads_and_can_resume() -> None:
    async def scenario() -> None:
        replicas = Replicas()
        here = uploads(replicas, MemoryLimits(downloads_bytes_max=3 * 1024 * 1024))
        body = [bytes([number]) * CHUNK_BYTES for number in range(32)]
        stored = await here.store(Body(body), 0, GROUP)
        slow = [here.read(0, GROUP, head_of(stored), 0, stored.size_bytes) for _ in range(10)]
        begun = [bytes(await anext(pieces)) for pieces in slow]
        assert await content(here.read(0, GROUP, head_of(stored), 0, stored.size_bytes)) == b"".join(body)
        assert {first + await content(rest) for first, rest in zip(begun, slow, strict=True)} == {b"".join(body)}
        assert here.read_budget.held_bytes == 0

    run(scenario)


@settings(max_examples=50, deadline=None)
@given(sizes=st.lists(st.integers(1, 250), min_size=1, max_size=12), cuts=st.lists(st.booleans(), min_size=13))
def test_part_boundaries_affect_neither_the_bytes_nor_the_etag_of_a_body(sizes: list[int], cuts: list[bool]) -> None:
    chunks = [bytes([number]) * size for number, size in enumerate(sizes)]
    replicas = Replicas()
    here = uploads(replicas, MemoryLimits(), advanced=AdvancedSettings(part_bytes=100, piece_bytes=60))

    class Recalled(Body):
        """A body whose memory is recalled before some reads, as if other requests needed it."""

        async def read(self) -> bytes:
            if cuts[len(self._left)]:
                for loan in tuple(here._write_budget._loans):
                    loan.recall()
            return await super().read()

    async def scenario() -> None:
        stored = await here.store(Recalled(chunks), 0, GROUP, 50)
        uncut = await here.store(Body([b"".join(chunks)]), 0, GROUP, 50)
        assert (stored.etag, stored.size_bytes, stored.body) == (uncut.etag, uncut.size_bytes, uncut.body)
        if stored.body is None:
            assert b"".join(replicas.kept[ref.digest] for ref in stored.parts) == b"".join(chunks)

    run(scenario)


@pytest.mark.parametrize("hung", ["n1", "n2", "n3"])
@pytest.mark.parametrize("part_bytes", [3 * CHUNK_BYTES, PART_BYTES])
def test_a_replica_that_hangs_keeps_no_upload_waiting_and_little_memory(hung: str, part_bytes: int) -> None:
    async def scenario() -> None:
        replicas = Replicas((hung,))
        here = uploads(replicas, MemoryLimits(uploads_bytes_max=2 * PART_BYTES), "n0")
        for number in range(2 * ADVANCED_DEFAULTS.replica_lag_bytes_max // PART_BYTES + 1):
            await here.store(Body([bytes([number]) * part_bytes]), 0, GROUP)
        assert replicas.hanging_bytes <= ADVANCED_DEFAULTS.replica_lag_bytes_max

    run(scenario)


@pytest.mark.deep
def test_a_part_is_read_from_another_replica_if_one_hangs() -> None:
    async def scenario() -> None:
        replicas = Replicas(("n1",))
        digest = hashlib.sha256(b"part").hexdigest()
        replicas.kept[digest] = b"part"
        head = Head(1, False, "e", 4, "text/plain", 0, None, (PartRef(digest, 4),), ())
        assert await content(uploads(replicas, MemoryLimits(), "n0").read(0, GROUP, head, 0, 4)) == b"part"

    run(scenario)


# -- who is served first


@pytest.mark.parametrize("other", [Client("b", "l"), Client("a", "l"), Client("b", "k")])
def test_memory_that_comes_free_goes_to_the_client_that_has_less(other: Client) -> None:
    async def scenario() -> None:
        budget = Budget(10, "tests")
        served: list[tuple[Client, Loan]] = []

        async def take(client: Client) -> None:
            CLIENT.set(client)
            loan = budget.loan(lambda: False)
            await loan.take(5, WAIT_S)
            served.append((client, loan))

        taking = [asyncio.create_task(take(client)) for client in (*[Client("a", "k")] * 6, other)]
        await asyncio.sleep(0)
        served[0][1].give_back()
        await asyncio.sleep(0.001)
        assert [client for client, _ in served] == [Client("a", "k"), Client("a", "k"), other]
        for task in taking:
            task.cancel()

    run(scenario)


def test_a_wait_for_memory_times_out_with_slow_down_and_reserves_nothing() -> None:
    async def scenario() -> None:
        budget = Budget(10, "tests")
        holder, other = budget.loan(lambda: False), budget.loan(lambda: False)
        await holder.take(10, WAIT_S)
        with pytest.raises(Overloaded, match="slow down"):
            await other.take(1, 0.01)
        holder.give_back()
        assert budget.held_bytes == 0 and other.take_now(10)

    run(scenario)


def test_a_read_ahead_that_fails_releases_its_memory() -> None:
    async def main() -> None:
        budget = Budget(10, "bytes")
        LentPart(budget, range(5), AsyncMock(side_effect=Overloaded("the replica is busy"))).read_ahead()
        earlier = LentPart(budget, range(10), AsyncMock(return_value=bytes(10)))
        assert await earlier.piece(0, 10, wait_s=1) == bytes(10)

    asyncio.run(main())
