"""The reports of any verdict: a text summary, verdict.json, JUnit XML, and one self-contained HTML page.

For the page, evidence.py reads the run, timeline.py and performance.py lay out the pictures, explorer.py prepares the
events through which the reader can step, and page.py fills the templates.
"""

from collections.abc import Sequence
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.operations import History
from checker.report.evidence import Evidence, gather
from checker.report.page import as_html
from checker.report.summary import as_junit, as_text, echo_verdict
from checker.support.untrusted import replace_file, require_regular_files
from checker.verdict import VERDICT_FILE, Verdict

__all__ = [
    "JUNIT_FILE",
    "REPORT_FILE",
    "as_junit",
    "as_text",
    "echo_verdict",
    "folder_for",
    "rechecked_folder",
    "write_reports",
]

REPORT_FILE: Final = "report.html"
JUNIT_FILE: Final = "junit.xml"


def rechecked_folder(run: Path) -> Path:
    """Return the folder for reports that must not replace a run's own. Raises CannotCheck if that folder is a link."""
    folder = run / "rechecked"
    if folder.is_symlink():
        raise CannotCheck(f"{folder}: is a link, so reports would be written elsewhere; name a folder with --out")
    return folder


def folder_for(verdict: Verdict, folder: Path) -> Path:
    """Return `folder`, or its `rechecked_folder` if the verdict is unchecked and would overwrite a saved one."""
    return rechecked_folder(folder) if verdict.status == "unchecked" and (folder / VERDICT_FILE).exists() else folder


def write_reports(
    verdict: Verdict,
    run: Path,
    folder: Path | None = None,
    history: History | None = None,
    more_dirs: Sequence[Path] = (),
) -> Evidence:
    """Write verdict.json, junit.xml and report.html, and return what was read from the run for the page.

    Args:
        run: The directory of the run.
        folder: The destination, which is created if necessary. None means the run's directory.
        history: The run's history, if the caller has already read it.
        more_dirs: The trace folders of further nodes.

    Raises:
        CannotCheck: The run is not safe to read. Only verdict.json and junit.xml have been written.
        OSError: A file could not be read or written.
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
