"""The loss of the whole site, and its recovery (docs/operate/recovery.md)."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial

from tracegen.amberio.cluster.client.sender import ROOT_KEY, plain_headers, send_once
from tracegen.amberio.cluster.procedures.operator import HEALTH_S, POLL_S
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.model.patterns import PRESENT, Satisfying, Unordered
from tracegen.amberio.model.rules.recovery import is_at_origin, members_after, shows_only_at_origin
from tracegen.amberio.model.steps import ROOT, Step
from tracegen.amberio.sequences.actions.operator import ModelOperator
from tracegen.amberio.sequences.features import FENCE_LEASE_S


async def lose_site(
    operator: ModelOperator,
    nodes: int = 0,
    returns: bool = False,
    loses_log: bool = False,
    killed_after_s: float = 0,
    last_writes: Callable[[], Awaitable[None]] | None = None,
) -> None:
    """Wait until the origin has all writes, destroy all nodes' disks, and recover the cluster from the origin.

    Args:
        nodes: The number of nodes to recover onto, or 0 for the nodes with which the site began.
        returns: Whether the lost site comes back, and must then refuse writes. It returns on the same machines, after a
            first recovered site has been lost in turn.
        loses_log: Whether the log of the log tier is lost too.
        killed_after_s: The time after which a power cut interrupts the recovery, or 0 for no interruption.
        last_writes: A function that is called once all earlier writes are safe. The power fails as soon as it returns.
    """
    deployment, url = operator.deployment, await _await_safety(operator)
    if last_writes:
        await last_writes()
    await operator.cut_power()
    if returns:
        await deployment.back_up()
        former = deployment.sections[operator.state.nodes[0]].get("site", {"epoch": 0})
        await _recover(operator, url, 0, 0)
        await operator.cut_power()
        await deployment.restore()
        operator.configure({"site": former})
        await operator.start(*operator.state.nodes)
        await _check_fenced(operator)
        await operator.cut_power()
    if loses_log and "log_tier" in operator.state.features:
        await deployment.lose_log()
    await _recover(operator, url, nodes, killed_after_s)


async def lose_site_now(operator: ModelOperator) -> None:
    """Destroy all nodes' disks without waiting for pending shipments, and recover from the default origin."""
    await operator.cut_power()
    await _recover(operator, "", 0, 0)


async def _await_safety(operator: ModelOperator) -> str:
    """Wait until the cluster reports that its loss would lose nothing, unless its mode already guarantees that.

    Returns:
        The URL of the origin to recover from, or "" for the default origin.
    """
    state = operator.state
    if "volumes" in state.features:
        await operator.call("admin:SaveCheckpoint")
    is_safe = state.origin_mode == "write_through" and state.buckets and not state.nodes[1:]
    if is_safe and {"archive_faults", "log_tier", "lifecycle", "targets", "access_logs"}.isdisjoint(state.features):
        return ""
    nothing = Satisfying("none", lambda losses: all(each["kind"] == "no_origin" for each in losses or ()))
    found = await operator.poll("admin:GetExposure", {"losses": nothing, "url": PRESENT})
    await _check_dry_run(operator)
    return "" if "archive" in state.features else found["url"]


async def _check_dry_run(operator: ModelOperator) -> None:
    """Check that a dry run finds no problem, and says which buckets and volumes a recovery would restore."""
    state = operator.state
    empty = [name for name, each in state.all_buckets.items() if not (each.origin or is_at_origin(state, each))]
    buckets = {"buckets": len(state.all_buckets), "incomplete_buckets": Unordered(empty)}
    wanted = {"problems": [], "volumes": len(state.volumes)}
    await operator.poll("admin:VerifyRecovery", wanted if "log_tier" in state.features else wanted | buckets)


async def _recover(operator: ModelOperator, url: str, count: int, killed_after_s: float) -> None:
    """Empty all machines, and recover the site onto `count` nodes. If `count` is 0, the founding nodes are used."""
    deployment, nodes = operator.deployment, members_after(operator.state, count)
    await deployment.lose_site()
    if count:
        deployment.resize(count)
    operator = ModelOperator(deployment, operator.requests, replace(operator.state, nodes=nodes))
    await operator.recover_site(url)
    if killed_after_s:
        await asyncio.sleep(killed_after_s)
        await operator.cut_power()
        await operator.launch(*nodes)
    for name in list(operator.state.own_buckets)[-1:]:
        await until("the site opens", partial(_has_bucket, operator, name), POLL_S / 5)
    await operator.await_health(*nodes)


async def _has_bucket(operator: ModelOperator, name: str) -> bool:
    """Return whether a recovering site serves HeadBucket yet.

    Any status but 200 or 503 fails the check, because no response may come from partly recovered state.
    """
    key, node = plain_headers(ROOT_KEY), operator.state.nodes[-1]
    response = await send_once(operator.deployment.cluster, node, "HEAD", f"/{name}", None, key, HEALTH_S)
    if response is None or response.status == 503:
        return False
    expect(f"the first response for {name} after a recovery", response.status, 200)
    return True


async def _check_fenced(operator: ModelOperator) -> None:
    """Check that a lost site which has returned refuses writes to buckets with an origin.

    The next recovery shows that none of these writes has reached an origin.
    """
    state = operator.state
    for bucket in (each for each in state.own_buckets.values() if shows_only_at_origin(state, each)):
        put = Step(0, ROOT, "s3:PutObject", Bucket=bucket.name, Key=min(bucket.objects, default="a"), Body=b"fenced")
        found = await operator.requests.execute(put, state, state.nodes[0])
        expect(f"whether a fenced site refuses a write to {bucket.name}", bool(found.reply.error), True)
    await asyncio.sleep(FENCE_LEASE_S)
