"""Every property of a bucket, with two values for each, and a node on which all of them can be set."""

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

from integration.support import presets
from integration.support.cluster import Nodes

BUCKET, LOGS = "managed", "managed-logs"
ARN = f"arn:aws:s3:::{BUCKET}"


class Property(NamedTuple):
    """A configurable property of a bucket, described so that tests can set, read and remove it.

    Attributes:
        name: The name that follows `put-` and `get-` in the AWS CLI, such as "bucket-cors".
        option: The option of the `put-` command that carries the value.
        value: A function that returns a sample value for each of the arguments 1 and 2.
        absent: The error code of a read after the property is deleted, or "" if there is no `delete-` command.
        off: The value, if any, that turns off a property which has no `delete-` command.
    """

    name: str
    option: str
    value: Callable[[int], Any]
    absent: str = ""
    off: Any = None

    @property
    def delete(self) -> str:
        return "delete-" + self.name.removesuffix("-configuration")


def _policy(n: int) -> str:
    denial = {"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject", "Resource": f"{ARN}/{n}"}
    return json.dumps({"Version": "2012-10-17", "Statement": [denial]})


def _encryption(n: int) -> Any:
    default = {"SSEAlgorithm": "AES256"} if n == 1 else {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "payroll"}
    return {"Rules": [{"ApplyServerSideEncryptionByDefault": default, "BucketKeyEnabled": n == 2}]}


def _rule(n: int, **actions: Any) -> Any:
    return {"Rules": [{"ID": "rule", "Status": "Enabled", "Filter": {"Prefix": f"{n}/"}, **actions}]}


_BLOCKS = ("BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets")
_QUEUE = {"QueueArn": "arn:aws:sqs:::journal", "Events": ["s3:ObjectCreated:*"]}
_COPY = {"Priority": 1, "Destination": {"Bucket": f"{ARN}-copy"}, "DeleteMarkerReplication": {"Status": "Disabled"}}
_LOCKED = {"ObjectLockEnabled": "Enabled"}
PROPERTIES = (
    Property(
        "bucket-versioning", "versioning_configuration", lambda n: {"Status": "Suspended" if n == 1 else "Enabled"}
    ),
    Property("bucket-policy", "policy", _policy, "NoSuchBucketPolicy"),
    Property("bucket-tagging", "tagging", lambda n: {"TagSet": [{"Key": "a", "Value": str(n)}]}, "NoSuchTagSet"),
    Property(
        "bucket-cors",
        "cors_configuration",
        lambda n: {"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"], "MaxAgeSeconds": n}]},
        "NoSuchCORSConfiguration",
    ),
    Property(
        "bucket-encryption",
        "server_side_encryption_configuration",
        _encryption,
        "ServerSideEncryptionConfigurationNotFoundError",
    ),
    Property(
        "bucket-website",
        "website_configuration",
        lambda n: {"IndexDocument": {"Suffix": f"{n}.html"}},
        "NoSuchWebsiteConfiguration",
    ),
    Property(
        "bucket-request-payment",
        "request_payment_configuration",
        lambda n: {"Payer": "BucketOwner" if n == 1 else "Requester"},
        off={"Payer": "BucketOwner"},
    ),
    Property("bucket-accelerate-configuration", "accelerate_configuration", lambda n: {"Status": "Suspended"}),
    Property(
        "public-access-block",
        "public_access_block_configuration",
        lambda n: dict.fromkeys(_BLOCKS, n == 2),
        "NoSuchPublicAccessBlockConfiguration",
    ),
    Property(
        "bucket-ownership-controls",
        "ownership_controls",
        lambda n: {"Rules": [{"ObjectOwnership": "BucketOwnerPreferred" if n == 1 else "BucketOwnerEnforced"}]},
        "OwnershipControlsNotFoundError",
    ),
    Property(
        "bucket-lifecycle-configuration",
        "lifecycle_configuration",
        lambda n: _rule(n, Expiration={"Days": n}),
        "NoSuchLifecycleConfiguration",
    ),
    Property(
        "bucket-logging",
        "bucket_logging_status",
        lambda n: {"LoggingEnabled": {"TargetBucket": LOGS, "TargetPrefix": f"{n}/"}},
        off={},
    ),
    Property(
        "bucket-notification-configuration",
        "notification_configuration",
        lambda n: {"QueueConfigurations": [{"Id": str(n), **_QUEUE}]},
        off={},
    ),
    Property(
        "bucket-replication",
        "replication_configuration",
        lambda n: {"Role": "arn:aws:iam:::role/offsite", **_rule(n, **_COPY)},
        "ReplicationConfigurationNotFoundError",
    ),
    Property(
        "object-lock-configuration",
        "object_lock_configuration",
        lambda n: _LOCKED | {"Rule": {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": n}}},
        off=_LOCKED,
    ),
)


def node_with_targets(root: Path) -> Nodes:
    """Return an unstarted one-node cluster with the notification and replication targets that `PROPERTIES` name.

    The replication target `offsite` is a placeholder to which nothing is sent.
    """
    offsite = {"kind": "s3", "url": "https://127.0.0.1:9", "access_key_id": "key", "secret_access_key": "secret"}
    targets = [{"name": "journal", "kind": "file", "path": str(root / "events")}, {"name": "offsite", **offsite}]
    rules = {"targets": [target | {"accounts": ["*"]} for target in targets]}
    return Nodes(root, 1, preset=presets.ENCRYPTING, s3={"rules": rules})
