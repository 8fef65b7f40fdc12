"""A shared table in the terms of the Delta Transaction Log Protocol, and the replay of a Delta log. All calls block.

See "Action Reconciliation" in that protocol.

`deltalake` cannot do this here: it reads only through a store of its own, and does not show the actions of a commit.
"""

import re
from collections.abc import Iterator
from functools import cached_property
from itertools import accumulate
from typing import Any, Final, Literal, NamedTuple, Protocol
from urllib.parse import unquote

from impl.components.lakehouse.catalog.errors import CatalogError, NoSuchTable
from impl.components.lakehouse.catalog.formats.file_io import BucketIO
from impl.components.lakehouse.catalog.formats.scans import FILES_MAX
from impl.components.lakehouse.catalog.formats.tables import Json, decode
from impl.components.lakehouse.sharing.columns import Columns
from impl.job_processes.child import blocking

_COMMIT: Final = re.compile(r"(\d{20})\.json")
_CHECKPOINT: Final = re.compile(r"(\d{20})\.checkpoint(?:\.\d{10}\.(\d{10}))?\.parquet")
_FEATURES: Final = frozenset({"columnMapping", "timestampNtz", "deletionVectors", "vacuumProtocolCheck", "variantType"})
_OF_CHANGE_FEED: Final = ("_change_type", "__is_cdc")
_SHOWN: Final = ("partitionValues", "size", "modificationTime", "deletionTimestamp", "dataChange", "stats")


class FileAction(NamedTuple):
    """A Delta log action on a data file. `fields["path"]` is an s3:// URL without percent-encoding."""

    kind: Literal["add", "remove", "cdc"]
    fields: Json


class Description(NamedTuple):
    """The Delta `protocol` and `metaData` actions that are in effect at one version of a table."""

    protocol: Json
    metadata: Json


class History(Protocol):
    """The versions of a shared table, presented as a Delta log regardless of the table's own format.

    Callers pass only versions that are keys of `times_ms`, and the methods may block. An implementation must raise
    CatalogError for a version that recipients could not read correctly.
    """

    @property
    def times_ms(self) -> dict[int, int]:
        """The commit time in Unix milliseconds of each retained version, in version order. Never empty."""

    def describe(self, version: int) -> Description:
        """Return the protocol (the features that readers need) and the metadata, with the schema, of a version."""

    def files(self, version: int) -> list[FileAction]:
        """Return an `add` action for each data file that belongs to the table at a version."""

    def changes(self, version: int) -> list[FileAction]:
        """Return the file actions by which one version changed the table's rows, which excludes compaction."""

    def check_file(self, location: str) -> None:
        """Raise CatalogError if a data file has a column that the latest version does not have."""


