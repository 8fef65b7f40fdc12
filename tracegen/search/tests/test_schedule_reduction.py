"""The search for a smaller fault schedule, with a fake runner and a virtual clock."""

import itertools
import random
import tomllib
from collections.abc import Callable, Collection
from pathlib import Path

from hypothesis import given
from hypothesis import strategies as st

from tracegen.core.nemesis import FaultSpec
from tracegen.core.scenario import Scenario
from tracegen.runner.scenario_file import parse_scenario, to_toml
from tracegen.search.shrink.schedule import Rate, Reduction, planned, reduce_schedule, shortened, timed
from tracegen.systems.loading import load

START_S = 2.0
TOY = load("toy")
TIMES = st.lists(st.tuples(st.floats(0, 60), st.floats(0.1, 10)), max_size=9)


def schedule(times: list[tuple[float, float]]) -> Scenario:
    """Return a scenario with a fault for each (start, duration) in seconds. `delay_ms` numbers the faults from 1."""
    faults = [
        timed(FaultSpec("delay", 0, 0, target="n1", delay_ms=float(number)), at_s, at_s + for_s)
        for number, (at_s, for_s) in enumerate(times, 1)
    ]
    return planned(TOY.bound(Scenario("test", "A test.")), faults, 80.0)


def numbers(scenario: Scenario) -> set[int]:
    return {int(each.delay_ms) for each in scenario.faults}


class Runner:
    """A fake runner whose clock advances by START_S plus the scenario's duration for each run."""

    def __init__(self, fails: Callable[[Scenario], bool]) -> None:
        self._fails = fails
        self.now_s = 0.0
        self.runs: list[tuple[Scenario, bool]] = []

    def reduce(self, scenario: Scenario, tries: int = 5, budget_s: float = 1e9) -> Reduction:
        return reduce_schedule(scenario, self._run, tries, budget_s, clock=lambda: self.now_s)

    def _run(self, scenario: Scenario) -> bool:
        self.now_s += START_S + scenario.duration_s
        self.runs.append((scenario, self._fails(scenario)))
        return self.runs[-1][1]


def flaky(culprits: Collection[int], rate: float, seed: int) -> Runner:
    rng = random.Random(seed)
    return Runner(lambda scenario: numbers(scenario) >= set(culprits) and rng.random() < rate)


@given(TIMES, st.sets(st.integers(1, 9), max_size=3))
def test_a_certain_failure_keeps_exactly_the_faults_that_it_needs(
    times: list[tuple[float, float]], wanted: set[int]
) -> None:
    culprits = wanted & numbers(schedule(times))
    found = flaky(culprits, 1.0, 0).reduce(schedule(times))
    assert numbers(found.scenario) == culprits
    assert found.scenario.duration_s < 2
    assert (found.rate, found.original, found.is_complete) == (Rate(5, 5), Rate(5, 5), True)


@given(TIMES, st.sets(st.integers(1, 9), max_size=3), st.floats(0.2, 0.9), st.integers(), st.integers(1, 8))
def test_a_flaky_failure_keeps_its_faults_and_is_measured_by_runs_that_did_not_select_it(
    times: list[tuple[float, float]], wanted: set[int], rate: float, seed: int, tries: int
) -> None:
    original = schedule(times)
    runner = flaky(wanted & numbers(original), rate, seed)
    found = runner.reduce(original, tries)
    assert numbers(found.scenario) >= wanted & numbers(original)
    assert found.original == Rate(sum(failed for _, failed in runner.runs[:tries]), tries)
    if not found.original.failures:
        assert (found.scenario, len(runner.runs)) == (original, tries)
        return
    selecting, measuring = runner.runs[:-tries], runner.runs[-tries:]
    assert (found.scenario, True) in selecting
    assert all(scenario == found.scenario for scenario, _ in measuring)
    assert found.rate == Rate(sum(failed for _, failed in measuring), tries)


def test_a_schedule_that_fails_much_less_often_is_not_taken() -> None:
    one_in_five = itertools.cycle([True, False, False, False, False])
    runner = Runner(lambda scenario: 2 in numbers(scenario) or next(one_in_five))
    assert numbers(runner.reduce(schedule([(1, 1), (3, 1), (5, 1)])).scenario) == {2}


def test_faults_are_removed_also_if_the_failure_needs_the_whole_time() -> None:
    found = Runner(lambda scenario: scenario.duration_s >= 80).reduce(schedule([(1, 1), (3, 1)])).scenario
    assert (found.faults, found.duration_s) == ((), 80)


def test_a_fault_stays_as_long_as_the_failure_needs() -> None:
    runner = Runner(lambda scenario: any(each.for_s >= 2 for each in scenario.faults))
    found = runner.reduce(schedule([(10, 1), (40, 8)])).scenario
    assert [each.for_s for each in found.faults] == [2]
    assert found.duration_s <= 4


@given(TIMES, st.floats(1, 3000), st.integers())
def test_the_search_ends_within_its_time(times: list[tuple[float, float]], budget_s: float, seed: int) -> None:
    runner = flaky(numbers(schedule(times[:2])), 0.8, seed)
    found = runner.reduce(schedule(times), budget_s=budget_s)
    run_s = START_S + 80
    assert runner.now_s <= max(budget_s, run_s) + run_s + 1e-6, "the original and the result each get one run"
    assert not found.is_complete or budget_s > run_s


@given(TIMES)
def test_shorter_schedules_are_valid_files_with_the_same_order(times: list[tuple[float, float]]) -> None:
    before = schedule(times)
    for after in shortened(before):
        assert after.duration_s < before.duration_s
        assert parse_scenario(tomllib.loads(to_toml(after)), Path(), TOY.read_scenario).faults == after.faults
        for (a, new_a), (b, new_b) in itertools.permutations(zip(before.faults, after.faults, strict=True), 2):
            assert a.at_s > b.at_s or new_a.at_s <= new_b.at_s
            assert b.at_s >= a.ends_s or new_b.at_s <= new_a.ends_s + 1e-6, "they still overlap"
