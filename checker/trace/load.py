"""Loads the traces of a run: for each event its node, kind, key and causes.

A run may have a million events, so only what ordering needs is kept, in arrays; a line itself stays in its
memory-mapped file and is decoded on demand. Anything wrong with a file is an error that names the file and the line:
there is no verdict on half a trace. The one exception is a truncated last line in a file without a clean end, as a
killed process leaves it: it is skipped, and noted.

An event is identified by its index: file by file, line by line.
"""

import mmap
import re
from array import array
from bisect import bisect_right
from codecs import BOM_UTF8, BOM_UTF16_BE, BOM_UTF16_LE
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol, TypeVar, cast

import msgspec

from checker.errors import CannotCheck, Incompatible
from checker.support.text import LINE_CHARS_MAX
from checker.support.untrusted import read_json
from checker.trace.intervals import Intervals
from checker.trace.manifest import Manifest
from checker.trace.mapping import FLAG, Field, extract
from checker.trace.states import State

NO_KEY: Final = -1
EVERY_KEY: Final = -2
ONLY_KEY: Final = "all events"
"""The name of the single key to which all events belong if the manifest has no `split_by`."""
CHUNK_BYTES: Final = 1 << 20
COMMON_FIELDS: Final = frozenset(("node", "incarnation", "seq", "time_ms", "event", "cause"))
_View = TypeVar("_View")
_FILE_NAME = re.compile(r"^(?P<node>.+)\.(?P<incarnation>[0-9]+)\.ndjson$")


@dataclass(frozen=True, slots=True)
class Event:
    """A fully decoded event, which is one line of a node's trace.

    Attributes:
        incarnation: The number of the node's process, which is 1 until the first restart.
        seq: The event's number within that process, from 1.
        key: The value of the manifest's `split_by` field, or "" if the event belongs to no single key.
        cause: The ids of the events that led to this one.
        fields: The fields that are specific to the event's kind.
    """

    node: str
    incarnation: int
    seq: int
    kind: str
    key: str
    cause: tuple[str, ...]
    fields: Mapping[str, object]
    time_ms: int
    file: str
    line: int
    id: str


@dataclass(slots=True)
class TraceFile:
    """The trace file of one incarnation of a node, which is one run of the node's process.

    Once the file is loaded, its lines have the sequence numbers 1 to `count`, and the indices `first` to `first + count
    - 1` in `Traces`. `has_stop` says whether the file ends with the event of a clean shutdown.
    """

    path: Path
    node: str
    incarnation: int
    first: int
    count: int = 0
    offsets: "array[int]" = field(default_factory=lambda: array("q"))
    content: mmap.mmap | None = None
    has_stop: bool = False

    def line(self, seq: int) -> bytes:
        assert self.content is not None
        return self.content[self.offsets[seq - 1] : self.offsets[seq] - 1]


class _Head(Protocol):
    """The fields of a line that ordering needs."""

    node: str
    incarnation: int
    seq: int
    event: str
    cause: list[str]
    key: str | None
    number: int
    numbered_by: int


