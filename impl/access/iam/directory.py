"""Finds the credential for a key or session of IAM, and issues sessions. Spec: Lookup in Access.tla.

Every request reads the register of each account that its credential depends on. The read is linearizable, so a
revocation that was acknowledged before the request began is seen; a node that cannot read admits nothing.
"""

from typing import Final, TypeVar

import msgspec
from msgspec.structs import replace

from impl.access.credentials import Credential, Credentials, Identity, KeyRing
from impl.access.iam import principals
from impl.access.iam.account import Account, account_id_in, derive_secret, new_key_id
from impl.access.iam.records import AccessKey, Entity, Provider, Role, Tenant
from impl.access.iam.sessions import IamSession, Reference, SessionPolicies, Temporary, open_session, seal_session
from impl.access.iam.store import START, AccountRegisters, AccountStore
from impl.access.names import account_id
from impl.access.policy import parse_identity
from impl.access.principal import NOBODY, UncheckedLoan
from impl.base.environment import Clock, Random
from impl.base.s3_errors import ExpiredToken, InvalidAccessKeyId, InvalidToken
from impl.keys.cluster_keys import ClusterKeys

E = TypeVar("E", bound=Entity)

CACHED_CREDENTIALS_MAX: Final = 16_384
_REVOKED: Final = "The session was revoked: the key, role or provider that it derives from is inactive or deleted."


class _Cached(msgspec.Struct, frozen=True):
    """A cached credential, valid while the credentials file and each (account path, generation) are unchanged."""

    credential: Credential
    file: Credentials
    generations: tuple[tuple[str, int], ...]
    expires_s: int | None


