"""The fixtures of the pytest plug-in, in a test suite of someone else's, with the manual's examples."""

import asyncio
import re
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from xml.etree import ElementTree

import pytest

from checker.testing import HistoryRecorder, assert_history

ROOT = Path(__file__).parents[2]
OF_HISTORY, OF_TRACE = re.findall("```python\n(.*?)```", (ROOT / "docs/verify/search.md").read_text(), re.S)
SYSTEMS = """
import pytest
from amberio_trace import Trace

class Store(dict):
    put = dict.__setitem__

class Forgetful(Store):
    put = dict.setdefault

class Unreachable(Store):
    def put(self, key, value):
        raise TimeoutError

@pytest.fixture(params=[Store, Forgetful, Unreachable])
def store(request):
    return request.param()

class Cluster:
    steps = (1, 2)

    def start(self, trace_directory):
        self.trace = Trace(trace_directory, "n1")

    def run_load(self):
        for count in self.steps:
            self.trace.emit("Add", count=count)

    def stop(self):
        self.trace.close()

class Skipping(Cluster):
    steps = (1, 3)

@pytest.fixture(params=[Cluster, Skipping])
def cluster(request):
    return request.param()
"""
SPEC = """---- MODULE Counter ----
EXTENDS Naturals
VARIABLE count
Init == count = 0
Add(n) == n = count + 1 /\\ count' = n
Next == Add(count + 1)
====
"""
MANIFEST = """name = "Counter"
canary = [{ event = "Add", field = "count" }]
start = { event = "Start", version_field = "format", version = 1 }
stop = "Stop"
vary_fields = false
spec = { module = "Counter" }
event.Add = { action = "Add(e.count)", fields = { count = "value" } }
"""


def failures(folder: Path, test: str) -> dict[str, str]:
    """Run the source of a parametrized test under pytest, and map each case to its failure message, or to ""."""
    (folder / "test_theirs.py").write_text(SYSTEMS + test)
    emitter = f"pythonpath={shlex.quote(str(ROOT / 'checker/emitters/python'))}"
    command = [sys.executable, "-m", "pytest", "-o", emitter, "--junitxml=out.xml", f"--basetemp={folder / 'tmp'}"]
    subprocess.run(command, cwd=folder, capture_output=True, check=False)
    cases = ElementTree.parse(folder / "out.xml").iter("testcase")
    return {case.attrib["name"].split("[")[1][:-1]: case.findtext("failure", case.findtext("*", "")) for case in cases}


def test_a_test_fails_with_the_explanation_unless_its_history_is_accepted(tmp_path: Path) -> None:
    found = failures(tmp_path, OF_HISTORY)
    assert found["Store"] == ""
    assert "stale-read at key x" in found["Forgetful"] and "the history shows nothing" in found["Unreachable"]


@pytest.mark.deep
def test_a_test_fails_with_the_explanation_unless_its_trace_is_accepted(tmp_path: Path) -> None:
    (tmp_path / "spec").mkdir()
    (tmp_path / "spec/Counter.tla").write_text(SPEC)
    (tmp_path / "spec/manifest.toml").write_text(MANIFEST)
    found = failures(tmp_path, OF_TRACE)
    assert found["Cluster"] == "" and "FALSE  n = count + 1" in found["Skipping"]


def test_the_recorder_treats_exceptions_as_unknown_outcomes_and_copies_results() -> None:
    recorder, values = HistoryRecorder(), [1]
    with pytest.raises(KeyError), recorder.call("add", 1):
        raise KeyError
    with recorder.fault("partition", "n1"), recorder.call("add", 2) as call:
        call.fail("full")
    with recorder.call("read") as call:
        assert recorder.history.operations[-1].outcome == "unknown"
        call.result = values
    values.append(2)
    assert [each.outcome for each in recorder.history.operations] == ["unknown", "failed", "ok"]
    assert assert_history(recorder.history, "set").status == "accepted" and recorder.history.faults


@pytest.mark.parametrize("value", [b"a", [float("nan")], object()])
def test_a_value_that_json_would_change_is_refused(value: object) -> None:
    with pytest.raises(TypeError), HistoryRecorder().call("write", value):
        pass


@pytest.mark.parametrize("is_caught", [False, True])
@pytest.mark.parametrize("runner", ["thread", "task"])
def test_a_client_that_an_uncaught_exception_ends_fails_the_check(runner: str, is_caught: bool) -> None:
    recorder = HistoryRecorder()

    def client() -> None:
        with recorder.call("write", 1):
            pass
        with recorder.call("read") as call:
            call.result = 1
        with recorder.call("write", 2):
            raise ValueError

    async def in_task() -> None:
        client()

    async def run_task() -> asyncio.Task[None]:
        await asyncio.wait([task := asyncio.create_task(in_task())])
        return task

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(client) if runner == "thread" else asyncio.run(run_task())
    if is_caught:
        with pytest.raises(ValueError):
            future.result()
        assert assert_history(recorder.history, "register").status == "accepted"
    else:
        with pytest.raises(AssertionError, match=r"ValueError\(\) in #3 ended the client"):
            assert_history(recorder.history, "register")
