"""The files of a node's traces. A trace that rotates is a sequence of segments, of which the oldest are deleted.

Readers see one trace for each incarnation, `<node>.<incarnation>.ndjson`, in which a byte keeps its offset. The segment
that begins at offset 0 has that name, and each later one adds `.<offset>`. `impl/tracing/tracer.py` writes them.

A trace's schema number is in its first line, and also in its rotation record, which outlasts the first segment.
"""

import re
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import msgspec

from impl.base.errors import ConfigError
from impl.protocol.events import SCHEMA

_SEGMENT: Final = re.compile(r"(.+\.([0-9]+)\.ndjson)(?:\.([0-9]+))?")
_FIRST_LINE_BYTES_MAX: Final = 2**20


class Segment(msgspec.Struct, frozen=True, order=True):
    """A file that holds the bytes [begin, end) of the trace `name`.

    A segment consists of whole lines, unless a kill has torn its last line.
    """

    incarnation: int
    begin: int
    end: int
    name: str

    def file(self, directory: Path) -> Path:
        return segment_file(directory / self.name, self.begin)


class Rotated(msgspec.Struct, frozen=True):
    """A record of the state of a trace at its last rotation, so that older segments need not be read.

    `seq` is the number of the last line before the newest segment, and `time_ms` is the time of the rotation. `commits`
    has the number of each disk's last durable event, by disk number. `schema` is that of the trace.
    """

    seq: int = 0
    time_ms: int = 0
    commits: dict[int, int] = {}
    schema: int = 1

    @classmethod
    def read(cls, trace: Path) -> "Rotated":
        """Return the rotation record of a trace, or a record of zeros if the trace has never rotated.

        The result is also zeros if a power cut has destroyed the record. The checker then finds a gap.
        """
        try:
            return msgspec.json.decode(_record_of(trace).read_bytes(), type=cls)
        except (FileNotFoundError, msgspec.DecodeError):
            return cls()

    def write(self, trace: Path) -> None:
        """Atomically replace the rotation record beside the file `trace`. Raises OSError if that fails."""
        new = _record_of(trace).with_suffix(".new")
        new.write_bytes(msgspec.json.encode(self))
        new.replace(_record_of(trace))


class Numbered(msgspec.Struct, frozen=True):
    """The schema number of a record in a trace directory, whatever its other fields are. Only schema 1 may omit it."""

    schema: int = 1


def trace_file(directory: Path, node_id: str, incarnation: int) -> Path:
    """Return the path of the trace of one run of a node: `<directory>/<node>.<incarnation>.ndjson`."""
    return directory / f"{node_id}.{incarnation}.ndjson"


def segment_file(trace: Path, begin: int) -> Path:
    """Return the path of the segment that begins at a byte offset: `trace` itself for 0, else `<trace>.<begin>`."""
    return trace.with_name(f"{trace.name}.{begin}") if begin else trace


def segments_of(directory: Path, node_id: str) -> list[Segment]:
    """Return the trace segments of all incarnations of a node in a directory, oldest first."""
    found = []
    for file in directory.glob(f"{node_id}.*.ndjson*"):
        if named := _SEGMENT.fullmatch(file.name):
            begin = int(named[3] or 0)
            found.append(Segment(int(named[2]), begin, begin + file.stat().st_size, named[1]))
    return sorted(found)


def schema_of(trace: Path) -> int:
    """Return the schema number of a trace, or this release's number if a kill or a power cut has destroyed it."""
    for file in (trace, _record_of(trace)):
        with suppress(OSError, ValueError, msgspec.DecodeError), file.open("rb") as opened:
            return msgspec.json.decode(opened.readline(_FIRST_LINE_BYTES_MAX), type=Numbered).schema
    return SCHEMA


def require_known_schema(directory: Path, node_id: str) -> None:
    """Raise ConfigError if a later release wrote one of a node's traces. This release must not change it."""
    for name in dict.fromkeys(segment.name for segment in segments_of(directory, node_id)):
        if (schema := schema_of(directory / name)) > SCHEMA:
            raise ConfigError(
                f"{directory / name} is from a later release of Amberio: it has the trace schema {schema}, and this "
                f"release has {SCHEMA}; start that release, or move the node's traces out of trace.directory"
            )


def move_earlier(directory: Path, node_id: str) -> list[Segment]:
    """Move a node's traces of earlier schemas into folders named `<node>.schema-<number>`, and return their segments.

    Verification and rotation do not look there. If the call is interrupted, the next one moves the rest. Raises OSError
    if a file cannot be moved.
    """
    segments, moved = segments_of(directory, node_id), list[Segment]()
    recorded = {record.with_suffix(".ndjson").name for record in directory.glob(f"{node_id}.*.rotated")}
    for name in sorted(recorded.union(segment.name for segment in segments)):
        if (schema := schema_of(directory / name)) < SCHEMA:
            (folder := directory / f"{node_id}.schema-{schema}").mkdir(exist_ok=True)
            own = [segment for segment in segments if segment.name == name]
            # the files that have the schema number go last
            for file in (*(segment.file(directory) for segment in reversed(own)), _record_of(directory / name)):
                with suppress(FileNotFoundError):
                    file.rename(folder / file.name)
            moved += own
    return moved


def has_moved_earlier(directory: Path) -> bool:
    """Return whether `move_earlier` has left the traces of an earlier release in a trace directory."""
    return any(directory.glob("*.schema-*"))


def delete_before(directory: Path, node_id: str, incarnation: int, offset: int) -> None:
    """Delete a node's trace segments that are older than the one at a byte offset of an incarnation's trace.

    The last segment that begins at or before the offset is kept. Raises OSError if a file cannot be deleted.
    """
    segments = segments_of(directory, node_id)
    begun = sum((segment.incarnation, segment.begin) <= (incarnation, offset) for segment in segments)
    _delete_first(directory, segments, begun - 1)


def delete_all(directory: Path, node_id: str) -> None:
    """Delete all trace files of a node, which must not have a trace open. Raises OSError if that fails."""
    for segment in segments_of(directory, node_id):
        _record_of(directory / segment.name).unlink(missing_ok=True)
        segment.file(directory).unlink()


def trim(directory: Path, node_id: str, bytes_max: int) -> int:
    """Delete a node's oldest trace segments until the rest fit in `bytes_max`, and return how many were deleted.

    The newest segment is always kept. Raises OSError if a file cannot be deleted.
    """
    segments = segments_of(directory, node_id)
    excess_bytes, count = sum(segment.end - segment.begin for segment in segments) - bytes_max, 0
    while excess_bytes > 0 and count < len(segments) - 1:
        excess_bytes -= segments[count].end - segments[count].begin
        count += 1
    _delete_first(directory, segments, count)
    return count


def _delete_first(directory: Path, segments: Sequence[Segment], count: int) -> None:
    for at in range(count):
        if segments[at].name != segments[at + 1].name:
            _record_of(directory / segments[at].name).unlink(missing_ok=True)
        segments[at].file(directory).unlink()


def _record_of(trace: Path) -> Path:
    return trace.with_suffix(".rotated")
