"""One run: clients read and write a few keys while nodes are killed and paused. Is each key a linearizable register?

Every write has a unique value, so the clients' answers are sufficient to decide it (`checker/consistency/register.py`).
"""

import math
import random
import threading
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final, Literal

import msgspec

from checker.consistency.register import Access, contradiction
from tracegen.errors import HarnessError
from tracegen.systems.face import Client, Refused, Room, System
from tracegen.systems.processes import Processes

KEYS: Final = ("x", "y", "z")
CLIENTS_A_NODE: Final = 2
WRITES: Final = 0.5
THINK_S: Final = 0.01
READY_S: Final = 60.0
QUIET_S: Final = 2.0
"""The pause between two faults, so that the system can recover."""
LOOK_S: Final = 0.2
LAST_LOOK: Final = -1
"""The number of the client that reads all keys before and after the load."""


class Operation(msgspec.Struct, frozen=True, kw_only=True):
    """A client's operation, with times in seconds of the run. `ended_s` is None if its outcome is unknown."""

    client: int
    node: str
    kind: Literal["read", "write"]
    key: str
    value: str | None
    begun_s: float
    ended_s: float | None

    def __str__(self) -> str:
        end = "unanswered" if self.ended_s is None else f"until {self.ended_s:.3f} s"
        what = "wrote" if self.kind == "write" else "read"
        who = "the last look" if self.client == LAST_LOOK else f"client {self.client}"
        return f"{who} at {self.node} {what} {self.key} = {self.value}, from {self.begun_s:.3f} s {end}"


class Fault(msgspec.Struct, frozen=True):
    at_s: float
    what: str


class Outcome(msgspec.Struct, frozen=True, kw_only=True):
    """The result of a run. `broken`: for each key that is not linearizable, a few operations that show it."""

    system: str
    seed: int
    operations: int
    unanswered: int
    faults: tuple[Fault, ...]
    broken: dict[str, tuple[str, ...]]


