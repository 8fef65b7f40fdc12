"""A membership script (`script.py`) in the simulator, whose effects are checked inside the nodes.

Changes go through the admin API. Their progress is observed from inside, because a request for the status tells a node
the latest epoch, and so would hide that it has not learned it by itself.

Time is exact here, so what a script waits for must happen while the load lasts. In the end, all nodes must also have
dropped what has moved. A change that is confirmed must be in the epoch that the response names. Each epoch must place
its slots as promised (`tracegen/amberio/cluster/sim/audits/membership.py`). There are more steps here:

    emptied n1              it must hold no slot by now
    only n1 n4              n4 must have the first slots of n1, and no other slot have moved
    weigh slots             each node's share of the slots must follow its weight
    refuse nonsense         requests that name no node, or no address, must be refused
    plan add n4             a dry run must change nothing; the change is then made, and must end as planned

And these, for runs in which no part is collected, evicted or lost:

    note parts              which parts all replicas of their slots have
    find parts              all replicas, whichever they are by now, must have those
    find shards             each shard that was noted with them must be where it was, unless its node has left
    audit ledger            what the durability ledger counts must be on the disks
    audit totals            its totals must be those of its entries; nothing may be written meanwhile
    repair                  a pass of the ledger that repairs must leave no object short
    find copies             all replicas must have a good copy of each object
"""

import asyncio
from collections.abc import Callable, Collection, Coroutine, Iterator
from itertools import islice
from pathlib import PurePath
from typing import Any, TypeVar

import msgspec

from impl.node.membership.changes import ChangePlan, MembershipChange
from impl.node.membership.moves import Moves
from impl.protocol.membership import Membership
from impl.storage.uses import Part
from tracegen.amberio.cluster.deployment.simulated import SimDeployment
from tracegen.amberio.cluster.procedures.script import AGAIN_S, MembershipScript, Request
from tracegen.amberio.cluster.sim.audits.membership import (
    audit_ledger,
    audit_repair,
    audit_totals,
    false_promises,
    missing_copies,
    moved_needlessly,
    slot_bytes,
    unfair_shares,
    wrong_refusals,
)
from tracegen.amberio.cluster.sim.node import SimNode

Result = TypeVar("Result")


