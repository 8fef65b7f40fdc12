"""Packs traces: decodes each event's line and turns its fields into ordinals.

`checker/replay/trace_data.py` writes the result as a module that decodes it again in TLC.
"""

from array import array
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any, Final

import msgspec

from checker.errors import CannotCheck
from checker.trace.behaviours import initial_events
from checker.trace.load import Traces, spelled
from checker.trace.manifest import EventKind, Manifest, ParamDefault
from checker.trace.mapping import FLAG
from checker.trace.ordinals import Ordinals
from checker.trace.states import renumbered, shape_of_state

FIELD_TYPES: Final[Mapping[str, Any]] = {
    "symbol": str | None,
    "int": int,
    "rank": int | None,
    "pair": tuple[int, str] | None,
    "enum": str,
    "set": tuple[str, ...],
    "list": tuple[int, ...],
    "bool": bool,
    "node": str,
    "value": Any,
}

Record = Any
"""A decoded event: a struct with the attribute `node`, and the fields that the manifest declares for its kind."""

PackedEvent = list[int]
"""An event encoded as integers: the numbers of its kind, of its node, and of its fields in the manifest's order."""


def kind_of(record: Record) -> str:
    """Return the name of a decoded event's kind, such as "Vote"."""
    return type(record).__name__


@dataclass(slots=True)
class PackedTrace:
    """The events of one key, encoded as integers for TLC.

    Attributes:
        key: The key's index in `Traces.keys`.
        indices: The indices of the events in `Traces`, in the order of the replay.
        rows: The encoded events, in the same order.
        params: The encoded constants of this trace, by name.
        initial: The number of leading events that describe the initial state, and are not steps.
        resumed: The initial state as a TLA+ record, if the trace continues from a checkpoint. Otherwise "".
        optional: The number of events at the end that may be taken, but need not be.
    """

    key: int
    indices: "array[int]"
    rows: list[PackedEvent]
    params: dict[str, int]
    initial: int
    resumed: str = ""
    optional: int = 0

    @property
    def required(self) -> int:
        """The number of events that a behaviour must take to fit the trace."""
        return len(self.rows) - self.optional


