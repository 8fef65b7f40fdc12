"""Runs a check as a CI job, for the GitHub action and the GitLab template (docs/verify/search.md#gate-merges).

    python -P -m tracegen.cli.ci_job "checker verify runs/ci" REPORTS

However the command ends, the directory REPORTS gets a JUnit file and a summary in Markdown, which is also appended to
$GITHUB_STEP_SUMMARY, and names the job's TLC. The exit code is the command's, but never 0 without a verdict.
"""

import os
import shlex
import subprocess
import sys
import tempfile
import textwrap
from itertools import pairwise
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.report import JUNIT_FILE, as_junit
from checker.report.summary import NO_NEW_FINDING
from checker.support.terminal import echo, printable
from checker.support.untrusted import replace_file, require_no_link
from checker.tla import installation, tlc
from checker.verdict import ACCEPTED, REFUSED, UNCHECKED, Verdict, run_check

SUMMARY: Final = "summary.md"
OUTPUT_CHARACTERS_MAX: Final = 100_000
"""The maximum length of the output in a job's summary. GitHub drops a summary of more than 1 MiB."""
_VERDICTS: Final = {ACCEPTED: "accepted", REFUSED: "refused"}


def run_job(command: str, reports: Path) -> int:
    """Run the command line of a check, such as `checker verify` or `tracegen search`, and return the job's exit code.

    The directory `reports` gets junit.xml and summary.md however the command ends. The exit code is the command's, but
    never 0 without a verdict. Raises OSError if the reports cannot be written, and CannotCheck if the path `reports`
    leads through a link.
    """
    require_no_link(reports)
    reports.mkdir(parents=True, exist_ok=True)
    junit = reports / JUNIT_FILE
    junit.unlink(missing_ok=True)
    earlier = set(reports.glob(f"*/{JUNIT_FILE}"))
    try:
        exit_code, output, errors = _execute(arguments := _arguments(command, reports))
        about_tlc = _about_tlc(arguments)
    except ValueError as error:
        exit_code, output, errors, about_tlc = UNCHECKED, "", f"the command is {command!r}: {error}", ""
        echo(errors, err=True)
    for of_run in set(reports.glob(f"*/{JUNIT_FILE}")) - earlier:
        replace_file(junit, of_run.read_bytes())
    verdict = _VERDICTS.get(exit_code) if junit.exists() else None
    text = printable(output if verdict else errors + output)
    if not junit.exists():
        replace_file(junit, as_junit(Verdict(checks=[run_check((), [text])])))
        exit_code = exit_code or UNCHECKED
    if exit_code == ACCEPTED and NO_NEW_FINDING in output.rstrip().rpartition("\n")[2]:
        verdict = NO_NEW_FINDING.lower()
    summary = _markdown(verdict or "could not check", f"{text.rstrip()}\n\n{printable(about_tlc)}")
    replace_file(reports / SUMMARY, summary.encode())
    if name := os.environ.get("GITHUB_STEP_SUMMARY"):
        with open(name, "a", encoding="utf-8") as file:
            file.write(summary)
    return exit_code


def _arguments(command: str, reports: Path) -> list[str]:
    match words := shlex.split(command):
        case ["checker", "verify" | "audit", *_]:
            return [*words, f"--out={reports}"]
        case ["checker", "model", *_]:
            return [*words, f"--reports={reports}", f"--junit={reports / JUNIT_FILE}"]
        case ["tracegen", "run" | "search" | "app", *_]:
            return [*words, f"--runs={reports}"]
    raise ValueError("it must begin with `checker verify`, `model` or `audit`, or `tracegen run`, `search` or `app`")


def _execute(arguments: list[str]) -> tuple[int, str, str]:
    """Run a Python module with arguments, and return its exit code, standard output and standard error.

    Both streams are also printed. Standard error is printed at once, because it shows progress.
    """
    with tempfile.TemporaryFile("w+", errors="backslashreplace") as file:
        command, errors = [sys.executable, "-P", "-m", *arguments], []
        with subprocess.Popen(command, stdout=file, stderr=subprocess.PIPE, errors="backslashreplace") as process:
            for line in process.stderr or ():
                echo(line.rstrip(), err=True)
                errors.append(line)
        file.seek(0)
        output = file.read()
    echo(output.rstrip())
    return process.returncode, output, "".join(errors)


def _about_tlc(arguments: list[str]) -> str:
    """Return the version and the checksums of the TLC that a command line uses, or "" if it has none that works."""
    words = [part for word in arguments for part in word.split("=", 1)]
    named = [Path(value) for option, value in pairwise(words) if option == "--tlc-jar"]
    try:
        tool = tlc.locate(named[-1] if named else None)
    except CannotCheck:  # a command that needs TLC has reported that itself
        return ""
    origin = f"locked by {installation.LOCK_FILE}" if installation.lock_file() else f"{tool.origin}, not locked"
    jars = (f"{jar.name}: SHA-256 {installation.sha256_of(jar)}" for jar in (tool.jar, tool.community) if jar)
    return "\n".join((f"The TLC of this job: {tool.release.version} ({origin})", *jars))


def _markdown(verdict: str, text: str) -> str:
    if len(text) > OUTPUT_CHARACTERS_MAX:
        half = OUTPUT_CHARACTERS_MAX // 2
        text = f"{text[:half]}\n[the job's log has the rest]\n{text[-half:]}"
    # Text from the system under test could end a fenced block, but not an indented one.
    return f"## Amberio: {verdict}\n\n{textwrap.indent(text.rstrip(), '    ')}\n"


if __name__ == "__main__":
    try:
        sys.exit(run_job(sys.argv[1], Path(sys.argv[2])))
    except (CannotCheck, OSError) as failure:
        echo(f"could not write the reports: {failure}", err=True)
        sys.exit(UNCHECKED)
