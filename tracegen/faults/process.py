"""Faults of a node's process."""

import asyncio
import signal
from collections.abc import Collection
from typing import ClassVar, Final, Protocol

from tracegen.core.cluster import Cluster
from tracegen.core.nemesis import C, Capability, Effect, FaultSpec, Nemesis

SIGNAL_DELIVERY_S: Final = 0.02


class WithMemory(Cluster, Protocol):
    """A cluster whose nodes' memory can be limited."""

    async def limit_memory(self, node: str, free_bytes: int) -> None:
        """Limit the node's memory to its current use plus `free_bytes`."""

    async def memory_refusals(self, node: str) -> int:
        """Return how often the node has hit its memory limit, or been killed for it, since `limit_memory`."""

    async def unlimit_memory(self, node: str) -> None: ...


class WaitPoints(Protocol):
    """The simulator's hooks at wait points, which are the places in the nodes' code where tasks wait.

    Each wait point is selected about once in `period_s`, however often it is reached.
    """

    async def run(self, nodes: Collection[str], period_s: float, longest_s: float, end_s: float, seed: str) -> int:
        """Delay or fail single calls of these nodes until `end_s`, and return how many such faults hit a call.

        Each fault lasts for up to `longest_s`. `end_s` is on the event loop's clock.
        """

    async def wait_point(self, nodes: Collection[str], period_s: float, seed: str) -> None:
        """Wait until a task on one of these nodes reaches a randomly selected place in the code where it waits."""


class EventTriggers(Protocol):
    """The simulator's hooks that let a fault act at the instant at which a node logs a trace event."""

    async def next_event(self, nodes: Collection[str], kind: str, seed: str) -> tuple[str, str]:
        """Wait until one of these nodes logs an event of this kind, and return (node, kind) at that instant.

        If `kind` is "", an event is drawn at random.
        """

    async def hold_tasks(self, nodes: Collection[str], spec: FaultSpec, end_s: float, seed: str) -> list[str]:
        """Execute the fault `rivals` until `end_s` on the loop's clock. Return the kind of each event that it hit."""


class WithWaitPoints(Cluster, Protocol):
    """A simulated cluster, in which faults can be timed to places in the nodes' code and to trace events."""

    @property
    def glitching(self) -> WaitPoints: ...

    @property
    def triggers(self) -> EventTriggers: ...


class NodeOutage(Nemesis[C]):
    """The base of the faults that stop their targets, and start them again at the end."""

    parameters: ClassVar[tuple[str, ...]] = ("when",)
    is_one_shot = stops_nodes = True
    evidence: ClassVar[str] = "exit code {}"
    """The format string that describes the result of `stop` in reports."""

    async def stop(self, node: str) -> int:
        """Stop one target, and return a number as evidence, such as its exit code or the number of files lost."""
        raise NotImplementedError

    def is_effective(self, result: int) -> bool:
        """Return whether this result of `stop` shows that the fault took effect."""
        return result > 0

    async def inject(self) -> None:
        self._results = {node: await self.stop(node) for node in self.nodes}

    async def hold(self) -> Effect:
        await self.wait_out()
        return self.probe()

    def probe(self) -> Effect:
        """Report whether every target is down, and was stopped with a result that shows an effect."""
        found = [(node, result, self.cluster.state(node)) for node, result in self._results.items()]
        return Effect(
            all(state == "gone" and self.is_effective(result) for _, result, state in found),
            ", ".join(f"{node} {self.evidence.format(result)}, {state}" for node, result, state in found),
        )

    async def heal(self) -> None:
        await self.start_stopped()


class Kill(NodeOutage[Cluster]):
    """SIGKILL: the process ends between two instructions, and loses everything that it had not written."""

    name = "kill"
    predicate = "is killed"

    async def stop(self, node: str) -> int:
        return await self.cluster.kill(node)

    def is_effective(self, result: int) -> bool:
        return result == -signal.SIGKILL


