"""Shares and recipients, one register each, and the rights with which a shared table is read."""

import hashlib
import hmac
import ipaddress
from collections.abc import Callable
from contextlib import suppress
from typing import Final, Generic, TypeVar

import msgspec

from impl.access.iam.sessions import IamSession
from impl.access.policy_conditions import RequestProperties
from impl.base.errors import NeverWritten
from impl.base.model import SHARES_START, Attributes
from impl.components.lakehouse.catalog.entries import Name, encoded
from impl.components.lakehouse.catalog.errors import AlreadyExists, Forbidden, NotAuthorized
from impl.components.lakehouse.catalog.files import Files
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.store import Transaction, TransactionalStore
from impl.components.lakehouse.catalog.warehouse import Catalog, Warehouse

NAME_CHARS_MAX: Final = 255


class SharedTable(msgspec.Struct, frozen=True):
    """An Iceberg or Delta table in a share, which recipients see as `schema`.`name`.

    The table is served only while it has the location and the creation id that it had when it was shared. Thus a user
    who can replace the table cannot redirect the share.

    Attributes:
        creation_id: The creation id of the bucket, followed by that of an Iceberg table that has one.
        iceberg: The table's name in the bucket's catalog, or an empty tuple for the Delta table at `location`.
        has_history: Whether recipients may read earlier versions and changes.
        key: The access key that shared the table. The table is read with that key's current rights.
    """

    schema: str
    name: str
    bucket: str
    creation_id: str
    location: str
    iceberg: Name
    has_history: bool
    key: IamSession


class _Named(msgspec.Struct, frozen=True):
    """The base class of shares and recipients. `id` distinguishes a record from earlier ones of the same name."""

    name: str
    id: str

    @property
    def summary(self) -> Attributes:
        return ()


class Share(_Named, frozen=True):
    """A named set of tables that recipients can be allowed to read. `tables` is keyed by "schema.name"."""

    tables: dict[str, SharedTable] = {}


class Token(msgspec.Struct, frozen=True):
    """The stored form of a recipient's bearer token: its SHA-256, and its expiry in Unix milliseconds.

    The token has enough entropy that the hash needs no salt.
    """

    digest: str
    expires_ms: int


class Recipient(_Named, frozen=True):
    """A consumer of Delta Sharing, with its rights and its bearer tokens.

    Attributes:
        shares: The id of each share that the recipient may read, by the share's name.
        networks: The CIDR networks from which requests are accepted. If there are none, any address is accepted.
        tokens: The recipient's tokens, newest last.
    """

    shares: dict[str, str] = {}
    networks: tuple[str, ...] = ()
    tokens: tuple[Token, ...] = ()


R = TypeVar("R", bound=_Named)


class Records(Generic[R]):
    """The stored collection of all shares, or of all recipients.

    Names are case-insensitive, as the protocol demands.
    """

    def __init__(self, kind: type[R], catalog: Catalog) -> None:
        self._what = kind.__name__.lower()
        self._store = TransactionalStore(kind, catalog.node, catalog.clock, catalog.random)

    async def find(self, name: str) -> R | None:
        """Return the share or recipient with this name, or None if there is none."""
        return await self._store.get(self._path(name))

    async def get(self, name: str) -> R:
        """Return the share or recipient with this name. Raises NeverWritten if there is none."""
        return self._there(name, await self.find(name))

    async def all(self) -> list[R]:
        """Return all records of this collection, sorted by name."""
        return [
            each async for path, _ in self._store.summaries(self._path("")) if (each := await self._store.get(path))
        ]

    async def create(self, new: R) -> None:
        """Store a new share or recipient. Raises AlreadyExists if its name is taken."""

        async def decide(transaction: Transaction[R]) -> None:
            if await transaction.get(self._path(new.name)) is not None:
                raise AlreadyExists(f"the {self._what} {new.name} already exists")
            transaction.put(self._path(new.name), new)

        await self._store.change(self._path(new.name), decide)

    async def edit(self, name: str, edited: Callable[[R], R | None]) -> R:
        """Atomically replace a record by `edited(record)`, or delete the record if that result is None.

        Returns the new record, or the deleted one. Raises NeverWritten if no record has this name.
        """

        async def decide(transaction: Transaction[R]) -> R:
            old = self._there(name, await transaction.get(self._path(name)))
            transaction.put(self._path(name), new := edited(old))
            return new or old

        return self._there(name, await self._store.change(self._path(name), decide))

    def _path(self, name: str) -> str:
        return f"{SHARES_START}{self._what}s/{encoded((name.lower(),))[: NAME_CHARS_MAX + 1]}"

    def _there(self, name: str, found: R | None) -> R:
        if found is None:
            raise NeverWritten(f"there is no {self._what} {name[:100]!r}")
        return found


