"""Keys from the system under test never bring control characters to the terminal or into the XML for CI."""

import json
import re
from pathlib import Path
from xml.etree import ElementTree

import pytest
from rich.table import Table

from checker.report import as_junit, echo_verdict
from checker.support.terminal import Terminal, echo, echo_json
from checker.verdict import Anomaly, Check, Verdict

ROOT = Path(__file__).resolve().parents[3]
HOSTILE = "a\x1b[2Jb\rc\x9b31md\u202ee\x00f"
VERDICT = Verdict(
    run=HOSTILE, checks=[Check(HOSTILE, [Anomaly("stale", HOSTILE, key=HOSTILE)], [HOSTILE])], notes=[HOSTILE]
)


def test_nothing_that_is_shown_has_a_control_character(capfd: pytest.CaptureFixture[str]) -> None:
    echo_verdict(VERDICT)
    table = Table(HOSTILE)
    table.add_row(HOSTILE)
    Terminal(stderr=True).print(table)
    echo(HOSTILE)
    echo_json(VERDICT)
    out, err = capfd.readouterr()
    assert [line for line in (out + err).split("\n") if not line.isprintable()] == []
    assert json.loads(out.splitlines()[-1])["run"] == HOSTILE, "JSON keeps the value"


def test_a_ci_can_read_the_xml_of_a_refusal() -> None:
    failure = ElementTree.fromstring(as_junit(VERDICT)).find("./testcase/failure")
    assert failure is not None and "a\\x1b[2Jb" in str(failure.text)


def test_all_commands_write_through_the_one_terminal() -> None:
    raw = re.compile(r"typer\.echo\(|\bConsole\(|sys\.stdout\.write\(")
    sources = [file for part in ("checker", "tracegen") for file in (ROOT / part).rglob("*.py")]
    offenders = [str(file) for file in sources if "tests" not in file.parts and raw.search(file.read_text())]
    assert offenders == [str(ROOT / "checker/support/terminal.py")]


@pytest.mark.parametrize("command", ["::notice title=a::b", "##[error]a", "##vso[task.complete]", "##teamcity[a]"])
def test_nothing_that_is_shown_is_a_command_to_a_ci_runner(command: str, capfd: pytest.CaptureFixture[str]) -> None:
    text = f"key\n  {command}\n"
    echo_verdict(Verdict(run=text, checks=[Check("trace", [Anomaly("stale", text)], [text])], notes=[text]))
    echo(text)
    echo_json(text)
    out = capfd.readouterr().out
    assert command not in out and json.loads(out.splitlines()[-1]) == text