class Traces:
    """The events of all nodes of a run, stored in parallel arrays. An event is identified by its index in them.

    Attributes:
        keys: The distinct values of the manifest's `split_by` field. Each key is replayed separately.
        node_names: The entries of `nodes` as they were logged, which may be as integers.
        everywhere: The kinds of events that have no key, because they apply to all keys.
        with_params: The kinds of events that give a constant of their trace.
        mapped: The kinds of events whose fields need the manifest's paths or defaults to be read.
        states: The state in which each key resumes, by the key's number, if the run is checked in pieces (`piece.py`).
        earlier: The indices of each key's events from earlier pieces. They may be causes, but are not replayed again.
        writers: The nodes that have records in each file that was read. Not set for a piece, nor are the following.
        ignored: The number of lines that are not events of the spec, by their name.
        absent: The name of each optional or defaulted field that no event has, by its path.
        intervals: When each event may have happened, if TLC is to search the order.
    """

    is_piece = False

    def __init__(self, manifest: Manifest, nodes: Sequence[str]) -> None:
        self.files: list[TraceFile] = []
        self.nodes = tuple(nodes)
        self.node_names: tuple[str | int, ...] = self.nodes
        self.kinds = (*(["an ignored record"] if manifest.log else sorted(manifest.ignored)), *manifest.kinds)
        self.mapped = {
            name: kind.sources
            for name, kind in manifest.kinds.items()
            if manifest.log or any(source not in (Field(source.domain), FLAG) for source in kind.sources.values())
        }
        self.everywhere = {name: kind.everywhere for name, kind in manifest.kinds.items() if kind.everywhere}
        self.with_params = {name for name, kind in manifest.kinds.items() if manifest.params.keys() & kind.fields}
        self.with_params |= {name for name, everywhere in self.everywhere.items() if everywhere.replaces_params}
        self.keys: list[str] = []
        self.notes: list[str] = []
        self.writers: dict[Path, set[str]] = {}
        self.ignored: Mapping[str, int] = {}
        self.absent: dict[str, str] = {}
        self.intervals: Intervals | None = None
        self.states: dict[int, State] = {}
        self.earlier: dict[int, array[int]] = {}
        self.source = array("H")  # the number of its file
        self.kind = array("B")
        self.key = array("l")
        self.cause_first = array("l", (0,))
        self.causes = array("l")

    def __len__(self) -> int:
        return len(self.kind)

    @property
    def open_order(self) -> Intervals | None:
        """The intervals of the events if they allow several orders, and otherwise None."""
        return self.intervals if self.intervals and self.intervals.is_open else None

    def file_of(self, index: int) -> TraceFile:
        return self.files[self.source[index]]

    def id(self, index: int) -> str:
        file = self.file_of(index)
        return f"{file.node}.{file.incarnation}.{index - file.first + 1}"

    def place(self, index: int) -> str:
        """Return the location of an event as "file:line", for messages."""
        file = self.file_of(index)
        return f"{file.path}:{index - file.first + 1}"

    def causes_of(self, index: int) -> Sequence[int]:
        return self.causes[self.cause_first[index] : self.cause_first[index + 1]]

    def line(self, index: int) -> bytes:
        file = self.files[self.source[index]]
        return file.line(index - file.first + 1)

    def raw_lines(self, indices: Sequence[int]) -> list[str]:
        """Return the lines of these events as the program has written them."""
        return [self.line(index).decode(errors="backslashreplace") for index in indices]

    def node(self, index: int) -> str:
        return self.files[self.source[index]].node

    def kind_of(self, index: int) -> str:
        return self.kinds[self.kind[index]]

    def of_kinds(self, kinds: Collection[str]) -> list[int]:
        """Return the indices of all events whose kind is one of `kinds`, in ascending order."""
        numbers = {number for number in set(self.kind) if self.kinds[number] in kinds}
        return [index for index, number in enumerate(self.kind) if number in numbers] if numbers else []

    def position(self, index: int) -> int:
        """Return a number that sorts an event by the order in which the lines of all files were read."""
        return index

    def record(self, index: int) -> dict[str, Any]:
        return cast(dict[str, Any], msgspec.json.decode(self.line(index)))

    def mapped_fields(self, index: int) -> dict[str, object]:
        """Return an event's fields by name, as extracted with the paths and defaults that the manifest gives.

        The result is empty if the event's kind needs no such mapping. Raises CannotCheck if a required field is
        missing.
        """
        sources = self.mapped.get(self.kind_of(index))
        try:
            return extract(self.record(index), sources) if sources else {}
        except ValueError as error:
            raise CannotCheck(f"{self.place(index)}: {self.kind_of(index)} {error}") from error

    def event(self, index: int) -> Event:
        """Decode the event with this index, and return it with all its fields, its causes and its location."""
        file = self.file_of(index)
        seq = index - file.first + 1
        record = self.record(index)
        own = {name: value for name, value in record.items() if name not in COMMON_FIELDS}
        time_ms = record.get("time_ms")
        key = self.key[index]
        return Event(
            node=file.node,
            incarnation=file.incarnation,
            seq=seq,
            kind=self.kinds[self.kind[index]],
            key=self.keys[key] if key >= 0 else "",
            cause=tuple(map(self.id, self.causes_of(index))),
            fields=own | self.mapped_fields(index),
            time_ms=int(time_ms) if isinstance(time_ms, int | float) else 0,
            file=str(file.path),
            line=seq,
            id=self.id(index),
        )

    def events(self) -> Iterator[Event]:
        """Return an iterator over all decoded events, file by file and line by line."""
        return map(self.event, range(len(self)))


