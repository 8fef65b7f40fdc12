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
    """A reference to a role or an OpenID provider. `unique_id` keeps it from matching a later one of the same name."""

    account: str
    name: str
    unique_id: str


class SessionPolicies(msgspec.Struct, frozen=True, array_like=True):
    """The policies that form one limit of a session: an inline document ("" if none), and managed policies' ARNs.

    At least one of the policies must allow a request, so an empty value allows nothing.
    """

    document: str = ""
    arns: tuple[str, ...] = ()


class IamSession(msgspec.Struct, frozen=True, omit_defaults=True, forbid_unknown_fields=True):
    """The contents of a session token: where the session's rights come from, and what restricts them.

    Attributes:
        origin: The id of the long-term key with which the session began, or "" if it began with an OpenID token.
        fingerprint: A hash of that key's secret and account. The session is invalid once they change.
        provider: The OpenID provider whose token began the session, or None.
        roles: The roles that were assumed, in order. The session acts as the last, or else as the key's owner.
        name: The name of the role's session or of the federated user, or "".
        limits: The sets of session policies, each of which must allow a request.
        transitive: The names of the `tags` that pass on to the next assumed role.
        context: Further values of condition keys.
        issued_by: The STS action that issued the session, or "" if the server vended it.
        loan: The terms on which a component has lent the session to another caller, or b"". Only that component can
            decode them (`LookUpLoan`).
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
    loan: bytes = b""


class Temporary(msgspec.Struct, frozen=True):
    """The temporary credentials that a session's client receives. `expires_s` is in seconds since 1970."""

    access_key_id: str
    secret: str
    token: str
    expires_s: int

    def __repr__(self) -> str:
        return f"Temporary({self.access_key_id!r})"


async def seal_session(keys: ClusterKeys, session: IamSession, access_key_id: str, secret: str) -> Temporary:
    """Encrypt a session and its secret into a token, and return the session's credentials.

    The token is valid only together with this access key id.

    Raises:
        PackedPolicyTooLarge: The token would be longer than `TOKEN_CHARS_MAX`.
        KeyUnavailable: The master key that seals tokens is not available.
    """
    packed = msgspec.msgpack.encode((secret, zlib.compress(msgspec.msgpack.encode(session))))
    token = await keys.seal_token(packed, f"session {access_key_id}")
    if len(token) > TOKEN_CHARS_MAX:
        raise PackedPolicyTooLarge(f"The session's token would have {len(token)} characters; {TOKEN_CHARS_MAX} fit.")
    return Temporary(access_key_id, secret, token, session.expires_s)


def open_session(keys: ClusterKeys, access_key_id: str, token: str) -> tuple[IamSession, str]:
    """Decrypt a session token, and return the session and its secret. Expiry and revocation are not checked.

    Raises:
        InvalidToken: The token cannot be decrypted or decoded, or belongs to another access key id.
    """
    try:
        secret, packed = msgspec.msgpack.decode(keys.open(token, f"session {access_key_id}"), type=tuple[str, bytes])
        return msgspec.msgpack.decode(zlib.decompress(packed), type=IamSession), secret
    except (BadSeal, KeyUnavailable, msgspec.DecodeError):
        raise InvalidToken() from None
