"""The stored IAM records of an account. Times are in seconds since 1970, and policies are the submitted text."""

from typing import ClassVar

import msgspec

from impl.access.principal import Bindings


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """The base class of all records in an IAM account. Names are unique within a `kind`, ignoring case.

    Decoding fails if a newer server has added a field, because ignoring that field might drop a restriction.
    """

    kind: ClassVar[str]
    name: str
    created_s: int = 0


class Tenant(Record, frozen=True, kw_only=True, tag=True):
    """The record that marks an account as created by an operator, so that it needs no key in the credentials file."""

    kind = "tenant"
    is_suspended: bool = False


class DeletedTenant(Record, frozen=True, kw_only=True, tag=True):
    """The record that keeps a deleted tenant's name, from which its ids are derived, from ever being reused."""

    kind = "deleted tenant"


class AccessKey(Record, frozen=True, kw_only=True, tag=True):
    """The record of an IAM access key, whose `name` is the access key id.

    `user` is the key's user, or "" for a key of the account itself. `policy`, if not "", limits what the key may do.
    The secret is not stored, but derived from `salt` and the account's sealed key.
    """

    kind = "access key"
    user: str
    salt: str
    is_active: bool = True
    policy: str = ""


class Entity(Record, frozen=True, kw_only=True):
    """An IAM record that has an ARN. `unique_id` distinguishes it from earlier and later entities of the same name."""

    id_prefix: ClassVar[str]
    unique_id: str = ""
    path: str = "/"
    tags: dict[str, str] = {}


class PolicyHolder(Entity, frozen=True, kw_only=True):
    """The base class of the entities that can have policies: users, groups and roles.

    `inline` maps the names of inline policies to their text. `attached` has the ARNs of the attached managed policies.
    `boundary` is the ARN of the permissions boundary, or "".
    """

    inline_chars_max: ClassVar[int]
    inline: dict[str, str] = {}
    attached: tuple[str, ...] = ()
    boundary: str = ""


class User(PolicyHolder, frozen=True, kw_only=True, tag=True):
    """A user, with the names of its groups."""

    kind = "user"
    id_prefix = "AIDA"
    inline_chars_max = 2048
    groups: tuple[str, ...] = ()


class Group(PolicyHolder, frozen=True, kw_only=True, tag=True):
    """A group, whose policies apply to all its users."""

    kind = "group"
    id_prefix = "AGPA"
    inline_chars_max = 5120


class Role(PolicyHolder, frozen=True, kw_only=True, tag=True):
    """An IAM role. `trust` is the text of the policy that says who may assume the role."""

    kind = "role"
    id_prefix = "AROA"
    inline_chars_max = 10_240
    trust: str = ""
    trust_bindings: Bindings = ()
    description: str = ""
    session_s_max: int = 3600


class PolicyVersion(msgspec.Struct, frozen=True, array_like=True):
    """A version of a managed policy: its JSON text, and the time at which it was created."""

    document: str
    created_s: int


class ManagedPolicy(Entity, frozen=True, kw_only=True, tag=True):
    """A named, versioned policy that can be attached to users, groups and roles.

    `versions` is keyed by version id, such as "v1", and `default` is the id of the version in effect. `versions_made`
    counts all versions ever created, so that no id is reused.
    """

    kind = "policy"
    id_prefix = "ANPA"
    description: str = ""
    versions: dict[str, PolicyVersion] = {}
    default: str = "v1"
    versions_made: int = 1
    is_built_in: bool = False


class Provider(Entity, frozen=True, kw_only=True, tag=True):
    """An OpenID Connect issuer, named by its URL without the scheme, and the audiences that are accepted from it."""

    kind = "oidc-provider"
    id_prefix = "AOPA"
    url: str = ""
    client_ids: tuple[str, ...] = ()
    thumbprints: tuple[str, ...] = ()


AnyRecord = Tenant | DeletedTenant | AccessKey | User | Group | Role | ManagedPolicy | Provider
