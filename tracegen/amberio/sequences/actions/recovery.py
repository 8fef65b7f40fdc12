"""Operator actions on the default origin and the log tier, and checks of the nodes' reports on them."""

import asyncio
import re
import zlib
from hashlib import sha256
from typing import Any, Final
from urllib.parse import parse_qsl

from tracegen.amberio.cluster.origin.metadata import ACL, ENCRYPTED, TAGS
from tracegen.amberio.cluster.origin.records import is_record_of
from tracegen.amberio.cluster.scripting import expect, until
from tracegen.amberio.model.patterns import Including
from tracegen.amberio.model.rules.recovery import is_public, metadata_at_origin
from tracegen.amberio.model.state import NULL, Bucket
from tracegen.amberio.model.steps import ROOT, Step
from tracegen.amberio.scenarios.scenario import KEY_PREFIX
from tracegen.amberio.sequences.actions.nodes import change_agreed_setting
from tracegen.amberio.sequences.actions.operator import ModelOperator
from tracegen.amberio.sequences.features import ORIGIN_REQUEST_S
from tracegen.core.cluster import OriginEntry, RouteFaults

POLL_S: Final = 0.3
OUTAGE_S: Final = 3.0
EVICTED_S: Final = 1.5 * ORIGIN_REQUEST_S + 2
"""The time from an object's shipment to its origin until it is finalized and the evictor has made a pass."""
_RUN: Final = re.compile(r"_amberio-log/.*-(\d+)-(\d+)-term-")
"""The pattern for the origin's key of a run (a file of log entries); see docs/use/log-tier.md#stored-formats.

The groups are the sequence numbers of the first and last entry.
"""


async def await_origin(operator: ModelOperator) -> None:
    """Wait until all changes have reached the default origin and, if eviction is on, the evictor has run."""
    await _await_shipped(operator)
    await asyncio.sleep(EVICTED_S if "eviction" in operator.state.features else 0)


async def put_during_outage(operator: ModelOperator, fault: str, **put: Any) -> None:
    """Write an object during an outage of the default origin, then end the outage and wait for the shipment.

    During the outage, no node may claim that the origin has the new object, or that it has verified the former one.

    Args:
        fault: The kind of outage: "refuses", "silent", "throttle", or "key" to refuse some keys, including this one.
        **put: The parameters of PutObject.
    """
    origin, state = operator.deployment.cluster.origin, operator.state
    assert origin is not None
    path = f"{put['Bucket']}/{put['Key']}"
    faults = {
        "refuses": RouteFaults(outage="refuses"),
        "silent": RouteFaults(outage="silent"),
        "throttle": RouteFaults(throttle=1.0),
        "key": RouteFaults(refuse=(zlib.crc32(f"{KEY_PREFIX}{path}".encode()) + 1) / 2**32),
    }
    if has_former := state.buckets[put["Bucket"]].current(put["Key"]):  # a new version needs the former body
        await operator.call("admin:RestoreFromOrigin", path=path)
    await _await_shipped(operator)
    for node in state.nodes:
        origin.route(node).faults = faults[fault]
    if fault in ("refuses", "throttle") and has_former:
        unread = Including({"origin": Including({"state": "unchecked"})})
        await operator.poll("admin:GetObjectDurability", {"copies": unread}, path=path)
    write = asyncio.create_task(operator.requests.execute(Step(0, ROOT, "s3:PutObject", **put), state))
    await asyncio.sleep(OUTAGE_S)
    # A recovered site must look up a key that it does not know, and writes nothing if the origin denies that.
    may_be_denied = fault == "key" and state.is_recovered and not has_former
    is_denied = may_be_denied and write.done() and write.result().reply.error == "403 AccessDenied"
    if write.done() and not is_denied:
        error = "424 NotShipped" if state.origin_mode == "write_through" else ""
        expect("the error of a write that is not archived", write.result().reply.error, error)
        expect("whether nothing is said to wait in an outage", await _has_no_lag(operator), False)
    for node in state.nodes:
        if any(each["path"] == path for each in (await operator.call("admin:GetShippingStatus", node))["refused"]):
            await operator.call("admin:ResolveQuarantine", node, path=path, decision="drop")
    for node in state.nodes:
        origin.route(node).faults = RouteFaults()
        origin.end_hanging_requests(node)
    await (operator.call("s3:PutObject", **put) if is_denied else write)
    if fault == "key":
        await operator.call("admin:ResolveQuarantine", path=path, decision="retry")
    await _await_shipped(operator)


async def set_logged_buckets(operator: ModelOperator, names: list[str]) -> None:
    """Set which buckets the log tier stores (`log.buckets`). All nodes restart together, as they must agree."""
    await change_agreed_setting(operator, "log.buckets", names)


async def give_up_log(operator: ModelOperator) -> None:
    """Remove the log tier from the configuration, check that a backup warns of this, and call ForgetLog."""
    await operator.stop(*operator.state.nodes)
    for node in operator.state.nodes:
        operator.deployment.delete_hot_tier(node)
    operator.configure({"log": {"backend": "none", "buckets": []}})
    await operator.start(*operator.state.nodes)
    expect(
        "warnings of a backup without the log", len((await operator.call("admin:ExportConfiguration"))["left_out"]), 1
    )
    await operator.call("admin:ForgetLog", name="amberio-log")


