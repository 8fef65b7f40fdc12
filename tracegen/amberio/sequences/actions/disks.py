"""Actions on the disks of a node that goes on serving (docs/operate/nodes-and-disks.md#add-or-drain-a-disk)."""

import asyncio
from typing import Final

from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.model.patterns import Satisfying
from tracegen.amberio.sequences.actions.operator import ModelOperator

WITHOUT_DISK_S: Final = 1.0


async def exchange_disk(operator: ModelOperator, node: str, position: int, weight: float) -> None:
    """Drain the disk at index `position` of a running node, and add an empty disk with `weight` at its path."""
    old = (await operator.await_rebalancing(node))[position]
    await operator.drain_disk(node, old["disk"])
    left = await operator.await_rebalancing(node)
    expect("whether the drained disk is still in use", old["path"] in [each["path"] for each in left], False)
    operator.deployment.plug_in_empty_disk(node, old["path"])
    added = await operator.add_disk(node, old["path"], weight)
    new = (await operator.await_rebalancing(node))[-1]
    expect("the new disk", (new["disk"], new["path"], new["weight"]), (added, old["path"], weight))


async def replace_failed_disk(operator: ModelOperator, node: str, position: int) -> None:
    """Unplug the node's disk at index `position`, let the node serve without it, then replace the disk and heal."""
    await operator.heal()
    old = (await operator.await_rebalancing(node))[position]
    operator.deployment.unplug_disk(node, old["path"])
    has_failed = Satisfying("failed", lambda disks: disks[position]["status"] == "failed")
    await operator.poll("admin:GetNode", {"disks": has_failed}, node=node)
    await asyncio.sleep(WITHOUT_DISK_S)
    await operator.replace_disk(node, old["disk"], old["path"])
    await operator.await_rebalancing(node)
    await operator.heal()
