"""The uplink benchmark's table compares the times of one run, and never hides a failure."""

import sys

import pytest

from ci.bench.cache.uplink import Cell, Outcome, rows_of, table
from ci.bench.cache.uplink_jobs import stopped_after
from integration.support.clients import run


def test_a_cell_gives_its_speed_relative_to_direct_access_and_to_rclone() -> None:
    times = {"direct": {"cold": 9.0}, "ours": {"cold": 10.0}, "rclone": {"cold": 20.0}}
    assert rows_of("job", times) == [
        ["job: cold", "9.00 s", "10.00 s (0.90× direct, 2.00× rclone)", "20.00 s (0.45× direct)"]
    ]


def test_a_failed_job_is_shown_and_gives_no_ratio() -> None:
    assert rows_of("job", {"direct": "refused", "ours": {"cold": 1.0}}) == [["job: cold", "fails", "1.00 s"]]
    assert rows_of("job", {"direct": "refused"}) == [["job: no result", "fails"]]


def test_the_cause_of_a_failure_is_listed_below_the_table() -> None:
    outcomes: dict[Cell, Outcome] = {Cell(2, "job", "direct"): {"cold": 4.0}, Cell(2, "job", "rclone"): "too slow"}
    assert list(table(outcomes, seconds=4)) == [
        "| Mbit/s | MB | Job | direct | rclone |",
        "|--:|--:|---|--:|--:|",
        "| 2 | 1.0 | job: cold | 4.00 s | fails |",
        "",
        "- job at 2 Mbit/s (rclone) fails: `too slow`",
    ]


@pytest.mark.gate
def test_a_client_that_hangs_is_stopped_at_its_bound() -> None:
    with pytest.raises(AssertionError, match="the client was stopped"), stopped_after(0.1):
        run(sys.executable, "-c", "import signal; signal.pause()")
