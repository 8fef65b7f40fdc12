"""The search of `tracegen app`: what its first pass finds, and what a verdict says about how far it got."""

import asyncio
import json
from pathlib import Path
from typing import Any, Final

import pytest

from checker.report import as_text
from checker.verdict import Verdict
from tracegen.cli.app import check_application
from tracegen.core.errors import HarnessError

APPLICATIONS: Final = Path(__file__).with_name("applications")
TABLE: Final = APPLICATIONS / "table.py"
LOG: Final = """
import json, plain_s3 as s3
options = {"single_writer": "no", "capacity": "100"}
single_writer, survey_writes = options["single_writer"] == "yes", 7
def read(bucket): return s3.get("log", [])[0]
def add(bucket, value):
    assert value <= int(options["capacity"]), "the log is full"
    s3.put("log", [*read(bucket), value], {})
"""


def search(description: Path, runs: Path, **arguments: Any) -> Verdict:
    return asyncio.run(check_application(description, runs=runs, **{"minutes": 0, **arguments}))


def schedule_of(verdict: Verdict) -> str:
    [anomaly] = verdict.anomalies
    assert anomaly.finding
    return f"{anomaly.name}: {anomaly.finding.replay.partition('--replay ')[2].strip(chr(39))}"


@pytest.fixture
def log(tmp_path: Path) -> Path:
    (tmp_path / "plain_s3.py").write_bytes((APPLICATIONS / "plain_s3.py").read_bytes())
    (tmp_path / "log.py").write_text(LOG)
    return tmp_path / "log.py"


@pytest.mark.deep
def test_a_correct_application_passes_the_whole_first_pass(tmp_path: Path) -> None:
    verdict = search(TABLE, tmp_path)
    assert verdict.status == "accepted" and verdict.coverage, as_text(verdict)
    first_pass = verdict.coverage.first_pass
    assert first_pass.covered == first_pass.planned == verdict.coverage.singles.tried
    assert as_text(verdict).rpartition("\n")[2].count(f"covered {first_pass.planned} of {first_pass.planned} ") == 1
    stages = {"set_up", "write after 0 writes", "write after 2 own writes", "write", "read", "remove", "audit"}
    assert {row.stage for row in verdict.coverage.rows} == stages
    records = map(json.loads, Path(verdict.run, "schedules.ndjson").read_text().splitlines())
    assert all(each["failed_calls"] for each in records if "lasting-500" in each["schedule"] and each["covered"])


@pytest.mark.deep
def test_a_schedule_starts_from_the_real_result_of_the_set_up_over_https_with_versions(tmp_path: Path) -> None:
    replay = "write; applied-reset at writer:DeleteObject:value:1"
    verdict = search(APPLICATIONS / "fussy.py", tmp_path, replay=replay)
    assert verdict.status == "accepted", as_text(verdict)


FLAWS: Final = {
    "blind-set-up": "lost-write: set_up; hold at writer:PutObject:head:1 with set_up+write",
    "blind-first-write": "lost-write: write after 0 writes; hold at writer:PutObject:head:1 with write",
    "blind-tenth-write": "lost-write: write after 9 own writes; hold at writer:PutObject:head:1 with write",
    "stale-handle": "lost-write: write after 2 own writes; hold at writer:PutObject:data/*:1 with write",
    "swallowed-error": "unreadable: write; lasting-500 at writer:PutObject:data/*:1",
    "poisoned-handle": "lost-write: write; lasting-500 at writer:PutObject:data/*:1",
    "swallowed-removal": "lost-removal: remove; lasting-500 at writer:PutObject:head:1",
    "stuck-audit": "blocked-maintenance: audit; applied-kill at writer:PutObject:auditing:1",
    "destructive-audit": "lost-write: write; applied-500 at writer:PutObject:head:1",
    "endless-retry": "stuck-call: write; applied-500 at writer:PutObject:head:1",
}
"""The finding that the first pass makes for each flaw of the table."""


@pytest.mark.deep
@pytest.mark.parametrize("flaw", FLAWS)
def test_the_first_pass_finds_each_flaw(tmp_path: Path, flaw: str) -> None:
    timeout_s = "3" if flaw == "endless-retry" else "60"
    assert schedule_of(search(TABLE, tmp_path, options={"flaw": flaw, "timeout_s": timeout_s}, jobs=1)) == FLAWS[flaw]


