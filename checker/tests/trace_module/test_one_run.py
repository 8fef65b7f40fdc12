"""One run of TLC decides, locates and counts, and nothing that is added to that run can change a verdict."""

import json
from pathlib import Path
from typing import Any, Final

import pytest

from checker.tests.trace_module.test_trace_module import COUNTS, READS, TRACE, check, draw, module_with, values
from checker.tla import tlc
from checker.trace_module.log import columns, fields_of, read_json

KEEPS_MODEL_VALUE: Final = (
    READS
    + r"""CONSTANT Owner  Init == x = [by |-> Owner, sum |-> 0, note |-> "a, \"b\""] /\ i = 1
Next == i <= Len(Log) /\ i' = i + 1 /\ x.by = Owner /\ x.sum + 1 = Log[i].x /\ x' = [x EXCEPT !.sum = @ + 1]"""
)


@pytest.fixture
def runs(monkeypatch: pytest.MonkeyPatch) -> list[tlc.TlcResult]:
    """The result of each search so far."""
    results, run = list[tlc.TlcResult](), tlc.run

    def recording(tool: tlc.Tool, module: Path, *arguments: Any, **options: Any) -> tlc.TlcResult:
        result = run(tool, module, *arguments, **options)
        results.extend([result] if module.stem == "TraceSearch__" else [])
        return result

    monkeypatch.setattr(tlc, "run", recording)
    return results


def test_one_run_accepts_and_counts_without_printing_the_events(tmp_path: Path, runs: list[tlc.TlcResult]) -> None:
    served = [[draw("a", n), {"event": "Serve", "client": "a", "number": n}] for n in range(1, 3)]
    verdict = check(tmp_path, TRACE, [*served[0], *served[1]])
    assert (verdict.status, verdict.scope.specs[0].actions["Serve"], len(runs)) == ("accepted", True, 1)
    assert "Draw" not in "".join(each for each in runs[0].printed if "client" in each)


@pytest.mark.deep
def test_one_run_shows_why_an_invariant_is_false(tmp_path: Path, runs: list[tlc.TlcResult]) -> None:
    module = module_with(tmp_path, COUNTS + "\nSmall == \\A limit \\in {2, 9} : x < limit", "INVARIANT Small")
    [event] = check(tmp_path, module, values(1, 2, 3)).refused_events
    [conjunct] = event.conjuncts
    lines = [" ".join(each.split()) for each in conjunct.differences]
    assert lines == ["for limit = 2", "x < limit is FALSE (M.tla:6)", "left: 2", "right: 2"]
    assert ([each.changes for each in event.context], len(runs)) == ([["x: 0 → 1"], ["x: 1 → 2"]], 1)


@pytest.mark.deep
def test_an_error_in_the_reason_does_not_change_the_verdict(tmp_path: Path) -> None:
    body = COUNTS + "\nBelow(limit, unused) == x < limit  Small == Below(2, 1 \\div 0)"
    [event] = check(tmp_path, module_with(tmp_path, body, "INVARIANT Small"), values(1, 2, 3)).refused_events
    assert (event.violated, event.position) == ("Small", 2)


@pytest.mark.deep
@pytest.mark.parametrize(("name", "count"), [("note", 2), ("not a name", 3)])
def test_a_late_refusal_is_explained_from_a_checkpoint_if_that_can_be_parsed(
    tmp_path: Path, runs: list[tlc.TlcResult], name: str, count: int
) -> None:
    body = KEEPS_MODEL_VALUE.replace("sum |-> 0,", "sum |-> 0, first |-> Log[1],")
    log = [{"x": 1, name: 0}, *values(*range(2, 900), 0, 901)]
    [event] = check(tmp_path, module_with(tmp_path, body, "CONSTANT Owner = alice"), log).refused_events
    assert (event.position, event.conjuncts[-1].left, len(event.context), len(runs)) == (900, "900", 201, count)
    before = event.context[-2]
    assert (before.line, before.raw, before.changes) == (899, '{"x": 899}', ["x[sum]: 898 → 899"])
    assert (runs[-1].distinct < 500) == (count == 2)


@pytest.mark.deep
def test_tlc_gets_every_kind_of_json_value(tmp_path: Path) -> None:
    same = r"""Log[1] = [n |-> -7, on |-> TRUE, off |-> FALSE, text |-> "a\"\\b", in |-> [items |-> <<1, 2>>]]"""
    body = READS + rf"Init == x = 0 /\ i = 1  Next == i <= Len(Log) /\ i' = i + 1 /\ x' = x /\ {same}"
    body += r""" /\ Len(Log[2].long) = 40000 /\ Log[2].long[40000] = 3 /\ Log[2].none = <<>> /\ Log[2].a # Log[2].b"""
    first = {"n": -7, "on": True, "off": False, "text": 'a"\\b', "in": {"items": [1, 2]}}
    second = {"long": [3] * 40_000, "none": [], "a": "é", "b": "è"}
    module = module_with(tmp_path, "J == INSTANCE Json\n" + body.replace("ndJson", "J!ndJson"))
    module.write_text(module.read_text().replace("Json, ", ""))
    assert check(tmp_path, module, [first, second], position="i").status == "accepted"


def test_columns_has_the_fields_of_all_records() -> None:
    records = [{"a": 1, "b": {"c": [{"d": "x"}, {"d": []}], "e": {}}}, {"a": {"f": None}, "b.e": 0}, [[2]], "g", {}]
    pairs = [(path, value) for path, column in columns(records).items() for value in column]
    assert sorted(map(repr, pairs)) == sorted(repr(pair) for each in records for pair in fields_of(each))


def test_the_quick_parser_and_the_careful_one_agree(tmp_path: Path) -> None:
    lines = ["1.0", "1.5", "-0", "1e3", "1e400", "NaN", "999999999", '{"a": 1, "a": [true, null]}']
    (file := tmp_path / "log.ndjson").write_text("".join(f'[{each}, ""]\n[{each}, "\\t"]\n' for each in lines))
    found = [json.dumps(value) for value, _ in read_json(file, has_lines=True).values()]
    assert found[::2] == found[1::2] and len(found) == 2 * len(lines)
