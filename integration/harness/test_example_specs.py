"""The specs of examples/pysyncobj and examples/redis-cluster accept correct steps, and refuse wrong ones."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

from checker.emitters.python.amberio_trace import Trace
from checker.testing import assert_trace
from integration.support.packages import ROOT, need
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Node
from tracegen.systems.dependencies import python_for
from tracegen.systems.loading import load
from tracegen.systems.tests.support import run_system

pytestmark = pytest.mark.deep

EXAMPLES = ROOT / "examples"
FIRST, SECOND, THIRD = {"index": 1, "term": 0}, {"index": 2, "term": 1}, {"index": 3, "term": 1}
HEARTBEAT = {"term": 1, "previous": FIRST, "last": FIRST, "commit": 1}

RaftEvent = tuple[str, str, dict[str, object]]
"""A node, a kind of event, and the fields that differ from the node's previous event."""


def election(term: int) -> list[RaftEvent]:
    return [
        ("n1", "BecomeCandidate", {"term": term, "vote": "n1", "role": "candidate"}),
        ("n3", "GrantVote", {"term": term, "vote": "n1", "candidate": "n1", "request_term": term}),
        ("n1", "BecomeLeader", {"role": "leader", "voters": ["n3"]}),
    ]


def check_raft(run: Path, *events: RaftEvent) -> None:
    """Check a trace in which n1 is elected and replicates one entry to n2, and these events follow."""
    beginning: list[RaftEvent] = [
        *election(1),
        ("n1", "Propose", {"log": SECOND}),
        ("n2", "AppendEntries", {"term": 1, "log": SECOND, "m": HEARTBEAT | {"last": SECOND}}),
    ]
    traces = {node: Trace(run / "traces", node) for node in ("n1", "n2", "n3")}
    states = {node: {"term": 0, "vote": "nobody", "role": "follower", "log": FIRST, "commit": 1} for node in traces}
    causes: list[str] = []
    for node, kind, fields in (*beginning, *events):
        states[node] |= fields
        causes = [traces[node].emit(kind, *causes, **states[node])]
    for trace in traces.values():
        trace.close()
    assert_trace(run, EXAMPLES / "pysyncobj/manifest.toml")


def check_redis(run: Path, *messages: tuple[str, str]) -> None:
    """Check a log in which n2 wins epoch 6 within one millisecond, and these (node, message) pairs follow."""
    beginning = [
        ("n2", "Starting a failover election for epoch 6."),
        ("n2", "configEpoch set to 6 after successful failover"),
        ("n3", "Starting a failover election for epoch 6."),
        *((voter, f"Failover auth granted to {2:040} for epoch 6") for voter in ("n4", "n5")),
    ]
    system = load("redis-cluster")
    with (run / "log.ndjson").open("w") as log:
        for second, lines in enumerate((beginning, messages)):
            for name, message in lines:
                node = Node(name, 0, {}, {}, {}, run, run, run, run)
                print(json.dumps(system.event(node, f"7:M 01 Jan 2026 00:00:0{second}.000 # {message}")), file=log)
    assert_trace(run / "log.ndjson", EXAMPLES / "redis-cluster/manifest.toml")


@pytest.mark.parametrize("example", ["pysyncobj", "redis-cluster"])
def test_the_model_holds_and_refutes_its_spec_mutants(example: str) -> None:
    command = [sys.executable, "-m", "checker", "model", "--specs", str(EXAMPLES), "--spec", example, "--workers", "1"]
    subprocess.run(command, check=True, timeout=600)


def test_raft_allows_a_kill_between_a_disk_write_and_its_event(tmp_path: Path) -> None:
    check_raft(
        tmp_path,
        ("n1", "Restart", {"role": "follower", "log": THIRD}),
        ("n2", "Restart", {"term": 2, "vote": "n2"}),
        ("n3", "Restart", {"log": SECOND}),
    )


def test_raft_refuses_an_acknowledgement_from_an_earlier_term(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="AckIsOfCurrentTerm"):
        check_raft(
            tmp_path,
            ("n1", "StepDown", {"role": "follower", "was_leader": True}),
            *election(2),
            ("n1", "CountAck", {"follower": "n2", "ack_term": 1, "index": 2}),
        )


def test_raft_refuses_the_deletion_of_an_entry_that_the_leader_has(tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match="KeepsMatchingEntries"):
        check_raft(tmp_path, ("n2", "Truncate", {"log": FIRST, "m": HEARTBEAT}))


def test_the_reproduction_for_pysyncobj_prints_what_its_page_says() -> None:
    script = EXAMPLES / "pysyncobj/reproduce.py"
    output = subprocess.check_output([python_for(script, {}), script], text=True, timeout=600)
    assert f"python reproduce.py\n{output}```" in (EXAMPLES / "FOUND.md").read_text(encoding="utf-8")


def test_pysyncobj_0_3_11_is_refused_once_its_nodes_restart(tmp_path: Path) -> None:
    """Faults wait for an acknowledged write, so the nodes have a term to forget."""
    verdict = run_system(load("pysyncobj", {"version": "0.3.11"}), RunPaths(tmp_path), faults=("kill_all",))
    assert any(anomaly.event for anomaly in verdict.anomalies), verdict.reasons


def test_failover_orders_the_events_of_one_millisecond_by_cause(tmp_path: Path) -> None:
    check_redis(tmp_path)


@pytest.mark.parametrize(
    ("node", "message", "condition"),
    [
        ("n4", f"Failover auth granted to {3:040} for epoch 6", "VotesOncePerEpoch"),
        ("n3", "configEpoch set to 6 after successful failover", "HasMajority"),
        ("n4", "nodes.conf has the role master and lastVoteEpoch 0", "CountedVotesSurvive"),
    ],
)
def test_failover_refuses_a_forged_log(node: str, message: str, condition: str, tmp_path: Path) -> None:
    with pytest.raises(AssertionError, match=condition):
        check_redis(tmp_path, (node, message))


def test_redis_cluster_follows_its_spec_when_a_node_is_killed(tmp_path: Path) -> None:
    need("redis-server")
    verdict = run_system(load("redis-cluster"), RunPaths(tmp_path), faults=("kill",), rate_per_s=50)
    assert (verdict.status, verdict.reasons, verdict.anomalies) == ("accepted", [], [])