def spelled(value: object) -> str:
    """Format a value from a trace for a message. For example, None becomes "none", and (3, "n1") becomes "[3, n1]"."""
    match value:
        case None:
            return "none"
        case msgspec.UNSET:
            return "absent"
        case tuple() | list():
            return "[" + ", ".join(map(str, value)) + "]"
        case dict():
            return "(" + ", ".join(f"{name}: {spelled(item)}" for name, item in value.items()) + ")"
        case bool():
            return str(value).lower()
        case _:
            return str(value)


def load(run_dir: Path, manifest: Manifest, more_dirs: Sequence[Path] = ()) -> Traces:
    """Load the traces of a run, some of which may be in `more_dirs`.

    Raises CannotCheck, with file and line, if anything is wrong with them.
    """
    found = files_in((run_dir, *more_dirs))
    traces = Traces(manifest, _nodes(run_dir, manifest, found))
    numbers = {(file.node, file.incarnation): number for number, file in enumerate(found)}
    pending = array("l")  # file number and seq of each cause, whose file may not be loaded yet
    reader = _Reader(traces, manifest, numbers, pending)
    for file in found:
        file.first = len(traces)
        traces.files.append(file)
        reader.read(file)
    _resolve(traces, pending)
    traces.writers = {file.path: {file.node} for file in found}
    kinds, skipped = traces.kind.tobytes(), manifest.ignored - {manifest.stop, manifest.start and manifest.start.event}
    traces.ignored = {name: count for name in sorted(skipped) if (count := kinds.count(traces.kinds.index(name)))}
    return traces


def is_trace_folder(directory: Path) -> bool:
    """Return whether a directory holds trace files itself, as a node's does. A run has them in traces/ instead."""
    is_run = (directory / "traces").is_dir() or (directory / "run.json").exists()
    return not is_run and any(_FILE_NAME.match(path.name) for path in directory.glob("*.ndjson"))


def files_in(directories: Iterable[Path]) -> list[TraceFile]:
    """Return the trace files of run directories and trace folders, sorted by node and incarnation.

    Raises CannotCheck if a directory has no traces, or if two files claim to be the trace of one process.
    """
    found: dict[tuple[str, int], TraceFile] = {}
    for file in (file for directory in directories for file in _files(directory)):
        if (first := found.setdefault((file.node, file.incarnation), file)) is not file:
            raise CannotCheck(f"{first.path} and {file.path} are traces of the same process; give only one of them")
    return [found[process] for process in sorted(found)]


def trace_files(folder: Path) -> list[TraceFile]:
    """List the trace files in a folder, sorted by node and incarnation, without reading them.

    Raises CannotCheck if an .ndjson file is not named `<node>.<incarnation>.ndjson`.
    """
    files = []
    for path in folder.glob("*.ndjson"):
        named = _FILE_NAME.match(path.name)
        if named is None:
            raise CannotCheck(f"{path}: a trace file must be named <node>.<incarnation>.ndjson")
        files.append(TraceFile(path, named["node"], int(named["incarnation"]), 0))
    return sorted(files, key=lambda file: (file.node, file.incarnation))


def select_events(file: Path, kinds: Iterable[str], view: type[_View]) -> Iterator[_View]:
    """Yield the events of the given kinds from a trace file, each decoded as the type `view`.

    Other lines are not decoded, and a last line without a newline is skipped. Raises CannotCheck if a selected line is
    malformed or does not fit the type.
    """
    text, decode = file.read_bytes(), msgspec.json.Decoder(view).decode
    # a pattern that begins with a literal is several times faster than one that matches from the start of each line
    for found in re.finditer(rf'"event": ?"(?:{"|".join(map(re.escape, kinds))})".*\n'.encode(), text):
        start = text.rfind(b"\n", 0, found.start()) + 1
        try:
            yield decode(text[start : found.end()])
        except msgspec.MsgspecError as error:
            number = text.count(b"\n", 0, start) + 1
            raise CannotCheck(f"{file}:{number}: {error}") from None


def run_events(folder: Path, kinds: Collection[str], view: type[_View]) -> Iterator[_View]:
    """Yield the events of the given kinds from all trace files in a folder, each decoded as the type `view`.

    The files are read in the order of node and incarnation. Raises CannotCheck if a file is misnamed, or if a selected
    line is malformed or does not fit the type.
    """
    for file in trace_files(folder):
        yield from select_events(file.path, kinds, view)


