"""Serves the queries on one shared table, in the response format `parquet` or `delta`. All calls block."""

import hashlib
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import cached_property
from typing import Annotated, Final

import msgspec

from impl.api.http.exchange import Response
from impl.components.lakehouse.catalog.errors import CatalogError
from impl.components.lakehouse.catalog.files import Files, JobFiles
from impl.components.lakehouse.catalog.formats.file_io import BucketIO
from impl.components.lakehouse.catalog.formats.jobs import open_table
from impl.components.lakehouse.catalog.formats.scans import FILES_MAX
from impl.components.lakehouse.catalog.formats.tables import Json, decode
from impl.components.lakehouse.sharing import hints
from impl.components.lakehouse.sharing.delta_log import DeltaLog, FileAction, History
from impl.components.lakehouse.sharing.iceberg_log import IcebergLog
from impl.job_processes.child import blocking

CAPABILITIES: Final = "delta-sharing-capabilities"
VERSIONS_MAX: Final = 1000


class Query(msgspec.Struct, frozen=True, rename="camel"):
    """The arguments of a Delta Sharing query on a table, from the URL or the body. Timestamps are ISO 8601."""

    predicate_hints: Annotated[list[str], msgspec.Meta(max_length=100)] | None = None
    json_predicate_hints: str | None = None
    limit_hint: int | None = None
    version: int | None = None
    timestamp: str | None = None
    starting_version: int | None = None
    ending_version: int | None = None
    starting_timestamp: str | None = None
    ending_timestamp: str | None = None
    include_historical_metadata: bool = False
    max_files: Annotated[int, msgspec.Meta(ge=1)] | None = None

    @property
    def needs_history(self) -> bool:
        """Whether the query names a version or a time, which requires that the table is shared with its history."""
        return any(
            each is not None for each in (self.version, self.timestamp, self.starting_version, self.starting_timestamp)
        )


