"""Checks each use of credentials that derive from a storage key against the current rights of their borrower.

Such credentials are a session of the storage key. The session also carries `Terms`, which say to whom the catalog lent
it and for which table. For every S3 request, the borrower and the table's entries are read again, so a revocation in
IAM or in the catalog applies to the next request. This module does not need pyiceberg.
"""

import dataclasses
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.access.credentials import ANONYMOUS
from impl.access.iam.sessions import IamSession
from impl.access.policy_conditions import BACKGROUND, RequestProperties
from impl.base.s3_errors import InvalidToken
from impl.components.lakehouse.catalog.entries import CatalogEntry, Name
from impl.components.lakehouse.catalog.errors import Forbidden, NoSuchWarehouse
from impl.components.lakehouse.catalog.files import Files
from impl.components.lakehouse.catalog.resources import Resource
from impl.components.lakehouse.catalog.warehouse import Catalog

_READING: Final = ("s3:GetObject", "s3:ListBucket")


class Terms(msgspec.Struct, frozen=True):
    """The borrower of a storage key's rights (None if anonymous), and the table and directory that they were lent for.

    `is_staged` is true if the table may still await its first commit.
    """

    borrower: IamSession | None
    bucket: str
    table: Name
    directory: str
    is_staged: bool


async def terms_of(table: Resource, files: Files) -> bytes:
    """Return the encoded terms for a session with the rights of `files`, or b"" if those are the caller's own."""
    warehouse = table.warehouse
    if files.identity is warehouse.identity:
        return b""
    borrower = (
        None if warehouse.identity.anonymous else await warehouse.catalog.directory.session_of(warehouse.identity)
    )
    is_staged = not table.entry.metadata_location
    return msgspec.msgpack.encode(Terms(borrower, warehouse.bucket.name, table.name, files.directory, is_staged))


async def look_up(catalog: Catalog, encoded: bytes) -> "TableLoan":
    """Read the current state of the borrower and the table that encoded `Terms` name.

    Raises InvalidToken if the borrower's key is revoked, or if the borrower would be given another directory now.
    """
    terms = msgspec.msgpack.decode(encoded, type=Terms)
    borrower = ANONYMOUS if terms.borrower is None else await catalog.directory.identity_of(terms.borrower)
    try:
        properties = RequestProperties(catalog.clock.now_ms(), catalog.region, BACKGROUND)
        warehouse = await catalog.open(terms.bucket, borrower, properties)
        # The first commit replaces the staged entry by the table's, so this order of reads finds one of the two.
        staged = terms.is_staged and await catalog.store.get(warehouse.staged_path(terms.table, terms.directory))
        table = await Resource.find(warehouse, "table", terms.table)
        if staged:
            table = table.having(CatalogEntry("table", location=terms.directory, is_managed=True))
        await table.check_filters()
    except (NoSuchWarehouse, Forbidden) as error:
        raise InvalidToken(f"The credentials were vended for a table that cannot be used: {error}") from None
    if table.found is None or table.found.kind != "table" or not _is_directory_of(table, terms.directory):
        raise InvalidToken("The credentials' table was dropped, renamed, moved or filtered; load it again.")
    return TableLoan(table)


@dataclass(frozen=True)
class TableLoan:
    """The rights to a table's files that the catalog would lend to the caller of `table`. Implements `Loan`."""

    table: Resource

    @property
    def rights(self) -> object:
        """The inputs of the decisions of `allowing`, without the fields that commits change."""
        levels = [replace(each, metadata_location="", members=0, schedule=None) for each in self.table.levels]
        return self.table.warehouse.identity.principal.rights, levels

    def allowing(self, properties: RequestProperties) -> Callable[[str, str | None], bool]:
        """Return a function that says whether the borrower may take an S3 action on a key, in the given request."""
        in_s3 = dataclasses.replace(self.table.warehouse, properties=properties)
        table = dataclasses.replace(
            self.table, warehouse=dataclasses.replace(in_s3, properties=replace(properties, parameters={}))
        )
        exists = bool(table.entry.metadata_location)
        reading, writing = ("LoadTable", "UpdateTable") if exists else ("CreateTable", "CreateTable")
        is_lent = bool(table.decide(reading)) and table.is_lent(reading)
        may_write = is_lent and bool(table.decide(writing))
        lends_writes = may_write and table.is_lent(writing)
        authorizer = in_s3.unrestricted(table.entry)  # a filtered borrower's session covers only its copy

        def may(action: str, key: str | None) -> bool:
            own = authorizer.decide(action, key)
            if own.outcome == "explicitDeny":
                return False
            return is_lent if action in _READING else lends_writes or (may_write and bool(own))

        return may


def _is_directory_of(table: Resource, directory: str) -> bool:
    return directory.startswith(table.copy_start) if table.filters else directory == table.entry.location
