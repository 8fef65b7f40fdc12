"""The records of an account, as they are stored. Times are seconds since the epoch; policies are texts, as put."""

from typing import ClassVar

import msgspec

from impl.access.principal import Bindings


class Record(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True, gc=False):
    """Anything in an account. Within a `kind`, names are unique whatever their case.

    A record with a field of a newer server is unreadable, since that field may be a restriction.
    """

    kind: ClassVar[str]
    name: str
    created_s: int = 0


class Tenant(Record, frozen=True, kw_only=True, tag=True):
    """Marks an account that an operator has created, and that needs no key in the keys file."""

    kind = "tenant"
    is_suspended: bool = False


class DeletedTenant(Record, frozen=True, kw_only=True, tag=True):
    """All that is left of a deleted tenant. Its name, from which its ids are derived, is never reused."""

    kind = "deleted tenant"


class AccessKey(Record, frozen=True, kw_only=True, tag=True):
    """A key, named by its id, of a user or of the account itself (`user` is ""). A `policy` limits what it may do.

    The secret is not stored: it is derived from `salt` and the account's sealed key.
    """

    kind = "access key"
    user: str
    salt: str
    is_active: bool = True
    policy: str = ""


class Entity(Record, frozen=True, kw_only=True):
    """A record with an ARN. `unique_id` distinguishes it from earlier and later ones of the same name."""

    id_prefix: ClassVar[str]
    unique_id: str = ""
    path: str = "/"
    tags: dict[str, str] = {}


class PolicyHolder(Entity, frozen=True, kw_only=True):
    """A user, group or role: its inline policies by name, and the ARNs of its managed policies and its boundary."""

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
    """A role. The policy `trust` says who may assume it."""

    kind = "role"
    id_prefix = "AROA"
    inline_chars_max = 10_240
    trust: str = ""
    trust_bindings: Bindings = ()
    description: str = ""
    session_s_max: int = 3600


class PolicyVersion(msgspec.Struct, frozen=True, array_like=True):
    """One text of a managed policy."""

    document: str
    created_s: int


class ManagedPolicy(Entity, frozen=True, kw_only=True, tag=True):
    """A policy that can be attached. Of its `versions`, `default` is in force; no id is used twice."""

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
