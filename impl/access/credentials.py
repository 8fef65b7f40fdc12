"""Parsing and validation of the credentials file, which lists the cluster's access keys in YAML.

    keys:
      - access_key_id: AKIAIOSFODNN7EXAMPLE
        secret: wJalrXUtnFEMI/K7MDENG/bPxRfiCYEXAMPLEKEY
        name: backup       # the account that the key belongs to; the access key id if left out
        root: true         # may do everything, whatever a bucket's policy says; false if left out
        token: bP8...      # for clients that cannot sign: Authorization: Bearer bP8...; none if left out
        inherit: true      # takes over a former account of this name; false if left out

Buckets belong to accounts, not to keys. To replace a key, add another with the same name, and remove the first later.

`load` reports all errors at once. No error message shows a value from the file, because any value may be a misplaced
secret, and no repr shows a secret.
"""

import hashlib
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Annotated, Final

import msgspec

from impl.access.names import account_id
from impl.access.principal import NOBODY, Loan, Principal, of_account
from impl.base.errors import ConfigError
from impl.base.text import read_text
from impl.config.schema import Match, Section, read
from impl.config.source import HIDDEN, Errors, Source
from impl.config.yaml_reader import BadYaml, read_yaml
from impl.host.private_files import exposed_mode

KEYS_MAX: Final = 10_000
_NAME_CHARACTERS: Final = "letters, digits or any of _.+@-, a letter or digit first"
ACCESS_KEY_ID: Final = Match(r"[A-Za-z0-9][A-Za-z0-9_.+@-]{2,127}", f"use 3 to 128 {_NAME_CHARACTERS}")
NAME: Final = Match(r"[A-Za-z0-9][A-Za-z0-9_.+@-]{0,127}", f"use 1 to 128 {_NAME_CHARACTERS}")
SECRET: Final = Match(r"[!-~]{8,256}", "use 8 to 256 printable ASCII characters without spaces, ideally 40 random ones")
TOKEN: Final = Match(r"[A-Za-z0-9._~+/-]{20,256}=*", "use 20 to 256 random letters, digits or any of ._~+/-")
"""The format of a bearer token, a b64token of RFC 6750. The token alone grants access, so it must be hard to guess."""


class Identity(msgspec.Struct, frozen=True):
    """The authenticated sender of a request.

    Attributes:
        access_key_id: The key that the sender used, or "" for an anonymous client.
        name: The name of the key's account. Resources belong to accounts, not to keys (see `owner`).
        root: Whether the sender may do everything.
        issued: The principal of an IAM key or session, which may have fewer rights than its account. It is None for a
            key of the credentials file.
        token: The session token, or "" for a long-term key.
        origin: The id of the long-term key with which the session was created, or "".
    """

    access_key_id: str
    name: str
    root: bool = False
    issued: Principal | None = None
    token: str = ""
    origin: str = ""

    def __repr__(self) -> str:
        return f"Identity({self.access_key_id!r}, {self.name!r}, root={self.root})"

    @property
    def principal(self) -> Principal:
        """The sender's names and policies, as they were when the request was authenticated."""
        return self.issued or (of_account(self.name, self.access_key_id, self.root) if self.access_key_id else NOBODY)

    @property
    def arn(self) -> str:
        """The ARN of the sender's account, user or session, as logs show it, or "anonymous"."""
        return self.principal.arn

    @property
    def anonymous(self) -> bool:
        """Whether the request came without any credentials."""
        return not self.access_key_id

    @property
    def owner(self) -> str:
        """The account that owns the buckets and uploads which this sender creates, or "" for an anonymous client."""
        return self.name if self.access_key_id else ""


ANONYMOUS: Final = Identity("", "anonymous")


