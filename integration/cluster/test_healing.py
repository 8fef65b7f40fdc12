"""A node that was away catches up with unfinished uploads, slots are repaired on request, and tombstones go."""

import itertools
import json
import re
import sqlite3
import time
from collections.abc import Iterator
from typing import Any

import pytest

from impl.base.model import slot_of
from integration.support import presets
from integration.support.cluster import Nodes, Reply, blob, running, wait_until

pytestmark = pytest.mark.gate

LARGE = bytes(range(256)) * 400
CONVERGED_S = 60.0


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(
        Nodes(tmp_path_factory.mktemp("heal"), 3, preset=presets.ANONYMOUS_S3, healing={"every_s": 0.2})
    ) as started:
        yield started


@pytest.fixture(scope="module")
def apart(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """Nodes that heal only on request."""
    with running(
        Nodes(tmp_path_factory.mktemp("apart"), 3, preset=presets.ANONYMOUS_S3, healing={"enabled": False})
    ) as started:
        yield started


def repair(nodes: Nodes, node: str, slot: int, **options: object) -> Reply:
    """Ask a node to repair a slot, and return the response. A 503 is retried for up to 20 seconds.

    The source may be unreachable at first: a node that has just started reaches others before they have dialled it.
    """
    end_s = time.monotonic() + 20
    while True:
        reply = nodes.ask_as_node(node, "POST", f"/internal/v1/slots/{slot}/heal/repair", json.dumps(options).encode())
        if reply.status != 503 or time.monotonic() > end_s:
            return reply
        time.sleep(0.05)


def change_without(nodes: Nodes, away: str, prefix: str, count: int) -> list[str]:
    """Write, overwrite, delete and version objects while a node is down; return their paths."""
    others = itertools.cycle(name for name in nodes.names if name != away)
    paths = [f"{prefix}/{number}" for number in range(count)]
    for path in paths:
        nodes.put("n1", path, b"before")
    nodes.wait_until_replicated(*paths)
    nodes.kill(away)
    for number, (path, node) in enumerate(zip(paths, others, strict=False)):
        match number % 5:
            case 0:
                assert nodes.put(node, path, b"%d" % number).status == 201
            case 1:
                assert nodes.put(node, path, LARGE + b"%d" % number).status == 201
            case 2:
                assert nodes.delete(node, path).status == 200
            case 3:
                for body in (LARGE + b"old %d" % number, b"new"):
                    assert nodes.ask(node, "PUT", blob(path) + "?versioned=true", body).status == 201
            case _:
                pass  # unchanged
    return paths


def healed(nodes: Nodes, node: str) -> dict[str, float]:
    """Return a node's healing counters by name, such as the paths that were behind or healed, and the errors."""
    text = nodes.scrape(node).decode()
    return {name: float(value) for name, value in re.findall(r"^amberio_healing_(\w+)_total (\S+)", text, re.MULTILINE)}


@pytest.mark.deep
def test_a_node_that_was_away_catches_up_with_uploads_that_are_not_complete(nodes: Nodes) -> None:
    """The bytes of an uploaded part are in the slot of the object, not in that of the part's register."""
    assert nodes.ask("n1", "PUT", "/uploads").status == 200
    nodes.kill("n3")
    behind = 0
    for number in range(8):
        began = nodes.ask("n1", "POST", f"/uploads/k{number}?uploads").body.decode()
        (upload,) = re.findall("<UploadId>(.*)</UploadId>", began)
        sent = nodes.ask("n2", "PUT", f"/uploads/k{number}?partNumber=1&uploadId={upload}", LARGE)
        assert sent.status == 200
        behind += 2
    nodes.start("n3")
    deadline_s = time.monotonic() + CONVERGED_S
    while (found := healed(nodes, "n3"))["healed"] < behind:
        assert time.monotonic() < deadline_s and not found["errors"], found


def test_a_dry_run_counts_stale_objects_and_a_repair_updates_them(apart: Nodes) -> None:
    paths = change_without(apart, "n2", "apart", 10)
    apart.start("n2")
    behind = [path for number, path in enumerate(paths) if number % 5 != 4]
    before = [apart.record("n2", path) for path in paths]
    for path in paths:
        dry_run = repair(apart, "n2", slot_of(path), source_node_id="n1", paths=[path], dry_run=True)
        is_behind = path in behind
        assert (dry_run.status, dry_run.json["repaired_objects"]) == (200, int(is_behind)), dry_run.body
    assert [apart.record("n2", path) for path in paths] == before, "a dry run changes nothing"
    for path in paths:
        repaired = repair(apart, "n2", slot_of(path), source_node_id="n1").json
        assert (repaired["repaired_objects"], repaired["errors"]) == (int(path in behind), 0)
        again = repair(apart, "n2", slot_of(path), source_node_id="n1", paths=[path]).json
        assert (again["repaired_objects"], again["skipped_objects"]) == (0, 1)
    assert [apart.record("n2", path) for path in paths] == [apart.record("n1", path) for path in paths]


@pytest.mark.deep
def test_a_replica_that_is_ahead_takes_nothing_from_one_that_is_behind(apart: Nodes) -> None:
    (path, *_) = change_without(apart, "n3", "ahead", 1)
    apart.start("n3")
    before = apart.record("n1", path)
    assert repair(apart, "n1", slot_of(path), source_node_id="n3", paths=[path]).json["repaired_objects"] == 0
    assert apart.record("n1", path) == before


@pytest.mark.deep
@pytest.mark.parametrize(
    ("options", "reason"),
    [
        ({}, "source_node_id"),
        ({"source_node_id": "n9"}, "n9 holds no replica of slot 3"),
        ({"source_node_id": "n1"}, "cannot be repaired from itself"),
        ({"source_node_id": "n2", "paths": ["elsewhere"]}, "is not in slot 3"),
        ({"source_node_id": "n2", "extra": 1}, "extra"),
    ],
)
def test_an_invalid_repair_is_refused_with_the_reason(apart: Nodes, options: dict[str, Any], reason: str) -> None:
    reply = repair(apart, "n1", 3, **options)
    assert (reply.status, reply.code) == (400, "InvalidArgument")
    assert reason in reply.json["error"]["message"]


# -- tombstones --------------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def forgetting(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """Nodes that forget a deletion as soon as all of them have it."""
    healing = {"every_s": 0.2, "tombstone_grace_s": 0.1, "tombstones_every_s": 0.2}
    with running(Nodes(tmp_path_factory.mktemp("forget"), 3, preset=presets.ANONYMOUS_S3, healing=healing)) as started:
        yield started


def rows(nodes: Nodes, node: str, paths: list[str]) -> set[str]:
    """Return the subset of the paths that have a row in a node's database."""
    with sqlite3.connect(f"file:{nodes.disk(node) / 'registers.db'}?mode=ro", uri=True) as database:
        return {path for (path,) in database.execute("SELECT path FROM registers")} & set(paths)


def wait_until_forgotten(nodes: Nodes, paths: list[str]) -> None:
    wait_until(lambda: not any(rows(nodes, node, paths) for node in nodes.names))


@pytest.mark.deep
def test_a_tombstone_on_all_replicas_is_collected_and_its_path_can_be_rewritten(forgetting: Nodes) -> None:
    paths = [f"gone/{number}" for number in range(8)]
    for path in paths:
        forgetting.put("n1", path, b"before")
        assert forgetting.put("n1", path, b"again").json["generation"] == 2
        assert forgetting.delete("n2", path).json["generation"] == 3
    wait_until_forgotten(forgetting, paths)
    for path in paths:
        assert {forgetting.get(node, path).status for node in forgetting.names} == {404}
        assert forgetting.delete("n3", path).status == 404
        recreated = forgetting.put("n3", path, b"rewritten")
        # never a generation that a client has seen: conditions, versions and the origin rely on that
        assert (recreated.status, recreated.json["generation"]) == (201, 4)
        assert {forgetting.get(node, path).body for node in forgetting.names} == {b"rewritten"}
    metrics = forgetting.scrape().decode()
    assert float(re.findall(r"^amberio_tombstones_collected_total (\S+)", metrics, re.MULTILINE)[0]) >= len(paths)
