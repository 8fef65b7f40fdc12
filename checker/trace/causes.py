"""Checks messages: each has the causes that the manifest allows, and arrived as it was sent.

The replay knows nothing of messages: it sees each event's own parameters. Whether a received message is the one that
was sent is checked here, on the traces alone, by two rules. `causes`: an event has the right number of causes, of the
right kinds, for the same key, and no other event names them where only one may. `carries`: the fields that a message
carries are equal in both events, or follow from the kind of message.

A third rule, `begins`, is for restarted processes: they report what they read from disk before anything else.
"""

from array import array
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from operator import attrgetter
from typing import Any

from checker.trace.load import Traces, spelled
from checker.trace.manifest import EventKind, Manifest
from checker.trace.pack import Record

Getter = Callable[[Record], Any]


@dataclass(frozen=True, slots=True)
class BrokenRule:
    """A violation by one event of an invariant, a property, or one of the manifest's rules on causes.

    `position` is the event's position in its key's trace, from 0. `rule` is "causes", "carries", "begins", "invariant",
    "property" or, for a value that TLC cannot compare or apply, "mismatch". `text` is the explanation for the user.
    `formula` is the name of the invariant or property, or the expression that a value does not fit.
    """

    position: int
    rule: str
    text: str
    formula: str = ""


