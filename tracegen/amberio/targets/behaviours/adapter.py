"""The parts that all adapters share: registers in memory, and processes that run one operation at a time."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Coroutine
from contextvars import ContextVar, copy_context
from pathlib import Path
from typing import Any, Final

from impl.base.errors import NoQuorum
from impl.base.model import Attributes, Head, ReplicaSet, Stored
from impl.cluster.handshake import NodeIdentity
from impl.config.limits import ADVANCED_DEFAULTS
from impl.node.coordinator.reader import ChosenHead
from impl.node.interface import BodySource, Listing, ObjectWriter, Written, inline
from impl.node.topology import Topology
from impl.protocol.change import apply
from impl.protocol.operations import NO_CONDITION, Write
from impl.protocol.retention import QuorumTime
from impl.server.tiered_node import TieredView
from impl.storage.memory import Dictionary, MemoryQuota
from tracegen.amberio.cluster.scripting import BrokenPromise
from tracegen.amberio.cluster.sim.environment import EPOCH_MS, SimRandom
from tracegen.amberio.cluster.sim.simulation import Simulation

REPLICAS: Final = ReplicaSet(("n1", "n2", "n3"), 2)
OPERATIONS_MAX: Final = 100
"""The most operations that a process may need for one step of a spec. A process that needs more is in a loop."""
INSTANT_S: Final = 1e-6
MEMORY_BYTES: Final = 2**30
_PROCESS: Final[ContextVar["Process | None"]] = ContextVar("process", default=None)

Action = tuple[Any, ...]
"""The name of a step followed by its arguments, such as `("Promise", 1, 5)`."""


class Adapter(ABC):
    """The base class for driving the server's code through one behaviour of a spec.

    An adapter is a driver for `checker.behaviours.drive`. Its constructor gets the arguments of the walk's step `Init`
    after `sim`. It has a method for each step, or `take_action` where steps share their code or have several forms.
    These raise BrokenPromise if the code is about to do something other than the step.
    """

    def __init__(self, sim: Simulation) -> None:
        self.sim = sim
        self.clock = SteppedClock()
        self.random = SimRandom(sim.rng("tokens"))
        self.heads: dict[str, Head] = {}
        self.node = SteppedNode(self)

    @abstractmethod
    def state(self) -> dict[str, object]:
        """Return the code's value for each field of the record that the walk prints, or else for the name "state"."""

    def close(self) -> None:
        """Cancel the processes that have not finished."""
        for task in asyncio.all_tasks(self.sim.loop):
            task.cancel()
        self.sim.run(asyncio.sleep(INSTANT_S))


class Process:
    """A call into the server that pauses before each operation, until the adapter releases that operation.

    The constructor runs the call up to its first operation. Tasks that the call starts belong to the same process. To
    simulate a crash, never release the process again.
    """

    def __init__(self, sim: Simulation, call: Coroutine[Any, Any, object]) -> None:
        self._sim = sim
        self._operation = "waiting"
        self._released: asyncio.Future[Listing | None] = sim.loop.create_future()
        context = copy_context()
        context.run(_PROCESS.set, self)
        self.task = sim.loop.create_task(call, context=context)
        self.wait()

    @property
    def status(self) -> str:
        """The operation before which the process is paused, such as "put PATH", or else its outcome.

        The outcome is "done", or the class name of the error that the call raised. The status is "waiting" while the
        process is blocked on something other than an operation.
        """
        if not self.task.done():
            return self._operation
        return type(self.task.exception()).__name__ if self.task.exception() else "done"

    def is_at(self, *statuses: str) -> bool:
        """Return whether the process has one of these statuses. A bare operation, such as "put", matches any path."""
        return self.status in statuses or self.status.partition(" ")[0] in statuses

    def require(self, *statuses: str) -> None:
        """Raise BrokenPromise unless the process has one of these statuses (see `is_at`)."""
        if not self.is_at(*statuses):
            raise BrokenPromise(f"the code is at {self.status!r}, the spec at {' or '.join(map(repr, statuses))}")

    def step(self, operation: str, page: Listing | None = None) -> None:
        """Release the next operation, and run the process until it pauses again or ends.

        Args:
            operation: The operation that must be next, such as "put PATH", or "put" for any path.
            page: The result that the operation returns if it is a list. None means an empty page.

        Raises:
            BrokenPromise: The process is not paused before this operation.
        """
        self.require(operation)
        self._operation = "waiting"
        self._released.set_result(page)
        self.wait()

    def run_to(self, *statuses: str) -> "Process":
        """Release operations until the process has one of these statuses, and return the process.

        Raises:
            BrokenPromise: The process ends, blocks or exceeds `OPERATIONS_MAX` without reaching such a status.
        """
        for _ in range(OPERATIONS_MAX):
            if self.task.done() or self.is_at("waiting", *statuses):
                break
            self.step(self.status)
        self.require(*statuses)
        return self

    def wait(self, seconds: float = INSTANT_S) -> None:
        """Advance the event loop's virtual time, after running every task that is ready."""
        self._sim.run(asyncio.sleep(seconds))

    @staticmethod
    async def before(operation: str) -> Listing | None:
        """Pause the current process until the adapter releases this operation.

        Returns:
            The page that was passed to `step`, if any. Outside a process, the call returns None at once.
        """
        if (process := _PROCESS.get()) is None:
            return None
        process._operation, process._released = operation, asyncio.Future()
        return await process._released


