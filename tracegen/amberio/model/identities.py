"""The model's IAM state: tenants, users, groups, roles, policies, providers, access keys and sessions."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from tracegen.amberio.model.steps import Caller, Chosen, Document, Moment

HOLDERS: Final = ("User", "Group", "Role")
PROVIDER: Final = "OpenIDConnectProvider"
PADDED_CHARS: Final = 20_000
"""The length to which clients pad each policy with white space in runs with the feature `large_bodies`.

The server keeps the white space, so the account's record becomes a large object.
"""
ISSUERS: Final = ("https://issuer.test", "https://unreachable.test")
"""The OpenID Connect issuers that the server under test allows (the setting `access.oidc_issuers`)."""
BUILT_IN_ARN: Final = "arn:aws:iam::aws:policy/"
EPOCH: Final = Chosen(0, "the date of what has always existed")


class PolicyVersion(NamedTuple):
    """A version of a managed IAM policy: its document and its time of creation."""

    document: Document
    created: Moment | Chosen


@dataclass(frozen=True)
class Entity:
    """An IAM user, group, role, managed policy or OpenID Connect provider.

    Attributes:
        kind: "User", "Group", "Role", "Policy" or `PROVIDER`.
        fields: Other response fields, such as `Description`, which are returned as they were set.
        inline: The inline policies by name.
        attached: The ARNs of the attached managed policies.
        boundary: The ARN of the permissions boundary, if there is one.
        groups: The ids of a user's groups.
        bindings: The ids of the users and roles that a role's trust policy named when it was set, by ARN.
        versions: The versions of a managed policy, by version id.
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
    """An account that an operator has created at run time. Its `status` is Active, Inactive or Deleted."""

    created: Moment
    status: str = "Active"


class AccessKey(NamedTuple):
    """An access key that was created through IAM.

    Attributes:
        user: The id of the key's user, or None if the key belongs to the tenant account itself.
        policy: An optional policy that further restricts requests with this key.
        status: "Active", "Inactive" or "Deleted".
    """

    account: str
    user: Chosen | None
    created: Moment
    policy: Document | None = None
    status: str = "Active"


@dataclass(frozen=True)
class Session:
    """A set of temporary credentials that STS has issued.

    Attributes:
        origin: The long-term access key with which the session began, or `ANONYMOUS` for a web identity.
        provider: The id of the OpenID Connect provider, if the session began with a web identity token.
        roles: The ids of the roles assumed since then, in order. The session acts as the last.
        limits: Sets of session policies, each of which must allow a request. A policy is a document, or the ARN of a
            managed policy.
        transitive: The names of the tags that pass on to the next session in a chain of roles.
        keys: The IAM condition keys that the session adds.
        issued_by: The name of the STS operation that issued the session.
        last_day: The last day of the run on which the session is valid.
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
    """Return an IAM policy document with the given statements."""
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
