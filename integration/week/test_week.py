"""Tests that the endurance run (week.py) passes, and that its own checks can fail."""

import math
import re
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from integration.support.manual import ALERTS
from integration.week.__main__ import run
from integration.week.clients import ABSENT, Ledger
from integration.week.monitoring import accelerated
from integration.week.resources import SAMPLES_MIN, Resource
from tracegen.amberio.tests.images import need_engine

MEMORY = Resource("memory", "", allowance=4)
COUNTS = st.integers(300, 2000)


@pytest.mark.deep
def test_the_shortest_endurance_run_passes(tmp_path: Path) -> None:
    need_engine()
    report = run(0, [], tmp_path)
    assert not report.failures, "\n".join(report.failures)


@given(COUNTS, st.floats(0, 1000), st.floats(0, 20), st.integers(2, 10))
def test_warm_up_and_garbage_cycles_are_not_taken_for_a_leak(
    count: int, warming: float, garbage: float, period: int
) -> None:
    samples = [
        warming * (1 - math.exp(-20 * at / count)) + garbage * (at % period > period * 0.7) for at in range(count)
    ]
    assert MEMORY.levels_off(samples)


@given(COUNTS, st.floats(3.1, 100), st.integers(2, 10))
def test_a_leak_of_over_three_allowances_does_not_level_off(count: int, allowances: float, period: int) -> None:
    leak = [allowances * MEMORY.allowance * at / count for at in range(count)]
    assert not MEMORY.levels_off(leak)
    assert not MEMORY.levels_off([2 * each + 50 * (at % (10 * period) == 0) for at, each in enumerate(leak)])


def test_too_few_samples_do_not_count_as_levelling_off() -> None:
    assert MEMORY.levels_off([1] * SAMPLES_MIN) and not MEMORY.levels_off([1] * (SAMPLES_MIN - 1))


@pytest.mark.parametrize("last", ["second", ABSENT])
def test_the_ledger_allows_only_the_last_acknowledged_write_or_a_later_failed_one(last: str) -> None:
    ledger = Ledger()
    for value in ("first", last):
        ledger.sent("key", value)
        ledger.acknowledged("key", value)
    assert bool(ledger.wrong_list(["key"])) == (last == ABSENT) != bool(ledger.wrong_list([]))
    assert ledger.wrong_list(["key", "stranger"])
    ledger.sent("key", "failed")
    allowed = {value for value in ("first", "second", "failed", ABSENT) if not ledger.wrong_read("key", value)}
    assert allowed == {last, "failed"}


def test_all_durations_of_the_rules_are_shortened_and_nothing_else_changes() -> None:
    assert accelerated("rate(x[5m]) > 300\nfor: 2h") == "rate(x[10s]) > 300\nfor: 240s"
    assert not re.search(r"(for: |\[)\d+[mhdw]", accelerated(ALERTS.read_text()))