class Packer:
    """An encoder that parses the logged events of a run (`records`), and converts them to integers for TLC (`pack`)."""

    def __init__(self, manifest: Manifest, traces: Traces) -> None:
        self.manifest = manifest
        self.traces = traces
        self.ordinals = Ordinals(manifest, traces.nodes)
        first = len(traces.kinds) - len(manifest.kinds)
        self.numbers = {kind: number - first + 1 for number, kind in enumerate(traces.kinds) if number >= first}
        """The integer, from 1, that represents each kind of event in TLC, by the kind's name."""
        self._shape = shape_of_state(manifest) if traces.states else None
        self._decode: dict[int, Callable[[bytes], Record]] = {}
        self._structs: dict[int, type] = {}
        self._fields: dict[int, Callable[[Record], Iterable[Any]]] = {}
        self._tables: dict[int, list[dict[object, int]]] = {}
        self._known_first: dict[int, list[tuple[str, Callable[[Record], Any]]]] = {}
        self._params: dict[int, list[str]] = {}
        for number, name in enumerate(traces.kinds):
            if name in manifest.kinds:
                self._prepare(number, manifest.kinds[name])

    def _prepare(self, number: int, kind: EventKind) -> None:
        domains = self.manifest.domains
        fields = [
            (field, FIELD_TYPES[domains[domain].type], False if kind.sources[field] == FLAG else msgspec.NODEFAULT)
            for field, domain in kind.fields.items()
        ]
        struct = msgspec.defstruct(kind.name, [("node", str), *fields], kw_only=True, gc=False)
        self._structs[number] = struct
        self._decode[number] = msgspec.json.Decoder(struct).decode
        self._fields[number] = attrgetter("node", *kind.fields) if kind.fields else lambda record: (record.node,)
        self._tables[number] = [self.ordinals.nodes, *(self.ordinals.tables[name] for name in kind.fields.values())]
        self._known_first[number] = [
            (domain, attrgetter(field)) for field, domain in kind.fields.items() if domain in self.ordinals.known_first
        ]
        self._params[number] = [field for field in kind.fields if field in self.manifest.params]

    def records(self, indices: "array[int]") -> list[Record]:
        """Return the events with these indices, each decoded as a struct with its node and its declared fields.

        Raises CannotCheck, with the file and line, if a field is missing or has the wrong type.
        """
        traces, kinds, decode = self.traces, self.traces.kind, self._decode
        line, is_mapped = traces.line, bool(traces.mapped)
        records = []
        index = -1
        try:
            for index in indices:
                records.append(self._mapped(index) if is_mapped else decode[kinds[index]](line(index)))
        except msgspec.DecodeError as error:
            kind = traces.kinds[kinds[index]]
            raise CannotCheck(f"{traces.place(index)}: {kind}: {error}") from error
        return records

    def _mapped(self, index: int) -> Record:
        traces = self.traces
        fields = traces.record(index) | traces.mapped_fields(index) | {"node": traces.node(index)}
        for name, domain in self.manifest.kinds[traces.kind_of(index)].fields.items():
            if name in fields and self.manifest.domains[domain].type in ("node", "set"):  # a log may number its nodes
                fields[name] = list(map(str, fields[name])) if isinstance(fields[name], list) else str(fields[name])
        return msgspec.convert(fields, self._structs[traces.kind[index]])

    def pack(self, key: int, indices: "array[int]", records: Sequence[Record]) -> PackedTrace:
        """Encode the events of one key as integers for TLC, replacing the numbering of the previously packed trace.

        `records` has the decoded events for `indices`. Raises CannotCheck, with the file and line, if a value is
        outside its field's domain.
        """
        kinds, fields, tables = self.traces.kind, self._fields, self._tables
        ignored = len(self.traces.kinds) - len(self.manifest.kinds) - 1
        rows: list[PackedEvent] = []
        state, values = self.traces.states.get(key), self._values(indices, records)
        if state is not None:
            values = {domain: known.union(state.symbols[domain].values()) for domain, known in values.items()}
        try:
            self.ordinals.begin(values)
            for index, record in zip(indices, records, strict=True):
                kind = kinds[index]
                rows.append(
                    [
                        kind - ignored,
                        *[table[value] for table, value in zip(tables[kind], fields[kind](record), strict=False)],
                    ]
                )
        except (KeyError, TypeError) as error:
            place = min(len(rows), len(indices) - 1)
            raise self._error(indices, records, place, error) from error
        initial = initial_events(self.traces, self.manifest, indices)
        resumed = renumbered(state, self._shape, self.ordinals.tables) if state and self._shape else ""
        pending = self.traces.open_order.pending(indices) if self.traces.open_order else 0
        return PackedTrace(key, indices, rows, self._params_of(indices, records), initial, resumed, pending)

    def cut(self, trace: PackedTrace, count: int) -> PackedTrace:
        """Return the `prefix` of a packed trace, whose values keep their numbers. It has all initial events."""
        count = min(max(count, trace.initial), len(trace.rows))
        kept = self.prefix(trace.indices, count)
        indices, rows = array("l", map(trace.indices.__getitem__, kept)), list(map(trace.rows.__getitem__, kept))
        return replace(trace, indices=indices, rows=rows, optional=len(kept) - min(count, trace.required))

    def prefix(self, indices: "array[int]", count: int) -> list[int]:
        """Return the positions of the first `count` events, and then of the later ones that may come before these.

        A prefix that may also take those is accepted whenever the whole trace is.
        """
        count, intervals = min(count, len(indices)), self.traces.open_order
        return [*range(count), *(intervals.open_after(indices, count) if intervals else ())]

    def _values(self, indices: "array[int]", records: Sequence[Record]) -> dict[str, set[Any]]:
        values: dict[str, set[Any]] = {name: set() for name in self.ordinals.known_first}
        wanted = {
            kind: [(values[domain].add, get) for domain, get in getters] for kind, getters in self._known_first.items()
        }
        kinds = self.traces.kind
        for index, record in zip(indices, records, strict=True):
            for add, get in wanted[kinds[index]]:
                add(get(record))
        return values

    def _params_of(self, indices: "array[int]", records: Sequence[Record]) -> dict[str, int]:
        params: dict[str, int] = {}
        wanted = self.manifest.params
        for index, record in zip(indices, records, strict=True):
            for field in self._params[self.traces.kind[index]]:
                if field not in params:
                    params[field] = self.ordinals.tables[wanted[field].domain][getattr(record, field)]
            if len(params) == len(wanted):
                return params
        nodes = self.traces.nodes
        defaults: dict[ParamDefault, object] = {
            "all": nodes,
            "first": nodes[0],
            "majority": len(nodes) // 2 + 1,
            "none": None,
        }
        for name, param in wanted.items():
            if name not in params:
                params[name] = self.ordinals.tables[param.domain][defaults[param.default]]
        return params

    def _error(self, indices: "array[int]", records: Sequence[Record], place: int, error: Exception) -> CannotCheck:
        """Return an error that names the event and field which could not be packed.

        The fast path does not track them.
        """
        tables = self.ordinals.tables
        for index, record in list(zip(indices, records, strict=True))[place:] or []:
            kind = self.manifest.kinds[self.traces.kinds[self.traces.kind[index]]]
            for field, domain in kind.fields.items():
                value = getattr(record, field)
                where = f"{self.traces.place(index)}: {kind.name}.{field}"
                if self.manifest.domains[domain].type == "pair":
                    if value is not None and value[1] not in self.ordinals.nodes:
                        return CannotCheck(f"{where} is {spelled(value)}, but there is no node {value[1]!r}")
                    continue
                try:
                    tables[domain][value]
                except KeyError as missing:
                    reason = str(missing.args[0]) if missing.args else ""
                    known = ", ".join(str(known) for known in tables[domain])
                    why = reason if reason.startswith("is ") else f"is {value!r}, which is none of {domain}: {known}"
                    return CannotCheck(f"{where} {why}")
        return CannotCheck(f"{self.traces.place(indices[place])}: cannot be packed: {error}")
