"""A pytest plug-in whose fixture does what `tracegen app` does.

Every pytest process loads this module, so it imports the harness only for a test that uses the fixture.
"""

import asyncio
from collections.abc import Callable
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pytest

if TYPE_CHECKING:
    from checker.verdict import Verdict


@pytest.fixture
def check_app(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., "Verdict"]:
    """Provide a function that tests an application under the faults of S3, and fails the test unless it is accepted.

    The function takes the path of a description, and the options of `tracegen app` as keyword arguments. The values of
    `--set` are the dictionary `options`. It returns the verdict.

        def test_commits_survive_the_faults_of_s3(check_app):
            check_app("tests/app.py", pairs=False, options={"table": "events"})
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
        warn_if_provisional(verdict)
        return verdict

    return check
