"""Short logs for test_audits.py, in which each step matters. They close the gaps that simulated runs leave by chance.

Each function writes into an empty folder, and returns the path to audit.
"""

import json
import tomllib
from collections.abc import Mapping, Sequence
from pathlib import Path

from checker.support.resources import specs


def log_tier(folder: Path) -> Path:
    """Write a log in which steps directly follow those that they need, which is rare among concurrent nodes."""
    lines: list[str] = []

    def add(*events: str, node: str = "n1", **fields: object) -> None:
        lines.extend(json.dumps({"event": each, "node": node, **fields}) + "\n" for each in events)

    def append(seq: int, key: str, *parts: str, found: int = 0, is_tombstone: bool = False) -> None:
        write, at = f"w{seq}", -1 if key.startswith("/x/") else seq - 1
        if at >= 0:
            add("ReadForWrite", write=write, key=key, at=at, found=found)
        add("Append", seq=seq, write=write, key=key, read_at=at, parts=parts, is_tombstone=is_tombstone)
        add("Apply", seq=seq)

    def commit(proposal: str, version: int, *runs: object, floor: int = 0) -> None:
        add(proposal, "Manifest", term=1, version=version, floor=floor, runs=runs)
        add("Hold", term=1, version=version)

    first, second, base = (
        {"first": start, "last": last, "term": 1, "number": number}
        for number, (start, last) in enumerate([(1, 2), (3, 5), (1, 5)], start=1)
    )
    add("Recover", applied=0, purged=0)
    add("Elect", term=1)
    commit("Fence", 1)
    append(1, "/x/1")
    append(2, "a", "/x/1")
    add("Acknowledge", seq=2, write="w2")
    add("Configure", followers=["n2"], is_manual=False)
    add("Release", seq=2, by_operator=False)
    add("Seal", "Upload", run=first)
    commit("Propose", 2, first)
    add("Advance", version=2)
    add("Trim", "Purge", "Keep", seq=2)
    add("ReadForWrite", write="w3", key="b", at=2, found=0)
    add("Append", seq=3, write="w3", key="b", read_at=2, parts=[], is_tombstone=False)
    add("Checkpoint")
    add("Apply", seq=3)
    add("Checkpoint", node="n2")
    add("Recover", applied=2, purged=2)
    add("Keep", seq=2)
    add("Apply", seq=3)
    append(4, "a", found=2, is_tombstone=True)
    append(5, "b", found=3)
    add("Release", seq=5, by_operator=True)
    add("Seal", "Upload", run=second)
    commit("Propose", 3, first, second)
    add("Seal", "Upload", run=base)
    commit("Propose", 4, base, floor=5)
    add("Collect", term=1, of=1, number=4)
    add("Drop", run=first)
    add("Collect", term=1, of=1, number=1)
    add("Consult", key="/x/1", at=5, found=0)
    add("Advance", node="n2", version=4)
    add("Rehydrate", "Keep", "Trim", node="n2", seq=5)
    add("Begin", node="n2", request="r1", view="recent", seq=5)
    add("Read", node="n2", request="r1", key="a", at=5, found=0)
    add("Respond", node="n2", request="r1", seq=5)
    add("End", node="n2", request="r1")
    add("Elect", node="n2", term=2)
    add("Fence", "Manifest", node="n2", term=2, version=5, floor=5, runs=[base])
    add("Hold", node="n2", term=2, version=5)
    add("Collect", node="n2", term=2, of=2, number=3)
    append(6, "a")
    add("Recover", applied=6, purged=2)
    add("Recover", applied=5, purged=2)
    add("Apply", seq=6)
    (log := folder / "log.ndjson").write_text("".join(lines))
    return log


def checkpoint(folder: Path) -> Path:
    """Write a trace in which one node alone saves and moves a checkpoint. In a real run, nodes cover for each other."""
    section = {"name": "settings", "number": 1, "content": "a", "digest": "saved"}
    read = {"sequence": 1, "sections": [section], "is_rewound": False, "at_origin": {"etag": "1"}}
    noted = {"sequence": 1, "settings": section, "generations": [["bucket", 1]]}
    steps: list[dict[str, object]] = []
    for origin in ("first", "second"):
        series = {"origin": origin, "checkpoint": f"at-{origin}"}
        steps += [
            {"event": "ReadManifest", **series, **read},
            {"event": "NoteManifest", **series, **noted},
            {"event": "DeferRemoval", "checkpoint": "tables", "removal": origin},
            {"event": "BeginSave", "checkpoint": "tables"},
            {"event": "LeaveOrigin", "origin": origin},
            {"event": "EndSave", "checkpoint": "tables"},
            {"event": "ShipRemoval", "checkpoint": "tables", "removal": origin},
            {"event": "ListSeries", **series},
            {"event": "VacateOrigin", "origin": origin},
            {"event": "DeleteSeries", **series},
        ]
    _write_trace(folder, 1, steps)
    return folder


