"""A slip in a log or a manifest gets the right verdict, or none and its cause. Correct set-ups are not held up."""

import gzip
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import pytest

from checker.errors import CannotCheck
from checker.replay.driver import driver_of
from checker.replay.unconstrained import renamed_fields
from checker.report import as_junit, as_text, write_reports
from checker.tests.conftest import LockRun
from checker.trace import manifest as manifests
from checker.trace import omissions
from checker.trace.behaviours import behaviours_of, read_traces
from checker.verdict import Verdict, read_verdict
from checker.verdict.scope import Inputs
from checker.verify import Options, verify

LOCK = r"""---- MODULE Lock ----
EXTENDS Naturals
CONSTANT Node
VARIABLES holders, count
vars == <<holders, count>>
Init == holders = {} /\ count = 0
Take(n) == holders = {} /\ holders' = {n} /\ count' = count + 1
Give(n) == n \in holders /\ holders' = {} /\ UNCHANGED count
Peek == UNCHANGED vars
Next == Peek \/ \E n \in Node : Take(n) \/ Give(n)
Spec == Init /\ [][Next]_vars
Few == count < 2
Counted == count \in Nat
FewAndFree == Few /\ <>(holders = {})
FromInit == Init /\ []Counted
====
"""
BY_FIELD, BY_CLOCK = (f'order = {{ by = "{by}", field = "t" }}' for by in ("field", "clock"))
TWO_NODES = """'{"a", "b"}'"""


def log(events: str, **fields: Sequence[object]) -> str:
    """Return the lines for events such as "Take:a Give:a". Each keyword has a value for each event."""
    pairs = enumerate(each.split(":") for each in events.split())
    records = ({"event": e, "node": n, **{key: own[at] for key, own in fields.items()}} for at, (e, n) in pairs)
    return "".join(json.dumps(each) + "\n" for each in records)


GOOD = log("Take:a Give:a Take:b Give:b")
OF_A, OF_B = log("Take:a Give:a", t=[1, 2]), log("Take:b Give:b", t=[3, 4])


@dataclass
class Case:
    """The files of a run, and the lines to add to each table of the lock's manifest."""

    files: Mapping[str, str | bytes] = field(default_factory=lambda: {"log.ndjson": GOOD})
    top: str = ""
    log: str = 'node = "node"'
    spec: str = ""
    take: str = ""
    nodes: str = '"TraceNodes"'
    config: str = ""
    path: str = ""

    def write(self, folder: Path) -> tuple[Path, Path]:
        """Return the paths of the run and of the manifest."""
        for name, content in self.files.items():
            (path := folder / "run" / name).parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content.encode() if isinstance(content, str) else content)
        (folder / "Lock.tla").write_text(LOCK)
        if self.config:
            (folder / "Lock.cfg").write_text(self.config, encoding="utf-16")
        (folder / "lock.toml").write_text(
            f'name = "Lock"\nvary_fields = false\n{self.top}\n[log]\n{self.log}\n'
            f'[spec]\nmodule = "Lock"\nconstants.Node = {self.nodes}\n{self.spec}\n'
            f'[event.Give]\naction = "Give(e.node)"\n[event.Take]\naction = "Take(e.node)"\n{self.take}\n',
            encoding="utf-8-sig",
        )
        return folder / "run" / self.path, folder / "lock.toml"

    def read(self, folder: Path) -> str:
        """Return the events in the order of the replay, after the checks that need no spec."""
        run, file = self.write(folder)
        manifest = manifests.read(file)
        traces = read_traces(run, manifest)
        order = [index for each in behaviours_of(traces, manifest) for index in each]
        omissions.require_every_node(traces, manifest, ())
        for reason in (*omissions.unheard_nodes(traces, manifest), *omissions.unmatched_paths(traces, manifest)):
            raise CannotCheck(reason)
        return " ".join(f"{traces.kind_of(index)}:{traces.node(index)}" for index in order)

    def verdict(self, folder: Path) -> Verdict:
        run, file = self.write(folder)
        return verify(run, Options(file, jvms=1))


def one(text: str | bytes, **settings: str) -> Case:
    return Case({"log.ndjson": text}, **settings)


def timed(*times: object) -> Case:
    """Return a case whose lines are in the wrong order, with the times of Take:a, Give:a, Take:b and Give:b."""
    return one(log("Take:b Give:b Take:a Give:a", t=[*times[2:], *times[:2]]), top=BY_FIELD)


