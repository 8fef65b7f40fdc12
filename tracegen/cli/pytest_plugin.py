"""A pytest plug-in whose fixtures do what `tracegen app` and `tracegen search` do.

Every pytest process loads this module, so it imports the harness only for a test that uses a fixture.
"""

import asyncio
import warnings
from collections.abc import Callable
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from checker.verdict import Verdict
    from tracegen.search.report import SearchReport


@pytest.fixture
def check_app(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., "Verdict"]:
    """Provide a function that tests an application under the faults of S3, and fails the test unless it is accepted.

    The function takes the path of a description, and the options of `tracegen app` as keyword arguments. The values of
    `--set` are the dictionary `options`, and the `seed` is 1 by default. It returns the verdict. A known finding that
    has matched is a warning.

        def test_commits_survive_the_faults_of_s3(check_app):
            check_app("tests/app.py", minutes=0, options={"table": "events"})
    """
    from checker.report import REPORT_FILE, as_text
    from checker.testing import warn_if_provisional
    from tracegen.cli.app import check_application
    from tracegen.core.errors import HarnessError

    def check(description: str | PathLike[str], **arguments: Any) -> "Verdict":
        arguments["runs"] = Path(arguments.get("runs") or tmp_path_factory.mktemp("app"))
        try:
            verdict = asyncio.run(check_application(Path(description), **arguments))
        except HarnessError as error:
            raise pytest.fail.Exception(f"could not check: {error}", pytrace=False) from None
        if verdict.status != "accepted":
            pytest.fail(as_text(verdict, report=Path(verdict.run, REPORT_FILE)), pytrace=False)
        if verdict.known:
            warnings.warn(as_text(verdict), stacklevel=2)
        warn_if_provisional(verdict)
        return verdict

    return check


@pytest.fixture
def search_system(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., "SearchReport"]:
    """Provide a function that searches a system, and fails the test if there is a new finding or no verdict.

    The function takes a plug-in's name or path, and `max_runs`. Its optional keywords are `seed` (default 1), `known`
    (a file), `jobs`, `cluster`, `runs` (a directory), and the other fields of `SearchSpace`. It returns the
    `SearchReport`. A known finding that has matched is a warning.

        def test_no_new_finding(search_system):
            search_system("tests/mine", max_runs=20, known="tests/mine/known.toml", options={"log": "wal"})
    """
    from checker.errors import CannotCheck
    from checker.known import read_known
    from checker.testing import warn_if_provisional
    from tracegen.core.errors import HarnessError
    from tracegen.search.engine import INTERRUPTED, Limits, Search
    from tracegen.search.strategy import SearchSpace

    def search(
        system: str | PathLike[str],
        max_runs: int,
        *,
        seed: int = 1,
        known: str | PathLike[str] | None = None,
        jobs: int | None = None,
        cluster: str | None = None,
        runs: str | PathLike[str] | None = None,
        **fields: Any,
    ) -> "SearchReport":
        try:
            space = SearchSpace(str(system), seed, known=read_known(Path(known) if known else None), **fields)
            directory = Path(runs or tmp_path_factory.mktemp("search"))
            report = Search(space, directory, jobs=jobs, cluster=cluster).run(Limits(runs=max_runs))
        except (HarnessError, CannotCheck) as error:
            raise pytest.fail.Exception(f"could not check: {error}", pytrace=False) from None
        if report.unfinished == INTERRUPTED:
            raise KeyboardInterrupt
        if report.status != "accepted":
            pytest.fail(report.as_text(), pytrace=False)
        if report.findings:
            warnings.warn(report.as_text(), stacklevel=2)
        warn_if_provisional(report.verdict())
        return report

    return search
