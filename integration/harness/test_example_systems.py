"""The examples for other people's servers, and the plug-in of docs/verify/systems.md, find what their pages say."""

import asyncio
import os
import re
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from checker.verdict import Verdict
from integration.support.packages import from_debian_release, need
from tracegen.core.run_paths import RunPaths
from tracegen.runner.run import run
from tracegen.systems.loading import load, load_scenario
from tracegen.systems.tests.support import run_system

ROOT = Path(__file__).parents[2]
FINDINGS = sorted(
    str(file.relative_to(ROOT)).replace("-control", "") for file in ROOT.glob("examples/*/*-control.toml")
)
TABLE = {
    found[1]: row
    for row in (ROOT / "examples/README.md").read_text().splitlines()
    if (found := re.search(r"^\|.*`tracegen run (examples/\S+\.toml)`", row))
}
PACKAGES = {
    "etcd": "etcd=etcd-server",
    "mariadb": "/usr/sbin/mariadbd=mariadb-server-core",
    "postgresql": "pg_ctlcluster=postgresql",
    "redis-sentinel": "redis-server",
}


@pytest.fixture
def runs() -> Iterator[Path]:
    """Yield a directory for runs outside `tmp_path`, because the user postgres cannot enter `tmp_path`."""
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        Path(folder).chmod(0o755)
        yield Path(folder)


def control_of(finding: str) -> str:
    return finding.replace(".toml", "-control.toml")


def run_file(file: str, runs: Path) -> Verdict:
    system, scenario = load_scenario(str(ROOT / file))
    return asyncio.run(run(system, scenario, RunPaths(runs / scenario.name)))


def test_the_table_of_published_findings_has_a_row_for_each_pair_of_scenarios() -> None:
    assert sorted(TABLE) == FINDINGS != []
    assert all(Path(control_of(finding)).name in row for finding, row in TABLE.items())


@pytest.mark.parametrize("finding", FINDINGS)
def test_a_control_differs_from_its_finding_in_one_option_or_one_fault(finding: str) -> None:
    (_, scenario), (_, control) = (load_scenario(str(ROOT / file)) for file in (finding, control_of(finding)))
    options = {name for name, _ in scenario.options.items() ^ control.options.items()}
    faults = [one for one, other in zip(scenario.faults, control.faults, strict=True) if one != other]
    assert len(options) + len(faults) == 1
    labels = {name: getattr(scenario, name) for name in ("name", "description", "path", "options", "faults")}
    assert replace(control, **labels) == scenario


@pytest.mark.deep
@pytest.mark.parametrize("finding", FINDINGS)
def test_a_published_finding_is_reproduced_and_its_control_is_accepted(
    finding: str, runs: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    if (system := Path(finding).parent.name) == "nats":  # Debian 12 has 2.9, which lacks sync_interval
        monkeypatch.setenv("PATH", str(from_debian_release("trixie", "nats-server") / "usr/sbin"), prepend=os.pathsep)
    else:
        need(PACKAGES[system])
    refused = run_file(finding, runs)
    assert refused.status == "refused", refused.reasons
    assert any(f"`{kind}`" in TABLE[finding] for kind in refused.check("history").anomaly_counts)
    control = run_file(control_of(finding), runs)
    assert (control.status, control.reasons, control.anomalies) == ("accepted", [], [])


@pytest.mark.deep
@pytest.mark.parametrize("workload", ["cas-register", "lock", "watch"])
def test_etcd_keeps_its_promises_under_kills_pauses_and_partitions(workload: str, tmp_path: Path) -> None:
    need(PACKAGES["etcd"])
    verdict = run_system(
        load("etcd"), RunPaths(tmp_path), workload=workload, faults=("kill", "pause", "partition"), rate_per_s=100
    )
    assert (verdict.status, verdict.reasons, verdict.anomalies) == ("accepted", [], [])


@pytest.mark.deep
def test_etcd_keeps_its_promises_while_members_are_replaced(tmp_path: Path) -> None:
    need(PACKAGES["etcd"])
    verdict = run_system(load("etcd"), RunPaths(tmp_path), faults=("membership", "kill_all"), rate_per_s=100)
    assert (verdict.status, verdict.reasons, verdict.anomalies, verdict.notes) == ("accepted", [], [], [])


@pytest.mark.deep
def test_a_member_of_etcd_with_corrupt_files_gives_no_wrong_response(tmp_path: Path) -> None:
    need(PACKAGES["etcd"])
    faults = ("bit_flip", "truncate", "rollback", "membership")
    verdict = run_system(load("etcd"), RunPaths(tmp_path), faults=faults, rate_per_s=100)
    assert (verdict.status, verdict.reasons, verdict.anomalies) == ("accepted", [], [])


@pytest.mark.deep
@pytest.mark.parametrize(("replication", "status"), [("sync", "accepted"), ("async", "refused")])
def test_a_failover_of_postgresql_keeps_commits_only_with_a_synchronous_standby(
    replication: str, status: str, runs: Path
) -> None:
    need(PACKAGES["postgresql"])
    system = load("postgresql", {"replication": replication})
    verdict = run_system(system, RunPaths(runs), faults=("failover",), fault_s=1, rate_per_s=100)
    assert (verdict.status, verdict.reasons) == (status, [])


@pytest.mark.deep
def test_the_manuals_plugin_with_a_command_line_client_is_accepted(tmp_path: Path) -> None:
    need("redis-server")
    plugin = re.findall(r"```toml\n(.*?)```", (ROOT / "docs/verify/systems.md").read_text(), re.DOTALL)[0]
    (tmp_path / "system.toml").write_text(plugin)
    verdict = run_system(load(str(tmp_path)), RunPaths(tmp_path), fault_s=0.5, rate_per_s=30)
    assert (verdict.status, verdict.reasons, verdict.anomalies) == ("accepted", [], [])
