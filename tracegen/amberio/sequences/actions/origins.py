"""Attaching, moving, flushing, pinning and detaching exclusive origins (docs/operate/origins.md)."""

import asyncio
from collections.abc import Sequence
from typing import Any

from tracegen.amberio.cluster.procedures.operator import eventually
from tracegen.amberio.cluster.scripting import BrokenPromise, expect
from tracegen.amberio.model.patterns import OneOf
from tracegen.amberio.model.rules.origins import ORIGIN_KEY, SMALL_CACHES, TOO_LARGE
from tracegen.amberio.model.steps import Document
from tracegen.amberio.sequences.actions import nodes
from tracegen.amberio.sequences.actions.operator import ModelOperator
from tracegen.amberio.sequences.actions.recovery import EVICTED_S


async def attach(
    operator: ModelOperator, bucket: str, url: str, mode: str, existing: Sequence[Document] = (), **settings: object
) -> None:
    """Attach a bucket to an exclusive origin at `url`, without waiting for the transfer of its objects.

    `existing` has the PutObject parameters of objects to put at the origin beforehand. `settings` are further
    fields of AttachOrigin, such as `rules`.
    """
    for put in existing:
        await operator.call("cloud:PutObject", Bucket=url, **put)
    await operator.attach(bucket, url, mode=mode, **settings, **ORIGIN_KEY)


async def change(operator: ModelOperator, bucket: str, **settings: object) -> None:
    """Change the settings of a bucket's exclusive origin, or begin to move the bucket to a new `url`."""
    await operator.change_origin(bucket, **settings, **ORIGIN_KEY)


async def flush(operator: ModelOperator, bucket: str, finalizes: bool = False, then: str = "") -> None:
    """Flush a bucket to its exclusive origin, and check which keys are reported as failed or quarantined.

    Only a key that another writer has changed at the origin may be reported. That key must be listed as quarantined
    once a request has run into the conflict.

    Args:
        finalizes: Whether to wait afterwards until the shipments are finalized and the evictor has made a pass.
        then: The name of an admin operation to call on the bucket at the end, or "".
    """

    async def listed() -> list[str]:
        reports = (await operator.call("admin:GetCacheStatus", bucket=bucket))["nodes"]
        return sorted({path for each in reports.values() for path in each["lag"]["quarantined"]})

    origin = operator.state.buckets[bucket].exclusive
    conflict = origin.conflict if origin else None
    paths = [f"{bucket}/{conflict.key}"] if conflict else []
    failed = await operator.flush(bucket)
    if failed or (conflict and conflict.is_written):
        expect(f"what is not flushed ({failed})", list(failed), paths)
    is_met = conflict and (conflict.is_written or conflict.is_missed)
    await eventually("the list of conflicts", listed, paths if is_met else OneOf((paths, [])))
    await asyncio.sleep(EVICTED_S if finalizes else 0)
    if then:
        await operator.call(f"admin:{then}", bucket=bucket)


async def manage(operator: ModelOperator, bucket: str, command: str, key: str = "", **options: Any) -> None:
    """Call the admin operation `command`, such as EvictCache, on an exclusive bucket or on one of its keys.

    The model does not track the pins of such a bucket, so a pin may be refused for being inside another one.
    """
    subject = {"path": f"{bucket}/{key}"} if key else {"bucket": bucket}
    try:
        await operator.call(f"admin:{command}", **subject, **options)
    except BrokenPromise as refusal:
        is_too_large = TOO_LARGE in str(refusal) and operator.state.features & SMALL_CACHES
        if not (is_too_large or "is inside the pin" in str(refusal)):
            raise


async def cut_uplink(
    operator: ModelOperator, bucket: str, prefix: str, must_be_ready: bool, cuts_power: bool = False, stops: int = 0
) -> None:
    """Wait for a pin. If it is ready, evict all that may be evicted, and make the origin unreachable.

    Args:
        must_be_ready: Whether the cluster has no excuse for a pin that does not become ready.
        cuts_power: Whether all nodes then lose power, if they have disks.
        stops: The number of a node that is then stopped, if the pin promises to survive that, or 0.
    """
    pin, state = await operator.await_pin(bucket, prefix), operator.state
    if pin is None or not pin["is_ready"]:
        expect(f"whether the pin is ready in {pin}", False, must_be_ready)
        return
    await operator.call("admin:EvictCache", bucket=bucket)
    operator.requests.outage.enter_context(operator.deployment.without_cloud())
    operator.requests.counts["outages below a ready pin"] += 1
    if cuts_power and "restarts" in state.features:
        await nodes.cut_power(operator)
    if stops and pin["copies"] >= 2 and state.factor >= 3:
        await operator.stop(state.nodes[stops % len(state.nodes)])


async def repair_uplink(operator: ModelOperator, bucket: str) -> None:
    """Make the origin reachable again, start any stopped node, and have every node probe the origin."""
    operator.requests.outage.close()
    if stopped := sorted({*operator.members} - {*operator.deployment.running()}):
        await operator.start(*stopped)
    await operator.call("admin:GetCacheStatus", bucket=bucket, probe=True)


async def detach(operator: ModelOperator, bucket: str, objects: str = "fetch") -> None:
    """Detach a bucket from its exclusive origin, and check that the origin has all its current objects.

    `objects` is "fetch" to bring the objects back into the cluster, or "leave" to leave them at the origin.
    """
    await operator.await_transfer(bucket)
    await operator.detach(bucket, objects)
    if (origin := operator.state.buckets[bucket].exclusive) and not origin.is_partial:
        await _check_bodies(operator, bucket, origin.url)


async def cycle_origin(operator: ModelOperator, bucket: str, prefix: str, modes: list[str], deleted: str = "") -> None:
    """Attach a bucket to a series of new exclusive origins, one for each of `modes`, and then detach it.

    Each origin is a location under `prefix`, and must receive all the bucket's objects. All versions of the key
    `deleted` are deleted before the bucket is detached.
    """
    for number, mode in enumerate(modes):
        url = f"s3://sites/{prefix}/{number}/"
        await (change(operator, bucket, url=url, mode=mode) if number else attach(operator, bucket, url, mode=mode))
        await operator.await_transfer(bucket)
        await _check_bodies(operator, bucket, url)
        await flush(operator, bucket)
    if deleted:  # the model may not have learned the ids of its versions
        listed = await operator.call("s3:ListObjectVersions", Bucket=bucket, EncodingType="url")
        for version in (*listed.get("Versions", ()), *listed.get("DeleteMarkers", ())):
            if version["Key"] == deleted:
                await operator.call("s3:DeleteObject", Bucket=bucket, Key=deleted, VersionId=version["VersionId"])
    await detach(operator, bucket)


async def _check_bodies(operator: ModelOperator, bucket: str, url: str) -> None:
    for key, (version, *_) in operator.state.buckets[bucket].objects.items():
        if not version.is_marker:
            body = (await operator.call("cloud:GetObject", Bucket=url, Key=key)).get("Body", b"")
            expect(f"whether {url} has the plaintext of {key:.50}", body == version.body, not version.encryption)
