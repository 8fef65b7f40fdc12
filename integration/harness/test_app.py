"""`tracegen app` from end to end, with real clients, a real store and TLC."""

import asyncio
import runpy
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest
from typer.testing import CliRunner

from checker.verdict import Verdict, read_verdict
from integration.support.moto_server import Moto, running
from tracegen.cli.app import check_application
from tracegen.cli.ci_job import run_job
from tracegen.cli.main import app
from tracegen.faults.s3 import FAULTS

APPS: Final = Path(__file__).parents[2] / "examples/apps"
TOY: Final = APPS / "toy"
BUGS: Final = runpy.run_path(str(TOY / "app.py"))["BUGS"]
KEYS: Final = "key:secret"
UNLIMITED_MINUTES: Final = 1000


@pytest.fixture
def moto() -> Iterator[Moto]:
    with running() as server:
        yield server


def search(description: Path, runs: Path, **arguments: Any) -> Verdict:
    return asyncio.run(check_application(description, runs=runs, **{"minutes": UNLIMITED_MINUTES, **arguments}))


@pytest.mark.deep
def test_a_finding_is_shrunk_and_its_command_replays_it_at_another_store(tmp_path: Path, moto: Moto) -> None:
    [anomaly] = search(TOY, tmp_path, options={"bug": "no-condition"}, faults=["hold"], jobs=1).anomalies
    assert anomaly.finding is not None
    words = shlex.split(anomaly.finding.replay)
    assert words[-1] == "write; hold at writer:PutObject:head:1 with write"
    done = CliRunner().invoke(app, [*words[1:], "--endpoint", moto.url, "--keys", KEYS, "--runs", str(tmp_path)])
    assert done.exit_code == 1 and "5 of 5" in done.stdout, done.output
    assert not [each for each in moto.client.list_buckets()["Buckets"] if each["Name"].startswith("amberio-app")]


@pytest.mark.deep
def test_an_application_is_not_blamed_for_a_store_that_ignores_conditions(tmp_path: Path, moto: Moto) -> None:
    def ignore_condition(request: dict[str, Any]) -> None:
        request.pop("HTTP_IF_MATCH", None)

    moto.trouble = ignore_condition
    verdict = search(
        TOY, tmp_path, endpoint=moto.url, keys=KEYS, replay="write; hold at writer:PutObject:head:1 with write"
    )
    assert verdict.status == "unchecked"
    assert any("TLC did not accept" in reason for reason in verdict.check("run").reasons)


@pytest.mark.gate
@pytest.mark.parametrize(("body", "message"), [("pass", "never wrote"), ("raise OSError", "fails without any fault")])
def test_an_application_that_does_not_work_gets_no_verdict(tmp_path: Path, moto: Moto, body: str, message: str) -> None:
    (tmp_path / "app.py").write_text(f"def add(bucket, value): {body}\ndef read(bucket): return []\n")
    store = ["--endpoint", moto.url, "--keys", KEYS]
    done = CliRunner().invoke(app, ["app", str(tmp_path), *store, "--runs", str(tmp_path / "runs")])
    assert done.exit_code == 2 and message in done.output, done.output


@pytest.mark.deep
def test_the_fixture_fails_if_no_fault_takes_effect(request: pytest.FixtureRequest, moto: Moto) -> None:
    check = request.getfixturevalue("check_app")
    with pytest.raises(pytest.fail.Exception, match="no schedule's faults took effect"):
        check(TOY, endpoint=moto.url, keys=KEYS, replay="write; 409 at writer:PutObject:head:1")


@pytest.mark.deep
def test_a_ci_job_fails_on_a_bug_that_only_the_own_spec_notices(tmp_path: Path) -> None:
    assert (
        run_job(f"tracegen app {APPS / 'commit-log'} --set bug=stale-parent --schedules 8 --faults hold", tmp_path) == 1
    )
    assert read_verdict(tmp_path / "commit-log/verdict.json").refused_by == ("protocol",)


