"""Simulated threads: a result arrives some time after its work was done, and meanwhile others may see the effect."""

import asyncio
from concurrent.futures import ThreadPoolExecutor

from hypothesis import given
from hypothesis import strategies as st

from tracegen.backends.sim.loop import SimLoop

seconds = st.floats(0, 1)


@given(st.lists(st.tuples(seconds, seconds), min_size=1, max_size=8))
def test_a_thread_works_in_order_and_its_results_arrive_in_order_but_perhaps_later(
    takes: list[tuple[float, float]],
) -> None:
    """Each pair in `takes` is the duration of one piece of work and the delay of its result, in seconds."""
    loop = SimLoop()
    work_s, late_s = (iter(each) for each in zip(*takes, strict=True))
    loop.latency, loop.lateness = lambda _: next(work_s), lambda _: next(late_s)
    worked: list[tuple[int, float]] = []
    delivered: list[tuple[int, float]] = []

    async def ask(number: int, thread: ThreadPoolExecutor) -> None:
        await loop.run_in_executor(thread, lambda: worked.append((number, loop.time())))
        delivered.append((number, loop.time()))

    async def ask_all() -> None:
        with ThreadPoolExecutor(1) as thread:
            for task in [loop.create_task(ask(number, thread)) for number in range(len(takes))]:
                await task

    try:
        loop.run_until_complete(ask_all())
    finally:
        loop.let_go()
    assert [number for number, _ in worked] == [number for number, _ in delivered] == list(range(len(takes)))
    for (_, worked_s), (_, delivered_s), (_, least_s) in zip(worked, delivered, takes, strict=True):
        assert delivered_s >= worked_s + least_s


def test_a_short_call_overtakes_a_long_one_in_a_pool_of_threads() -> None:
    loop, work_s, worked = SimLoop(), iter((2.0, 1.0)), list[str]()
    loop.latency = lambda _: next(work_s)

    async def ask_both() -> None:
        with ThreadPoolExecutor(2) as pool:
            await asyncio.gather(*(loop.run_in_executor(pool, worked.append, name) for name in ("long", "short")))

    try:
        loop.run_until_complete(ask_both())
    finally:
        loop.let_go()
    assert worked == ["short", "long"]
