"""Tests that transient faults hit rare wait points as often as common ones, and affect only their target task."""

import asyncio
import random
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tracegen.amberio.cluster.sim.glitching import WaitPoints
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.backends.sim.glitch import GLITCH, Glitch
from tracegen.backends.sim.loop import SimLoop
from tracegen.core.nemesis import FaultSpec


@pytest.fixture
def loop() -> Iterator[SimLoop]:
    yield (made := SimLoop())
    made.let_go()


def test_a_rare_wait_point_is_drawn_as_often_as_a_common_one(loop: SimLoop) -> None:
    server: dict[str, Any] = {"__name__": "impl.example", "points": WaitPoints(loop, random.Random(1), period_s=100)}
    exec("def rare(): return points.is_drawn()\ndef common(): return points.is_drawn()", server)
    drawn = Counter[str]()

    async def reach() -> None:
        for second in range(10_000):
            await asyncio.sleep(1)
            name = "common" if second % 20 else "rare"
            drawn[name] += server[name]()

    loop.run_until_complete(reach())
    assert drawn == pytest.approx({"rare": 100, "common": 100}, abs=25)


def test_a_wait_point_stays_the_same_when_python_specialises_its_code(loop: SimLoop) -> None:
    points = WaitPoints(loop, random.Random(1), period_s=1)
    source = "def wait(): return any(points.is_drawn() for _ in 'x')"

    async def drawn_again() -> bool:
        await asyncio.sleep(1)
        server: dict[str, Any] = {"__name__": f"impl.at_{loop.time()}", "points": points}
        exec(source, server)
        server["wait"]()
        return any(server["wait"]() for _ in range(100))  # no time passes, so only a new point has a chance

    assert not any(loop.run_until_complete(drawn_again()) for _ in range(20))


@pytest.mark.parametrize(("threads", "order"), [(1, ["late", "other"]), (2, ["other", "late"])])
def test_late_work_is_overtaken_only_on_another_thread(loop: SimLoop, threads: int, order: list[str]) -> None:
    executor, worked = ThreadPoolExecutor(threads), list[str]()

    async def work(name: str, glitch: Glitch | None) -> None:
        GLITCH.set(glitch)
        await loop.run_in_executor(executor, worked.append, name)

    async def both() -> None:
        await asyncio.gather(work("late", Glitch("late_call", 1.0, (), nullcontext)), work("other", None))

    loop.run_until_complete(both())
    assert worked == order


@pytest.mark.deep
def test_a_node_that_learns_of_a_disk_error_after_the_repair_passes(tmp_path: Path) -> None:
    scenario = scenarios.find("glitches-in-writes")
    errors = FaultSpec(nemesis="disk_error", target="n1", at_s=1.0, for_s=0.1, times=28, every_s=1.0)
    assert run_case(Case(1, scenario=replace(scenario, faults=(*scenario.faults, errors))), tmp_path).found == ()
