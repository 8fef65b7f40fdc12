"""A pytest plug-in whose fixtures record a history or traces, and check them at the end of the test.

The plug-in is installed with Amberio, and every pytest process loads it. It therefore imports the rest of the checker
only for a test that uses one of the fixtures.
"""

from collections.abc import Callable, Generator
from os import PathLike
from pathlib import Path
from typing import TYPE_CHECKING, Final

import pytest

if TYPE_CHECKING:
    from checker.history import Model
    from checker.testing import HistoryRecorder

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
    from checker.testing import assert_trace

    def begin(manifest: str | PathLike[str]) -> Path:
        run, file = tmp_path_factory.mktemp("run"), Path(manifest).absolute()
        (run / "traces").mkdir()
        request.node.stash.setdefault(_CHECKS, []).append(lambda: assert_trace(run, file))
        return run / "traces"

    return begin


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