class Registry:
    """The cluster's shares and recipients. Every request reads them again, so a revocation takes effect immediately."""

    def __init__(self, catalog: Catalog) -> None:
        self.catalog = catalog
        self.shares = Records(Share, catalog)
        self.recipients = Records(Recipient, catalog)

    async def admit(self, name: str, digest: str, source_ip: str) -> tuple[Recipient, Token]:
        """Authenticate the recipient `name` by the SHA-256 of a bearer token, and return it with the matching token.

        Raises:
            NotAuthorized: The recipient or the token is unknown, or the token has expired.
            Forbidden: `source_ip` is outside the recipient's networks.
        """
        recipient, now_ms = await self.recipients.find(name), self.catalog.clock.now_ms()
        tokens = () if recipient is None else recipient.tokens
        token = next((each for each in tokens if hmac.compare_digest(each.digest, digest)), None)
        if recipient is None or token is None or token.expires_ms <= now_ms:
            raise NotAuthorized("the bearer token is unknown or has expired; ask the provider for a new profile")
        if recipient.networks and not _is_among(source_ip, recipient.networks):
            raise Forbidden(f"requests of this recipient are not accepted from {source_ip}")
        return recipient, token

    async def granted(self, recipient: Recipient, name: str) -> Share | None:
        """Return the share `name` if it exists and the recipient may read it, and None otherwise.

        A grant does not carry over to a later share of the same name.
        """
        share = await self.shares.find(name)
        return share if share is not None and recipient.shares.get(share.name) == share.id else None

    async def warehouse(self, bucket: str, key: IamSession, properties: RequestProperties) -> Warehouse:
        """Open a bucket's warehouse with the current rights of `key`, for a request with the given properties."""
        return await self.catalog.open(bucket, await self.catalog.holder_of(key), properties)

    async def open(self, table: SharedTable, properties: RequestProperties) -> tuple[Files, str]:
        """Return access to a shared table's directory, and its Iceberg metadata location ("" for a Delta table).

        Raises:
            AccessDenied: The key that shared the table may no longer load it.
            Forbidden: The table was moved or replaced, or that key is revoked or subject to a data filter.
        """
        warehouse = await self.warehouse(table.bucket, table.key, properties)
        files, metadata, creation_id = await source(warehouse, table.iceberg, table.location)
        if (creation_id.split(), files.directory) != (table.creation_id.split(), table.location):
            raise Forbidden(f"{table.schema}.{table.name} was moved or replaced; the provider must share it again")
        return files, metadata


async def source(warehouse: Warehouse, iceberg: Name, location: str) -> tuple[Files, str, str]:
    """Open a table for sharing, and return access to its directory, its metadata location and its creation id.

    `iceberg` names a table in the catalog. If it is empty, the table is the Delta table at `location`, and the metadata
    location is "". Raises AccessDenied if the caller may not load the Iceberg table, and Forbidden if a data filter
    applies or the bucket has Requester Pays.
    """
    if warehouse.bucket.documents.requester_pays:
        raise Forbidden(
            "a table in a Requester Pays bucket cannot be shared, because recipients have no account to pay"
        )
    if not iceberg:
        return warehouse.own_files(location), "", warehouse.bucket.creation_id
    table = await Resource.find(warehouse, "table", iceberg)
    files = await table.files("LoadTable")
    if table.filters:
        raise Forbidden("a data filter applies to the key that shares this table")
    return files, table.entry.metadata_location, f"{warehouse.bucket.creation_id} {table.entry.creation_id}"


def digest_of(token: str) -> str:
    """Return the SHA-256 of a bearer token in hexadecimal, which is stored instead of the token."""
    return hashlib.sha256(token.encode()).hexdigest()


def _is_among(source_ip: str, networks: tuple[str, ...]) -> bool:
    with suppress(ValueError):
        address = ipaddress.ip_address(source_ip.removeprefix("::ffff:"))
        return any(address in ipaddress.ip_network(network) for network in networks)
    return False