@dataclass(frozen=True, slots=True)
class Credential:
    """The identity of an access key, with its secret and its bearer token ("" if none). The repr omits both.

    `inherits` says that the key may take over a former account with its name.
    """

    identity: Identity
    secret: str = field(repr=False)
    token: str = field(default="", repr=False)
    inherits: bool = False

    def with_loan(self, loan: Loan) -> "Credential":
        """Return the credential of a session, limited by the rights of the caller to whom the session was lent."""
        principal = replace(self.identity.principal, loan=loan)
        return replace(self, identity=msgspec.structs.replace(self.identity, issued=principal))


class Credentials:
    """An immutable table of the access keys in a credentials file, with lookups by key id, token and account."""

    def __init__(self, credentials: Iterable[Credential], ordinary: frozenset[str] = frozenset()) -> None:
        """Create the table.

        An account that has only root keys is an operator. `ordinary` names the accounts that must not become operators
        in this way, because their other keys were dropped from the table.
        """
        self._by_id = {credential.identity.access_key_id: credential for credential in credentials}
        # by digest: the time to look up a raw token would reveal how much of it matches an existing one
        self._by_token = {_digest(one.token): one for one in self._by_id.values() if one.token}
        self._accounts = frozenset(credential.identity.name for credential in self._by_id.values())
        self._names_by_id = {account_id(name): name for name in self._accounts}
        self._ordinary = ordinary.union(identity.name for identity in self.identities() if not identity.root)
        self.heirs = frozenset(one.identity.name for one in self._by_id.values() if one.inherits)
        """The names of the accounts that may take over a former account."""

    def __iter__(self) -> Iterator[Credential]:
        return iter(self._by_id.values())

    def __len__(self) -> int:
        return len(self._by_id)

    def __repr__(self) -> str:
        return f"Credentials({len(self)} keys)"

    def find(self, access_key_id: str) -> Credential | None:
        """Return the credential with this access key id, or None if there is none."""
        return self._by_id.get(access_key_id)

    def find_token(self, token: str) -> Credential | None:
        """Return the credential with this bearer token, or None if there is none."""
        return self._by_token.get(_digest(token)) if token else None

    def has_account(self, name: str) -> bool:
        """Return whether any key in the file belongs to the named account."""
        return name in self._accounts

    def account_with_id(self, id_: str) -> str | None:
        """Return the name of the account with this 12-digit id, or None if no key in the file belongs to it."""
        return self._names_by_id.get(id_)

    def is_operator(self, name: str) -> bool:
        """Return whether an account is in the file and has only root keys, so that it may grant `admin:` rights.

        If the account had an ordinary key, that key could create a user with more rights than its own.
        """
        return name in self._accounts and name not in self._ordinary

    def account_of(self, owner: str) -> str:
        """Return the account name for the stored owner of a bucket.

        Older versions stored an access key id as the owner, which is translated to that key's account. Any other value
        is returned unchanged.
        """
        credential = self._by_id.get(owner)
        return owner if credential is None or owner in self._accounts else credential.identity.name

    def entries(self) -> list[dict[str, object]]:
        """Return all keys, including their secrets, in the form of the list `keys` in a credentials file."""
        return [
            {"access_key_id": key_id, "secret": one.secret, "name": one.identity.name, "root": one.identity.root}
            | ({"token": one.token} if one.token else {})
            for key_id, one in self._by_id.items()
        ]

    def still_in(self, file: Path) -> "Credentials":
        """Return the keys that a credentials file still lists unchanged, whatever errors the file has otherwise.

        No account gains a right by losing a key. If the file has no readable list of keys, all keys are returned.
        """
        try:
            entries = _parse(file).get("keys")
        except ConfigError:
            return self
        if not isinstance(entries, list):
            return self
        listed = [each for each in entries if isinstance(each, dict)]
        kept = (key for each in listed if (key := self.find(str(each.get("access_key_id")))) and _lists(each, key))
        return Credentials(kept, self._ordinary)

    def identities(self) -> tuple[Identity, ...]:
        """Return the identities of all keys, in the order of the file."""
        return tuple(credential.identity for credential in self._by_id.values())


