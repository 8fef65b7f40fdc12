"""Runs of `log-leader-lost`: three nodes and three members of etcd, checked by TLC and by the clients' history."""

import asyncio
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from checker.history import read_history
from checker.verdict import Verdict
from integration.support.registries import need_servers
from tracegen.amberio.mutants.catalogue import changes_of
from tracegen.amberio.tests.images import need_engine
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import ClientLoad, Rotation
from tracegen.runner.run import run
from tracegen.systems.loading import load_scenario

STALE_READS = str(Path(__file__).with_name("mutants") / "etcd-reads-are-serializable.toml")


def in_containers(root: Path, mutant: str = "", **changes: Any) -> Verdict:
    need_engine()
    need_servers()
    system, scenario = load_scenario("log-leader-lost", options={"mutant": mutant})
    return asyncio.run(run(system, replace(scenario, **changes), RunPaths(root), backend="docker"))


@pytest.mark.containers
def test_logged_objects_stay_linearizable_while_the_logs_leader_is_killed_and_partitioned(tmp_path: Path) -> None:
    verdict = in_containers(tmp_path)
    assert (verdict.status, verdict.replay.spec) == ("accepted", "logtiering"), (verdict.reasons, verdict.anomalies)
    effective = {fault.kind for fault in read_history(tmp_path).faults if fault.took_effect}
    assert effective >= {"log_leader_killed", "log_leader_isolated", "log_leader_unreachable"}


def test_the_mutant_applies() -> None:
    assert changes_of([STALE_READS])


@pytest.mark.deep
def test_reads_that_a_member_answers_alone_are_caught(tmp_path: Path) -> None:
    """Many clients are needed: a node leaves an isolated member within a second, and writes block until then."""
    clients, rotation = ClientLoad("register", count=60, rate_per_s=100), Rotation(("log_follower_isolated",), 1.0)
    verdict = in_containers(tmp_path, STALE_READS, clients=clients, rotation=rotation)
    assert verdict.check("trace").status == "refused", verdict.reasons
