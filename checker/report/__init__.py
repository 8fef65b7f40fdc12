"""The reports of any verdict: a text summary, verdict.json, JUnit XML, and one self-contained HTML page.

For the page, evidence.py reads the run, timeline.py lays out the pictures, and page.py fills the templates.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from checker.operations import History
from checker.report.evidence import Evidence, gather
from checker.report.page import as_html
from checker.report.summary import as_junit, as_text, echo_verdict
from checker.untrusted import replace_file, require_regular_files
from checker.verdict import VERDICT_FILE, Verdict

__all__ = ["JUNIT_FILE", "REPORT_FILE", "as_junit", "as_text", "echo_verdict", "write_reports"]

REPORT_FILE: Final = "report.html"
JUNIT_FILE: Final = "junit.xml"


def write_reports(
    verdict: Verdict,
    run: Path,
    folder: Path | None = None,
    history: History | None = None,
    more_dirs: Sequence[Path] = (),
) -> Evidence:
    """Write verdict.json, junit.xml and report.html into the run's directory, or into a folder, which is created.

    Pass the run's history if it has been read already. Raises CannotCheck if the run is not safe to read, and OSError.
    """
    folder = folder or run
    folder.mkdir(parents=True, exist_ok=True)
    replace_file(folder / VERDICT_FILE, msgspec.json.format(msgspec.json.encode(verdict), indent=1))
    replace_file(folder / JUNIT_FILE, as_junit(verdict))
    for directory in (run, *more_dirs):
        require_regular_files(directory)
    evidence = gather(run, history, more_dirs)
    replace_file(folder / REPORT_FILE, as_html(verdict, evidence).encode())
    return evidence
