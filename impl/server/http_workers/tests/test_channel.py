"""Calls arrive whole however their bytes are cut, streams go no faster than they are read, and nothing is left over."""

import asyncio
from collections.abc import Iterable, Iterator
from itertools import cycle

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.errors import BodyCutShort, InternalError, MethodNotAllowed
from impl.server.http_workers.channel import BUFFER_BYTES, HEADER, WINDOW, Call, Channel, NodeNeeded, Piece, Serve

SIZES = st.sampled_from([1, 2, HEADER.size, 1000, BUFFER_BYTES - HEADER.size, BUFFER_BYTES, 3 * BUFFER_BYTES])


class Pipe(asyncio.Transport):
    """A transport that delivers bytes to the second of two channels, in pieces whose sizes come from `cuts`."""

    def __init__(self, ends: tuple[Channel, Channel], cuts: Iterator[int]) -> None:
        super().__init__()
        self._ends, self._cuts = ends, cuts

    def is_closing(self) -> bool:
        return False

    def writelines(self, pieces: Iterable[Piece]) -> None:  # type: ignore[override]
        left, to = memoryview(b"".join(pieces)), self._ends[1]
        while left:
            buffer = to.get_buffer(-1)
            size_bytes = min(len(buffer), len(left), next(self._cuts))
            buffer[:size_bytes], left = left[:size_bytes], left[size_bytes:]
            to.buffer_updated(size_bytes)

    def abort(self) -> None:
        for end in self._ends:
            end.connection_lost(None)


def connected(serve: Serve, cuts: Iterable[int] = (2**20,)) -> tuple[Channel, Channel]:
    caller, callee = (Channel(serve, first_number=number, on_lost=lambda: None) for number in (0, 1))
    caller.connection_made(Pipe((caller, callee), cycle(cuts)))
    callee.connection_made(Pipe((callee, caller), cycle(cuts)))
    return caller, callee


async def settle() -> None:
    for _ in range(20):
        await asyncio.sleep(0)


@settings(max_examples=25)
@given(st.lists(st.lists(SIZES, max_size=4), min_size=1, max_size=4), st.lists(SIZES, max_size=4))
def test_concurrent_streams_arrive_whole_and_in_order(streams: list[list[int]], cuts: list[int]) -> None:
    async def echo(call: Call, message: Piece) -> Piece:
        while piece := await call.read():
            await call.write(piece)
        return message

    async def exchange(channel: Channel, number: int, sizes: list[int]) -> None:
        pieces = [(bytes([number, place, 7]) * size)[:size] for place, size in enumerate(sizes)]
        call = channel.begin(b"call %d" % number)
        for piece in pieces:
            await call.write(piece)
            assert await call.read() == piece
        await call.write(b"")
        assert await call.result() == b"call %d" % number

    async def run() -> None:
        ends = connected(echo, (*cuts, 5000))
        await asyncio.gather(*(exchange(ends[number % 2], number, sizes) for number, sizes in enumerate(streams)))
        assert not any(end.calls for end in ends)

    asyncio.run(run())


@pytest.mark.parametrize("ending", ["close", "lose"])
def test_a_writer_waits_for_its_reader_and_fails_when_that_is_gone(ending: str) -> None:
    written, failures = [], []

    async def flood(call: Call, message: Piece) -> Piece:
        try:
            while True:
                await call.write(b"piece")
                written.append(True)
        except BodyCutShort as error:
            failures.append(error)
            raise

    async def run() -> None:
        caller, callee = connected(flood)
        await (call := caller.begin(b"")).read()
        await settle()
        assert (len(written), failures) == (WINDOW, [])
        (call if ending == "close" else caller).close()
        await settle()
        assert (len(written), len(failures), caller.calls, callee.calls) == (WINDOW, 1, {}, {})

    asyncio.run(run())


@pytest.mark.parametrize(
    ("raised", "seen"),
    [(MethodNotAllowed("no", ("GET",)), MethodNotAllowed), (NodeNeeded(), NodeNeeded), (KeyError(), InternalError)],
)
def test_the_caller_gets_the_error_of_the_callee(raised: BaseException, seen: type[BaseException]) -> None:
    async def fail(call: Call, message: Piece) -> Piece:
        raise raised

    async def run() -> None:
        with pytest.raises(seen) as caught:
            await connected(fail)[0].begin(b"").result()
        assert vars(caught.value) == vars(raised)

    asyncio.run(run())
