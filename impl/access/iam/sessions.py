"""Temporary credentials. A session is not stored: its token is the session itself, sealed with the cluster's key.

A token has no permissions in it, only references and limits. The key and the role behind it are looked up for every
request, so a session never outlives them, and never keeps a right that they have lost.
"""

import zlib
from typing import Final

import msgspec

from impl.access.iam.errors import PackedPolicyTooLarge
from impl.base.errors import BadSeal, KeyUnavailable
from impl.base.s3_errors import InvalidToken
from impl.keys.cluster_keys import ClusterKeys

TOKEN_CHARS_MAX: Final = 4096


class Reference(msgspec.Struct, frozen=True, array_like=True):
    """A role or a provider, but no later one of the same name."""

    account: str
    name: str
    unique_id: str


class SessionPolicies(msgspec.Struct, frozen=True, array_like=True):
    """One limit of a session: the text of a policy ("" for none), and the ARNs of managed ones."""

    document: str = ""
    arns: tuple[str, ...] = ()


class IamSession(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """What a session derives from, and what narrows it.

    It began with the long-term key `origin`, whose secret had this `fingerprint`, or with a token of `provider`. It
    acts as the last of the `roles` that were assumed since, else as the key's owner. `name` is that of a role's session
    or of a federated user. `issued_by` is the action of STS; "" if the server vended it. `context` has further
    condition keys, and `transitive` names the `tags` that pass on to the next role.
    """

    origin: str = ""
    fingerprint: str = ""
    provider: Reference | None = None
    roles: tuple[Reference, ...] = ()
    name: str = ""
    limits: tuple[SessionPolicies, ...] = ()
    tags: dict[str, str] = {}
    transitive: tuple[str, ...] = ()
    context: dict[str, str | tuple[str, ...]] = {}
    issued_by: str = ""
    issued_s: int = 0
    expires_s: int = 0


class Temporary(msgspec.Struct, frozen=True):
    """The credentials of a session, for its client."""

    access_key_id: str
    secret: str
    token: str
    expires_s: int

    def __repr__(self) -> str:
        return f"Temporary({self.access_key_id!r})"


async def seal_session(keys: ClusterKeys, session: IamSession, access_key_id: str, secret: str) -> Temporary:
    """A session's credentials; the token opens only with this key id. Raises PackedPolicyTooLarge, KeyUnavailable."""
    packed = msgspec.msgpack.encode((secret, zlib.compress(msgspec.msgpack.encode(session))))
    token = await keys.seal_token(packed, f"session {access_key_id}")
    if len(token) > TOKEN_CHARS_MAX:
        raise PackedPolicyTooLarge(f"The session's token would have {len(token)} characters; {TOKEN_CHARS_MAX} fit.")
    return Temporary(access_key_id, secret, token, session.expires_s)


def open_session(keys: ClusterKeys, access_key_id: str, token: str) -> tuple[IamSession, str]:
    """The session in a token, and its secret. Raises InvalidToken."""
    try:
        secret, packed = msgspec.msgpack.decode(keys.open(token, f"session {access_key_id}"), type=tuple[str, bytes])
        return msgspec.msgpack.decode(zlib.decompress(packed), type=IamSession), secret
    except (BadSeal, KeyUnavailable, msgspec.DecodeError):
        raise InvalidToken() from None
