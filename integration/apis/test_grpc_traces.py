"""Clients of gRPC, S3 and the native API share one history, which is checked with the nodes' traces."""

from pathlib import Path

import pytest

from checker.history.amberio.model import find_anomalies
from integration.support.runs import history, verified
from integration.traces.recombination import run_of_processes
from tracegen.systems.amberio.workload.mixed import APIS, api_for

pytestmark = pytest.mark.deep

SCENARIO = "mixed-apis"
BROKEN = """
breaks = "the conditions of a gRPC write are exact"
caught_by = ["history"]

[[change]]
file = "impl/api/grpc/object_store.py"
find = 'headers = _conditions(message.if_match, message.if_none_match) | _write_id(message) | user'
replace = 'headers = _write_id(message) | user'
"""
"""Not in the catalogue, whose mutants the simulator must catch: it has no gRPC."""


def test_three_apis_on_the_same_keys_are_linearizable_under_a_partition_and_a_kill(tmp_path: Path) -> None:
    run = run_of_processes(tmp_path / "run", SCENARIO)
    verdict = verified(run)
    assert (verdict.status, verdict.anomalies) == ("accepted", [])
    puts = [each for each in history(run) if each.kind == "put" and each.outcome == "ok"]
    assert {api_for(each.used_id or each.write_id) for each in puts} == set(APIS)


def test_a_bug_that_only_grpc_has_is_found(tmp_path: Path) -> None:
    mutant = tmp_path / "grpc-ignores-conditions.toml"
    mutant.write_text(BROKEN)
    assert find_anomalies(run_of_processes(tmp_path / "run", SCENARIO, mutants=[str(mutant)]))