@pytest.mark.deep
@pytest.mark.parametrize(("flaw", "fault"), [("trust-403", "denied"), ("trust-missing-upload", "aborted-upload")])
def test_an_error_that_no_sdk_retries_reveals_a_flaw(tmp_path: Path, flaw: str, fault: str) -> None:
    verdict = search(TABLE, tmp_path, options={"flaw": flaw}, faults=[fault], minutes=1000, pairs=False)
    assert verdict.status == "refused" and f"; {fault} at " in schedule_of(verdict)


@pytest.mark.deep
def test_the_correct_table_is_accepted_under_every_single_fault(tmp_path: Path) -> None:
    verdict = search(TABLE, tmp_path, minutes=1000, pairs=False)
    assert verdict.status == "accepted", as_text(verdict)


@pytest.mark.deep
def test_retrying_for_as_long_as_a_fault_lasts_is_no_finding(tmp_path: Path, log: Path) -> None:
    verdict = search(log, tmp_path, replay="write; lasting-500 at writer:PutObject:log:1")
    assert verdict.status == "accepted", as_text(verdict)
    attempts = Path(verdict.run, "bucket.ndjson").read_text().count('"fault":"lasting-500"')
    assert attempts == 5 * 30


@pytest.mark.deep
@pytest.mark.parametrize(("single_writer", "status"), [("no", "refused"), ("yes", "accepted")])
def test_only_a_single_writer_is_spared_a_race(tmp_path: Path, log: Path, single_writer: str, status: str) -> None:
    faults, options = ["hold", "500", "late", "kill"], {"single_writer": single_writer}
    assert search(log, tmp_path, options=options, faults=faults, minutes=1000, pairs=False).status == status


SESSIONS: Final = {
    "request-at-exit": ("write; hold at writer:PutObject:closed:1 with write", ()),
    "session-lock": ("write; late at writer:PutObject:values/*:1 with write", ()),
    "locked-maintenance": ("write; hold at writer:PutObject:lock:1 with write+tidy", ()),
    "endless-after-error": ("write; lasting-500 at writer:PutObject:values/*:1", ("progress",)),
    "locked-set-up": ("set_up; applied-kill at writer:PutObject:lock:1", ("progress",)),
}


@pytest.mark.deep
@pytest.mark.parametrize("kind", SESSIONS)
def test_an_application_is_blamed_for_its_own_waiting_only(tmp_path: Path, kind: str) -> None:
    replay, refused_by = SESSIONS[kind]
    verdict = search(APPLICATIONS / "sessions.py", tmp_path, options={"kind": kind}, replay=replay)
    assert (verdict.status, verdict.refused_by) == ("refused" if refused_by else "accepted", refused_by), as_text(
        verdict
    )


@pytest.mark.deep
def test_a_limit_that_cuts_the_first_pass_short_leaves_no_verdict(tmp_path: Path, log: Path) -> None:
    verdict = search(log, tmp_path, options={"single_writer": "yes"}, schedules=1)
    assert verdict.exit_code == 2 and verdict.coverage
    assert f"({verdict.coverage.first_pass.planned - 1} remain)" in as_text(verdict).rpartition("\n")[2]


@pytest.mark.deep
def test_a_failed_survey_leaves_no_verdict(tmp_path: Path, log: Path) -> None:
    [reason] = search(log, tmp_path, options={"single_writer": "yes", "capacity": "6"}).reasons
    assert "after 6 writes" in reason and "the log is full" in reason


@pytest.mark.deep
@pytest.mark.parametrize(("fault", "last_words"), [("hold", "NO NEW FINDING: 1 known"), ("kill", "REFUSED: 1 finding")])
def test_a_known_finding_excuses_only_its_own_fault(tmp_path: Path, log: Path, fault: str, last_words: str) -> None:
    known = tmp_path / "known.toml"
    known.write_text(f'[[finding]]\nanomaly = "lost-write"\nfault = "{fault}"\nreason = "There is no lock."')
    verdict = search(log, tmp_path, known=known, faults=["hold", "500"], minutes=1000, pairs=False)
    assert last_words in as_text(verdict).rpartition("\n")[2], as_text(verdict)


def test_a_wrong_shard_or_fault_of_a_known_finding_is_an_error(tmp_path: Path) -> None:
    (tmp_path / "known.toml").write_text('[[finding]]\nanomaly = "lost-write"\nfault = "partition"\nreason = "?"')
    with pytest.raises(HarnessError, match="names the fault 'partition'"):
        search(TABLE, tmp_path, known=tmp_path / "known.toml")
    with pytest.raises(HarnessError, match="use K/N"):
        search(TABLE, tmp_path, shard="3/2")
