"""Loads logs that were not written for the checker, as the manifest's [log] describes them.

The result is the same as that of checker/trace/load.py, and messages name the lines of the original files. Unlike
traces, logs are held in memory, and have no sequence numbers: only the spec can notice that a line is missing.
"""

import os
from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from itertools import groupby, islice, pairwise
from pathlib import Path
from typing import Any, Final

import msgspec
from msgspec import UNSET

from checker.errors import CannotCheck
from checker.operations import HISTORY_FILE
from checker.support.text import read_lines
from checker.tla.literals import INTEGER_MAX, from_text
from checker.trace.clocks import Instant, read_clocks
from checker.trace.conversion import converted
from checker.trace.load import NO_KEY, ONLY_KEY, Event, TraceFile, Traces
from checker.trace.log_files import LogFile, log_files
from checker.trace.log_prefixes import PREFIX_FIELDS
from checker.trace.log_records import LogReader, first_records
from checker.trace.log_section import Log
from checker.trace.manifest import EventKind, Manifest
from checker.trace.mapping import lookup, matches
from checker.trace.selection import Selection

ONLY_NODE: Final = "system"
"""The node name that all events get if a log does not say which node wrote them."""
TIME_FIELDS: Final = ("ts", "time", "timestamp", "@timestamp", "$time")
PLACE_FIELDS: Final = frozenset(("$file", "$folder", "$path", "$line"))
"""The fields that a record gets from its place. An event has only those that the manifest names."""
UNCONVERTED: Final = "(log.convert)"
"""The label under which the records that yield no event are counted."""

NODES_MAX: Final = 2**16 - 1


@dataclass(slots=True, eq=False)
class _Entry:
    """A record of a log. `kind` is None if it is not an event of the spec, but it can still link a chain of causes.

    `path` is the part of `log` that has the record. `ordinal` counts the earlier records from the same line.
    """

    log: LogFile
    path: Path
    line: int
    record: dict[str, Any]
    ordinal: int = 0
    node: str | int = ONLY_NODE
    kind: EventKind | None = None
    causes: Sequence["_Entry"] = ()

    @property
    def place(self) -> str:
        return f"{self.path}:{self.line}"

    def name_at(self, path: str, key: str) -> str | int:
        """Return the string or integer at a dotted path in the record.

        Raises CannotCheck if there is none. The message names `key`, the manifest's setting that gave the path.
        """
        value = lookup(self.record, path)
        if not isinstance(value, (str, int)):
            raise CannotCheck(f"{self.place}: has no string or integer at {path!r}; correct {key} or log.where")
        return value


class _LogTraces(Traces):
    """The records of logs, arranged as if each node had written one trace file."""

    def __init__(self, manifest: Manifest, entries: Sequence[_Entry]) -> None:
        names = _nodes_of(entries, manifest)
        super().__init__(manifest, sorted(names))
        if all(isinstance(name, int) and abs(name) <= INTEGER_MAX for name in names.values()):
            self.node_names = tuple(names[node] for node in self.nodes)
        self._positions = {entry: position for position, entry in enumerate(entries)}
        self._entries = sorted(entries, key=lambda entry: str(entry.node))
        paths = {path for file in {entry.log for entry in entries} for path in file.parts}
        root = os.path.commonpath([os.path.normpath(path.parent.absolute()) for path in paths] or ["/"])
        self._file_names = {path: os.path.relpath(path, root) for path in paths}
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
        kinds, keys = {name: number for number, name in enumerate(self.kinds)}, dict[str, int]()
        for entry in self._entries:
            if entry.kind is None:
                self.kind.append(0)  # the ignored kinds come first
                self.key.append(NO_KEY)
            else:
                key = str(entry.name_at(split_by, "split_by")) if split_by else ONLY_KEY
                self.kind.append(kinds[entry.kind.name])
                self.key.append(keys.setdefault(key, len(keys)))
            if entry.causes:
                self.causes.extend(indices[cause] for cause in entry.causes)
            self.cause_first.append(len(self.causes))
        self.keys.extend(keys)

    def place(self, index: int) -> str:
        return self._entries[index].place

    def id(self, index: int) -> str:
        entry = self._entries[index]
        return f"{self._file_names[entry.path]}:{entry.line}" + (f"#{entry.ordinal + 1}" if entry.ordinal else "")

    def position(self, index: int) -> int:
        return self._positions[self._entries[index]]

    def line(self, index: int) -> bytes:
        return msgspec.json.encode(self.record(index))

    def raw_lines(self, indices: Sequence[int]) -> list[str]:
        wanted: dict[Path, dict[int, str]] = {}
        for entry in map(self._entries.__getitem__, indices):
            wanted.setdefault(entry.path, {})[entry.line] = ""
        for path, lines in wanted.items():
            with suppress(CannotCheck):  # the file has changed since it was read
                lines |= {at: text for at, text in enumerate(islice(read_lines(path), max(lines)), 1) if at in lines}
        return [wanted[entry.path][entry.line] for entry in map(self._entries.__getitem__, indices)]

    def record(self, index: int) -> dict[str, Any]:
        return self._entries[index].record

    def event(self, index: int) -> Event:
        entry = self._entries[index]
        return replace(super().event(index), file=str(entry.path), line=entry.line)


