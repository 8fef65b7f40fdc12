"""The workload of an ordinary plug-in: threads that execute a generator's steps through the plug-in's `Client`s."""

import asyncio
import itertools
import json
import random
import secrets
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final, cast

from msgspec.structs import replace

from checker.history import Operation
from checker.report.summary import frequent_errors
from tracegen.core.calling import CALL_S, call, describe, together
from tracegen.core.cluster import PluginCluster
from tracegen.core.errors import HarnessError, NotRecovered
from tracegen.core.recovery import RECOVERY_FACTOR, Recovery
from tracegen.core.redaction import redacted
from tracegen.core.scenario import Scenario
from tracegen.core.system import Call, Client, ClientSession, Generator, Refused, System
from tracegen.core.workload import LoadPhase, RunContext, Workload

CLIENTS_PER_NODE: Final = 2
POLL_S: Final = 0.02
KEYS_AT_A_TIME: Final = 3
USES_PER_KEY: Final = 60
"""The number of key draws, by all clients together, after which a new key replaces the oldest active one.

Keys are retired, so that values stay small and no later write hides the loss of an earlier one.
"""
BACK_OFF_S: Final = 0.1
NOTED_FAILURES: Final = 3
STOP_S: Final = 10.0
ERROR_CHARACTERS: Final = 300