TRACED = 'node = "node"\nwhere.level = "trace"'
ALL = 'ignored = ["*"]'
ROTATED = (
    *("n.ndjson.1", "n.ndjson.2.gz", "n.ndjson-20250131", "n.ndjson.2025-01-31_10", "n.ndjson.old"),
    *("n.1.ndjson", "n-2025-01-31T10-00-00.000.ndjson.gz"),
)
SLIPS = [
    (Case({"a.ndjson": OF_A, "b.ndjson": "\n"}, BY_FIELD), r"b\.ndjson: has no record"),
    (Case({"a.ndjson": OF_A, "b.ndjson": '{"event": "Ta'}, BY_FIELD), r"b\.ndjson: has no record"),
    (Case({"a.ndjson": OF_A}, nodes=TWO_NODES), "no log of the node b, which spec.constants.Node"),
    (Case({"a.ndjson": OF_A}, nodes=TWO_NODES, path="a.ndjson"), "no log of the node b"),
    (Case({"a/log": OF_A}, log='node = "node"\nfiles = "*/log"', nodes=TWO_NODES), "no log of the node b"),
    (Case({"a.ndjson": log("Take:a", to=["b"])}, take='fields.to = "node"'), "node b, which an event names"),
    (Case({"a.ndjson": log("Take:a", level=["trace"]), "b.ndjson": "{}"}, log=TRACED), "that log.where selects"),
    *((Case({"n.ndjson": GOOD, name: GOOD}, path="n.ndjson"), "rotated or compressed") for name in ROTATED),
    (Case({"a.ndjson": OF_A, "a.ndjson.gz": OF_B}, BY_FIELD), "rotated or compressed"),
    *((Case({"a.ndjson": OF_A, name: OF_B}), "has events of the node b") for name in ("b.jsonl", "b/b.ndjson")),
    (Case({"a.ndjson": OF_A, "b.ndjson": OF_B}), "nothing says in which order"),
    (Case({"a.1.ndjson": log("Give:a", t=[2]), "a.2.ndjson": log("Take:a", t=[1])}, BY_CLOCK), "order is not known"),
    (one(log("Take:a Give:a Take:b Give:b", ts=[1, 3, 2, 4])), ":3: the events of b follow all those of a"),
    (one(GOOD + "Take b"), ":5: is not ndjson"),
    (one(GOOD + '{"event": "Take", "node": "a"} {"event"'), ":5: is not ndjson"),
    (one(GOOD + '{"event": "Ta\n'), ":5: is not ndjson"),
    (one(GOOD + '{"a":' * 99 + "1" + "}" * 99), ":5: is nested deeper"),
    (one(GOOD, log='format = "otlp"'), ":1: is not otlp"),
    (one('{"resourceLogs": []}\n{"resourceSpans": 1}', log='format = "otlp"'), ":2: is not otlp"),
    (one('{"resourceSpans": [{"scope_spans": []}]}', log='format = "otlp"'), "scope_spans"),
    (one(log("Take:a", lvl=["trace"]), log=TRACED), "leave out this 'Take', because it has no 'level'"),
    (one(log("Take:a", level=["TRACE"]), log=TRACED), "its 'level' is 'TRACE'"),
    (one(log("Take:a", level=["warn"]), log=TRACED), "its 'level' is 'warn'"),
    (Case({"log.ndjson": GOOD, "../MC.cfg": "INVARIANT Few"}), r"MC\.cfg lists Few"),
    (Case({"log.ndjson": GOOD, "Lock.tla": LOCK.replace("< 2", "< 1")}, 'libraries = ["run"]'), "differs from"),
    (Case(take='invariants = ["Few"]'), r"belongs in \[spec\]"),
    (one('{"fields": {"msg": "Take"}}', log=TRACED), "leave out this 'Take'"),
    (one(GOOD + '{"evt": "Take"}', top=ALL), "has no name at 'event'"),
    (one(GOOD + '{"event": null}', top=ALL), "has no name at 'event'"),
    *((one(log(f"{name}:a"), top=ALL), "nearly matches the event 'Take'") for name in ("take", "Tkae", "lock.Take")),
    (one(log("Take:a", ok=[False]), top=ALL, take="where.ok = true"), "nearly matches the event 'Take'"),
    (one(log("Take:a", ok=["true"]), top='ignored = ["Take"]', take="where.ok = true"), "'true' instead of True"),
    (one(GOOD, top='ignored = ["Take"]', take="where.okay = true"), "no record named 'Take' has the path 'okay'"),
    (one(GOOD, log='event = "evnt"', take='names = [""]'), "no record has the path 'evnt'"),
    (Case(take='names = ["Give"]'), "event.Give takes all its records"),
    (one(GOOD, top='order.by = "cause"'), "nothing orders the events"),
    (one(OF_A + OF_B, top=BY_CLOCK, log='node = "node"\nid = "t"\ncause = "afer"'), "has the path 'afer'"),
    (timed(*({"wall": wall, "logical": 0} for wall in range(4))), "none of its keys is a node"),
    (timed([1, 900_000], [2, 950_000], [3, 0], [4, 0]), "too large"),
    (timed([1, 9], [2, 0], [3, 0], [4, 0]), "on the node a follows the other"),
    (timed(1, 2, "2025-01-31T10:00:00Z", "2025-01-31T10:00:01Z"), "in one form"),
    (timed(*(f"2025-01-31T10:00:00{zone}" for zone in ("Z", "Z", "", ""))), "in one form"),
]