class DeltaLog:
    """The version history of the Delta table in `directory`, read from its `_delta_log`. Implements `History`.

    The constructor raises NoSuchTable if the log has no commits.
    """

    def __init__(self, io: BucketIO, directory: str) -> None:
        self._directory = directory
        self._io = io.for_rows()
        self._log = f"{directory}/_delta_log"
        self._checkpoints: dict[tuple[int, int], list[str]] = {}
        self._replayed: tuple[int, Json, dict[str, Json]] = (-1, {}, {})
        times = self._list()
        if not times:
            raise NoSuchTable("the table has no log any more")
        self.times_ms = dict(zip(times, accumulate(times.values(), lambda last, at: max(last + 1, at)), strict=True))

    def describe(self, version: int) -> Description:
        """Return the protocol and metadata of a version. Raises CatalogError for an unsupported reader feature."""
        latest = self._replay(version)[0]
        if unknown := set(latest["protocol"].get("readerFeatures") or ()) - _FEATURES:
            raise CatalogError(f"the table uses {', '.join(sorted(unknown))}, which cannot be shared")
        return Description(_without_nulls(latest["protocol"]), _without_nulls(latest["metaData"]))

    def files(self, version: int) -> list[FileAction]:
        """Return an `add` action for each data file of a version. Raises CatalogError for deletion vectors."""
        return [self._action("add", fields) for fields in self._replay(version)[1].values()]

    def changes(self, version: int) -> list[FileAction]:
        """Return the `cdc` actions of one commit, and its `add` and `remove` actions that change data."""
        return [
            self._action(kind, fields)
            for kind, fields in self._actions(f"{version:020}.json")
            if kind == "cdc" or (kind in ("add", "remove") and fields["dataChange"])
        ]

    def check_file(self, location: str) -> None:
        """Check a file's columns by its footer. The log cannot tell, because checkpoints omit earlier schemas."""
        self._columns.check(self._io.files, location)

    @cached_property
    def _columns(self) -> Columns:
        metadata = self.describe(max(self.times_ms)).metadata
        settings = metadata.get("configuration", {}).items()
        tracking = [name for key, name in settings if key.startswith("delta.rowTracking.materialized")]
        return Columns(decode(metadata["schemaString"].encode()), of_writers=(*_OF_CHANGE_FEED, *tracking))

    def _list(self) -> dict[int, int]:
        times = {}
        for location, at_ms in blocking(self._io.files.times_ms(self._log)).items():
            name = location.removeprefix(f"{self._log}/")
            if found := _COMMIT.fullmatch(name):
                times[int(found[1])] = at_ms
            elif found := _CHECKPOINT.fullmatch(name):
                self._checkpoints.setdefault((int(found[1]), int(found[2] or 1)), []).append(name)
            _check_count(len(times) + len(self._checkpoints))
        return times

    def _replay(self, version: int) -> tuple[Json, dict[str, Json]]:
        """Replay the log up to a version. Return the latest action of each kind, and the live files by path.

        The replay starts from a checkpoint or from the previous call's result, whichever is closer.
        """
        at, latest, live = self._replayed if self._replayed[0] <= version else (-1, {}, {})
        whole = {start: names for (start, count), names in self._checkpoints.items() if len(names) == count}
        names = []
        if (start := max((each for each in whole if each <= version), default=-1)) > at:
            at, latest, live, names = start, {}, {}, whole[start]
        if any(each not in self.times_ms for each in range(at + 1, version + 1)):
            raise CatalogError(f"the log no longer has all that version {version} needs")
        for name in (*names, *(f"{each:020}.json" for each in range(at + 1, version + 1))):
            for kind, fields in sorted(self._actions(name), key=lambda action: action[0] != "remove"):
                latest[kind] = fields
                if kind == "add":
                    live[unquote(fields["path"])] = fields
                elif kind == "remove" and name not in names:
                    live.pop(unquote(fields["path"]), None)
            _check_count(len(live))
        self._replayed = version, latest, live
        return latest, live

    def _actions(self, name: str) -> Iterator[tuple[Any, Json]]:
        from pyarrow import parquet  # lazy import: it takes a while, and few requests need it

        with self._io.new_input(f"{self._log}/{name}").open() as file:
            if name.endswith(".json"):
                rows = [decode(line) for line in file.read().splitlines() if line.strip()]
            else:
                rows = parquet.ParquetFile(file).read().to_pylist(maps_as_pydicts="strict")
        return (action for row in rows for action in _without_nulls(row).items())

    def _action(self, kind: Any, fields: Json) -> FileAction:
        if fields.get("deletionVector"):
            raise CatalogError("the table has deletion vectors, so its files show deleted rows; rewrite them first")
        path = re.sub("^s3[an]://", "s3://", unquote(fields["path"]))
        location = path if "://" in path else f"{self._directory}/{path}"
        return FileAction(kind, _without_nulls({name: fields.get(name) for name in _SHOWN}) | {"path": location})


def _without_nulls(fields: Json) -> Json:
    return {name: value for name, value in fields.items() if value is not None}


def _check_count(files: int) -> None:
    if files > FILES_MAX:
        raise CatalogError(f"the table or its log has more than {FILES_MAX} files, which is too many to share")
