"""Each of our manifests has only the gaps that the file of waivers beside it justifies (docs/verify/trace-modules.md).

The runs are deterministic. Those of the gate are also sequential scripts, so that the server's timing cannot change
their gaps. If a change of timing opens a gap in another run, choose a run that closes it.
"""

import json
import tomllib
from collections.abc import Callable, Mapping, Sequence
from functools import cache
from pathlib import Path
from typing import Final

import pytest

from checker.audit.manifests import audit_runs
from checker.replay.session import Session
from checker.replay.variation.gaps import read_waivers
from checker.support.resources import specs
from checker.verify import Options
from integration.traces.forgeries import CLUSTER
from integration.traces.healing_traces import healing_traces
from integration.traces.recombination import write
from integration.traces.tiering_traces import tiering_traces
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.subsystems.crash.log_recovery import trace_recoveries
from tracegen.amberio.targets.table import TARGETS
from tracegen.core.run_paths import RunPaths

Run = Callable[[Path], Path]
"""A function that writes a run or a log into an empty folder, and returns the path to audit."""


def simulated(target: str, scenario: str = "", seed: int = 1) -> Run:
    def run(folder: Path) -> Path:
        assert TARGETS[target].simulate(Case(seed, target, scenario), RunPaths(folder)).found == ()
        return folder

    return run


def incidents(*names: str) -> list[Run]:
    return [simulated("incidents", each) for each in names]


def handwritten(folder: Path) -> Path:
    return write(folder, [(each.path, each.behaviour()) for each in (*tiering_traces(), *healing_traces())], CLUSTER)


def recoveries(folder: Path) -> Path:
    (log := folder / "recovery.ndjson").write_bytes(trace_recoveries(2))
    return log


def scripted_log_tier(folder: Path) -> Path:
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


def scripted_former_origin(folder: Path) -> Path:
    """Write a trace in which one node alone empties a former origin. In a real run, the nodes cover for each other."""
    section = {"name": "settings", "number": 1, "content": "a", "digest": "saved"}
    read = {"sequence": 1, "sections": [section], "is_rewound": False, "at_origin": {"etag": "1"}}
    steps: list[dict[str, object]] = [
        {"event": "ReadManifest", "checkpoint": "c", **read},
        {"event": "LeaveOrigin"},
        {"event": "ListSeries", "checkpoint": "c"},
        {"event": "VacateOrigin"},
        {"event": "DeleteSeries", "checkpoint": "c"},
    ]
    lines = (step | {"node": "n1", "incarnation": 1, "seq": seq, "origin": "o"} for seq, step in enumerate(steps, 1))
    (folder / "n1.1.ndjson").write_text("".join(json.dumps(line) + "\n" for line in lines))
    return folder


def scripted_revalidation(folder: Path) -> Path:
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


def beginning(whole: Run, name: str, lines: int) -> Run:
    """Return the first lines of one log of a run, for a spec whose replay is slow."""

    def run(folder: Path) -> Path:
        log = whole(folder) / name
        log.write_text("".join(log.read_text().splitlines(keepends=True)[:lines]))
        return log

    return run


RUNS: Final[Mapping[str, Sequence[Run]]] = {
    "cache/manifest": [
        scripted_revalidation,
        beginning(simulated("cluster:cache", "shared-origin"), "cache.ndjson", 1500),
    ],
    "cache/pages": incidents("import-is-read-in-ranges"),
    "handover/manifest": incidents("slots-move-between-disks"),
    "logtiering/manifest": [scripted_log_tier, beginning(simulated("log-tier", seed=5), "log.ndjson", 1000)],
    "logtiering/recovery": [recoveries],
    "membership/manifest": [handwritten, *incidents("disk-is-swapped-during-a-move")],
    "order/manifest": incidents("changes-wait"),
    "pin/manifest": [beginning(simulated("cluster:cache", "shared-pins", seed=4), "cache.ndjson", 1500)],
    "recovery/checkpoint": [
        scripted_former_origin,
        simulated("incidents", "checkpoint-moves", seed=3),
        *incidents("checkpoint-is-kept-whole", "replaced-site", "outdated-checkpoint-is-replaced"),
    ],
    "recovery/fence": incidents("replaced-site", "replaced-site-restarts", "old-checkpoint-is-recovered"),
    "register/manifest": [handwritten, simulated("cluster:lookups"), *incidents("flush-is-late")],
    "retention/manifest": [*incidents("clock-jumps"), simulated("model-cluster", "locality,object_lock,versioning")],
    "striping/manifest": [
        *incidents("shards-are-misplaced", "two-of-six-disks-are-lost", "leaving-holder-is-down"),
        simulated("cluster", "stripes-collected-early"),
    ],
    "tiering/lookup": incidents("lookup-comes-late", "origin-is-indexed"),
    "upgrade/manifest": [simulated("cluster", "finalize-under-faults")],
    "volume/manifest": [simulated("volumes", seed=3)],
}
IN_GATE: Final = ("cache/pages",)
session: Final = cache(Session)


def test_every_manifest_is_audited() -> None:
    manifests = (path for path in specs().rglob("*.toml") if "event" in tomllib.loads(path.read_text()))
    assert {str(path.relative_to(specs()).with_suffix("")) for path in manifests} == RUNS.keys()


@pytest.mark.parametrize(
    "name", [pytest.param(each, marks=pytest.mark.gate if each in IN_GATE else pytest.mark.deep) for each in RUNS]
)
def test_each_gap_of_a_manifest_has_a_waiver(name: str, tmp_path_factory: pytest.TempPathFactory) -> None:
    """A manifest that extends another inherits its waivers."""
    file = specs() / f"{name}.toml"
    base = file.parent / tomllib.loads(file.read_text()).get("extends", file.name)
    waivers = read_waivers(each.with_suffix(".waivers.toml") for each in (base, file))
    runs = [run(tmp_path_factory.mktemp("run")) for run in RUNS[name]]
    verdict = audit_runs(runs, waivers, Options(file, timeout_s=600, session=session()))
    assert verdict.status == "accepted", "\n".join(
        [*(each.explanation for each in verdict.anomalies), *verdict.reasons]
    )
