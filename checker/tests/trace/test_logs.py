"""Logs and spans become ordered events by the manifest alone; what does not fit is reported with its place."""

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from checker.errors import CannotCheck
from checker.replay.driver import driver_of
from checker.tests.access import event_of, refusals_of
from checker.tests.relay_logs import RELAY, UNSPLIT, Line, line, write_log, write_manifest
from checker.tla.literals import corrupted, literal
from checker.trace import manifest as manifests
from checker.trace.behaviours import behaviours_of, read_traces
from checker.trace.causes import CauseRules
from checker.trace.load import Event
from checker.trace.pack import Packer
from checker.verify import Options, verify

PLAIN = UNSPLIT | {'initial = ["Boot"]': "", "TraceStart[s].term": "0"}
LINKED = PLAIN | {"[log]": '[log]\nid = "id"\ncause = "after"'}
OTLP = PLAIN | {
    'where = { level = "trace" }\nevent = "what"\nnode = "host"': 'format = "otlp"',
    "state.term": "attributes.relay.term",
}


def order(by: str) -> dict[str, str]:
    return LINKED | {"[spec]": f'[order]\nby = "{by}"\n' + 'field = "at"\n' * (by in ("field", "clock")) + "[spec]"}


def events(folder: Path, changes: Mapping[str, str], lines: Sequence[object]) -> list[Event]:
    manifest = manifests.read(write_manifest(folder, changes))
    traces = read_traces(write_log(folder, lines), manifest)
    return [traces.event(index) for index in behaviours_of(traces, manifest)[0]]


@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 9)), min_size=1))
def test_a_total_order_is_that_of_the_lines_or_of_a_field(
    tmp_path_factory: pytest.TempPathFactory, drawn: list[tuple[str, int]]
) -> None:
    folder, lines = tmp_path_factory.mktemp("log"), [line(host, "Raise", at=at) for host, at in drawn]
    logged = events(folder, PLAIN, lines)
    assert [(event.node, event.fields["at"]) for event in logged] == drawn
    expected = sorted(range(1, len(drawn) + 1), key=lambda number: drawn[number - 1][1])
    assert [event.line for event in events(folder, order("field"), lines)] == expected


@given(st.lists(st.tuples(st.sampled_from("abc"), st.integers(0, 9), st.integers(0, 99)), min_size=1), st.booleans())
def test_timestamps_never_override_causes_or_the_order_within_a_node(
    tmp_path_factory: pytest.TempPathFactory, drawn: list[tuple[str, int, int]], by_clock: bool
) -> None:
    lines = [
        line(host, "Raise", at=at, id=n, after=cause % n if n else None) for n, (host, at, cause) in enumerate(drawn)
    ]
    lines.sort(key=lambda each: each["host"])
    found = events(tmp_path_factory.mktemp("log"), order("clock" if by_clock else "cause"), lines)
    ids = [event.fields["id"] for event in found]
    assert all(each["after"] is None or ids.index(each["after"]) < ids.index(each["id"]) for each in lines)
    assert [event.line for event in sorted(found, key=lambda event: event.node)] == list(range(1, len(lines) + 1))


@pytest.mark.parametrize(
    ("early", "late"),
    [
        (1.5, 2),
        ("9", "10"),
        ("2025-01-01T13:00:00+02:00", "2025-01-01T12:00:00Z"),
        ("2025-01-01T12:00:00.000000001Z", "2025-01-01T12:00:00.000000002Z"),
        ({"b": 1}, {"a": 1, "b": 1}),
    ],
)
def test_timestamps_order_causally_unrelated_events(tmp_path: Path, early: object, late: object) -> None:
    lines = [line("a", "Raise", at=late), line("b", "Raise", at=early)]
    assert [event.node for event in events(tmp_path, order("clock"), lines)] == ["b", "a"]


@pytest.mark.parametrize(
    ("rule", "allowed"),
    [
        ("{ count = [0, 1], Raise = [] }", [[], [1]]),
        ("{ count = 1, any = true }", [[1], [2]]),
        ("{ any = true }", [[], [1], [2], [1, 2]]),
        ('{ any = true, Raise = ["term"] }', [[], [2]]),
    ],
)
def test_causes_may_be_optional_or_of_any_kind(tmp_path: Path, rule: str, allowed: list[list[int]]) -> None:
    manifest = manifests.read(write_manifest(tmp_path, LINKED | {"[event.Toss]": f"[event.Toss]\ncauses = {rule}"}))
    for causes in ([], [1], [2], [1, 2]):
        lines = [line("a", "Raise", 1, id=1), line("a", "gc.pause", id=2), line("b", "Toss", 0, after=causes)]
        traces = read_traces(write_log(tmp_path, lines), manifest)
        [behaviour] = behaviours_of(traces, manifest)
        anomaly = CauseRules(manifest, traces).first_broken(behaviour, Packer(manifest, traces).records(behaviour))
        assert (anomaly is None) == (causes in allowed)


