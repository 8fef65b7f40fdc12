"""The pytest plug-in that shows the progress of `make test` as one line for each folder, instead of as dots.

[ 41%] impl/protocol            312 passed
"""

from collections import Counter, defaultdict
from collections.abc import Generator, Sequence
from pathlib import PurePosixPath
from typing import Any

import pytest


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--by-folder", action="store_true", help="print a line for each folder whose tests have ended")


def pytest_configure(config: pytest.Config) -> None:
    if config.option.by_folder and not hasattr(config, "workerinput"):
        config.pluginmanager.register(FolderResults(config))


class FolderResults:
    """Counts the outcomes of each folder's tests, and prints them after the folder's last test."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._left = Counter[str]()
        self._total = 0
        self._outcomes = defaultdict[str, Counter[str]](Counter)

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self._expect([item.nodeid for item in session.items])

    def pytest_xdist_node_collection_finished(self, ids: Sequence[str]) -> None:
        self._expect(ids)

    @pytest.hookimpl(wrapper=True)
    def pytest_report_teststatus(self) -> Generator[None, Any, tuple[str, str, Any]]:
        outcome, _, word = yield
        return outcome, "", word

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        folder = _folder(report.nodeid)
        if outcome := self._config.hook.pytest_report_teststatus(report=report, config=self._config)[0]:
            self._outcomes[folder][outcome] += 1
        if report.failed:
            self._print(f"FAILED {report.nodeid}")
        if report.when == "teardown":
            self._left[folder] -= 1
            if not self._left[folder]:
                percent = 100 * (self._total - self._left.total()) // self._total
                counts = ", ".join(f"{count} {name}" for name, count in self._outcomes[folder].most_common())
                self._print(f"[{percent:3}%] {folder:24} {counts}")

    def _expect(self, tests: Sequence[str]) -> None:
        if not self._total:  # every worker reports all tests
            self._left, self._total = Counter(map(_folder, tests)), len(tests)
            self._print(f"Running {self._total:,} tests in {len(self._left)} folders.")

    def _print(self, line: str) -> None:
        self._config.get_terminal_writer().write(f"{line}\n", flush=True)


def _folder(test: str) -> str:
    """Return the first two directories of a test's id, such as "impl/protocol"."""
    return "/".join(PurePosixPath(test.partition("::")[0]).parent.parts[:2])
