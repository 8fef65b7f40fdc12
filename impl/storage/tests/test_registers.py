"""A disk commits steps in order, and makes their results visible only once they are durable.

The properties of every store are tested in `test_conformance.py`.
"""

import asyncio
import threading
from pathlib import Path
from typing import Any, NoReturn

import pytest

from impl.base import metrics
from impl.base.errors import AmberioError, DiskFull, NotReady, Overloaded
from impl.base.model import UNPROMISED, Ballot, Register
from impl.config.limits import AdvancedSettings
from impl.protocol import events
from impl.protocol.acceptor import AcceptorStep
from impl.storage.listing import unpacked
from impl.storage.queries import Queries
from impl.storage.steps import Committed
from impl.storage.store import Store
from impl.storage.tests.rig import WAIT_S, Remembering, accepting, disk_stalled, only_disk, opened, preparing
from impl.tests.moved import assert_moved
from impl.tests.waiting import until


def test_a_state_is_not_visible_before_it_is_durable(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            first = await store.registers.apply("a", 1, accepting("a", 1))
            with disk_stalled(tmp_path):
                second = asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 2)))
                refused = asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 1)))
                cold = asyncio.ensure_future(store.registers.apply("b", 1, accepting("b", 1)))
                cold_read = asyncio.ensure_future(store.registers.read("b"))
                await asyncio.sleep(0.1)
                # the cached state is still the published one; a step that saw a newer one waits for it to be durable
                assert await store.registers.read("a") == first.register
                assert not (second.done() or refused.done() or cold.done())
            assert (await refused).register == (await second).register == await store.registers.read("a")
            assert not (await refused).taken
            # a read of nothing may be answered with nothing, or with what is durable by then
            assert await cold_read in (UNPROMISED, (await cold).register)

    asyncio.run(scenario())


def test_a_raised_floor_is_traced_before_the_next_step_is_decided(tmp_path: Path) -> None:
    """If both steps shared a commit, a crash could leave their events in the trace without the Floor between them."""
    floor, seen = Register(Ballot(9, "n2")), list[object]()

    class Watching(Remembering):
        def emit(self, event: events.TraceEvent) -> str:
            seen.append(event)
            return super().emit(event)

    def look(register: Register) -> AcceptorStep:
        seen.append(register)
        return AcceptorStep(register, False, None)

    async def scenario() -> None:
        async with opened(tmp_path, tracer=Watching()) as store:
            await store.registers.apply("a", 1, accepting("a", 1))
            store.registers.apply_then("a", 1, lambda _: AcceptorStep(floor, True, None, forgets=True), lambda _: None)
            await store.registers.apply("a", 1, look)

    asyncio.run(scenario())
    assert seen == [events.Floor(path="a", ballot=floor.promised, generation=0), floor]


def test_a_read_that_waits_behind_a_step_sees_it(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path, cache_bytes=0) as store:
            for path in ("a", "b"):  # the cache keeps one entry at least: b's
                await store.registers.apply(path, 1, accepting(path, 1))
            with disk_stalled(tmp_path):
                step = asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 2)))
                await until(lambda: store.registers.queued[0])
                await store.registers.read("b")
                read = asyncio.ensure_future(store.registers.read("a"))
                await asyncio.sleep(0.05)
                assert store.registers.cached("a") is None and not read.done() and not step.done()
            assert await read == (await step).register

    asyncio.run(scenario())


def test_the_previous_state_of_a_register_is_traced_before_a_step_is_committed(tmp_path: Path) -> None:
    """A kill after the commit keeps the step, but loses the previous state unless that is already in the trace."""

    async def scenario() -> None:
        tracer = Remembering()
        async with opened(tmp_path, tracer) as store:
            with disk_stalled(tmp_path):
                step = asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 1)))
                await until(lambda: store.registers.queued[0])
                assert tracer.touched == [("a", UNPROMISED)] and not tracer.durable
            assert (await step).taken

    asyncio.run(scenario())


def test_steps_that_wait_together_are_committed_together_and_published_in_order(tmp_path: Path) -> None:
    async def scenario() -> None:
        tracer = Remembering()
        async with opened(tmp_path, tracer) as store:
            order: list[int] = []
            done: list[asyncio.Future[object]] = []
            commits_before = _commits(store)
            with disk_stalled(tmp_path):
                for number in range(300):
                    done.append(
                        asyncio.ensure_future(store.registers.apply(f"p{number}", 1, accepting(f"p{number}", 1)))
                    )
                    done[-1].add_done_callback(lambda _, n=number: order.append(n))  # type: ignore[misc]
                await until(lambda: store.registers.queued[0] == 300)
                assert not order
                assert_moved(store.registers, metrics.STEPS_QUEUED, metrics.STEPS_QUEUED_BYTES)
            await asyncio.wait_for(asyncio.gather(*done), WAIT_S)
            # one group was stuck on the disk, everything else went with the next
            assert _commits(store) - commits_before <= 2
            numbers = [number for number, _ in tracer.durable]
            assert numbers == list(range(1, 301)) and sorted(order) == list(range(300))
            assert store.registers.queued == (0, 0)

    asyncio.run(scenario())