def export(service: str, name: str, span: str, parent: str, start: int, term: int) -> Line:
    times = {"startTimeUnixNano": str(2**60 + start), "endTimeUnixNano": str(2**61)}
    attributes = [{"key": "relay.term", "value": {"intValue": str(term)}}]
    spans = [{"traceId": "ab", "spanId": span, "parentSpanId": parent, "name": name, "attributes": attributes, **times}]
    resource = {"attributes": [{"key": "service.name", "value": {"stringValue": service}}]}
    return {"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]}


SPANS = [  # children end first, and so are exported first; the clock of b is behind
    export("b", "Raise", "04", "03", 1, 1),
    export("a", "gc.rpc", "03", "02", 6, 0),
    export("a", "Raise", "02", "01", 5, 2),
    export("a", "Raise", "01", "ff", 5, 1),
]


def test_spans_follow_their_parents_even_through_ignored_ones(tmp_path: Path) -> None:
    found = [(event.node, event.fields["term"]) for event in events(tmp_path, OTLP, SPANS)]
    assert found == [("a", 1), ("a", 2), ("b", 1)]


@pytest.mark.deep
def test_spans_are_checked_by_the_spec(tmp_path: Path) -> None:
    options = Options(write_manifest(tmp_path, OTLP))
    assert verify(write_log(tmp_path, SPANS), options).status == "accepted"
    [refusal] = refusals_of(verify(write_log(tmp_path, [export("b", "Raise", "05", "", 9, 3), *SPANS]), options))
    assert event_of(refusal).line == 1


def test_skipped_records_and_unused_fields_are_noted(tmp_path: Path) -> None:
    log = write_log(tmp_path, [line("a", "Raise", 1), line("a", "Queue", request=1), {}])
    log.write_text(log.read_text() + '{"level": "tr')
    traces = read_traces(tmp_path, manifests.read(write_manifest(tmp_path, PLAIN)))
    notes = "\n".join(traces.notes)
    assert traces.ignored == {"(log.where)": 1}
    for expected in (":4: the last line is truncated", "no event completed", "the field 'coin'"):
        assert expected in notes
    assert "state.term" not in notes


@pytest.mark.parametrize(
    ("changes", "second", "expected"),
    [
        (PLAIN, [1], "is not ndjson"),
        (PLAIN, line("a", "Lower"), "matches this 'Lower'"),
        (PLAIN, {"level": "trace", "what": "Raise"}, "correct log.node"),
        (PLAIN, line("a", "Deliver"), "Deliver has no 'msg'"),
        (PLAIN, line("a", "Raise", 2**31), "32 bits"),
        (PLAIN, line("a", "Look", source=None, peers="b"), "Expected `array`"),
        (PLAIN, line("a", "Flush", request=1), "joins an earlier 'Queue'"),
        (LINKED, line("a", "Raise", id=1), "has the id 1"),
        (LINKED, line("a", "Raise", after=7), "its cause '7'"),
        (LINKED, line("a", "Raise", id=2, after=2), "a cycle"),
        (order("clock"), line("a", "Raise", at="noon"), "correct order.field"),
        (order("field"), line("b", "Raise", at=0, after=1), "later by at"),
    ],
)
def test_a_line_that_does_not_fit_is_named(
    tmp_path: Path, changes: dict[str, str], second: object, expected: str
) -> None:
    log = write_log(tmp_path, [line("a", "Raise", 1, id=1, at=1), second])
    [reason] = verify(log, Options(write_manifest(tmp_path, changes))).reasons
    assert f"{log}:2" in reason and expected in reason


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        ('module = "Relay"', 'module = "Rely"', "there is no Rely.tla"),
        ("[log]", 'libraries = ["none.jar"]\n[log]', "a library is a folder or a jar"),
        ("[log]", 'trace_module = "Relay"\n[log]', "either trace_module, or [spec]"),
        ("[log]", '[log]\ncause = "after"', "needs log.id"),
        ("[log]", '[order]\nby = "clock"\n[log]', "needs a field"),
        ("[log]", '[log]\nfiles = "**.log"', "give a pattern"),
        (", MaxTerm = 50", "", "no value for MaxTerm"),
        ('coin = "0", ', "", "must give exactly the variables"),
        ('coin = "coin"', 'con = "coin"', "no event has a field 'con'"),
        (', "Send(e.node, e.to)"]', "]", "cannot repeat"),
        ('action = "Toss"', 'replay = "Toss"', "give one of action"),
        ("coin = { optional", 'coin = { domain = "int", optional', "only a domain of type value"),
        ("[event.Toss]", '[event."to.ss"]', "is not a TLA+ name"),
        ('initial = ["Boot"]', 'initial = ["Look"]', "no node begins with Look"),
    ],
)
def test_a_mistake_in_a_mapping_is_named(tmp_path: Path, old: str, new: str, expected: str) -> None:
    log = write_log(tmp_path, [line("a", "Boot")])
    assert expected in verify(log, Options(write_manifest(tmp_path, UNSPLIT | {old: new}))).reasons[0]


