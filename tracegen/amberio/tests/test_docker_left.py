"""Many runs in containers leave nothing behind: containers, networks, volumes, mounts and processes are counted.

`make containers` makes fifty runs, and prints the figures.
"""

import asyncio
import os
import time
from pathlib import Path

import pytest

from tracegen.amberio.scenarios.scenario import AmberioScenario, ClusterShape, LoadShape, OriginShape
from tracegen.amberio.system import execute_on
from tracegen.amberio.tests.images import need_engine
from tracegen.backends.docker.engine import RunLabel, connect, left_by
from tracegen.core.nemesis import FaultSpec
from tracegen.core.run_paths import RunPaths
from tracegen.runner.checking import verify

pytestmark = pytest.mark.containers

RUNS = int(os.environ.get("CONTAINER_RUNS", "3"))
KINDS = (
    ("kill",),
    ("partition", "kill"),
    ("disk_full",),
    ("power_cut",),
    ("pause", "clock_jump"),
)


def scenario(number: int) -> AmberioScenario:
    """Return a short scenario. `number` selects its faults, and whether it has an origin."""
    faults = tuple(
        FaultSpec(nemesis, at_s=0.3 + 1.5 * turn, for_s=1.0, target="next")
        for turn, nemesis in enumerate(KINDS[number % len(KINDS)])
    )
    origin = OriginShape("s3", "write_back", request_lifetime_s=3.0) if number % 2 else OriginShape()
    load = LoadShape(clients_per_node=4, keys=12, hot_keys=2)
    return AmberioScenario(
        "short",
        "A short run.",
        "tests",
        3.5,
        1,
        ClusterShape(),
        load,
        faults=faults,
        path=Path("short.toml"),
        origin=origin,
    )


def mounts(root: Path) -> list[str]:
    return [line for line in Path("/proc/mounts").read_text().splitlines() if str(root) in line]


def children() -> list[str]:
    """Return the pids of this process's children."""
    return Path(f"/proc/self/task/{os.getpid()}/children").read_text().split()


def test_many_runs_leave_no_containers_mounts_or_processes(tmp_path: Path) -> None:
    need_engine()
    before = children()
    seconds, first_operations = [], []
    for number in range(RUNS):
        run_paths = RunPaths(tmp_path / str(number))
        began_s = time.monotonic()
        report = asyncio.run(execute_on("docker", scenario(number), number, run_paths))
        verdict = asyncio.run(verify(run_paths))
        seconds.append(time.monotonic() - began_s)
        first_operations.append(report.load_from_us / 1e6)
        assert report.problems == [], report
        assert verdict.status == ("accepted" if report.adequate else "unchecked"), (verdict.reasons, verdict.anomalies)
    first_operations.sort()
    print(
        f"\n{RUNS} runs with a verdict: {3600 * RUNS / sum(seconds):.0f} an hour; until the first operation "
        f"{first_operations[RUNS // 2]:.1f} s in the median, {first_operations[-1]:.1f} s at most"
    )
    assert left_by(connect(), harness=RunLabel().harness).count == 0
    assert mounts(tmp_path) == []
    assert children() == before