@dataclass(frozen=True)
class Question:
    """A Delta Sharing query on one table, with a method that builds the response for each endpoint.

    Attributes:
        capabilities: The values of each capability in the client's `delta-sharing-capabilities` header.
        url_of: Turns a file's location into a signed URL, which is valid until the Unix time `expires_ms`. It also
            takes the table's latest version, against which the file has been checked.
        token_of: Seals the values of `pinned` and `offset` for the next page into a page token.
        pinned: The table's latest version when the first page was served, or None on the first page.
        offset: The number of files on earlier pages.
    """

    history: History
    asked: Query
    capabilities: dict[str, list[str]]
    url_of: Callable[[str, int], str]
    token_of: Callable[[int, int], str]
    expires_ms: int
    pinned: int | None = None
    offset: int = 0

    def version(self) -> Response:
        """Respond with the table's latest version, or with the first version at or after `startingTimestamp`."""
        since = self.asked.starting_timestamp
        return Response(
            200, (("delta-table-version", str(self._latest if since is None else self._first_since(since))),)
        )

    def metadata(self) -> Response:
        """Respond with the table's protocol and metadata, including its schema, at the requested version or time."""
        version = self._as_of(self.asked.version, self.asked.timestamp)
        return self._response(version, version, [])

    def query(self) -> Response:
        """Respond with the data files of the requested version, omitting files that the query's hints rule out.

        If the query has a `startingVersion`, as in streaming, respond with the files added and removed from that
        version on instead.
        """
        asked = self.asked
        if asked.starting_version is not None:
            return self._range(with_rows=False)
        version = self._as_of(asked.version, asked.timestamp)
        metadata = self.history.describe(version).metadata
        fields = [] if _maps_columns(metadata) else decode(metadata["schemaString"].encode())["fields"]
        types = {field["name"]: field["type"] for field in fields}
        predicate = hints.predicate_of(asked.json_predicate_hints, asked.predicate_hints or ())
        files = [each.fields for each in self.history.files(version) if hints.may_match(predicate, each.fields, types)]
        if asked.limit_hint is not None and not asked.json_predicate_hints and not asked.predicate_hints:
            files = list(hints.up_to(asked.limit_hint, files))  # with a predicate, a file's rows may not count
        return self._response(version, version, [("file", version, FileAction("add", each)) for each in files])

    def changes(self) -> Response:
        """Respond with the table's change data feed for the requested range of versions."""
        return self._range(with_rows=True)

    @cached_property
    def _newest(self) -> int:
        return max(self.history.times_ms)

    @property
    def _latest(self) -> int:
        return self._newest if self.pinned is None else self.pinned

    def _as_of(self, version: int | None, timestamp: str | None) -> int:
        """Return the newest version at or before `version` or `timestamp`, or the latest if both are None.

        Version numbers have gaps where other branches have committed. Raises CatalogError if there is no such version,
        or if both arguments are given.
        """
        times, until_ms = self.history.times_ms, None if timestamp is None else _ms(timestamp)
        last = self._latest if version is None else version
        found = [each for each, at_ms in times.items() if each <= last and (until_ms is None or at_ms <= until_ms)]
        if not found or last > self._latest or (version is not None and timestamp is not None):
            raise CatalogError(f"give a version from {min(times)} to {self._latest}, or a time at which one existed")
        return max(found)

    def _first_since(self, timestamp: str) -> int:
        since_ms = _ms(timestamp)
        if not (found := [version for version, at_ms in self.history.times_ms.items() if at_ms >= since_ms]):
            raise CatalogError(f"{timestamp[:50]} is after the latest version")
        return min(found)

    def _range(self, with_rows: bool) -> Response:
        asked, first = self.asked, self.asked.starting_version
        if (first is None) == (asked.starting_timestamp is None):
            raise CatalogError("give either startingVersion or startingTimestamp")
        first = self._first_since(asked.starting_timestamp or "") if first is None else first
        last = self._as_of(asked.ending_version and min(asked.ending_version, self._latest), asked.ending_timestamp)
        versions = [each for each in self.history.times_ms if first <= each <= last]
        if self._as_of(first, None) > last or len(versions) > VERSIONS_MAX:
            raise CatalogError(f"the range is from {first} to {last}; ask for 1 to {VERSIONS_MAX} versions")
        files: list[tuple[str, int, FileAction | None]] = []
        with_schemas = asked.include_historical_metadata or not with_rows
        before = self.history.describe(self._as_of(first, None))
        for version in versions:
            if before != (before := self.history.describe(version)) and with_schemas:
                files.append(("metaData", version, None))
            actions = self.history.changes(version)
            has_rows = with_rows and any(each.kind == "cdc" for each in actions)
            files += [
                ("cdf" if has_rows else each.kind, version, each)
                for each in actions
                if (each.kind == "cdc") == has_rows
            ]
            if len(files) > FILES_MAX:
                raise CatalogError(f"these versions change more than {FILES_MAX} files; ask for fewer")
        return self._response(first, self._as_of(first, None) if with_schemas else last, files)

    def _response(self, version: int, described: int, files: Sequence[tuple[str, int, FileAction | None]]) -> Response:
        protocol, is_delta = self.history.describe(described).protocol, self._is_delta(described)
        end = self.offset + (self.asked.max_files or len(files))
        lines = [
            {"protocol": {"deltaProtocol": protocol} if is_delta else {"minReaderVersion": 1}},
            self._metadata_line(described, version, is_delta),
        ]
        for name, at, action in files[self.offset : end]:
            lines.append(
                self._metadata_line(at, at, is_delta) if action is None else self._file_line(name, at, action, is_delta)
            )
        granted = f"responseformat={'delta' if is_delta else 'parquet'}"
        if self.asked.max_files or self.capabilities.get("includeendstreamaction") == ["true"]:
            more = {"nextPageToken": self.token_of(self._latest, end)} if end < len(files) else {}
            lines.append({"endStreamAction": {"minUrlExpirationTimestamp": self.expires_ms, **more}})
            granted += ";includeendstreamaction=true"
        body = msgspec.json.Encoder().encode_lines(lines)
        headers = (("Content-Type", "application/x-ndjson; charset=utf-8"), ("Cache-Control", "no-store"))
        return Response(
            200, (*headers, ("delta-table-version", str(version)), (CAPABILITIES, granted)), body, len(body)
        )

    def _is_delta(self, version: int) -> bool:
        protocol, metadata = self.history.describe(version)
        formats = self.capabilities.get("responseformat", ["parquet"])
        needs_delta = _maps_columns(metadata) or "timestampNtz" in protocol.get("readerFeatures", ())
        if needs_delta and "delta" not in formats:
            raise CatalogError("the table uses column mapping or timestampNtz; read it with responseformat=delta")
        return needs_delta or "parquet" not in formats

    def _metadata_line(self, described: int, version: int, is_delta: bool) -> Json:
        metadata = self.history.describe(described).metadata
        public = {key: value for key, value in metadata.get("configuration", {}).items() if key.startswith("delta.")}
        if is_delta:
            return {"metaData": {"deltaMetadata": metadata | {"configuration": public}, "version": version}}
        feed = {"enableChangeDataFeed": public.get("delta.enableChangeDataFeed", "false")}
        return {"metaData": metadata | {"configuration": feed, "version": version}}

    def _file_line(self, name: str, version: int, action: FileAction, is_delta: bool) -> Json:
        self.history.check_file(action.fields["path"])
        fields, url = action.fields, self.url_of(action.fields["path"], self._newest)
        common = {
            "id": hashlib.sha256(fields["path"].encode()).hexdigest()[:32],
            "expirationTimestamp": self.expires_ms,
        }
        common |= {"version": version, "timestamp": self.history.times_ms[version]}
        if is_delta:
            return {"file": {**common, "deltaSingleAction": {action.kind: fields | {"path": url}}}}
        return {
            name: common | {"url": url} | {k: v for k, v in fields.items() if k in ("partitionValues", "size", "stats")}
        }


