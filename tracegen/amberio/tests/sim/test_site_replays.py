"""TLC refuses bugs in the fence, the checkpoint, upgrades, moves and the order of shipping, at the broken action."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import pytest

from impl.storage.records import INCARNATIONS
from tracegen.amberio.cluster.checking import check_log
from tracegen.amberio.search.isolation import run_isolated
from tracegen.amberio.targets.case import Case

Line = dict[str, object]
UPGRADE: Final = "spec/upgrade/manifest.toml"
FENCE: Final = "spec/recovery/fence.toml"
CHECKPOINT: Final = "spec/recovery/checkpoint.toml"
BOTH: Final = ("n1", "n2")


def refused_events(folder: Path, manifest: str, lines: Sequence[Line]) -> list[str]:
    """Write the lines as the traces of their nodes, replay them, and return the kinds of the refused events."""
    lines = [{"incarnation": 1} | line for line in lines]
    for node, incarnation in {(line["node"], line["incarnation"]) for line in lines}:
        own = enumerate((line for line in lines if (line["node"], line["incarnation"]) == (node, incarnation)), 1)
        text = "".join(json.dumps(line | {"seq": seq}) + "\n" for seq, line in own)
        (folder / f"{node}.{incarnation}.ndjson").write_text(text)
    verdict = check_log(folder, manifest)
    refused = [each.event.action for each in verdict.check("trace").anomalies if each.event]
    if not refused and verdict.status != "accepted":
        pytest.fail(f"the traces were not checked: {verdict.reasons}")
    return refused


def of_upgrade(node: str, event: str, **fields: object) -> Line:
    return {"node": node, "event": event, "version": 2, **fields}


def of_fence(event: str, **fields: object) -> Line:
    process = {"id": "p", "disk": "d", "may_claim": False}
    return {"node": "n1", "event": event, "fence": "f", "process": process, **fields}


def of_checkpoint(event: str, **fields: object) -> Line:
    return {"node": "n1", "event": event, "origin": "o", "checkpoint": "c", **fields}


def fence(site: str, state: str) -> Line:
    return {"owner": {"id": site, "lineage": site, "epoch": 0}, "state": state, "lease_ms": 1000}


def lease(site: str) -> Line:
    held = fence(site, "held")
    return of_fence("ReadFence", site=held["owner"], found=held, at_origin={"etag": "read"})


def release(site: str, condition: str) -> Line:
    return of_fence("WriteFence", new=fence(site, "released"), waited_ms=0, at_origin={"condition": condition})


def finalization(confirmation: str | None) -> list[Line]:
    """Return the events with which n2 finalizes, after the given event of n1, or else without n1."""
    members = BOTH if confirmation else ["n2"]
    prepared = [of_upgrade("n2", "PrepareVersion", peer="n1", cause=[confirmation])] if confirmation else []
    begun = of_upgrade("n2", "FinalizeUpgrade", members=members, capable=members)
    return [begun, *prepared, of_upgrade("n2", "EnterVersion", members=members)]


def removal(*during_save: Line) -> list[Line]:
    """Return the events of a deletion that waits for a save of the section `tables`."""
    before = [of_checkpoint("DeferRemoval", removal="r"), of_checkpoint("BeginSave")]
    after = [of_checkpoint("EndSave"), of_checkpoint("ShipRemoval", removal="r")]
    tables: Line = {"checkpoint": "tables"}
    return [*(line | tables for line in before), *during_save, *(line | tables for line in after)]


def read_tables(number: int) -> Line:
    return READ | {"sequence": number, "sections": [SECTION, SECTION | {"name": "tables", "number": number}]}


def scan(digest: str) -> Line:
    return of_checkpoint("ScanTables", checkpoint="tables", digest=digest)


STARTS: Final = [of_upgrade(node, "Start", nodes=BOTH) for node in BOTH]
CONFIRM: Final = of_upgrade("n1", "ConfirmVersion", peer="n1", disk_version=2)
LEARN: Final = [of_upgrade("n1", "LearnVersion"), of_upgrade("n1", "UseVersion", disk_version=2)]
SECTION: Final = {"name": "settings", "number": 1, "content": "a", "digest": "saved"}
READ: Final = of_checkpoint("ReadManifest", sequence=1, sections=[SECTION], is_rewound=False, at_origin={"etag": "1"})
TAKE: Final = of_checkpoint("TakeSection", base=SECTION, chunks=[[1, "x"]])
NOTE: Final = of_checkpoint("NoteManifest", sequence=1, settings=SECTION, generations=[["b", 4]])
ELSEWHERE: Final[Line] = {"origin": "p", "checkpoint": "d"}
LEAVE, VACATE, LIST, DELETE = map(of_checkpoint, ("LeaveOrigin", "VacateOrigin", "ListSeries", "DeleteSeries"))
MOVE: Final = [READ, NOTE, LEAVE, READ | ELSEWHERE, NOTE | ELSEWHERE | {"generations": [["b", 5]]}]
RELY: Final = of_checkpoint("RelyOnSettings", register="b", generation=5, saved=5) | ELSEWHERE
REFUSED: Final = lease("own") | {"found": fence("other", "held")}
FINALIZED: Final = [*STARTS, CONFIRM, *finalization("n1.1.2")]
USE: Final = of_upgrade("n2", "UseVersion", disk_version=2)
SHRINK: Final = of_upgrade("n2", "Enter", epoch=1, serving=["n2"])
RESTARTED: Final = {"id": "q", "disk": "d", "may_claim": False}
WRITE_IN_AN_OUTAGE: Final = [of_fence(event, process=RESTARTED) for event in ("MissFence", "AdmitWrite")]
GOOD_SITES: Final = {
    "a restart meets an outage": (FENCE, [lease("own"), *WRITE_IN_AN_OUTAGE]),
    "a note follows the pointer": (CHECKPOINT, [*MOVE, LIST, VACATE, DELETE, NOTE, RELY]),
    "the former origin is abandoned": (CHECKPOINT, [*MOVE, of_checkpoint("AbandonOrigin"), RELY]),
    "others have saved twice": (CHECKPOINT, [read_tables(1), *removal(read_tables(2), read_tables(4))]),
    "the last origin is detached": (CHECKPOINT, [read_tables(1), *removal(LEAVE)]),
    "the disk is full": (FENCE, [REFUSED, of_fence("FailToRemember"), REFUSED]),
}
GOOD_UPGRADES: Final = {
    "a crash prevents the write": [*FINALIZED, STARTS[1] | {"incarnation": 2}],
    "the disk is lost": [*FINALIZED, USE, STARTS[1] | {"incarnation": INCARNATIONS + 1}],
    "the learner is replayed first": [*STARTS, CONFIRM, *LEARN, *finalization("n1.1.2")],
    "the peer is replayed first": [*STARTS, of_upgrade("n1", "RaiseFormat"), CONFIRM, *finalization("n1.1.3")],
    "a member is dead": [*STARTS, *LEARN, SHRINK, *finalization(None)],
    "the cluster is new": [STARTS[0], STARTS[1] | {"cluster_version": 2}, *LEARN, SHRINK],
}
LIES: Final = {
    "a former origin is left out": (CHECKPOINT, [*MOVE, RELY], "RelyOnSettings"),
    "changed tables are not saved": (CHECKPOINT, [read_tables(1), *removal(scan("changed"))], "EndSave"),
    "the scan precedes the save": (CHECKPOINT, [read_tables(1), scan("saved"), *removal()], "EndSave"),
    "the current origin is emptied": (CHECKPOINT, [READ, NOTE, LIST, VACATE, DELETE], "DeleteSeries"),
    "the list follows the read": (CHECKPOINT, [READ | {"checkpoint": "d"}, LIST, DELETE], "DeleteSeries"),
    "a reader omits a section": (CHECKPOINT, [read_tables(1), READ | {"node": "n2"}], "ReadManifest"),
    "a refusal is not recorded": (FENCE, [REFUSED, REFUSED], "ReadFence"),
    "a restart forgets a refusal": (FENCE, [REFUSED, of_fence("RememberRefusal"), *WRITE_IN_AN_OUTAGE], "AdmitWrite"),
    "a start forgets the version": (UPGRADE, [*FINALIZED, USE, STARTS[1] | {"incarnation": 2}], "Start"),
    "nobody has asked for the format": (UPGRADE, [*STARTS, of_upgrade("n1", "RaiseFormat")], "RaiseFormat"),
    "a member is left out": (UPGRADE, [*STARTS, *finalization(None)], "FinalizeUpgrade"),
    "nobody has entered": (UPGRADE, [STARTS[0], CONFIRM, LEARN[0]], "LearnVersion"),
    "used without learning": (
        UPGRADE,
        [*STARTS, CONFIRM, *LEARN, *finalization("n1.1.2"), of_upgrade("n3", "UseVersion", disk_version=2)],
        "UseVersion",
    ),
    "learned before confirmed": (UPGRADE, [*STARTS, *LEARN, CONFIRM, *finalization("n1.1.4")], "EnterVersion"),
    "a node passes for the owner": (FENCE, [lease("own"), lease("other")], "ReadFence"),
    "an unread fence is replaced": (FENCE, [lease("own"), release("own", "unread")], "WriteFence"),
    "a write follows the release": (
        FENCE,
        [lease("own"), release("own", "read"), of_fence("SendWrite", age_ms=1)],
        "SendWrite",
    ),
    "a needed chunk is left out": (
        CHECKPOINT,
        [READ, TAKE, of_checkpoint("CollectChunks", section=SECTION, chunks=[], garbage=[[1, "x"]])],
        "CollectChunks",
    ),
    "the settings were never saved": (
        CHECKPOINT,
        [READ, NOTE, of_checkpoint("RelyOnSettings", register="b", generation=5, saved=5)],
        "RelyOnSettings",
    ),
    "a section gains settings": (CHECKPOINT, [READ, NOTE, NOTE | {"generations": [["b", 5]]}], "NoteManifest"),
    "an unread manifest is replaced": (
        CHECKPOINT,
        [READ, of_checkpoint("PublishManifest", sequence=2, changes=[], at_origin={"etag": "3", "condition": "2"})],
        "PublishManifest",
    ),
}


@pytest.mark.deep
@pytest.mark.parametrize("name", GOOD_UPGRADES)
def test_the_replay_accepts_a_version_that_a_peer_may_have_entered(name: str, tmp_path: Path) -> None:
    assert refused_events(tmp_path, UPGRADE, GOOD_UPGRADES[name]) == []


@pytest.mark.deep
@pytest.mark.parametrize("name", GOOD_SITES)
def test_the_replay_accepts_a_rare_but_correct_trace(name: str, tmp_path: Path) -> None:
    assert refused_events(tmp_path, *GOOD_SITES[name]) == []


@pytest.mark.deep
@pytest.mark.parametrize("name", LIES)
def test_the_replay_refuses_a_consistent_lie(name: str, tmp_path: Path) -> None:
    manifest, lines, event = LIES[name]
    assert refused_events(tmp_path, manifest, lines) == [event]


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mutant", "case", "action"),
    [
        ("recovery-does-not-wait", Case(1, "incidents", "replaced-site"), "WriteFence"),
        ("fence-lease-never-ends", Case(1, "incidents", "replaced-site"), "SendWrite"),
        ("stale-section-is-published", Case(1, "incidents", "settings-are-saved"), "PublishManifest"),
        ("new-chunks-are-collected", Case(1, "incidents", "checkpoint-is-kept-whole"), "CollectChunks"),
        ("new-section-is-collected", Case(1, "incidents", "checkpoint-is-kept-whole"), "CollectChunks"),
        ("outdated-checkpoint-ignored", Case(1, "incidents", "outdated-checkpoint-is-replaced"), "RelyOnSettings"),
        ("kept-head-is-not-reported", Case(1, "incidents", "changes-wait"), "ReportOldest"),
        ("one-report-lets-a-change-pass", Case(1, "incidents", "changes-wait"), "Pass"),
        ("held-change-is-shipped", Case(1, "incidents", "changes-wait"), "ShipChange"),
        ("prepare-before-the-check", Case(1, "cluster", "finalize-under-faults"), "RaiseFormat"),
        ("finalize-without-all-nodes", Case(1, "cluster", "finalize-under-faults"), "FinalizeUpgrade"),
        ("source-collects-in-a-move", Case(1, "cluster", "members-delete-in-a-move"), "Collect"),
    ],
)
def test_the_replay_refuses_a_mutant(mutant: str, case: Case, action: str, tmp_path: Path) -> None:
    refusals = run_isolated(case, tmp_path, (mutant,), 60).verdict.check("trace").anomalies
    assert action in {each.event.action for each in refusals if each.event}
