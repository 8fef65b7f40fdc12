"""The operations that read and set a bucket's rules (`impl/services/rules`)."""

from typing import Final

from impl.access.authorizer import Authorizer, require
from impl.access.names import account_id, resource_of
from impl.api.http.exchange import Response
from impl.api.s3 import input_policy
from impl.api.s3.bucket.configuration import put_documents
from impl.api.s3.call import S3Call, xml_response
from impl.api.s3.wire import rule_checks
from impl.base import s3_errors
from impl.services.jobs.lifecycle import can_transition
from impl.services.rules.access_logs import BucketLoggingStatus, LoggingEnabled
from impl.services.rules.lifecycle import LifecycleConfiguration
from impl.services.rules.notification import NotificationConfiguration
from impl.services.rules.object_lock import ObjectLockConfiguration
from impl.services.rules.replication import ReplicationConfiguration
from impl.services.rules.website import WebsiteConfiguration

LIFECYCLE_HEADERS: Final = ((input_policy.SMALL_TRANSITIONS.names[0], "all_storage_classes_128K"),)
"""The response headers for reading and setting lifecycle rules. Terraform waits until it reads them back."""


async def put_object_lock(call: S3Call) -> Response:
    """Serve PutObjectLockConfiguration. The locks of existing versions are not changed."""
    wanted = await call.read(ObjectLockConfiguration)
    return await put_documents(call, 200, object_lock=rule_checks.object_lock(wanted))


async def put_lifecycle(call: S3Call) -> Response:
    """Serve PutBucketLifecycleConfiguration, which validates and replaces the bucket's lifecycle rules.

    Raises:
        InvalidStorageClass: A rule has a transition that could have no effect, because the bucket is in the log tier or
            has no origin to which bodies can be evicted.
    """
    wanted = rule_checks.lifecycle(await call.read(LifecycleConfiguration))
    if any(rule.has_transitions for rule in wanted.rule):
        if call.node.is_logged(f"{call.bucket}/"):
            raise s3_errors.InvalidStorageClass("A logged bucket has no transitions: all of it goes to the origin.")
        if not can_transition(call.node, call.found):
            raise s3_errors.InvalidStorageClass(
                "Transitions need an exclusive origin, or a default origin with archive.evict."
            )
    await put_documents(call, 200, lifecycle=wanted)
    return Response(200, LIFECYCLE_HEADERS)


async def get_notification(call: S3Call) -> Response:
    """Serve GetBucketNotificationConfiguration. The configuration is empty if notifications are off."""
    return xml_response(call.found.documents.notification or NotificationConfiguration())


async def put_notification(call: S3Call) -> Response:
    """Serve PutBucketNotificationConfiguration. An empty configuration switches notifications off.

    Raises:
        InvalidArgument: The operator has not configured one of the targets for the bucket's owner.
    """
    wanted = rule_checks.notification(await call.read(NotificationConfiguration))
    for subscription in wanted.subscriptions:
        _check_target(call, subscription.target, replicas=False)
    return await put_documents(call, 200, notification=wanted if wanted.subscriptions else None)


async def get_logging(call: S3Call) -> Response:
    """Serve GetBucketLogging, which reports where the bucket's access logs go, if anywhere."""
    return xml_response(BucketLoggingStatus(call.found.documents.logging))


async def put_logging(call: S3Call) -> Response:
    """Serve PutBucketLogging, which sets the target bucket of access logs or switches logging off.

    The target must have the same owner, and the caller must be allowed to write to it.
    """
    wanted = rule_checks.logging(await call.read(BucketLoggingStatus))
    if (to := wanted.logging_enabled) is not None:
        await _check_log_bucket(call, to)
    return await put_documents(call, 200, logging=to)


async def put_replication(call: S3Call) -> Response:
    """Serve PutBucketReplication. Only later changes are replicated, not existing objects.

    The bucket must have versioning enabled. The role must name a target that the operator has configured, and a caller
    without a root key needs iam:PassRole for it.
    """
    wanted = rule_checks.replication(await call.read(ReplicationConfiguration))
    if not call.found.is_versioned:
        raise s3_errors.InvalidRequest(
            "Versioning must be 'Enabled' on the bucket to apply a replication configuration"
        )
    _check_target(call, wanted.target, replicas=True)
    if not _may_all(call):
        if call.verified.identity.owner != call.found.owner:
            raise s3_errors.AccessDenied("Access Denied: only the account that owns the bucket can pass its role")
        role = f"arn:aws:iam::{account_id(call.found.owner)}:role/{wanted.target}"
        passed = {"iam:passedtoservice": "s3.amazonaws.com", "iam:associatedresourcearn": resource_of(call.bucket)}
        require(call.verified.identity, "iam:PassRole", role, call.properties.with_parameters(passed))
    return await put_documents(call, 200, replication=wanted)


async def put_website(call: S3Call) -> Response:
    """Serve PutBucketWebsite, which validates and replaces the bucket's static website configuration."""
    return await put_documents(call, 200, website=rule_checks.website(await call.read(WebsiteConfiguration)))


def _check_target(call: S3Call, name: str, replicas: bool) -> None:
    names = [each.name for each in call.buckets.writers.settings.targets if each.serves(call.found.owner, replicas)]
    if name not in names:
        start = "arn:aws:iam:::role/" if replicas else "arn:aws:sqs:::"
        remedy = " or ".join(start + each for each in names) or "one that the operator adds to s3.rules.targets"
        raise s3_errors.InvalidArgument(f"The bucket's owner has no target {name[:80]!r}; use {remedy}")


async def _check_log_bucket(call: S3Call, to: LoggingEnabled) -> None:
    """Check that the target bucket may receive the access logs of the call's bucket.

    Raises:
        InvalidTargetBucketForLogging: The target is missing, is shared, or has another owner or a default retention.
        AccessDenied: The caller may not write there itself.
    """
    bucket = await call.buckets.find(to.target_bucket)
    lock = bucket.documents.object_lock if bucket else None
    if bucket is None or bucket.owner != call.found.owner or (lock and lock.rule) or bucket.is_shared:
        raise s3_errors.InvalidTargetBucketForLogging(TargetBucket=to.target_bucket)
    authorizer = Authorizer(call.verified.identity, bucket, call.properties, _may_all(call))
    authorizer.require("s3:PutObject", f"{to.target_prefix}*")


def _may_all(call: S3Call) -> bool:
    return call.authorizer is not None and call.authorizer.may_all