class _Run:
    def __init__(self, system: System, processes: Processes, seed: int) -> None:
        self._system = system
        self._processes = processes
        self._seed = seed
        self._began_s = time.monotonic()
        self._is_over = threading.Event()
        self.operations: list[Operation] = []
        self.faults: list[Fault] = []

    def now_s(self) -> float:
        return time.monotonic() - self._began_s

    def await_ready(self) -> None:
        """Wait until all nodes answer reads. Raises HarnessError if one does not in time."""
        end_s = self.now_s() + READY_S
        for node in self._system.nodes:
            while not self._answers(node):
                if self.now_s() > end_s:
                    ended = ", ".join(self._processes.ended())
                    hint = f"; ended by themselves: {ended}" if ended else ""
                    raise HarnessError(f"{node} answers no read within {READY_S:g} s{hint}; see its log")
                time.sleep(LOOK_S)

    def _answers(self, node: str) -> bool:
        try:
            client = self._system.client(node)  # which may connect at once
        except Exception:
            return False
        try:
            return self._read(client, LAST_LOOK, node, KEYS[0]) is not None
        finally:
            client.close()

    def load(self, seconds: float) -> None:
        """Run the clients while faults are injected."""
        places = [node for node in self._system.nodes for _ in range(CLIENTS_A_NODE)]
        with ThreadPoolExecutor(len(places)) as threads:
            clients = [threads.submit(self._work, number, node) for number, node in enumerate(places)]
            try:
                self._break(seconds)
            finally:
                self._is_over.set()
            for client in clients:
                client.result()

    def read_all(self) -> None:
        """The final reads: every key, at every node. Raises HarnessError if one cannot be read."""
        for node in self._system.nodes:
            client = self._system.client(node)
            for key in KEYS:
                end_s = self.now_s() + READY_S
                while self._read(client, LAST_LOOK, node, key) is None:
                    if self.now_s() > end_s:
                        raise HarnessError(f"{key} cannot be read at {node} within {READY_S:g} s; see its log")
                    time.sleep(LOOK_S)
            client.close()

    def _work(self, number: int, node: str) -> None:
        draw = random.Random(f"{self._seed}/{number}")
        client = self._system.client(node)
        count = 0
        while not self._is_over.is_set():
            key = draw.choice(KEYS)
            if draw.random() < WRITES:
                count += 1
                self._write(client, number, node, key, f"{number}.{count}")
            else:
                self._read(client, number, node, key)
            time.sleep(THINK_S * draw.random())
        client.close()

    def _read(self, client: Client, number: int, node: str, key: str) -> Operation | None:
        """Returns None if there was no answer."""
        begun_s = self.now_s()
        try:
            value = client.read(key)
        except Exception:
            return None
        return self._record(number, node, "read", key, value, begun_s, self.now_s())

    def _write(self, client: Client, number: int, node: str, key: str, value: str) -> None:
        begun_s = self.now_s()
        ended_s = None
        try:
            client.write(key, value)
            ended_s = self.now_s()
        except Refused:
            return
        except Exception:
            time.sleep(LOOK_S)
        self._record(number, node, "write", key, value, begun_s, ended_s)

    def _record(
        self,
        number: int,
        node: str,
        kind: Literal["read", "write"],
        key: str,
        value: str | None,
        begun_s: float,
        ended_s: float | None,
    ) -> Operation:
        done = Operation(client=number, node=node, kind=kind, key=key, value=value, begun_s=begun_s, ended_s=ended_s)
        self.operations.append(done)
        return done

    # -- faults

    def _break(self, seconds: float) -> None:
        draw = random.Random(f"{self._seed}/faults")
        end_s = self.now_s() + seconds
        faults: tuple[Callable[[random.Random], Iterator[float]], ...] = (self._kill, self._pause)
        if len(self._system.nodes) > 1:
            faults = (self._outlive, *faults)
        for number in range(10**6):
            if self.now_s() + QUIET_S >= end_s:
                break
            time.sleep(QUIET_S)
            for rest_s in faults[number % len(faults)](draw):
                time.sleep(rest_s)
        time.sleep(max(0.0, end_s - self.now_s()))

    def _record_fault(self, what: str) -> None:
        self.faults.append(Fault(round(self.now_s(), 3), what))

    def _kill(self, draw: random.Random) -> Iterator[float]:
        node = draw.choice(self._system.nodes)
        self._record_fault(f"{node} is killed")
        self._processes.kill(node)
        yield draw.uniform(0.5, 3.0)
        self._record_fault(f"{node} is started again")
        self._processes.start(node)

    def _pause(self, draw: random.Random) -> Iterator[float]:
        node = draw.choice(self._system.nodes)
        self._record_fault(f"{node} stands still")
        self._processes.pause(node)
        yield draw.uniform(0.5, 3.0)
        self._record_fault(f"{node} goes on")
        self._processes.resume(node)

    def _outlive(self, draw: random.Random) -> Iterator[float]:
        """Pause all nodes but one, which goes on alone; then kill that one, and resume the others without it."""
        node = draw.choice(self._system.nodes)
        others = [other for other in self._system.nodes if other != node]
        self._record_fault(f"{', '.join(others)} stand still, and {node} goes on")
        for other in others:
            self._processes.pause(other)
        yield draw.uniform(0.3, 0.8)
        self._record_fault(f"{node} is killed, and {', '.join(others)} go on")
        self._processes.kill(node)
        for other in others:
            self._processes.resume(other)
        yield draw.uniform(3.0, 5.0)
        self._record_fault(f"{node} is started again")
        self._processes.start(node)


def try_system(made: type[System], seconds: float, seed: int, root: Path) -> Outcome:
    """Run a system for this long, and judge it. Raises HarnessError if it does not start, or does not recover."""
    system = made(Room(root))
    processes = Processes(system, root)
    try:
        for node in (*system.helpers, *system.nodes):
            processes.start(node)
        run = _Run(system, processes, seed)
        run.await_ready()
        run.load(seconds)
        run.await_ready()
        run.read_all()
    finally:
        processes.end()
    lines = [msgspec.json.encode(operation) for operation in sorted(run.operations, key=lambda each: each.begun_s)]
    (root / "history.ndjson").write_bytes(b"".join(line + b"\n" for line in lines))
    if not any(each.kind == "write" and each.ended_s is not None for each in run.operations):
        raise HarnessError("no write was acknowledged, so there is no verdict; see the logs of the nodes")
    return Outcome(
        system=made.__name__,
        seed=seed,
        operations=len(run.operations),
        unanswered=sum(each.ended_s is None for each in run.operations),
        faults=tuple(run.faults),
        broken=judge(run.operations),
    )


def judge(operations: Sequence[Operation]) -> dict[str, tuple[str, ...]]:
    """For each key that is not linearizable, a few operations that show it."""
    by_key: defaultdict[str, list[Access]] = defaultdict(list)
    for each in operations:
        ended_s = math.inf if each.ended_s is None else each.ended_s
        by_key[each.key].append(Access(each.kind == "write", each.value, each.begun_s, ended_s, each))
    found = {key: contradiction(accesses) for key, accesses in sorted(by_key.items())}
    return {key: tuple(str(access.about) for access in wrong if access.about) for key, wrong in found.items() if wrong}
