"""Loads logs that were not written for the checker, as the manifest's [log] describes them: NDJSON, or OTLP spans.

The result is the same as that of checker/trace/load.py, and messages name the lines of the original files. Unlike
traces, logs are held in memory, and have no sequence numbers: only the spec can notice that a line is missing.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from itertools import groupby
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import UNSET

from checker.errors import CannotCheck
from checker.tla.literals import INTEGER_MAX, from_text
from checker.trace import otlp
from checker.trace.load import NO_KEY, ONLY_KEY, Event, TraceFile, Traces
from checker.trace.manifest import EventKind, Manifest
from checker.trace.mapping import Log, lookup, matches
from checker.trace.order import Instant, are_vector_clocks, instant
from checker.untrusted import is_truncated

ONLY_NODE: Final = "system"
"""The node name that all events get if a log does not say which node wrote them."""

NODES_MAX: Final = 2**16 - 1


@dataclass(slots=True, eq=False)
class _Entry:
    """A record of a log. `kind` is None if it is not an event of the spec, but it can still link a chain of causes."""

    path: Path
    line: int
    record: dict[str, Any]
    node: str | int = ONLY_NODE
    kind: EventKind | None = None
    causes: list["_Entry"] = field(default_factory=list)

    @property
    def place(self) -> str:
        return f"{self.path}:{self.line}"

    def name_at(self, path: str, key: str) -> str | int:
        """Return the string or integer at a dotted path in the record.

        Raises CannotCheck if there is none. The message names `key`, the manifest's setting that gave the path.
        """
        value = lookup(self.record, path)
        if not isinstance(value, str | int):
            raise CannotCheck(f"{self.place}: has no string or integer at {path!r}; correct {key} or log.where")
        return value


class _LogTraces(Traces):
    """The records of logs, arranged as if each node had written one trace file."""

    def __init__(self, manifest: Manifest, entries: Sequence[_Entry]) -> None:
        names = {str(name): name for entry in entries for name in _nodes_of(entry, manifest)}
        super().__init__(manifest, sorted(names))
        if all(isinstance(name, int) and abs(name) <= INTEGER_MAX for name in names.values()):
            self.node_names = tuple(names[node] for node in self.nodes)
        self._positions = {entry: position for position, entry in enumerate(entries)}
        self._entries = sorted(entries, key=lambda entry: str(entry.node))
        self._add_files()
        self._add_events(manifest.split_by)

    def _add_files(self) -> None:
        for node, group in groupby(self._entries, key=lambda entry: str(entry.node)):
            own = list(group)
            if len(self.files) == NODES_MAX:
                raise CannotCheck(f"{own[0].place}: the logs have more than {NODES_MAX:,} nodes; correct log.node")
            self.files.append(TraceFile(own[0].path, node, 1, len(self.source), len(own)))
            self.source.extend([len(self.files) - 1] * len(own))

    def _add_events(self, split_by: str | None) -> None:
        indices = {entry: index for index, entry in enumerate(self._entries)}
        keys: dict[str, int] = {}
        for entry in self._entries:
            if entry.kind is None:
                self.kind.append(0)  # the ignored kinds come first
                self.key.append(NO_KEY)
            else:
                key = str(entry.name_at(split_by, "split_by")) if split_by else ONLY_KEY
                self.kind.append(self.kinds.index(entry.kind.name))
                self.key.append(keys.setdefault(key, len(keys)))
            self.causes.extend(indices[cause] for cause in entry.causes)
            self.cause_first.append(len(self.causes))
        self.keys.extend(keys)

    def place(self, index: int) -> str:
        return self._entries[index].place

    def id(self, index: int) -> str:
        return f"{self._entries[index].path.name}:{self._entries[index].line}"

    def position(self, index: int) -> int:
        return self._positions[self._entries[index]]

    def line(self, index: int) -> bytes:
        return msgspec.json.encode(self.record(index))

    def record(self, index: int) -> dict[str, Any]:
        return self._entries[index].record

    def event(self, index: int) -> Event:
        entry = self._entries[index]
        return replace(super().event(index), file=str(entry.path), line=entry.line)


def load_logs(run: Path, manifest: Manifest) -> Traces:
    """Load the events from a log file, or from a directory of logs, as the manifest's [log] section describes them.

    Raises CannotCheck if there is no log or, with the file and line, if a record is malformed or does not fit the
    manifest.
    """
    log = manifest.log
    assert log is not None
    notes: list[str] = []
    files = _files(run, log)
    if manifest.order.by == "line" and len(files) > 1:
        notes.append(f"{len(files)} logs are replayed one after another, by name; if they overlap in time, set [order]")
    every = [entry for path in files for entry in _entries(path, log, notes)]
    entries = [entry for entry in every if matches(entry.record, log.where)]
    for entry in entries if log.tla else ():
        entry.record = _with_tla_values(entry.record, "", log.tla, entry.place)
    _link(entries, log, notes)
    entries = [entry for entry in entries if _classify(entry, manifest, log)]
    clock = manifest.order.field
    is_logical = clock is not None and are_vector_clocks((entry.record for entry in entries), clock)
    if manifest.order.by == "field" or log.format == "otlp" or is_logical:
        entries = _sorted(entries, clock or "start")
    _join(entries, manifest, log, notes)
    if others := len(every) - sum(entry.kind is not None for entry in entries):
        notes.append(f"{others:,} of {len(every):,} records are ignored, filtered out, or parts of other events")
    traces = _LogTraces(manifest, _for_each_key(entries, manifest.split_by) if manifest.split_by else entries)
    traces.notes.extend(notes)
    return traces


def read_records(path: Path) -> list[dict[str, Any]]:
    """Return the records of an NDJSON log. Raises CannotCheck if the file is unreadable or malformed."""
    return [entry.record for entry in _entries(path, Log(), [])]


def kind_of(record: dict[str, Any], manifest: Manifest, place: str) -> EventKind | None:
    """Return the kind of one record under a manifest with [log], or None if the record is not an event of the spec.

    Raises CannotCheck, with `place` in the message, if a string that `log.tla` names is not a TLA+ value.
    """
    log = manifest.log
    assert log is not None
    if not matches(record, log.where):
        return None
    record = _with_tla_values(record, "", log.tla, place) if log.tla else record
    return _selected(record, _name(record, log), manifest)


def _files(run: Path, log: Log) -> list[Path]:
    files = [run] if run.is_file() else sorted(path for path in run.glob(log.files) if path.is_file())
    if not files:
        raise CannotCheck(f"{run}: is neither a log nor a directory with files {log.files}; see log.files")
    return files


def _entries(path: Path, log: Log, notes: list[str]) -> Iterator[_Entry]:
    try:
        lines = path.read_bytes().split(b"\n")
    except OSError as error:
        raise CannotCheck(f"{path}: cannot be read ({error.strerror})") from error
    for number, line in enumerate(lines, start=1):
        if not line.strip():
            continue
        try:
            record = msgspec.json.decode(line, type=dict[str, Any])
            yield from (
                _Entry(path, number, each) for each in (otlp.spans(record) if log.format == "otlp" else [record])
            )
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            if number < len(lines) or not is_truncated(line, error):
                raise CannotCheck(f"{path}:{number}: is not {log.format} ({error}): {line[:80]!r}") from error
            notes.append(f"{path}:{number}: the last line is truncated, as a killed process leaves it; left out")


def _with_tla_values(value: object, path: str, patterns: Sequence[str], place: str) -> Any:
    """Return the part of a record at `path`, with each string read as TLA+ if its path matches one of the patterns."""
    prefix = f"{path}." if path else ""
    match value:
        case dict():
            return {key: _with_tla_values(item, f"{prefix}{key}", patterns, place) for key, item in value.items()}
        case list():
            return [_with_tla_values(item, f"{prefix}{at}", patterns, place) for at, item in enumerate(value)]
        case str() if any(fnmatchcase(path, pattern) for pattern in patterns):
            try:
                return from_text(value)
            except (ValueError, RecursionError) as error:
                raise CannotCheck(f"{place}: {path} is {value[:80]!r}, which is no TLA+ value; see log.tla") from error
    return value


def _link(entries: Sequence[_Entry], log: Log, notes: list[str]) -> None:
    """Resolve the ids of each record's causes to records. Raises CannotCheck for a duplicate or unknown id.

    An unknown id in OTLP only adds a note, because a span's parent may be in a service that was not recorded.
    """
    if not log.id or not log.cause:
        return
    by_id: dict[str, _Entry] = {}
    for entry in entries:
        name = lookup(entry.record, log.id)
        if name not in (UNSET, None) and by_id.setdefault(str(name), entry) is not entry:
            raise CannotCheck(f"{entry.place}: has the id {name!r}, and so has {by_id[str(name)].place}")
    missing = 0
    for entry in entries:
        for name in dict.fromkeys(map(str, _listed(lookup(entry.record, log.cause)))):
            if name in by_id:
                entry.causes.append(by_id[name])
            elif log.format == "otlp":
                missing += 1
            else:
                raise CannotCheck(f"{entry.place}: its cause {name!r} is the {log.id!r} of no record")
    if missing:
        notes.append(f"{missing:,} parents or links of spans are not in the logs, and so order nothing")


def _classify(entry: _Entry, manifest: Manifest, log: Log) -> bool:
    """Set a record's kind and node. Return False for an ignored one that has no bearing on any other."""
    kinds = manifest.kinds.values()
    may_be_nameless = any("" in kind.selector.names for kind in kinds)
    name = _name(entry.record, log) if may_be_nameless else str(entry.name_at(log.event or "event", "log.event"))
    entry.kind = _selected(entry.record, name, manifest)
    if entry.kind is None and not any(name in kind.selector.joins for kind in kinds):
        if not any(fnmatchcase(name, pattern) for pattern in manifest.ignored):
            raise CannotCheck(
                f"{entry.place}: no event of {manifest.path} matches this {name!r}; add one, or ignore it"
            )
        if not entry.causes and not (log.id and lookup(entry.record, log.id) is not UNSET):
            return False
    if log.node:
        entry.node = entry.name_at(log.node, "log.node")
    return True


