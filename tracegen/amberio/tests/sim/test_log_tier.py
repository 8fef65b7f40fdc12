"""The simulated log tier: the unmutated server passes, by its own checks and by TLC, which refuses mutants."""

import json
import re
from pathlib import Path

import pytest

from checker.tests.access import refusals_of
from checker.verify import Options, verify
from tracegen.amberio.cluster.checking import check_log
from tracegen.amberio.mutants.process import call_with
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.subsystems.crash.log_engine import try_crashes
from tracegen.amberio.targets.subsystems.crash.log_recovery import trace_recoveries
from tracegen.amberio.targets.subsystems.log_tier.run import MANIFEST, simulate
from tracegen.amberio.targets.table import cases_of
from tracegen.core.run_paths import RunPaths

RECOVERY = Path(__file__).parents[4] / "spec/logtiering/recovery.toml"


@pytest.mark.deep
def test_engine_and_log_recover_from_a_crash_after_any_write() -> None:
    states, found = try_crashes(1)
    assert found == [] and states > 500


@pytest.mark.deep
def test_a_run_is_the_same_each_time_and_tlc_accepts_it(tmp_path: Path) -> None:
    one, other = (RunPaths(tmp_path / name) for name in ("one", "other"))
    outcome = simulate(Case(5), one)
    assert outcome == simulate(Case(5), other)
    assert (one.root / "log.ndjson").read_bytes() == (other.root / "log.ndjson").read_bytes()
    verdict = verify(one.root, Options(jvms=1))
    assert (outcome.found, verdict.status, verdict.replay.never_taken) == ((), "accepted", []), verdict


@pytest.mark.deep
def test_tlc_refuses_heads_that_claim_to_need_no_check_for_conflicts(tmp_path: Path) -> None:
    simulate(Case(5), RunPaths(tmp_path))
    log = tmp_path / "log.ndjson"
    log.write_text(re.sub(r'"read_at":\d+', '"read_at":-1', log.read_text()))
    assert "SubSeq(k, 1, 3)" in refusals_of(verify(tmp_path, Options(jvms=1)))[0].explanation


@pytest.mark.deep
def test_tlc_refuses_a_write_that_claims_a_later_read_than_it_has_made(tmp_path: Path) -> None:
    call_with(["appends-past-its-read"], simulate, Case(5), RunPaths(tmp_path))
    assert "decided[id].at = readAt" in refusals_of(check_log(tmp_path / "log.ndjson", MANIFEST))[0].explanation


@pytest.mark.deep
def test_tlc_refuses_the_trace_of_a_shipper_that_ignores_the_fence(tmp_path: Path) -> None:
    results = (run_case(case, tmp_path, ["no-term"]) for case in cases_of("log-tier"))
    kept = Path(next(result.kept for result in results if result.found))
    assert ".term <= t" in refusals_of(verify(kept, Options(jvms=1)))[0].explanation


@pytest.mark.deep
@pytest.mark.parametrize(
    ("mutants", "status"), [([], "accepted"), (["no-undo"], "refused"), (["redo-goes-back"], "refused")]
)
def test_tlc_checks_the_recoveries_of_the_pager(tmp_path: Path, mutants: list[str], status: str) -> None:
    (tmp_path / "recovery.ndjson").write_bytes(call_with(mutants, trace_recoveries, 2))
    verdict = verify(tmp_path / "recovery.ndjson", Options(manifest=RECOVERY, jvms=1))
    assert verdict.status == status and (mutants or not verdict.replay.never_taken), verdict


@pytest.mark.deep
@pytest.mark.parametrize(
    "forged",
    [
        {"event": "Read", "request": "r", "key": "live", "at": 3, "found": 0},
        {"event": "Read", "request": "r", "key": "live", "at": 1, "found": 0},
        {"event": "Consult", "key": "/x/1", "at": 3, "found": 0},
        {"event": "Acknowledge", "seq": 3, "write": "w2"},
        {"event": "Release", "seq": 3, "by_operator": False},
    ],
    ids=["lost object", "old position", "lost part", "wrong number", "own release"],
)
def test_tlc_refuses_a_forged_event_after_an_expiry(forged: dict[str, object], tmp_path: Path) -> None:
    entry = {"event": "Append", "read_at": 0, "is_tombstone": False, "parts": []}
    shipped, base = ({"first": 1, "last": 3, "term": 1, "number": number} for number in (1, 2))

    def committed(proposal: str, **manifest: object) -> list[dict[str, object]]:
        return [{"event": event, "term": 1, **manifest} for event in (proposal, "Manifest", "Hold")]

    events: list[dict[str, object]] = [
        {"event": "Configure", "followers": [], "is_manual": True},
        {"event": "ReadForWrite", "write": "w2", "key": "live", "at": 0, "found": 0},
        {"event": "ReadForWrite", "write": "w3", "key": "deleted", "at": 0, "found": 0},
        entry | {"seq": 1, "write": "w1", "key": "/x/1", "read_at": -1},
        entry | {"seq": 2, "write": "w2", "key": "live", "parts": ["/x/1"]},
        entry | {"seq": 3, "write": "w3", "key": "deleted", "is_tombstone": True},
        {"event": "Release", "seq": 3, "by_operator": True},
        {"event": "Elect", "term": 1},
        *(dict[str, object](event=event, run=run) for run in (shipped, base) for event in ("Seal", "Upload")),
        *committed("Fence", version=1, floor=0, runs=[]),
        *committed("Propose", version=2, floor=0, runs=[shipped]),
        *committed("Propose", version=3, floor=3, runs=[base]),
        {"event": "Begin", "request": "r", "view": "present", "seq": 0},
        {"event": "Read", "request": "r", "key": "deleted", "at": 3, "found": 0},
        forged,
    ]
    (log := tmp_path / "log.ndjson").write_text("".join(json.dumps({"node": "n1"} | each) + "\n" for each in events))
    assert [each.event and each.event.line for each in refusals_of(check_log(log, MANIFEST))] == [len(events)]