@pytest.mark.parametrize(("case", "cause"), SLIPS, ids=[cause for _, cause in SLIPS])
def test_a_slip_that_would_hide_or_reorder_events_is_named(tmp_path: Path, case: Case, cause: str) -> None:
    with pytest.raises(CannotCheck, match=cause):
        case.read(tmp_path)


@pytest.mark.parametrize(
    "case",
    [
        one(GOOD.encode("utf-8-sig")),
        Case({"a.ndjson": OF_A, "b.ndjson.gz": gzip.compress(OF_B.encode())}, BY_FIELD),
        Case({"log.ndjson": GOOD, "../MC.cfg": "INVARIANT Few"}, spec="invariants = []"),
        Case({"log.ndjson": GOOD, "../Other.cfg": "INVARIANT Few", "../Other.tla": "", "../setup.cfg": "[a]"}),
        Case({"log.ndjson": GOOD, "Lock.tla": LOCK}, 'libraries = ["run"]'),
        one(GOOD.replace("\n", "\r\n").encode("utf-16")),
        Case({"log.ndjson.gz": gzip.compress(GOOD.encode())}, path="log.ndjson.gz"),
        Case({"log.ndjson": GOOD, "log.ndjson.gz": "", "log-2.ndjson": "", "other.ndjson.1": ""}, path="log.ndjson"),
        *(one(GOOD.encode() + cut) for cut in (b'{"t": 1.', b'{"t": {"a": 1}', b'{"t": tr', b'{"t": "\xc3')),
        Case({"log.ndjson": GOOD, "a.out": OF_A, "core": b"\0\xff", "c.log": log("Boot:c")}),
        one(GOOD, nodes="""'{"a", "b", "c"}'"""),
        Case({"a.ndjson": OF_A, "b.ndjson": OF_B, "c.ndjson": ""}, f"{BY_FIELD}\nsilent_nodes = true"),
        Case({"a.ndjson": OF_A, "b.ndjson": OF_B, "c.ndjson": log("Boot:c")}, f"{BY_FIELD}\n{ALL}"),
        Case({"a.ndjson": OF_A, "b.ndjson": OF_B}, 'split_by = "node"'),
        Case({"n.log.1": OF_A, "n.log": OF_B}, BY_FIELD, 'node = "node"\nfiles = "n.log*"'),
        Case({"a1.ndjson": log("Take:a", t=[0]), "a2.ndjson": log("Give:a", t=[1]), "b.ndjson": OF_B}, BY_CLOCK),
        one(GOOD + log("http.Take:a Taken:a Tick:a"), top='ignored = ["http.*", "Taken", "*"]'),
        one(
            log("Take:a Take:b Give:a Take:b Give:b", ok=[1, 0, 1, 1, 1]), top='ignored = ["Take"]', take="where.ok = 1"
        ),
        timed({"seconds": 1, "nanos": 900}, {"seconds": "2"}, {"seconds": 2, "nanos": 1}, {"seconds": 3, "nanos": 0}),
        timed([1, 0], [2, 0], [2, 1], [2, 2]),
    ],
)
def test_an_unambiguous_set_up_is_read(tmp_path: Path, case: Case) -> None:
    assert case.read(tmp_path) == "Take:a Give:a Take:b Give:b"


def test_several_logs_can_be_named(tmp_path: Path) -> None:
    run, file = Case({"n.log.1": OF_A, "n.log": OF_B}, BY_FIELD).write(tmp_path)
    assert len(read_traces(run / "n.log", manifests.read(file), [run / "n.log.1", run / "n.log"])) == 4