class Restart(NodeOutage[Cluster]):
    """A graceful restart: the node drains and stops, and is started again after a while."""

    name = "restart"
    predicate = "is stopped gracefully and restarted"

    async def stop(self, node: str) -> int:
        return await self.cluster.terminate(node)

    def is_effective(self, result: int) -> bool:
        return result == 0

    async def hold(self) -> Effect:
        effect = self.probe()
        await self.wait_out()
        return effect


class Pause(Nemesis[Cluster]):
    """SIGSTOP: the process stops with its connections open, as in a long garbage collection or on a frozen machine.

    When it resumes, it does not know that time has passed, and sends what it was about to send.
    """

    name = "pause"
    predicate = "is paused"
    stops_nodes = True
    parameters = ("when",)

    async def inject(self) -> None:
        for node in self.nodes:
            self.cluster.pause(node)

    async def hold(self) -> Effect:
        await asyncio.sleep(SIGNAL_DELIVERY_S)
        first = [self.cluster.state(node) for node in self.nodes]
        await self.wait_out()
        last = [self.cluster.state(node) for node in self.nodes]
        details = (f"{node} {a} at first, {b} at last" for node, a, b in zip(self.nodes, first, last, strict=True))
        return Effect({*first, *last} == {"paused"}, "; ".join(details))

    async def heal(self) -> None:
        for node in self.nodes:
            self.cluster.resume(node)


class MemoryLimit(Nemesis[WithMemory]):
    """A node gets hardly more memory than it uses: the kernel reclaims its caches, and then kills it (OOM)."""

    name = "memory_limit"
    predicate = "runs short of memory"
    needs = Capability.MEMORY
    parameters = ("free_bytes", "when")
    may_end_nodes = True

    async def inject(self) -> None:
        for node in self.nodes:
            await self.cluster.limit_memory(node, self.spec.free_bytes)

    async def hold(self) -> Effect:
        await self.wait_out()
        hits = {node: await self.cluster.memory_refusals(node) for node in self.nodes}
        details = (f"{node} hit its limit {count} times, {self.cluster.state(node)}" for node, count in hits.items())
        return Effect(all(hits.values()), ", ".join(details))

    async def heal(self) -> None:
        for node in self.nodes:
            await self.cluster.unlimit_memory(node)
        await self.start_stopped()


class Glitches(Nemesis[WithWaitPoints]):
    """Single calls of a node are late or fail: to other nodes, to its disks and to the origin.

    Each place in the code is hit once in `period_s`, for up to `delay_ms`, so rare calls are hit as often as others.
    """

    name = "glitches"
    predicate = "has single calls that are late or fail"
    needs = Capability.SIMULATION
    parameters = ("delay_ms", "period_s")
    may_hit_all = True

    async def hold(self) -> Effect:
        spec = self.spec
        count = await self.cluster.glitching.run(self.nodes, spec.period_s, spec.delay_ms / 1000, self.end_s, self.seed)
        return Effect(count > 0, f"{count} glitches hit calls")


class Rivals(Nemesis[WithWaitPoints]):
    """A task that has just logged an event is held for `delay_ms`, while a client writes or deletes the event's path.

    Each kind of event of each target is hit about once in `period_s`. If `when` names a kind, only that one is hit.
    """

    name = "rivals"
    predicate = "is held at trace events while rivals write"
    needs = Capability.SIMULATION
    parameters = ("when", "delay_ms", "period_s")
    may_hit_all = True

    async def hold(self) -> Effect:
        kinds = await self.cluster.triggers.hold_tasks(self.nodes, self.spec, self.end_s, self.seed)
        return Effect(bool(kinds), f"{len(kinds)} tasks held, at {', '.join(sorted(set(kinds))) or 'no event'}")


NEMESES: Final = (Kill, Pause, Restart, MemoryLimit, Glitches, Rivals)
