"""The status of a verdict follows from its checks, however it was made."""

from pathlib import Path

import msgspec
import pytest

from checker.verdict import Anomaly, Check, Verdict, run_check

ACCEPTED, REFUSED, UNCHECKED = Check("a"), Check("r", [Anomaly("stale", "")], ["late"]), Check("u", reasons=["late"])
OPTIONAL = msgspec.structs.replace(REFUSED, is_required=False)


@pytest.mark.parametrize(
    ("checks", "exit_code"),
    [
        ([ACCEPTED, OPTIONAL], 0),
        ([ACCEPTED, UNCHECKED, REFUSED], 1),
        ([ACCEPTED, UNCHECKED], 2),
        ([OPTIONAL], 2),
        ([], 2),
    ],
)
def test_a_verdict_has_the_worst_status_of_its_required_checks(checks: list[Check], exit_code: int) -> None:
    verdict = Verdict(checks=[]).extended(*checks)
    assert verdict.exit_code == exit_code
    assert msgspec.json.decode(msgspec.json.encode(verdict), type=Verdict) == verdict


def test_checks_of_one_name_are_merged() -> None:
    (check,) = Verdict(checks=[run_check([])]).extended(run_check(["n1 died"]), run_check(["n2 died"])).checks
    assert (check.status, check.anomaly_counts) == ("refused", {"problem": 2})


def test_the_manual_has_every_field() -> None:
    manual = (Path(__file__).parents[3] / "docs/reference/runs.md").read_text()
    fields = (*Verdict.__struct_fields__, *Check.__struct_fields__, *Anomaly.__struct_fields__)
    assert [name for name in fields if f"`{name}`" not in manual] == []