class AuditedScript(MembershipScript):
    """A script of membership changes in the simulator, which also checks their effects inside the nodes.

    The module's docstring lists the steps that it adds to those of `MembershipScript`.
    """

    timeout_s = 60.0

    def __init__(self, deployment: SimDeployment, seed: int) -> None:
        super().__init__(deployment, seed)
        self._cluster = cluster = deployment.cluster
        self._nodes = [*map(cluster.sim_node, cluster.nodes)]
        self._latest = cluster.latest_membership
        self._noted: set[Part] = set()
        self._noted_shards: set[tuple[str, str]] = set()

    async def run_step(self, step: str) -> None:
        match step.split():
            case ["emptied", node]:
                if held := sum(node in group.nodes for group in self._latest().groups):
                    self.problems.append(f"{node} still holds {held} slots")
            case ["only", old, new]:
                self.problems += islice(moved_needlessly(self._cluster.first_membership, self._latest(), old, new), 1)
            case ["weigh", "slots"]:
                self.problems += unfair_shares(self._latest())
            case ["refuse", "nonsense"]:
                self.problems += await self._at_a_member(lambda moves: wrong_refusals(moves.changes))
            case ["plan", *change]:
                await self._follow_plan(" ".join(change))
            case ["repair"]:
                self.problems += await self._at_a_member(audit_repair)
            case ["note", "parts"]:
                self._noted, self._noted_shards = self._replicated_parts(), self._shards()
            case ["find", "shards"]:
                moved, staying = sorted(self._noted_shards - self._shards()), self._latest().serving
                self.problems += (f"{node} had to keep the shard {name}" for node, name in moved if node in staying)
            case ["find", "parts"]:
                lacking = sorted(self._noted - self._replicated_parts())
                self.problems += (f"the part {digest[:12]} has not moved with slot {slot}" for slot, digest in lacking)
            case ["audit", "ledger"]:
                self.problems += await self._audit_ledger()
            case ["audit", "totals"]:
                self.problems += await audit_totals(self._member(), self._nodes)
            case ["find", "copies"]:
                self.problems += await missing_copies(self._nodes, self._latest().groups)
            case _:
                await super().run_step(step)

    async def stop(self) -> list[str]:
        found = await super().stop()
        late, self.late = self.late, []  # a finding here, not an excuse
        return found or late

    async def change(self, request: Request) -> Any:
        asked = msgspec.convert(request, MembershipChange)
        if asked.factor and not asked.write_quorum:
            self._cluster.least_write_quorum = min(self._cluster.least_write_quorum, asked.factor // 2 + 1)
        plan = await super().change(request)
        known = (inside.running.node.membership() for node in self._nodes if (inside := node.inside()))
        if now := next((each for each in known if each.epoch == plan["epoch"]), None):
            self.problems += (f"epoch {now.epoch} was confirmed without {what}" for what in _lacking(now, asked))
        return plan

    async def present(self) -> Collection[str]:
        return self._latest().present

    async def unfinalized(self) -> list[str]:
        return list(self._unfinalized())

    async def unfinished(self) -> list[str]:
        return [*self._unfinalized(), *self._left_over()]

    def _member(self) -> SimNode:
        return self.rng.choice([node for node in self._nodes if node.name in self._latest().serving])

    async def _at_a_member(self, work: Callable[[Moves], Coroutine[Any, Any, Result]]) -> Result:
        """Run `work` in a random serving member, and return its result. Raise `HarnessError` if a fault ends it."""
        node = self._member()
        return await node.complete(work(node.expect_inside().running.moves))

    async def _follow_plan(self, change: str) -> None:
        before = self._latest()
        size_bytes = slot_bytes(self._nodes, before)
        plan = msgspec.convert(await self.operator.change_members(**self._parsed(change), dry_run=True), ChangePlan)
        if self._latest() != before:
            self.problems.append(f"a dry run of `{change}` has changed the membership")
        await self.run_step(change)
        await self.run_step("finalize")
        self.problems += false_promises(plan, before, self._latest(), size_bytes)

    async def _audit_ledger(self) -> list[str]:
        while not self._is_over:
            if (found := await audit_ledger(self.rng.choice(self._nodes), self._nodes, self.shape)) is not None:
                return found
            await asyncio.sleep(AGAIN_S)
        return ["the load ended before the ledger had made a pass"]

    def _replicated_parts(self) -> set[Part]:
        held, groups = {node.name: node.parts() for node in self._nodes}, self._latest().groups
        anywhere = (part for parts in held.values() for part in parts)
        return {part for part in anywhere if all(part in held[node] for node in groups[part[0]].nodes)}

    def _shards(self) -> set[tuple[str, str]]:
        return {(node.name, PurePath(file).name) for node in self._nodes for file, _ in node.disk.files("/shards/")}

    def _unfinalized(self) -> Iterator[str]:
        if not (latest := self._latest()).is_stable:
            yield f"epoch {latest.epoch} is not stable"
            for node in self._nodes:
                if inside := node.inside():
                    yield from (f"{node.name}: {text}" for text in inside.running.moves.progress.notes)

    def _left_over(self) -> Iterator[str]:
        latest = self._latest()
        for node in self._nodes:
            if (inside := node.inside()) is None:
                yield f"{node.name} has not started"
                continue
            if inside.running.node.membership() != latest:
                yield f"{node.name} is not in epoch {latest.epoch}"
            foreign = (row.path for row in inside.rows if node.name not in latest.groups[row.slot].nodes)
            yield from (f"{node.name} still has {path}, which has moved" for path in foreign)


def _lacking(membership: Membership, asked: MembershipChange) -> Iterator[str]:
    """Yield a description of each part of a requested change that the membership does not reflect.

    A node that was asked to leave may be in any state other than active.
    """
    if asked.factor not in (None, membership.factor):
        yield f"the factor {asked.factor}"
    for change in asked.nodes:
        member = membership.member(change.node)
        is_placed = member is not None and member.state == "active"
        if change.state is not None and is_placed != (change.state == "active"):
            yield f"{change.node} being {change.state}"
        if member is not None and change.weight not in (None, member.weight):
            yield f"the weight {change.weight:g} of {change.node}"
