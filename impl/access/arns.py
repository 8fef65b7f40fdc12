"""How accounts and resources are named in policies, ACLs and answers. Pure."""

import hashlib
from typing import Final

from impl.memoize import memoize

S3_ARN: Final = "arn:aws:s3:::"
_OBJECTIO: Final = "arn:obio:"


def canonical_user_id(account: str) -> str:
    """The id of an account in ACLs and lists: 64 hex digits."""
    return hashlib.sha256(account.encode()).hexdigest()


@memoize()
def account_id(account: str) -> str:
    """The id of an account in ARNs: 12 digits. It follows from the name, so the keys file need not have it."""
    return f"{int(canonical_user_id(account), 16) % 10**12:012d}"


def iam_arn(account: str, resource: str) -> str:
    """The ARN of something in an account's IAM, such as `user/alice` or `root`."""
    return f"arn:aws:iam::{account_id(account)}:{resource}"


def sts_arn(account: str, resource: str) -> str:
    """The ARN of a session, such as `assumed-role/backup/nightly`."""
    return f"arn:aws:sts::{account_id(account)}:{resource}"


def resource_of(bucket: str, key: str | None = None) -> str:
    """The ARN of a bucket, or of an object in it."""
    return f"{S3_ARN}{bucket}" if key is None else f"{S3_ARN}{bucket}/{key}"


def normalised(arn: str) -> str:
    """An ARN in AWS's partition, also if it was written for ObjectIO."""
    return "arn:aws:" + arn.removeprefix(_OBJECTIO) if arn.startswith(_OBJECTIO) else arn


def names_of_account(account: str) -> frozenset[str]:
    """All names by which a policy's principal may mean an account."""
    before_iam = f"arn:aws:iam:::user/{account}"
    return frozenset({account, before_iam, account_id(account), iam_arn(account, "root"), canonical_user_id(account)})
