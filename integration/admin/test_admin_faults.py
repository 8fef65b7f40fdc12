"""Administration while nodes are killed, cut off, restarted or out of space, and the verification of a live cluster."""

import itertools
import os
import random
import shutil
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from http.client import HTTPException
from pathlib import Path

import pytest

from integration.support import presets
from integration.support.cluster import SECRET, Nodes, running, wait_until
from integration.support.disks import fill
from integration.support.load import Client, LoadBalancer, repeating

pytestmark = pytest.mark.gate

OPEN = {"native": {"anonymous": True}, "archive": None}


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    made = Nodes(
        tmp_path_factory.mktemp("faults"), 3, preset=presets.CLOSED, more=OPEN, trace=True, healing={"enabled": False}
    )
    with running(made):
        yield made


@pytest.fixture
def nodes(cluster: Nodes) -> Nodes:
    cluster.wait_for("healthy")
    return cluster


@pytest.mark.deep
def test_an_open_native_api_does_not_open_the_admin_api(nodes: Nodes) -> None:
    assert nodes.ask("n1", "GET", "/_admin/v1/cluster").status == 403


@pytest.mark.deep
def test_acknowledged_changes_and_their_audit_events_survive_a_kill_of_all_nodes(nodes: Nodes) -> None:
    nodes.request("PUT /durable")
    acknowledged, numbers = [0], itertools.count(1)

    def change() -> None:
        with suppress(OSError, HTTPException):
            if nodes.request(f"PUT /_admin/v1/buckets/durable/quota?bytes_max={(most := next(numbers))}").status == 200:
                acknowledged.append(most)

    with repeating(change):
        wait_until(lambda: len(acknowledged) > 10)
        nodes.close()
    nodes.start()
    assert nodes.json("buckets", "usage", "durable")["durable"]["quota"]["bytes_max"] >= acknowledged[-1]
    recorded = {event["details"] for event in nodes.json("audit", "list", "--search", "durable", "--limit", 1000)}
    assert recorded >= {f"bytes_max={most}" for most in acknowledged[1:]}


@pytest.mark.deep
def test_a_denial_survives_a_kill_right_after_its_response(tmp_path: Path) -> None:
    with running(nodes := Nodes(tmp_path, 1, preset=presets.CLOSED)):
        assert nodes.request("GET /_admin/v1/cluster", by="alice").status == 403
        nodes.kill("n1")
        nodes.start()
        assert [event["account"] for event in nodes.json("audit", "list", "--search", "admin_get_cluster")] == ["alice"]


@pytest.mark.deep
def test_commands_name_a_dead_node_which_later_learns_what_it_missed(nodes: Nodes, tmp_path: Path) -> None:
    nodes.kill("n3")
    nodes.wait_for("degraded")
    nodes.json("limits", "set", "AKIABOB", "--requests", 0.001)
    assert [nodes.put("n1", f"missed/{key}").status for key in range(5)] == [201] * 5
    for command in (
        ["cluster", "status"],
        ["audit", "list"],
        ["cluster", "heal"],
        ["cluster", "support-bundle", tmp_path / "bundle.zip"],
    ):
        ended = nodes.amberio(*command)
        assert ended.code == 1 and "n3" in ended.out + ended.err, ended
    assert nodes.amberio("verify").code == 2
    nodes.start("n3")
    nodes.wait_for("healthy")
    assert nodes.json("cluster", "heal")["n3"]["healed"] >= 5
    wait_until(lambda: nodes.request("GET /", by="bob", at="n3").status == 503)
    nodes.json("limits", "remove", "AKIABOB")


@pytest.mark.deep
def test_a_node_that_hears_no_other_still_reports_and_audits_but_changes_nothing(nodes: Nodes) -> None:
    for node in ("n2", "n3"):
        os.kill(nodes.pid(node), signal.SIGSTOP)
    try:
        nodes.wait_for("unavailable")
        assert nodes.amberio("limits", "set", "alice", "--requests", 1).code == 2
        nodes.request("POST /_admin/v1/nodes/n1/heal", by="alice")
        assert "admin_heal_node" in nodes.amberio("audit", "list", "--kind", "denial").out
    finally:
        for node in ("n2", "n3"):
            os.kill(nodes.pid(node), signal.SIGCONT)
    nodes.wait_for("healthy")
    assert "alice" not in nodes.json("limits", "list")


