"""Counts the kinds of records in a log and their fields, and finds which of them a manifest uses.

Unlike a replay, an inventory does not stop at a record that the manifest cannot place. It counts it as unmapped.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Final

import msgspec

from checker.replay.unconstrained import known_paths
from checker.specs.new_spec.conventions import MESSAGE_KEYS, generalised, name_path, sample_of
from checker.specs.new_spec.raw_log import RawLog
from checker.trace.conversion import converted
from checker.trace.log_formats import Record
from checker.trace.logs import PLACE_FIELDS
from checker.trace.manifest import Manifest
from checker.trace.mapping import lookup, matches
from checker.trace.selection import NAMELESS, Selection

UNMAPPED: Final = "(unmapped)"
IGNORED: Final = "(ignored)"
SAMPLE_CHARACTERS: Final = 60


class LoggedField(msgspec.Struct):
    """A dotted path, the number of records that have it, its first value as JSON, and whether a manifest reads it."""

    path: str
    sample: str
    count: int = 0
    is_used: bool = False


class LoggedKind(msgspec.Struct, frozen=True):
    """The records that have the same name.

    Attributes:
        name: The name. If unused sentences differ only in words with digits, they are one kind, with `*` for those.
        message: The first record's message, if that is not its name.
        uses: The number of records by what the manifest makes of them: a kind of event, `IGNORED` or `UNMAPPED`.
    """

    name: str
    message: str
    count: int
    uses: dict[str, int]
    fields: list[LoggedField]

    @property
    def is_used(self) -> bool:
        return _is_used(self.uses)


class Inventory(msgspec.Struct, frozen=True):
    """The contents of a run's logs.

    Attributes:
        named_by: The path of the records' names, or None if none was found.
        skipped: The number of lines that are no records, by a label in parentheses.
        kinds: The kinds that the manifest uses, and then the others. In each group, the most frequent comes first.
        convert: The manifest's conversion, if it has one. The fields that it reads are not known.
    """

    files: list[str]
    named_by: str | None
    skipped: dict[str, int]
    kinds: list[LoggedKind]
    convert: str | None = None


@dataclass(slots=True)
class _Tally:
    """The running counts of one kind."""

    first: Record
    names: set[str] = field(default_factory=set)
    count: int = 0
    uses: Counter[str] = field(default_factory=Counter)
    fields: dict[str, LoggedField] = field(default_factory=dict)

    def add_fields(self, record: Mapping[str, object], prefix: str = "") -> None:
        """Count each scalar, empty object and list of a record. A list of objects stands for its first one."""
        for key, value in record.items():
            path = prefix + key
            if value and type(value) is dict:
                self.add_fields(value, f"{path}.")
            elif value and type(value) is list and type(value[0]) is dict:
                self.add_fields({"0": value[0]}, f"{path}.")
            elif path not in PLACE_FIELDS:
                if path not in self.fields:
                    self.fields[path] = LoggedField(path, shortened(msgspec.json.encode(value).decode()))
                self.fields[path].count += 1


def inventory_of(raw: RawLog, manifest: Manifest | None) -> Inventory:
    """Return the inventory of a log. `manifest` must have [log]. Raises CannotCheck if its conversion fails."""
    log = manifest.log if manifest and manifest.log else raw.log
    if manifest and not log.convert:
        named_by: str | None = log.event or "event"
    else:  # beside a conversion, log.event is a path in its events
        named_by = (None if log.convert else log.event) or name_path(sample_of(raw.records))
    tallies: dict[str, _Tally] = {}
    for record, uses in zip(raw.records, _uses(raw, manifest), strict=True):
        value = lookup(record, named_by) if named_by else None
        name = (str(value) if isinstance(value, str | int) else "") or NAMELESS
        key = name if _is_used(uses) and not log.convert else generalised(name)
        tally = tallies.get(key) or tallies.setdefault(key, _Tally(record))
        tally.names.add(name)
        tally.count += 1
        tally.uses.update(uses)
        tally.add_fields(record)
    read = _read_paths(manifest) if manifest and not log.convert else {}
    kinds = [_kind(key, tally, named_by, read) for key, tally in tallies.items()]
    kinds.sort(key=lambda kind: (not kind.is_used, -kind.count, kind.name))
    files = [str(part) for file in raw.files for part in file.parts]
    return Inventory(files, named_by, dict(raw.skipped), kinds, log.convert)


def shortened(text: str, most: int = SAMPLE_CHARACTERS) -> str:
    """Return at most `most` characters of a text, of which the last is an ellipsis if some are missing."""
    return text if len(text) <= most else f"{text[: most - 1]}…"


def _kind(key: str, tally: _Tally, named_by: str | None, read: Mapping[str, Collection[str]]) -> LoggedKind:
    name = min(tally.names) if len(tally.names) == 1 else key
    messages = (tally.first.get(each) for each in MESSAGE_KEYS if each != named_by)
    known = {path for use in tally.uses for path in read.get(use, ())}
    known |= {path.removeprefix(f"{name}.") for path in known}  # a joined record is found under its name
    for each in tally.fields.values():
        each.is_used = any(f"{each.path}.".startswith(f"{path}.") or path.startswith(f"{each.path}.") for path in known)
    message = next((each for each in messages if isinstance(each, str)), "")
    fields = sorted(tally.fields.values(), key=lambda each: (not each.is_used, -each.count))
    return LoggedKind(name, message, tally.count, dict(tally.uses.most_common()), fields)


def _is_used(uses: Collection[str]) -> bool:
    return any(use not in (IGNORED, UNMAPPED) for use in uses)


def _read_paths(manifest: Manifest) -> dict[str, set[str]]:
    return {name: set(known_paths(manifest, kind)) for name, kind in manifest.kinds.items()}


def _uses(raw: RawLog, manifest: Manifest | None) -> Sequence[Collection[str]]:
    """Return for each record the kinds of events that it becomes, or else `IGNORED` or `UNMAPPED`."""
    if manifest is None or (log := manifest.log) is None:
        return [()] * len(raw.records)
    selection = Selection(manifest)
    selected = [at for at, record in enumerate(raw.records) if matches(record, log.where)]
    records = [raw.records[at] for at in selected]
    events: Iterator[tuple[int, Record]] = enumerate(records)
    if log.convert:
        places = [f"{record['$path']}:{record['$line']}" for record in records]
        copies = msgspec.json.decode(msgspec.json.encode(records))  # the user's function may change them
        events = converted(manifest.path.parent / log.convert, copies, places)
    uses: dict[int, set[str]] = {}
    unselected: dict[str, list[str]] = {}
    for at, event in events:
        name = selection.name(event)
        if kind := selection.kind(event, name):
            found = [kind.name]
        else:
            found = unselected.get(name) or unselected.setdefault(name, _unselected_uses(name, manifest))
        uses.setdefault(selected[at], set()).update(found)
    return [uses.get(at, (IGNORED,)) for at in range(len(raw.records))]


def _unselected_uses(name: str, manifest: Manifest) -> list[str]:
    if joining := [kind.name for kind in manifest.kinds.values() if name in kind.selector.joins]:
        return joining
    is_ignored = name in manifest.ignored or any(fnmatchcase(name, each) for each in manifest.ignored)
    return [IGNORED if is_ignored else UNMAPPED]