def _files(run_dir: Path) -> list[TraceFile]:
    folder = run_dir if is_trace_folder(run_dir) else run_dir / "traces"
    if not folder.is_dir():
        raise CannotCheck(f"{run_dir}: is not a run directory: it has no folder traces/ with the nodes' files")
    if not (files := trace_files(folder)):
        raise CannotCheck(f"{folder}: there is no *.ndjson file, so there is nothing to check")
    if not (run_dir / "run.json").exists() and (segment := min(folder.glob("*.ndjson.[0-9]*"), default=None)):
        raise CannotCheck(f"{segment}: is a segment of a rotated trace, and only whole traces can be checked")
    return files


def _nodes(run_dir: Path, manifest: Manifest, files: Sequence[TraceFile]) -> list[str]:
    """Return the sorted names of the nodes that have a trace, or are listed in run.json or in the first start event."""
    nodes = {file.node for file in files}
    description = run_dir / "run.json"
    if description.is_file():
        nodes.update(read_json(description, _RunNodes).nodes)
    if manifest.start is not None and manifest.start.nodes_field is not None:
        first = first_line(files[0].path)
        named = first.get(manifest.start.nodes_field)
        if isinstance(named, list):
            nodes.update(name for name in named if isinstance(name, str))
    return sorted(nodes)


class _RunNodes(msgspec.Struct):
    nodes: list[str] = []


def require_version(manifest: Manifest, fields: Mapping[str, object], place: str) -> None:
    """Raise Incompatible unless the fields of a start event have the version of the format that a manifest is for."""
    start = manifest.start
    if start and (version := fields.get(start.version_field)) not in (start.version, *start.earlier):
        raise Incompatible(
            f"{place}: {start.version_field} is {version!r}, but {manifest.path} is for {start.version}; use the "
            "checker and the manifest that belong to these traces"
        )


def first_line(path: Path) -> dict[str, object]:
    """Return the fields of the first event in a file, or no fields if that line is malformed."""
    with path.open("rb") as file:
        try:
            record = msgspec.json.decode(file.readline(CHUNK_BYTES))
        except (msgspec.DecodeError, UnicodeDecodeError):
            return {}  # the reader reports it, with the line
    return record if isinstance(record, dict) else {}


