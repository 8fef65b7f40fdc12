"""The rows of the table of S3 operations (`operations.py`) that are about the rules of buckets."""

from typing import Final

from impl.api.s3 import input_policy
from impl.api.s3.rows import row
from impl.api.s3.wire.lock_headers import BYPASS
from impl.api.s3.wire.xml_structs import paths_in
from impl.services.rules.access_logs import BucketLoggingStatus
from impl.services.rules.lifecycle import LifecycleConfiguration
from impl.services.rules.replication import ReplicationConfiguration

RULE_ROWS: Final = (
    # -- object lock
    row(
        "GetObjectLockConfiguration",
        "GET bucket object-lock",
        lambda on: on.rules.object_lock,
        needs="s3:GetBucketObjectLockConfiguration",
    ),
    row(
        "PutObjectLockConfiguration",
        "PUT bucket object-lock",
        lambda on: on.rules.put_object_lock,
        "ObjectLockEnabled Rule/DefaultRetention/Mode Rule/DefaultRetention/Days Rule/DefaultRetention/Years",
        (input_policy.LOCK_TOKEN,),
        (input_policy.DEFAULT_EVENT_HOLD,),
        needs="s3:PutBucketObjectLockConfiguration",
    ),
    row("GetObjectRetention", "GET object retention", lambda on: on.locks.retention, "?versionId"),
    row(
        "PutObjectRetention",
        "PUT object retention",
        lambda on: on.locks.put,
        f"?versionId Mode RetainUntilDate {BYPASS}",
        refuses=(input_policy.EVENT_RETENTION,),
    ),
    row("GetObjectLegalHold", "GET object legal-hold", lambda on: on.locks.legal_hold, "?versionId"),
    row("PutObjectLegalHold", "PUT object legal-hold", lambda on: on.locks.put, "?versionId Status"),
    # -- lifecycle, notifications, access logs, replication
    row(
        "GetBucketLifecycleConfiguration",
        "GET bucket lifecycle",
        lambda on: on.rules.lifecycle,
        needs="s3:GetLifecycleConfiguration",
    ),
    row(
        "PutBucketLifecycleConfiguration",
        "PUT bucket lifecycle",
        lambda on: on.rules.put_lifecycle,
        " ".join(paths_in(LifecycleConfiguration)),
        refuses=(input_policy.OLDER_TRANSITIONS, input_policy.SMALL_TRANSITIONS),
        needs="s3:PutLifecycleConfiguration",
    ),
    row(
        "DeleteBucketLifecycle",
        "DELETE bucket lifecycle",
        lambda on: on.rules.delete_lifecycle,
        needs="s3:PutLifecycleConfiguration",
    ),
    row(
        "RestoreObject",
        "POST object restore",
        lambda on: on.restores.restore,
        "?versionId Days",
        (input_policy.RESTORE_TIERS,),
        (input_policy.RESTORE_QUERIES,),
    ),
    row(
        "GetBucketNotificationConfiguration",
        "GET bucket notification",
        lambda on: on.rules.notification,
        needs="s3:GetBucketNotification",
    ),
    row(
        "PutBucketNotificationConfiguration",
        "PUT bucket notification",
        lambda on: on.rules.put_notification,
        " ".join(
            f"{kind}Configuration/{name}"
            for kind in ("Topic", "Queue", "CloudFunction")
            for name in (kind, "Id", "Event", "Filter/S3Key/FilterRule/Name", "Filter/S3Key/FilterRule/Value")
        ),
        (input_policy.TEST_EVENTS,),
        (input_policy.EVENT_BRIDGE,),
        needs="s3:PutBucketNotification",
    ),
    row("GetBucketLogging", "GET bucket logging", lambda on: on.rules.logging),
    row(
        "PutBucketLogging",
        "PUT bucket logging",
        lambda on: on.rules.put_logging,
        " ".join(paths_in(BucketLoggingStatus)),
        refuses=(input_policy.LOG_GRANTS,),
    ),
    row(
        "GetBucketReplication",
        "GET bucket replication",
        lambda on: on.rules.replication,
        needs="s3:GetReplicationConfiguration",
    ),
    row(
        "PutBucketReplication",
        "PUT bucket replication",
        lambda on: on.rules.put_replication,
        " ".join(
            path
            for path in paths_in(ReplicationConfiguration)
            if "ObjectSize" not in path and path not in input_policy.MORE_REPLICAS.names
        ),
        (input_policy.LOCK_TOKEN,),
        (input_policy.REPLICA_OPTIONS, input_policy.MORE_REPLICAS),
        needs="s3:PutReplicationConfiguration",
    ),
    row(
        "DeleteBucketReplication",
        "DELETE bucket replication",
        lambda on: on.rules.delete_replication,
        needs="s3:PutReplicationConfiguration",
    ),
)
