"""The admin API of Delta Sharing, with which a data provider manages shares, their tables, and recipients."""

import ipaddress
from datetime import UTC, datetime
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from impl.api.admin.endpoints import endpoint
from impl.api.http.exchange import Request
from impl.base.errors import InvalidArgument, NeverWritten
from impl.components.lakehouse.catalog.entries import checked, dotted
from impl.components.lakehouse.catalog.errors import AlreadyExists
from impl.components.lakehouse.catalog.files import SCHEME
from impl.components.lakehouse.sharing.registry import (
    NAME_CHARS_MAX,
    Recipient,
    Registry,
    Share,
    SharedTable,
    Token,
    digest_of,
    source,
)

SHARES: Final = "/delta-sharing/shares"
RECIPIENTS: Final = "/delta-sharing/recipients"
LIFETIME_S: Final = 90 * 86_400
_Name = Annotated[str, msgspec.Meta(pattern=r"^[A-Za-z0-9_-]+$(?!\n)", max_length=NAME_CHARS_MAX)]
_Seconds = Annotated[int, msgspec.Meta(ge=0, le=3650 * 86_400)]


class SharingName(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of a share or of a recipient. Names are not case-sensitive."""

    name: _Name


class TableInShare(SharingName, frozen=True):
    """The share, schema and name under which recipients see a shared table."""

    share: _Name
    schema: _Name

    @property
    def key(self) -> str:
        """The table's key in `Share.tables`, which is "schema.name" in lower case."""
        return f"{self.schema}.{self.name}".lower()


class TableToShare(TableInShare, frozen=True):
    """A table in a share: the name under which recipients see it, and the source of its data.

    For an Iceberg table, `source` is WAREHOUSE.NAMESPACE.TABLE or a list of these levels. For a Delta table, it is the
    s3:// URL. If `history` is true, recipients can also read earlier versions and changes, including deleted rows.
    """

    source: str | list[str]
    history: bool = False


class ShareShown(msgspec.Struct, frozen=True):
    """A share (a named set of tables that recipients can be allowed to read), as the admin API reports it."""

    name: str
    tables: list[TableToShare]


class RecipientRights(SharingName, frozen=True):
    """The shares that a recipient may read, and the networks from which it may connect.

    Networks are in CIDR notation, and an empty list allows all networks. A null field keeps its current value.
    """

    shares: list[_Name] | None = None
    networks: list[str] | None = None


class NewRecipient(RecipientRights, frozen=True):
    """A request to create a recipient, with its rights and the lifetime of its first token in seconds."""

    lifetime_s: _Seconds = LIFETIME_S


class TokenRotation(SharingName, frozen=True):
    """A request to give a recipient a new token, which is valid for `lifetime_s` seconds.

    The previous token stays valid for at most another `grace_s` seconds. Any earlier token is revoked at once.
    """

    lifetime_s: _Seconds = LIFETIME_S
    grace_s: _Seconds = 0


class RecipientShown(RecipientRights, frozen=True, kw_only=True):
    """A recipient as the admin API reports it, with the Unix time in milliseconds when its newest token expires."""

    expires_ms: int


class Profile(msgspec.Struct, frozen=True, rename="camel"):
    """The profile file that configures a recipient's Delta Sharing client.

    The server does not store the bearer token, and cannot show it again.
    """

    share_credentials_version: int
    endpoint: str
    bearer_token: str
    expiration_time: str


class SharingAdmin:
    """The admin API's operations on the shares and recipients of Delta Sharing."""

    HAS_UNVERSIONED_URLS: Final = True  # as in ObjectIO

    def __init__(self, registry: Registry) -> None:
        self._registry = registry
        self._catalog = registry.catalog

    @endpoint("GET", SHARES, "ListShares")
    async def list_shares(self) -> list[ShareShown]:
        """List all shares with their tables."""
        return [_share(each) for each in await self._registry.shares.all()]

    @endpoint("POST", SHARES, "CreateShare")
    async def create_share(self, params: SharingName, request: Request) -> ShareShown:
        """Create an empty share."""
        request.details = params.name
        await self._registry.shares.create(new := Share(params.name.lower(), self._catalog.random.token()))
        return _share(new)

    @endpoint("DELETE", SHARES + "/{name}", "DeleteShare")
    async def delete_share(self, params: SharingName) -> ShareShown:
        """Delete a share. Its recipients do not get access to a later share of the same name."""
        return _share(await self._registry.shares.edit(params.name, lambda _: None))

    @endpoint("POST", SHARES + "/{share}/tables", "AddSharedTable")
    async def add_table(self, params: TableToShare, request: Request) -> ShareShown:
        """Add a table to a share. Recipients can read it only while the key that signed this request may read it."""
        table = await self._table(params, request)
        request.details += f" {params.key}={table.location}"

        def added(share: Share) -> Share:
            if params.key in share.tables:
                raise AlreadyExists(f"{share.name} already has a table {params.key}")
            return replace(share, tables=share.tables | {params.key: table})

        return _share(await self._registry.shares.edit(params.share, added))

    @endpoint("DELETE", SHARES + "/{share}/schemas/{schema}/tables/{name}", "RemoveSharedTable")
    async def remove_table(self, params: TableInShare) -> ShareShown:
        """Stop sharing a table. The URLs of its files stop working, too."""

        def removed(share: Share) -> Share:
            if params.key not in share.tables:
                raise NeverWritten(f"{share.name} has no table {params.key}")
            return replace(share, tables={key: each for key, each in share.tables.items() if key != params.key})

        return _share(await self._registry.shares.edit(params.share, removed))

    @endpoint("GET", RECIPIENTS, "ListRecipients")
    async def list_recipients(self) -> list[RecipientShown]:
        """List all recipients with their shares, networks and token expiry."""
        return [_recipient(each) for each in await self._registry.recipients.all()]

    @endpoint("POST", RECIPIENTS, "CreateRecipient")
    async def create_recipient(self, params: NewRecipient, request: Request) -> Profile:
        """Create a recipient, and return the profile file for its client, which contains its token."""
        token, profile = self._token(params.name, params.lifetime_s, request)
        new = Recipient(params.name.lower(), self._catalog.random.token(), tokens=(token,))
        await self._registry.recipients.create(replace(new, **await self._rights(params, request)))
        return profile

    @endpoint("PUT", RECIPIENTS + "/{name}", "UpdateRecipient")
    async def update_recipient(self, params: RecipientRights, request: Request) -> RecipientShown:
        """Replace a recipient's shares or networks."""
        rights = await self._rights(params, request)
        return _recipient(await self._registry.recipients.edit(params.name, lambda old: replace(old, **rights)))

    @endpoint("POST", RECIPIENTS + "/{name}/rotate", "RotateRecipientToken")
    async def rotate(self, params: TokenRotation, request: Request) -> Profile:
        """Give a recipient a new token, and return the profile file that contains it."""
        token, profile = self._token(params.name, params.lifetime_s, request)
        end_ms = self._catalog.clock.now_ms() + params.grace_s * 1000

        def rotated(old: Recipient) -> Recipient:
            last = replace(old.tokens[-1], expires_ms=min(old.tokens[-1].expires_ms, end_ms))
            return replace(old, tokens=(last, token) if params.grace_s else (token,))

        await self._registry.recipients.edit(params.name, rotated)
        return profile

    @endpoint("DELETE", RECIPIENTS + "/{name}", "DeleteRecipient")
    async def delete_recipient(self, params: SharingName) -> RecipientShown:
        """Delete a recipient. Its tokens and URLs stop working."""
        return _recipient(await self._registry.recipients.edit(params.name, lambda _: None))

    async def _table(self, params: TableToShare, request: Request) -> SharedTable:
        given, key = params.source, await self._catalog.reference_to(request.identity)
        location = given.rstrip("/") if isinstance(given, str) and given.startswith(SCHEME) else ""
        levels = location.split("/")[2:3] if location else given.split(".") if isinstance(given, str) else given
        if len(levels) < (1 if location else 3):
            raise InvalidArgument(
                f"source is {str(given)[:200]!r}; give WAREHOUSE.NAMESPACE.TABLE or s3://BUCKET/TABLE"
            )
        properties = request.properties(self._registry.catalog.clock.now_ms(), self._registry.catalog.region)
        warehouse, iceberg = await self._registry.warehouse(levels[0], key, properties), checked(tuple(levels))[1:]
        files, _, creation_id = await source(warehouse, iceberg, location)
        if await anext((files if iceberg else files.at(f"{location}/_delta_log")).listed(), None) is None:
            raise NeverWritten(f"there is no table at {files.directory}")
        names = params.schema.lower(), params.name.lower()
        return SharedTable(*names, levels[0], creation_id, files.directory, iceberg, params.history, key)

    async def _rights(self, params: RecipientRights, request: Request) -> dict[str, object]:
        request.details = f"{params.name} shares={params.shares} networks={params.networks}"
        rights: dict[str, object] = {}
        if params.shares is not None:
            rights["shares"] = {name.lower(): (await self._registry.shares.get(name)).id for name in params.shares}
        if params.networks is not None:
            try:
                rights["networks"] = tuple(str(ipaddress.ip_network(each)) for each in params.networks)
            except ValueError as error:
                raise InvalidArgument(f"{str(error)[:200]}; give networks such as 192.0.2.0/24") from None
        return rights

    def _token(self, name: str, lifetime_s: int, request: Request) -> tuple[Token, Profile]:
        random, expires_s = self._catalog.random, self._catalog.clock.now_ms() // 1000 + lifetime_s
        text, until = f"{name.lower()}.{random.token()}{random.token()}", datetime.fromtimestamp(expires_s, UTC)
        profile = Profile(1, f"{request.base_url}/delta-sharing/v1", text, f"{until:%Y-%m-%dT%H:%M:%S}.000Z")
        return Token(digest_of(text), expires_s * 1000), profile


def _share(share: Share) -> ShareShown:
    def shown(table: SharedTable) -> TableToShare:
        origin = dotted((table.bucket, *table.iceberg)) if table.iceberg else table.location
        return TableToShare(table.name, share.name, table.schema, origin, table.has_history)

    return ShareShown(share.name, [shown(share.tables[key]) for key in sorted(share.tables)])


def _recipient(each: Recipient) -> RecipientShown:
    return RecipientShown(each.name, sorted(each.shares), list(each.networks), expires_ms=each.tokens[-1].expires_ms)