class ClientWorkload(Workload):
    """The workload that runs a `Generator` through a plug-in's `Client`s, with one thread for each client.

    It calls the generator's `first` once, repeats `step` in every client during the load, and finally calls `last` for
    each node. All operations are recorded in the history.
    """

    def __init__(self, system: System, generator: Generator, scenario: Scenario, context: RunContext) -> None:
        self.system = system
        self.generator = generator
        self.seed = scenario.seed
        self.context = context
        self.cluster = cast(PluginCluster, context.cluster)
        self.node_served_us: dict[str, int] = {}
        """The time of the last successful operation of each node's clients."""
        self.function_served_us: dict[str, int] = {}
        """The time at which each function last succeeded, at any node."""
        self._last_failures: dict[str, Operation] = {}
        self._last_invoke_us = 0
        self.operations: dict[int | str, Operation] = {}
        """All operations so far, by id. Each is entered with an unknown outcome before it is sent."""
        self.keys: dict[str, None] = {}
        self.prefix = f"{secrets.token_hex(4)}-" if system.running_at else ""  # earlier runs have left keys
        self.ids, self.values, self.key_uses = itertools.count(1), itertools.count(1), itertools.count()
        self._count = scenario.clients.count or CLIENTS_PER_NODE * len(context.cluster.nodes)
        self._think_s = self._count / scenario.clients.rate_per_s
        self._loop = asyncio.get_running_loop()
        self._lock = threading.Lock()
        self.is_over = self._is_closed = False

    async def set_up(self) -> None:
        await call(self._session, "first", 0, self.generator.first, 0.0)

    async def run(self, phase: LoadPhase) -> None:
        sessions = [(f"c{number + 1}", number, self._steps, self._think_s) for number in range(self._count)]
        clients = asyncio.create_task(together(call(self._session, *each, timeout_s=None) for each in sessions))
        try:
            while phase.is_load_extended() and not clients.done():
                await asyncio.wait([clients], timeout=POLL_S)
            self.is_over = True
            with suppress(TimeoutError):  # the operation of a client that hangs stays unknown
                async with asyncio.timeout(STOP_S):
                    await clients
        finally:
            self.is_over = True
            clients.cancel()

    async def until_recovered(self) -> None:
        """Wait until a write has succeeded, and every other function that has worked and keeps failing."""
        context, ready_s = self.context, self.system.ready_s
        await context.repair(ready_s)
        healed_us = context.recorder.clock.now_us()
        try:
            await context.await_write(ready_s)
        except NotRecovered:
            if self._last_invoke_us < healed_us:
                raise HarnessError("all clients still wait for earlier responses; shorten their time-out") from None
            raise
        recovery = Recovery(ready_s, is_owed=True)
        while context.owes_recovery and (failed := self._still_failing(healed_us)):
            recovery.check(f"no {failed.function} succeeded", str(failed), self.function_served_us[failed.function])
            await asyncio.sleep(POLL_S)
        self.cluster.notes |= recovery.notes("the system")

    def _still_failing(self, healed_us: int) -> Operation | None:
        """Return a failure in the last `ready_s` of a function that succeeded before `healed_us`, but never since."""
        recent_us = self.context.recorder.clock.now_us() - self.system.ready_s * 1e6
        failures = (each for each in list(self._last_failures.values()) if (each.return_us or 0) > recent_us)
        for each in failures:
            if self.function_served_us.get(each.function, healed_us) < min(healed_us, each.return_us or 0):
                return each
        return None

    async def after_last_fault(self) -> None:
        await self.until_recovered()

    async def final(self) -> list[str]:
        cluster, timeout_s = self.cluster, CALL_S + RECOVERY_FACTOR * self.system.ready_s
        await self.context.repair(self.system.ready_s)
        for number, node in enumerate(cluster.nodes):
            try:
                await call(self._session, f"last{number + 1}", number, self.generator.last, 0.0, timeout_s=timeout_s)
            except HarnessError as error:
                if node not in cluster.damaged or cluster.damaged.issuperset(cluster.nodes):
                    raise
                cluster.notes[f"{node} has a damaged file, and its final reads were given up: {error}"] = None
        return []

    async def tear_down(self) -> None:
        with self._lock:
            self._is_closed = True
        for operation in self.operations.values():
            if operation.return_us is None:
                self.context.recorder.record(operation, is_write=False)

    def record(self, operation: Operation) -> None:
        """Record an operation. A client's thread calls this before sending it, and again when it has ended.

        The operation is written to the history once it has a `return_us`, or as unknown when the run ends.

        Raises:
            HarnessError: The run is over.
        """
        is_write = operation.outcome == "ok" and self.generator.is_write(operation)
        with self._lock:
            if self._is_closed:
                raise HarnessError("the run is over")
            self.operations[operation.id] = operation
            self._last_invoke_us = max(self._last_invoke_us, operation.invoke_us)
            if operation.return_us is not None and operation.outcome != "ok":
                self._last_failures[operation.function] = operation
            if operation.return_us is not None:
                self.context.recorder.record(operation, is_write=is_write)
            elif operation.argument is not None:
                self._loop.call_soon_threadsafe(self.context.recorder.write_begins, operation.node)

    def notify(self, progress: str) -> None:
        """Report a line of progress from a client's thread."""
        self._loop.call_soon_threadsafe(self.context.notify, progress)

    def inadequacies(self) -> list[str]:
        """Return a message for each function that was tried but never succeeded, with its most frequent error."""
        operations = list(self.operations.values())
        lines = []
        for function in sorted({each.function for each in operations}):
            own = [each for each in operations if each.function == function]
            if all(each.outcome != "ok" for each in own):
                count, example = next(iter(frequent_errors(own)), (len(own), "no error"))
                lines.append(f"no {function} succeeded; {count} of {len(own)} ended with: {example}")
        return lines

    def left_unchecked(self) -> list[str]:
        """Return a note for each function that a node has served, but has only failed since the last recovery.

        That is no finding, because a node that is no longer the leader may have to refuse writes.
        """
        operations = list(self.operations.values())
        served = {(each.node, each.function) for each in operations if each.outcome == "ok"}
        last = [each for each in operations if each.invoke_us > self.context.recovered_us[-1]]
        stopped = served - {(each.node, each.function) for each in last if each.outcome == "ok"}
        attempts = Counter((each.node, each.function) for each in last)
        return [
            f"{node} served no {function} after the last fault, although it did earlier"
            for node, function in sorted(stopped)
            if attempts[node, function] >= NOTED_FAILURES
        ]

    def _steps(self, session: ClientSession) -> None:
        while not self.is_over:
            self.generator.step(session)

    def _session(self, name: str, number: int, script: Callable[[ClientSession], None], think_s: float) -> None:
        session = _Session(self, name, number, think_s)
        try:
            script(session)
        finally:
            session.disconnect()