def test_an_extension_keeps_the_checks_of_its_base_unless_it_names_them(tmp_path: Path) -> None:
    Case(top='required_actions = ["Take"]', spec='invariants = ["Few", "Counted"]').write(tmp_path)
    own = 'required_actions = ["Give"]\nspec = { invariants = ["Init"], unchecked = ["Few"] }'
    (tmp_path / "own.toml").write_text(f'extends = "lock.toml"\n{own}')
    manifest = manifests.read(tmp_path / "own.toml")
    assert manifest.spec and manifest.spec.invariants == ("Counted", "Init")
    assert manifest.required_actions == ("Take", "Give")
    (tmp_path / "third.toml").write_text('extends = "own.toml"')
    with pytest.raises(CannotCheck, match="which itself extends"):
        manifests.read(tmp_path / "third.toml")


@pytest.mark.parametrize(("key", "reasons"), [("node", 1), ("t", 0)])
def test_the_nodes_of_one_spec_are_not_replayed_apart(tmp_path: Path, key: str, reasons: int) -> None:
    run, file = one(OF_A + OF_B, top=f'split_by = "{key}"').write(tmp_path)
    manifest = manifests.read(file)
    assert len(list(omissions.split_by_node(read_traces(run, manifest), manifest))) == reasons


@pytest.mark.parametrize(("fields", "found"), [(["cnt"], {("count", "cnt")}), (["cnt", "count"], set())])
def test_an_optional_field_is_missed_where_it_has_another_name(
    tmp_path: Path, fields: list[str], found: set[tuple[str, str]]
) -> None:
    text = log("Take:a", count=[1]) + log("Take:b", **{name: [2] for name in fields})
    run, file = one(text, take="fields.count.optional = true", spec='observe.count = "count"').write(tmp_path)
    manifest = manifests.read(file)
    assert renamed_fields(manifest, read_traces(run, manifest)) == found


def test_a_node_that_run_json_lists_needs_a_log(tmp_path: Path) -> None:
    [reason] = Case({"a.ndjson": OF_A, "run.json": '{"nodes": ["a", "b"]}'}).verdict(tmp_path).reasons
    assert "no log of the node b, which run.json names" in reason


def test_a_trace_with_a_byte_order_mark_is_named(lock: LockRun) -> None:
    lock.turns(1)
    run = lock.write()
    lock.edit("a", lambda text: "\ufeff" + text)
    with pytest.raises(CannotCheck, match="byte-order mark"):
        read_traces(run, manifests.read(lock.manifest))


@pytest.mark.parametrize(
    ("declared", "unread", "is_slip"),
    [
        ('{ from = "state.n", optional = true }', [], True),
        ('{ from = "state.n", optional = true, rare = true }', ["count_"], False),
        ("{ default = 0 }", ["state.Count"], True),
        ("{ optional = true }", ["n"], True),
        ("{ optional = true }", [], False),
    ],
)
def test_a_field_that_no_event_has_is_a_slip_unless_the_log_may_lack_it(
    tmp_path: Path, declared: str, unread: list[str], is_slip: bool
) -> None:
    run, file = Case(take=f"fields.count = {declared}", spec='observe.count = "count"').write(tmp_path)
    manifest = manifests.read(file)
    assert len(list(omissions.misspelt_fields(read_traces(run, manifest), manifest, (), unread))) == is_slip


