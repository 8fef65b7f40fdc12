"""The windows that TLC gets allow exactly the orders that the intervals, the nodes' lines and the causes allow."""

import random
from collections.abc import Iterator, Sequence
from itertools import combinations, permutations
from pathlib import Path

import pytest

from checker.errors import CannotCheck
from checker.tests.relay_logs import Line, write_log
from checker.tests.timed_logs import Timing, must_precede
from checker.trace import manifest as manifests
from checker.trace.behaviours import behaviours_of, read_traces
from checker.trace.intervals import Window
from checker.trace.load import Traces

MANIFEST = """name = "Any"
ignored = ["Other"]
log = {{ node = "node", id = "id", cause = "cause" }}
spec = {{ module = "Any" }}
event = {{ Write = {{}}, Commit = {{}} }}
[order]
by = "clock"
field = "at"
{order}
"""


def loaded(folder: Path, lines: Sequence[Line], order: str) -> tuple[Traces, Sequence[int]]:
    (folder / "any.toml").write_text(MANIFEST.format(order=order))
    manifest = manifests.read(folder / "any.toml")
    traces = read_traces(write_log(folder, list(lines)), manifest)
    return traces, behaviours_of(traces, manifest)[0]


def orders(windows: Sequence[Window], taken: tuple[int, ...] = ()) -> Iterator[tuple[int, ...]]:
    """Yield the orders of positions that `TraceOthers` in checker/replay/search.py allows."""
    cursor = next((place for place in range(len(windows)) if place not in taken), None)
    if cursor is None:
        yield taken
        return
    far = (place for first, last in windows[cursor].far for place in range(first - 1, last))
    for place in {*range(cursor, cursor + windows[cursor].near + 1), *far}.difference(taken):
        if place - windows[place].early <= cursor and all(place - each in taken for each in windows[place].after):
            yield from orders(windows, (*taken, place))


def allowed(folder: Path, lines: Sequence[Line], order: str) -> set[tuple[int, ...]]:
    traces, behaviour = loaded(folder, lines, order)
    assert traces.intervals
    ids = [traces.record(index)["id"] for index in behaviour]
    found = {tuple(ids[place] for place in each) for each in orders(traces.intervals.windows(behaviour))}
    assert traces.intervals.is_open == (len(found) > 1)
    return found


@pytest.mark.parametrize("near_min", [16, -100], ids=["near", "far"])
@pytest.mark.parametrize(
    "timing", [Timing(), Timing(uncertainty=1), Timing(1, late=2), Timing(has_ends=True), Timing(1, 2, has_ends=True)]
)
def test_the_orders_are_those_of_brute_force(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, timing: Timing, near_min: int
) -> None:
    monkeypatch.setattr("checker.trace.intervals.NEAR_MIN", near_min)
    rng = random.Random(f"{timing} {near_min}")
    for has_causes in (True, False) * 6:
        lines: list[Line] = []
        for number, end in enumerate(sorted(rng.choices(range(4, 12), k=6))):
            event, node = rng.choice(["Write", "Commit", "Other"] if number else ["Write"]), rng.choice("abc")
            causes = rng.sample(range(number), k=int(has_causes and number > 0 and rng.random() < 0.4))
            at = end - rng.choice([1, 2, 4]) * timing.has_ends
            lines.append({"id": number, "event": event, "node": node, "at": at, "end": end, "cause": causes})
        pairs = [(a["id"], b["id"]) for a, b in combinations(lines, 2) if must_precede(a, b, timing)]
        valid = (each for each in permutations(range(6)) if all(each.index(a) < each.index(b) for a, b in pairs))
        expected = {tuple(number for number in each if lines[number]["event"] != "Other") for each in valid}
        assert allowed(tmp_path, lines, timing.keys) == expected, lines


def write(number: int, node: str, at: object, **fields: object) -> Line:
    return {"id": number, "event": "Write", "node": node, "at": at, **fields}


def test_a_cause_and_a_nodes_own_order_overrule_the_clock(tmp_path: Path) -> None:
    lines = [write(0, "a", 50), write(1, "a", 10), write(2, "b", 20, cause=[1]), write(3, "c", 30)]
    assert allowed(tmp_path, lines, "uncertainty = 1") == {(3, 0, 1, 2)}
    traces, _ = loaded(tmp_path, lines, "uncertainty = 1")
    assert traces.intervals and [traces.record(index)["id"] for index in traces.intervals.delayed] == [1, 2]


def test_a_child_span_may_end_as_its_parent_begins(tmp_path: Path) -> None:
    lines = [write(0, "a", 5, end=5, cause=[1]), write(1, "a", 5, end=7)]
    assert allowed(tmp_path, lines, 'end = "end"') == {(1, 0)}


def test_a_duration_with_a_unit_applies_to_dates(tmp_path: Path) -> None:
    lines = [
        write(n, node, f"2025-01-31T12:00:00.{ms:03}Z")
        for n, (node, ms) in enumerate(zip("abc", (0, 4, 9), strict=True))
    ]
    assert allowed(tmp_path, lines, 'uncertainty = "2ms"') == {(0, 1, 2), (1, 0, 2)}


def test_the_windows_stay_small_beside_an_event_that_lasts_for_the_whole_run(tmp_path: Path) -> None:
    lines = [write(0, "a", 0, end=9_000), *(write(n, "b", 2 * n, end=2 * n + 1) for n in range(1, 2_000))]
    traces, behaviour = loaded(tmp_path, lines, 'end = "end"')
    assert traces.intervals and len(set(traces.intervals.windows(behaviour))) == 2


@pytest.mark.parametrize(
    ("line", "order", "message"),
    [
        (write(0, "a", 5), 'uncertainty = "2ms"', "the times are plain numbers; give a number in their unit"),
        (write(0, "a", "2025-01-31T12:00:00Z"), "late = 2", 'order.late is 2, which has no unit; write .* "2ms"'),
        (write(0, "a", 5), 'uncertainty = "soon"', "uncertainty"),
        (write(0, "a", 5), "late = { Read = 2 }", "order.late: there is no event 'Read'"),
        (write(0, "a", 5, end=4), 'end = "end"', ":1: ends before it begins"),
        (write(0, "a", 5), 'end = "end"', ":1: has no time at 'end'"),
        (write(0, "a", {"a": 1}), "uncertainty = 1", "is a vector clock, so remove"),
    ],
)
def test_a_wrong_interval_is_an_error(tmp_path: Path, line: Line, order: str, message: str) -> None:
    with pytest.raises(CannotCheck, match=message):
        loaded(tmp_path, [line], order)