@pytest.mark.deep
def test_a_cluster_is_verified_under_load_and_a_forged_event_is_refused(nodes: Nodes, tmp_path: Path) -> None:
    for body in (b"1", b"2"):
        nodes.put("n1", "forged", body)
    nodes.wait_until_replicated("forged")
    numbers, run = itertools.count(), tmp_path / "run"

    def write_until_copied() -> None:
        if (run / "run.json").exists():
            time.sleep(0.1)
        else:
            nodes.put(nodes.names[(number := next(numbers)) % 3], f"busy/{number % 20}", b"x")

    with repeating(write_until_copied, write_until_copied, write_until_copied):
        verdict = nodes.json("verify", "--out", run)
    assert verdict["status"] == "accepted" and all(sum(verdict["timeline"][node]) for node in nodes.names)
    assert (run / "report.html").exists()
    with max((nodes.root / "traces").glob("n2.*")).open("r+b") as trace:
        line = next(line for line in trace if b'"forged"' in line and b'"Accept"' in line and b'"generation":2' in line)
        trace.seek(-len(line), os.SEEK_CUR)
        trace.write(line.replace(b'"generation":2', b'"generation":7'))
    refused = nodes.amberio("verify", "--json")
    assert refused.code == 1 and [each["key"] for each in refused.json["refused"]] == ["forged"]


@pytest.mark.deep
def test_a_rolling_restart_under_load_fails_no_request(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 3, preset=presets.CLOSED, more=OPEN, limits={"lame_duck_s": 3})
    with running(nodes):
        nodes.wait_for("healthy")
        nodes.request("PUT /load")  # each write then reads the bucket, under a lease
        balancer = LoadBalancer(nodes)
        clients = [Client(nodes, balancer, name) for name in range(2)]
        steps = (balancer.check, *(client.write_and_read for client in clients))
        with repeating(*(lambda step=step: (step(), time.sleep(0.03)) for step in steps)):
            assert nodes.json("cluster", "restart", "--pause", 0) == {"restarted": nodes.names}
        assert [failure for client in clients for failure in client.failures] == []
        assert min(client.rounds for client in clients) > 10
        assert nodes.request("POST /_admin/v1/nodes/n2/restart?incarnation=1").status == 200
        listed = nodes.json("nodes", "list")
        assert [(each["status"], each["report"]["incarnation"]) for each in listed] == [("healthy", 2)] * 3
        nodes.request("POST /_admin/v1/nodes/n3/restart?incarnation=2")
        assert nodes.stop("n3") == 0, "SIGTERM during a restart ends the process"


def test_a_node_comes_back_from_an_intact_backup_only(tmp_path: Path) -> None:
    nodes, body = Nodes(tmp_path, 1, preset=presets.CLOSED, more=OPEN), random.randbytes(300_000)
    backup, damaged = tmp_path / "n1.zip", tmp_path / "damaged.zip"
    with running(nodes):
        which = ("--conf", nodes.config("n1"))
        nodes.put("n1", "kept", body)
        assert "stop it" in nodes.amberio("backup", "node", backup, *which).err
        assert "writes no trace" in nodes.amberio("verify").out
        nodes.kill("n1")
        nodes.json("backup", "node", backup, *which)
        assert "not empty" in nodes.amberio("restore", "node", backup, *which).err
        shutil.rmtree(nodes.disk("n1"))
        damaged.write_bytes(backup.read_bytes().replace(body[:16], bytes(16)))
        assert "damaged" in nodes.amberio("restore", "node", damaged, *which).err
        nodes.json("restore", "node", backup, *which)
        nodes.start()
        assert nodes.get("n1", "kept").body == body


@pytest.mark.deep
def test_a_configuration_moves_to_a_new_cluster_with_the_same_master_key(nodes: Nodes, tmp_path: Path) -> None:
    user, backup = nodes.user("mover", ["admin:Get*"], ["*"]), tmp_path / "backup.json"
    nodes.json("backup", "config", backup)
    other = {"auth": {"cluster_secret": "that-of-another-cluster"}}
    new = Nodes(tmp_path, 1, preset=presets.CLOSED, more=other)
    with running(new):
        assert "needs the master keys" in new.amberio("restore", "config", backup).err
        new.more = other | {"encryption": {"keys": [{"secret": SECRET}]}}
        new.config("n1")
        new.json("cluster", "reload")
        assert set(new.json("restore", "config", backup).values()) == {"created"}
        assert new.amberio("nodes", "list", **user).code == 0


@pytest.mark.deep
def test_on_a_full_disk_changes_go_on_and_are_audited_later(small_disk: Path, tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 1, preset=presets.CLOSED, more={"audit": {"directory": str(small_disk)}})
    with running(nodes):
        nodes.request("PUT /before")
        filler = fill(small_disk)
        assert nodes.request("PUT /meanwhile").status == 200
        assert "audit log" in nodes.amberio("cluster", "status").out
        assert "/meanwhile" in nodes.amberio("nodes", "logs", "n1").out
        filler.unlink()
        nodes.wait_for("healthy")
        nodes.kill("n1")
        nodes.start()
        assert [event["resource"] for event in nodes.json("audit", "list")] == ["/meanwhile", "/before"]
