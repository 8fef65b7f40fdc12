"""Fuzzes every parser briefly in the ordinary suite, and checks that fuzzing finds planted bugs."""

import time

import pytest

from ci.fuzz import engine
from ci.fuzz.engine import at_random, by_coverage, has_atheris
from ci.fuzz.targets import TARGETS, FuzzTarget
from impl.base.errors import DiskFull, InvalidArgument

pytestmark = pytest.mark.gate

INPUTS = 3000
SLOW = ("select", "storage", "origin-responses", "index")
EACH = [pytest.param(each, id=each.name, marks=pytest.mark.deep if each.name in SLOW else ()) for each in TARGETS]


@pytest.mark.parametrize("target", [each for each in TARGETS if each.name in SLOW], ids=lambda each: each.name)
def test_a_slow_target_reads_its_seeds(target: FuzzTarget) -> None:
    """The gate does not fuzz these targets, but must notice if one no longer fits the code that it calls."""
    assert at_random(target, target.seeds, len(target.seeds), seed=2).crash is None


@pytest.mark.parametrize("target", EACH)
def test_no_input_crashes_a_parser(target: FuzzTarget) -> None:
    fed = at_random(target, target.seeds, INPUTS, seed=2)
    assert (fed.inputs, fed.crash) == (INPUTS, None)


@pytest.mark.parametrize("target", EACH)
def test_fuzzing_generates_both_valid_and_invalid_inputs(target: FuzzTarget) -> None:
    fed = at_random(target, target.seeds, INPUTS, seed=3)
    assert fed.crash is None
    assert fed.understood is not None and 0 < fed.understood < INPUTS


def test_a_crash_is_reported_with_its_input() -> None:
    def read(fuzzed: bytes) -> None:
        if b"<<" in fuzzed:
            raise ZeroDivisionError

    fed = at_random(FuzzTarget("planted", read, (b"<a>",)), (b"<a>",), 100_000, seed=1)
    assert fed.crash is not None and fed.crash.startswith("ZeroDivisionError() for b'")
    assert fed.inputs < 100_000


def test_a_hang_is_a_crash(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(engine, "SLOWEST_S", 0.05)
    fed = at_random(FuzzTarget("planted", lambda _: time.sleep(60), (b"",)), (b"",), 10, seed=1)
    assert fed.crash is not None and fed.crash.startswith("Hang(")


def test_a_server_error_counts_as_a_crash_and_a_client_error_does_not() -> None:
    def refuse(fuzzed: bytes) -> None:
        raise InvalidArgument("so it should be")

    def fail(fuzzed: bytes) -> None:
        raise DiskFull("no input can do that")

    assert at_random(FuzzTarget("planted", refuse, (b"",)), (b"",), 10, seed=1).crash is None
    assert at_random(FuzzTarget("planted", fail, (b"",)), (b"",), 10, seed=1).crash is not None


@pytest.mark.deep
@pytest.mark.skipif(not has_atheris(), reason="atheris is not installed; `make fuzz` does")
def test_coverage_guided_fuzzing_runs_a_target_and_reports_its_edges() -> None:
    fed = by_coverage("query", TARGETS[4].seeds, 500, seed=1)
    assert (fed.inputs, fed.crash) == (500, None) and fed.edges
