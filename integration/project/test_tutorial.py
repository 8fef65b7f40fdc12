"""The tutorial and the README's session work as written: their files, their commands, and what they print."""

import os
import re
import subprocess
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from typing import Literal, NamedTuple

import pytest

from integration.project.clone import Clone
from integration.support.packages import ROOT, need
from tracegen.backends.spawning import free_ports

pytestmark = pytest.mark.deep

TUTORIAL = (ROOT / "docs/tutorial/first-spec.md").read_text(encoding="utf-8")
FILE = re.compile(r"`([\w/]+\.\w+)`")
FOLDER = re.compile(r"directory `([\w/]+)`")


class Block(NamedTuple):
    """A block of the tutorial. `place` is where a file is to be saved."""

    kind: Literal["commands", "output", "file"]
    text: str
    place: str = ""


def blocks(title: str) -> Iterator[Block]:
    """Yield the code blocks of the tutorial's section whose heading begins with `title`."""
    (section,) = (part for part in TUTORIAL.split("\n## ") if part.startswith(title))
    folder, before = "", ""
    for paragraph, language, text in re.findall(r"((?:[^\n]+\n)*)\n?```(\w*)\n(.*?)```\n", section, re.DOTALL):
        folder = (FOLDER.findall(paragraph) or [folder])[-1]
        if text.startswith((".venv/bin/", "make ")):
            kind = "commands"
        elif before == "commands" and not language:
            kind = "output"
        else:
            kind = "file"
        place = FILE.findall(paragraph)[-1] if kind == "file" else ""
        yield Block(kind, text, place if "/" in place else f"{folder}/{place}")
        before = kind


def pattern(shown: str) -> re.Pattern[str]:
    """Return a pattern for the output that a document shows. `…` matches any text, and a number matches any number."""
    lines = []
    for line in shown.splitlines():
        words = re.sub(r"\d[\d,.]*", "0", line).split()
        text = r"\s+".join(re.escape(word).replace("0", r"\d[\d,.]*").replace("…", ".*") for word in words)
        lines.append(r"(?:.*\n)*?" if line == "…" else rf"\s*{text}\s*\n")
    return re.compile("".join(lines))


def follow(title: str, clone: Clone) -> None:
    """Follow a section of the tutorial: write its files, run its commands except `make`, and check their output."""
    output = ""
    for block in blocks(title):
        if block.kind == "file":
            (clone.place / block.place).parent.mkdir(parents=True, exist_ok=True)
            (clone.place / block.place).write_text(block.text, encoding="utf-8")
        elif block.kind == "output":
            assert pattern(block.text).search(output), f"shown:\n{block.text}\noutput:\n{output}"
        else:
            output = ""
            for line in block.text.splitlines():
                if not line.startswith("make "):  # that has been done, or there were no test
                    ended = clone.run(line)
                    assert ended.returncode in (0, 1), ended.stderr
                    output += ended.stdout


@pytest.mark.parametrize("title", ["1. A first verdict", "2. A first mutant", "3. A first specification"])
def test_a_section_works_as_it_is_written(title: str, tmp_path: Path) -> None:
    follow(title, Clone(tmp_path))


def test_the_session_of_the_readme_is_a_real_one(tmp_path: Path) -> None:
    (session,) = re.findall(r"```console\n\$ (.*?)```", (ROOT / "README.md").read_text(encoding="utf-8"), re.DOTALL)
    clone = Clone(tmp_path)
    for step in session.split("\n$ "):
        command, _, shown = step.partition("\n")
        output = clone.run(command).stdout
        assert pattern(shown).search(output), output


def test_a_cluster_that_is_started_by_hand_logs_no_warning_and_is_verified(tmp_path: Path) -> None:
    """The blocks of this page share variables and background jobs, so one shell runs all of them."""
    need("curl")
    page, ports = (ROOT / "docs/tutorial/server.md").read_text(encoding="utf-8"), free_ports(4)
    page = re.sub(r"\b910([0-3])\b", lambda port: str(ports[int(port[1])]), page)
    script = "trap 'kill -KILL $(jobs -p) || true' EXIT\n" + "".join(re.findall(r"```sh\n(.*?)```", page, re.DOTALL))
    activated = os.environ | {"PATH": sysconfig.get_path("scripts") + os.pathsep + os.environ["PATH"]}
    ended = subprocess.run(["bash", "-ec", script], cwd=tmp_path, env=activated, capture_output=True, text=True)
    (shown,) = re.findall(r"```text\n(.*?)```", page, re.DOTALL)
    assert ended.returncode == 0 and pattern(shown).search(ended.stdout), ended.stdout + ended.stderr
    assert "Hello, TLC" in ended.stdout and (tmp_path / "report/report.html").exists()
    logged = "\n".join(log.read_text().partition("leaving service")[0] for log in tmp_path.glob("n?/log"))
    of_a_small_machine = re.compile("open file limit|status=200|did not prove")  # slow requests and handshakes
    assert [line for line in logged.splitlines() if "[info" not in line and not of_a_small_machine.search(line)] == []
