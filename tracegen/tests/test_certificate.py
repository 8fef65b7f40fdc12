"""Tests of the S3 certificate: a correct store is not accused, and each broken promise is found and named."""

import json
import re
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from tracegen.certificate import calls, cleaning
from tracegen.certificate import certify as certifying
from tracegen.certificate.calls import NO_ANSWER, Call
from tracegen.certificate.findings import Findings
from tracegen.certificate.promises import PROFILES, PROMISES
from tracegen.certificate.races import _judge
from tracegen.cli import app
from tracegen.tests.small_s3 import RANGES, Trouble, serving

KEYS = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "secret"}
SMALL = ("--clients", "6", "--operations", "400")


FOLLOWS = {
    "reads-are-linearizable": {"refused-without-effect", "whole-bodies"},
    "whole-bodies": {"refused-without-effect", "reads-are-linearizable", "one-etag"},
    "read-after-delete": {"uploads-aborted"},
    "list-after-write": {"lists-by-pages"},
    "list-after-delete": {"lists-by-pages"},
    "one-creator": {"refused-without-effect"},
    "uploads-at-once": {"one-completion", "uploads-aborted"},
    "copies-are-whole": {"reads-are-linearizable", "refused-without-effect", "whole-bodies", "one-etag"},
}
"""Further promises that a flaw may visibly break."""
QUICK = ("reads-are-linearizable", "one-creator")


def certify(url: str, *options: str) -> tuple[int, str]:
    asked = ["s3", "--endpoint", url, "--bucket", "b", *SMALL, *options]
    result = CliRunner().invoke(app, asked, env=KEYS)
    return result.exit_code, result.stdout


def test_a_right_store_keeps_every_promise_and_nothing_stays_there(tmp_path: Path) -> None:
    with serving() as (url, store):
        code, output = certify(url, "--json", "--junit", str(tmp_path / "junit.xml"))
        assert store.objects == {} and store.uploads == {}
    certificate = json.loads(output)
    assert code == 0
    assert {each["promise"]: each["verdict"] for each in certificate["findings"]} == dict.fromkeys(PROMISES, "held")
    assert certificate["unmet"] == {name: [] for name in PROFILES}
    assert (tmp_path / "junit.xml").read_text().count("<testcase") == len(PROMISES)


@pytest.mark.parametrize(
    "promise", [pytest.param(name, marks=() if name in QUICK else pytest.mark.deep) for name in PROMISES]
)
def test_a_store_that_breaks_one_promise_is_accused_of_just_that(promise: str) -> None:
    with serving(promise) as (url, _):
        code, output = certify(url, "--json")
    findings = {each["promise"]: each for each in json.loads(output)["findings"]}
    assert code == 1
    assert findings[promise]["verdict"] == "broken"
    assert 1 <= len(findings[promise]["calls"]) <= 12
    assert all(line.startswith("aws --endpoint-url http://127.0.0.1:") for line in findings[promise]["calls"])
    others = {name for name, each in findings.items() if each["verdict"] == "broken"} - {promise}
    assert others <= FOLLOWS.get(promise, set())


@pytest.mark.deep
def test_a_range_with_a_byte_too_many_is_found() -> None:
    with serving(RANGES) as (url, _):
        code, output = certify(url, "--json")
    (broken,) = [each for each in json.loads(output)["findings"] if each["verdict"] == "broken"]
    assert (code, broken["promise"]) == (1, "whole-bodies")
    assert any("--range bytes=" in line for line in broken["calls"])


def test_nothing_stays_in_a_store_if_the_tests_end_in_the_middle(monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupted(*_: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(certifying, "try_metadata", interrupted)
    with serving("list-after-write") as (url, store):  # whose lists do not show everything
        asked = ["s3", "--endpoint", url, "--bucket", "b", *SMALL]
        assert CliRunner().invoke(app, asked, env=KEYS).exit_code not in (0, 1)
        assert store.before, "something was written"
        assert store.objects == {} and store.uploads == {}


def during(first: int, last: int, *troubles: Trouble) -> Callable[[int], Trouble]:
    """These troubles in turn, for the requests with these numbers."""
    return lambda number: troubles[number % len(troubles)] if first <= number <= last else ""


@pytest.mark.parametrize(
    "first", [300, *(pytest.param(each, marks=pytest.mark.deep) for each in (2, 100, 200, 350, 400, 450, 500, 550))]
)
def test_an_outage_is_no_broken_promise_and_leaves_nothing_behind(first: int) -> None:
    with serving() as (url, store):
        store.trouble = during(first, first + 50, "lose", "throttle", "cut")
        code, output = certify(url, "--json")
        assert [each for each in json.loads(output)["findings"] if each["verdict"] == "broken"] == []
        assert code == 0
        assert store.objects == {} and store.uploads == {}


def test_a_promise_is_not_held_because_nobody_was_answered() -> None:
    """Races in which answers are lost show nothing, as those clients may have won."""
    asked = [Call(client, "", "", "put_object", {}, 0, 1, NO_ANSWER) for client in range(3)]
    findings = Findings()
    assert _judge(SimpleNamespace(findings=findings), "one-creator", asked) is None  # type: ignore[arg-type]
    assert {each.verdict for each in findings.all()} == {"not observable"}


@pytest.mark.deep
def test_a_store_that_goes_down_for_good_gets_no_verdict(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cleaning, "PATIENCE_S", 0.5)
    with serving() as (url, store):
        store.trouble = during(400, 10**9, "throttle", "cut")
        assert certify(url, "--json") == (2, "")


def test_a_store_that_falls_silent_is_given_up(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(calls, "READ_S", 0.2)
    monkeypatch.setattr(calls, "SILENCE_S", 0.5)
    with serving() as (url, store):
        store.trouble = during(50, 10**9, "hang")
        assert certify(url, "--json") == (2, "")
        assert next(store.requests) < 100, "it was not asked for all"


def test_a_store_that_does_not_answer_gets_no_verdict() -> None:
    code, output = certify("http://127.0.0.1:9")
    assert (code, output) == (2, "")


@pytest.mark.deep
def test_an_application_asks_only_for_what_it_needs() -> None:
    with serving("uploads-aborted") as (url, _):
        assert certify(url, "--for", "slatedb")[0] == 0
        assert certify(url, "--for", "elasticsearch")[0] == 1
    assert certify("http://127.0.0.1:9", "--for", "nobody")[0] == 2


def test_the_manual_has_each_promise_in_its_own_words() -> None:
    manual = (Path(__file__).parents[2] / "docs" / "certificate.md").read_text()
    assert [f"| `{name}` | {says} |" for name, says in PROMISES.items()] == re.findall(
        r"^\| `[a-z-]+` \| .*\|$", manual, re.M
    )
