"""Operators who change the membership of a simulated cluster beside its load and its faults.

They follow the scenario's `changes`, each request at a node chosen by chance:

    add n4 n5, remove n1    one change; also `dead n2`, `weight n1 3`, `factor 5`
    auto 0.5                nodes that are down for so many seconds are declared dead
    settle                  wait until all slots have moved; that must happen while the load lasts
    removed n2              wait until it is
    sleep 1.5
    random                  two operators at once, with any changes, until the load ends

In the end all nodes are added, so that the usual checks apply. The cluster must then settle, and drop what has moved.
"""

import asyncio
import random
from collections.abc import Iterator, Sequence
from contextlib import suppress
from typing import Final

from impl.errors import AmberioError
from impl.node.moving.changes import MembershipChange, NodeChange, PaceChange
from impl.protocol.membership import Membership
from tracegen.backend.sim.node import SimNode
from tracegen.errors import HarnessError
from tracegen.scenario import ClusterShape

AGAIN_S: Final = 0.1
PATIENCE_S: Final = 60.0
THINK_S_MAX: Final = 7.0


class MembershipDrill:
    """The operators of one run."""

    def __init__(self, nodes: Sequence[SimNode], shape: ClusterShape, seed: str) -> None:
        self._nodes = nodes
        self._shape = shape
        self._chance = random.Random(f"{seed}/members")
        self._step = ""
        self._is_over = False
        self._script: asyncio.Task[None]

    async def begin(self) -> None:
        """Start the script."""
        self._script = asyncio.create_task(self._follow())

    async def end(self) -> list[str]:
        """Stop it, once all faults are healed, and add all nodes. Returns one line for each finding."""
        self._is_over = True
        is_late = not self._script.done() and self._step != "random"
        late = [f"the load ended during `{self._step}`: {'; '.join(self._unsettled())}"] if is_late else []
        everybody = tuple(self._added(node.name) for node in self._nodes)
        try:
            async with asyncio.timeout(PATIENCE_S):
                await self._script
                await self._insist(PaceChange(is_paused=False, dead_after_s=0))
                await self._insist(MembershipChange(everybody, self._shape.factor, self._shape.min_write_replicas))
                while any(self._unsettled()) or any(self._left_over()):  # noqa: ASYNC110 # many things end this
                    await asyncio.sleep(5 * AGAIN_S)
        except TimeoutError:
            lines = [*self._unsettled(), *self._left_over()] or ["the membership cannot be changed"]
            return [f"after {PATIENCE_S:g} s of rest, {'; '.join(lines[:6])}"]
        return late

    async def _follow(self) -> None:
        for step in self._shape.changes.split(";"):
            self._step = step.strip()
            match step.split():
                case _ if self._is_over:
                    return
                case ["random"]:
                    await asyncio.gather(self._improvise(), self._improvise())
                case ["settle"]:
                    while any(self._unsettled()) and not self._is_over:  # noqa: ASYNC110 # many things end this
                        await asyncio.sleep(AGAIN_S)
                case ["sleep", seconds]:
                    await asyncio.sleep(float(seconds))
                case ["auto", seconds]:
                    await self._insist(PaceChange(dead_after_s=float(seconds)))
                case ["removed", node]:
                    while node in self._latest().present and not self._is_over:  # noqa: ASYNC110 # as above
                        await asyncio.sleep(AGAIN_S)
                case _:
                    await self._insist(self._parsed(step))

    async def _improvise(self) -> None:
        while not self._is_over:
            one, other = self._chance.sample(self._shape.node_ids, 2)
            swap, factor = f"add {one}, remove {other}", f"factor {self._chance.randint(2, 4)}"
            steps = (f"add {one}", f"add {one} {other}", swap, swap, f"dead {one}", f"weight {one} 9", factor)
            if await self._ask(self._parsed(self._chance.choice(steps))):
                await asyncio.sleep(self._chance.uniform(0, THINK_S_MAX / 2))
                await self._ask(PaceChange(bytes_per_s=self._chance.randint(10**6, 10**8)))  # an epoch within a move
                await asyncio.sleep(self._chance.uniform(0, THINK_S_MAX / 2))

    def _added(self, node: str) -> NodeChange:
        return NodeChange(node, "active", f"{node}:1", rack=self._shape.rack_of(node), weight=1.0)

    def _parsed(self, step: str) -> MembershipChange:
        nodes: list[NodeChange] = []
        factor = None
        for clause in step.split(","):
            match clause.split():
                case ["add", *names]:
                    nodes += map(self._added, names)
                case ["remove", *names]:
                    nodes += (NodeChange(name, "leaving") for name in names)
                case ["dead", name]:
                    nodes.append(NodeChange(name, "dead"))
                case ["weight", name, weight]:
                    nodes.append(NodeChange(name, weight=float(weight)))
                case ["factor", number]:
                    factor = int(number)
                case _:
                    raise HarnessError(f"cluster.changes: {clause.strip()!r} is no step; see {__name__}")
        return MembershipChange(tuple(nodes), factor)

    async def _insist(self, asked: MembershipChange | PaceChange) -> None:
        while not await self._ask(asked):
            pass

    async def _ask(self, asked: MembershipChange | PaceChange) -> bool:
        await asyncio.sleep(AGAIN_S)
        node = self._chance.choice(self._nodes)
        if (inside := node.inside()) is None or inside.running.node.not_ready():
            return False
        changes = inside.running.moves.changes
        with suppress(AmberioError):
            if isinstance(asked, PaceChange):
                return await node.run(changes.set_pace(asked)) is not None
            return await node.run(changes.change(asked)) is not None
        return False

    def _latest(self) -> Membership:
        known = (inside.running.node.membership() for node in self._nodes if (inside := node.inside()))
        return max(known, key=lambda membership: membership.epoch)

    def _unsettled(self) -> Iterator[str]:
        if not (latest := self._latest()).is_settled:
            yield f"epoch {latest.epoch} is not settled"
            for node in self._nodes:
                if inside := node.inside():
                    progress = inside.running.moves.progress
                    yield from (f"{node.name}: {text}" for text in (progress.trouble, progress.waits_for) if text)

    def _left_over(self) -> Iterator[str]:
        latest = self._latest()
        for node in self._nodes:
            if (inside := node.inside()) is None:
                continue
            if inside.running.node.membership() != latest:
                yield f"{node.name} is not in epoch {latest.epoch}"
            foreign = (row.path for row in inside.rows if node.name not in latest.groups[row.slot].nodes)
            yield from (f"{node.name} still has {path}, which has moved" for path in foreign)
