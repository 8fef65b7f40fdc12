"""Tests that a node which its cluster refuses shows the reason in its health check and in both sides' logs."""

import json
import time
from collections.abc import Iterator

import pytest

from integration.support.cluster import Nodes, running, wait_until

pytestmark = pytest.mark.deep

HEALTH = "/_/api/v1/healthz"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """Three nodes, of which n3 was restarted with a different secret."""
    with running(Nodes(tmp_path_factory.mktemp("misfits"), 3)) as started:
        started.stop("n3")
        started.per_node["n3"] = {"auth": {"cluster_secret": "another-long-secret"}}
        started.waits_for_peers = False
        started.start("n3")
        yield started


def refusals(nodes: Nodes, node: str) -> list[dict[str, str]]:
    """Return a node's log records of refused links, except handshakes that a starting node abandoned."""
    lines = [json.loads(line) for line in nodes.log(node).splitlines() if line.startswith("{")]
    refused = (line for line in lines if line["event"] in ("refused a link", "cannot link to a node"))
    return [line for line in refused if line["reason"] != "silence"]


def test_a_node_with_another_secret_is_not_healthy_and_says_why(nodes: Nodes) -> None:
    end_s = time.monotonic() + 20
    while "cluster_secret" not in (health := nodes.ask("n3", "GET", HEALTH)).json["error"]["message"]:
        assert time.monotonic() < end_s, health
        time.sleep(0.05)
    assert (health.status, health.code) == (503, "NoQuorum")
    message = health.json["error"]["message"]
    assert "n1: it refuses the link: the caller's cluster_secret differs from that of n1; use the same" in message
    assert nodes.put("n3", "a", b"x").status == 503
    assert nodes.ask("n1", "GET", HEALTH).status == 200, "the others have a quorum without it"
    assert nodes.put("n1", "a", b"x").status in (200, 201)


def test_both_ends_log_each_refusal_and_not_every_attempt(nodes: Nodes) -> None:
    wait_until(lambda: all(refusals(nodes, node) for node in nodes.names))
    for node in nodes.names:
        logged = refusals(nodes, node)
        assert all(line["reason"] == "secret" and "use the same" in line["text"] for line in logged)
        peers = [(line["event"], line["peer"]) for line in logged]
        # once while it asks about its disk and once while it serves, though nodes dial about once a second
        assert len(peers) <= 2 * len(set(peers)), logged
        metrics = nodes.scrape(node).decode()
        counted = next(line for line in metrics.splitlines() if 'link_refusals_total{reason="secret"}' in line)
        assert float(counted.split()[-1]) >= len(logged)
    without = "amberio_slots_without_quorum 2048.0"
    assert without in nodes.scrape("n3").decode()
    assert without not in nodes.scrape().decode()