def _selected(record: dict[str, Any], name: str, manifest: Manifest) -> EventKind | None:
    kinds = manifest.kinds.values()
    return next((kind for kind in kinds if name in kind.selector.names and matches(record, kind.selector.where)), None)


def _name(record: dict[str, Any], log: Log) -> str:
    name = lookup(record, log.event or "event")
    return "" if name is UNSET else str(name)


def _sorted(entries: Sequence[_Entry], path: str) -> list[_Entry]:
    """Return the records sorted by the field at `path`. Among ties, causes come first, and then earlier lines."""
    import networkx as nx  # slow to import

    instants: list[Instant] = [instant(entry.record, path, entry.place) for entry in entries]
    numbers = {entry: number for number, entry in enumerate(entries)}
    graph: nx.DiGraph[int] = nx.DiGraph()
    graph.add_nodes_from(numbers.values())
    edges = ((numbers[cause], number) for entry, number in numbers.items() for cause in entry.causes)
    graph.add_edges_from((cause, effect) for cause, effect in edges if instants[cause] == instants[effect])
    try:
        return [entries[number] for number in nx.lexicographical_topological_sort(graph, instants.__getitem__)]
    except nx.NetworkXUnfeasible:
        raise CannotCheck(f"{entries[nx.find_cycle(graph)[0][0]].place}: is among its own causes") from None


