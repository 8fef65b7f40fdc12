"""The sections of a manifest that map an existing log onto an existing spec, and the paths by which they name fields.

checker/trace/logs.py applies `Log` and `Selector`, checker/trace/order.py `Order`, and checker/replay/driver.py `Spec`
and `Transition`.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Literal

import msgspec
from msgspec import UNSET

Scalar = str | int | bool
Where = dict[str, Scalar | list[Scalar]]
"""For each path, the value or one of the values that a record must have there."""

Conjuncts = str | tuple[str, ...]
"""A TLA+ formula, or several that must all hold."""

Observed = Literal["before", "after", "never"]
Positive = Annotated[int, msgspec.Meta(ge=1)]


class Field(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A field of an event: its domain, and the path that it is read `from` (by default, its name).

    If the record has nothing there, the field has its `default`; without one, an `optional` field is absent. A logged
    null is a value like any other.
    """

    domain: str = "value"
    path: str | None = msgspec.field(default=None, name="from")
    default: Any = None
    optional: bool = False


class Log(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """Logs that are not in the checker's own format: which files, which records, and the paths of what all events have.

    `cause` leads to the `id` of another record, or to a list of them. Without `node`, all events are of one node.
    """

    format: Literal["ndjson", "otlp"] = "ndjson"
    files: str = "*.ndjson"
    where: Where = {}
    event: str | None = None
    node: str | None = None
    id: str | None = None
    cause: str | None = None


class Order(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The order in which events are replayed. No event ever precedes its causes.

    line: as the log has them. field: sorted by `field`. cause: any order that keeps each node's own. clock: like cause,
    but of the events that could come next, the one with the earliest `field`; a vector clock also orders a node's own.
    """

    by: Literal["line", "field", "cause", "clock"]
    field: str | None = None


class Spec(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A spec for which the checker generates the trace module. All values are TLA+.

    `observe` gives, for a field of events, the expression that it must be equal to. Each node's first events are not
    steps while their kinds are in `initial`; `init` can read them. A behaviour is cut at the first snapshot after every
    `segment_events` events.

    `specification` has the initial predicate, which `init` replaces, and the next-state relation, which each step must
    satisfy. If `check_next` is false, TLC does not evaluate that relation, and it counts as checked only if it follows
    from the events' formulas. The strings in `model_values` stand for the model values of these names.
    """

    module: str
    specification: str = "Spec"
    init: Conjuncts = ()
    check_next: bool = True
    model_values: tuple[str, ...] = ()
    constants: dict[str, str | int] = {}
    definitions: str = ""
    invariants: tuple[str, ...] = ()
    properties: tuple[str, ...] = ()
    observe: dict[str, str] = {}
    initial: tuple[str, ...] = ()
    segment_events: Positive = 2_000


class Step(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """One of the steps that an event stands for: taken once or, with `repeat`, from zero to that many times."""

    action: Conjuncts
    repeat: Positive | None = None


@dataclass(frozen=True, slots=True)
class Transition:
    """What a kind of event is in the spec. Without `steps` it changes nothing; a `snapshot` gives every variable."""

    steps: tuple[Step, ...]
    observed: Observed
    snapshot: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Selector:
    """The records of a log that are one kind of event.

    `joins` names earlier records that are part of the event: the latest of each name with the same value at `join_by`,
    or else from the same node.
    """

    names: tuple[str, ...]
    where: Where
    joins: tuple[str, ...]
    join_by: str | None


def listed(conjuncts: Conjuncts) -> tuple[str, ...]:
    """The formulas, be they one or several."""
    return (conjuncts,) if isinstance(conjuncts, str) else conjuncts


def lookup(record: object, path: str) -> Any:
    """The value at a path such as `state.peers.0`, or UNSET. Keys may themselves contain dots."""
    if isinstance(record, list):
        first, _, rest = path.partition(".")
        if not first.isdecimal() or int(first) >= len(record):
            return UNSET
        return lookup(record[int(first)], rest) if rest else record[int(first)]
    if not isinstance(record, dict):
        return UNSET
    if path in record:
        return record[path]
    key = path
    while key := key.rpartition(".")[0]:
        if key in record:
            return lookup(record[key], path[len(key) + 1 :])
    return UNSET


def matches(record: object, where: Where) -> bool:
    """Does the record have one of the wanted values at every path?"""
    return all(lookup(record, path) in (one if isinstance(one, list) else [one]) for path, one in where.items())


def extract(record: object, fields: Mapping[str, Field]) -> dict[str, object]:
    """The value of each field in a record, or UNSET. Raises ValueError if one is missing that must be there."""
    values = {}
    for name, field in fields.items():
        value = lookup(record, field.path or name)
        if value is UNSET and field.default is None and not field.optional:
            raise ValueError(f"has no {field.path or name!r}; correct the field {name!r}, or give it a default")
        values[name] = field.default if value is UNSET and field.default is not None else value
    return values