class _Session:
    """The implementation of `ClientSession`, which pauses for `think_s` on average before each operation."""

    def __init__(self, load: ClientWorkload, name: str, number: int, think_s: float) -> None:
        self.draw = random.Random(f"{load.seed}/{name}")
        self.memory: dict[str, Any] = {}
        self._load = load
        self._name = name
        self._number = number
        self._think_s = think_s
        self._client: Client | None = None
        self._node = ""

    def unique(self) -> int:
        return next(self._load.values)

    def key(self, name: str = "") -> str:
        name = name or f"k{next(self._load.key_uses) // USES_PER_KEY + self.draw.randrange(KEYS_AT_A_TIME)}"
        self._load.keys[self._load.prefix + name] = None
        return self._load.prefix + name

    def used_keys(self) -> list[str]:
        return list(self._load.keys)

    def invoke(self, function: str, key: str = "", argument: Any = None) -> Operation:
        load, nodes = self._load, self._load.context.cluster.nodes
        time.sleep(self.draw.uniform(0, 2 * self._think_s))
        if self._node != (node := nodes[self._number % len(nodes)]):
            self.disconnect()
            self._node = node
        pending = Operation(
            id=next(load.ids), client=self._name, node=self._node, function=function, key=key,
            argument=_as_json(argument), outcome="unknown", invoke_us=self._now_us(),
        )  # fmt: skip
        load.record(pending)
        ended = self._attempt(pending, Call(function, key, argument))
        error = ended.error and redacted(ended.error, load.system.options)[:ERROR_CHARACTERS]
        load.record(ended := replace(ended, return_us=self._now_us(), error=error))
        if ended.outcome == "unknown":
            self.disconnect()  # a late response must not be mistaken for that of the next operation
        if ended.outcome == "ok":
            load.node_served_us[node] = load.function_served_us[function] = self._now_us()
        else:
            time.sleep(BACK_OFF_S)
        return ended

    def insist(self, function: str, key: str = "", argument: Any = None, *, is_repeatable: bool = True) -> Operation:
        load, cluster = self._load, self._load.cluster
        node = cluster.nodes[self._number % len(cluster.nodes)]
        has_worked = node in load.node_served_us and node not in cluster.damaged and function in load.function_served_us
        recovery = Recovery(load.system.ready_s, is_owed=has_worked and load.is_over and load.context.owes_recovery)
        while (ended := self.invoke(function, key, argument)).outcome != "ok":
            if ended.outcome == "unknown" and not is_repeatable:
                raise HarnessError(f"{ended.node} fails although no fault is active: {ended}")
            recovery.check(f"a node served no {function}", f"{node}, {ended}", load.node_served_us.get(node, 0))
            load.notify(f"retrying a {function} at {node}: {ended.error or ended.outcome}")
        cluster.notes |= recovery.notes(node)
        return ended

    def disconnect(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            with suppress(Exception):  # its connection may be broken
                client.close()

    def _attempt(self, pending: Operation, asked: Call) -> Operation:
        system = self._load.system
        try:
            if self._client is None:
                self._client = system.client(system.cluster[self._node])
            pending = replace(pending, node=getattr(self._client, "served_by", None) or pending.node)
            return replace(pending, outcome="ok", result=_as_json(self._client.invoke(asked)))
        except (HarnessError, NotImplementedError, NameError, ImportError):
            raise  # mistakes in the plug-in, which no fault explains
        except Refused as error:
            return replace(pending, outcome="failed", error=str(error))
        except Exception as error:
            was_sent = self._client is not None
            return replace(pending, outcome="unknown" if was_sent else "failed", error=describe(error))

    def _now_us(self) -> int:
        return self._load.context.recorder.clock.now_us()


def _as_json(value: object) -> Any:
    """Return a copy of a value as it would be read back from JSON. Raise `HarnessError` if it cannot be encoded."""
    try:
        return json.loads(json.dumps(value, allow_nan=False, ensure_ascii=False).encode())
    except UnicodeEncodeError:
        raise HarnessError(f"{value!r:.100} has bytes that are not UTF-8; return them in Base64") from None
    except (TypeError, ValueError) as error:
        raise HarnessError(f"{value!r:.100} cannot be recorded ({error}); use numbers, strings, lists, dicts") from None
