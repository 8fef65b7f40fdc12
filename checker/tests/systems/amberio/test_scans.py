"""Tests that a replica's scan response shows exactly the heads it had accepted at the commit that it names."""

import json
from collections.abc import Iterable
from itertools import accumulate
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import xxhash
from hypothesis import given
from hypothesis import strategies as st

from checker.systems.amberio import scans
from checker.systems.amberio.traced import ResponseEvents
from checker.trace import manifest

RESPONSES = ResponseEvents.of(manifest.read(manifest.find()))
PATHS = ("a", "b/1", "b/2", "b/3", "c")
Heads = dict[str, tuple[int, bool]]
"""The round at which each path was accepted, and whether that is a delete marker."""

steps = st.lists(st.tuples(st.sampled_from(PATHS), st.sampled_from(("object", "marker", "tombstone"))), max_size=12)


def anomalies(*incarnations: Iterable[dict[str, Any]]) -> list[str]:
    """Return the explanations of the scan anomalies of a node, given the events of each of its incarnations."""
    assert RESPONSES is not None and RESPONSES.scans is not None
    with TemporaryDirectory() as run:
        (Path(run) / "traces").mkdir()
        for number, events in enumerate(incarnations, start=1):
            lines = [json.dumps({"seq": seq} | event) + "\n" for seq, event in enumerate(events, start=1)]
            (Path(run) / f"traces/n1.{number}.ndjson").write_text("".join(lines))
        return [
            anomaly.explanation
            for anomaly in scans.check(Path(run), RESPONSES.scans, RESPONSES.list, RESPONSES.internal)
        ]


def accept(commit: int, path: str, what: str = "object") -> dict[str, Any]:
    versions = [] if what == "tombstone" else [0]
    about = {"path": path, "ballot": [commit, "n1"], "deleted": what != "object", "versions": versions}
    return {"event": "Accept", "commit": commit} | about


def scan_response(commit: int, shown: Iterable[tuple[str, int]], **asked: Any) -> dict[str, Any]:
    digests = [xxhash.xxh3_64_intdigest(f"{round_} n1 {path}".encode()) for path, round_ in shown]
    digest = list(accumulate(digests, int.__xor__, initial=0))[-1]
    fields = {"as_of": [[1, commit]], "count": len(digests), "digest": digest}
    return {"event": "Scan", "prefix": "", "after": None, "until": None, "with_markers": False} | fields | asked


def heads_after(taken: Iterable[tuple[str, str]]) -> Heads:
    heads: Heads = {}
    for commit, (path, what) in enumerate(taken, start=1):
        heads.pop(path, None)
        if what != "tombstone":
            heads[path] = commit, what == "marker"
    return heads


@given(steps, st.data())
def test_a_scan_response_must_have_exactly_the_heads_accepted_by_its_commit(
    taken: list[tuple[str, str]], data: st.DataObject
) -> None:
    """The response's position in the trace is irrelevant: it may precede steps that it includes, or follow others."""
    commit = data.draw(st.integers(0, len(taken)))
    asked: dict[str, Any] = {
        "prefix": data.draw(st.sampled_from(("", "b/", "b/2", "d"))),
        "after": data.draw(st.sampled_from((None, "", "a", "b/1", "z"))),
        "until": data.draw(st.sampled_from((None, "b/2", "c"))),
        "with_markers": data.draw(st.booleans()),
    }
    shown = {
        path: round_
        for path, (round_, is_marker) in heads_after(taken[:commit]).items()
        if path.startswith(asked["prefix"])
        and path > (asked["after"] or "")
        and path <= (asked["until"] or "z")
        and (asked["with_markers"] or not is_marker)
    }
    events = [accept(number, path, what) for number, (path, what) in enumerate(taken, start=1)]
    place = data.draw(st.integers(0, len(events)))

    def anomalies_with(shown: dict[str, int]) -> list[str]:
        return anomalies([*events[:place], scan_response(commit, shown.items(), **asked), *events[place:]])

    assert anomalies_with(shown) == []
    for path, round_ in shown.items():
        (missing,) = anomalies_with({other: shown[other] for other in shown if other != path})
        assert f"without {path}, " in missing
        assert anomalies_with(shown | {path: round_ + 1}), "an older head, or a newer one"


def test_a_scan_after_a_disk_loss_must_not_show_the_lost_heads() -> None:
    lost = {"event": "Lose", "slots": None, "total_slots": 16}
    back = {"event": "Back", "commit": 1, "slots": None, "total_slots": 16}
    before = [accept(1, "a")]
    assert anomalies(before, [scan_response(0, [("a", 1)])]) == []
    assert anomalies(before, [lost, back, scan_response(1, [])]) == []
    assert anomalies(before, [lost, back, scan_response(1, [("a", 1)])])


def test_a_node_must_not_answer_a_scan_before_all_its_lost_disks_have_caught_up() -> None:
    first, second = ({"event": "Back", "commit": 1, "disk": disk, "slots": [disk], "total_slots": 3} for disk in (1, 2))
    (early,) = anomalies([scan_response(0, [], as_of=[[1, 1], [2, 0]]), first, second])
    assert "before it had caught up" in early
    assert anomalies([scan_response(0, [], as_of=[[1, 1], [2, 1]]), first, second]) == []


def test_a_scan_response_is_not_checked_if_the_trace_ends_before_its_commit() -> None:
    """The node was killed for good before it had written the step's line."""
    assert anomalies([accept(1, "a"), scan_response(2, [("a", 1), ("b", 2)])]) == []
    assert anomalies([accept(1, "a"), scan_response(1, [("a", 1), ("b", 2)])])


@given(st.sets(st.sampled_from(PATHS)), st.sets(st.sampled_from(PATHS)), st.sampled_from((None, "b/2")))
def test_a_list_page_must_include_every_head_on_which_its_scan_responses_agree(
    here: set[str], stale: set[str], next_after: str | None
) -> None:
    """Two responses agree on the paths in `here`, and have different heads for the paths in `stale`."""
    stale -= here
    first = [accept(number, path) for number, path in enumerate(sorted(here | stale), start=1)]
    heads = {each["path"]: each["commit"] for each in first}
    older = [each | {"ballot": [100 + each["commit"], "n1"]} if each["path"] in stale else each for each in first]
    second = {path: round_ + 100 * (path in stale) for path, round_ in heads.items()}
    lost = {"event": "Lose", "slots": None, "total_slots": 16}
    must = sorted(path for path in here if path <= (next_after or "z"))

    def anomalies_with(listed: list[str]) -> list[str]:
        items = [[path, 1, "etag", False, [0]] for path in listed]
        page: dict[str, Any] = {"event": "List", "prefix": "", "after": None, "next_after": next_after, "items": items}
        page["cause"] = [f"n1.1.{len(first) + 1}", f"n1.2.{len(older) + 2}"]
        return anomalies(
            [*first, scan_response(len(first), heads.items())],
            [lost, *older, scan_response(len(older), second.items()), page],
        )

    assert anomalies_with(must) == [] == anomalies_with(sorted(here | stale))
    for path in must:
        (missing,) = anomalies_with([other for other in must if other != path])
        assert f"left {path} out of a page" in missing
