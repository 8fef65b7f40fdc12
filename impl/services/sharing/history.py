"""A shared table in the terms of the Delta Transaction Log Protocol, whatever its format. Its methods block."""

from typing import Literal, NamedTuple, Protocol

from impl.services.catalog.formats.tables import Json


class FileAction(NamedTuple):
    """An action on a data file. In its `fields`, the `path` is an s3:// URL, and not percent-encoded."""

    kind: Literal["add", "remove", "cdc"]
    fields: Json


class Description(NamedTuple):
    """The actions `protocol` and `metaData` of a version."""

    protocol: Json
    metadata: Json


class History(Protocol):
    """The versions of a table. Methods raise CatalogError if recipients could not read one correctly."""

    @property
    def times_ms(self) -> dict[int, int]:
        """When each version was committed, in order, as far as they are kept. Never empty."""

    def describe(self, version: int) -> Description:
        """The schema of a version, and what its readers need."""

    def files(self, version: int) -> list[FileAction]:
        """The data files of a version."""

    def changes(self, version: int) -> list[FileAction]:
        """The actions with which a version has changed rows."""