def load_logs(run: Path, manifest: Manifest, more: Sequence[Path] = ()) -> Traces:
    """Load the events from a log file, or from a directory of logs, as the manifest's [log] section describes them.

    `more` has further logs or directories of the same run.

    Raises CannotCheck if there is no log, if nothing says in which order to read several logs, or, with the file and
    line, if a record is malformed or does not fit the manifest.
    """
    log = manifest.log
    assert log is not None
    selection = Selection(manifest)
    reader = LogReader(log, () if log.convert else selection.declared)
    notes, places = reader.notes, PLACE_FIELDS if log.convert else _named_places(manifest)
    files = log_files([run, *more], log, has_history=manifest.history is not None)
    writers: dict[LogFile, set[str]] = {file: set() for file in files}
    entries = [entry for file in writers for entry in _selected_entries(file, log, reader, selection, places)]
    if log.convert:
        entries = _converted(entries, manifest, selection, writers)
    for entry in entries if log.tla else ():
        entry.record = _with_tla_values(entry.record, "", log.tla, entry.place)
    _link(entries, log, notes)
    entries = [entry for entry in entries if _classify(entry, log, selection, writers[entry.log])]
    if unmatched := min(selection.unmatched_filters(), default=None):
        raise CannotCheck(f"{manifest.path}: {unmatched}")
    parts = {part: nodes for file, nodes in writers.items() for part in file.parts}
    for each in (run, *more):
        _require_no_other_log(each, log, selection, parts)
    if manifest.has_default_order and manifest.order.by == "line" and len(writers) == 1:
        _require_merged([each for each in entries if each.kind])
    if log.rotated:
        _require_oldest_first(entries, manifest)
    entries = _in_order(entries, manifest, log)
    _join(entries, manifest, selection, notes)
    entries = _for_each_key(entries, manifest.split_by) if manifest.split_by else entries
    if manifest.order.by == "line" and len(writers) > 1:
        _require_one_file_a_key(entries, manifest.split_by)
    traces = _LogTraces(manifest, entries)
    traces.writers, traces.ignored = parts, selection.ignored + reader.ignored
    traces.notes.extend(notes)
    return traces


def kind_of(record: dict[str, Any], manifest: Manifest, place: str) -> EventKind | None:
    """Return the kind of one record under a manifest with [log], or None if the record is not an event of the spec.

    Raises CannotCheck, with `place` in the message, if a string that `log.tla` names is not a TLA+ value.
    """
    log = manifest.log
    assert log is not None
    if not matches(record, log.where):
        return None
    record = _with_tla_values(record, "", log.tla, place) if log.tla else record
    selection = Selection(manifest)
    return selection.kind(record, selection.name(record))


def _named_places(manifest: Manifest) -> frozenset[str]:
    """Return those of `PLACE_FIELDS` that a manifest names. Any other would be reported as an unread field."""
    log = manifest.log
    assert log is not None
    paths = [log.event, log.node, log.id, log.cause, *log.where, manifest.split_by]
    paths += msgspec.structs.astuple(manifest.order)
    for kind in manifest.kinds.values():
        paths += [kind.selector.join_by, *kind.selector.where, *(source.path for source in kind.sources.values())]
    return PLACE_FIELDS.intersection(str(path).rpartition(".")[2] for path in paths)


def _selected_entries(
    file: LogFile, log: Log, reader: LogReader, selection: Selection, reserved: frozenset[str]
) -> Iterator[_Entry]:
    """Yield the records of a log that `log.where` selects, with those fields of their place that are in `reserved`."""
    for path in file.parts:
        fields = {key: value for key, value in (file.fields() | {"$path": str(path)}).items() if key in reserved}
        has_line, previous, ordinal = "$line" in reserved, 0, 0
        for line, record in reader.records(path):
            previous, ordinal = line, ordinal + 1 if line == previous else 0
            if fields:
                record.update(fields)
            if has_line:
                record["$line"] = line
            if not log.where or matches(record, log.where):
                yield _Entry(file, path, line, record, ordinal)
                continue
            try:
                selection.drop_filtered(record)
            except ValueError as error:
                raise CannotCheck(f"{path}:{line}: {error}") from error


