"""docs/tutorial/consensus.md is true: its excerpts are in the example, and its commands do what it says."""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from integration.support.packages import ROOT, need

TUTORIAL = (ROOT / "docs/tutorial/consensus.md").read_text(encoding="utf-8")
BEFORE_THE_SEARCH = TUTORIAL.partition("## 8. Search")[0]
MODEL, NEW_SPEC, FIRST_RUN, CORRECT, PLANTED = re.findall(r"^\.venv/bin/(.*)", BEFORE_THE_SEARCH, re.MULTILINE)
SOURCES = {"tla": "Consensus.tla", "rust": "node.rs", "toml": "manifest.toml", "python": "system.py"}


@pytest.fixture(autouse=True)
def beside_the_examples(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    monkeypatch.chdir(tmp_path)


def output_of(command: str, exit_code: int = 0) -> str:
    done = subprocess.run([sys.executable, "-m", *shlex.split(command)], capture_output=True, text=True, timeout=600)
    assert done.returncode == exit_code, done.stdout + done.stderr
    return done.stdout


@pytest.mark.parametrize("language", SOURCES)
def test_the_excerpts_are_from_the_example(language: str) -> None:
    source = " ".join(Path("examples/consensus", SOURCES[language]).read_text(encoding="utf-8").split())
    excerpts = re.findall(rf"```{language}\n(.*?)```", TUTORIAL, re.DOTALL)
    assert excerpts and [each for each in excerpts if " ".join(each.split()) not in source] == []


@pytest.mark.deep
def test_the_model_holds_and_a_forgotten_vote_elects_two_leaders() -> None:
    assert re.search("forget-vote.*refuted by ElectionSafety", output_of(f"{MODEL} --workers 1"))


@pytest.mark.deep
def test_the_skeleton_accepts_its_first_run() -> None:
    output_of(NEW_SPEC)
    output_of(FIRST_RUN)


@pytest.mark.deep
def test_the_program_takes_every_action_and_is_accepted_under_faults() -> None:
    need("rustc")
    verdict = json.loads(output_of(f"{CORRECT} --seconds 0 --json"))
    assert (verdict["status"], verdict["replay"]["never_taken"]) == ("accepted", [])


@pytest.mark.deep
def test_tlc_refuses_the_restart_of_a_node_that_forgot_its_vote() -> None:
    """Faults wait for an acknowledged write, so there has been an election before all nodes are killed."""
    need("rustc")
    output = output_of(PLANTED, exit_code=1)
    assert re.search(r"Restart n\d\.2\.2, .* no action of the spec allows it", output), output
    assert re.search(r"FALSE +e\.vote = .*\s+left: +nobody\s+right: +n\d", output), output
