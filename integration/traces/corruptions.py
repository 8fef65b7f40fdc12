"""A corpus of corrupted traces: real behaviours, each with one event dropped, doubled or altered.

The audit (test_audits.py) shows that such changes are refused. This corpus tests how each refusal is explained, and
gives `make weaken` the traces that need a particular guard.

A *behaviour* is the trace of one path. The way in which a corruption is made determines the expected result: which
event is refused, by which rule, and for which false condition. Changes that the spec allows are not in the corpus;
`harmless` lists them with their reasons.

The checker must refuse the corrupted event itself if earlier events determine its contents. Otherwise it must refuse
the first event in replay order that contradicts the corrupted one. This is either an event that names the corrupted one
as a cause, or the same acceptor's next event, which records the state that it found.
"""

import random
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any, Final

from checker.trace.load import spelled
from integration.traces.alterations import ALTERATIONS, NOWHERE, Alteration, Site
from integration.traces.recombination import MANIFEST, OF_A_LOST_DISK, OF_LEASES, Behaviour, TraceEntry

SITES: Final = 2  # for each way to corrupt
SHORT: Final = 150  # events; longer traces are used only if there is no other
TRIED: Final = 30  # events of a path to try until one can be corrupted in this way
TAIL: Final = 5  # events to keep after the last one that may contradict
ACCEPTOR: Final = frozenset(("Restart", "Promise", "Claim", "Accept", "Adopt", "Collect", "Refuse", "Report"))
RECORD: Final = frozenset(("Restart", "Confirm", "Finalize", "Invalidate", "Evict"))  # they include what is shipped
HARMLESS_WITHOUT: Final = frozenset(("Refuse", "Acknowledge", "Read", "Evict", "Respond"))  # nothing follows from them
# a request may be answered twice, and a floor reported twice
HARMLESS_TWICE: Final = frozenset(("Refuse", "Report", "Probe", "Admit", "Stage", "Evict", "Respond", "Floor"))
ANY: Final = "any"  # the replay or a rule, whichever comes first
ELSEWHERE: Final = " elsewhere"


@dataclass(slots=True)
class Corruption:
    """A deliberately corrupted trace of one path, with the refusal that the checker must give.

    Attributes:
        kind: The kind of the corrupted event.
        field: The altered field, or the kind of change, such as "dropped".
        at: The events that reveal the corruption. The first of them in the replay must be refused.
        rule: The checker's rule that must refuse the event, "" if TLC must, or `ANY` if either may.
        false: The start of the text of the condition that TLC must find false.
        left, right: The values of that condition's two sides, if they are known.
        words: Phrases that the explanation must contain.
    """

    kind: str
    field: str
    variant: str
    behaviour: Behaviour
    at: list[TraceEntry]
    rule: str = ""
    false: str = ""
    left: str | None = None
    right: str | None = None
    words: tuple[str, ...] = ()

    @property
    def name(self) -> str:
        return f"{self.kind}.{self.field}: {self.variant}"

    def cut(self) -> "Corruption":
        """Truncate the trace shortly after the last event in `at`, so that it is checked faster, and return self."""
        at = {id(entry) for entry in self.at}
        last = max(number for number, entry in enumerate(self.behaviour.entries) if id(entry) in at)
        self.behaviour.cut(last + 1 + TAIL)
        return self


def shown(domain: str, value: Any) -> str:
    """Format a value of a manifest domain as the checker shows it on one side of a false condition."""
    if MANIFEST.domains[domain].type == "set":
        return "{" + ", ".join(sorted(value)) + "}"
    if MANIFEST.domains[domain].type == "list":
        return "<" + ", ".join(map(str, value)) + ">"
    return spelled(value)


