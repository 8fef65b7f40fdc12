"""The pytest plug-in that divides the tests into three suites. The Makefile has a target for each.

    --suite test   the tests without any of the marks below
    --suite gate   what a merge needs beyond that: `gate` and `clients`
    --suite deep   every test, at its full size

The marks `deep` and `containers` keep a test out of the first two. Without --suite, pytest runs all tests in the files
or with the marks that it is given, or else the suite `test`.

Only its marks decide to which suite a test belongs. No test is repeated, and none is left out for lack of time. In
`gate` and `deep`, a skipped test counts as failed. So does an expected failure, unless it is strict and its reason is a
heading of docs/known-issues.md.
"""

import hashlib
import os
import re
import subprocess
from collections import Counter
from collections.abc import Generator
from pathlib import Path
from typing import Final

import pytest
from hypothesis import settings

from ci.areas import BUDGETS, area_of

MARKS: Final = {
    "gate": "too slow for `make test`, or needs root or a program that pip does not install",
    "containers": "only in `make test-deep`; needs a Docker engine",
    "clients": "in the gate; runs third-party clients",
    "deep": "only in `make test-deep`",
}
EXAMPLES_DIVISOR: Final = 5
EXAMPLES_MIN: Final = 5
CASES_IN_ONE_SHARD_MAX: Final = 20
LONGEST_MODULES: Final = "integration/simulation/"
"""The folder of the slowest test modules, which are started first.

A module runs in one process, so a long module that started late would leave the other processes idle.
"""


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("suites")
    group.addoption("--suite", choices=("test", "gate", "deep"), help="which suite to run (see ci/suites.py)")
    group.addoption("--no-skips", action="store_true", help="a skipped test fails, as in the suites gate and deep")
    group.addoption("--area", choices=BUDGETS.areas, help="run only the tests of this area (see ci/areas.toml)")
    group.addoption("--shard", metavar="K/N", default="1/1", help="run only the Kth of N disjoint parts")
    group.addoption("--journal", metavar="DIR", type=Path, help="record results here, and resume from them")


@pytest.hookimpl(tryfirst=True)  # other plug-ins depend on the suite
def pytest_configure(config: pytest.Config) -> None:
    for mark, meaning in MARKS.items():
        config.addinivalue_line("markers", f"{mark}: {meaning}")
    option = config.option
    if option.help:  # The other options may not have been parsed.
        return
    if not (option.suite or option.markexpr or option.file_or_dir):
        option.suite = "test"
    if option.suite == "test":
        os.environ["AMBERIO_INSTALL"] = "no"  # see ci/debian-packages
    os.environ.setdefault("AMBERIO_INSTALL", "yes")  # the other suites may have to make the base image of containers
    shard, shards = _shard(config)
    if option.journal:
        name = f"{_sources(config)}-{option.suite}-{shard}-of-{shards}.txt"
        config.pluginmanager.register(Journal(option.journal / name, is_worker=hasattr(config, "workerinput")))


