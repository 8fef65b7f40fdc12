"""Access control lists, and the settings of a bucket that restrict them (S3 User Guide, "ACL overview"). Pure."""

from functools import lru_cache
from typing import Final, Literal

import msgspec

from impl.access.policy import Decision
from impl.access.principal import Principal

ALL_USERS: Final = "http://acs.amazonaws.com/groups/global/AllUsers"
AUTHENTICATED_USERS: Final = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers"
LOG_DELIVERY: Final = "http://acs.amazonaws.com/groups/s3/LogDelivery"
LOG_SERVICE: Final = "logging.s3.amazonaws.com"
"""The service principal that delivers access logs, and the only member of the group LOG_DELIVERY."""
GROUPS: Final = (ALL_USERS, AUTHENTICATED_USERS, LOG_DELIVERY)
OWNER: Final = ""
"""The grantee that stands for the owner, so that no grant stays behind when a bucket is given to another account."""
OBJECT_ACL: Final = "x-amz-acl"
"""The name of the attribute that stores an object's ACL. A private object does not have the attribute."""
FULL_CONTROL: Final = "FULL_CONTROL"
PERMISSIONS: Final = ("READ", "WRITE", "READ_ACP", "WRITE_ACP", FULL_CONTROL)

BY_BUCKET: Final = {
    **dict.fromkeys(("s3:ListBucket", "s3:ListBucketVersions", "s3:ListBucketMultipartUploads"), "READ"),
    **dict.fromkeys(("s3:PutObject", "s3:DeleteObject", "s3:AbortMultipartUpload"), "WRITE"),
    "s3:GetBucketAcl": "READ_ACP",
    "s3:PutBucketAcl": "WRITE_ACP",
}
"""The actions that a bucket's ACL can allow, each mapped to the ACL permission that it requires."""
BY_OBJECT: Final = {
    **dict.fromkeys(("s3:GetObject", "s3:GetObjectVersion"), "READ"),
    **dict.fromkeys(("s3:GetObjectAcl", "s3:GetObjectVersionAcl"), "READ_ACP"),
    **dict.fromkeys(("s3:PutObjectAcl", "s3:PutObjectVersionAcl"), "WRITE_ACP"),
}
"""The actions that an object's ACL can allow, each mapped to the ACL permission that it requires."""

Ownership = Literal["", "BucketOwnerEnforced", "BucketOwnerPreferred", "ObjectWriter"]
"""A bucket's Object Ownership setting. If it is "" (unset), the bucket's owner owns new objects, and ACLs apply."""


class PublicAccessBlockConfiguration(msgspec.Struct, frozen=True, rename="pascal"):
    """A bucket's Block Public Access settings.

    The two `block_` fields refuse new public ACLs and policies. The other two disable the effect of existing ones.
    """

    block_public_acls: bool = False
    ignore_public_acls: bool = False
    block_public_policy: bool = False
    restrict_public_buckets: bool = False


class Grant(msgspec.Struct, frozen=True, array_like=True):
    """An entry of an ACL, which gives one of `PERMISSIONS` to a canonical user id, one of `GROUPS`, or `OWNER`."""

    grantee: str
    permission: str


class Acl(msgspec.Struct, frozen=True, omit_defaults=True):
    """The access control list of a bucket or an object.

    `writer` is the account that owns the object, or "" if the bucket's owner does. The writer and the bucket's owner
    both have full control, regardless of the grants.
    """

    grants: tuple[Grant, ...]
    writer: str = ""

    @property
    def is_public(self) -> bool:
        """Whether the ACL grants any permission to all users, or to all authenticated users."""
        return any(grant.grantee in (ALL_USERS, AUTHENTICATED_USERS) for grant in self.grants)

    def decide(self, principal: Principal, permission: str, ignores_public: bool) -> Decision:
        """Return whether the ACL grants a permission, such as "READ", to a caller.

        The implicit rights of the bucket's owner are left to the evaluator.

        Args:
            ignores_public: Whether grants to all users and to all authenticated users are disregarded.

        Returns:
            `ALLOW` if the caller has the permission. `ALLOW_ACCOUNT` if only the caller's account has it, so that the
            caller's own policies must allow the action too. Otherwise `SILENT`, because an ACL never denies.
        """
        grantees = {grant.grantee for grant in self.grants if grant.permission in (permission, FULL_CONTROL)}
        if not ignores_public and (ALL_USERS in grantees or (principal.account and AUTHENTICATED_USERS in grantees)):
            return Decision.ALLOW
        if LOG_DELIVERY in grantees and principal.arn == LOG_SERVICE:
            return Decision.ALLOW
        if principal.account_names.isdisjoint((*grantees, self.writer)):
            return Decision.SILENT
        return Decision.ALLOW if principal.policies is None else Decision.ALLOW_ACCOUNT


def _canned(grantee: str = OWNER, *permissions: str) -> Acl:
    return Acl((Grant(OWNER, FULL_CONTROL), *(Grant(grantee, permission) for permission in permissions)))


PRIVATE: Final = _canned()
PUBLIC_READ: Final = _canned(ALL_USERS, "READ")
CANNED: Final = {
    "private": PRIVATE,
    "public-read": PUBLIC_READ,
    "public-read-write": _canned(ALL_USERS, "READ", "WRITE"),
    "authenticated-read": _canned(AUTHENTICATED_USERS, "READ"),
    "log-delivery-write": _canned(LOG_DELIVERY, "WRITE", "READ_ACP"),
}
_NAMES: Final = {acl: name for name, acl in CANNED.items()}


def encode_acl(acl: Acl) -> str:
    """Encode an ACL for storage in an attribute: as the name of a canned ACL if it equals one, otherwise as JSON."""
    return _NAMES.get(acl) or msgspec.json.encode(acl).decode()


@lru_cache(maxsize=256)
def decode_acl(text: str | None) -> Acl:
    """Decode an ACL that `encode_acl` has encoded. None, for a missing attribute, gives the private ACL."""
    return PRIVATE if text is None else CANNED.get(text) or msgspec.json.decode(text, type=Acl)
