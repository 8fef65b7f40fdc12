"""examples/mongodb converts the lines of mongod, and RaftMongo.tla accepts a correct log and refuses forged ones.

No test here needs mongod. Fetch the spec first, as README.md describes.
"""

import json
import runpy
import subprocess
import sys
from collections.abc import Iterable
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any, NamedTuple

import pytest

EXAMPLE = Path(__file__).parent
NODES = ("n1", "n2", "n3")
NO_ENTRY = (-1, 0)


class Line(NamedTuple):
    time_ms: int
    node: str
    id: int
    attributes: dict[str, object]


def optime(term: int, seconds: int) -> dict[str, object]:
    return {"ts": {"$timestamp": {"t": seconds, "i": 1}}, "t": term}


def wins(time_ms: int, node: str, term: int, voter: str) -> list[Line]:
    return [
        Line(time_ms, node, 51799, {"term": term, "dryRun": False, "vote": "yes", "from": f"{voter}:27017"}),
        Line(time_ms, node, 21358, {"newState": "PRIMARY"}),
    ]


def catches_up(time_ms: int, node: str, last: tuple[int, int]) -> list[Line]:
    return [Line(time_ms, node, 21096, {"lastOpTimeFetched": optime(*last)}), Line(time_ms, node, 21551, {})]


def reports(time_ms: int, node: str, durable: tuple[int, int], written: tuple[int, int] | None = None) -> Line:
    own = {"memberId": int(node[1]), "durableOpTime": optime(*durable), "writtenOpTime": optime(*written or durable)}
    other = {"memberId": int(node[1]) % 3 + 1, "durableOpTime": optime(9, 99), "writtenOpTime": optime(9, 99)}
    return Line(time_ms, node, 21587, {"commandRequest": {"optimes": [own, other]}})


def commits(time_ms: int, node: str, term: int, seconds: int) -> Line:
    point = f"{{ ts: Timestamp({seconds}, 1), t: {term} }}, 2026-01-01T00:00:00.000+00:00"
    return Line(time_ms, node, 21826, {"_lastCommittedOpTimeAndWallTime": point})


def rolls_back(time_ms: int, node: str, term: int, seconds: int) -> Line:
    return Line(time_ms, node, 21607, {"commonPointOpTime": optime(term, seconds)})


# n1 is paused with an unread acknowledgement. The election for term 2 fails, and n3 wins term 3.
FAILOVER = {
    "first election": [*wins(0, "n1", 1, "n2"), *catches_up(10, "n1", NO_ENTRY)],
    "first copy": [reports(20, "n2", (1, 10))],
    "first commit": [commits(20, "n1", 1, 10)],
    "learning": [commits(30, "n2", 1, 10)],
    "second copy": [reports(40, "n2", (1, 11)), reports(40, "n3", (1, 11))],
    "second election": [*wins(100, "n3", 3, "n2"), *catches_up(110, "n3", (1, 11))],
    "late commit": [commits(200, "n1", 1, 11)],
    "stepdown": [
        Line(210, "n1", 21358, {"newState": "SECONDARY"}),
        Line(220, "n1", 24097, {"response": {"durableOpTime": optime(1, 12), "writtenOpTime": optime(1, 12)}}),
    ],
    "rollback": [rolls_back(230, "n1", 1, 11)],
    "third commit": [reports(240, "n1", (3, 13)), commits(240, "n3", 3, 13)],
}
FORGERIES = {
    "a commit without a majority": ({"first copy": []}, "Commit"),
    "two primaries in one term": (
        {"second election": [*wins(100, "n3", 1, "n2"), *catches_up(110, "n3", (1, 11))]},
        "Elected",
    ),
    "a rollback of a committed entry": ({"rollback": [rolls_back(230, "n1", 1, 10)]}, "Rollback"),
    "a commit point that is learned too early": ({"learning": [commits(15, "n2", 1, 10)]}, "Learn"),
}


