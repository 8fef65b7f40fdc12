"""Whether replicas have converged: the same heads, and each with its body on the disk."""

import json
from pathlib import Path
from typing import Any

import pytest

from checker.systems.amberio.operations import ObjectOperation
from tracegen.amberio.cluster.audits import IN_HEAD_BYTES_MAX, ReplicaHeads

NODES = ("n1", "n2", "n3")
DIGEST = "ab" * 32


def accepted(generation: int, etag: str = "e") -> dict[str, Any]:
    return {"event": "Accept", "path": "k", "generation": generation, "etag": etag, "versions": [generation]}


def held(root: Path, *last: dict[str, Any]) -> ReplicaHeads:
    """Return the replicas' heads from traces in which each accepts generation 1, and then logs its event in `last`."""
    for node, event in zip(NODES, last, strict=True):
        events = [{"event": "Read", "path": "k", "generation": 0, "replicas": NODES}, accepted(1), event]
        file = root / "traces" / f"{node}.1.ndjson"
        file.parent.mkdir(exist_ok=True)
        file.write_text("".join(json.dumps(line, separators=(",", ":")) + "\n" for line in events))
    found = ReplicaHeads(root / "traces")
    found.read_on()
    return found


@pytest.mark.parametrize("late", [accepted(1), accepted(2, "other"), {"event": "Collect", "path": "k"}])
def test_a_replica_with_a_different_head_is_reported(late: dict[str, Any], tmp_path: Path) -> None:
    assert held(tmp_path, accepted(2), accepted(2), accepted(2)).differences() == []
    (line,) = held(tmp_path, accepted(2), accepted(2), late).differences()
    assert line.startswith("k: n1 has generation 2, n2 has generation 2, n3 has generation ")


def put(size_bytes: int, **changed: Any) -> ObjectOperation:
    fields: dict[str, Any] = {"client": "c", "op": 1, "kind": "put", "path": "k", "node": "n1", "outcome": "ok"}
    fields |= {"invoke_us": 1, "return_us": 2, "generation": 2, "sha256": DIGEST, "size_bytes": size_bytes}
    return ObjectOperation(**{**fields, **changed})


def test_a_replica_without_the_body_of_its_head_is_named(tmp_path: Path) -> None:
    newest = held(tmp_path, accepted(2), accepted(2), accepted(2))
    for node in NODES:
        part = tmp_path / "disks" / node / "slots/7/parts" / DIGEST
        part.parent.mkdir(parents=True)
        part.touch()
    large = put(IN_HEAD_BYTES_MAX + 1)
    assert newest.lacking([large], tmp_path / "disks") == []
    part.rename(part.with_name("another"))
    assert newest.lacking([large], tmp_path / "disks") == [f"n3 holds generation 2 of k without its body {DIGEST[:12]}"]
    others = [put(IN_HEAD_BYTES_MAX), put(100_000, parts=2), put(100_000, outcome="failed"), put(100_000, generation=1)]
    assert newest.lacking(others, tmp_path / "disks") == [], "their bodies are in the head, in pieces, or replaced"
    assert newest.lacking([large], tmp_path / "elsewhere") == []