class Directory:
    """The service through which a node looks up access keys, sessions and accounts, and issues new sessions.

    `ring` holds the keys of the node's credentials file. IAM's keys are read from the replicated accounts.
    """

    def __init__(self, node: AccountRegisters, ring: KeyRing, keys: ClusterKeys, clock: Clock, random: Random) -> None:
        self.accounts = AccountStore(node, keys, random)
        self.ring = ring
        self.keys = keys
        self.clock = clock
        self.random = random
        self._node = node
        self._cached: dict[tuple[str, str], _Cached] = {}

    async def credential(self, access_key_id: str, token: str = "") -> Credential:
        """Return the secret and the current rights of an access key, or of a session if `token` is not "".

        The result reflects every IAM change that was acknowledged before the call. Errors from reading accounts
        propagate. A session that was lent has an `UncheckedLoan`, which `Verifier.credential` replaces.

        Raises:
            InvalidAccessKeyId: The key is unknown or inactive, or its account is suspended.
            InvalidToken: The token is invalid, or the key, role or provider behind it was revoked.
            ExpiredToken: The session has expired.
        """
        cached = self._cached.get((access_key_id, token))
        for path, generation in () if cached is None else cached.generations:
            head = await self._node.head(path)
            if generation != (0 if head is None else head.generation):
                cached = None
        if cached is None or cached.file is not self.ring.keys:
            cached = await self._look_up(access_key_id, token)
        if cached.expires_s is not None and self.clock.now_ms() >= cached.expires_s * 1000:
            raise ExpiredToken()
        return cached.credential

    async def refreshed(self, identity: Identity) -> Identity:
        """Look up an authenticated caller again, and return its identity with its current rights.

        The errors are those of `credential`, for example if the key has been revoked in the meantime.
        """
        return (await self.credential(identity.access_key_id, identity.token)).identity

    async def account(self, id_: str) -> Account | None:
        """Return the active account with this id, or None if it has no IAM records or is not active.

        An account is active if it is a tenant that is not suspended, or has a key in the credentials file.
        """
        return await _Lookup(self.accounts, self.ring.keys).account(id_)

    async def stored_account(self, id_: str) -> Account | None:
        """Return the account with this id, even if it is suspended or has no records yet, or None if it is unknown."""
        if (revision := await self.accounts.read(id_)) is not None:
            return revision.account
        name = self.ring.keys.account_with_id(id_)
        return None if name is None else Account(name)

    async def session_of(self, identity: Identity) -> IamSession:
        """Return the session in a caller's token, or for a long-term key, an unissued session with the key's rights."""
        if identity.token:
            return open_session(self.keys, identity.access_key_id, identity.token)[0]
        credential = await self.credential(identity.access_key_id)
        return IamSession(origin=identity.access_key_id, fingerprint=_fingerprint(credential))

    async def identity_of(self, session: IamSession) -> Identity:
        """Return the identity, with its current rights, of the caller whose session `session_of` has returned.

        Expiry is not checked. Raises InvalidToken if the key, role or provider behind the session was revoked.
        """
        lookup = _Lookup(self.accounts, self.ring.keys)
        if not session.expires_s:
            return (await lookup.origin(session)).identity
        return replace(await lookup.session(session), access_key_id=session.origin or session.name)

    async def issue(self, account: str, session: IamSession, duration_s: int) -> Temporary:
        """Create temporary credentials for a session in the named account, valid for `duration_s` from now.

        No permission is checked, so the caller must already have authorised the session.

        Raises:
            PackedPolicyTooLarge: The session does not fit in a token.
            KeyUnavailable: The master key that seals tokens is not available.
        """
        now_s = self.clock.now_ms() // 1000
        session = replace(session, issued_s=session.issued_s or now_s, expires_s=now_s + duration_s)
        secret = derive_secret(self.random.token().encode(), self.random.token())
        return await seal_session(self.keys, session, new_key_id("ASIA", account, self.random.token()), secret)

    async def vend(self, identity: Identity, policy: str | None, duration_s: int, loan: bytes = b"") -> Temporary:
        """Create temporary credentials that allow only what both the caller's own rights and `policy` allow.

        This method is for APIs that hand out access, as a catalog does for the files of one table. It requires no
        permission. The new credentials expire no later than the caller's own. The errors of `issue` also apply.

        Args:
            policy: The JSON of a session policy, or None for no further restriction.
            loan: The terms on which the credentials are lent, if they are meant for somebody other than `identity`.

        Raises:
            MalformedPolicy: The policy is invalid.
        """
        session = await self.session_of(identity)
        session = replace(session, loan=session.loan or loan)
        if policy is not None:
            parse_identity(policy, "the session policy")
            session = replace(session, limits=(*session.limits, SessionPolicies(policy)))
        if session.expires_s:
            duration_s = min(duration_s, session.expires_s - self.clock.now_ms() // 1000 - 1)
        return await self.issue(identity.owner, session, duration_s)

    async def _look_up(self, access_key_id: str, token: str) -> _Cached:
        lookup, expires_s = _Lookup(self.accounts, self.ring.keys), None
        if token:
            session, secret = open_session(self.keys, access_key_id, token)
            identity = replace(await lookup.session(session), access_key_id=access_key_id, token=token)
            credential, expires_s = Credential(identity, secret), session.expires_s
            if session.loan:
                credential = credential.with_loan(UncheckedLoan(session.loan))
        elif (found := await lookup.key(access_key_id)) is not None:
            credential = found
        else:
            raise InvalidAccessKeyId(AWSAccessKeyId=access_key_id[:128])
        if len(self._cached) >= CACHED_CREDENTIALS_MAX:
            self._cached.clear()
        cached = _Cached(credential, lookup.file, tuple(lookup.generations.items()), expires_s)
        self._cached[access_key_id, token] = cached
        return cached


class _Lookup:
    """The state of a single credential lookup, which reads each account once and records its generation."""

    def __init__(self, store: AccountStore, file: Credentials) -> None:
        self.file = file
        self.generations: dict[str, int] = {}
        self._store = store
        self._accounts: dict[str, Account | None] = {}

    async def account(self, id_: str) -> Account | None:
        if id_ not in self._accounts:
            revision = await self._store.read(id_)
            self.generations[START + id_] = 0 if revision is None else revision.generation
            self._accounts[id_] = revision.account if revision and self._is_in_service(revision.account) else None
        return self._accounts[id_]

    async def key(self, access_key_id: str) -> Credential | None:
        if (in_file := self.file.find(access_key_id)) is not None:
            return in_file
        id_ = account_id_in(access_key_id)
        account = None if id_ is None else await self.account(id_)
        key = None if account is None else account.find(AccessKey, access_key_id)
        if account is None or key is None or not key.is_active:
            return None
        principal = principals.of_key(account, key, self._is_operator(account))
        return Credential(Identity(access_key_id, account.name, issued=principal), account.secret_of(key))

    async def origin(self, session: IamSession) -> Credential:
        origin = await self.key(session.origin)
        if origin is None or _fingerprint(origin) != session.fingerprint:
            raise InvalidToken(_REVOKED)
        return origin

    async def session(self, session: IamSession) -> Identity:
        if session.provider is not None:
            await self._entity(Provider, session.provider)
            parent = NOBODY
        else:
            parent = (await self.origin(session)).identity.principal
        for reference in session.roles:
            account, role = await self._entity(Role, reference)
            parent = principals.assumed(principals.of_holder(account, role, self._is_operator(account)), parent)
        if any(limit.arns for limit in session.limits):
            await self.account(account_id(parent.account))  # not read yet for a federated user of a key in the file
        principal = principals.of_session([each for each in self._accounts.values() if each], parent, session)
        return Identity(
            "", principal.account, principal.is_root and not principal.limits, principal, origin=session.origin
        )

    async def _entity(self, kind: type[E], reference: Reference) -> tuple[Account, E]:
        account = await self.account(account_id(reference.account))
        entity = None if account is None else account.find(kind, reference.name)
        if account is None or entity is None or entity.unique_id != reference.unique_id:
            raise InvalidToken(_REVOKED)
        return account, entity

    def _is_in_service(self, account: Account) -> bool:
        """Return whether an account is a tenant that is not suspended, or has a key in the credentials file.

        Removing an account from the file therefore also locks out its users.
        """
        tenant = account.find(Tenant, account.name)
        return self.file.has_account(account.name) if tenant is None else not tenant.is_suspended

    def _is_operator(self, account: Account) -> bool:
        return self.file.is_operator(account.name) and account.find(Tenant, account.name) is None


def _fingerprint(credential: Credential) -> str:
    """Return a short hash of a key's secret and account. A session becomes invalid if its key's hash changes."""
    return derive_secret(credential.secret.encode(), f"fingerprint {credential.identity.name}")[:16]
