"""Pure functions that map a change to its S3 event, and to the targets that the bucket's rules select for it."""

from collections.abc import Iterator
from typing import Final

from impl.base.model import attribute
from impl.protocol.events import Operation
from impl.services.encryption.envelope import envelope_of
from impl.services.outbox import Delivery, Origin
from impl.services.rules.bucket import Documents
from impl.services.rules.elements import Subject
from impl.services.rules.notification import EventName
from impl.services.rules.replication import STATUS, ReplicationConfiguration, ReplicationRule

LIFECYCLE: Final = Origin("lifecycle", account="s3.amazonaws.com")
"""The requester to which the changes of lifecycle rules are attributed, with the principal that S3's events use."""

_EVENTS: Final[dict[tuple[Operation, str], EventName]] = {
    ("put", ""): "ObjectCreated:Put",
    ("put", "s3_post_object"): "ObjectCreated:Post",
    ("put", "s3_copy_object"): "ObjectCreated:Copy",
    ("put", "s3_complete_multipart_upload"): "ObjectCreated:CompleteMultipartUpload",
    ("delete", ""): "ObjectRemoved:Delete",
    ("delete", "lifecycle"): "LifecycleExpiration:Delete",
    ("mark", ""): "ObjectRemoved:DeleteMarkerCreated",
    ("mark", "lifecycle"): "LifecycleExpiration:DeleteMarkerCreated",
    ("amend", "lifecycle"): "LifecycleTransition",
    ("amend", "s3_put_object_tagging"): "ObjectTagging:Put",
    ("amend", "s3_delete_object_tagging"): "ObjectTagging:Delete",
    ("amend", "s3_put_object_acl"): "ObjectAcl:Put",
    ("amend", "s3_put_object_retention"): "ObjectRetention:Put",
    ("amend", "s3_put_object_legal_hold"): "ObjectLegalHold:Put",
    ("amend", "s3_restore_object"): "ObjectRestore:Completed",
}
"""The S3 event for each pair of a register operation and an API operation. "" matches any other API operation."""


def event_of(operation: Operation, origin: Origin) -> EventName | None:
    """Return the S3 event for a register operation and the request behind it, or None if S3 has no such event."""
    return _EVENTS.get((operation, origin.operation)) or _EVENTS.get((operation, ""))


def deliveries(documents: Documents, event: EventName, subject: Subject) -> Iterator[Delivery]:
    """Yield the notifications and the replication that a bucket's rules require for an event of a version."""
    for subscription in documents.notification.subscriptions if documents.notification else ():
        if subscription.selects(event, subject.key):
            yield Delivery(subscription.target, subscription.id)
    if documents.replication and (rule := _replicating(documents.replication, event, subject)):
        yield Delivery(documents.replication.target, rule.id, rule.destination)


def is_still_wanted(documents: Documents, delivery: Delivery) -> bool:
    """Return whether a bucket's current rules still name the target, and any destination bucket, of a delivery."""
    notification, replication = documents.notification, documents.replication
    if delivery.destination is None:
        return notification is not None and any(each.target == delivery.target for each in notification.subscriptions)
    if replication is None or replication.target != delivery.target:
        return False
    return any(rule.destination.name == delivery.destination.name for rule in replication.rule)


def _replicating(configuration: ReplicationConfiguration, event: EventName, subject: Subject) -> ReplicationRule | None:
    """Return the rule under which an event is replicated, or None if the event is not replicated.

    As in S3, the permanent deletion of a version is not replicated. Neither is a replica, which prevents loops.
    """
    rule, status = configuration.rule_for(subject), attribute(subject.attributes, STATUS)
    if rule is None or status == "REPLICA":
        return None
    if event.startswith("ObjectCreated"):
        envelope = envelope_of(subject.attributes)
        return rule if rule.copies(envelope.method.mode if envelope else None) else None
    if event.startswith(("ObjectTagging", "ObjectRetention", "ObjectLegalHold")):
        return rule if status else None
    return rule if event == "ObjectRemoved:DeleteMarkerCreated" and rule.copies_markers else None
