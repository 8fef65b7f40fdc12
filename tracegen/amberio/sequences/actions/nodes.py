"""Actions on the machines of a cluster (docs/operate/deploy.md, recovery.md, nodes-and-disks.md)."""

import asyncio
from contextlib import suppress
from typing import Final

from tracegen.amberio.cluster.node_config import Sections
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.model.patterns import Including, Satisfying
from tracegen.amberio.model.rules.versions import is_locked
from tracegen.amberio.model.steps import DAY_S, ROOT, Document, Step
from tracegen.amberio.scenarios import codes
from tracegen.amberio.sequences.actions import claims
from tracegen.amberio.sequences.actions.operator import ModelOperator
from tracegen.amberio.sequences.features import JOBS_EVERY_S
from tracegen.amberio.sequences.requests import NotLearned
from tracegen.core.errors import HarnessError

CLOCKS_EXCHANGED_S: Final = 1.5
MISTAKES: Final = (-1, "${UNSET}")
REFUSED_S: Final = 3.0
"""The time to wait before concluding that a starting node refuses to serve. A normal start is faster."""


async def pass_days(operator: ModelOperator, days: int) -> None:
    """Set all clocks ahead by `days`, and wait for the nodes to exchange their times and run background jobs.

    The wait gives a faulty job the opportunity to do work that is not due.
    """
    operator.deployment.pass_days(days)
    await asyncio.sleep(JOBS_EVERY_S + (CLOCKS_EXCHANGED_S if operator.state.nodes[1:] else 0))


