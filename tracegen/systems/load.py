"""The clients of a run: threads that carry out a workload through a plug-in's clients, and record the history."""

import asyncio
import itertools
import json
import random
import secrets
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from msgspec.structs import replace

from checker.history import Operation
from checker.report.summary import frequent_errors
from tracegen.core.errors import HarnessError
from tracegen.core.redaction import redacted
from tracegen.core.system import Call, Client, Refused
from tracegen.systems.calling import call, describe
from tracegen.systems.cluster import SystemCluster
from tracegen.systems.workloads import Session, Workload

KEYS_AT_A_TIME: Final = 3
USES_PER_KEY: Final = 60
"""Keys are retired, so that values stay small and no later write hides the loss of an earlier one."""
BACK_OFF_S: Final = 0.1
STOP_S: Final = 10.0
ERROR_CHARACTERS: Final = 300


class Load:
    """What all clients share. Each pauses for `think_s` on average before an operation."""

    def __init__(self, cluster: SystemCluster, workload: Workload, seed: int, think_s: float) -> None:
        self.cluster = cluster
        self.workload = workload
        self.seed = seed
        self.think_s = think_s
        self.origin_s = time.monotonic()
        self.operations: dict[int | str, Operation] = {}
        """By id. An operation is here as unknown from before it is sent."""
        self.keys: dict[str, None] = {}
        self.prefix = f"{secrets.token_hex(4)}-" if cluster.system.running_at else ""  # earlier runs have left keys
        self.ids, self.values, self.key_uses = itertools.count(1), itertools.count(1), itertools.count()
        self.written: list[int] = []
        self._is_over = False
        self._clients: list[asyncio.Task[None]] = []

    def writes(self) -> int:
        """The number of acknowledged writes. Raises HarnessError if a client has met a mistake in the plug-in."""
        for client in self._clients:
            if client.done() and not client.cancelled():
                client.result()
        return len(self.written)

    @asynccontextmanager
    async def applied(self, clients: int) -> AsyncIterator[None]:
        """The workload's first operations, its steps during the block, and then its last operations at each node."""
        await self._session("first", 0, self.workload.first, 0.0)
        self._clients = [
            asyncio.create_task(self._session(f"c{number + 1}", number, self._steps, self.think_s))
            for number in range(clients)
        ]
        try:
            yield
        finally:
            self._is_over = True
            with suppress(TimeoutError):  # the operation of a client that hangs stays unknown
                async with asyncio.timeout(STOP_S):
                    await asyncio.gather(*self._clients, return_exceptions=True)
        self.writes()
        await self.cluster.repair()
        for number in range(len(self.cluster.nodes)):
            await self._session(f"last{number + 1}", number, self.workload.last, 0.0)

    def never_succeeded(self) -> list[str]:
        """A line for each function that was tried and never ended ok, with its most frequent error."""
        operations = list(self.operations.values())
        lines = []
        for function in sorted({each.function for each in operations}):
            own = [each for each in operations if each.function == function]
            if all(each.outcome != "ok" for each in own):
                count, example = next(iter(frequent_errors(own)), (len(own), "no error"))
                lines.append(f"no {function} succeeded; {count} of {len(own)} ended with: {example}")
        return lines

    def _steps(self, session: Session) -> None:
        while not self._is_over:
            self.workload.step(session)

    async def _session(self, name: str, number: int, script: Callable[[Session], None], think_s: float) -> None:
        def workload() -> None:
            session = _Session(self, name, number, think_s)
            try:
                script(session)
            finally:
                session.disconnect()

        await (call(workload, timeout_s=None) if script == self._steps else call(workload))


class _Session:
    """See `workloads.Session`."""

    def __init__(self, load: Load, name: str, number: int, think_s: float) -> None:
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
        load, nodes = self._load, self._load.cluster.nodes
        time.sleep(self.draw.uniform(0, 2 * self._think_s))
        if self._node not in nodes:
            self.disconnect()
            self._node = nodes[self._number % len(nodes)]
        pending = Operation(
            id=next(load.ids), client=self._name, node=self._node, function=function, key=key,
            argument=_as_json(argument), outcome="unknown", invoke_us=self._now_us(),
        )  # fmt: skip
        load.operations[pending.id] = pending
        ended = self._attempt(pending, Call(function, key, argument))
        error = ended.error and redacted(ended.error, load.cluster.system.options)[:ERROR_CHARACTERS]
        ended = load.operations[pending.id] = replace(ended, return_us=self._now_us(), error=error)
        if ended.outcome == "unknown":
            self.disconnect()  # a late answer must not be taken for that of the next operation
        if ended.outcome != "ok":
            time.sleep(BACK_OFF_S)
        elif load.workload.is_write(ended):
            load.written.append(int(ended.id))
        return ended

    def insist(self, function: str, key: str = "", argument: Any = None, *, is_repeatable: bool = True) -> Operation:
        end_s = time.monotonic() + self._load.cluster.system.ready_s
        while (ended := self.invoke(function, key, argument)).outcome != "ok":
            if time.monotonic() > end_s or (ended.outcome == "unknown" and not is_repeatable):
                raise HarnessError(f"{ended.node} fails although no fault is active: {ended}")
        return ended

    def disconnect(self) -> None:
        client, self._client = self._client, None
        if client is not None:
            with suppress(Exception):  # its connection may be broken
                client.close()

    def _attempt(self, pending: Operation, asked: Call) -> Operation:
        system = self._load.cluster.system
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
        return int((time.monotonic() - self._load.origin_s) * 1e6)


def _as_json(value: object) -> Any:
    """A copy, as it will be read from the history's file."""
    try:
        return json.loads(json.dumps(value, allow_nan=False))
    except (TypeError, ValueError) as error:
        raise HarnessError(f"{value!r:.100} cannot be recorded ({error}); use numbers, strings, lists, dicts") from None
