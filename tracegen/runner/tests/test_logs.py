"""What a report quotes: the nodes' logs around a witness, and the command line. Neither has a secret."""

from pathlib import Path

import pytest

from checker.operations import Operation
from checker.report import write_reports
from checker.verdict import Anomaly, Check, Verdict
from tracegen.core.history import RunClock
from tracegen.core.run_paths import RunPaths
from tracegen.runner.logs import LINE_BYTES_MAX, LINES_MAX, LogSampler, with_logs
from tracegen.runner.report import command_line

OPTIONS = {"password": "hunter2\nhunter3"}


def logged(root: Path, chunks: dict[float, bytes]) -> RunPaths:
    """Return a run in which n1 logged `chunks`, keyed by time in seconds, and n2 never started."""
    run_paths, now_s = RunPaths(root), [0.0]
    run_paths.make()
    sampler = LogSampler(run_paths, ["n1", "n2"], RunClock(lambda: now_s[0]))
    for now_s[0], chunk in chunks.items():
        with run_paths.log("n1").open("ab") as log:
            log.write(chunk)
        sampler.sample()
    sampler.write()
    return run_paths


def checked(run_paths: RunPaths, *seconds: int) -> Check:
    witness = tuple(
        Operation(id=at, client="c", function="read", outcome="ok", invoke_us=at * 10**6, return_us=at * 10**6)
        for at in seconds
    )
    return with_logs(Check("history", [Anomaly("stale-read", "Stale.", witness)]), run_paths, 0, OPTIONS)


def quoted(run_paths: RunPaths, *seconds: int) -> list[str]:
    logs = checked(run_paths, *seconds).anomalies[0].logs
    assert list(logs) == ["n1"]
    return [line.text for line in logs["n1"]]


def test_the_lines_around_each_operation_of_the_witness_are_quoted(tmp_path: Path) -> None:
    run_paths = logged(tmp_path, {at: b"at %d\n" % at for at in range(1, 60)})
    assert quoted(run_paths, 10, 50) == [f"at {at}" for at in (8, 9, 10, 11, 12, 48, 49, 50, 51, 52)]


def test_of_too_many_lines_the_nearest_are_quoted(tmp_path: Path) -> None:
    run_paths = logged(tmp_path, {9: b"early\n" * 1000, 10: b"near\n", 11.5: b"late\n" * 1000})
    assert quoted(run_paths, 10) == ["early"] * (LINES_MAX - 1) + ["near"]


def test_a_secret_is_masked_wherever_a_sample_or_a_limit_cuts_its_line(tmp_path: Path) -> None:
    long, longer = b"x" * 497 + b"hunter2\n", b"x" * (LINE_BYTES_MAX - 3) + b"hunter2\n"
    chunks = {1.0: b"old hun", 9.0: b"ter2\nnew hun", 10.0: b"ter2\nhunter3 \xff\n" + long + longer, 11.0: b"hunte"}
    assert quoted(logged(tmp_path, chunks), 10) == ["new ***", r"*** \xff", "x" * 497 + "***"]


def test_a_file_outside_the_run_is_not_quoted(tmp_path: Path) -> None:
    run_paths = logged(tmp_path / "run", {10: b"private\n"})
    run_paths.log("n1").rename(tmp_path / "outside")
    run_paths.log("n1").symlink_to(tmp_path / "outside")
    assert checked(run_paths, 10).anomalies[0].logs == {}


def test_the_page_shows_a_line_as_text(tmp_path: Path) -> None:
    run_paths = logged(tmp_path, {10: b"<script>\x1b[31malert(1)</script>\n"})
    write_reports(Verdict(checks=[checked(run_paths, 10)]), tmp_path)
    assert "&lt;script&gt;alert(1)" in run_paths.html.read_text()


@pytest.mark.parametrize(
    ("arguments", "shown"),
    [
        (["/bin/tracegen", "run", "--set", "password=it's", "a b"], "tracegen run --set 'password=***' 'a b'"),
        (["tracegen/__main__.py", "--set=url=db://a:b@c"], "tracegen '--set=url=db://a:***@c'"),
        (
            ["tracegen", "db://a:p@ss@c", "db://c/d?y=1&password=x&z"],
            "tracegen 'db://a:***@c' 'db://c/d?y=1&password=***&z'",
        ),
        (["tracegen", "s3", "--keys", "a:b", "--keys=a:b"], "tracegen s3 --keys '***' '--keys=***'"),
        (["pytest", "--keys"], ""),
    ],
)
def test_the_command_line_has_no_secret(arguments: list[str], shown: str) -> None:
    assert command_line(arguments, OPTIONS) == shown
