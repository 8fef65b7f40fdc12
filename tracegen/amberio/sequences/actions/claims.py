"""Checks that a cluster's reports on its health and its copies are true.

No fault may be in progress during a check. A failed check raises `BrokenPromise`.
"""

import asyncio

from tracegen.amberio.cluster.deployment.real import ProcessDeployment
from tracegen.amberio.cluster.scripting import expect
from tracegen.amberio.model.patterns import ANY, Including, OneOf, Unordered
from tracegen.amberio.model.rules.recovery import is_at_origin
from tracegen.amberio.model.state import INLINE_BYTES_MAX
from tracegen.amberio.sequences.actions.operator import ModelOperator


async def check_all(operator: ModelOperator) -> None:
    """Check the cluster's reports on its status, erasure codes and durability.

    A single node has few copies to miscount, so it is checked only in runs with the feature `administration`.
    """
    if operator.state.nodes[1:] or "administration" in operator.state.features:
        for check in (check_status, check_codes, check_durability):
            await check(operator)


async def check_status(operator: ModelOperator, draining: str = "") -> None:
    """Check that `amberio cluster status` and the nodes' health checks agree with which nodes are running.

    At most one node may be down or draining. `draining` is the id of the draining node, if there is one.
    """
    state, shape = operator.state, operator.requests.setup.shape
    down = set(state.nodes).difference(operator.deployment.running())
    statuses = {node: "unreachable" if node in down else ANY if down else "healthy" for node in state.nodes}
    statuses |= {draining: "draining"} if draining else {}
    nodes = Unordered([Including({"node": node, "status": status}) for node, status in statuses.items()])
    problems: object = ANY if down or draining else []
    found = await operator.poll("admin:GetCluster", {"problems": problems, "nodes": nodes, "replicas": state.factor})
    hit = sum(each["slots"] for each in found["nodes"] if each["node"] in down)
    lost = hit if state.factor < 3 else 0
    expect("the slots", found["slots"], {"complete": shape.slots - hit, "degraded": hit - lost, "unavailable": lost})
    expect("the health", found["health"], "unavailable" if lost else "degraded" if down or draining else "healthy")
    expect("the replicas of all slots", sum(each["slots"] for each in found["nodes"]), shape.slots * state.factor)
    expect("whether a node can be spared", found["can_spare_a_node"], state.factor >= 3)
    for node in () if lost else state.nodes:
        expect(f"the health check of {node}", await operator.is_healthy(node), node not in (*down, draining))


async def check_codes(operator: ModelOperator) -> None:
    """Check that the bodies in a bucket whose erasure code has changed are converted to the new code.

    An evicted body has nothing on the nodes to convert. Its copy at the origin must be verified instead.
    """
    state = operator.state
    evicted = Including({"shards": None, "origin": Including({"state": "verified", "is_needed": True})})
    for name, code in state.codes.items():
        if (bucket := state.buckets.get(name)) is None:
            continue
        shards = None if code in ("none", f"replication {state.factor}") else Including({"code": code})
        converted = OneOf((None, Including({"shards": shards})))  # a logged bucket has no copies
        copies = OneOf((converted, evicted)) if is_at_origin(state, bucket) else converted
        for key, versions in bucket.objects.items():
            if any(len(each.body) > INLINE_BYTES_MAX and not (each.parts or each.is_imported) for each in versions):
                await operator.poll("admin:GetObjectDurability", {"copies": copies}, path=f"{name}/{key}")


async def check_durability(operator: ModelOperator) -> None:
    """Check that `amberio durability` reports no lost objects, and names the objects that really lack copies.

    Repairs continue meanwhile, so the report must lie between the true states of the disks before and after it.
    """
    if (nodes := operator.state.nodes)[1:] and set(nodes) <= set(operator.deployment.running()):
        # copies count only once the counting node has connected to theirs, which may just have started
        await operator.poll("node:GetReadiness", {"status": "healthy"}, nodes[0])
    before = operator.short_of_copies()
    count = await operator.count_until({"trouble": ""})
    expect("the objects that are lost", count["lost"] and count["examples"], 0)
    expect("the keys that do not open", count["kinds"]["keys"]["notes"], [])
    if before is None or not (before or count["short"]):
        return
    after = operator.short_of_copies() or set()
    named = {each["path"] for each in count["examples"]}
    if count["short"] == len(named):
        expect("the objects whose missing copies are not reported", (before & after) - named, set())
    if {"archive", "exclusive_origins"}.isdisjoint(operator.state.features):
        paths = {f"{name}/{key}" for name, bucket in operator.state.buckets.items() for key in bucket.objects}
        expect("the whole objects that are said to lack copies", (named & paths) - before - after, set())


async def check_examination(operator: ModelOperator) -> None:
    """Check that `amberio doctor` finds no error in a healthy cluster, either beside a node or inside it.

    The check needs real processes and the feature `administration`. It is skipped if the run sets clocks, which the
    nodes would rightly report.
    """
    if not isinstance(operator.deployment, ProcessDeployment) or operator.requests.setup.sets_clocks:
        return
    for node in operator.state.nodes if "administration" in operator.state.features else ():
        await operator.deployment.examine_machine(node)
        found = await operator.call("admin:ExamineNode", node=node)
        while found["is_running"]:  # each check has a timeout
            await asyncio.sleep(1)
            found = await operator.call("admin:GetExamination", node=node)
        expect(f"the errors that {node} finds", [each for each in found["findings"] if each["severity"] == "error"], [])


async def check_verification(operator: ModelOperator) -> None:
    """Have the cluster verify its own traces with TLC, and check that it accepts them.

    The check needs TLC, and either the feature `administration` or continuous verification. It is skipped if the run
    sets clocks. It is also skipped if the run changes membership, because the cluster lacks the traces of removed
    nodes.
    """
    features, node = operator.state.features, operator.state.nodes[0]
    if operator.requests.setup.sets_clocks:  # under libfaketime, time.sleep fails with EINVAL
        return
    if not operator.deployment.runs_tlc() or "membership" in features:
        return
    if "administration" in features or (await operator.call("admin:GetVerification", node=node))["is_continuous"]:
        found = await operator.call("admin:StartVerification", node=node, minutes=1)
        while found["stage"]:  # the checker has a timeout
            await asyncio.sleep(1)
            found = await operator.call("admin:GetVerification", node=node)
        expect("its own verdict", [found["verdict"][name] for name in ("status", "reasons")], ["accepted", []])
        await operator.call("admin:GetVerificationReport", node=node)