def collection(folder: Path) -> Path:
    """Write a trace in which a shard can be collected only because a restart has ended a pin."""
    start = {"event": "Start", "schema": 3, "cluster_id": "scripted", "nodes": ["n1"]}

    def step(event: str, task: int, *causes: int, **fields: object) -> dict[str, object]:
        common = {"stripe": "0/a.1.1-0-1-rs", "task": ["n1", 2, task], "cause": [f"n1.2.{seq}" for seq in causes]}
        return {"event": event, **common, **fields}

    _write_trace(folder, 1, [start, step("PinStripe", 1)])
    after_restart = [
        start,
        step("LocateStripe", 2, epoch=0, replicas=["n1"], active=1),
        step("MarkShard", 2, index=1),
        step("VerifyShards", 2, 3, indexes=[0]),
        step("MarkShard", 3, index=0),
        step("DenyStripe", 3, 5),
        step("CollectShard", 3, 6, index=0, replicas=["n1"]),
    ]
    _write_trace(folder, 2, after_restart)
    return folder


def revalidation(folder: Path) -> Path:
    """Write a log in which a hit depends on the time of the latest miss. In a short run, any time would do."""
    common = {"node": "n1", "key": "k", "term": 1, "replicas": ["n1"], "object": "a", "headers": "*", "client": 1}
    exchange = ("Begin", "Route", "Note", "Dispatch", "Ask", "Route", "Publish", "Store")
    misses = ({"request": f"miss-{at_ms}", "max_age_ms": 0, "at_ms": at_ms, "installs": True} for at_ms in (0, 5000))
    hit = {"request": "hit", "max_age_ms": 1000, "at_ms": 5500, "is_list": False, "may_be_stale": False}
    events = [
        {"event": "SetTtl", "ttl_ms": 1000, "serves_stale": False},
        *(miss | {"event": each} for miss in misses for each in exchange),
        *(hit | {"event": each} for each in ("Begin", "Route", "Read", "Answer")),
    ]
    kinds = tomllib.loads((specs() / "cache/manifest.toml").read_text())["event"]
    with (log := folder / "cache.ndjson").open("w") as file:
        for event in (common | each for each in events):
            own = {"event", "node", "key", *kinds[event["event"]]["fields"]}  # any other field would be a gap
            print(json.dumps({name: value for name, value in event.items() if name in own}), file=file)
    return log


def pin(folder: Path) -> Path:
    """Write a log in which one node releases a surplus block, and another one then loses the last copy."""
    members, replicas, lines = ["n1", "n2", "n3"], ["n1", "n2"], list[str]()

    def add(event: str, node: str = "n1", **fields: object) -> None:
        lines.append(json.dumps({"event": event, "node": node, "key": "k", **fields}) + "\n")

    def inspect(maintainer: str, body: object, held: Sequence[object], *, is_exclusive: bool) -> None:
        settings = {"members": members, "replicas": replicas, "copies": 1, "is_exclusive": is_exclusive}
        add("BeginRound", maintainer=maintainer, **settings)
        for node in members:
            add("Poll", node, maintainer=maintainer)
        for node in replicas:
            add("Inspect", node, maintainer=maintainer, entries=[{"body": body, "isComplete": True}], held=held)

    for maintainer, name, count, is_exclusive in (("m1", "a", 1, False), ("m2", "b", 2, True), ("m3", "c", 1, True)):
        body, blocks = {"name": name, "blocks": count}, [{"name": name, "number": at + 1} for at in range(count)]
        inspect(maintainer, body, blocks, is_exclusive=is_exclusive)
        if is_exclusive:
            add("ReadRegister", maintainer=maintainer, body=body)
        add("Report", maintainer=maintainer)
        add("Release", "n2", blocks=blocks)
        add("Change")
        inspect(maintainer, body, [], is_exclusive=is_exclusive)
        for node in replicas:
            add("Change", node)
    (log := folder / "cache.ndjson").write_text("".join(lines))
    return log


def _write_trace(folder: Path, incarnation: int, steps: Sequence[Mapping[str, object]]) -> None:
    lines = ({**step, "node": "n1", "incarnation": incarnation, "seq": seq} for seq, step in enumerate(steps, 1))
    (folder / f"n1.{incarnation}.ndjson").write_text("".join(json.dumps(line) + "\n" for line in lines))
