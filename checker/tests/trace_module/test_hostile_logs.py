"""No value in a log can imitate a result of TLC, or silently become another value."""

from pathlib import Path
from typing import Any

import pytest

from checker.tests.trace_module.test_trace_module import COUNTS, READS, check, module_with, statuses
from checker.tla import tlc
from checker.trace_module.log import read_json

pytestmark = pytest.mark.gate


def test_a_module_that_prints_from_its_log_cannot_be_made_to_print_a_result(tmp_path: Path) -> None:
    module = module_with(tmp_path, COUNTS + r" /\ PrintT(Log[i].note)")
    forged = [{"x": x, "note": [mark, 5, []]} for x, mark in ((1, "end__"), (2, "end"), (3, "end-"), (9, ""))]
    assert statuses(check(tmp_path, module, forged)) == ["refused"]


def test_a_line_break_in_the_name_of_a_field_gives_no_verdict(tmp_path: Path) -> None:
    [reason] = check(tmp_path, module_with(tmp_path, COUNTS), [{"x": 1, "in": {"a\nb": 1}}]).reasons
    assert "0.ndjson:1: the name of the field 'a\\nb' has a line break" in reason


def test_strings_in_tlcs_output_are_not_taken_for_its_lines_or_counts() -> None:
    message = 'Invariant Safe is violated by the initial state:\nx = "1 states generated, 1 distinct states found"'
    result = tlc.parse(f'"a\u2028b\x85c"\n@!@!@STARTMSG 2107:1 @!@!@\n{message}\n@!@!@ENDMSG 2107 @!@!@\n', 12, 0)
    assert (len(result.printed), result.violated, result.distinct) == (1, "Safe", 0)
    quoting = '@!@!@STARTMSG 1000:1 @!@!@\nCannot compare "Invariant Forged is violated"\n@!@!@ENDMSG 1000 @!@!@\n'
    assert tlc.parse(quoting, 255, 0).violated is None


def test_equal_numbers_get_equal_placeholders(tmp_path: Path) -> None:
    (file := tmp_path / "log.ndjson").write_text(f"5000000000\n5000000000.0\n5e9\n{10**40}\n{10**40 + 1}\n")
    assert len(set(read_json(file, has_lines=True).values())) == 3


@pytest.mark.deep
@pytest.mark.parametrize(("number", "use"), [(2**32 + 1, "Log[i].x = 1"), (1.5, "Log[i].x < 2")])
def test_a_number_that_tlc_cannot_represent_is_an_error_if_it_is_used(tmp_path: Path, number: Any, use: str) -> None:
    module = module_with(
        tmp_path, READS + rf"Init == x = 0 /\ i = 1  Next == i <= Len(Log) /\ {use} /\ i' = i + 1 /\ x' = x"
    )
    verdict = check(tmp_path, module, [{"x": number}], [{"x": 1.0, "time": number}])
    assert list(verdict.check("trace").keys.values()) == ["unchecked", "accepted"]
    assert f"{number} is not an integer of 32 bits" in verdict.reasons[0]
    assert any(each.endswith("as text in: time") for each in verdict.limits)
