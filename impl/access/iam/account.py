"""An account's records at one moment, and the changes that one call makes to them. Pure.

Every account also has built-in managed policies: AWS's for the services offered here, and two for operators.
"""

import base64
import hmac
import json
import re
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, TypeVar

from impl.access.iam.errors import NoSuchEntity
from impl.access.iam.records import AccessKey, Entity, ManagedPolicy, PolicyVersion, Record
from impl.access.names import account_id, canonical_user_id, iam_arn

BUILT_IN_ARN: Final = "arn:aws:iam::aws:policy/"
_S3_READS: Final = ("s3:Get*", "s3:List*")
_IAM_READS: Final = ("iam:Get*", "iam:List*", "iam:Simulate*")

R = TypeVar("R", bound=Record)
E = TypeVar("E", bound=Entity)
Changes = dict[str, Record | None]
"""Changes to an account: the new record for each key from `place_of`, or None to delete the record."""
_KEY_ID: Final = re.compile("A[KS]IA[A-Z2-7]{16}")
_ID_BYTES: Final = 5


def _policy(name: str, *actions: str, effect: str = "Allow") -> ManagedPolicy:
    document = {"Version": "2012-10-17", "Statement": [{"Effect": effect, "Action": actions, "Resource": "*"}]}
    unique_id = ManagedPolicy.id_prefix + canonical_user_id(name)[:17].upper()
    versions = {"v1": PolicyVersion(json.dumps(document), 0)}
    return ManagedPolicy(name=name, unique_id=unique_id, versions=versions, is_built_in=True)


BUILT_IN: Final = {
    BUILT_IN_ARN + policy.name: policy
    for policy in (
        _policy("AdministratorAccess", "*"),
        _policy("AmazonS3FullAccess", "s3:*"),
        _policy("AmazonS3ReadOnlyAccess", *_S3_READS),
        _policy("AmberioAdminFullAccess", "admin:*"),
        _policy("AmberioAdminReadOnlyAccess", "admin:Get*", "admin:List*"),
        _policy("AWSDenyAll", "*", effect="Deny"),
        _policy("IAMFullAccess", "iam:*"),
        _policy("IAMReadOnlyAccess", *_IAM_READS),
        _policy("ReadOnlyAccess", *_S3_READS, *_IAM_READS),
    )
}
"""The read-only managed policies that every account has, by ARN."""


def place_of(kind: type[Record], name: str) -> str:
    """Return the key of a record in `Account.records`: its kind and lower-case name, such as "user/alice"."""
    return f"{kind.kind}/{name.lower()}"


@dataclass(frozen=True)
class Account:
    """An immutable snapshot of an account's IAM records.

    `records` is keyed by `place_of`. The secrets of the account's access keys are derived from the secret `key`.
    """

    name: str
    records: Mapping[str, Record] = field(default_factory=dict, repr=False)
    key: bytes = field(default=b"", repr=False)

    def find(self, kind: type[R], name: str) -> R | None:
        """Return the record of this kind and name, ignoring case, or None if there is none."""
        record = self.records.get(place_of(kind, name))
        return record if isinstance(record, kind) else None

    def get(self, kind: type[R], name: str) -> R:
        """Return the record of this kind and name, ignoring case. Raise `NoSuchEntity` if there is none."""
        if (record := self.find(kind, name)) is None:
            raise NoSuchEntity(f"The {kind.kind} with name {name} cannot be found.")
        return record

    def every(self, kind: type[R]) -> list[R]:
        """Return all records of a kind, including its subclasses, in no particular order."""
        return [record for record in self.records.values() if isinstance(record, kind)]

    def arn(self, entity: Entity) -> str:
        """Return the ARN of an entity of this account, or of a built-in policy."""
        if BUILT_IN.get(BUILT_IN_ARN + entity.name) is entity:
            return BUILT_IN_ARN + entity.name
        return iam_arn(self.name, f"{entity.kind}{entity.path}{entity.name}")

    def at(self, kind: type[E], arn: str) -> E | None:
        """Return the entity or built-in policy of this kind with exactly this ARN, or None if there is none.

        Case and path must match, because another spelling could evade a policy that names the ARN.
        """
        # the name of a provider may contain slashes, and so may the path of anything else
        found = (BUILT_IN.get(arn), self.find(kind, arn.rpartition("/")[2]), self.find(kind, arn.partition("/")[2]))
        return next((entity for entity in found if isinstance(entity, kind) and self.arn(entity) == arn), None)

    def secret_of(self, key: AccessKey) -> str:
        """Return the secret of one of this account's access keys. The secret is derived, not stored."""
        return derive_secret(self.key, f"{key.name} {key.salt}")

    def changed(self, changes: Changes) -> "Account":
        """Return a copy of the account with the changes applied."""
        records = dict(self.records)
        for place, record in changes.items():
            if record is None:
                records.pop(place, None)
            else:
                records[place] = record
        return Account(self.name, records, self.key)


def derive_secret(key: bytes, purpose: str) -> str:
    """Derive a secret from a key and a purpose by HMAC. Like AWS's secrets, it has 40 characters of base 64."""
    return base64.b64encode(hmac.digest(key, purpose.encode(), "sha256")[:30]).decode()


def new_key_id(prefix: str, account: str, random_hex: str) -> str:
    """Return a new access key id for the named account.

    As in AWS, the key id encodes the account's id, so no index of all keys is needed.

    Args:
        prefix: "AKIA" for a long-term key, or "ASIA" for a session.
        random_hex: At least five random bytes, in hexadecimal.
    """
    packed = int(account_id(account)).to_bytes(_ID_BYTES) + bytes.fromhex(random_hex)[-_ID_BYTES:]
    return prefix + base64.b32encode(packed).decode()


def account_id_in(access_key_id: str) -> str | None:
    """Return the account id that is encoded in an access key id, or None if the key id does not have IAM's format."""
    if not _KEY_ID.fullmatch(access_key_id):
        return None
    return f"{int.from_bytes(base64.b32decode(access_key_id[4:])[:_ID_BYTES]):012d}"