def _converted(
    raw: Sequence[_Entry], manifest: Manifest, selection: Selection, writers: Mapping[LogFile, set[str]]
) -> list[_Entry]:
    """Return the events that `log.convert` makes of the raw records, in the order in which it yields them."""
    log, named = manifest.log, _named_places(manifest) | PREFIX_FIELDS
    assert log is not None and log.convert
    inherited = [{key: entry.record[key] for key in named if key in entry.record} for entry in raw]
    for entry, fields in zip(raw, inherited, strict=True):  # a node has a log even if none of its records is an event
        if (node := fields.get(log.node) if log.node else ONLY_NODE) is not None:
            writers[entry.log].add(str(node))
    events, used, ordinals = [], set(), Counter[str]()
    records, places = [entry.record for entry in raw], [entry.place for entry in raw]
    for index, event in converted(manifest.path.parent / log.convert, records, places):
        for key in PLACE_FIELDS.intersection(event) - named:
            del event[key]
        source = raw[index]
        events.append(_Entry(source.log, source.path, source.line, inherited[index] | event, ordinals[places[index]]))
        ordinals[places[index]] += 1
        used.add(index)
    selection.ignored[UNCONVERTED] += len(raw) - len(used)
    return events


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
        entry.causes = causes = list[_Entry]()
        for name in dict.fromkeys(map(str, _listed(lookup(entry.record, log.cause)))):
            if name in by_id:
                causes.append(by_id[name])
            elif log.format == "otlp":
                missing += 1
            else:
                raise CannotCheck(f"{entry.place}: its cause {name!r} is the {log.id!r} of no record")
    if missing:
        notes.append(f"{missing:,} parents or links of spans are not in the logs, and so order nothing")


def _classify(entry: _Entry, log: Log, selection: Selection, writers: set[str]) -> bool:
    """Set a record's kind and node, and add the node to `writers`.

    Return False for an ignored record that has no bearing on any other.
    """
    name = selection.name(entry.record)
    entry.kind = selection.kind(entry.record, name)
    if entry.kind is None and name not in selection.joined:
        try:
            selection.drop_unselected(entry.record, name)
        except ValueError as error:
            raise CannotCheck(f"{entry.place}: {error}") from error
        if not entry.causes and not (log.id and lookup(entry.record, log.id) is not UNSET):
            if isinstance(node := lookup(entry.record, log.node) if log.node else ONLY_NODE, str | int):
                writers.add(str(node))
            return False
    if log.node:
        entry.node = entry.name_at(log.node, "log.node")
    writers.add(str(entry.node))
    return True


def _require_no_other_log(run: Path, log: Log, selection: Selection, writers: Mapping[Path, set[str]]) -> None:
    """Raise CannotCheck if a wildcard in `log.files` misses a file that begins with events of a further node."""
    if log.convert or not (log.node and run.is_dir() and any(wildcard in log.files for wildcard in "*?[")):
        return
    nodes = {str(UNSET)}.union(*writers.values())
    for path in sorted({*run.glob("*"), *run.glob("*/*")} - writers.keys() - {run / HISTORY_FILE}):
        for record in (each | LogFile(path, ()).fields() for each in first_records(path, log)):
            name, node = selection.name(record), str(lookup(record, log.node))
            if name and node not in nodes and matches(record, log.where) and selection.kind(record, name):
                raise CannotCheck(
                    f"{path}: has events of the node {node}, but log.files is {log.files!r}; correct the pattern, or "
                    "move the file away if it is not from the same run"
                )


def _require_merged(events: Sequence[_Entry]) -> None:
    """Raise CannotCheck if a file has the nodes' logs one after another, although their times overlap."""
    seams = [(before, after) for before, after in pairwise(events) if before.node != after.node]
    if len(seams) >= len({each.node for each in events}):
        return
    for before, after in seams:
        if path := _falling_time(before, after, TIME_FIELDS):
            raise CannotCheck(
                f"{after.place}: the events of {after.node} follow all those of {before.node}, but {path!r} falls "
                f'here; set order = {{ by = "field", field = "{path}" }}, or order = {{ by = "line" }} if the lines '
                "are in the true order"
            )


def _require_oldest_first(entries: Sequence[_Entry], manifest: Manifest) -> None:
    """Raise CannotCheck if a part of a rotated log ends before the previous part begins. Some libraries count up."""
    first, last = {each.path: each for each in reversed(entries)}, {each.path: each for each in entries}
    for file in dict.fromkeys(each.log for each in last.values()):
        for older, newer in pairwise(part for part in file.parts if part in first):
            if path := _falling_time(first[older], last[newer], filter(None, [manifest.order.field, *TIME_FIELDS])):
                raise CannotCheck(
                    f"{newer}: by its name it is newer than {older.name}, but by {path!r} it is older; number the "
                    "parts so that the oldest has the highest number"
                )