class KeyRing:
    """The shared holder of the current keys of the credentials file, which a reload replaces.

    If no credentials file is configured, `is_set` is false and `keys` is empty.
    """

    def __init__(self, credentials: Credentials | None = None) -> None:
        self.replace(credentials)

    def __repr__(self) -> str:
        return f"KeyRing({self.keys!r})"

    def replace(self, credentials: Credentials | None) -> None:
        """Replace all keys. None means that there is no credentials file."""
        self.is_set = credentials is not None
        self.keys = credentials or Credentials(())


class _KeyEntry(Section, frozen=True):
    access_key_id: Annotated[str, ACCESS_KEY_ID]
    secret: Annotated[str, SECRET]
    name: Annotated[str, NAME] = ""
    root: bool = False
    token: Annotated[str, TOKEN] = ""
    inherit: bool = False


class _KeysFile(Section, frozen=True):
    keys: tuple[_KeyEntry, ...]


def load(file: Path) -> Credentials:
    """Read and validate a credentials file, and return its keys.

    Raises:
        ConfigError: The file is unreadable or invalid, or other users can read it. The message has a line for each
            error.
    """
    tree = _parse(file)
    errors = Errors(file.name, hides_values=True)
    errors.gather(lambda: _refuse_exposed(file))
    root = Source(tree, errors)
    if isinstance(listed := root.at("keys").value, list) and len(listed) > KEYS_MAX:
        root.error("keys", HIDDEN, f"there are {len(listed)} keys; use at most {KEYS_MAX}")
        errors.raise_any()
    credentials = [
        Credential(
            Identity(key.access_key_id, key.name or key.access_key_id, key.root), key.secret, key.token, key.inherit
        )
        for key in read(_KeysFile, root).keys
    ]
    _refuse_repeated(root, credentials)
    errors.raise_any()
    return Credentials(credentials)


def _refuse_exposed(file: Path) -> None:
    if mode := exposed_mode(file):
        raise ConfigError(f"{file}: others can read this file of secrets (mode {mode}); chmod 600 it")


def _parse(file: Path) -> dict[object, object]:
    try:
        tree = read_yaml(read_text(file))
    except FileNotFoundError:
        raise ConfigError(f"{file}: no such file; give the path of a credentials file") from None
    except OSError as error:
        raise ConfigError(f"{file}: cannot be read: {error}") from None
    except BadYaml as error:
        raise ConfigError(f"{file}: {error}") from None
    if not isinstance(tree, dict):
        raise ConfigError(f"{file}: must be a mapping with the key keys: a list of access_key_id and secret")
    return tree


def _lists(entry: dict[object, object], key: Credential) -> bool:
    """Return whether an unchecked entry of a credentials file gives a key the secrets and rights that it has."""
    name = entry.get("name") or key.identity.access_key_id
    found = entry.get("secret"), entry.get("token") or "", name, entry.get("root") or False
    return found == (key.secret, key.token, key.identity.name, key.identity.root)


def _refuse_repeated(root: Source, credentials: list[Credential]) -> None:
    first: dict[str, int] = {}
    for position, credential in enumerate(credentials):
        earlier = first.setdefault(credential.identity.access_key_id, position)
        if earlier != position and credential.identity.access_key_id:
            root.error(
                f"keys[{position}].access_key_id", HIDDEN, f"it is already used by keys[{earlier}]; give another"
            )
    tokens: dict[str, int] = {}
    for position, credential in enumerate(credentials):
        meant = first.get(credential.identity.name, position)
        if credentials[meant].identity.name != credential.identity.name:
            root.error(
                f"keys[{position}].name",
                HIDDEN,
                f"it is the access_key_id of keys[{meant}], which belongs to another account; give another",
            )
        if credential.token and tokens.setdefault(credential.token, position) != position:
            root.error(f"keys[{position}].token", HIDDEN, f"keys[{tokens[credential.token]}] has it; give another")


def _digest(token: str) -> bytes:
    return hashlib.sha256(token.encode()).digest()