def test_beyond_its_bound_the_queue_refuses_at_once(tmp_path: Path) -> None:

    async def scenario() -> None:
        async with opened(tmp_path, advanced=AdvancedSettings(commit_queue_max=3)) as store:
            await store.registers.apply("a", 1, accepting("a", 1))
            with disk_stalled(tmp_path):
                waiting = [
                    asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 2 + n))) for n in range(3)
                ]
                await until(lambda: store.registers.queued[0] == 3)
                responses: list[Committed | AmberioError] = []
                store.registers.apply_then("a", 1, accepting("a", 9), responses.append)
                assert isinstance(responses[0], Overloaded)
            await asyncio.gather(*waiting)
            assert (await store.registers.apply("a", 1, accepting("a", 9))).taken

    asyncio.run(scenario())


def test_an_inspection_of_a_register_sees_the_last_traced_state(tmp_path: Path) -> None:
    """An inspection may produce a trace event, which must be consistent with the events before it."""

    async def scenario() -> None:
        tracer = Remembering()
        async with opened(tmp_path, tracer, cache_bytes=0) as store:
            with disk_stalled(tmp_path):
                steps = [asyncio.ensure_future(store.registers.apply("a", 1, preparing("a", 1 + n))) for n in range(5)]
                await until(lambda: store.registers.queued[0] == 5)
                await store.registers.read("b")  # now "a" is not in memory any more
                inspections = [
                    asyncio.ensure_future(
                        store.registers.inspect("a", lambda register: (register.promised.round, len(tracer.durable)))
                    )
                    for _ in range(3)
                ]
                await asyncio.sleep(0)
            await asyncio.gather(*steps)
            for promised, traced in await asyncio.gather(*inspections):
                assert promised == traced

    asyncio.run(scenario())


def _commits(store: Store) -> float:
    (histogram,) = [family for family in store.registers.collect() if family.name == "amberio_commit_seconds"]
    return next(sample.value for sample in histogram.samples if sample.name.endswith("_count"))


def test_a_step_that_waits_for_a_cold_read_is_finished_before_the_store_closes(tmp_path: Path) -> None:
    async def scenario() -> list[Committed | AmberioError]:
        done: list[Committed | AmberioError] = []
        gate = threading.Event()
        tracer = Remembering()
        async with opened(tmp_path, tracer) as store:
            loop = asyncio.get_running_loop()
            blocked = only_disk(store).in_reader(lambda _: gate.wait(WAIT_S))
            store.registers.apply_then("cold", 7, preparing("cold", 1), done.append)
            loop.call_later(0.1, gate.set)
        assert await blocked
        assert len(tracer.durable) == 1, "the trace ends after this"
        return done

    (committed,) = asyncio.run(scenario())
    assert isinstance(committed, Committed) and committed.taken


def test_a_closed_store_refuses_late_work_and_reports_no_failure_of_its_disk(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            await store.registers.apply("a", 1, accepting("a", 1))
        late = (
            store.registers.apply("a", 1, accepting("a", 2)),
            store.registers.read("cold"),
            store.records.set_counter("counter", 1),
        )
        errors = await asyncio.wait_for(asyncio.gather(*late, return_exceptions=True), WAIT_S)
        assert [type(error) for error in errors] == [NotReady] * 3
        assert not only_disk(store).is_failed

    asyncio.run(scenario())


def test_a_failed_commit_of_caught_up_slots_leaves_no_hole_in_the_numbers_of_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        tracer, is_decided = Remembering(), threading.Event()

        def refuse(*arguments: object) -> NoReturn:
            is_decided.wait(WAIT_S)
            raise DiskFull("no space")

        monkeypatch.setattr("impl.storage.registers._raising", refuse)
        async with opened(tmp_path, tracer) as store:
            await store.registers.read("p")  # so that its step is decided at once
            back = events.Back(read="q", counted=(), slots=(1,), total_slots=2)
            catching_up = asyncio.create_task(store.registers.caught_up({1: UNPROMISED}, back))
            await asyncio.sleep(0)
            step = asyncio.create_task(store.registers.apply("p", 0, accepting("p", 1)))
            await asyncio.sleep(0)
            is_decided.set()
            with pytest.raises(DiskFull):
                await catching_up
            await step
        assert [number for number, _ in tracer.durable] == [1]

    asyncio.run(scenario())


@pytest.mark.parametrize("scan", [Queries.scan, Queries.scan_objects])
def test_a_read_after_a_list_sees_what_was_listed(scan: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The writer thread may be suspended after its commit, before the loop learns of it."""

    async def scenario() -> None:
        async with opened(tmp_path) as store:
            await store.registers.apply("a", 1, accepting("a", 1))
            write, committed, resumed = only_disk(store).write, threading.Event(), threading.Event()

            def write_and_pause(*arguments: Any) -> float:
                took_s = write(*arguments)
                committed.set()
                resumed.wait(WAIT_S)
                return took_s

            monkeypatch.setattr(only_disk(store), "write", write_and_pause)
            step = asyncio.ensure_future(store.registers.apply("a", 1, accepting("a", 2)))
            await until(committed.is_set)
            asyncio.get_running_loop().call_later(0.2, resumed.set)
            ((_, listed),) = unpacked(await scan(store.queries, "a", None, 10, with_heads=False)).registers
            read = await store.registers.read("a")
            assert (await step).register.accepted == listed.accepted == read.accepted

    asyncio.run(scenario())
