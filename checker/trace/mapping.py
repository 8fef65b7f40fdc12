"""The sections of a manifest that map an existing log onto an existing spec, and the paths by which they name fields.

checker/trace/logs.py applies `Selector`, checker/trace/order.py `Order`, and checker/replay/driver.py `Spec`
and `Transition`.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Annotated, Any, Final, Literal

import msgspec
from msgspec import UNSET

Scalar = str | int | bool
Where = dict[str, Scalar | list[Scalar]]
"""A filter on log records, which maps dotted paths to the required value or to a list of allowed values."""

Conjuncts = str | tuple[str, ...]
"""A TLA+ formula, or several that must all hold."""

Observed = Literal["before", "after", "never"]
Positive = Annotated[int, msgspec.Meta(ge=1, le=10**9)]
DURATION: Final = r"^([0-9]+(?:\.[0-9]+)?) ?(ns|us|ms|s)$"
Duration = Annotated[float, msgspec.Meta(ge=0, le=1e18)] | Annotated[str, msgspec.Meta(pattern=DURATION)]


class Field(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The declaration of an event's field: its domain, and where to find its value in a logged record.

    The manifest's key `from` gives a dotted path, which defaults to the field's name. If a record has nothing at that
    path, the field gets the value `default`. If there is no default, the field is absent if `optional` is true, and
    otherwise the record is an error. A logged null is a value like any other. Set `rare` if a whole run may lack the
    field, which could otherwise be taken for a misspelt path.
    """

    domain: str = "value"
    path: str | None = msgspec.field(default=None, name="from")
    default: Any = None
    optional: bool = False
    rare: bool = False

    @property
    def is_omissible(self) -> bool:
        """Whether a record may lack the field."""
        return self.optional or self.default is not None


FLAG: Final = Field("bool", default=False)
"""A field that a trace has only if it is true. Its absence from a whole run is normal, and it needs no mapping."""


class Order(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The order in which events are replayed. No event ever precedes its causes.

    `by` is one of:

    - line: The order of the lines in the log.
    - field: Ascending order of the value at the path `field`.
    - cause: Any order that preserves the order of each node's own events.
    - clock: Like cause, but among the events that could come next, the one with the earliest `field` is taken. A vector
      clock also decides the order of a node's own events.

    With times as the clock, and with [spec], TLC searches all orders that the times allow:

    - `end` is the path of the time by which an event has taken effect. `field` is then the time at which it began. An
      event whose end is null may take effect at any later time, or never.
    - `uncertainty` is the most by which a node's clock may be wrong.
    - `late` is the longest time between a step and its line, for all events or by their kinds. Such a step may have
      come before earlier lines of its own node.

    A duration is a text such as "2ms" or, if the times are plain numbers, a number in their unit.
    """

    by: Literal["line", "field", "cause", "clock"]
    field: str | None = None
    end: str | None = None
    uncertainty: Duration = 0
    late: Duration | dict[str, Duration] = 0

    @property
    def has_intervals(self) -> bool:
        """Whether an event may have happened at another time than that in `field`."""
        return bool(self.end or self.uncertainty or self.late)


class Unlogged(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A manifest's [unlogged] section, which names the steps that the program takes without logging them.

    TLC may guess up to `bound` steps of the TLA+ `actions` before each event. In these formulas, `e` is that event.
    """

    actions: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    bound: Positive


class Spec(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A manifest's [spec] section, from which the checker generates the TLA+ module that replays traces.

    Formulas and the values of constants are written in TLA+.

    - `specification` is the formula with the initial predicate and the next-state relation, which each step must
      satisfy.
    - `init`, if given, replaces the initial predicate.
    - `check_next` says whether TLC evaluates the next-state relation. If not, TLC evaluates only the conditions under
      which the events' formulas imply the relation, and the relation counts as checked if those can be derived.
    - `model_values` lists the strings that stand for TLC's model values of the same names.
    - `invariants` and `properties` are checked in addition to those of the module's own .cfg, if it has one.
      `unchecked` lists those of the .cfg that are not to be checked.
    - `observe` maps a field of events to the expression that the field must equal.
    - `initial` lists the kinds of events that describe the initial state. At the start of a node's trace, such events
      are not steps, and `init` can read them.
    - `segment_events` is the number of events after which a trace is cut at the next snapshot, for parallel replay.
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
    unchecked: tuple[str, ...] = ()
    observe: dict[str, str] = {}
    initial: tuple[str, ...] = ()
    segment_events: Positive = 2_000


class MappedStep(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A step of the spec, for an event that may stand for several steps in sequence.

    The TLA+ `action` is taken exactly once or, if `repeat` is given, from zero to `repeat` times.
    """

    action: Conjuncts
    repeat: Positive | None = None


@dataclass(frozen=True, slots=True)
class Transition:
    """The meaning of one kind of event in the spec.

    Attributes:
        steps: The spec's steps that the event stands for. If there are none, the event changes nothing.
        observed: Whether the event's observed fields are compared with the state before the steps, after them, or
            never.
        snapshot: The TLA+ value of each variable, if the event logs the whole state. Otherwise empty.
    """

    steps: tuple[MappedStep, ...]
    observed: Observed
    snapshot: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class Selector:
    """The rule that selects the records of a log that are one kind of event.

    A record is selected if its name is in `names` and it passes the filter `where`. The name "" selects the records
    that have no name.

    `joins` names earlier records that become part of the event. For each name, the latest record with the same value at
    the path `join_by` is used or, if `join_by` is None, the latest from the same node.
    """

    names: tuple[str, ...]
    where: Where
    joins: tuple[str, ...]
    join_by: str | None


def listed(conjuncts: Conjuncts) -> tuple[str, ...]:
    """Return a tuple of TLA+ formulas, given either such a tuple or a single formula."""
    return (conjuncts,) if isinstance(conjuncts, str) else conjuncts


def lookup(record: object, path: str) -> Any:
    """Return the value at a dotted path such as `state.peers.0` in JSON data, or UNSET if there is none.

    A number indexes a list. The keys of objects may themselves contain dots.
    """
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
    """Return whether a record has the required value, or one of the listed values, at every dotted path in `where`."""
    return all(lookup(record, path) in (one if isinstance(one, list) else [one]) for path, one in where.items())


def extract(record: object, fields: Mapping[str, Field]) -> dict[str, object]:
    """Return the values of the declared fields in a logged record, by the field's name.

    A missing field gets its default or, if it is optional and has no default, UNSET. Raises ValueError if any other
    field is missing.
    """
    values = {}
    for name, field in fields.items():
        value = lookup(record, field.path or name)
        if value is UNSET and field.default is None and not field.optional:
            raise ValueError(f"has no {field.path or name!r}; correct the field {name!r}, or give it a default")
        values[name] = field.default if value is UNSET and field.default is not None else value
    return values
