"""The model of delivering the changes that `events.py` has put in the outbox.

Notifications go to a webhook, and replicas go to other buckets of the same cluster.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import groupby
from typing import Any, Final

from tracegen.amberio.model.access import S3_ARN, tag_set
from tracegen.amberio.model.patterns import Unordered
from tracegen.amberio.model.principals import DENIED, iam_arn, principal_of
from tracegen.amberio.model.request import INVALID, Refusal, Request, read, rule
from tracegen.amberio.model.rules import events, uploads, versions
from tracegen.amberio.model.rules.buckets import setting
from tracegen.amberio.model.rules.listing import read_lists
from tracegen.amberio.model.rules.objects import read_version
from tracegen.amberio.model.state import Bucket, Delivery, State, Version
from tracegen.amberio.model.steps import ROOT, Document, Step

WEBHOOK, STORE = "webhook", "store"
"""The names of the targets of notification and replication. The store is the cluster itself, with the root key."""
OTHER_APIS: Final = ("iceberg", "delta-sharing", "internal")
_FINAL: Final = {INVALID, "400 InvalidRequest", "404 NoSuchVersion", DENIED}
"""The errors by which the replication target refuses a change permanently.

AccessDenied is among them because only object lock denies the root key anything.
"""


def _check_replication(request: Request, bucket: Bucket) -> None:
    request.check(bucket.versioning == "Enabled", "400 InvalidRequest")
    for each in request["ReplicationConfiguration"]["Rules"]:
        request.check(each["Destination"]["Bucket"].removeprefix(S3_ARN) not in OTHER_APIS, "400 InvalidBucketName")
    request.check(
        principal_of(request).may("iam:PassRole", iam_arn(bucket.owner, f"role/{STORE}"), bucket.owner), DENIED
    )


setting("notification", "BucketNotificationConfiguration", "NotificationConfiguration", {}, right="BucketNotification")
setting(
    "replication",
    "BucketReplication",
    "ReplicationConfiguration",
    "404 ReplicationConfigurationNotFoundError",
    right="ReplicationConfiguration",
    is_wrapped=True,
    check=_check_replication,
)


@rule("operator:SwitchTargets")
def switch_targets(request: Request) -> None:
    request.check(request.state.are_targets_up != request["is_up"], "they are already")
    request.state.are_targets_up = request["is_up"]


@rule("targets:GetBacklog")
def get_backlog(request: Request) -> int:
    return len(request.state.outbox)


@rule("targets:GetEvents")
def get_events(request: Request) -> Document:
    return {
        stream: [Unordered(batch) if batch[1:] else batch for batch in batches(records)]
        for stream, records in request.state.notified.items()
        if stream.startswith(request["Prefix"])
    }


def batches(records: tuple[Document, ...]) -> Iterator[list[Document]]:
    """Split a key's notification records into consecutive batches, within which any order is allowed.

    Most records are a batch by themselves. Adjacent lifecycle events and permanent deletions share a batch, because
    lifecycle rules and DeleteObjects process the versions of a key in any order.
    """
    for is_free, run in groupby(
        records, lambda each: each["eventName"].startswith("Lifecycle") or each["eventName"] == "ObjectRemoved:Delete"
    ):
        batch = list(run)
        yield from [batch] if is_free else ([each] for each in batch)


def run_job(request: Request) -> Iterator[Step]:
    """Make the possible deliveries from the model's outbox, and yield reads that show their effects.

    A delivery that must wait holds up the later deliveries with the same key and target.
    """
    state, blocked = request.state, set()
    pending, state.outbox, waiting = state.outbox, [], []
    for each in pending:
        lane = each.bucket, each.key, bool(each.destination)
        reads = None if lane in blocked else _replicate(request, each) if each.destination else _notify(state, each)
        if reads is None:
            blocked.add(lane)
            waiting.append(each)
        else:
            yield from (read("targets:GetBacklog"), *reads)
    state.outbox[:0] = waiting


def read_back(state: State) -> Iterator[Step]:
    """Yield a read of all events that the webhook has received, if the run uses notifications."""
    if "notifications" in state.features:
        yield read("targets:GetEvents", Prefix="")


def _notify(state: State, delivery: Delivery) -> list[Step] | None:
    """Deliver a notification in the model. Return the reads that show it, or None if it must wait.

    The notification is dropped if all subscriptions of its bucket have been removed.
    """
    if (bucket := state.buckets.get(delivery.bucket)) and not any(events.subscriptions(bucket)):
        return []
    if not state.are_targets_up:
        return None
    stream = f"{delivery.bucket}/{delivery.record['key']} {delivery.record['configurationId']}"
    state.notified[stream] = (*state.notified.get(stream, ()), delivery.record)
    return [read("targets:GetEvents", Prefix=stream)]


def _replicate(request: Request, delivery: Delivery) -> list[Step] | None:
    """Replicate a change in the model. Return the reads that show the result, or None if the change must wait."""
    state, key, arn = request.state, delivery.key, delivery.destination["Bucket"]
    if not (source := state.buckets.get(delivery.bucket)) or not (version := source.find(key, delivery.version_id)):
        return []
    is_wanted = arn == S3_ARN + events.destination_of(source)
    is_amendment = delivery.event.startswith(events.AMENDMENTS)
    if not is_wanted or key == "." or (is_amendment and arn != version.replicated_to):
        return _record(state, source, key, replace(version, replication="FAILED"))
    bucket = state.buckets.get(arn.removeprefix(S3_ARN))
    if not (state.are_targets_up and bucket) or delivery.destination.get("Account", bucket.owner) != bucket.owner:
        return None
    name, parameters = _request_for(delivery, version, state.day)
    step = Step(request.step.number, ROOT, f"s3:{name}", via="replica", Bucket=bucket.name, Key=key, **parameters)
    with suppress(Refusal):
        _arrive(trial := Request(state.copy(), step), version)
    if bucket.versioning != "Enabled" and (is_amendment or "400 InvalidRequest" not in trial.errors):
        return None  # but a locked version is refused at once
    if trial.errors:
        return (
            _record(state, source, key, replace(version, replication="FAILED")) if _FINAL & set(trial.errors) else None
        )
    replica = _arrive(Request(state, step, f" of the replica of {version.id}"), version)
    reads = [*read_lists(bucket), *read_version(state, bucket, key, replica)]
    if is_amendment:
        return reads
    return reads + _record(state, source, key, replace(version, replication="COMPLETED", replicated_to=arn))


def _record(state: State, bucket: Bucket, key: str, version: Version) -> list[Step]:
    bucket.update(key, version)
    return list(read_version(state, bucket, key, version))


def _request_for(delivery: Delivery, version: Version, day: int) -> tuple[str, dict[str, Any]]:
    """Return the name and parameters of the S3 operation that replicates a change.

    The request has the version's properties at the time of delivery, not at the time of the change.
    """
    to, kind = delivery.destination, delivery.event.partition(":")[0]
    mode, until = version.retention if version.retention and versions.is_retained(version, day) else (None, None)
    documents = {
        "Tagging": {"TagSet": tag_set(version.tags)},
        "Retention": {"Mode": mode, "RetainUntilDate": until} if mode else {},
        "LegalHold": {"Status": version.legal_hold},
    }
    if (part := kind.removeprefix("Object")) in documents:
        return f"Put{kind}", {"VersionId": version.id, part: documents[part]}
    if version.is_marker:
        return "DeleteObject", {"Original": version}
    return "CompleteMultipartUpload" if version.parts else "PutObject", {
        **version.headers,
        "Original": version,
        "Tagging": documents["Tagging"],
        "StorageClass": to.get("StorageClass", version.storage_class),
        "ChecksumAlgorithm": version.checksum.algorithm if version.checksum and not version.parts else None,
        "ServerSideEncryption": version.encryption.get("ServerSideEncryption"),
        "SSEKMSKeyId": to.get("EncryptionConfiguration", {}).get("ReplicaKmsKeyID"),
        "ObjectLockMode": mode,
        "ObjectLockRetainUntilDate": until,
        "ObjectLockLegalHoldStatus": version.legal_hold or None,
        "Body": version.body,
    }


def _arrive(request: Request, source: Version) -> Version:
    bucket, key = request.state.buckets[request["Bucket"]], request["Key"]
    if request.step.name != "CompleteMultipartUpload":
        request.apply()
        return request.require(bucket.find(key, request["VersionId"]), "404 NoSuchVersion")
    version = versions.new_version(request, bucket)
    parts = tuple(replace(part, etag=versions.etag_of(request, version, part.body)) for part in source.parts)
    return versions.write(
        request,
        bucket,
        key,
        replace(version, body=source.body, parts=parts, etag=uploads.etag_of_parts(request, parts)),
    )