def _join(entries: Sequence[_Entry], manifest: Manifest, log: Log, notes: list[str]) -> None:
    """Copy into each event the earlier records that its kind lists in `joins`, each under the record's name.

    Raises CannotCheck if such a record is missing.
    """
    join_by = {name: kind.selector.join_by for kind in manifest.kinds.values() for name in kind.selector.joins}

    def group(entry: _Entry, name: str) -> tuple[str, str | int]:
        path = join_by[name]
        return name, entry.name_at(path, "join_by") if path else entry.node

    waiting: dict[tuple[str, str | int], _Entry] = {}
    unused = 0
    for entry in entries:
        if entry.kind is None and (name := _name(entry.record, log)) in join_by:
            waiting[group(entry, name)] = entry
            unused += 1
        for name in entry.kind.selector.joins if entry.kind else ():
            part = waiting.pop(group(entry, name), None)
            if part is None:
                raise CannotCheck(f"{entry.place}: joins an earlier {name!r}, but there is none; is the log complete?")
            entry.record[name] = part.record
            unused -= 1
    if unused:
        notes.append(f"{unused:,} records began a step that no event completed; they were not replayed")


class _Part(msgspec.Struct):
    """An item in the list of an event that concerns several keys: either one key, or a range of keys."""

    key: str | None = None
    start: str | None = None
    stop: str | None = None

    def __post_init__(self) -> None:
        if (self.key is None) == (self.start is None):
            raise ValueError("an item needs either `key`, or `start` and perhaps `stop`")


def _for_each_key(entries: Sequence[_Entry], split_by: str) -> Sequence[_Entry]:
    """Replace each event whose field `split_by` is a list with one event for each key that the list covers.

    A range covers those keys that any event of the run names by itself. Raises CannotCheck if a list is malformed.
    """
    parts: dict[_Entry, list[_Part]] = {}
    for entry in (each for each in entries if each.kind and isinstance(each.record.get(split_by), list)):
        try:
            parts[entry] = msgspec.convert(entry.record[split_by], list[_Part])
        except msgspec.ValidationError as error:
            raise CannotCheck(f"{entry.place}: {split_by!r} is no list of keys and ranges: {error}") from error
    if not parts:
        return entries
    named = {str(each.name_at(split_by, "split_by")) for each in entries if each.kind and each not in parts}
    keys = sorted(named | {part.key for own in parts.values() for part in own if part.key is not None})
    expanded = []
    for entry in entries:
        if cause := next((each for each in entry.causes if each in parts), None):
            raise CannotCheck(f"{entry.place}: its cause {cause.place} has several keys; order such logs by [order]")
        if entry not in parts:
            expanded.append(entry)
            continue
        for part, fields in zip(parts[entry], entry.record[split_by], strict=True):
            stop = len(keys) if part.stop is None else bisect_left(keys, part.stop)
            covered = [part.key] if part.start is None else keys[bisect_left(keys, part.start) : stop]
            expanded += (replace(entry, record=entry.record | fields | {split_by: key}) for key in covered)
    return expanded


def _nodes_of(entry: _Entry, manifest: Manifest) -> Iterator[str | int]:
    """Yield an event's own node, and the nodes that its fields name, which may have logged nothing themselves."""
    if entry.kind is None:
        return
    yield entry.node
    for name, source in entry.kind.sources.items():
        if manifest.domains[source.domain].type in ("node", "set"):
            named = _listed(lookup(entry.record, source.path or name))
            yield from (node for node in named if isinstance(node, str | int))


def _listed(value: object) -> list[object]:
    if value in (UNSET, None, ""):
        return []
    return value if isinstance(value, list) else [value]
