"""Holds what operators are told before a change of membership against what then happens.

Nothing else may change the membership meanwhile, and no fault may strike.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

from impl.errors import InvalidArgument, MembershipConflict
from impl.node.membership.changes import Changes, MembershipChange, NodeChange, Plan
from impl.protocol.membership import Membership
from tracegen.systems.amberio.sim.node import SimNode

NONSENSE: Final = {
    "an unknown node that leaves": NodeChange("n99", "leaving", "n99:1"),
    "a new node without an address": NodeChange("n99", "active"),
    "a bad name": NodeChange("n 99", "active", "n99:1"),
    "an address without a port": NodeChange("n99", "active", "n99"),
    "an address for nodes that cannot be dialled": NodeChange("n99", "active", "n99:1", "0.0.0.0:1"),
    "a bad host name": NodeChange("n99", "active", "n/99:1"),
    "the address of another node": NodeChange("n99", "active", "n1:1"),
    "a bad rack": NodeChange("n1", rack="a\nb"),
    "the replacement of an unknown node": NodeChange("n99", "active", "n99:1", replaces="n98"),
    "a member in place of another": NodeChange("n1", "active", replaces="n2"),
}
SENSIBLE: Final = NodeChange("n99", "active", "10.0.0.99:1", "n99.example:2", "a rack")


async def wrong_refusals(changes: Changes) -> list[str]:
    """One line for each request that is refused though it makes sense, or the other way round. All are dry runs."""
    lines = []
    for what, change in (*NONSENSE.items(), ("a new node", SENSIBLE)):
        try:
            await changes.change(MembershipChange((change,), dry_run=True))
        except (InvalidArgument, MembershipConflict) as error:
            lines += [f"{what} is refused: {error}"] if change is SENSIBLE else []
        else:
            lines += [] if change is SENSIBLE else [f"{what} is not refused"]
    return lines


def slot_bytes(nodes: Sequence[SimNode], membership: Membership) -> float:
    """The mean size of the parts of a slot, on one of its replicas."""
    held = ((node.name, slot, content) for node in nodes for (slot, _), content in node.parts().items())
    size_bytes = sum(len(content) for node, slot, content in held if node in membership.groups[slot].nodes)
    return size_bytes / sum(len(group.nodes) for group in membership.groups)


def false_promises(plan: Plan, before: Membership, after: Membership, least_slot_bytes: float) -> Iterator[str]:
    """`after` is the membership once the planned change has settled."""
    pairs = [(set(old.nodes), set(new.nodes)) for old, new in zip(before.groups, after.groups, strict=True)]
    gains = Counter(node for old, new in pairs for node in new - old)
    losses = Counter(node for old, new in pairs for node in old - new)
    if (plan.gains, plan.losses) != (gains, losses):
        yield f"the plan was {plan}, and nodes have gained {dict(gains)} and lost {dict(losses)}"
    least_s = max(gains.values(), default=0) * plan.size_bytes / max(1, gains.total()) / after.pace.bytes_per_s
    if plan.size_bytes < int(gains.total() * least_slot_bytes) or abs(plan.at_least_s - least_s) > 0.1:
        yield f"the plan was {plan}, for slots of {least_slot_bytes:.0f} bytes at {after.pace.bytes_per_s} a second"
