"""`checker history` with the manual's examples, hostile input, and models that hang or crash."""

import json
import os
import re
import string
import threading
from collections.abc import Iterator, Sequence
from pathlib import Path
from xml.etree import ElementTree

import pytest
from msgspec.structs import replace
from typer.testing import CliRunner

from checker.cli.main import app
from checker.errors import CannotCheck
from checker.history import (
    Anomaly,
    History,
    Model,
    Operation,
    check_history,
    deadline,
    encode_line,
    find_model,
    read_history,
    write_history,
)
from checker.verdict import read_verdict

MANUAL = (Path(__file__).parents[3] / "docs/verify/histories.md").read_text()
HISTORY, OUTPUT, STACK = (re.findall(f"```{kind}\n(.*?)```", MANUAL, re.S)[0] for kind in ("json", "text", "python"))
READ = Operation(id=1, client="c", function="read", result=1, outcome="ok", invoke_us=1, return_us=2)


def command(*arguments: object) -> tuple[int, str]:
    result = CliRunner().invoke(app, ["history", *map(str, arguments)], catch_exceptions=False)
    return result.exit_code, result.output


@pytest.fixture
def file(tmp_path: Path) -> Path:
    (tmp_path / "history.ndjson").write_text(HISTORY)
    return tmp_path / "history.ndjson"


def test_the_manuals_history_is_refused_as_the_manual_says(file: Path) -> None:
    code, output = command(file, "--model", "register")
    assert code == 1 and OUTPUT in output


@pytest.mark.deep
def test_a_kept_run_is_checked_again_and_keeps_its_first_verdict(file: Path) -> None:
    run = file.parent
    command(run, "--model", "register", "--out", run)
    assert json.loads(command(run, "--json")[1])["checks"][0]["anomaly_counts"] == {"stale-read": 1}
    command(run, "--model", "cas-register")
    models = [read_verdict(folder / "verdict.json").model for folder in (run, run / "rechecked")]
    assert models == ["register", "cas-register"]


def test_a_run_cannot_choose_a_file_to_execute(file: Path) -> None:
    file.with_name("verdict.json").write_text('{"checks": [{"name": "history", "model": "evil.py"}]}')
    assert "choose a --model" in command(file.parent)[1]


def test_reports_show_the_witness_and_escape_what_the_system_sent(file: Path) -> None:
    file.write_text(HISTORY.replace('"x"', '"<script>\\u001b"'))
    _, output = command(file, "--model", "register", "--out", file.parent)
    page = file.with_name("report.html").read_text()
    assert page.count('class="op suspect ok"') == 2 * 3 and "partition n2" in page
    assert "<script>" not in page and "\x1b" not in output
    assert "stale-read" in ElementTree.parse(file.with_name("junit.xml")).findtext("testcase/failure", "")


@pytest.mark.parametrize(
    ("right", "wrong", "message"),
    [
        ('"id": 2', '"id": 1', "ndjson:2: two operations have the id 1"),
        ('"id": 2', "oops", "ndjson:2: JSON is malformed"),
        ('"result"', '"reslut"', "ndjson:3: Object contains unknown field `reslut`"),
        ('"result": 1', '"result": 1.5', "#3 read → 1.5 has a wrong result"),
        ('"read"', '"get"', "is not in this model, which has read, write"),
        (', "return_us": 600', "", "has return_us None"),
        ('"start_us": 250', '"start_us": "x"', "ndjson:5: Expected `int`"),
    ],
)
def test_a_malformed_history_is_explained_and_gets_no_verdict(file: Path, right: str, wrong: str, message: str) -> None:
    file.write_text(HISTORY.replace(right, wrong))
    code, output = command(file, "--model", "register")
    assert code == 2 and message in output


def test_an_operation_is_unknown_wherever_a_crash_cuts_its_second_line(file: Path) -> None:
    pending, line = replace(READ, outcome="unknown", result=None, return_us=None), encode_line(READ)
    for length in range(len(line) + 1):
        file.write_bytes(encode_line(pending) + line[:length])
        assert read_history(file).operations == [READ if length >= len(line) - 1 else pending]


@pytest.mark.parametrize(("popped", "code"), [(2, 0), (1, 1)])
def test_the_manuals_own_model_checks_a_stack(file: Path, popped: int, code: int) -> None:
    file.with_name("stack.py").write_text(STACK)
    pushes = [replace(READ, id=n, function="push", argument=n, result=None, invoke_us=n, return_us=n) for n in (1, 2)]
    write_history(
        History([*pushes, replace(READ, id=3, function="pop", result=popped, invoke_us=3, return_us=3)]), file
    )
    assert command(file, "--model", file.with_name("stack.py"))[0] == code


