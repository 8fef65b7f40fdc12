"""The access keys that `amberio cache` and `amberio recover` provide for clients and for the administrator.

A root key can attach any bucket that the nodes' cloud credentials can reach. The key that is printed for clients
therefore belongs to an IAM user, whose policy covers only the objects of one bucket. IAM shows a secret only once, so a
private file keeps the key for later starts.
"""

import json
import secrets
import shlex
from pathlib import Path
from typing import Final
from urllib.parse import unquote

import botocore.session
import msgspec

from impl.access.credentials import Credential
from impl.base.errors import ConfigError
from impl.cli.iam_client import Iam, exports
from impl.cli.session import Session
from impl.origin.definition.origin import ALL_BUCKETS, Origin
from impl.server.quickstart import TrialDirectory, shell_setup, write_private

_POLICY_NAME: Final = "cached-bucket"
_READS: Final = (
    "s3:GetObject*",
    "s3:ListBucket*",
    "s3:ListMultipartUploadParts",
    "s3:GetBucketLocation",
    "s3:GetBucketVersioning",
)
_WRITES: Final = ("s3:PutObject", "s3:PutObject*Tagging", "s3:DeleteObject*", "s3:AbortMultipartUpload")
_PRIVATE_ACLS: Final = ("private", "bucket-owner-full-control")
"""The canned ACLs that clients may set. They grant nothing to others, and some clients send one with each write."""


class ClientKey(msgspec.Struct, frozen=True, rename="pascal"):
    """An access key of an IAM user, with the field names of CreateAccessKey."""

    user_name: str
    access_key_id: str
    secret_access_key: str


def admin_session(trial: TrialDirectory, key: Credential) -> Session:
    """Return an admin API session that connects to the first node and signs its requests with the given key."""
    aws = botocore.session.Session()
    aws.set_credentials(key.identity.access_key_id, key.secret)
    aws.set_config_variable("region", trial.settings.s3.region)
    return Session(trial.urls[0], aws, as_json=False)


def client_key_lines(trial: TrialDirectory, admin_key: Credential, bucket: str, origin: Origin) -> list[str]:
    """Return the lines of the startup message that show the clients' access key, creating the key if necessary.

    For the default origin, pass ALL_BUCKETS as `bucket`. The key then covers all buckets of the administrator's
    account.

    Raises:
        AmberioError: A request to IAM failed, or the key cannot be saved.
    """
    iam = Iam(admin_session(trial, admin_key))
    key = _ensure_client_key(iam, trial.directory, bucket, is_read_only=origin.is_read_only)
    is_for_all = bucket == ALL_BUCKETS
    scope = "the administrator's buckets" if is_for_all else bucket
    return [
        *shell_setup(trial, key.access_key_id, key.secret_access_key),
        *([] if is_for_all else [f"  aws s3 ls s3://{bucket}"]),
        "",
        f"That key can only {'read' if origin.is_read_only else 'read and write'} the objects of {scope}.",
    ]


def admin_key_lines(trial: TrialDirectory, key: Credential, command: str) -> list[str]:
    """Save a root key in the private file `admin.env`, and return the lines of a message that shows how to use it.

    Args:
        command: The arguments of `amberio` to show as an example, such as "cluster status".

    Raises:
        ConfigError: The file cannot be written.
    """
    file = trial.directory / "admin.env"
    _save(file, exports({"AccessKeyId": key.identity.access_key_id, "SecretAccessKey": shlex.quote(key.secret)}))
    return [
        "The administrator's key can use your cloud credentials, so it is in a private file:",
        "",
        f"  (. {shlex.quote(str(file))} && amberio {command})",
        "",
    ]


def stored_client_key(directory: Path, bucket: str) -> ClientKey | None:
    """Return the key that an earlier start printed for a bucket, or None if its file is missing or unreadable."""
    try:
        return msgspec.json.decode(_client_file(directory, bucket).read_bytes(), type=ClientKey)
    except (OSError, msgspec.DecodeError):
        return None


def _ensure_client_key(iam: Iam, directory: Path, bucket: str, *, is_read_only: bool) -> ClientKey:
    """Return the clients' key for a bucket, and bring its policy up to date. Raises AmberioError.

    A new user and key are created at the first start, and after the key was revoked. Nothing is written unless it
    differs, because a change to IAM waits for an exclusive origin, which may be unreachable.
    """
    key = stored_client_key(directory, bucket)
    if key is None or not _is_active(iam, key):
        user = f"cache-{_label(bucket)[:40]}-{secrets.token_hex(4)}"  # a recovered site has the lost one's user, too
        iam.call("CreateUser", UserName=user)
        key = msgspec.convert(iam.call("CreateAccessKey", UserName=user)["AccessKey"], ClientKey)
        _save(_client_file(directory, bucket), msgspec.json.encode(key).decode())
    if (policy := _policy(bucket, is_read_only)) != _policy_of(iam, key.user_name):
        iam.call("PutUserPolicy", UserName=key.user_name, PolicyName=_POLICY_NAME, PolicyDocument=policy)
    return key


def _label(bucket: str) -> str:
    return "ALL" if bucket == ALL_BUCKETS else bucket


def _client_file(directory: Path, bucket: str) -> Path:
    return directory / f"client-{_label(bucket)}.json"


def _save(file: Path, text: str) -> None:
    try:
        if not file.exists() or file.read_bytes() != f"{text}\n".encode():  # a later start may find the disk full
            write_private(file, f"{text}\n", may_replace=True)
    except OSError as error:
        raise ConfigError(f"{file} cannot be written: {error.strerror}") from None


def _is_active(iam: Iam, key: ClientKey) -> bool:
    if all(user["UserName"] != key.user_name for user in iam.every("ListUsers", "Users")):
        return False
    listed = iam.every("ListAccessKeys", "AccessKeyMetadata", UserName=key.user_name)
    return any(each["AccessKeyId"] == key.access_key_id and each["Status"] == "Active" for each in listed)


def _policy_of(iam: Iam, user: str) -> str | None:
    if _POLICY_NAME not in iam.every("ListUserPolicies", "PolicyNames", UserName=user):
        return None
    return unquote(iam.call("GetUserPolicy", UserName=user, PolicyName=_POLICY_NAME)["PolicyDocument"])


def _policy(bucket: str, is_read_only: bool) -> str:
    allow: dict[str, object] = {"Effect": "Allow", "Resource": [f"arn:aws:s3:::{bucket}", f"arn:aws:s3:::{bucket}/*"]}
    statements = [allow | {"Action": _READS}]
    if not is_read_only:
        is_private = {"StringEquals": {"s3:x-amz-acl": _PRIVATE_ACLS}}
        statements += [allow | {"Action": _WRITES}, allow | {"Action": "s3:PutObjectAcl", "Condition": is_private}]
    return json.dumps({"Version": "2012-10-17", "Statement": statements})