class CauseRules:
    """A checker for the manifest's rules on which events may cause which, and on the fields that must match in both.

    The rules are compiled once, and then applied to the trace of each key with `first_broken`. TLC is not involved.
    """

    def __init__(self, manifest: Manifest, traces: Traces) -> None:
        self._traces = traces
        self._kinds: dict[int, EventKind] = {}
        self._members: dict[int, Getter] = {}
        self._pairs: dict[tuple[int, int], tuple[Getter, Getter] | None] = {}
        self._by_cause: dict[tuple[int, int], list[tuple[str, str | bool]]] = {}
        self._parts: dict[int, list[tuple[frozenset[int], Getter | None]]] = {}
        self._own: set[tuple[int, int]] = set()
        self._once: set[int] = set()
        self._opened: dict[int, int] = {}
        self._opens_as: dict[int, int] = {}
        self._later = frozenset(number for number, file in enumerate(traces.files) if file.incarnation > 1)
        numbers = {kind: number for number, kind in enumerate(traces.kinds)}
        for kind in manifest.kinds.values():
            number = numbers[kind.name]
            self._kinds[number] = kind
            if kind.causes.each is not None:
                self._members[number] = attrgetter(kind.causes.each)
            for cause, pairs in kind.causes.carries.items():
                self._pairs[number, numbers[cause]] = (
                    (attrgetter(*pairs.keys()), attrgetter(*pairs.values())) if pairs else None
                )
            for field, values in kind.causes.by_kind.items():
                for cause, value in values.items():
                    self._by_cause.setdefault((number, numbers[cause]), []).append((field, value))
            if kind.causes.once:
                self._once.add(number)
            if kind.causes.parts:
                self._parts[number] = [
                    (
                        frozenset(numbers[each] for each in kinds),
                        attrgetter(kind.causes.when[part]) if part in kind.causes.when else None,
                    )
                    for part, kinds in kind.causes.parts.items()
                ]
            self._own.update((number, numbers[cause]) for cause in kind.causes.own)
            self._opened.update((numbers[opened], number) for opened in kind.opens)
            if kind.opens_as is not None:
                self._opens_as[number] = numbers[kind.opens_as]

    def first_broken(
        self, indices: "array[int]", records: Sequence[Record], earlier: Mapping[int, Record] | None = None
    ) -> BrokenRule | None:
        """Return the earliest violation of the manifest's rules on causes in one key's trace, or None if there is none.

        Args:
            indices: The indices of the key's events, in the order of the replay.
            records: The decoded events, in the same order.
            earlier: Decoded events from before a checkpoint, by index. They may be named as causes, but are not
                checked.
        """
        broken = self._first_miscaused(indices, records, earlier or {})
        begun = self._first_unopened(indices) if self._opened and not self._traces.is_piece else None
        if broken is None or (begun is not None and begun.position < broken.position):
            return begun
        return broken

    def _first_miscaused(
        self, indices: "array[int]", records: Sequence[Record], earlier: Mapping[int, Record]
    ) -> BrokenRule | None:
        traces, members, pairs, parts, same_node = self._traces, self._members, self._pairs, self._parts, self._own
        kinds, causes, cause_first = traces.kind, traces.causes, traces.cause_first
        known = {**earlier, **dict(zip(indices, records, strict=True))}
        named_by = {(kinds[index], cause): index for index in earlier for cause in traces.causes_of(index)}
        for place, index in enumerate(indices):
            own = causes[cause_first[index] : cause_first[index + 1]]
            number = kinds[index]
            get_members = members.get(number)
            if get_members is None:
                if number in parts:
                    wanted = self._wanted(number, records[place])
                    if len(own) != len(wanted):
                        return self._miscounted(place, index, own)
                    for cause in own:
                        if (number, kinds[cause]) not in pairs:
                            return self._misplaced(place, index, cause)
                    if not all(sum(kinds[cause] in part for cause in own) == 1 for part in wanted):
                        return self._miscounted(place, index, own)
                elif len(own) not in self._kinds[number].causes.count:
                    return self._miscounted(place, index, own)
            else:
                named = get_members(records[place])
                if len(own) != len(named) or {traces.node(cause) for cause in own} != set(named):
                    return self._miscounted(place, index, own)
            for cause in own:
                try:
                    compared = pairs[number, kinds[cause]]
                    record = known[cause]
                except KeyError:
                    if (number, kinds[cause]) in pairs or not self._kinds[number].causes.any_kind:
                        return self._misplaced(place, index, cause)
                    compared = None
                if (number, kinds[cause]) in same_node and traces.node(cause) != traces.node(index):
                    return self._of_another_node(place, index, cause)
                if compared is not None and compared[0](records[place]) != compared[1](record):
                    return self._altered(place, index, cause, records[place], record)
                for field, value in self._by_cause.get((number, kinds[cause]), ()):
                    if getattr(records[place], field) != value:
                        return self._contradicted(place, index, cause, field, records[place], value)
                if number in self._once:
                    first = named_by.setdefault((number, cause), index)
                    if first != index:
                        return self._named_twice(place, index, cause, first)
        return None

    def _wanted(self, number: int, record: Record) -> list[frozenset[int]]:
        """Return the set of allowed kinds for each cause that an event of the kind `number` must have."""
        return [kinds for kinds, condition in self._parts[number] if condition is None or condition(record)]

    def _first_unopened(self, indices: "array[int]") -> BrokenRule | None:
        """Return the first violation of the rule `begins`, or None if there is none.

        After a restart, an opening event, which reports the recovered state, must precede the kinds that it opens. An
        opening event must not be repeated, nor occur in a node's first incarnation.
        """
        traces, kinds, opened, later = self._traces, self._traces.kind, self._opened, self._later
        openers = frozenset(opened.values())
        open_files: set[tuple[int, int]] = set()
        for place, index in enumerate(indices):
            kind, source = kinds[index], traces.source[index]
            if kind in self._opens_as:
                open_files.add((self._opens_as[kind], source))
                continue
            opener = kind if kind in openers else opened.get(kind)
            if opener is None:
                continue
            name = traces.kinds[opener]
            is_open = (opener, source) in open_files
            if kind in openers and (is_open or source not in later):
                why = "has recorded it before" if is_open else "is the first of its node"
                return BrokenRule(place, "begins", f"{name}, but this incarnation {why}")
            if kind not in openers and source in later and not is_open:
                text = (
                    f"{traces.kinds[kind]} without a {name} before it, in an incarnation that is not its node's first"
                )
                return BrokenRule(place, "begins", text)
            open_files.add((opener, source))
        return None

    def _miscounted(self, place: int, index: int, own: Sequence[int]) -> BrokenRule:
        traces, kind = self._traces, self._kinds[self._traces.kind[index]]
        ids = ", ".join(map(traces.id, own)) or "none"
        if kind.causes.parts:
            wanted = " and ".join(_part(kind, part) for part in kind.causes.parts)
        elif kind.causes.each is None:
            least, most = kind.causes.count[0], kind.causes.count[-1]
            allowed = "any kind" if kind.causes.any_kind else ", ".join(kind.causes.carries)
            wanted = f"{least if least == most else f'{least} to {most}'} of {allowed}" if most else "none"
        else:
            wanted = f"one on each node in its {kind.causes.each}"
        return BrokenRule(place, "causes", f"{kind.name} must have as causes {wanted}; it has {ids}")

    def _of_another_node(self, place: int, index: int, cause: int) -> BrokenRule:
        traces = self._traces
        text = (
            f"{traces.kinds[traces.kind[index]]} may be caused by a {traces.kinds[traces.kind[cause]]} of its own node "
            f"only; its cause {traces.id(cause)} is on another node"
        )
        return BrokenRule(place, "causes", text)

    def _misplaced(self, place: int, index: int, cause: int) -> BrokenRule:
        traces, kind = self._traces, self._kinds[self._traces.kind[index]]
        cause_kind = traces.kinds[traces.kind[cause]]
        if (traces.kind[index], traces.kind[cause]) not in self._pairs:
            wanted = ", ".join(kind.causes.carries) or "nothing"
            text = f"{kind.name} may be caused by {wanted}; its cause {traces.id(cause)} is {cause_kind}"
        else:
            text = f"{kind.name} is about another key than its cause {traces.id(cause)}, {cause_kind}"
        return BrokenRule(place, "causes", text)

    def _contradicted(
        self, place: int, index: int, cause: int, field: str, record: Record, value: str | bool
    ) -> BrokenRule:
        traces = self._traces
        text = (
            f"{traces.kinds[traces.kind[index]]} says {field} {spelled(getattr(record, field))}, but its cause "
            f"{traces.id(cause)}, {traces.kinds[traces.kind[cause]]}, makes it {spelled(value)}"
        )
        return BrokenRule(place, "carries", text)

    def _named_twice(self, place: int, index: int, cause: int, first: int) -> BrokenRule:
        traces = self._traces
        kind, cause_kind = traces.kinds[traces.kind[index]], traces.kinds[traces.kind[cause]]
        text = f"{kind} names {traces.id(cause)}, {cause_kind}, which {traces.id(first)}, {kind}, has named already"
        return BrokenRule(place, "causes", text)

    def _altered(self, place: int, index: int, cause: int, record: Record, cause_record: Record) -> BrokenRule:
        traces, kind = self._traces, self._kinds[self._traces.kind[index]]
        cause_kind = traces.kinds[traces.kind[cause]]
        differ = [
            f"{kind.name} says {own} {spelled(getattr(record, own))}, but its cause {traces.id(cause)}, {cause_kind}, "
            f"says {other} {spelled(getattr(cause_record, other))}"
            for own, other in kind.causes.carries[cause_kind].items()
            if getattr(record, own) != getattr(cause_record, other)
        ]
        return BrokenRule(place, "carries", "; ".join(differ))


def _part(kind: EventKind, part: str) -> str:
    wanted = f"one of {', '.join(sorted(kind.causes.parts[part]))}"
    return f"{wanted} if it says {kind.causes.when[part]}" if part in kind.causes.when else wanted