@pytest.mark.deep
def test_the_correct_toy_is_accepted_under_every_single_fault(tmp_path: Path) -> None:
    verdict = search(TOY, tmp_path, pairs=False)
    assert verdict.status == "accepted", verdict
    assert verdict.coverage and verdict.coverage.singles.tried == verdict.coverage.singles.planned
    assert set(FAULTS) - set(verdict.coverage.faults) == {"aborted-upload"}


@pytest.mark.deep
@pytest.mark.parametrize("bug", BUGS)
def test_each_planted_bug_is_found(tmp_path: Path, bug: str) -> None:
    fault, check = BUGS[bug]
    assert search(TOY, tmp_path, options={"bug": bug}, faults=[fault], pairs=False, jobs=1).refused_by == (check,)


LOCKS: Final = Path(__file__).with_name("applications") / "locks.py"
RACE: Final = "hold at writer:PutObject:lock:1 with write"
KILLED: Final = "applied-kill at writer:PutObject:lock:1"
LOST_RELEASE: Final = "applied-500 at writer:PutObject:lock:2 with write"
FAILED_WRITE: Final = "500 at writer:PutObject:values:1"
CASES: Final = {
    "each client has its own id in its home": ({"model": "mutex"}, RACE, "accepted"),
    "a conditional release is repeated": ({"model": "mutex"}, LOST_RELEASE, "accepted"),
    "a lease outlasts its killed holder": ({"lease_s": "2"}, KILLED, "accepted"),
    "a thread releases the lock after the call": ({"model": "counter"}, FAILED_WRITE, "accepted"),
    "only forking makes the ids equal": ({"model": "mutex", "flaw": "id-from-import"}, RACE, "unchecked"),
    "the recovery fails": ({"flaw": "broken-recovery"}, KILLED, "unchecked"),
    "a repeated release frees the rival's lock": ({"model": "mutex", "flaw": "blind-release"}, LOST_RELEASE, "refused"),
    "an unknown addition hides lost ones": ({"model": "counter", "flaw": "wipe"}, FAILED_WRITE, "refused"),
    "a paused holder writes after its lease": (
        {"lease_s": "1"},
        "pause at writer:GetObject:values:1 with write",
        "refused",
    ),
}


@pytest.mark.deep
@pytest.mark.parametrize("case", CASES)
def test_an_application_with_a_lock_is_blamed_only_for_its_own_flaws(tmp_path: Path, moto: Moto, case: str) -> None:
    options, fault, status = CASES[case]
    verdict = search(LOCKS, tmp_path, options=options, replay=f"write; {fault}", endpoint=moto.url, keys=KEYS)
    assert (verdict.status, verdict.check("s3").status) == (status, "accepted"), verdict.reasons


@pytest.mark.deep
def test_a_race_in_which_two_clients_take_turns_is_found(tmp_path: Path) -> None:
    [anomaly] = search(LOCKS, tmp_path, options={"flaw": "check-then-lock"}, faults=["hold"]).anomalies
    assert anomaly.finding and "hold at rival" in anomaly.finding.replay


@pytest.mark.deep
@pytest.mark.parametrize("name", ["deltalake", "lance", "icechunk", "zarr2"])
def test_the_known_bug_of_a_real_application_is_found(tmp_path: Path, name: str) -> None:
    assert search(APPS / name, tmp_path, minutes=0).refused_by == ("history",)


@pytest.mark.deep
@pytest.mark.parametrize("name", ["slatedb", "tensorstore", "arcticdb", "commit-log"])
def test_the_first_schedules_of_the_other_examples_break_no_promise(tmp_path: Path, name: str) -> None:
    verdict = search(APPS / name, tmp_path, schedules=4)
    assert [check.name for check in verdict.checks if check.status != "accepted"] == ["run"]
    assert ["the limit of --schedules" in reason for reason in verdict.reasons] == [True]
