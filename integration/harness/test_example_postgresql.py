"""The worked example for PostgreSQL finds what its page says."""

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from integration.support.packages import need
from tracegen.core.run_paths import RunPaths
from tracegen.systems.loading import load
from tracegen.systems.tests.support import run_system

pytestmark = pytest.mark.deep


@pytest.fixture
def run_paths() -> Iterator[RunPaths]:
    """Not under `tmp_path`, which the user postgres cannot enter."""
    need("pg_ctlcluster=postgresql")
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        Path(folder).chmod(0o755)
        yield RunPaths(Path(folder))


def test_a_failover_to_a_synchronous_standby_keeps_transactions_strictly_serializable(run_paths: RunPaths) -> None:
    verdict = run_system(load("postgresql"), run_paths, faults=("failover",), fault_s=1, rate_per_s=100)
    assert (verdict.status, verdict.reasons, verdict.anomalies) == ("accepted", [], [])


def test_a_failover_to_an_asynchronous_standby_loses_acknowledged_commits(run_paths: RunPaths) -> None:
    verdict = run_system(
        load("postgresql", {"replication": "async"}), run_paths, faults=("failover",), fault_s=1, rate_per_s=100
    )
    assert (verdict.status, verdict.reasons) == ("refused", [])