class _Reader:
    """A reader that appends the kind, key and causes of each event to the arrays of a `Traces`, file by file."""

    def __init__(
        self, traces: Traces, manifest: Manifest, numbers: Mapping[tuple[str, int], int], pending: "array[int]"
    ) -> None:
        self._traces = traces
        self._manifest = manifest
        self._prefixes = {f"{node}.{incarnation}": number for (node, incarnation), number in numbers.items()}
        self._pending = pending
        self._kind_numbers = {kind: number for number, kind in enumerate(traces.kinds)}
        self._key_numbers: dict[str, int] = {}
        self._agreed: dict[str, tuple[object, Path]] = {}
        self._numbers: dict[int, int] = {}
        fields: list[tuple[str, Any] | tuple[str, Any, Any]] = [
            ("node", str),
            ("incarnation", int),
            ("seq", int),
            ("event", str),
            ("cause", list[str], []),
        ]
        absent: dict[str, object] = {} if manifest.durable else {"number": 0}
        if manifest.split_by is None:
            absent["key"] = None
            traces.keys.append(ONLY_KEY)
        else:
            fields.append(("key", str | None, msgspec.field(default=None, name=manifest.split_by)))
        durable = manifest.durable
        if durable is not None:
            fields.append(("number", int, msgspec.field(default=0, name=durable.number)))
            fields.append(("numbered_by", int, msgspec.field(default=1, name=durable.by)))
        head = msgspec.defstruct("Head", fields, gc=False, namespace=absent)
        self._decode = msgspec.json.Decoder(head).decode

    def read(self, file: TraceFile) -> None:
        self._numbers.clear()
        if file.path.stat().st_size == 0:
            raise CannotCheck(f"{file.path}: is empty: a process writes its first line when it starts; was it copied?")
        with file.path.open("rb") as opened:
            file.content = mmap.mmap(opened.fileno(), 0, access=mmap.ACCESS_READ)
        if file.content[:3].startswith((BOM_UTF8, BOM_UTF16_LE, BOM_UTF16_BE)):
            raise CannotCheck(f"{file.path}: begins with a byte-order mark; write traces as UTF-8 without one")
        ends_with_newline = file.content[-1:] == b"\n"
        last = len(file.content)
        position = 0
        while position < last:
            end = file.content.rfind(b"\n", position, position + CHUNK_BYTES) + 1
            if end == 0:
                end = file.content.find(b"\n", position) + 1 or last
                if end - position > LINE_CHARS_MAX:
                    place = f"{file.path}:{file.count + 1}"
                    raise CannotCheck(f"{place}: the line is longer than the limit of {LINE_CHARS_MAX:,} bytes")
            lines = file.content[position:end].split(b"\n")
            if lines[-1] == b"":
                lines.pop()
            if end == last and not ends_with_newline:
                position = self._lines(file, lines[:-1], position)
                self._truncated(file, lines[-1], position)
            else:
                self._lines(file, lines, position)
            position = end
        if file.count == 0:
            raise CannotCheck(f"{file.path}: has no complete line, so it does not show what this process did")
        self._check_ends(file)
        if not ends_with_newline:
            return
        file.offsets.append(last)

    def _check_ends(self, file: TraceFile) -> None:
        """Raise CannotCheck if a file has a start event after its first line, or a stop event before its last."""
        own = self._traces.kind[file.first : file.first + file.count]
        start = self._manifest.start
        if start is not None and own.count(self._kind_numbers[start.event]) > 1:
            raise CannotCheck(f"{file.path}: has {start.event} again after its first line: these are two traces")
        if self._manifest.stop is not None and own.count(self._kind_numbers[self._manifest.stop]) > file.has_stop:
            raise CannotCheck(f"{file.path}: has {self._manifest.stop} before its last line, so it did not end cleanly")

    def _lines(self, file: TraceFile, lines: Sequence[bytes], position: int) -> int:
        """Add these whole lines, the first of which begins at `position`; return where the next one would begin."""
        traces = self._traces
        decode, kind_numbers, key_numbers = self._decode, self._kind_numbers, self._key_numbers
        add_kind, add_key, add_offset = traces.kind.append, traces.key.append, file.offsets.append
        add_source, source = traces.source.append, len(traces.files) - 1
        prefixes, pending, cause_first = self._prefixes, self._pending, traces.cause_first
        node, incarnation, seq = file.node, file.incarnation, file.count
        numbers, ignored = self._numbers, len(traces.kinds) - len(self._manifest.kinds)  # these kinds come first
        for line in lines:
            seq += 1
            try:
                head = cast(_Head, decode(line))
                if head.seq != seq or head.node != node or head.incarnation != incarnation:
                    raise _misplaced(head, file, seq)
                if head.number:
                    if head.number != numbers.get(head.numbered_by, 0) + 1:
                        raise self._misnumbered(head)
                    numbers[head.numbered_by] = head.number
                kind = kind_numbers[head.event]
                key = head.key
                number = NO_KEY if key is None or kind < ignored else key_numbers.get(key, NO_KEY)
                if number == NO_KEY:
                    number = self._key(head)
                for cause in head.cause:
                    prefix, _, cause_seq = cause.rpartition(".")
                    pending.append(prefixes[prefix])
                    pending.append(int(cause_seq))
            except (msgspec.DecodeError, KeyError, ValueError, OverflowError) as error:
                raise self._error(file, seq, line, error) from error
            except RecursionError:
                raise CannotCheck(f"{file.path}:{seq}: is nested too deeply to be read") from None
            add_kind(kind)
            add_key(number)
            add_offset(position)
            cause_first.append(len(pending) // 2)
            add_source(source)
            position += len(line) + 1
            if seq == 1:
                self._check_start(file, line)
        file.count = seq
        if lines:
            file.has_stop = traces.kinds[traces.kind[-1]] == self._manifest.stop
        return position

    def _misnumbered(self, head: _Head) -> "_Misplaced":
        assert self._manifest.durable is not None
        return _Misplaced(
            f"{self._manifest.durable.number} is {head.number}, but {self._numbers.get(head.numbered_by, 0) + 1} is "
            "next: a durable event is missing or duplicated"
        )

    def _key(self, head: _Head) -> int:
        traces = self._traces
        if head.event in self._manifest.ignored:
            return NO_KEY
        if self._manifest.split_by is None:
            return 0
        if head.event in traces.everywhere:
            if head.key is not None:
                raise ValueError(
                    f"a {head.event} is about all keys, but the field {self._manifest.split_by!r} names one"
                )
            return EVERY_KEY
        if head.key is None:
            raise ValueError(f"the field {self._manifest.split_by!r} is missing, by which traces are split")
        self._key_numbers[head.key] = len(traces.keys)
        traces.keys.append(head.key)
        return len(traces.keys) - 1

    def _truncated(self, file: TraceFile, line: bytes, position: int) -> None:
        """Handle a last line without a newline: keep it if it is whole; otherwise skip it, and note that."""
        where = f"{file.path}:{file.count + 1}"
        if file.has_stop:
            raise CannotCheck(f"{where}: a line after the last one of a clean end ({self._manifest.stop})")
        try:
            msgspec.json.decode(line)
        except msgspec.DecodeError:
            self._traces.notes.append(
                f"{where}: the last line is truncated ({len(line)} bytes), as a killed process leaves it; left out"
            )
            file.offsets.append(position)
            return
        self._lines(file, (line,), position)
        file.offsets.append(position + len(line) + 1)

    def _check_start(self, file: TraceFile, line: bytes) -> None:
        start = self._manifest.start
        if start is None:
            return
        first = msgspec.json.decode(line)
        if first["event"] != start.event:
            raise CannotCheck(f"{file.path}:1: the first line must be {start.event!r}, but it is {first['event']!r}")
        require_version(self._manifest, first, f"{file.path}:1")
        for name in start.agreed:
            value, before = first.get(name), self._agreed.setdefault(name, (first.get(name), file.path))
            if value != before[0]:
                raise CannotCheck(
                    f"{file.path}:1: {name} is {spelled(value)}, but {spelled(before[0])} in {before[1]}: "
                    "these are not traces of one run"
                )

    def _error(self, file: TraceFile, seq: int, line: bytes, error: Exception) -> CannotCheck:
        where = f"{file.path}:{seq}"
        if isinstance(error, msgspec.ValidationError | _Misplaced):
            return CannotCheck(f"{where}: {error}")
        if isinstance(error, msgspec.DecodeError | UnicodeDecodeError):
            return CannotCheck(f"{where}: is not a JSON object ({error}): {line[:80]!r}")
        head = cast(_Head, self._decode(line))
        if head.event not in self._kind_numbers:
            known = ", ".join(self._traces.kinds)
            return CannotCheck(f"{where}: {self._manifest.path} knows no event {head.event!r}; it knows {known}")
        for cause in head.cause:
            prefix, _, cause_seq = cause.rpartition(".")
            if prefix not in self._prefixes or not cause_seq.isdecimal():
                return CannotCheck(f"{where}: the cause {cause!r} is not in any trace file of this run")
        return CannotCheck(f"{where}: {error}")


class _Misplaced(ValueError):
    """A line that is out of place in its file."""


def _misplaced(head: _Head, file: TraceFile, seq: int) -> _Misplaced:
    if head.seq != seq:
        return _Misplaced(
            f"seq is {head.seq}, but {seq} is next: the trace has a gap or a duplicate line, and cannot be checked"
        )
    return _Misplaced(
        f"is of node {head.node!r}, incarnation {head.incarnation}, in the file of {file.node}.{file.incarnation}"
    )


def _resolve(traces: Traces, pending: "array[int]") -> None:
    """Turn the (file, seq) of each cause into an event index."""
    firsts = [file.first for file in traces.files]
    counts = [file.count for file in traces.files]
    append = traces.causes.append
    pairs = iter(pending)
    for number, seq in zip(pairs, pairs, strict=True):
        if not 0 < seq <= counts[number]:
            file = traces.files[number]
            effect = bisect_right(traces.cause_first, len(traces.causes)) - 1
            raise CannotCheck(
                f"{traces.place(effect)}: its cause {file.node}.{file.incarnation}.{seq} is not in {file.path}, which "
                f"has {counts[number]} lines: an event must be written before any message that it sends"
            )
        append(firsts[number] + seq - 1)
