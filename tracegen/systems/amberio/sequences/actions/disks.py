"""Actions on the disks of a node that goes on serving (docs/operate/disks.md)."""

import asyncio
from typing import Any, Final

from tracegen.systems.amberio.model.patterns import Satisfying
from tracegen.systems.amberio.scripting import expect
from tracegen.systems.amberio.sequences.actions.nodes import heal_all
from tracegen.systems.amberio.sequences.actions.operator import Operator

WITHOUT_DISK_S: Final = 1.0


async def exchange_disk(operator: Operator, node: str, position: int, weight: float) -> None:
    """Drain a disk, and add an empty one at its path."""
    old = await _disk_at(operator, node, position)
    await operator.call("admin:DrainDisk", node=node, disk=str(old["disk"]))
    left = await _await_rebalancing(operator, node)
    expect("whether the drained disk is still in use", old["path"] in [each["path"] for each in left], False)
    operator.deployment.plug_in_empty_disk(node, old["path"])
    added = await operator.call("admin:AddDisk", node=node, path=old["path"], weight=weight)
    new = (await _await_rebalancing(operator, node))[-1]
    expect("the new disk", (new["disk"], new["path"], new["weight"]), (added["disk"], old["path"], weight))


async def replace_failed_disk(operator: Operator, node: str, position: int) -> None:
    """A disk fails, the node serves without it for a while, and an empty one takes its place."""
    await heal_all(operator)
    old = await _disk_at(operator, node, position)
    operator.deployment.unplug_disk(node, old["path"])
    has_failed = Satisfying("failed", lambda disks: disks[position]["status"] == "failed")
    await operator.poll("admin:GetNode", {"disks": has_failed}, node=node)
    await asyncio.sleep(WITHOUT_DISK_S)
    operator.deployment.plug_in_empty_disk(node, old["path"])
    await operator.call("admin:ReplaceDisk", node=node, disk=str(old["disk"]))
    await _await_rebalancing(operator, node)
    await heal_all(operator)


async def _disk_at(operator: Operator, node: str, position: int) -> Any:
    return (await _await_rebalancing(operator, node))[position]


async def _await_rebalancing(operator: Operator, node: str) -> Any:
    """The node's disks, once all are healthy, and nothing is left to move or to recover."""
    are_healthy = Satisfying("healthy", lambda disks: {each["status"] for each in disks} == {"healthy"})
    fields = {"rebalancing": None, "slots_behind": 0, "disks": are_healthy}
    return (await operator.poll("admin:GetNode", fields, node=node))["disks"]