def records(parts: Iterable[list[Line]], *, journal: bool = True) -> list[dict[str, Any]]:
    """Return the records of all nodes, as the checker passes them to the conversion."""
    members = [{"_id": number, "host": f"{node}:27017"} for number, node in enumerate(NODES, 1)]
    config = {"members": members, "writeConcernMajorityJournalDefault": journal}
    lines = [Line(0, node, 21392, {"config": config}) for node in NODES]
    lines += [Line(0, node, 21393, {"hostAndPort": f"{node}:27017"}) for node in NODES]
    lines += [line for part in parts for line in part]
    start = datetime(2026, 1, 1, tzinfo=UTC)
    return [
        {
            "t": {"$date": (start + timedelta(milliseconds=line.time_ms)).isoformat(timespec="milliseconds")},
            "id": line.id,
            "attr": line.attributes,
            "$file": line.node,
        }
        for line in sorted(lines, key=lambda line: (line.node, line.time_ms))
    ]


def events(*parts: list[Line], journal: bool = True) -> list[tuple[str, str, int, int, int, int]]:
    """Return the node, kind, term, index, start and end of each event. The times are in milliseconds."""
    convert = runpy.run_path(str(EXAMPLE / "convert.py"))["convert"]
    return [
        (record["$file"], e["event"], e["term"], e["index"], int(e["start"][20:23]), int(e["end"][20:23]))
        for record, e in convert(records(parts, journal=journal))
    ]


def check(run: Path, parts: Iterable[list[Line]]) -> tuple[str, list[str], list[str]]:
    """Run `checker verify`, and return its status, its reasons for not checking, and the refused actions."""
    (run / "logs").mkdir()
    for record in records(parts):
        with (run / f"logs/{record.pop('$file')}.log").open("a") as log:
            print(json.dumps(record), file=log)
    command = [sys.executable, "-m", "checker", "verify", run, "--manifest", EXAMPLE / "manifest.toml", "--json"]
    verdict = json.loads(subprocess.run(command, stdout=subprocess.PIPE, check=False).stdout)
    reasons = [reason for each in verdict["checks"] for reason in each["reasons"]]
    actions = [anomaly["event"]["action"] for each in verdict["checks"] for anomaly in each["anomalies"]]
    return verdict["status"], reasons, actions


def test_a_failover_becomes_events_with_indices_and_intervals() -> None:
    assert events(*FAILOVER.values()) == [
        ("n1", "Elected", 1, 0, 0, 10),
        ("n1", "Commit", 1, 1, 20, 20),
        ("n1", "Commit", 1, 2, 40, 200),
        ("n1", "Stepdown", 1, 3, 210, 210),
        ("n1", "Holds", 1, 3, 220, 220),
        ("n1", "Rollback", 1, 2, 230, 230),
        ("n1", "Holds", 3, 4, 240, 240),
        ("n2", "Holds", 1, 1, 20, 20),
        ("n2", "Learn", 1, 1, 30, 30),
        ("n2", "Holds", 1, 2, 40, 40),
        ("n3", "Holds", 1, 2, 40, 40),
        ("n3", "Elected", 3, 2, 100, 110),
        ("n3", "Commit", 3, 4, 240, 240),
    ]


def test_a_copy_that_is_only_in_memory_counts_only_without_the_journal() -> None:
    in_memory = [reports(20, "n2", NO_ENTRY, written=(1, 10))]
    assert events(in_memory) == []
    assert events(in_memory, journal=False) == [("n2", "Holds", 1, 1, 20, 20)]


@pytest.mark.parametrize(("is_committed", "index"), [(False, 1), (True, 2)])
def test_an_entry_that_a_crashed_primary_has_lost_counts_only_if_it_was_committed(
    is_committed: bool, index: int
) -> None:
    copy = [reports(20, "n2", (1, 11)), *([commits(30, "n1", 1, 11)] if is_committed else [])]
    restart = [Line(100, "n1", 21358, {"newState": "STARTUP2"}), reports(110, "n1", (1, 10))]
    found = events(FAILOVER["first election"], copy, restart)
    assert {("n1", "Stepdown", 1, index, 100, 100), ("n2", "Holds", 1, index, 20, 20)} <= set(found)


def test_the_spec_accepts_a_failover_with_a_late_commit_and_a_rollback(tmp_path: Path) -> None:
    assert check(tmp_path, FAILOVER.values()) == ("accepted", [], [])


@pytest.mark.parametrize("forgery", FORGERIES)
def test_the_spec_refuses_a_forged_log(forgery: str, tmp_path: Path) -> None:
    changes, kind = FORGERIES[forgery]
    status, reasons, actions = check(tmp_path, (FAILOVER | changes).values())
    assert (status, actions) == ("refused", [kind]), reasons