@pytest.fixture(scope="session")
def is_small(pytestconfig: pytest.Config) -> bool:
    """Return whether the suite is `test` or `gate`, in which tests should run at their smallest useful size."""
    return _is_small(pytestconfig)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Skip the modules of other areas and shards, because importing every test module takes most of a minute."""
    is_sharded_by_module = _is_small(config) and _shard(config) != (1, 1)
    if not (collection_path.match("test_*.py") and (config.option.area or is_sharded_by_module)):
        return None
    module = str(collection_path.relative_to(config.rootpath))
    is_in_area = config.option.area in (None, area_of(module))
    return not is_in_area or (is_sharded_by_module and not _is_in_shard(config, module)) or None


@pytest.hookimpl(tryfirst=True)  # before -k and -m, so that they do not change the shards
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Function]) -> None:
    chosen = {item for item in items if config.option.suite in (None, "deep", _first_suite(item))}
    cases = Counter(item.function for item in chosen)
    _keep(config, items, {item for item in chosen if _is_in_shard(config, _unit(item, cases[item.function]))})
    items.sort(key=lambda item: not item.nodeid.startswith(LONGEST_MODULES))
    for test in {item.function for item in items} if _is_small(config) else ():
        # A profile cannot override a test's own number of examples, and there is no public way to do so.
        if full := getattr(test, "_hypothesis_internal_use_settings", None):
            examples = max(full.max_examples // EXAMPLES_DIVISOR, min(full.max_examples, EXAMPLES_MIN))
            test._hypothesis_internal_use_settings = settings(full, max_examples=examples)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    report = yield
    if not _is_known_issue(item, report):
        _refuse_skip(item.config, report)
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    report = yield
    _refuse_skip(collector.config, report)
    return report


def pytest_sessionfinish(session: pytest.Session) -> None:
    if session.config.option.area and session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED:
        session.exitstatus = pytest.ExitCode.OK  # for example, `make test` has no test of the area `clients`


class Journal:
    """A pytest plug-in that records results in a file, so that an interrupted run can resume.

    A test with a recorded result is not run again, and a recorded failure fails the resumed run.
    """

    def __init__(self, path: Path, *, is_worker: bool) -> None:
        self._path = path
        self._is_worker = is_worker
        path.parent.mkdir(parents=True, exist_ok=True)
        path.touch()
        rows = [line.partition(" ") for line in path.read_text(encoding="utf-8").splitlines()]
        self._failed = {test for outcome, _, test in rows if outcome == "failed"}
        self._passed = {test for outcome, _, test in rows if outcome == "ended"} - self._failed

    def pytest_collection_modifyitems(self, config: pytest.Config, items: list[pytest.Function]) -> None:
        recorded = self._passed | self._failed
        _keep(config, items, {item for item in items if item.nodeid not in recorded})

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if not self._is_worker and (report.failed or report.when == "teardown"):
            with self._path.open("a", encoding="utf-8") as file:
                print("failed" if report.failed else "ended", report.nodeid, file=file)

    def pytest_sessionfinish(self, session: pytest.Session) -> None:
        if session.exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and (self._passed or self._failed):
            session.exitstatus = pytest.ExitCode.OK
        if session.exitstatus == pytest.ExitCode.OK and self._failed:
            session.exitstatus = pytest.ExitCode.TESTS_FAILED

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        if self._passed or self._failed:
            counts = f"{len(self._passed)} tests had passed, and {len(self._failed)} had failed"
            terminalreporter.write_line(f"Resumed: {counts}. To start over, delete {self._path}")
        for test in sorted(self._failed):
            terminalreporter.write_line(f"FAILED earlier: {test}", red=True)


def _is_small(config: pytest.Config) -> bool:
    return config.option.suite in ("test", "gate")


def _first_suite(item: pytest.Item) -> str:
    marks = {mark.name for mark in item.iter_markers()} & MARKS.keys()
    return "deep" if marks & {"deep", "containers"} else "gate" if marks else "test"


def _unit(item: pytest.Function, cases: int) -> str:
    """Return the name whose hash selects a test's shard: its module, or its own id if it has many `cases`.

    A module stays in one shard because its tests share clusters. A test with many cases is spread over all shards,
    except in the small suites, where each case is quick.
    """
    is_spread = cases > CASES_IN_ONE_SHARD_MAX and not _is_small(item.config)
    return item.nodeid if is_spread else item.nodeid.partition("::")[0]


def _is_in_shard(config: pytest.Config, unit: str) -> bool:
    shard, shards = _shard(config)
    return int.from_bytes(hashlib.sha256(unit.encode()).digest()) % shards == shard - 1


def _keep(config: pytest.Config, items: list[pytest.Function], chosen: set[pytest.Function]) -> None:
    config.hook.pytest_deselected(items=[item for item in items if item not in chosen])
    items[:] = [item for item in items if item in chosen]


def _is_known_issue(item: pytest.Item, report: pytest.TestReport) -> bool:
    mark, page = item.get_closest_marker("xfail"), item.config.rootpath / "docs/known-issues.md"
    if not (mark and mark.kwargs.get("strict") and report.when == "call" and hasattr(report, "wasxfail")):
        return False
    return f"### {report.wasxfail}" in page.read_text(encoding="utf-8").splitlines()


def _refuse_skip(config: pytest.Config, report: pytest.TestReport | pytest.CollectReport) -> None:
    if report.skipped and (config.option.no_skips or config.option.suite in ("gate", "deep")):
        reason = report.longrepr[2] if isinstance(report.longrepr, tuple) else report.longrepr
        report.outcome = "failed"
        report.longrepr = f"{reason}\nThis suite passes only if all of its tests run."
        vars(report).pop("wasxfail", None)  # or pytest would not count the failure


def _shard(config: pytest.Config) -> tuple[int, int]:
    found = re.fullmatch(r"(\d+)/(\d+)", config.option.shard)
    if not found or not 1 <= int(found[1]) <= int(found[2]):
        raise pytest.UsageError(f"--shard {config.option.shard}: use K/N with K from 1 to N, such as 2/4")
    return int(found[1]), int(found[2])


def _sources(config: pytest.Config) -> str:
    """Return a digest of all files that Git does not ignore, so that any change invalidates the recorded results."""
    names = _git(config, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    if not names:
        raise pytest.UsageError("--journal needs a Git checkout, to tell whether the sources have changed")
    digest = hashlib.sha256(names.encode())
    for path in filter(Path.is_file, map(config.rootpath.joinpath, names.split("\0"))):
        digest.update(path.read_bytes())
    return digest.hexdigest()[:12]


def _git(config: pytest.Config, *arguments: str) -> str:
    try:
        return subprocess.run(["git", *arguments], cwd=config.rootpath, capture_output=True, text=True).stdout
    except FileNotFoundError:
        return ""
