"""The rows of the table of S3 operations (`operations.py`) that are about the rules of buckets."""

from typing import Final

from impl.api.s3 import wishes
from impl.api.s3.rows import row
from impl.api.s3.wire.lock_headers import BYPASS
from impl.api.s3.wire.xml_structs import paths_in
from impl.rules.access_logs import BucketLoggingStatus
from impl.rules.lifecycle import LifecycleConfiguration
from impl.rules.replication import ReplicationConfiguration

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
        (wishes.LOCK_TOKEN,),
        (wishes.DEFAULT_EVENT_HOLD,),
        needs="s3:PutBucketObjectLockConfiguration",
    ),
    row("GetObjectRetention", "GET object retention", lambda on: on.locks.retention, "?versionId"),
    row(
        "PutObjectRetention",
        "PUT object retention",
        lambda on: on.locks.put,
        f"?versionId Mode RetainUntilDate {BYPASS}",
        refuses=(wishes.EVENT_RETENTION,),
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
        refuses=(wishes.OLDER_TRANSITIONS, wishes.SMALL_TRANSITIONS),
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
        (wishes.RESTORE_TIERS,),
        (wishes.RESTORE_QUERIES,),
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
        (wishes.TEST_EVENTS,),
        (wishes.EVENT_BRIDGE,),
        needs="s3:PutBucketNotification",
    ),
    row("GetBucketLogging", "GET bucket logging", lambda on: on.rules.logging),
    row(
        "PutBucketLogging",
        "PUT bucket logging",
        lambda on: on.rules.put_logging,
        " ".join(paths_in(BucketLoggingStatus)),
        refuses=(wishes.LOG_GRANTS,),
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
            if "ObjectSize" not in path and path not in wishes.MORE_REPLICAS.names
        ),
        (wishes.LOCK_TOKEN,),
        (wishes.REPLICA_OPTIONS, wishes.MORE_REPLICAS),
        needs="s3:PutReplicationConfiguration",
    ),
    row(
        "DeleteBucketReplication",
        "DELETE bucket replication",
        lambda on: on.rules.delete_replication,
        needs="s3:PutReplicationConfiguration",
    ),
)
