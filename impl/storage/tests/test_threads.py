"""The thread of a disk, on both event loops."""

import asyncio
import gc
import threading
import weakref
from collections.abc import Callable, Iterator

import pytest
import uvloop

from impl.base.threads import Threads


@pytest.fixture(params=[asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def loop(request: pytest.FixtureRequest) -> Iterator[asyncio.AbstractEventLoop]:
    made = request.param()
    yield made
    made.close()


def test_calls_run_in_order_unless_they_were_cancelled_while_they_waited(loop: asyncio.AbstractEventLoop) -> None:
    thread, may_begin, ran = Threads("disk"), threading.Event(), list[int]()

    async def main() -> None:
        first = loop.run_in_executor(thread, may_begin.wait)
        later = [loop.run_in_executor(thread, ran.append, number) for number in range(4)]
        later[1].cancel()
        may_begin.set()
        thread.shutdown()
        assert ran == [0, 2, 3] and await first is True
        with pytest.raises(RuntimeError, match="shut down"):
            await loop.run_in_executor(thread, ran.clear)

    loop.run_until_complete(main())


def test_what_a_failed_call_held_is_freed_without_the_garbage_collector(loop: asyncio.AbstractEventLoop) -> None:
    """An open cursor would keep its connection at an old snapshot."""
    thread, held = Threads("disk"), list[Callable[[], object]]()

    def fail() -> None:
        cursor = set[int]()
        held.append(weakref.ref(cursor))
        raise KeyError

    async def main() -> None:
        failed = loop.run_in_executor(thread, fail)
        await loop.run_in_executor(thread, int)
        assert isinstance(failed.exception(), KeyError)
        del failed
        assert held[0]() is None

    gc.disable()
    try:
        loop.run_until_complete(main())
    finally:
        gc.enable()


def test_the_thread_of_an_abandoned_disk_ends(loop: asyncio.AbstractEventLoop) -> None:
    async def main() -> threading.Thread:
        thread = Threads("disk")
        await loop.run_in_executor(thread, id, thread)
        return await loop.run_in_executor(thread, lambda _: threading.current_thread(), thread)

    running = loop.run_until_complete(main())
    running.join(60)
    assert not running.is_alive()
