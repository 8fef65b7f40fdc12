"""The verdict on a whole search."""

from checker.verdict import TRACE, Check, Verdict
from checker.verdict.scope import Scope, SpecScope
from tracegen.search.report import SearchReport
from tracegen.search.strategy import Outcome


def test_a_required_action_counts_if_any_run_is_known_to_have_taken_it() -> None:
    report = SearchReport(system="mine", first_seed=1, directory="-", unfinished="", required_actions=["A", "B"])
    for actions in ({"A": True, "B": False, "C": None}, {"A": False, "B": False, "C": False}, {}):
        scope = Scope(specs=[SpecScope("S", (), {}, True, actions=dict[str, bool | None](actions))])
        report.add(Outcome("run", Verdict(checks=[Check(TRACE)], scope=scope, required_actions=("S.A", "S.C"))))
    assert [reason.partition(";")[0] for reason in report.verdict().reasons] == [
        "the search never took the required action B",
        "it is not known whether the search took the required action S.C",
    ]
