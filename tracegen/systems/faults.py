"""The faults that any system can suffer: each is a nemesis of `tracegen/faults` with a target and a shape.

To break a system under a load of your own:

    system = load("garage.toml")
    kinds = chosen_faults(system)
    async with running(system, RunPaths(directory), kinds) as cluster:
        addresses = [system.cluster[node].address for node in cluster.nodes]
        async with Injector(cluster, kinds, seed=1).in_background() as injected:
            await my_load(addresses)
"""

import asyncio
import itertools
import random
import time
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import Final, NamedTuple, cast

import msgspec

from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError
from tracegen.core.fault_spec import FaultSpec
from tracegen.core.nemesis import FaultContext, Seen
from tracegen.core.redaction import redacted
from tracegen.core.schedule import links, targets
from tracegen.core.system import System
from tracegen.faults.inject import NEMESES, execute
from tracegen.faults.restart import Restart
from tracegen.systems.calling import call
from tracegen.systems.cluster import SystemCluster
from tracegen.systems.control import Control

FAULT_S: Final = 2.0
ATTEMPTS: Final = 4
"""How often a kind of fault is tried before the run gives up on seeing its effect."""
SKEW_MS: Final = 120_000.0
POLL_S: Final = 0.05


class Kind(NamedTuple):
    """A built-in fault; see `fault_spec.FaultSpec`. `nodes_min` is the size of the smallest cluster that it can hit."""

    nemesis: str
    nodes_min: int = 1
    target: str = "random"
    shape: str = "split"


KINDS: Final = {
    "kill": Kind("kill"),
    "kill_all": Kind("kill", target="all"),
    "restart": Kind("restart"),
    "pause": Kind("pause"),
    "partition": Kind("partition", 2),
    "partition_halves": Kind("partition", 2, "minority"),
    "partition_bridge": Kind("partition", 3, shape="bridge"),
    "partition_ring": Kind("partition", 4, "all", "ring"),
    "partition_all": Kind("partition", 2, "all"),
    "one_way": Kind("one_way", 2),
    "flap": Kind("flap", 2),
    "delay": Kind("delay", 2),
    "drop": Kind("drop", 2),
    "disk_lost": Kind("disk_lost"),
    "disk_full": Kind("disk_full"),
    "slow_disk": Kind("slow_disk"),
    "power_cut": Kind("power_cut", target="all"),
    "clock_jump": Kind("clock_jump"),
    "clock_skew": Kind("clock_skew"),
}


class Injected(msgspec.Struct, frozen=True):
    """One fault, from its start until it was repaired, in seconds since `Injector.origin_s`."""

    kind: str
    nodes: tuple[str, ...]
    start_s: float
    end_s: float
    took_effect: bool
    evidence: str


def chosen_faults(system: System, asked: Sequence[str] | None = None) -> tuple[str, ...]:
    """The faults asked for, or else those that the system declares. Raises HarnessError if one is not possible."""
    own = system.own_faults()
    if asked is None:
        asked = [kind for kind in system.faults if kind in own or not system.running_at]
    for kind in (kind for kind in asked if kind not in own):
        if kind not in KINDS:
            raise HarnessError(f"there is no fault {kind!r}; use some of {', '.join({**KINDS, **own})}")
        if system.running_at:
            raise HarnessError(f"{kind} needs nodes that the harness starts; give {system.name} a fault of its own")
        count = len(system.nodes) + (len(system.helpers) if KINDS[kind].shape == "split" else 0)
        if count < KINDS[kind].nodes_min:
            raise HarnessError(f"{kind} needs {KINDS[kind].nodes_min} nodes, and {system.name} has {count}")
    return tuple(dict.fromkeys(asked))


