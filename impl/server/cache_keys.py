"""The two keys of `amberio cache`: one that it prints for clients, and the administrator's, which it never prints.

A root key can attach any bucket that the nodes' cloud credentials reach. So clients get the key of an IAM user, whose
policy covers only the objects of one bucket. IAM shows a secret only once, so a private file keeps it for later starts.
"""

import json
import secrets
import shlex
from pathlib import Path
from typing import Final
from urllib.parse import unquote

import msgspec

from impl.access.credentials import Credential
from impl.base.errors import ConfigError
from impl.cli.iam_client import Iam, exports
from impl.server.quickstart import write_private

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
"""These share an object with nobody else, and some clients send one with every write."""


class ClientKey(msgspec.Struct, frozen=True, rename="pascal"):
    """An access key of an IAM user, with the field names of CreateAccessKey."""

    user_name: str
    access_key_id: str
    secret_access_key: str


def stored_client_key(directory: Path, bucket: str) -> ClientKey | None:
    """Return the key that an earlier start printed for a bucket, or None if its file is missing or unreadable."""
    try:
        return msgspec.json.decode(_client_file(directory, bucket).read_bytes(), type=ClientKey)
    except (OSError, msgspec.DecodeError):
        return None


def ensure_client_key(iam: Iam, directory: Path, bucket: str, *, is_read_only: bool) -> ClientKey:
    """Return the clients' key for a bucket, and bring its policy up to date. Raises AmberioError.

    A new user and key are created at the first start, and after the key was revoked. Nothing is written unless it
    differs, because a change to IAM waits for an exclusive origin, which may be unreachable.
    """
    key = stored_client_key(directory, bucket)
    if key is None or not _is_active(iam, key):
        user = f"cache-{bucket[:40]}-{secrets.token_hex(4)}"  # a recovered site still has the user of the lost one
        iam.call("CreateUser", UserName=user)
        key = msgspec.convert(iam.call("CreateAccessKey", UserName=user)["AccessKey"], ClientKey)
        _save(_client_file(directory, bucket), msgspec.json.encode(key).decode())
    if (policy := _policy(bucket, is_read_only)) != _policy_of(iam, key.user_name):
        iam.call("PutUserPolicy", UserName=key.user_name, PolicyName=_POLICY_NAME, PolicyDocument=policy)
    return key


def export_admin_key(directory: Path, key: Credential) -> Path:
    """Write a root key into a private file that a shell can source, and return the file. Raises ConfigError."""
    file = directory / "admin.env"
    _save(file, exports({"AccessKeyId": key.identity.access_key_id, "SecretAccessKey": shlex.quote(key.secret)}))
    return file


def _client_file(directory: Path, bucket: str) -> Path:
    return directory / f"client-{bucket}.json"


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