def altered(source: Behaviour, number: int, how: Alteration) -> Corruption | None:
    """Return a corruption that applies `how` to the event at index `number`, or None if it does not apply there."""
    old, new = source.entries[number].fields[how.field], how.value(Site(source, source.entries[number]))
    if new is NOWHERE or new == old:
        return None
    if how.kind == "Claim" and how.at and _is_seen_before_acknowledged(source, source.entries[number]):
        return None
    behaviour = source.copy()
    entry = behaviour.entries[number]
    entry.fields[how.field] = new
    domain = MANIFEST.kinds[how.kind].fields[how.field]
    corruption = Corruption(how.kind, how.field, how.variant, behaviour, [entry], how.rule, how.false)
    if how.at:
        corruption.at = [effect for effect in behaviour.effects(entry) if effect.kind == how.at]
        if how.rule == "carries":
            corruption.words = (f"{how.at} says {how.its} {spelled(old)}", f"says {how.field} {spelled(new)}")
        else:
            corruption.left, corruption.right = shown(domain, old), shown(domain, new)
    elif how.rule == "carries" and how.its:
        corruption.words = (f"{how.kind} says {how.field} {spelled(new)}", f" {spelled(old)}")
    elif how.false == f"{how.kind}_{how.field}(e) = " and not how.field.startswith("condition"):
        corruption.left, corruption.right = shown(domain, new), shown(domain, old)
    return corruption


def _is_seen_before_acknowledged(behaviour: Behaviour, claim: TraceEntry) -> bool:
    """Return whether the claiming node's acceptor has another event before the node's next `Acknowledge`.

    That event shows the acceptor's state, so it may contradict an altered claim before another node's event does.
    """
    kinds = (other.kind for other in behaviour.later(claim) if other.kind in {*ACCEPTOR, "Acknowledge"})
    return next(kinds, None) in ACCEPTOR


def dropped(source: Behaviour, number: int) -> Corruption | None:
    """Return a corruption that removes the event at index `number`, or None if no other event would reveal that.

    The event is also removed from the causes of other events.
    """
    if source.entries[number].kind in HARMLESS_WITHOUT:
        return None
    behaviour = source.copy()
    entry = behaviour.entries[number]
    at = behaviour.effects(entry)
    following = next_of_acceptor(behaviour, entry)
    floor = next_floor(behaviour, entry)
    if entry.kind == "Collect" and floor is not None:
        at.append(floor)
    elif (changes_acceptor(entry) or raises(behaviour, entry)) and following is not None:
        at.append(following)
    on_record = next_of_record(behaviour, entry)
    if entry.kind in RECORD - HARMLESS_WITHOUT and on_record is not None:
        at.append(on_record)
    if entry.kind == "Restart" and following is not None:
        at = [following]
    if not at:
        return None
    for other in behaviour.effects(entry):
        other.causes = [cause for cause in other.causes if cause is not entry]
    behaviour.entries.remove(entry)
    return Corruption(entry.kind, "dropped", "", behaviour, at, rule="begins" if entry.kind == "Restart" else ANY)


def doubled(source: Behaviour, number: int) -> Corruption | None:
    """Return a corruption that repeats the event at index `number`, or None if the spec allows the repetition.

    The checker must refuse the second copy.
    """
    kind = source.entries[number].kind
    if kind in HARMLESS_TWICE or (kind == "Accept" and not changes_acceptor(source.entries[number])):
        return None
    behaviour = source.copy()
    entry = behaviour.entries[number]
    copy = _copy_of(entry)
    behaviour.entries.insert(number + 1, copy)
    rules = {"Read": "causes", "Restart": "begins", "Collect": "causes"}
    return Corruption(entry.kind, "doubled", "", behaviour, [copy], rule=rules.get(entry.kind, ""))


