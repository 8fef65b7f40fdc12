"""Amberio's pytest plug-in. Its fixtures check histories and traces, or do what `tracegen app` and `search` do.

It is installed as `pytest_amberio`, and every pytest process loads it, also in projects that have their own `checker`,
`tracegen` or `impl`. It must therefore stay outside these packages, and import them only for a fixture.
"""

import asyncio
import sys
import warnings
from collections.abc import Callable, Generator, Iterator
from contextlib import contextmanager
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import pytest

if TYPE_CHECKING:
    from checker.history import Model
    from checker.testing import HistoryRecorder
    from checker.verdict import Verdict
    from tracegen.search.report import SearchReport

_CHECKS: Final = pytest.StashKey[list[Callable[[], object]]]()


@pytest.fixture
def record_history(request: pytest.FixtureRequest) -> Callable[..., "HistoryRecorder"]:
    """Provide a function that creates a `HistoryRecorder` whose history is checked at the end of the test.

    The function is `record_history(model, unknown=(), deadline_s=60)`. `model` is a consistency model or its name.
    `unknown` has the exception types that the recorder suppresses, such as timeouts. `deadline_s` limits the duration
    of the check. The test fails unless the model accepts the history.

        def test_store(record_history):
            recorder = record_history("register", unknown=(TimeoutError,))
            with recorder.call("write", 1, key="x"):
                store.put("x", 1)
            with recorder.call("read", key="x") as call:
                call.result = store.get("x")
    """
    with _importing():
        from checker.history import find_model
        from checker.testing import HistoryRecorder, assert_history

    def begin(
        model: "Model | str", unknown: tuple[type[Exception], ...] = (), deadline_s: float = 60.0
    ) -> HistoryRecorder:
        recorder, found = HistoryRecorder(unknown), find_model(model) if isinstance(model, str) else model
        request.node.stash.setdefault(_CHECKS, []).append(lambda: assert_history(recorder.history, found, deadline_s))
        return recorder

    return begin


@pytest.fixture
def record_trace(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Callable[..., Path]:
    """Provide a function that creates a directory for traces, which are checked at the end of the test.

    `record_trace(manifest)` takes the path of a manifest, and returns an empty directory. The test makes its nodes
    write their traces there, for example with `amberio_trace.Trace`, and must stop them before it ends. The test fails
    unless TLC accepts the traces against the manifest's spec.
    """
    with _importing():
        from checker.testing import assert_trace

    def begin(manifest: str | PathLike[str]) -> Path:
        run, file = tmp_path_factory.mktemp("run"), Path(manifest).absolute()
        (run / "traces").mkdir()
        request.node.stash.setdefault(_CHECKS, []).append(lambda: assert_trace(run, file))
        return run / "traces"

    return begin


@pytest.fixture
def check_app(tmp_path_factory: pytest.TempPathFactory) -> Callable[..., "Verdict"]:
    """Provide a function that tests an application under the faults of S3, and fails the test unless it is accepted.

    The function takes the path of a description, and the options of `tracegen app` as keyword arguments. The values of
    `--set` are the dictionary `options`, and the `seed` is 1 by default. It returns the verdict. A known finding that
    has matched is a warning.

        def test_commits_survive_the_faults_of_s3(check_app):
            check_app("tests/app.py", minutes=0, options={"table": "events"})
    """
    with _importing():
        from checker.report import REPORT_FILE, as_text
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
    with _importing():
        from checker.errors import CannotCheck
        from checker.verdict.known import read_known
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
            report = Search.of_system(space, directory, jobs=jobs, cluster=cluster).run(Limits(runs=max_runs))
        except (HarnessError, CannotCheck) as error:
            raise pytest.fail.Exception(f"could not check: {error}", pytrace=False) from None
        if report.unfinished == INTERRUPTED:
            raise KeyboardInterrupt
        if report.status != "accepted":
            pytest.fail(report.as_text(), pytrace=False)
        if report.findings:
            warnings.warn(report.as_text(), stacklevel=2)
        return report

    return search


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Check the histories and traces that a test has recorded, as soon as its body has passed.

    The checks run as part of the test. During teardown, pytest would report a refusal as an error of the fixture
    instead of as a failure of the test.
    """
    checks = item.stash.setdefault(_CHECKS, [])
    try:
        yield
        for check in checks:
            try:
                check()
            except AssertionError as error:
                raise pytest.fail.Exception(str(error).lstrip(), pytrace=False) from None
    finally:
        checks.clear()


@contextmanager
def _importing() -> Iterator[None]:
    """Explain the failure to import one of Amberio's packages, which a module of the project may have displaced."""
    try:
        yield
    except ImportError as error:
        if (package := (error.name or "").partition(".")[0]) not in ("checker", "tracegen", "impl"):
            raise
        raise pytest.fail.Exception(
            f"this fixture needs Amberio's package {package}, but imports {sys.modules.get(package)} ({error}); "
            "rename your own module, or run these tests in a separate pytest process that does not have it on sys.path",
            pytrace=False,
        ) from None