class SteppedClock:
    """A clock that advances only when an adapter sets it, or releases a process from `sleep`."""

    def __init__(self) -> None:
        self.wall_s = self.elapsed_s = 0.0

    def now_ms(self) -> int:
        return EPOCH_MS + int(self.wall_s * 1000)

    def monotonic_s(self) -> float:
        return self.elapsed_s

    async def sleep(self, seconds: float) -> None:
        await Process.before(f"sleep {seconds}")
        self.elapsed_s += seconds


class SteppedNode(TieredView):
    """A stand-in for the server's node that keeps its registers in the adapter's memory, without replication.

    A `Process` pauses before each read, list and write. Reads and writes are atomic, as LinearRegister.tla promises.
    """

    def __init__(self, adapter: Adapter) -> None:
        self.node_id, self.incarnation, self.advanced = adapter.random.token(), 1, ADVANCED_DEFAULTS
        self.heads = adapter.heads
        self._clock, self._random = adapter.clock, adapter.random
        self._log, self._view, self.log_name = None, "routed", None
        self._locate = lambda path: (0, REPLICAS)

    def lag(self) -> None:
        return None

    async def awaits_import(self, prefix: str) -> bool:
        return False

    async def envelope_at_origin(self, path: str) -> str:
        return ""

    async def check_free_space(self, path: str) -> None:
        return None

    def no_quorum(self) -> None:
        return None

    def quorum_time(self) -> QuorumTime:
        return QuorumTime(self._clock.now_ms(), self._clock.now_ms())

    async def store(self, path: str, body: BodySource, inline_bytes_max: int = 0) -> Stored:
        return inline(await body.read())

    async def head(self, path: str) -> Head | None:
        await Process.before(f"read {path}")
        return self.heads.get(path)

    async def list(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool = False,
        is_abridged: bool = False,
    ) -> Listing:
        """Return the page that the adapter passes to `Process.step`, or an empty page by default.

        A list is not a snapshot, so the behaviour decides what it finds.
        """
        return await Process.before(f"list {prefix}") or Listing([], None)

    async def _change(self, path: str, change: Write) -> Written:
        await Process.before(f"{change.operation} {path}")
        result = apply(change, self.heads.get(path))
        if result.head is not None:
            self.heads[path] = result.head
        return self._written(path, change, result, result.outcome, len(REPLICAS.nodes))


def topology_of(node: str) -> Topology:
    """Return a node's view of a cluster with one slot, which is on REPLICAS."""
    return Topology(NodeIdentity(node, 1, "walk"), REPLICAS.nodes, [REPLICAS])


def empty_database() -> Dictionary:
    """Return a new, empty database in memory, whose contents outlive each engine that opens it."""
    return Dictionary(Path("/walk/database"), MemoryQuota(MEMORY_BYTES))


async def put(writer: ObjectWriter, path: str, body: bytes = b"x", attributes: Attributes = ()) -> Written:
    """Write an object unconditionally."""
    stored = inline(body)
    return await writer.write(
        path, stored, condition=NO_CONDITION, write_id=None, content_type="", attributes=attributes
    )


async def cut_off(path: str) -> ChosenHead:
    """Raise NoQuorum, as the quorum read of a node that reaches no replica would."""
    raise NoQuorum(f"{path} cannot be read")


def require_equal(name: str, code: object, spec: object) -> None:
    """Raise BrokenPromise if a value differs between the code and the spec. The message calls the value `name`."""
    if code != spec:
        raise BrokenPromise(f"{name} is {code} in the code, and {spec} in the spec")
