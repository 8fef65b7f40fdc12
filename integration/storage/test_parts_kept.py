"""A node's disk holds just the parts that its heads name: bad ones are restored, unnamed ones go."""

import hashlib
import re
import sqlite3
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, blob, read_files, running, wait_until
from integration.support.presets import Preset

pytestmark = pytest.mark.deep

LARGE = bytes(range(256)) * 400
GRACE_S = 3.0
"""The grace period before an unreferenced part is collected. No upload in these tests may take longer."""


@dataclass
class KeepingNodes(Nodes):
    """A cluster whose parts a test inspects."""

    preset: Preset = presets.ANONYMOUS_S3

    def counted(self, node: str, prefix: str) -> dict[str, float]:
        """Return a node's counters named `PREFIX_NAME_total`, keyed by NAME."""
        text = self.scrape(node).decode()
        return {name: float(value) for name, value in re.findall(rf"^{prefix}_(\w+)_total (\S+)", text, re.MULTILINE)}

    def parts(self, node: str) -> dict[str, Path]:
        return {file.name: file for file in self.disk(node).glob("slots/*/parts/*")}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KeepingNodes]:
    healing = {"every_s": 600, "parts_every_s": 0.2, "parts_grace_s": GRACE_S, "scrub_bytes_per_s": 64 * 1024 * 1024}
    limits = {"cache_bytes": 1}  # so that reads go to the database
    with running(KeepingNodes(tmp_path_factory.mktemp("kept"), 3, limits=limits, healing=healing)) as started:
        assert started.ask("n1", "PUT", "/bucket").status == 200
        yield started


def digest(body: bytes) -> str:
    return hashlib.sha256(body).hexdigest()


def test_a_part_that_is_corrupted_or_vanishes_is_fetched_again_though_nobody_reads_it(nodes: KeepingNodes) -> None:
    corrupt, lost = LARGE + b"corrupt", LARGE + b"lost"
    for path, body in (("corrupt", corrupt), ("lost", lost)):
        assert nodes.put("n1", path, body).status == 201
    nodes.wait_until_replicated("corrupt", "lost")
    files = nodes.parts("n2")
    files[digest(corrupt)].write_bytes(corrupt[:-1] + b"!")
    files[digest(lost)].unlink()
    wait_until(lambda: read_files(nodes.disk("n2"), "slots/*/parts/*").get(files[digest(lost)]) == lost)
    wait_until(lambda: read_files(nodes.disk("n2"), "slots/*/parts/*").get(files[digest(corrupt)]) == corrupt)
    assert (nodes.disk("n2") / "corrupt" / digest(corrupt)).exists(), "the corrupt file is kept for diagnosis"
    wait_until(lambda: nodes.counted("n2", "amberio_scrub")["repaired"] == 1)
    wait_until(lambda: nodes.counted("n2", "amberio_scrub")["bytes"] >= len(lost))
    assert nodes.counted("n2", "amberio_scrub")["corrupt"] == 1


def test_a_small_body_that_is_corrupted_in_its_row_is_rewritten(nodes: KeepingNodes) -> None:
    body = b"a body that rides in the head"
    assert nodes.put("n1", "small", body).status == 201
    assert nodes.ask("n1", "PUT", "/bucket/small", body).status == 200
    for path in ("small", "bucket/small"):
        nodes.wait_until_replicated(path)
        nodes.put("n3", "another", b"the one that n3 has in memory")
        nodes.wait_until_replicated("another")
        before = nodes.counted("n3", "amberio_registers")["recovered"]
        with sqlite3.connect(nodes.disk("n3") / "registers.db", timeout=20) as database:
            database.execute("UPDATE registers SET body = ? WHERE path = ?", (body[:-1] + b"!", path))
        database.close()
        wait_until(lambda before=before: nodes.counted("n3", "amberio_registers")["recovered"] > before)
        with sqlite3.connect(nodes.disk("n3") / "registers.db", timeout=20) as database:
            assert database.execute("SELECT body FROM registers WHERE path = ?", (path,)).fetchone() == (body,)
        database.close()


def see_a_part_collected(nodes: KeepingNodes, path: str) -> None:
    """Write and delete an object, and wait until its part is gone everywhere, and with it all older garbage."""
    body = LARGE + path.encode()
    assert nodes.put("n1", path, body).status == 201
    nodes.wait_until_replicated(path)
    assert nodes.delete("n2", path).status == 200
    wait_until(lambda: all(digest(body) not in nodes.parts(node) for node in nodes.names))
    passes = {node: nodes.counted(node, "amberio_gc")["passes"] for node in nodes.names}
    wait_until(lambda: all(nodes.counted(node, "amberio_gc")["passes"] > passes[node] for node in nodes.names))


def test_only_unreferenced_parts_are_collected_after_the_grace_period(nodes: KeepingNodes) -> None:
    kept, older = LARGE + b"kept", LARGE + b"older"
    assert nodes.put("n1", "stays", kept).status == 201
    for body in (older, b"new"):
        assert nodes.ask("n1", "PUT", blob("versions") + "?versioned=true", body).status == 201
    began = nodes.ask("n1", "POST", "/bucket/whole?uploads").body.decode()
    (upload,) = re.findall("<UploadId>(.*)</UploadId>", began)
    part = LARGE + b"part"
    sent = nodes.ask("n1", "PUT", f"/bucket/whole?partNumber=1&uploadId={upload}", part)
    assert sent.status == 200
    see_a_part_collected(nodes, "goes")
    for node in nodes.names:
        assert {digest(kept), digest(older), digest(part)} <= nodes.parts(node).keys()
        assert nodes.counted(node, "amberio_parts")["collected"] >= 1
    named = f"<Part><PartNumber>1</PartNumber><ETag>{sent.headers['etag']}</ETag></Part>"
    document = f"<CompleteMultipartUpload>{named}</CompleteMultipartUpload>"
    assert nodes.ask("n3", "POST", f"/bucket/whole?uploadId={upload}", document.encode()).status == 200
    see_a_part_collected(nodes, "goes-too")
    assert nodes.ask("n2", "GET", "/bucket/whole").body == part
    assert nodes.get("n2", "stays").body == kept
    assert nodes.ask("n2", "GET", blob("versions") + "?version=1").body == older


@pytest.mark.parametrize("reader", ["n1", "n3"])
def test_a_replica_that_a_read_finds_behind_heals_that_path(nodes: KeepingNodes, reader: str) -> None:
    """The row is deleted behind the node's back, so its digests show nothing missing: only a read can find out."""
    path = f"behind/{reader}"
    assert nodes.put("n1", path, b"here").status == 201
    nodes.wait_until_replicated(path)
    with sqlite3.connect(nodes.disk("n3") / "registers.db", timeout=20) as database:
        database.execute("DELETE FROM registers WHERE path = ?", (path,))
    database.close()
    assert nodes.put("n3", "another", b"the one that n3 has in memory").status in (200, 201)
    nodes.wait_until_replicated("another")
    before = nodes.counted(reader, "amberio_read_repair")["found"]
    assert nodes.get(reader, path).body == b"here"
    wait_until(lambda: row(nodes, "n3", path))
    assert nodes.counted(reader, "amberio_read_repair")["found"] > before
    wait_until(lambda: nodes.counted("n3", "amberio_healing")["healed"] >= 1)


def row(nodes: KeepingNodes, node: str, path: str) -> object:
    """Return a path's row in a node's own database, or None."""
    with sqlite3.connect(nodes.disk(node) / "registers.db", timeout=20) as database:
        found = database.execute("SELECT accepted_node FROM registers WHERE path = ?", (path,)).fetchone()
    database.close()
    return found
