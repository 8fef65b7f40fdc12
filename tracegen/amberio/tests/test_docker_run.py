"""Whole runs in containers: their report, TLC's verdict, and that they leave nothing behind."""

import asyncio
import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.support.cluster import wait_until
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.system import execute_on
from tracegen.amberio.tests.images import need_engine
from tracegen.backends.docker.engine import HARNESS, RUN, RunLabel, connect, left_by
from tracegen.core.run_paths import RunPaths
from tracegen.runner.checking import verify
from tracegen.runner.report import read_faults

pytestmark = pytest.mark.containers

REMOVED_S = 30.0


@pytest.fixture(autouse=True)
def engine() -> None:
    need_engine()


def test_a_run_with_a_partition_a_kill_and_an_origin_is_accepted_and_leaves_nothing(tmp_path: Path) -> None:
    scenario = scenarios.find("origin-partition-and-kill")
    run_paths = RunPaths(tmp_path / "run")

    async def main() -> None:
        report = await execute_on("docker", scenario, 1, run_paths)
        assert (report.adequate, report.problems) == (True, []), report
        assert report.backend == "docker"
        assert report.versions["image"].startswith("sha256:")
        verdict = await verify(run_paths)
        assert verdict.status == "accepted", (verdict.reasons, verdict.anomalies)

    asyncio.run(main())
    faults = read_faults(run_paths)
    assert [fault.kind for fault in faults] == ["partition", "kill"]
    assert "n1>n2 broken" in faults[0].detail
    assert all('"event":"serving"' in run_paths.log(node).read_text() for node in report_nodes(run_paths))
    assert left_by(connect(), harness=RunLabel().harness).count == 0


def test_shared_buckets_keep_their_promises_beside_a_foreign_writer_and_under_faults(tmp_path: Path) -> None:
    run_paths = RunPaths(tmp_path / "run")
    asyncio.run(execute_on("docker", scenarios.find("shared-origin"), 1, run_paths))
    verdict = asyncio.run(verify(run_paths))
    assert (verdict.status, verdict.replay.spec) == ("accepted", "cache and register and pages"), (
        verdict.reasons,
        verdict.anomalies,
    )


def report_nodes(run_paths: RunPaths) -> list[str]:
    return [log.stem for log in run_paths.root.glob("logs/n*.log")]


@pytest.fixture
def started(tmp_path: Path) -> Iterator[tuple[subprocess.Popen[str], str]]:
    """Start a run in containers, and yield the harness's process and the run's Docker label once it serves."""
    command = [sys.executable, "-m", "tracegen", "run", "quiet", "--backend", "docker", "--out", str(tmp_path / "run")]
    harness = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    try:
        wait_until(lambda: harness.poll() is not None or _serves(tmp_path / "run"), timeout_s=300)
        assert harness.poll() is None, harness.communicate()[0]
        labels = [each["Labels"] for each in connect().api.networks(filters={"label": HARNESS})]
        yield harness, next(each[RUN] for each in labels if each[HARNESS].startswith(f"{harness.pid}:"))
    finally:
        harness.kill()
        harness.communicate()


def _serves(run: Path) -> bool:
    return any((run / "traces").glob("*.ndjson")) if run.is_dir() else False


@pytest.mark.parametrize("number", [signal.SIGKILL, signal.SIGINT, signal.SIGTERM], ids=lambda number: number.name)
def test_a_killed_or_interrupted_harness_leaves_nothing_in_docker(
    started: tuple[subprocess.Popen[str], str], number: signal.Signals
) -> None:
    harness, run = started
    assert left_by(connect(), run).count >= 7, "six containers and their network"
    os.kill(harness.pid, number)
    harness.wait(timeout=60)
    end_s = time.monotonic() + REMOVED_S
    while left_by(connect(), run).count and time.monotonic() < end_s:
        time.sleep(0.2)
    assert left_by(connect(), run).count == 0