async def skew_clocks(operator: ModelOperator, node: str, days: int) -> None:
    """Set some clocks ahead by `days` for a while, and check that locked versions still cannot be deleted.

    Half of the nodes, rounded down and beginning with `node`, get the wrong time. They are not a majority, so no lock
    may end and nothing may expire.
    """
    state = operator.state
    wrong = sorted(state.nodes, key=node.__ne__)[: len(state.nodes) // 2]
    for each in wrong:
        operator.deployment.set_clock(each, days * DAY_S)
    await asyncio.sleep(CLOCKS_EXCHANGED_S + JOBS_EVERY_S)
    for bucket in state.buckets.values():
        for key, own in bucket.objects.items():
            for version in (each for each in own if is_locked(each, state.day)):
                step = Step(0, ROOT, "s3:DeleteObject", Bucket=bucket.name, Key=key, VersionId=version.id)
                with suppress(NotLearned):
                    reply = (await operator.requests.execute(step, state, node)).reply
                    expect("the error of deleting a locked version", reply.error, "403 AccessDenied")
    for each in wrong:
        operator.deployment.set_clock(each)
    await asyncio.sleep(CLOCKS_EXCHANGED_S)


async def restart_all(operator: ModelOperator) -> None:
    await operator.restart(*operator.state.nodes)


async def cut_power(operator: ModelOperator) -> None:
    await operator.cut_power(*operator.members)
    await operator.start(*operator.members)


async def change_setting(operator: ModelOperator, key: str, value: object) -> None:
    """Change the setting `key` ("section.name") by a rolling restart, as `amberio cluster restart` does.

    Before that, check that a reload refuses mistyped values for the setting.
    """
    for mistake in MISTAKES:
        operator.deployment.configure(first := operator.state.nodes[0], _sections(key, mistake))
        refused = (await operator.call("admin:ReloadNode", node=first))["refused"]
        expect(f"whether the reload of {mistake!r} names {key} in {refused}", key in str(refused), True)
    operator.configure(_sections(key, value))
    await operator.restart_in_turn(*operator.members)


async def await_collection(operator: ModelOperator) -> None:
    """Wait until the collectors have seen the current garbage, and have made another pass after its grace period."""
    shape = operator.deployment.shape
    await asyncio.sleep(max(shape.parts_grace_s, shape.tombstone_grace_s) + 2 * shape.parts_every_s)


async def change_agreed_setting(operator: ModelOperator, key: str, value: object) -> None:
    """Change a setting ("section.name") on which all nodes must agree, by restarting all nodes together.

    On several nodes, first check that a node which restarts alone with the new value refuses to serve.
    """
    cluster, nodes, first = operator.deployment.cluster, operator.state.nodes, operator.state.nodes[0]
    operator.configure(_sections(key, value))
    await operator.poll("admin:ReloadNode", {"restart_needed": [key]}, node=first)
    if nodes[1:]:
        await operator.stop(first)
        starting = asyncio.ensure_future(cluster.start_node(first))
        await asyncio.sleep(REFUSED_S)
        expect(f"whether {first} serves with its own {key}", await operator.is_healthy(first), False)
        await cluster.kill(first)
        with suppress(HarnessError):
            await starting
    await operator.stop(*operator.deployment.running())
    await operator.start(*nodes)


async def drain(operator: ModelOperator, node: str) -> None:
    """Drain a node, check that the cluster reports this, and return the node to service."""
    await operator.call("admin:DrainNode", node=node, draining=True)
    await claims.check_status(operator, draining=node)
    events = await operator.call("admin:WatchCluster", at=node)
    expect("the events of a stream that must not hold up a drain", events.count(b"data: "), 1)
    await operator.call("admin:DrainNode", node=node, draining=False)


async def restore(operator: ModelOperator) -> None:
    """Restore the nodes' disks from the earlier backup, wait for the cluster, and invalidate its shared buckets."""
    assert operator.state.disk_backup
    await operator.restore(*(members := operator.state.disk_backup.state.nodes))
    await operator.await_health(*members)
    for bucket in operator.state.disk_backup.state.buckets.values():
        if bucket.origin:
            await operator.call("admin:InvalidateCache", bucket=bucket.name)


async def replace_disk(operator: ModelOperator, node: str) -> None:
    await operator.heal()
    await operator.deployment.cluster.kill(node)
    await operator.deployment.lose_disk(node)
    await operator.start(node)
    await operator.heal()


async def heal(operator: ModelOperator, node: str, corrupts_rows: bool = False) -> None:
    """Stop and restart a node, corrupt its bodies, and check that the cluster reports and repairs the damage.

    The reports are checked both while the node is down and afterwards. If `corrupts_rows` is true, rows of the node's
    database are corrupted as well.
    """
    await operator.heal()
    await operator.stop(node)
    await claims.check_status(operator)
    if operator.state.factor >= 3:
        await claims.check_durability(operator)
    if corrupts_rows:
        await operator.deployment.cluster.corrupt_table_rows(node, str(operator.requests.setup.seed), "registers")
    await operator.start(node)
    if corrupts_rows and operator.state.factor < 3:  # lists need this node, and fail until it has recovered the rows
        await operator.count_until({"kinds": Including({"keys": Including({"unchecked": 0})})})
    await claims.check_durability(operator)
    operator.deployment.corrupt_bodies(node)  # only now, as a node scrubs its disks when it starts
    await claims.check_durability(operator)
    await operator.heal()
    expect("the objects that lack a copy after healing", operator.short_of_copies() or (), ())


async def change_members(
    operator: ModelOperator, node: str = "", new: str = "", is_dead: bool = False, factor: int | None = None
) -> None:
    """Change the cluster's membership, and wait until all members report that it is stable.

    Args:
        node: The node to remove, or "".
        new: The node to add, or "". It replaces `node` if both are given.
        is_dead: Whether `node` is killed before the change, instead of being stopped after it.
        factor: The new number of replicas, or None to keep the current number.
    """
    deployment = operator.deployment
    changes: list[Document] = [{"node": node, "state": "dead" if is_dead else "leaving"}] if node else []
    if new:  # the address is never dialled, as all configurations have all nodes
        changes.append({"node": new, "state": "active", "address": f"{new}:1", "replaces": node or None})
    if is_dead:
        await operator.heal()
        await deployment.cluster.kill(node)
    if new in operator.deployment.running():  # with the configuration of long ago
        await operator.stop(new)
    plan = await operator.change_members(nodes=changes, factor=factor)
    if new:
        await operator.launch(new)
    for member in sorted({*operator.state.nodes, new} - {node, ""}):
        await operator.call("admin:GetCluster", at=member)
        await operator.poll(
            "admin:GetMembership",
            {"epoch": Satisfying("the new epoch", plan["epoch"].__le__), "is_stable": True},
            member,
        )
    if node in operator.deployment.running():
        await operator.stop(node)


async def recode(operator: ModelOperator, bucket: str, code: str) -> None:
    """Set the erasure code of one bucket by a rolling restart, and return all other buckets to the default."""
    await change_setting(operator, "bodies.rules", [{"prefix": f"{bucket}/", **codes.node_config(code)}])


def _sections(key: str, value: object) -> Sections:
    section, name = key.split(".")
    return {section: {name: value}}
