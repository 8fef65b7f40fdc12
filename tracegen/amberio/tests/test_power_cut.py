"""Power cuts of real processes: the server keeps what it acknowledged, and a mutant without syncs is caught."""

import asyncio
import os
from pathlib import Path

import pytest

from checker.tests.access import problems_of, refusals_of
from checker.verdict import Verdict
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.system import execute_on
from tracegen.backends.disk.power import PoweredDisk
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.runner.checking import verify
from tracegen.runner.report import RunReport

pytestmark = pytest.mark.deep


@pytest.fixture(autouse=True)
def fuse(tmp_path: Path) -> None:
    """Skip the tests, with the reason, where FUSE is not available."""
    disk = PoweredDisk(tmp_path / "backing store", tmp_path / "mount", tmp_path / "log")

    async def try_it() -> None:
        try:
            await disk.mount()
        finally:
            await disk.unmount()

    try:
        asyncio.run(try_it())
    except HarnessError as error:
        pytest.skip(str(error))


def checked(run_paths: RunPaths, mutants: list[str]) -> tuple[RunReport, Verdict]:
    async def main() -> tuple[RunReport, Verdict]:
        scenario = scenarios.find("power-cuts")
        return await execute_on("process", scenario, 1, run_paths, mutants=mutants), await verify(run_paths)

    return asyncio.run(main())


def test_the_unmutated_server_loses_nothing_in_a_power_cut(tmp_path: Path) -> None:
    run_paths = RunPaths(tmp_path / "run")
    report, verdict = checked(run_paths, [])
    assert (report.inadequate, report.problems) == ([], [])
    assert verdict.status == "accepted", (verdict.reasons, verdict.anomalies)
    assert not any(os.path.ismount(run_paths.disks / node) for node in report.nodes)
    assert not run_paths.disks.exists() and not run_paths.backing_stores.exists()


def test_a_server_that_does_not_sync_is_caught(tmp_path: Path) -> None:
    """Its trace shows forgotten promises, unless the node itself detects the rollback, and quarantines the disk."""
    _, verdict = checked(RunPaths(tmp_path / "run"), ["skip-fsync"])
    assert verdict.status == "refused"
    assert refusals_of(verdict) or any("discarded its disk's data" in each for each in problems_of(verdict))
