"""Each workload fits its model: a correct store is accepted despite lost answers, and a forgetful one is refused."""

import copy
import threading
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from checker.history import read_history
from checker.verdict import Verdict
from tracegen.clients import generators as workloads
from tracegen.clients import load
from tracegen.clients.generators import GENERATORS
from tracegen.core.control import Control
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Call, Client, Node, Refused, System
from tracegen.systems.tests.support import run_system

pytestmark = pytest.mark.gate

CALLS = 300


class Store(System, Client):
    """A system that runs already, in memory: a list for each key. It refuses some calls, and loses some answers."""

    running_at = {"n1": "nowhere:1"}  # noqa: RUF012
    workloads = tuple(GENERATORS)
    faults = ("wait",)

    def __init__(self, workload: str, *, forgets: bool = False) -> None:
        super().__init__(workload, Path(), {})
        self.calls = 0
        self._forgets = forgets
        self._lists = defaultdict[str, list[Any]](list)
        self._lock = threading.Lock()

    def is_ready(self, node: Node) -> bool:
        return True

    def client(self, node: Node) -> Client:
        return self

    def own_faults(self) -> dict[str, Callable[[Control], str]]:
        return {"wait": lambda control: str(control.until("calls", lambda: self.calls > CALLS))}

    def invoke(self, call: Call) -> Any:
        with self._lock:
            self.calls += 1
            if self._forgets and self.calls % 40 == 0:
                self._lists.clear()
            if self.calls % 17 == 0:
                raise Refused
            result = copy.deepcopy(self._apply(call.function, call.key, call.argument))
            if self.calls % 23 == 0 and not self._forgets:
                raise TimeoutError
            return result

    def _apply(self, function: str, key: str, argument: Any) -> Any:
        values = self._lists[key]
        last = values[-1] if values else None
        match self.name.partition(":")[0], function:
            case "append", "txn":
                return [[what, name, self._apply(what, name, value)] for what, name, value in argument]
            case "append" | "set", "read":
                return list(values)
            case "counter", "read":
                return sum(values)
            case "bank", "read":
                return last or dict.fromkeys(workloads.ACCOUNTS, 0)
            case _, "read":
                return last
            case _, "cas":
                return last == argument[0] and bool(self._apply("write", key, argument[1]))
            case _, "dequeue":
                return values.pop(0) if values else None
            case _, "drain":
                return self._lists.pop(key)
            case _, "acquire":
                return None if last and self.name == "lock" else self._apply("append", key, len(values) + 1)
            case _, "release":
                return self._apply("append", key, None)
            case "lock", "write":
                return last == argument
            case _, "transfer":
                if last is None:
                    return True
                if is_covered := last[argument["from"]] >= argument["amount"]:
                    last[argument["from"]] -= argument["amount"]
                    last[argument["to"]] += argument["amount"]
                return is_covered
            case _, "watch" | "catch-up":
                return list(enumerate(values, 1))[argument:]
        values.append(argument)
        return len(values) if self.name == "watch" else argument


@pytest.fixture(autouse=True)
def without_pauses(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(load, "BACK_OFF_S", 0)
    monkeypatch.setattr(workloads, "OVERSLEEP_S", 0.01)


def checked(store: Store, run: Path, clients: int = 4) -> Verdict:
    return run_system(store, RunPaths(run), workload=store.name, fault_s=0, rate_per_s=2000, count=clients)


@pytest.mark.parametrize("workload", GENERATORS)
def test_a_correct_store_is_accepted(workload: str, tmp_path: Path) -> None:
    verdict = checked(Store(workload), tmp_path)
    assert (verdict.status, verdict.reasons, verdict.anomalies) == ("accepted", [], [])
    assert set(verdict.check("history").outcomes) == {"ok", "failed", "unknown"}


@pytest.mark.deep
@pytest.mark.parametrize("workload", GENERATORS)
def test_a_forgetful_store_is_refused(workload: str, tmp_path: Path) -> None:
    assert checked(Store(workload, forgets=True), tmp_path, clients=1).status == "refused"


@pytest.mark.deep
def test_a_system_that_runs_already_can_be_checked_twice(tmp_path: Path) -> None:
    store = Store("set")
    assert [checked(store, tmp_path / run).status for run in "ab"] == ["accepted", "accepted"]


def test_a_function_that_never_succeeds_gives_no_verdict(tmp_path: Path) -> None:
    class WithoutCas(Store):
        def invoke(self, call: Call) -> Any:
            if call.function == "cas":
                raise Refused("unknown command")
            return super().invoke(call)

    verdict = checked(WithoutCas("cas-register"), tmp_path)
    assert verdict.status == "unchecked"
    assert verdict.reasons[0].startswith("no cas succeeded") and verdict.reasons[0].endswith("unknown command")


@pytest.mark.deep
def test_the_operation_of_a_client_that_hangs_stays_unknown(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    first, over = threading.Lock(), threading.Event()

    class Hanging(Store):
        def invoke(self, call: Call) -> Any:
            result = super().invoke(call)
            if call.function == "add" and first.acquire(blocking=False):
                over.wait()
            return result

    monkeypatch.setattr(load, "STOP_S", 0.1)
    verdict = checked(Hanging("set"), tmp_path)
    over.set()
    assert verdict.status == "accepted"
    assert any(each.return_us is None for each in read_history(tmp_path).operations)