async def replace_log(operator: ModelOperator) -> None:
    """Wait until the origin has the whole log, destroy the log, and restart with a log seeded from the origin."""
    await _await_shipped(operator)
    await operator.stop(*operator.state.nodes)
    await operator.deployment.lose_log()
    await operator.deployment.reseed_log()
    await operator.start(*operator.state.nodes)


async def check_origin_contents(operator: ModelOperator) -> None:
    """Check the objects at the default origin, if there is one, against the model and the nodes' reports.

    The origin must have each object that the nodes' indexes report as shipped. If no node reports a backlog, it must
    have all objects of the buckets that are shipped automatically, and no deleted ones.
    """
    if "archive" not in (state := operator.state).features:
        return
    has_no_lag, indexes = await _has_no_lag(operator), await _of_all(operator, "archive:ListIndex", limit=1000)
    items = sorted((each["generation"], each["is_archived"], each["path"]) for index in indexes for each in index)
    claims = {path: is_archived for _, is_archived, path in items}
    held = {key.removeprefix(KEY_PREFIX): entry for key, entry in (await operator.deployment.archived()).items()}
    for name, bucket in state.buckets.items():
        is_complete = has_no_lag and state.is_shipped(name)
        for key in filter(bucket.current, bucket.objects):
            entry = held.pop(f"{name}/{key}", None)
            if is_complete or (claims.get(f"{name}/{key}") and not state.is_logged(name)):
                _check_copy(bucket, key, entry)
        if is_complete:
            await _check_deleted(operator, [path for path in held if path.startswith(f"{name}/")])
            for key, own in bucket.objects.items():
                lacking = sum(each.id != NULL for each in own) - sum(is_record_of(at, f"{name}/{key}") for at in held)
                expect(f"the versions of {name}/{key:.50} that the origin lacks", max(lacking, 0), 0)


async def _check_deleted(operator: ModelOperator, found: list[str]) -> None:
    """Fail if deleted objects were `found` at the origin, unless a late write explains them and the nodes undo it.

    A write that arrives late can bring an object back until its deletion is finalized (`Invalidate` in Tiering.tla).
    """
    if found and any(each.step.name == "default_origin_late" for each in operator.requests.observed):
        await asyncio.sleep(EVICTED_S)
        held = await operator.deployment.archived()
        found = [path for path in found if KEY_PREFIX + path in held]
    expect("deleted objects in the origin", found, [])


def _check_copy(bucket: Bucket, key: str, entry: OriginEntry | None) -> None:
    version, what = bucket.objects[key][0], f"in the origin, of {bucket.name}/{key:.50}"
    expect(f"whether a copy is {what}", entry is not None, True)
    assert entry is not None
    is_plain = entry.sha256 == sha256(version.body).hexdigest()
    expect(
        f"plaintext, ciphertext {what}", (is_plain, ENCRYPTED in entry.metadata), (not version.encryption, not is_plain)
    )
    own = {name: value for name, value in metadata_at_origin(version).items() if not value.startswith("=?")}
    expect(f"the metadata {what}", {name: entry.metadata.get(name) for name in own}, own)
    if ACL in entry.metadata or not version.is_imported:  # of an imported object, only withdrawals are shipped
        expect(f"whether the ACL is public {what}", ACL in entry.metadata, is_public(version))
    if not version.is_imported:
        expect(f"the tags {what}", dict(parse_qsl(entry.metadata.get(TAGS, ""), keep_blank_values=True)), version.tags)


async def check_log(operator: ModelOperator) -> None:
    """Check that the log tier's watermarks are in order, and that the origin has all entries reported as shipped."""
    if "log_tier" not in operator.state.features:
        return
    statuses, end = await _of_all(operator, "admin:GetLogStatus"), 0
    runs = filter(None, map(_RUN.search, await operator.deployment.archived()))
    for first, last in sorted((int(run[1]), int(run[2])) for run in runs):
        end = max(end, last) if first <= end + 1 else end
    for status in statuses:
        marks = [status[name] for name in ("floor", "hwm", "lwm", "last")]
        expect("the watermarks of the log", marks, sorted(marks))
        expect("the end of the log's runs", end, max(end, status["hwm"], status["trimmed"], status["purged"]))


async def _await_shipped(operator: ModelOperator) -> None:
    async def is_shipped() -> bool:
        status = await operator.call("admin:GetLogStatus") if "log_tier" in operator.state.features else {}
        return status.get("hwm") == status.get("last") and await _has_no_lag(operator)

    await until("all is shipped", is_shipped, POLL_S)


async def _has_no_lag(operator: ModelOperator) -> bool:
    return not any(
        each["pending"] or each["quarantined"] for each in await _of_all(operator, "admin:GetShippingStatus")
    )


async def _of_all(operator: ModelOperator, operation: str, **parameters: Any) -> list[Any]:
    return [await operator.call(operation, node, **parameters) for node in operator.state.nodes]
