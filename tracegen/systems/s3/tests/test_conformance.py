"""A correct store passes the conformance test, and each broken promise is found and named."""

import itertools
import json
import os
import random
import re
import signal
import subprocess
from pathlib import Path
from typing import Final
from xml.etree import ElementTree

import msgspec
import pytest
from typer.testing import CliRunner, Result

from checker.history import check_history, find_model, read_history
from checker.systems.s3.calls import S3Exchange
from checker.systems.s3.promises import PROMISES
from checker.systems.s3.replay import replay
from checker.tla import tlc
from checker.verdict import Verdict
from tracegen.cli.main import app
from tracegen.clients import http
from tracegen.systems.s3 import cleaning, session
from tracegen.systems.s3.tests.small_s3 import Message, Response, Version, error
from tracegen.systems.s3.tests.small_s3_server import Server, serving
from tracegen.systems.s3.verdict import PROFILES

pytestmark = pytest.mark.deep

ROOT: Final = Path(__file__).parents[4]
KEYS: Final = {"AWS_ACCESS_KEY_ID": "key", "AWS_SECRET_ACCESS_KEY": "very-secret"}
CONSEQUENCES: Final = {
    "read-after-write": {"linearizable-reads"},
    "read-after-delete": {"linearizable-reads"},
    "monotonic-reads": {"read-after-write", "linearizable-reads"},
    "linearizable-reads": {"read-after-write"},
    "paged-lists": {"sorted-lists"},
    "paged-lists-v1": {"sorted-lists"},
    "bulk-deletes": {"linearizable-reads"},
    **{name: {"linearizable-conditions"} for name in ("one-creator", "one-successor", "one-completion", "slow-bodies")},
    "linearizable-conditions": {"one-successor"},
    "delete-markers": {"read-after-delete", "linearizable-reads"},
}
"""The other promises that each flaw also breaks."""
QUICK: Final = ("read-after-write", "one-creator", "paged-lists", "version-order")
BEYOND_THE_REPLAY: Final = ("exact-ranges", "justified-refusals", "checksums", "kept-metadata", "durable-writes")
OUTAGES: Final[tuple[Response | str, ...]] = (
    *("before", "after", "late"),
    *(error(503, "SlowDown"), error(500, "InternalError"), error(429, "")),
)
PLUGIN: Final = f"""
import sys
from tracegen.core.system import System

class Small(System):
    nodes = ("n1",)
    faults = ("kill",)
    options = {{"flaw": ""}}

    def command(self, node):
        server = [sys.executable, "-m", "tracegen.systems.s3.tests.small_s3_server"]
        return [*server, node.address.port, node.data, self.options["flaw"]]

    def environment(self, node):
        return {{"PYTHONPATH": {str(ROOT)!r}}}
"""