def _maps_columns(metadata: Json) -> bool:
    return bool(metadata.get("configuration", {}).get("delta.columnMapping.mode", "none") != "none")


def _ms(timestamp: str) -> int:
    moment = datetime.fromisoformat(timestamp)
    return round(moment.replace(tzinfo=moment.tzinfo or UTC).timestamp() * 1000)


class SharedFiles(JobFiles):
    """The file access of a `SharingJob`, which also seals URLs and page tokens, because a worker has no keys.

    `Question` describes `url_of` and `token_of`.
    """

    def __init__(
        self,
        *directories: Files,
        url_of: Callable[[str, int], Awaitable[str]],
        token_of: Callable[[int, int], Awaitable[str]],
    ) -> None:
        super().__init__(*directories)
        self.url_of = url_of
        self.token_of = token_of


@dataclass(frozen=True)
class SharingJob:
    """A worker job that answers a Delta Sharing query, by calling `method` for the table in `directory`.

    `metadata_file` is the location of an Iceberg table's metadata, or "" for a Delta table. `page` holds the values of
    `Question.pinned` and `Question.offset`.
    """

    method: Callable[[Question], Response]
    directory: str
    metadata_file: str
    asked: Query
    capabilities: dict[str, list[str]]
    expires_ms: int
    page: tuple[int | None, int]

    async def __call__(self, files: SharedFiles) -> Response:
        def url_of(location: str, version: int) -> str:
            return blocking(files.url_of(location, version))

        def token_of(version: int, offset: int) -> str:
            return blocking(files.token_of(version, offset))

        history = await _history(self.directory, self.metadata_file, files)
        return self.method(
            Question(history, self.asked, self.capabilities, url_of, token_of, self.expires_ms, *self.page)
        )


async def check_download(directory: str, metadata_file: str, location: str, files: JobFiles) -> None:
    """Raise CatalogError if a data file has a column that its table has lost. The arguments are as in `SharingJob`."""
    (await _history(directory, metadata_file, files)).check_file(location)


async def _history(directory: str, metadata_file: str, files: JobFiles) -> History:
    if metadata_file:
        return IcebergLog(await open_table(metadata_file, files))
    return DeltaLog(BucketIO(files), directory)
