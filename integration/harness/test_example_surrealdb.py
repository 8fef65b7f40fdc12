"""The bug of examples/FOUND.md shows with the harness and without it, and only if writers are concurrent.

It is a race, so the tests go on until it has happened, not for a fixed time. That usually takes a few commits. The
worst case seen, one core with the data in memory, takes some ten seconds, and the limits are thirty times that.
"""

import os
import subprocess
from collections import Counter
from pathlib import Path

import pytest

from integration.support.clients import installed
from tracegen.core.control import Control
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import ClientSession, Generator, System
from tracegen.systems.loading import load
from tracegen.systems.tests.support import run_system

pytestmark = pytest.mark.deep


@pytest.fixture
def system() -> System:
    return load("surrealdb", {"venv": str(installed("surrealdb") / "surrealdb")})


def test_two_commits_on_the_same_state_are_refused(system: System, tmp_path: Path) -> None:
    commits: Counter[str] = Counter()

    def update(session: ClientSession) -> None:
        key = session.key()
        done = session.invoke("txn", "", [["read", key, None], ["append", key, session.unique()]])
        if done.outcome == "ok":
            commits[str(done.result[0])] += 1

    def wait(control: Control) -> str:
        control.until("two commits that read the same list", lambda: max(commits.values()) > 1)
        return "nothing was broken"

    system.workloads = [Generator("updates", "append:snapshot-isolation", update)]
    system.ready_s = 300
    system.own_faults = lambda: {"wait": wait}
    verdict = run_system(system, RunPaths(tmp_path), faults=["wait"], fault_s=0.1, count=16, rate_per_s=5000)
    assert {"lost-update", "incompatible-order"} & verdict.check("history").anomaly_counts.keys(), verdict.reasons


def test_a_single_client_is_accepted(system: System, tmp_path: Path) -> None:
    # Longer than any stall, so that no abandoned transaction runs beside the next one.
    system.options = {**system.options, "timeout_s": "60"}
    verdict = run_system(system, RunPaths(tmp_path), faults=["pause"], fault_s=0.5, count=1)
    assert (verdict.status, verdict.reasons, verdict.anomalies) == ("accepted", [], [])


def test_the_reproduction_loses_increments_without_the_harness(system: System) -> None:
    command = [Path(system.options["venv"], "bin/python"), system.folder / "reproduce.py"]
    environment = {**os.environ, "SURREAL_SYNC_DATA": "true"}  # the race then lasts as long as an fsync
    for _ in range(30):
        done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=600)
        if done.returncode:
            break
    counts = [int(word) for word in done.stdout.partition(";")[0].split() if word.isdigit()]
    assert counts and counts[0] > counts[1], done.stdout + done.stderr