def _falling_time(before: _Entry, after: _Entry, paths: Iterable[str]) -> str | None:
    """Return the first of the paths at which the record `after` has an earlier time than `before`, or None."""
    for path in paths:
        with suppress(CannotCheck):  # the field is absent, or is no time
            times = read_clocks([lookup(each.record, path) for each in (before, after)], ["", ""], str).instants
            if times[0] > times[1]:
                return path
    return None


def _in_order(entries: list[_Entry], manifest: Manifest, log: Log) -> list[_Entry]:
    """Return the records so that those of each node are in that node's own order.

    Raises CannotCheck if a node has several files, and no clock shows that they follow each other by name.
    """
    order, instants = manifest.order, list[Instant]()
    is_sorted = order.by == "field" or log.format == "otlp"
    if clock := order.field or ("start" if is_sorted else None):
        values, nodes = [lookup(each.record, clock) for each in entries], [str(each.node) for each in entries]
        instants, are_vectors, _ = read_clocks(values, nodes, lambda index: entries[index].place)
        if is_sorted or are_vectors:
            return _sorted(entries, instants)
    latest: dict[str | int, int] = {}
    for index, entry in enumerate(entries if order.by != "line" else ()):
        before = latest.get(entry.node, index)
        if entries[before].log is not entry.log and not (instants and instants[before] <= instants[index]):
            raise CannotCheck(
                f"the node {entry.node} has events in {entries[before].path} and in {entry.path}, and their order is "
                "not known; if the log was rotated, set log.rotated = true, and otherwise correct log.node"
            )
        latest[entry.node] = index
    return entries


def _require_one_file_a_key(entries: Sequence[_Entry], split_by: str | None) -> None:
    """Raise CannotCheck if the events of one key are in several files, whose lines have no common order."""
    first: dict[str, LogFile] = {}
    for entry in (each for each in entries if each.kind):
        key = str(entry.name_at(split_by, "split_by")) if split_by else ONLY_KEY
        if (other := first.setdefault(key, entry.log)) is not entry.log:
            raise CannotCheck(
                f"{other.path} and {entry.path} both have events, and nothing says in which order; set [order] to "
                "merge the logs of several nodes, or log.rotated = true to join the parts of a rotated log"
            )


def _sorted(entries: Sequence[_Entry], instants: Sequence[Instant]) -> list[_Entry]:
    """Return the records sorted by their instants. Among ties, causes come first, and then earlier lines."""
    import networkx as nx  # slow to import

    numbers = {entry: number for number, entry in enumerate(entries)}
    graph: nx.DiGraph[int] = nx.DiGraph()
    graph.add_nodes_from(numbers.values())
    edges = ((numbers[cause], number) for entry, number in numbers.items() for cause in entry.causes)
    graph.add_edges_from((cause, effect) for cause, effect in edges if instants[cause] == instants[effect])
    try:
        return [entries[number] for number in nx.lexicographical_topological_sort(graph, instants.__getitem__)]
    except nx.NetworkXUnfeasible:
        raise CannotCheck(f"{entries[nx.find_cycle(graph)[0][0]].place}: is among its own causes") from None


def _join(entries: Sequence[_Entry], manifest: Manifest, selection: Selection, notes: list[str]) -> None:
    """Copy into each event the earlier records that its kind lists in `joins`, each under the record's name.

    Raises CannotCheck if such a record is missing.
    """
    join_by = {name: kind.selector.join_by for kind in manifest.kinds.values() for name in kind.selector.joins}

    def group(entry: _Entry, name: str) -> tuple[str, str | int]:
        path = join_by[name]
        return name, entry.name_at(path, "join_by") if path else entry.node

    waiting: dict[tuple[str, str | int], _Entry] = {}
    unused = 0
    for entry in entries if join_by else ():
        if entry.kind is None and (name := selection.name(entry.record)) in join_by:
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


def _for_each_key(entries: list[_Entry], split_by: str) -> list[_Entry]:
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


def _nodes_of(entries: Sequence[_Entry], manifest: Manifest) -> dict[str, str | int]:
    """Return the events' own nodes, and those that their fields name, which may have logged nothing, by their text."""
    paths = {
        kind.name: [
            source.path or name
            for name, source in kind.sources.items()
            if manifest.domains[source.domain].type in ("node", "set")
        ]
        for kind in manifest.kinds.values()
    }
    nodes: dict[str, str | int] = {}
    for entry in entries:
        if entry.kind is None:
            continue
        nodes[str(entry.node)] = entry.node
        for path in paths[entry.kind.name]:
            for node in _listed(lookup(entry.record, path)):
                if isinstance(node, (str, int)):
                    nodes[str(node)] = node
    return nodes


def _listed(value: object) -> list[object]:
    if value in (UNSET, None, ""):
        return []
    return value if isinstance(value, list) else [value]