def miscaused(variant: str, source: Behaviour, number: int) -> Corruption | None:
    """Return a corruption that changes the causes of the event at index `number`, or None if that is impossible.

    `variant` adds a cause ("one more"), removes one ("one less"), or replaces one ("another kind", "another message").
    """
    count, rules = len(source.entries[number].causes), MANIFEST.kinds[source.entries[number].kind].causes
    if not count and variant != "one more":
        return None
    change = {"one more": 1, "one less": -1}.get(variant)
    if change and count in rules.count and count + change in rules.count:
        return None  # the manifest allows both numbers
    behaviour = source.copy()
    entry = behaviour.entries[number]
    before = behaviour.entries[:number][::-1]
    may_cause = rules.carries

    def corruption(causes: list[TraceEntry], rule: str, text: str) -> Corruption:
        entry.causes = causes
        return Corruption(entry.kind, "cause", variant, behaviour, [entry], rule, words=(f"{entry.kind} {text}",))

    if variant == "one more":
        return corruption([*entry.causes, before[0]], "causes", "must have as causes") if before else None
    first, *others = entry.causes
    of_its_node = [other for other in before if other.node == first.node and other is not first]
    if variant == "one less":
        return corruption(others, "causes", "must have as causes")
    if variant == "another kind":
        unrelated = [other for other in of_its_node if other.kind not in may_cause]
        return corruption([unrelated[0], *others], "causes", "may be caused by") if unrelated else None
    names = may_cause[first.kind].values()
    copies = [
        other
        for other in of_its_node
        if other.kind == first.kind and any(other.fields[name] != first.fields[name] for name in names)
    ]
    return corruption([copies[0], *others], "carries", "says") if copies else None


def moved(source: Behaviour, number: int) -> Corruption | None:
    """Return a corruption that moves the event at index `number` to an unused path.

    The result is None if no event is known to reveal the move.
    """
    behaviour = source.copy()
    entry = behaviour.entries[number]
    entry.fields[MANIFEST.split_by] = ELSEWHERE
    if entry.causes:
        return Corruption(entry.kind, "path", "another path", behaviour, [entry], "causes")
    if entry.kind == "Evict":
        return Corruption(
            entry.kind, "path", "another path", behaviour, [entry], "begins" if entry.incarnation > 1 else ""
        )
    if entry.kind == "Restart" or (entry.kind == "Report" and entry.fields["was_promised"] is not None):
        if entry.kind == "Restart" and entry.fields["promised"] is None:
            return None
        begins = entry.kind == "Report" and entry.incarnation > 1
        return Corruption(entry.kind, "path", "another path", behaviour, [entry], "begins" if begins else "")
    at = behaviour.effects(entry)
    is_noticed = entry.kind == "Claim" or raises(behaviour, entry)
    following = next_of_acceptor(behaviour, entry) if is_noticed else None
    if following is not None:
        at.append(following)
    return Corruption(entry.kind, "path", "another path", behaviour, at, ANY) if at else None


def changes_acceptor(entry: TraceEntry) -> bool:
    """Return whether an event changes the state that the same acceptor's next event finds."""
    match entry.kind:
        case "Promise" | "Claim" | "Adopt" | "Collect":
            return True
        case "Accept":
            return bool(entry.fields["was_accepted"] != entry.fields["ballot"])
        case _:
            return False