def test_a_total_order_has_no_other_linear_extension(tmp_path: Path) -> None:
    manifest = manifests.read(write_manifest(tmp_path, PLAIN))
    with pytest.raises(CannotCheck, match="needs a partial order"):
        behaviours_of(read_traces(write_log(tmp_path, [line("a", "Raise")]), manifest), manifest, seed=1)


@pytest.mark.deep
def test_the_example_in_the_documents_is_accepted(tmp_path: Path) -> None:
    page = (Path(__file__).parents[3] / "docs/reference/manifests.md").read_text()
    for language in ("json", "toml"):
        (tmp_path / language).write_text(re.findall(rf"```{language}\n(.*?)```", page, re.DOTALL)[0])
    assert verify(tmp_path / "json", Options(tmp_path / "toml", libraries=(RELAY,))).status == "accepted"


@pytest.mark.parametrize("name", ["etcd-raft", "ccf"])
def test_the_manifests_for_other_peoples_specs_are_valid_and_ask_for_a_checkout(name: str) -> None:
    manifest = manifests.read(Path(__file__).parents[3] / "examples" / name / "manifest.toml")
    with pytest.raises(CannotCheck, match="name its folder with --library"):
        driver_of(manifest)


def test_a_vector_clock_may_be_a_list_of_pairs(tmp_path: Path) -> None:
    lines = [line("b", "Raise", at=[[["x", "a"], 2], [["x", "b"], 1]]), line("a", "Raise", at=[[["x", "a"], 2]])]
    assert [event.line for event in events(tmp_path, order("clock"), lines)] == [2, 1]


WITH_TLA = PLAIN | {"[log]": '[log]\ntla = ["writes.*.value"]'}


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('<<-1, {"a"}, Nil>>', [-1, {"#set": ["a"]}, "Nil"]),
        ('(("to") :> (5) @@ ("ok") :> (TRUE))', {"to": 5, "ok": True}),
        ("(0 :> 1) @@ 0 :> 2", {"#map": [[0, 1]]}),
        (r"[log |-> [x \in {} |-> x]]", {"log": []}),
    ],
)
def test_strings_at_the_listed_paths_are_read_as_tla_values(tmp_path: Path, text: str, value: object) -> None:
    [event] = events(tmp_path, WITH_TLA, [line("a", "Raise", writes=[{"key": "1", "value": text}])])
    assert event.fields["writes"] == [{"key": "1", "value": value}]


@pytest.mark.parametrize("text", ["", "~TRUE", "1 + 2", "1 @@ 2", '"', "<<1", "1..2000000000"])
def test_text_that_is_no_tla_value_is_reported_with_its_place(tmp_path: Path, text: str) -> None:
    with pytest.raises(CannotCheck, match=r"ndjson:1: writes\.0\.value is .* no TLA\+ value"):
        events(tmp_path, WITH_TLA, [line("a", "Raise", writes=[{"value": text}])])


def test_an_event_with_ranges_belongs_to_each_key_in_them_that_any_event_names(tmp_path: Path) -> None:
    ranges = [{"key": "a", "at": 1}, {"start": "b", "stop": "d", "at": 2}, {"start": "e"}]
    lines = [line("n", "Raise", case=ranges, at=3), *(line("n", "Raise", case=key, at=0) for key in "bcdz")]
    manifest = manifests.read(write_manifest(tmp_path, {}))
    traces = read_traces(write_log(tmp_path, lines), manifest)
    first = [event for event in map(traces.event, range(len(traces.kind))) if event.line == 1]
    assert {event.key: event.fields["at"] for event in first} == {"a": 1, "b": 2, "c": 2, "z": 3}
    with pytest.raises(CannotCheck, match=r"ndjson:1: 'case' is no list of keys and ranges"):
        read_traces(write_log(tmp_path, [line("n", "Raise", case=[{"stop": "b"}])]), manifest)


def test_the_integers_and_tuples_of_apalaches_format_are_read() -> None:
    assert literal({"#tup": [{"#bigint": "-12"}, [1]]}, sets=True) == "<<-12, {1}>>"
    assert literal(corrupted({"#bigint": "1"})) == "1001"
    with pytest.raises(ValueError, match="32 bits"):
        literal({"#bigint": str(2**32 + 1)})