def test_an_installed_package_can_offer_a_model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "their_stack.py").write_text(STACK)
    (tmp_path / "theirs-1.dist-info").mkdir()
    (tmp_path / "theirs-1.dist-info/entry_points.txt").write_text("[amberio.models]\nstack = their_stack:MODEL\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert list(find_model("stack").functions) == ["push", "pop"]


def test_no_package_takes_the_name_of_an_included_model(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "theirs-1.dist-info").mkdir()
    (tmp_path / "theirs-1.dist-info/entry_points.txt").write_text("[amberio.models]\ns3 = their_s3:MODEL\n")
    monkeypatch.syspath_prepend(tmp_path)
    assert type(find_model("s3")).__module__ == "checker.systems.s3.model"


@pytest.mark.parametrize("name", ["blocks", "blocks:prefix,stable-reads", "generations", "s3", "shared-cache"])
def test_the_model_of_a_system_is_found_by_the_name_that_verdicts_record(name: str) -> None:
    assert find_model(name).name == name


@pytest.mark.parametrize("name", ["blocks:", "blocks:fast", "session:fast", "volume:prefix", "s3:prefix"])
def test_an_unknown_guarantee_names_no_model(name: str) -> None:
    with pytest.raises(CannotCheck, match="there is no model"):
        find_model(name)


@pytest.mark.parametrize("source", ["", "MODEL = 1", "def", "raise SystemExit(0)"])
def test_a_file_without_a_model_gives_no_verdict(file: Path, source: str) -> None:
    file.with_name("bad.py").write_text(source)
    assert command(file, "--model", file.with_name("bad.py"))[0] == 2


class Unruly(Model):
    """A model that reports an anomaly, hangs, exits or raises, depending on the key of the operations."""

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        match operations[0].key:
            case "wrong":
                yield Anomaly("wrong", "", tuple(operations))
            case "hangs":
                sum(range(10**15))  # one call, which no signal handler or thread can interrupt
            case "dies":
                os._exit(0)
            case "raises":
                raise KeyError("oops")


def of_keys(*keys: str) -> History:
    return History([replace(READ, id=number, key=key) for number, key in enumerate(keys)])


@pytest.mark.deep
def test_the_deadline_ends_one_long_step() -> None:
    verdict = check_history(Unruly(), of_keys("fine", "hangs"), deadline_s=2)
    assert verdict.status == "unchecked" and "the deadline passed" in verdict.reasons[0]


def test_a_slow_task_yields_to_the_others_and_continues_without_duplicates(tmp_path: Path) -> None:
    def hard() -> Iterator[str]:
        yield "begun"
        if not (tmp_path / "easy").exists():
            sum(range(10**15))
        yield "ended"

    def easy() -> Iterator[str]:
        (tmp_path / "easy").touch()
        yield "easy"

    assert sorted(deadline.within(30, [hard, easy])) == ["begun", "easy", "ended"]


LOCK = threading.Lock()


class Locking(Unruly):
    """A model that needs a lock of its module, as one that logs or imports something does."""

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        with LOCK:
            yield from super().check(operations)


def test_a_model_does_not_inherit_a_lock_that_is_held_in_the_callers_process() -> None:
    with LOCK:
        assert check_history(Locking(), of_keys("wrong"), deadline_s=60, trusts_copy=True).status == "refused"


FORBIDDEN_KEY = ""


class Forbidding(Model):
    forbidden_key = ""

    def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
        if operations[0].key in (type(self).forbidden_key, FORBIDDEN_KEY):
            yield Anomaly("forbidden", "", tuple(operations))


def test_a_deadline_keeps_what_was_assigned_to_a_models_class_and_module(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Forbidding, "forbidden_key", "a")
    monkeypatch.setitem(globals(), "FORBIDDEN_KEY", "b")
    verdict = check_history(Forbidding(), of_keys("a", "b", "c"), deadline_s=60, trusts_copy=True)
    assert verdict.keys == {"a": "refused", "b": "refused", "c": "accepted"}


@pytest.mark.deep
@pytest.mark.parametrize(("digits", "key", "status"), [("a", "a", "refused"), ("", "1", "accepted")])
def test_a_deadline_does_not_change_the_verdict_of_a_model_that_depends_on_another_module(
    monkeypatch: pytest.MonkeyPatch, digits: str, key: str, status: str
) -> None:
    class WithoutDigits(Model):
        def check(self, operations: Sequence[Operation]) -> Iterator[Anomaly]:
            if operations[0].key in string.digits:
                yield Anomaly("digit", "", tuple(operations))

    monkeypatch.setattr(string, "digits", digits)
    assert check_history(WithoutDigits(), of_keys(key), deadline_s=60).status == status


def test_a_model_that_cannot_be_pickled_gives_no_verdict() -> None:
    model = Unruly()
    vars(model)["lock"] = LOCK
    verdict = check_history(model, of_keys("fine"), deadline_s=60)
    assert verdict.status == "unchecked" and "cannot pickle '_thread.lock'" in verdict.reasons[0]


@pytest.mark.parametrize(("key", "reason"), [("dies", "process died"), ("raises", "KeyError('oops') at ")])
def test_a_check_that_ends_early_keeps_its_partial_responses(key: str, reason: str) -> None:
    verdict = check_history(Unruly(), of_keys("fine", key, "wrong"), deadline_s=600)
    assert verdict.keys == {"fine": "accepted", "wrong": "refused", key: "unchecked"}
    assert verdict.status == "refused" and reason in verdict.reasons[0]
