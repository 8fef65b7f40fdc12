"""The manifest: the one object in the origin that changes, and the only authority on which others count. Pure."""

import re
from collections.abc import Sequence
from typing import Final

import msgspec
from awscrt.checksums import crc32c

from impl.base.errors import OriginCorrupted

KEY: Final = "manifest"
FORMAT: Final = 1
_NAME: Final = re.compile(r"(?:wal/segment|data/level-\d+)-\d+-\d+-term-(\d+)-(\d+)\.(?:log|dat)")


class SortedRun(msgspec.Struct, frozen=True):
    """An immutable object with the entries from `first` to `last`, sorted by key. Level 0 is a shipped segment.

    The shipper of `term` gave it the `number`, so no name is used twice. Its index is its last `index_bytes`.
    `sealed_ms` is a time at which all its entries existed. `skipped` counts its numbers that were skipped after a lost
    log.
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
        """The run as the spec has it."""
        return {"first": self.first, "last": self.last, "term": self.term, "number": self.number}


class LogManifest(msgspec.Struct, frozen=True):
    """The runs, oldest first, as the shipper `owner` of `term` wrote them. No two manifests have the same `version`.

    Reads below `floor` are refused: of the entries up to it, only the newest of each key is left. `token` is that of
    the entry at the high-water mark.
    """

    version: int = 0
    term: int = 0
    owner: str = ""
    floor: int = 0
    token: int = 0
    runs: tuple[SortedRun, ...] = ()

    @property
    def hwm(self) -> int:
        """The high-water mark: the origin has the state at every sequence number from `floor` to this."""
        return self.runs[-1].last if self.runs else 0

    def replacing(self, old: Sequence[SortedRun], new: SortedRun, floor: int) -> "LogManifest":
        """The manifest with adjacent runs replaced by the one that they were merged into."""
        at = self.runs.index(old[0])
        assert self.runs[at : at + len(old)] == tuple(old), "only one compaction runs at a time"
        runs = (*self.runs[:at], new, *self.runs[at + len(old) :])
        return msgspec.structs.replace(self, runs=runs, floor=max(self.floor, floor))


class _Stored(msgspec.Struct):
    format: int
    crc32c: int
    manifest: msgspec.Raw


def breaks(runs: Sequence[SortedRun]) -> list[str]:
    """The gaps and overlaps in a chain of runs, which must begin with entry 1."""
    return [
        f"{'a gap' if run.first > last + 1 else 'an overlap'}: {run.name} follows entry {last}"
        for last, run in zip((0, *(run.last for run in runs)), runs, strict=False)
        if run.first != last + 1
    ]


def maker_of(name: str) -> tuple[int, int] | None:
    """The term and number in the name of a run; None for any other name."""
    match = _NAME.fullmatch(name)
    return None if match is None else (int(match[1]), int(match[2]))


def encode(manifest: LogManifest) -> bytes:
    """JSON, so that an operator can read it."""
    encoded = msgspec.json.encode(manifest)
    return msgspec.json.encode(_Stored(FORMAT, crc32c(encoded), msgspec.Raw(encoded)))


def decode(content: bytes) -> LogManifest:
    """Raises OriginCorrupted."""
    try:
        stored = msgspec.json.decode(content, type=_Stored)
        if stored.format != FORMAT:
            raise OriginCorrupted(f"the manifest has format {stored.format}, and this version reads {FORMAT}; upgrade")
        if stored.crc32c != crc32c(bytes(stored.manifest)):
            raise OriginCorrupted("the log's manifest does not match its checksum")
        return msgspec.json.decode(stored.manifest, type=LogManifest)
    except (msgspec.DecodeError, UnicodeDecodeError) as error:
        raise OriginCorrupted(f"the log's manifest cannot be read: {error}") from None
