"""The summary of a verdict is short, ends with the verdict, and hides details but never a limit."""

from pathlib import Path

import msgspec
from msgspec.structs import replace

from checker.operations import Fault, History
from checker.report import as_text
from checker.run.run_file import RunFile
from checker.verdict import HISTORY, RUN, TRACE, Anomaly, Check, ReplayDetails, Verdict
from checker.verdict.scope import Defect, Detail, Release, Scope, SpecScope

OUTDATED = Release("2.15", (Defect(971, "a race", "a patch"),))
OURS = SpecScope("lock", (), {}, True)
PASSED = Verdict(
    checks=[Check(TRACE, observations=7), Check(HISTORY, model="mutex"), Check(RUN)],
    replay=ReplayDetails(spec="lock and door", traces=1, distinct_states=8, expected_states=8, canary=True),
    scope=Scope([OUTDATED], [OURS]),
    stages={"total": 0.2},
)


def test_an_accepted_run_is_summarised_in_labelled_lines() -> None:
    history = History([], [Fault(name="kill", nodes=("a",), start_us=at_us) for at_us in (1, 2)])
    run = RunFile(scenario="kills", seed=3, nodes=["a", "b"], backend="sim", duration_s=2.0)
    assert as_text(PASSED, history, run, Path("report.html")).splitlines() == [
        "run        scenario kills, seed 3, 2 nodes in the simulator, 2 s of load",
        "faults     kill a (2 times)",
        "operations 0 ok, 0 declined (unmet condition, not found), 0 with an error, 0 unknown",
        'checked    The run is a behaviour of the TLA+ specs "lock" and "door": TLC replayed 7 events.',
        '           The clients\' history satisfies the consistency model "mutex".',
        "report     report.html",
        "verdict    ACCEPTED: every check passed",
    ]


def test_a_refusal_is_explained_first_and_nothing_is_called_accepted() -> None:
    verdict = PASSED.extended(Check(HISTORY, [Anomaly("stale", "a read went back")]), Check("durable"))
    first, *_, last = as_text(verdict).splitlines()
    assert (first, last) == ("stale: a read went back", "verdict    REFUSED: 1 anomaly in the clients' history")
    assert "accepted" not in as_text(verdict, is_verbose=True).lower()


def test_limits_are_always_shown_and_details_on_request_also_after_reading_the_json() -> None:
    spec = SpecScope("lock", (), {"Next": "limit-1", "deadlock": Detail("detail-1")}, False)
    verdict = replace(PASSED, scope=Scope(specs=[spec])).extended(
        Check(HISTORY, notes=["limit-2", "limit-3", Detail("detail-2")]), notes=["limit-4", Detail("detail-3")]
    )
    verdict = msgspec.json.decode(msgspec.json.encode(verdict), type=Verdict)
    assert verdict.notes == ["limit-4", "detail-3"]
    assert (as_text(verdict).count("limit-"), as_text(verdict).count("detail-")) == (4, 0)
    assert as_text(verdict, is_verbose=True).count("detail-") == 3


def test_a_broken_promise_that_is_not_required_is_a_limit() -> None:
    verdict = PASSED.extended(Check("listing", [Anomaly("stale", "a key is missing")], is_required=False))
    assert "do not count for the verdict: listing." in as_text(verdict)