@pytest.fixture(autouse=True)
def _briskly_in_a_directory_of_its_own(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(http, "PAUSE_S", 0.02)
    monkeypatch.setattr(session, "BACKOFF_S", 0.005)
    monkeypatch.setattr(cleaning, "BACKOFF_S", 0.005)


def run(*options: str) -> Result:
    arguments = ["s3", "--clients", "4", "--operations", "200", "--no-tlc", *options]
    return CliRunner().invoke(app, arguments, env=KEYS, catch_exceptions=False)


def conformance_of(*options: str) -> Verdict:
    result = run("--json", *options)
    assert result.stdout, result.stderr
    verdict = msgspec.json.decode(result.stdout, type=Verdict)
    assert result.exit_code == bool(verdict.refused_by), verdict.reasons
    return verdict


def check_store(server: Server, *options: str) -> Verdict:
    return conformance_of("--endpoint", server.url, *options)


def not_held(verdict: Verdict) -> dict[str, str]:
    return {name: result_of(verdict, name) for name in PROMISES if verdict.check(name).status != "accepted"}


def result_of(verdict: Verdict, promise: str) -> str:
    check = verdict.check(promise)
    return check.reasons[0].partition(":")[0] if check.reasons else check.status


def test_a_correct_store_keeps_every_promise_and_tlc_agrees() -> None:
    with serving() as server:
        verdict = check_store(server, "--tlc", "--operations", "600")
    assert server.bucket.is_empty
    assert not_held(verdict) == {"durable-writes": "not observable"}
    assert {verdict.check(name).status for name in PROFILES} == {"accepted"}
    assert verdict.check("tlc-replay").observations > 15
    assert set(verdict.check("tlc-replay").keys.values()) == {"accepted"}
    assert check_history(find_model("s3"), read_history(Path(verdict.run)), 600).status == "accepted"


def test_the_time_limit_ends_the_load_but_every_promise_is_still_observed() -> None:
    with serving() as server:
        verdict = check_store(server, "--seconds", "1", "--operations", "1000000")
    assert server.bucket.is_empty
    assert int(verdict.about["requests"]) < 100_000
    assert not_held(verdict) == {"durable-writes": "not observable"}


@pytest.mark.parametrize(("clients", "operations"), [("2", "200"), ("200", "5001")])
def test_few_or_many_clients_observe_every_promise(clients: str, operations: str) -> None:
    with serving() as server:
        verdict = check_store(server, "--clients", clients, "--operations", operations)
    assert not_held(verdict) == {"durable-writes": "not observable"}


def test_two_addresses_that_do_not_share_their_writes_are_found_out() -> None:
    with serving() as one, serving() as other:
        verdict = check_store(one, "--endpoint", other.url, "--bucket", "b")
    assert {"read-after-write", "list-after-write", "one-creator"} <= set(verdict.refused_by)


def witnessed_history(flaw: str) -> list[S3Exchange]:
    """Assert that the conformance test finds a store's flaw, and return the calls in the folder of its witness."""
    with serving(flaw) as server:
        verdict = check_store(server)
    assert set(verdict.refused_by) - (CONSEQUENCES.get(flaw, set()) - {flaw}) == {flaw}
    assert 1 <= len(verdict.check(flaw).anomalies[0].witness) <= 4, flaw
    assert server.bucket.is_empty, flaw
    calls = [S3Exchange.of(operation) for operation in read_history(Path(verdict.run)).operations]
    return [call for call in calls if call.folder == S3Exchange.of(verdict.check(flaw).anomalies[0].witness[0]).folder]


@pytest.mark.parametrize("flaw", QUICK)
def test_a_flawed_store_is_refused_for_the_promise_that_it_breaks(flaw: str) -> None:
    assert witnessed_history(flaw)


def test_a_violation_of_each_promise_is_caught_and_tlc_agrees() -> None:
    """One test, so that Java starts once. Durability has a test of its own."""
    histories = {flaw: witnessed_history(flaw) for flaw in PROMISES if flaw != "durable-writes"}
    verdicts = replay([call for calls in histories.values() for call in calls], tlc.locate(), 600)
    assert {flaw for flaw, calls in histories.items() if verdicts[calls[0].folder] != "refused"} <= {*BEYOND_THE_REPLAY}


@pytest.mark.parametrize("flaw", ["", "durable-writes"])
def test_a_kill_shows_whether_writes_are_durable(flaw: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("tracegen.cli.s3.FAULT_S", 0.3)
    Path("small.py").write_text(PLUGIN)
    verdict = conformance_of("--break", "small.py", "--set", f"flaw={flaw}")
    assert "kill" in {fault.kind or fault.name for fault in read_history(Path(verdict.run)).faults}
    assert result_of(verdict, "durable-writes") == ("refused" if flaw else "accepted")
    assert bool(verdict.refused_by) == bool(flaw)


@pytest.mark.parametrize("seed", [1, *(pytest.param(seed, marks=pytest.mark.deep) for seed in range(2, 8))])
def test_lost_late_and_throttled_requests_break_no_promise_and_leave_nothing_behind(seed: int) -> None:
    draw = random.Random(seed)
    with serving() as server:
        server.bucket.is_versioned = seed % 2 == 0
        server.trouble = lambda number, _: draw.choice(OUTAGES) if number > 1 and draw.random() < 0.1 else None
        verdict = check_store(server, "--bucket", "b", "--operations", "700", "--tlc" if seed == 2 else "--no-tlc")
    assert verdict.refused_by == () and int(verdict.about["unanswered"]) > 30
    assert verdict.check("tlc-replay").status != "refused"
    assert server.bucket.is_empty


def test_error_pages_from_a_proxy_break_no_promise() -> None:
    pages = [Response(404, b"<html>no backend</html>"), error(404, "NoSuchBucket"), error(403, "ExpiredToken")]
    with serving() as server:
        server.trouble = lambda number, _: pages[number % 3] if number % 7 == 0 and number < 180 else None
        assert check_store(server).refused_by == ()


@pytest.mark.parametrize(("outage_s", "why"), [(0, "has failed every request"), (600, "requests failed")])
def test_an_outage_gives_no_verdict(outage_s: int, why: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "OUTAGE_S", outage_s)
    monkeypatch.setattr(cleaning, "TIMEOUT_S", 0.1)
    with serving() as server:
        server.trouble = lambda number, _: error(503, "SlowDown") if number > 50 else None
        result = run("--endpoint", server.url, "--json")
    assert (result.exit_code, json.loads(result.stdout)["status"]) == (2, "unchecked")
    assert why in result.stdout and "the clean-up could not delete" in result.stdout


@pytest.mark.parametrize("method", ["PUT", "DELETE"], ids=["during the load", "during the clean-up"])
def test_an_interrupted_run_cleans_up(method: str) -> None:
    matches = itertools.count()

    def interrupt(_: int, message: Message) -> str | None:
        if message.method != method or "/lists-" not in message.key or next(matches):
            return None
        os.kill(os.getpid(), signal.SIGTERM)
        return "hang"

    with serving() as server:
        server.trouble = interrupt
        assert run("--endpoint", server.url).exit_code == 2
    assert server.bucket.is_empty


def test_a_given_bucket_keeps_its_objects_and_its_settings_even_if_lists_ignore_the_prefix() -> None:
    with serving() as server:
        server.bucket.versions["precious"] = [Version(b"x")]
        server.trouble = lambda _, message: message.query.update(prefix="")
        verdict = check_store(server, "--bucket", "b")
    assert [key for key, versions in server.bucket.versions.items() if versions] == ["precious"]
    assert not server.bucket.is_versioned
    assert result_of(verdict, "version-order") == "not observable"


def test_the_clean_up_follows_no_listed_key_out_of_its_prefix_and_no_endless_list() -> None:
    keys = []

    def invent(number: int, message: Message) -> Response | None:
        keys.append(message.key)
        prefix = message.query.get("prefix", "")
        if prefix.count("/") != 1 or "list-type" not in message.query or number > 3000:
            return None
        names = ("../precious", *(f"{number}-{each}" for each in range(100)))
        entries = "".join(f"<Contents><Key>{prefix}{name}</Key></Contents>" for name in names)
        return Response(200, f"<ListBucketResult>{entries}</ListBucketResult>".encode())

    with serving() as server:
        server.trouble = invent
        result = run("--endpoint", server.url, "--bucket", "b")
    assert not any("precious" in key for key in keys)
    assert server.requests < 3000 and "could not delete" in result.stdout


def test_a_store_that_cannot_be_read_does_not_pass() -> None:
    with serving() as server:
        server.trouble = lambda _, message: error(501, "NotImplemented") if message.method in ("GET", "HEAD") else None
        result = run("--endpoint", server.url, "--bucket", "b")
    assert result.exit_code == 2 and "no read returned an object" in result.stdout


def test_a_store_cannot_put_markup_or_shell_lines_into_the_report() -> None:
    with serving() as server:
        hostile = Response(412, b"<Error><Code>&lt;script>&#13;reboot&#10;reboot</Code></Error>")
        server.trouble = lambda _, message: hostile if "if-match" in message.headers else None
        page = Path(check_store(server).run, "report.html").read_text()  # like a browser, it reads CR as a newline
    assert "reboot" in page and "\nreboot" not in page and "<script>" not in page


def test_a_store_cannot_fill_the_memory_with_its_replies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(session, "SPARE_REPLY_BYTES", 0)
    with serving() as server:
        server.trouble = lambda _, message: (
            error(500, "x" * 200_000) if message.method == "GET" and message.key else None
        )
        run("--endpoint", server.url)
    (history,) = Path().rglob("history.ndjson")
    assert history.stat().st_size < 5_000_000


def test_conditions_that_are_not_offered_fail_only_the_applications_that_need_them() -> None:
    def unsupported(_: int, message: Message) -> Response | None:
        return error(501, "NotImplemented") if "if-none-match" in message.headers else None

    with serving() as server:
        server.trouble = unsupported
        verdict = check_store(server)
        assert run("--endpoint", server.url, "--for", "slatedb").exit_code == 1
        assert run("--endpoint", server.url, "--for", "thanos").exit_code == 0
    assert verdict.refused_by == () and result_of(verdict, "one-creator") == "not offered"


def test_the_reports_and_the_kept_history_show_the_flaw_and_the_curl_lines_repeat_it() -> None:
    if subprocess.run([ROOT / "ci" / "debian-packages", "curl"]).returncode:
        pytest.skip("curl is not installed")
    with serving("exact-ranges") as server:
        verdict = check_store(server, "--junit", "junit.xml")
        (script,) = (failure.text or "" for failure in ElementTree.parse("junit.xml").iter("failure"))
        shell = subprocess.run(["bash", "-c", script], env={**KEYS, "PATH": os.environ["PATH"]}, capture_output=True)
    assert "range: bytes=0-49" in script and b"content-range: bytes 0-50/" in shell.stdout
    directory = Path(verdict.run)
    assert 'id="exact-ranges"' in (directory / "report.html").read_text()
    assert not any(KEYS["AWS_SECRET_ACCESS_KEY"] in file.read_text() for file in directory.rglob("*.*"))
    assert list(check_history(find_model("s3"), read_history(directory), 600).anomaly_counts) == ["exact-ranges"]


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("", "give either --endpoint"),
        ("--endpoint localhost:9000", "use http://HOST:PORT"),
        ("--endpoint http://host:port", "use http://HOST:PORT"),
        ("--endpoint http://me:secret@host", "'http://me:***@host'"),
        ("--endpoint http://host/bucket", "--bucket for the bucket"),
        ("--endpoint http://127.0.0.1:9", "cannot connect to http://127.0.0.1:9"),
        ("--endpoint http://host --bucket a/b", "--bucket is 'a/b'"),
        ("--endpoint http://host --keys half", "a colon"),
        ("--endpoint http://host --for nobody", "use one of slatedb"),
    ],
)
def test_a_mistake_is_reported_with_what_to_do(options: str, expected: str) -> None:
    result = run(*options.split())
    assert result.exit_code == 2 and expected in result.stderr


def test_the_manual_has_every_promise() -> None:
    manual = (ROOT / "docs/verify/stores.md").read_text()
    rows = re.findall(r"^\| `([a-z0-9-]+)` \| ([A-Z][^|]*\.) \|$", manual, re.MULTILINE)
    assert rows == [(name, promise.statement) for name, promise in PROMISES.items()]
