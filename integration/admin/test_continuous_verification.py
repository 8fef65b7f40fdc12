"""A cluster verifies itself while it serves: in bounded space, through kills, and with an alert for a bug."""

import re
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

import pytest
import yaml

from impl.base import metrics
from impl.tests.moved import assert_moved
from integration.support import presets
from integration.support.cluster import Nodes, running, wait_until
from tracegen.amberio.mutants.process import with_changes, write_changes

pytestmark = pytest.mark.gate

ALERTS: Final = Path(__file__).parents[2] / "examples/deploy/monitoring/alerts.yaml"
CHECKED: Final = 'verification_events_total{outcome="checked"}'
SMALL_BYTES: Final = 2**16


@dataclass
class Verifying(Nodes):
    """A cluster with continuous verification. Tests trigger each pass themselves, unless they set `verify_every_s`."""

    mutant: str = ""

    def command(self, node: str) -> list[str]:
        if not self.mutant:
            return super().command(node)
        command, changes = super().command(node), self.root / f"{node}.changes.json"
        write_changes([self.mutant], changes)
        return list(with_changes(command, changes))

    def work(self, folder: str, count: int = 20, nodes: tuple[str, ...] = ("n1", "n2", "n3")) -> None:
        """Write each of some paths through each node, and read it."""
        for number in range(count):
            for node in nodes:
                assert self.put(node, f"{folder}/{number}", node.encode()).status in (200, 201)
            self.get(nodes[0], f"{folder}/{number}")

    def verdict(self) -> Any:
        return self.amberio("verify", "--json", at="n2").json

    def restart(self, node: str) -> None:
        self.kill(node)
        self.start(node)
        wait_until(lambda: self.request("GET /_admin/v1/traces").status == 200)


def cluster(root: Path, mutant: str = "", **trace: float) -> Verifying:
    more = {"trace": {"verify_every_s": 1800, "share": 0.5, **trace}}
    return Verifying(root, 3, trace=True, preset=presets.ADMINISTERED, more=more, mutant=mutant)


@pytest.mark.deep
def test_a_cluster_verifies_and_deletes_its_traces_through_a_kill_of_the_verifier(tmp_path: Path) -> None:
    with running(cluster(tmp_path)) as nodes:
        nodes.work("a")
        first = nodes.verdict()
        assert (first["status"], first["skipped"]) == ("accepted", 0), first
        assert 3 < first["traces"] < 20, "about half of the paths"
        nodes.work("a")
        written_bytes = nodes.total("trace_bytes")
        assert nodes.request("POST /_admin/v1/nodes/n1/verification").status == 200
        wait_until(lambda: list(tmp_path.glob("traces/n1.verification/pass-*/run.json")))
        nodes.restart("n1")
        nodes.work("a")
        assert_moved(nodes.scrape(), metrics.TRACE_BYTES, metrics.UNVERIFIED_SECONDS)
        second = nodes.verdict()
        assert (second["status"], second["skipped"]) == ("accepted", 0), second
        assert second["events"] > 1.5 * first["events"]
        assert_moved(nodes.scrape(), metrics.VERIFICATION_EVENTS)
        # a background job may have added an event during that pass, whose segment only the next one deletes
        assert nodes.verdict()["status"] != "refused"
        assert nodes.total("trace_bytes") < written_bytes / 10
        assert nodes.total("verification_restarts_total") == 0


@pytest.mark.deep
def test_a_planted_bug_raises_the_alert_until_its_evidence_is_removed(tmp_path: Path) -> None:
    rules = (rule for group in yaml.safe_load(ALERTS.read_bytes())["groups"] for rule in group["rules"])
    expression = next(rule["expr"] for rule in rules if rule["alert"] == "AmberioTraceRefused")
    (series,) = re.findall(r"^amberio_(\w+) > 0$", expression)
    with running(cluster(tmp_path, "promise-forgets-accepted", verify_every_s=2, share=1)) as nodes:
        assert nodes.total(series) == 0
        nodes.work("a", 1)
        wait_until(lambda: nodes.total(series) > 0, timeout_s=300, every_s=0.5)
        nodes.restart("n1")
        assert_moved(nodes.scrape(), metrics.VERIFICATION_REFUSALS)
        problems = nodes.request("GET /_admin/v1/cluster", at="n2").json["problems"]
        evidence = Path(next(text for text in problems if "has refused" in text).rpartition(" ")[2])
        assert "a/0" in evidence.read_text()
        assert (evidence.parent / "report.html").exists()
        assert nodes.amberio("verify").code == 1
        shutil.rmtree(evidence.parent)
        assert not any(str(evidence) in text for text in nodes.request("GET /_admin/v1/cluster").json["problems"])