def next_of_acceptor(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    return next((other for other in behaviour.later(entry) if other.kind in ACCEPTOR), None)


def raises(behaviour: Behaviour, entry: TraceEntry) -> bool:
    """Return whether an event is a `Floor` that visibly raises its acceptor's promised ballot.

    This is so if the acceptor's next event finds the floor's ballot promised, and no earlier event can explain that.
    """
    if entry.kind != "Floor" or next_floor(behaviour, entry) is not None:
        return False
    ballot, following = entry.fields["ballot"], next_of_acceptor(behaviour, entry)
    before = behaviour.entries[: behaviour.entries.index(entry)]
    known = [
        each.fields.get(name) for each in before if each.node == entry.node for name in ("ballot", "next", "promised")
    ]
    return following is not None and following.fields.get("was_promised") == ballot and ballot not in known


def next_floor(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    """Return the node's next `Floor` event after `entry`, or None if there is none before its next acceptor event."""
    found = next((other for other in behaviour.later(entry) if other.kind in ACCEPTOR or other.kind == "Floor"), None)
    return found if found is not None and found.kind == "Floor" else None


def next_of_record(behaviour: Behaviour, entry: TraceEntry) -> TraceEntry | None:
    return next((other for other in behaviour.later(entry) if other.kind in RECORD), None)


# -- the corpus --------------------------------------------------------------------------------------------------------

Make = Callable[[Behaviour, int], Corruption | None]


def corpus(sources: Sequence[Behaviour]) -> list[Corruption]:
    """Apply every known corruption to copies of the `sources`, and return the corrupted traces.

    Each corruption is applied to `SITES` events of different paths, or to fewer if too few events are suitable.
    """
    found = []
    for kind, name, make in _ways():
        order = list(sources)
        random.Random(f"{kind} {name}").shuffle(order)
        order.sort(key=lambda source: len(source) > SHORT)
        found += [corruption.cut() for corruption in islice(_made(order, kind, make), SITES)]
    return found


def _ways() -> Iterator[tuple[str, str, Make]]:
    for how in ALTERATIONS:
        yield how.kind, f"{how.field}: {how.variant}", partial(_altered, how)
    for kind in (kind for kind in MANIFEST.kinds if kind not in OF_A_LOST_DISK | OF_LEASES):
        yield kind, "dropped", dropped
        yield kind, "doubled", doubled
        yield kind, "path", moved
        for variant in ("one less", "another message", "another kind", "one more"):
            yield kind, f"cause: {variant}", partial(miscaused, variant)


def _altered(how: Alteration, source: Behaviour, number: int) -> Corruption | None:
    return altered(source, number, how)


def _made(sources: Sequence[Behaviour], kind: str, make: Make) -> Iterator[Corruption]:
    for source in sources:
        numbers = source.of(kind)
        random.Random(source.path).shuffle(numbers)
        del numbers[TRIED:]
        yield from islice(filter(None, (make(source, number) for number in numbers)), 1)


# -- beside it ---------------------------------------------------------------------------------------------------------


def harmless(sources: Sequence[Behaviour]) -> list[tuple[str, Behaviour]]:
    """Return (name, behaviour) pairs with changes that the spec allows, which the checker must therefore accept.

    A response may be missing from a trace, because the clients' history is what checks responses. A message may arrive
    twice and be refused twice. A report that no read counted has no effect. Two reports find the same state in either
    order.
    """
    short = [source for source in sources if len(source) <= SHORT]
    found = [("as it was", source.copy()) for source in short[:: max(1, len(short) // 8)]]
    for kind in sorted(HARMLESS_WITHOUT):
        unnamed = [source for source in sources if _unnamed(source, kind)]
        found += [(f"{kind} dropped", _without(source, _unnamed(source, kind)[0])) for source in unnamed[:SITES]]
    for kind in sorted(HARMLESS_TWICE):
        for source in _with(sources, kind):
            number = source.of(kind)[0]
            behaviour = source.copy()
            behaviour.entries.insert(number + 1, _copy_of(behaviour.entries[number]))
            found.append((f"{kind} doubled", behaviour))
    uncounted = [
        (source, number)
        for source in short
        for number in source.of("Report")
        if not source.effects(source.entries[number])
    ]
    found += [("Report that nobody counted dropped", _without(*each)) for each in uncounted[:SITES]]
    return found


def of_dependent_neighbours_swapped(sources: Sequence[Behaviour]) -> tuple[Behaviour, TraceEntry, TraceEntry]:
    """Swap an event with its cause on the same node, in a copy of a source, and return (copy, event, cause)."""
    for source in sources:
        for number, entry in enumerate(source.entries):
            following = next(source.later(entry), None)
            if following is not None and entry in following.causes:
                behaviour = source.copy()
                cause, effect = behaviour.entries[number], next(behaviour.later(behaviour.entries[number]))
                cause.place, effect.place = effect.place, cause.place
                behaviour.sort()
                return behaviour, effect, cause
    raise AssertionError("no node has an event that the event before it caused")


def _with(sources: Sequence[Behaviour], kind: str) -> Iterator[Behaviour]:
    return islice((source for source in sources if source.of(kind)), SITES)


def _unnamed(source: Behaviour, kind: str) -> list[int]:
    """Return the indexes of the events of a kind that are not a cause of any other event."""
    return [number for number in source.of(kind) if not source.effects(source.entries[number])]


def _without(source: Behaviour, number: int) -> Behaviour:
    behaviour = source.copy()
    del behaviour.entries[number]
    return behaviour


def _copy_of(entry: TraceEntry) -> TraceEntry:
    """Return a copy of an event that is ordered directly after the original."""
    return TraceEntry(
        entry.place + 0.5, entry.node, entry.incarnation, entry.kind, dict(entry.fields), list(entry.causes)
    )
