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
    """The Iceberg table `iceberg` of a bucket's catalog; or, if that is (), the Delta table at `location`.

    It is read with the current rights of the `key` that shared it, and only at the location and in the bucket that it
    had then: a user who can replace the table must not be able to redirect the share. `creation_id` covers the bucket
    and, for Iceberg, the table.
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
    """`id` distinguishes it from earlier ones of its name."""

    name: str
    id: str

    @property
    def summary(self) -> Attributes:
        return ()


class Share(_Named, frozen=True):
    """`tables` are by `schema.name`."""

    tables: dict[str, SharedTable] = {}


class Token(msgspec.Struct, frozen=True):
    """The SHA-256 of a bearer token, which has too much entropy to need a salt."""

    digest: str
    expires_ms: int


class Recipient(_Named, frozen=True):
    """`shares` has the id of each by its name. If there are `networks`, requests must come from one."""

    shares: dict[str, str] = {}
    networks: tuple[str, ...] = ()
    tokens: tuple[Token, ...] = ()


R = TypeVar("R", bound=_Named)


class Records(Generic[R]):
    """All shares, or all recipients. Names are case-insensitive, as the protocol demands."""

    def __init__(self, kind: type[R], catalog: Catalog) -> None:
        self._what = kind.__name__.lower()
        self._store = TransactionalStore(kind, catalog.node, catalog.clock, catalog.random)

    async def find(self, name: str) -> R | None:
        """The one of this name, if any."""
        return await self._store.get(self._path(name))

    async def get(self, name: str) -> R:
        """The one of this name. Raises NeverWritten."""
        return self._there(name, await self.find(name))

    async def all(self) -> list[R]:
        """All, by name."""
        return [
            each async for path, _ in self._store.summaries(self._path("")) if (each := await self._store.get(path))
        ]

    async def create(self, new: R) -> None:
        """Raises AlreadyExists."""

        async def decide(transaction: Transaction[R]) -> None:
            if await transaction.get(self._path(new.name)) is not None:
                raise AlreadyExists(f"the {self._what} {new.name} already exists")
            transaction.put(self._path(new.name), new)

        await self._store.change(self._path(new.name), decide)

    async def edit(self, name: str, edited: Callable[[R], R | None]) -> R:
        """Change one, or remove it. Returns its last state. Raises NeverWritten."""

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
        """The recipient that has a valid token with this digest. Raises NotAuthorized, Forbidden."""
        recipient, now_ms = await self.recipients.find(name), self.catalog.clock.now_ms()
        tokens = () if recipient is None else recipient.tokens
        token = next((each for each in tokens if hmac.compare_digest(each.digest, digest)), None)
        if recipient is None or token is None or token.expires_ms <= now_ms:
            raise NotAuthorized("the bearer token is unknown or has expired; ask the provider for a new profile")
        if recipient.networks and not _is_among(source_ip, recipient.networks):
            raise Forbidden(f"requests of this recipient are not accepted from {source_ip}")
        return recipient, token

    async def granted(self, recipient: Recipient, name: str) -> Share | None:
        """A share, if the recipient was given this very one."""
        share = await self.shares.find(name)
        return share if share is not None and recipient.shares.get(share.name) == share.id else None

    async def warehouse(self, bucket: str, key: IamSession, properties: RequestProperties) -> Warehouse:
        """A bucket as a key's holder may use it from where the request comes."""
        return await self.catalog.open(bucket, await self.catalog.holder_of(key), properties)

    async def open(self, table: SharedTable, properties: RequestProperties) -> tuple[Files, str]:
        """A table's directory, and the location of its metadata if it is Iceberg's. Raises AccessDenied, Forbidden."""
        warehouse = await self.warehouse(table.bucket, table.key, properties)
        files, metadata, creation_id = await source(warehouse, table.iceberg, table.location)
        if (creation_id, files.directory) != (table.creation_id, table.location):
            raise Forbidden(f"{table.schema}.{table.name} was moved or replaced; the provider must share it again")
        return files, metadata


async def source(warehouse: Warehouse, iceberg: Name, location: str) -> tuple[Files, str, str]:
    """Like `Registry.open`, for a table that need not be shared yet. Also returns its creation id."""
    if not iceberg:
        return warehouse.own_files(location), "", warehouse.bucket.creation_id
    table = await Resource.find(warehouse, "table", iceberg)
    files = await table.files("LoadTable")
    if table.filters:
        raise Forbidden("a data filter applies to the key that shares this table")
    return files, table.entry.metadata_location, f"{warehouse.bucket.creation_id} {table.entry.creation_id}"


def digest_of(token: str) -> str:
    """What is stored of a token."""
    return hashlib.sha256(token.encode()).hexdigest()


def _is_among(source_ip: str, networks: tuple[str, ...]) -> bool:
    with suppress(ValueError):
        address = ipaddress.ip_address(source_ip.removeprefix("::ffff:"))
        return any(address in ipaddress.ip_network(network) for network in networks)
    return False
