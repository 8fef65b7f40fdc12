"""A register's row that is corrupted on one replica is neither served nor spread, and is recovered from the others."""

import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from integration.support.cluster import Nodes, blob, running, wait_until

pytestmark = pytest.mark.gate

BODY = b"the body that was acknowledged"
TAGGING = b"<Tagging><TagSet><Tag><Key>colour</Key><Value>red</Value></Tag></TagSet></Tagging>"
CORRUPTIONS = {
    "a byte of its body": f"body = x'{(BODY[:-1] + b'!').hex()}'",
    "its head, which then cannot be decoded": "head = x'c1c1c1'",
    "its etag": "head = CAST(replace(CAST(head AS TEXT), 'text/plain', 'text/plaim') AS BLOB)",
    "what it has accepted": "accepted_round = accepted_round + 64",
    "what it has promised, in a text that is none": "promised_node = CAST(x'6eff' AS TEXT)",
}


@dataclass
class CorruptingNodes(Nodes):
    """A cluster in which only a read of a row can notice that it is corrupt."""

    def sections(self) -> dict[str, object]:
        return {"healing": {"every_s": 600, "parts_every_s": 600}, "s3": {"anonymous": True}}

    def corrupt(self, node: str, path: str, change: str) -> None:
        """Change a row behind the node's back, once it is no longer in the node's memory."""
        assert self.put(node, "another", b"the one that the node has in memory").status in (200, 201)
        self.wait_until_replicated("another")
        with sqlite3.connect(self.disk(node) / "registers.db", timeout=20) as database:
            assert database.execute(f"UPDATE registers SET {change} WHERE path = ?", (path,)).rowcount == 1
        database.close()

    def metric(self, node: str, name: str) -> float:
        text = self.scrape(node).decode()
        return next(float(line.split()[1]) for line in text.splitlines() if line.startswith(f"{name} "))


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[CorruptingNodes]:
    with running(CorruptingNodes(tmp_path_factory.mktemp("corrupt"), 3, limits={"cache_bytes": 1})) as started:
        assert started.ask("n1", "PUT", "/bucket").status == 200
        yield started


def written(nodes: CorruptingNodes, key: str) -> str:
    """Write an object, and wait until all replicas have it."""
    path = f"bucket/{key}"
    assert nodes.ask("n1", "PUT", f"/{path}", BODY, {"content-type": "text/plain"}).status == 200
    nodes.wait_until_replicated(path)
    return path


@pytest.mark.deep
@pytest.mark.parametrize("what", CORRUPTIONS)
def test_a_row_that_is_corrupted_is_not_served_and_is_recovered(nodes: CorruptingNodes, what: str) -> None:
    path = written(nodes, f"read-{len(what)}")
    recovered = nodes.metric("n3", "amberio_registers_recovered_total")
    nodes.corrupt("n3", path, CORRUPTIONS[what])
    response = nodes.get("n3", path)
    assert (response.status, response.body) == (200, BODY)
    wait_until(lambda: nodes.metric("n3", "amberio_registers_recovered_total") == recovered + 1)
    assert nodes.metric("n3", "amberio_registers_lost") == 0
    response = nodes.get("n3", path)
    assert (response.status, response.body) == (200, BODY)


@pytest.mark.deep
@pytest.mark.parametrize("what", CORRUPTIONS)
def test_a_change_through_a_node_whose_row_is_corrupt_keeps_the_body(nodes: CorruptingNodes, what: str) -> None:
    path = written(nodes, f"tagged-{len(what)}")
    nodes.corrupt("n3", path, CORRUPTIONS[what])
    assert nodes.ask("n3", "PUT", f"/{path}?tagging", TAGGING).status == 200
    for node in nodes.names:
        assert nodes.get(node, path).body == BODY
        assert b"colour" in nodes.ask(node, "GET", f"/{path}?tagging").body


def test_a_list_and_a_write_do_not_fail_at_a_node_with_a_row_that_cannot_be_decoded(nodes: CorruptingNodes) -> None:
    path = written(nodes, "undecodable")
    nodes.corrupt("n3", path, "head = x'c1c1c1'")
    for node in ("n3", "n1"):
        listed = nodes.ask(node, "GET", "/bucket?prefix=undecodable")
        assert listed.status == 200 and b"<Key>undecodable</Key>" in listed.body
    nodes.corrupt("n3", path, "head = x'c1c1c1'")
    assert nodes.put("n3", path, b"another body").status == 201
    assert nodes.get("n3", path).body == b"another body"
    assert nodes.ask("n3", "GET", blob(path)).status == 200


def test_the_only_copy_of_a_corrupt_row_is_not_served_and_all_else_is(tmp_path: Path) -> None:
    with running(CorruptingNodes(tmp_path, 1, limits={"cache_bytes": 1})) as alone:
        for path in ("a", "b", "c"):
            assert alone.put("n1", path, BODY).status == 201
        alone.corrupt("n1", "b", "head = x'c1c1c1'")
        assert alone.get("n1", "b").status == 500
        assert [item["path"] for item in alone.page("n1", limit="1")["items"]] == ["a"]
        assert [item["path"] for item in alone.page("n1")["items"]] == ["a", "another", "c"]
        assert alone.put("n1", "b", b"rewritten").status == 201
        assert alone.get("n1", "b").body == b"rewritten"
