"""The manifest of the cold tier, and its encoding. No I/O.

The manifest is the only object of the tier that changes at the origin, and it alone decides which runs are live.
"""

import re
from collections.abc import Sequence
from typing import Final

import msgspec
from awscrt.checksums import crc32c

from impl.base.errors import OriginCorrupted
from impl.base.formats import format_in, require_known

KEY: Final = "manifest"
FORMAT: Final = 1
_NAME: Final = re.compile(r"(?:wal/segment|data/level-\d+)-\d+-\d+-term-(\d+)-(\d+)\.(?:log|dat)")


class SortedRun(msgspec.Struct, frozen=True):
    """The description of an immutable origin object that holds the log entries `first` to `last`, sorted by key.

    Attributes:
        level: 0 for a shipped segment of the log, and higher for the result of a compaction.
        term: The election term of the shipper (the node that uploads the log) that wrote the run.
        number: A counter within that term, so that no object name is used twice.
        index_bytes: The size of the index, which is at the end of the object.
        sealed_ms: A Unix time by which all entries of the run existed.
        skipped: The number of sequence numbers in the run's range that were skipped after the loss of a log.
    """

    level: int
    first: int
    last: int
    term: int
    number: int
    size_bytes: int = 0
    index_bytes: int = 0
    rows: int = 0
    sealed_ms: int = 0
    skipped: int = 0

    @property
    def name(self) -> str:
        middle = f"{self.first:010}-{self.last:010}-term-{self.term}-{self.number}"
        return f"data/level-{self.level}-{middle}.dat" if self.level else f"wal/segment-{middle}.log"

    @property
    def traced(self) -> dict[str, int]:
        """The fields that identify this run in trace events and in LogTiering.tla."""
        return {"first": self.first, "last": self.last, "term": self.term, "number": self.number}


class LogManifest(msgspec.Struct, frozen=True):
    """The list of the sorted runs, oldest first, that make up the log's copy at the origin.

    Attributes:
        version: A number that increases with each change. No two manifests have the same version.
        term: The election term in which the shipper `owner` wrote the manifest.
        floor: The lowest sequence number that can be read. Up to it, only the newest entry of each key is left.
        token: The random id of the last shipped entry, which is at the high-water mark.
    """

    version: int = 0
    term: int = 0
    owner: str = ""
    floor: int = 0
    token: int = 0
    runs: tuple[SortedRun, ...] = ()

    @property
    def hwm(self) -> int:
        """The high-water mark: the last sequence number that the origin has, or 0 if nothing has been shipped.

        The origin has the state at every sequence number from `floor` to this one.
        """
        return self.runs[-1].last if self.runs else 0

    def replacing(self, old: Sequence[SortedRun], new: SortedRun, floor: int) -> "LogManifest":
        """Return a copy in which `new` replaces the adjacent runs `old`, and whose floor is at least `floor`."""
        at = self.runs.index(old[0])
        assert self.runs[at : at + len(old)] == tuple(old), "only one compaction runs at a time"
        runs = (*self.runs[:at], new, *self.runs[at + len(old) :])
        return msgspec.structs.replace(self, runs=runs, floor=max(self.floor, floor))


class _Stored(msgspec.Struct):
    format: int
    crc32c: int
    manifest: msgspec.Raw


def breaks(runs: Sequence[SortedRun]) -> list[str]:
    """Return a message for each gap or overlap in a sequence of runs, which should cover the log from entry 1."""
    return [
        f"{'a gap' if run.first > last + 1 else 'an overlap'}: {run.name} follows entry {last}"
        for last, run in zip((0, *(run.last for run in runs)), runs, strict=False)
        if run.first != last + 1
    ]


def maker_of(name: str) -> tuple[int, int] | None:
    """Parse the term and the number from the object name of a run. Return None if the name is not that of a run."""
    match = _NAME.fullmatch(name)
    return None if match is None else (int(match[1]), int(match[2]))


def encode(manifest: LogManifest) -> bytes:
    """Encode a manifest with its format number and checksum, as JSON so that an operator can read it."""
    encoded = msgspec.json.encode(manifest)
    return msgspec.json.encode(_Stored(FORMAT, crc32c(encoded), msgspec.Raw(encoded)))


def decode(content: bytes) -> LogManifest:
    """Decode a stored manifest. Raises OriginCorrupted if it is damaged, and NewerFormat if it is too new."""
    require_known("the log's manifest", format_in(content), FORMAT)
    try:
        stored = msgspec.json.decode(content, type=_Stored)
        if stored.crc32c != crc32c(bytes(stored.manifest)):
            raise OriginCorrupted("the log's manifest does not match its checksum")
        return msgspec.json.decode(stored.manifest, type=LogManifest)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise OriginCorrupted(f"the log's manifest cannot be read: {error}") from None