@pytest.mark.deep
def test_traces_stay_bounded_while_a_node_is_down_and_verification_then_begins_again(tmp_path: Path) -> None:
    with running(cluster(tmp_path, share=1, bytes_max=SMALL_BYTES)) as nodes:
        nodes.kill("n3")
        nodes.work("old", 60, ("n1", "n2"))
        assert nodes.verdict()["status"] == "unchecked"
        assert SMALL_BYTES / 2 < nodes.total("trace_bytes", "n1") <= SMALL_BYTES
        nodes.start("n3")
        wait_until(lambda: "begins again" in nodes.verdict()["reasons"][0])
        assert_moved(nodes.scrape(), metrics.VERIFICATION_RESTARTS)


@pytest.mark.deep
def test_it_can_be_switched_on_in_a_cluster_with_data_one_node_at_a_time(tmp_path: Path) -> None:
    nodes = cluster(tmp_path, share=1)
    nodes.trace, more, nodes.more = False, nodes.more, {}
    with running(nodes):
        nodes.work("old", 5)
        nodes.trace, nodes.more = True, more
        for node in nodes.names:
            nodes.stop(node)
            nodes.start(node)
            nodes.wait_for("healthy")
            nodes.work("old", 5)
        assert "begins again" in nodes.verdict()["reasons"][0]
        for _ in range(2):
            nodes.work("old", 5)
            nodes.work("new", 5)
            verdict = nodes.verdict()
            assert verdict["status"] == "accepted", verdict
            assert min(verdict["events"], verdict["skipped"]) > 100


@pytest.mark.deep
def test_old_paths_are_still_checked_after_changes_of_disks_members_and_the_verifying_node(tmp_path: Path) -> None:
    """The new node sorts first, so it takes over the checkpoint, and each other node gets another number in TLC."""

    def assert_all_is_checked(*through: str) -> None:
        nodes.work("old", 3, through)
        verdict = nodes.verdict()
        assert (verdict["status"], verdict["skipped"]) == ("accepted", 0), verdict

    nodes = cluster(tmp_path, share=1)
    nodes.replication = {"total_slots": 8}
    with running(nodes):
        nodes.work("idle", 1)
        assert_all_is_checked("n1", "n3")

        nodes.kill("n3")
        shutil.rmtree(nodes.disk("n3"))
        nodes.start("n3")
        nodes.wait_for("healthy")
        assert_all_is_checked("n1", "n3")

        nodes.json("members", "replace", "n1", "n0", "--address", nodes.address("n0"))
        nodes.start("n0")
        nodes.wait_until_moved("n2")
        assert_all_is_checked("n0", "n3")

        nodes.kill("n1")
        nodes.kill("n0")
        nodes.json("members", "dead", "n0", at="n2")
        wait_until(lambda: nodes.verdict()["status"] == "accepted", timeout_s=120)
        nodes.work("idle", 1, ("n3",))
        _forge_generation(max(tmp_path.glob("traces/n3.*.ndjson*"), key=lambda file: file.stat().st_mtime_ns))
        assert [refusal["key"] for refusal in nodes.verdict()["refused"]] == ["idle/0"]
        assert nodes.total("verification_restarts_total", "n2") == 0


def _forge_generation(segment: Path) -> None:
    """Change `was_generation` from 3 to 2 in a Promise event of the path `idle/0`.

    Only events from before the test's changes of disks and members contradict the forgery.
    """
    found = re.search(rb'"Promise".*"idle/0".*"was_generation":(3)', segment.read_bytes())
    assert found is not None
    with segment.open("r+b") as opened:
        opened.seek(found.start(1))
        opened.write(b"2")