PEEK = '[event.Look]\naction = "Peek"'
WITH_HISTORY = {"a.log": GOOD, "history.ndjson": "{}"}
IN_LOGS = 'node = "node"\nfiles = "*.log"'
VERDICTS = {
    "idle field": (one(OF_A, take='fields.t = "int"'), "unchecked", "nothing reads these declared fields: Take.t"),
    "forgotten node": (one(log("Take:a Give:b"), log=""), "unchecked", "such as 'node'"),
    "stuttering": (one(log("Look:a acquire:a"), top=ALL, take=PEEK), "unchecked", "only stutters"),
    "predicate": (Case(spec='properties = ["Few"]'), "refused", "Few does not hold"),
    "configuration": (Case(config="INVARIANT Few", spec='invariants = ["Counted"]'), "refused", "Few does not hold"),
}
MORE_VERDICTS = {
    "tautology": (one(OF_A, take='fields.t = "int"', spec='observe.t = "e.t"'), "unchecked", "'t' with itself"),
    "undeclared field": (one(OF_A), "accepted", "Nothing checks these logged fields: *.t"),
    "unread node": (one(GOOD + log("Look:a"), take=PEEK), "accepted", "logged fields: Look.node"),
    "history": (Case(WITH_HISTORY, log=IN_LOGS), "unchecked", "set `history`"),
    "no history": (Case(WITH_HISTORY, 'history = ""', IN_LOGS), "accepted", "every check passed"),
    "one node": (one(log("Take:a Give:b"), log='node = ""'), "accepted", "every check passed"),
    "no action": (one(log("Look:a"), take=PEEK.replace("Peek", "UNCHANGED vars")), "unchecked", "only stutters"),
    "ignored action": (one(GOOD + log("peek:a"), top=ALL), "unchecked", "the spec has the action Peek"),
    "forgotten action": (one(GOOD + log("Peek:a"), take="[event.Peek]"), "unchecked", "event.Peek has no `action`"),
    "misspelt field": (one(OF_A, take='fields.t = { from = "T", default = 0 }'), "unchecked", "some have 't'"),
    "conjunct": (Case(spec='properties = ["FewAndFree"]'), "refused", "Few, a part of FewAndFree"),
    "initial": (Case(spec='properties = ["Init", "FromInit", "Spec"]'), "accepted", "properties Init, FromInit, Spec"),
    "unchecked": (Case(config="INVARIANT Few", spec='unchecked = ["Few"]'), "accepted", "did not check Few"),
    "undefined": (Case(config="INVARIANT Fwe"), "unchecked", "Lock.cfg"),
}


@pytest.mark.parametrize(
    ("case", "status", "text"),
    [
        *(pytest.param(*each, id=name, marks=pytest.mark.gate) for name, each in VERDICTS.items()),
        *(pytest.param(*each, id=name, marks=pytest.mark.deep) for name, each in MORE_VERDICTS.items()),
    ],
)
def test_a_run_is_accepted_only_if_what_was_written_was_checked(
    tmp_path: Path, case: Case, status: str, text: str
) -> None:
    verdict = case.verdict(tmp_path)
    assert verdict.status == status and text in as_text(verdict), as_text(verdict)


@pytest.mark.gate
def test_a_replacement_is_not_lost_when_a_specification_is_copied_out_of_an_instance(tmp_path: Path) -> None:
    _, file = Case(spec='specification = "Outer"\nconstants.Init = "One"').write(tmp_path)
    outer = "EXTENDS Lock\nI == INSTANCE Lock\nOuter == I!Spec\nOne == holders = {} /\\ count = 1"
    (tmp_path / "Top.tla").write_text(f"---- MODULE Top ----\n{outer}\n====\n")
    file.write_bytes(file.read_bytes().replace(b'module = "Lock"', b'module = "Top"'))
    with pytest.raises(CannotCheck, match="would not apply that to I!Init"):
        driver_of(manifests.read(file))
    file.write_bytes(file.read_bytes().replace(b"constants.Init", b'constants."Lock!Init"'))
    assert "Init" in driver_of(manifests.read(file)).checks.not_checked


@pytest.mark.gate
def test_every_report_says_what_was_read_and_checked(tmp_path: Path) -> None:
    files = {"a.ndjson": OF_A + log("Tick:a Tick:a"), "b.ndjson": OF_B + log("Boot:b")}
    verdict = Case(files, f"{BY_FIELD}\n{ALL}", config="INVARIANT Counted").verdict(tmp_path)
    write_reports(verdict, tmp_path / "run")
    assert verdict.status == "accepted"
    saved = read_verdict(tmp_path / "run/verdict.json")
    assert saved.inputs == Inputs(("a.ndjson", "b.ndjson"), ("a", "b"), {"Boot": 1, "Tick": 2})
    for report in (as_text(saved), as_junit(saved).decode(), (tmp_path / "run/report.html").read_text()):
        for line in ("2 files: a.ndjson, b.ndjson", "2 nodes: a, b", "3 ignored lines: 2 Tick, 1 Boot"):
            assert line in report
        assert re.search(r"invariants(:|</b>)? Counted", report)


def test_a_verdict_of_schema_1_makes_no_claim_about_its_inputs_or_invariants() -> None:
    spec = {"name": "Lock", "checked": ["Few"], "not_checked": {}, "covers_specification": True, "is_ours": False}
    stored = {"schema": 1, "checks": [{"name": "trace"}], "replay": {"spec": "Lock"}}
    text = as_text(msgspec.convert(stored | {"scope": {"specs": [spec], "provisional": True}}, Verdict))
    assert "ACCEPTED" in text and "invariants" not in text and "read" not in text