@dataclass
class Injector:
    """Injects faults one at a time, each for about `fault_s`, with half of that between them."""

    cluster: SystemCluster
    kinds: Sequence[str]
    seed: int
    fault_s: float = FAULT_S
    writes: Callable[[], int] = field(default_factory=lambda: itertools.count().__next__)
    """Counts the acknowledged writes. If given, a fault waits until the system has recovered from the one before."""
    origin_s: float = field(default_factory=time.monotonic)
    notify: Callable[[str], None] = lambda _: None
    injected: list[Injected] = field(default_factory=list)

    @property
    def ineffective(self) -> list[str]:
        """The kinds that have not taken effect so far."""
        effective = {fault.kind for fault in self.injected if fault.took_effect}
        return [kind for kind in self.kinds if kind not in effective]

    async def run(self, is_over: Callable[[], bool]) -> None:
        """Inject the kinds in turn until `is_over`, and then those that have not taken effect yet.

        Raises HarnessError if the system does not recover from a fault.
        """
        await self._until_serving()
        for kind in itertools.chain(self._in_turn(is_over), self._missing()):
            await self.inject(kind)
            await self._until_serving()

    @asynccontextmanager
    async def in_background(self) -> AsyncIterator[list[Injected]]:
        """Inject the kinds in turn during the block. Leaving it waits for the repair of the current fault."""

        async def inject_all() -> None:
            for kind in self._in_turn(over.is_set):
                await asyncio.sleep(self.fault_s / 2)
                if not over.is_set():
                    await self.inject(kind)

        over = asyncio.Event()
        task = asyncio.create_task(inject_all())
        try:
            yield self.injected
        finally:
            over.set()
            await task

    async def inject(self, kind: str) -> Injected:
        """Inject one fault, and repair it. Raises HarnessError if a node does not come back."""
        self.notify(f"fault {len(self.injected) + 1}: {kind}")
        draw = random.Random(f"{self.seed}/fault/{len(self.injected)}")
        own = self.cluster.system.own_faults().get(kind)
        await self.cluster.repair()
        start_s = time.monotonic() - self.origin_s
        nodes, seen, problem = await (self._own(own, draw) if own else self._built_in(kind, draw))
        evidence = redacted(seen.text, self.cluster.system.options)
        self.injected.append(Injected(kind, nodes, start_s, time.monotonic() - self.origin_s, seen.bit, evidence))
        if problem is not None:
            raise HarnessError(f"after {kind}, {problem}")
        await self.cluster.repair()
        return self.injected[-1]

    def _in_turn(self, is_over: Callable[[], bool]) -> Iterator[str]:
        return itertools.takewhile(lambda _: not is_over(), itertools.cycle(self.kinds))

    def _missing(self) -> Iterator[str]:
        for kind in self.kinds:
            while kind in self.ineffective and self._count(kind) < ATTEMPTS:
                yield kind

    def _count(self, kind: str) -> int:
        return sum(fault.kind == kind for fault in self.injected)

    async def _until_serving(self) -> None:
        before, ready_s = self.writes(), self.cluster.system.ready_s
        end_s = time.monotonic() + ready_s
        while self.writes() == before:
            if time.monotonic() > end_s:
                since = self.injected[-1].kind if self.injected else "the start"
                raise HarnessError(f"no write was acknowledged within {ready_s:g} s after {since}")
            await asyncio.sleep(POLL_S)
            await self.cluster.repair()
        await asyncio.sleep(self.fault_s / 2)

    async def _own(
        self, fault: Callable[[Control], str], draw: random.Random
    ) -> tuple[tuple[str, ...], Seen, str | None]:
        control = Control(self.cluster, draw, self.fault_s, self.writes)
        injection = asyncio.create_task(call(fault, control))
        try:
            evidence = await asyncio.shield(injection)
            seen = Seen(bool(evidence), str(evidence or "it returned no evidence"))
        except HarnessError as error:
            seen = Seen(False, str(error))
        except asyncio.CancelledError:
            # Only the fault can undo what it has done to a system that runs elsewhere.
            self.notify("waiting for the fault's repair; interrupt again to skip it")
            control.is_interrupted = True
            with suppress(HarnessError):
                await injection
            raise
        return tuple(sorted(control.hit)), seen, None

    async def _built_in(self, name: str, draw: random.Random) -> tuple[tuple[str, ...], Seen, str | None]:
        cluster, kind = self.cluster, KINDS[name]
        spec = _spec(kind, draw, self.fault_s)
        hit = targets(spec, cluster.nodes, draw, 0)
        if (kind.target, kind.shape) == ("random", "split") and self._count(name) % 2 == 0:
            with suppress(HarnessError):  # there may be an election
                leader = await call(cluster.system.leader)
                hit = (leader,) if leader is not None and leader in cluster.nodes else hit
        broken = links(spec, hit, cluster.members if kind.shape == "split" else cluster.nodes)
        end_s = asyncio.get_running_loop().time() + spec.for_s
        # The nemeses of KINDS use only those methods of a Cluster that make sense for any system.
        context = FaultContext(cast(Cluster, cluster), spec, hit, broken, end_s, str(draw.random()))
        stopped = (0, -cluster.system.stop_signal, 128 + cluster.system.stop_signal)
        seen, problem = await execute(Restart(stopped) if name == "restart" else NEMESES[kind.nemesis](), context)
        if broken and not cluster.network.connections(broken):
            seen = Seen(False, "no node has used these links; nodes must connect to each other's advertised addresses")
        return hit, seen, problem


def _spec(kind: Kind, draw: random.Random, fault_s: float) -> FaultSpec:
    return FaultSpec(
        nemesis=kind.nemesis,
        target=kind.target,
        shape=kind.shape,
        at_s=0.0,
        for_s=fault_s * draw.uniform(0.75, 1.25),
        period_s=fault_s / 5,
        how="stall" if kind.nemesis == "one_way" else draw.choice(("reset", "stall")),
        direction=draw.choice(("out", "in")),
        skew_ms=draw.choice((SKEW_MS, -SKEW_MS)),
        free_bytes=0,
    )
