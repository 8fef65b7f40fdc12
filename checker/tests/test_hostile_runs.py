"""An untrusted run cannot make the checker overwrite files, hang, crash, or accept what shows nothing."""

import json
import signal
from pathlib import Path

import pytest
from typer.testing import CliRunner, Result

from checker.cli import main
from checker.tests.history.test_command import HISTORY
from checker.tests.relay_logs import UNSPLIT, line, write_log, write_manifest

pytestmark = pytest.mark.gate

CHECK_HISTORY = "history run --model register"
VERIFY = "verify run --manifest relay.toml"


@pytest.fixture(autouse=True)
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.chdir(tmp_path)
    write_manifest(tmp_path, UNSPLIT)
    Path("run").mkdir()
    return Path("run")


def checker(command: str) -> Result:
    return CliRunner().invoke(main.app, command, catch_exceptions=False)


@pytest.mark.deep
@pytest.mark.parametrize("name", ["verdict.json", "report.html", "junit.xml"])
@pytest.mark.parametrize("link", ["{}", "rechecked/{}", "rechecked"])
def test_reports_are_not_written_through_links(run: Path, tmp_path: Path, name: str, link: str) -> None:
    (run / "history.ndjson").write_text(HISTORY)
    Path(name).write_text("precious")
    (run / link).parent.mkdir(exist_ok=True)
    (run / link.format(name)).symlink_to(tmp_path if link == "rechecked" else tmp_path / name)
    checker(CHECK_HISTORY)
    checker(VERIFY)
    assert Path(name).read_text() == "precious"


@pytest.mark.parametrize("command", [CHECK_HISTORY, VERIFY])
@pytest.mark.parametrize("name", ["history.ndjson", "verdict.json", "traces/a.1.ndjson"])
def test_a_device_in_a_run_is_not_read(run: Path, command: str, name: str) -> None:
    (run / "traces").mkdir()
    (run / name).symlink_to("/dev/null")  # /dev/zero would fill the memory, and a pipe would block
    result = checker(command)
    assert result.exit_code == 2 and "not a regular file" in result.output


@pytest.mark.deep
@pytest.mark.parametrize(
    "content",
    [b'{"id": "\xff"}', b'{"x":' + b"[" * 100_000, b'{"started_ms": 9000000000000000000}'],
    ids=["encoding", "nesting", "date"],
)
def test_a_malformed_run_file_gives_no_verdict(
    run: Path, content: bytes, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    (run / "run.json").write_bytes(content)
    monkeypatch.setattr("sys.argv", ["checker", *VERIFY.split()])
    monkeypatch.setattr(signal, "signal", lambda *_: None)
    with pytest.raises(SystemExit, match="2"):
        main.main()
    assert "could not check" in "".join(capsys.readouterr())


def test_an_error_of_the_checker_is_reported_beside_an_earlier_verdict(
    run: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (run / "verdict.json").write_text('{"status": "accepted"}')
    monkeypatch.setattr("checker.verify.read_traces", lambda *_: 1 / 0)
    assert checker(f"{VERIFY} --junit junit.xml").exit_code == 2
    statuses = [json.loads((each / "verdict.json").read_text())["status"] for each in (run, run / "rechecked")]
    assert statuses == ["accepted", "unchecked"]
    assert "ZeroDivisionError" in Path("junit.xml").read_text()


@pytest.mark.deep
def test_a_log_in_which_the_spec_takes_no_step_is_not_accepted(run: Path) -> None:
    write_manifest(Path(), UNSPLIT | {'event = "Raise"': 'event = "Look"'})
    write_log(run, [line("a", "Boot"), line("a", "Look", 0, source=None, peers=[])])
    result = checker(VERIFY)
    assert result.exit_code == 2 and "no event is a step" in result.output


def test_a_malformed_last_line_is_not_taken_for_a_truncated_one(run: Path) -> None:
    first, second, stale, *_ = HISTORY.splitlines()
    fresh = json.dumps(json.loads(stale) | {"id": 9, "result": 2})
    (run / "history.ndjson").write_text("\n".join([first, second, fresh, stale.replace("}", ",}")]))
    assert checker(CHECK_HISTORY).exit_code == 2


def test_a_history_that_has_lost_lines_since_its_verdict_is_not_checked_again(run: Path) -> None:
    (run / "history.ndjson").write_text(HISTORY)
    checker(f"{CHECK_HISTORY} --out run")
    (run / "history.ndjson").write_text("\n".join(HISTORY.splitlines()[::2]))
    result = checker(CHECK_HISTORY)
    assert result.exit_code == 2 and "counts 4 operations" in result.output


@pytest.mark.parametrize(
    ("model", "fields", "reason"),
    [
        ("lock", {"function": "acquire", "result": 1}, "shows nothing"),
        ("s3", {"function": "ListObjectsV2"}, "shows nothing"),
        ("s3", {"function": "PutObject", "argument": {"body": [["a", 2**26], ["b", 1]]}}, "its body has more"),
    ],
)
def test_a_lone_operation_is_undecided(run: Path, model: str, fields: dict[str, object], reason: str) -> None:
    operation = {"id": 1, "client": "c", "key": "a/b/c", "outcome": "ok", "invoke_us": 1, "return_us": 2}
    (run / "history.ndjson").write_text(json.dumps(operation | {"result": {"status": 200}} | fields))
    result = checker(f"history run --model {model}")
    assert result.exit_code == 2 and reason in result.output
