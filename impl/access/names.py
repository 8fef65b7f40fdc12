"""The names of accounts, resources and S3 actions in policies, ACLs and responses.

The lists of actions include many that Amberio never checks. Bucket policies are validated against these lists, so that
a misspelt denial is refused instead of silently having no effect.
"""

import hashlib
from typing import Final

from impl.base.memoize import memoize

S3_ARN: Final = "arn:aws:s3:::"
_OBJECTIO: Final = "arn:obio:"

_BUCKETS: Final = """
    CreateBucket DeleteBucket DeleteBucketOwnershipControls DeleteBucketPolicy DeleteBucketWebsite
    GetAccelerateConfiguration GetAnalyticsConfiguration GetBucketAcl GetBucketCORS GetBucketLocation GetBucketLogging
    GetBucketNotification GetBucketObjectLockConfiguration GetBucketOwnershipControls GetBucketPolicy
    GetBucketPolicyStatus GetBucketPublicAccessBlock GetBucketRequestPayment GetBucketTagging GetBucketVersioning
    GetBucketWebsite GetEncryptionConfiguration GetIntelligentTieringConfiguration GetInventoryConfiguration
    GetLifecycleConfiguration GetMetricsConfiguration GetReplicationConfiguration
    GetBucketAbac ListBucket ListBucketMultipartUploads ListBucketVersions
    PutAccelerateConfiguration PutAnalyticsConfiguration PutBucketAcl PutBucketCORS PutBucketLogging
    PutBucketNotification PutBucketObjectLockConfiguration PutBucketOwnershipControls PutBucketPolicy
    PutBucketPublicAccessBlock PutBucketRequestPayment PutBucketTagging PutBucketVersioning PutBucketWebsite
    PutEncryptionConfiguration PutIntelligentTieringConfiguration PutInventoryConfiguration PutLifecycleConfiguration
    PutMetricsConfiguration PutReplicationConfiguration
    ListTagsForResource PutBucketAbac TagResource UntagResource
"""
_OBJECTS: Final = """
    AbortMultipartUpload BypassGovernanceRetention DeleteObject DeleteObjectTagging DeleteObjectVersion
    DeleteObjectVersionTagging GetObject GetObjectAcl GetObjectAttributes GetObjectLegalHold GetObjectRetention
    GetObjectTagging GetObjectTorrent GetObjectVersion GetObjectVersionAcl GetObjectVersionAttributes
    GetObjectVersionForReplication GetObjectVersionTagging GetObjectVersionTorrent InitiateReplication
    ListMultipartUploadParts ObjectOwnerOverrideToBucketOwner PutObject PutObjectAcl PutObjectLegalHold
    PutObjectRetention PutObjectTagging PutObjectVersionAcl PutObjectVersionTagging ReplicateDelete ReplicateObject
    ReplicateTags RestoreObject
"""
ON_BUCKETS: Final = frozenset(f"s3:{name}" for name in _BUCKETS.split())
ON_OBJECTS: Final = frozenset(f"s3:{name}" for name in _OBJECTS.split())
OWNERS_ALWAYS: Final = frozenset({"s3:GetBucketPolicy", "s3:PutBucketPolicy", "s3:DeleteBucketPolicy"})
"""The actions that a bucket's policy cannot deny to its owner, so that a policy cannot lock the bucket forever."""
_OF_VERSIONS: Final = {
    "s3:GetObject": "s3:GetObjectVersion",
    "s3:DeleteObject": "s3:DeleteObjectVersion",
    "s3:GetObjectAcl": "s3:GetObjectVersionAcl",
    "s3:PutObjectAcl": "s3:PutObjectVersionAcl",
    "s3:GetObjectTagging": "s3:GetObjectVersionTagging",
    "s3:PutObjectTagging": "s3:PutObjectVersionTagging",
    "s3:DeleteObjectTagging": "s3:DeleteObjectVersionTagging",
    "s3:GetObjectAttributes": "s3:GetObjectVersionAttributes",
}
ON_VERSIONS: Final = frozenset(_OF_VERSIONS.values())
ON_STORED: Final = frozenset(action for pair in _OF_VERSIONS.items() if pair[0] != "s3:DeleteObject" for action in pair)
"""The actions whose authorization can depend on the ACL or the tags of the stored object."""


def canonical_user_id(account: str) -> str:
    """Return the id of the named account in ACLs and listings: 64 hexadecimal digits, derived from the name."""
    return hashlib.sha256(account.encode()).hexdigest()


@memoize()
def account_id(account: str) -> str:
    """Return the 12-digit id of the named account in ARNs. It is derived from the name, so it is never configured."""
    return f"{int(canonical_user_id(account), 16) % 10**12:012d}"


def iam_arn(account: str, resource: str) -> str:
    """Return the ARN of an IAM resource, such as `user/alice` or `root`, in the named account."""
    return f"arn:aws:iam::{account_id(account)}:{resource}"


def sts_arn(account: str, resource: str) -> str:
    """Return the ARN of a session, such as `assumed-role/backup/nightly`, in the named account."""
    return f"arn:aws:sts::{account_id(account)}:{resource}"


def resource_of(bucket: str, key: str | None = None) -> str:
    """Return the ARN of an object, or of the bucket itself if `key` is None."""
    return f"{S3_ARN}{bucket}" if key is None else f"{S3_ARN}{bucket}/{key}"


def normalised(arn: str) -> str:
    """Replace ObjectIO's ARN prefix `arn:obio:` with `arn:aws:`. Any other text is returned unchanged."""
    return "arn:aws:" + arn.removeprefix(_OBJECTIO) if arn.startswith(_OBJECTIO) else arn


def names_of_account(account: str) -> frozenset[str]:
    """Return all strings by which a policy can name an account: its name, its ids and its ARNs."""
    before_iam = f"arn:aws:iam:::user/{account}"
    return frozenset({account, before_iam, account_id(account), iam_arn(account, "root"), canonical_user_id(account)})


def action_on(action: str, version_id: str | None) -> str:
    """Return an action's variant for versions if `version_id` is given, such as s3:GetObjectVersion for s3:GetObject.

    The action is returned unchanged if `version_id` is None or there is no such variant.
    """
    return action if version_id is None else _OF_VERSIONS.get(action, action)
