"""The model of which targets and origins must receive a change of an object.

See docs/use/buckets.md#notifications and docs/use/buckets.md#replication-to-another-cluster.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final
from urllib.parse import quote_plus

from tracegen.amberio.model.policies import is_like
from tracegen.amberio.model.principals import principal_of
from tracegen.amberio.model.request import Request
from tracegen.amberio.model.state import NULL, Bucket, Delivery, Version
from tracegen.amberio.model.steps import ANONYMOUS, Document

ENABLED: Final = {"Status": "Enabled"}
CREATIONS: Final = {"PostObject": "Post", "CopyObject": "Copy", "CompleteMultipartUpload": "CompleteMultipartUpload"}
AMENDMENTS: Final = ("ObjectTagging", "ObjectRetention", "ObjectLegalHold")
"""The kinds of events that change an existing version and are replicated."""


def report(request: Request, bucket: Bucket, key: str, event: str, version: Version) -> Version:
    """Add the notifications and the replication that a change of an object causes to the model's outbox.

    If the bucket has an exclusive origin, also record whether that origin must already have the change.

    Args:
        event: The name of the S3 event, such as "ObjectCreated:Put".

    Returns:
        The version with its new replication status, for the caller to store.
    """
    if origin := bucket.exclusive:
        is_acknowledged = not event.startswith("Lifecycle") and "attempt" not in request.attempt
        may_stay = (bucket.find(key) or version).is_imported and not event.startswith("ObjectCreated")
        was_shipped = origin.is_shipped.get(key, False)  # not every change of an imported object is shipped
        is_written_through = origin.mode_of(key) == "write_through" and is_acknowledged
        origin.is_shipped[key] = is_written_through and (was_shipped or not may_stay)
    for subscription in subscriptions(bucket):
        rules = subscription.get("Filter", {}).get("Key", {}).get("FilterRules", ())
        fits = all((key.startswith if each["Name"] == "prefix" else key.endswith)(each["Value"]) for each in rules)
        if fits and any(is_like(f"s3:{event}", pattern) for pattern in subscription["Events"]):
            record = {"configurationId": subscription["Id"], **_record(request, bucket, key, event, version)}
            request.state.outbox.append(Delivery(bucket.name, key, event, version.id, record=record))
    if request.step.via == "replica":
        return replace(version, replication="REPLICA")
    selecting = (
        each for each in bucket.settings.get("replication", {}).get("Rules", ()) if selects(each, key, version)
    )
    rule = max(selecting, key=lambda each: each.get("Priority", 0), default=None)
    if not rule or not _is_replicated(rule, event, version):
        return version
    request.state.outbox.append(Delivery(bucket.name, key, event, version.id, destination=rule["Destination"]))
    return replace(version, replication=version.replication or "PENDING")


def subscriptions(bucket: Bucket) -> Iterator[Document]:
    """Yield the bucket's notification configurations. Queues, topics and functions are treated alike."""
    for of_kind in bucket.settings.get("notification", {}).values():
        yield from of_kind


def destination_of(bucket: Bucket) -> str:
    """Return the name of the bucket to which `bucket` replicates, or "" if there is none."""
    rules = bucket.settings.get("replication", {}).get("Rules")
    return rules[0]["Destination"]["Bucket"].rpartition(":")[2] if rules else ""


def selects(rule: Document, key: str, version: Version) -> bool:
    """Return whether a lifecycle or replication rule is enabled and its filter matches the version."""
    wanted = rule.get("Filter", rule)
    wanted = wanted.get("And", wanted)
    tags = wanted.get("Tags", [wanted["Tag"]] if "Tag" in wanted else [])
    return bool(
        rule["Status"] == "Enabled"
        and key.startswith(wanted.get("Prefix", ""))
        and all(version.tags.get(tag["Key"]) == tag["Value"] for tag in tags)
        and wanted.get("ObjectSizeGreaterThan", -1) < len(version.body) < wanted.get("ObjectSizeLessThan", 2**63)
    )


def _record(request: Request, bucket: Bucket, key: str, event: str, version: Version) -> Document:
    account = "s3.amazonaws.com" if event.startswith("Lifecycle") else principal_of(request).account
    is_removal = event.startswith(("ObjectRemoved", "LifecycleExpiration"))
    return {
        "eventName": event,
        "principalId": "Anonymous" if account == ANONYMOUS else account,
        "owner": bucket.owner,
        "key": quote_plus(key, safe="/"),
        "versionId": None if version.id == NULL else version.id,
        **({} if is_removal else {"size": len(version.body), "eTag": version.etag}),
    }


def _is_replicated(rule: Document, event: str, version: Version) -> bool:
    if event.startswith(AMENDMENTS):
        return version.replication not in ("", "REPLICA")
    if event == "ObjectRemoved:DeleteMarkerCreated":
        return "Filter" not in rule or rule["DeleteMarkerReplication"] == ENABLED
    with_kms = rule.get("SourceSelectionCriteria") == {"SseKmsEncryptedObjects": ENABLED}
    return event.startswith("ObjectCreated") and (
        with_kms if "SSEKMSKeyId" in version.encryption else not version.is_opaque
    )
