"""What IAM holds: tenants, users, groups, roles, policies, providers, access keys and sessions."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from tracegen.systems.amberio.model.steps import Caller, Chosen, Document, Moment

HOLDERS: Final = ("User", "Group", "Role")
PROVIDER: Final = "OpenIDConnectProvider"
PADDED_CHARS: Final = 20_000
"""With `large_bodies`, clients pad each policy to this. White space is kept, so an account becomes a large object."""
ISSUERS: Final = ("https://issuer.test", "https://unreachable.test")
"""The setting `access.oidc_issuers`."""
BUILT_IN_ARN: Final = "arn:aws:iam::aws:policy/"
EPOCH: Final = Chosen(0, "the date of what has always existed")


class PolicyVersion(NamedTuple):
    """One text of a managed policy."""

    document: Document
    created: Moment | Chosen


@dataclass(frozen=True)
class Entity:
    """`kind` is one of HOLDERS, "Policy" or PROVIDER. `fields` are returned as they were set.

    `attached` and `boundary` are ARNs. `bindings` are those of a role's trust policy.
    """

    kind: str
    account: str
    name: str
    id: Chosen
    created: Moment | Chosen
    arn: str
    path: str = "/"
    fields: Document = field(default_factory=dict)
    tags: Mapping[str, str] = field(default_factory=dict)
    inline: Mapping[str, Document] = field(default_factory=dict)
    attached: frozenset[str] = frozenset()
    boundary: str | None = None
    groups: frozenset[Chosen] = frozenset()
    bindings: Mapping[str, Chosen] = field(default_factory=dict)
    versions: Mapping[str, PolicyVersion] = field(default_factory=dict)
    versions_made: int = 1


class Tenant(NamedTuple):
    """`status` is Active, Inactive or Deleted."""

    created: Moment
    status: str = "Active"


class AccessKey(NamedTuple):
    """A key of a user, or else of a tenant itself. `status` is Active, Inactive or Deleted."""

    account: str
    user: Chosen | None
    created: Moment
    policy: Document | None = None
    status: str = "Active"


@dataclass(frozen=True)
class Session:
    """It began with the key `origin`, or with a token of `provider`, and acts as the last of the `roles` assumed since.

    Each of the `limits` has documents, and ARNs of managed policies. `keys` are its own condition keys.
    """

    origin: Caller
    account: str = ""
    provider: Chosen | None = None
    roles: tuple[Chosen, ...] = ()
    name: str = ""
    limits: tuple[tuple[Document | str, ...], ...] = ()
    tags: Mapping[str, str] = field(default_factory=dict)
    transitive: tuple[str, ...] = ()
    keys: Document = field(default_factory=dict)
    issued_by: str = ""
    last_day: int = 0


def policy_of(*statements: Document) -> Document:
    """The policy with these statements."""
    return {"Version": "2012-10-17", "Statement": list(statements)}


def _built_in(name: str, actions: str) -> Entity:
    statement = {"Effect": "Deny" if "Deny" in name else "Allow", "Action": actions.split(), "Resource": "*"}
    fields, versions = {"DefaultVersionId": "v1"}, {"v1": PolicyVersion(policy_of(statement), EPOCH)}
    return Entity("Policy", "aws", name, Chosen(0, name), EPOCH, BUILT_IN_ARN + name, fields=fields, versions=versions)


BUILT_IN: Final = {
    BUILT_IN_ARN + name: _built_in(name, actions)
    for name, actions in {
        "AdministratorAccess": "*",
        "AmazonS3FullAccess": "s3:*",
        "AmazonS3ReadOnlyAccess": "s3:Get* s3:List*",
        "AmberioAdminFullAccess": "admin:*",
        "AmberioAdminReadOnlyAccess": "admin:Get* admin:List*",
        "AWSDenyAll": "*",
        "IAMFullAccess": "iam:*",
        "IAMReadOnlyAccess": "iam:Get* iam:List* iam:Simulate*",
        "ReadOnlyAccess": "s3:Get* s3:List* iam:Get* iam:List* iam:Simulate*",
    }.items()
}
