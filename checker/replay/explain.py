"""Explains a refusal, as text and as values: the event, the false condition, earlier events, and the alternatives.

TLC finds the false condition (checker/replay/evaluate.py and probe.py). Only the first few refusals are explained in
full. The earlier events that are shown are the direct and indirect causes of the refused event, on any node, and the
preceding events of its own node for the same key.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from msgspec import UNSET

from checker.replay.evaluate import Evaluated, Explanation, first_false
from checker.replay.probe import probe
from checker.replay.replay import Replay
from checker.scope import counted
from checker.tla.tla_source import Source
from checker.trace.causes import BrokenRule
from checker.trace.load import Event, spelled
from checker.verdict import Anomaly, Conjunct, RefusedEvent, ShownEvent

EXPLAINED_MAX: Final = 5
"""The maximum number of refusals that are explained in full. Each needs its own run of TLC, of a second or two."""

BRIEF_EVENTS_MAX: Final = 200_000
"""The maximum number of events to replay for brief explanations, which name only a refusal's first false condition."""

CAUSES_MAX: Final = 12
"""The maximum number of earlier events that an explanation lists as having led to a refused event."""

CONTEXTS_MAX: Final = 8
"""The maximum number of refused events that the report shows with their surrounding events."""
EVENTS_BEFORE: Final = 24
"""The number of events that the report shows before a refused event."""
EVENTS_AFTER: Final = 4
"""The number of events that the report shows after a refused event."""

NOT_A_STEP: Final = "not-a-step"
"""The name of the anomaly for an event that no step of the spec allows.

A violated invariant, property or rule on causes has a different name.
"""

SHOWN_CHARACTERS_MAX: Final = 400
"""The length at which a value is truncated in the text of an explanation. verdict.json has the value in full."""


@dataclass(frozen=True, slots=True)
class RefusedKey:
    """A key whose sequence of events was refused, and where the refusal happened.

    Attributes:
        key: The key's index in `Traces.keys`.
        place: The position, from 0, of the event that the spec does not allow. None if a rule was broken earlier, or if
            the position was not searched for.
        broken: The rule on causes, invariant or property that an event broke, or None if only the spec's actions
            refused.
        unchecked_events: The number of events, of this key or of others, that were not checked because of the refusal.
    """

    key: int
    place: int | None
    broken: BrokenRule | None
    unchecked_events: int = 0


def explain(replay: Replay, refused: Sequence[RefusedKey], in_full: int = EXPLAINED_MAX) -> list[Anomaly]:
    """Return an anomaly for each refused key, which explains the refused event and the condition that was false.

    The first `in_full` refusals are explained in full, by parallel runs of TLC. The others get only their first false
    condition.
    """
    modules = replay.driver.source
    explanations = dict(_explanations(replay, modules, refused))
    full = {number: each for number, each in explanations.items() if number < in_full}
    brief = {number: each for number, each in explanations.items() if number >= in_full}
    running = replay.pool.map(Explanation.evaluate, full.values())
    evaluated = dict(zip(brief, first_false(replay, list(brief.values())), strict=True))
    evaluated.update(zip(full, running, strict=True))
    unclear = {number: each for number, each in explanations.items() if not _is_clear(evaluated[number])}
    for number, probed in zip(unclear, probe(replay, modules, list(unclear.values())), strict=True):
        if probed.conjuncts or not evaluated[number].conjuncts:
            evaluated[number] = probed
    return [
        _refusal(replay, found, evaluated.get(number, Evaluated()), number < CONTEXTS_MAX)
        for number, found in enumerate(refused)
    ]


def _explanations(replay: Replay, modules: Source, refused: Sequence[RefusedKey]) -> Iterator[tuple[int, Explanation]]:
    """Yield (index in `refused`, explanation) for the first refusals, and for more within BRIEF_EVENTS_MAX events."""
    events = 0
    for number, found in enumerate(refused):
        if found.place is None:
            continue
        events += found.place if number >= EXPLAINED_MAX else 0
        if events <= BRIEF_EVENTS_MAX:
            event = replay.traces.event(replay.behaviour(found.key)[found.place])
            yield number, Explanation(replay, modules, found.key, found.place, event)


def _is_clear(evaluated: Evaluated) -> bool:
    """Return whether a false guard was found that is not existential, and so needs no further probing."""
    return any(each.holds is False and not each.text.startswith("\\E") for each in evaluated.conjuncts)


def _refusal(replay: Replay, found: RefusedKey, evaluated: Evaluated, with_context: bool) -> Anomaly:
    behaviour, broken = replay.behaviour(found.key), found.broken
    position = broken.position if broken is not None else found.place
    event = replay.traces.event(behaviour[position or 0])
    led_there = _led_there(replay, found.key, position or 0)
    where = f"event {position + 1} of {len(behaviour)}" if position is not None else "this event or a later one"
    why = f"{broken.rule}: {broken.text}" if broken is not None else evaluated.reason
    lines = [
        f"{event.key}: {event.kind} {event.id}, {where}: {why}",
        f"  {event.file}:{event.line}",
        *titled("the event", [_fields(replay, event)]),
        *condition_lines(evaluated.conjuncts),
        *titled("the state before it", [f"{name}: {text}" for name, text in evaluated.state.items()]),
        *titled(f"what {event.node} could have done instead", evaluated.enabled),
        *titled("what led there, newest first", [_one_line(replay, earlier) for earlier in led_there]),
        *(_search_lines(replay, found.key, position or 0) if replay.driver.is_search and not broken else ()),
        *([f"  {evaluated.note}"] if evaluated.note else []),
    ]
    refused = RefusedEvent(
        id=event.id,
        action=event.kind,
        position=0 if position is None else position + 1,
        time_ms=event.time_ms,
        file=event.file,
        line=event.line,
        conjuncts=evaluated.conjuncts,
        causes=[earlier.id for earlier in led_there],
        state=evaluated.state,
        enabled=evaluated.enabled,
        context=list(_context(replay, found.key, position or 0)) if with_context else [],
        violated="" if broken is None else broken.formula or broken.rule,
        unchecked_events=found.unchecked_events,
    )
    return Anomaly(broken.rule if broken is not None else NOT_A_STEP, "\n".join(lines), key=event.key, event=refused)


def _search_lines(replay: Replay, key: int, position: int) -> Iterator[str]:
    """Yield lines that say what the search has tried at the furthest event that it has reached."""
    traces, behaviour, unlogged = replay.traces, replay.behaviour(key), replay.manifest.unlogged
    if traces.open_order:
        places = traces.open_order.open_after(behaviour, position + 1)
        lines = [_one_line(replay, traces.event(behaviour[place])) for place in places[:CAUSES_MAX]]
        lines += [f"and {len(places) - CAUSES_MAX:,} more"] if places[CAUSES_MAX:] else []
        yield from titled("the events that were still open, and were also tried first", lines)
    yield "  this is the furthest point that the search reached, so the cause may be an earlier event"
    if unlogged:
        yield f"  at most {counted(unlogged.bound, 'unlogged step')} before each event were tried; see unlogged.bound"


def _context(replay: Replay, key: int, position: int) -> Iterator[ShownEvent]:
    """Yield the events around a position in a key's behaviour, and the causes of the event at that position."""
    behaviour = replay.behaviour(key)
    causes = replay.traces.causes_of(behaviour[position])
    for place, index in enumerate(behaviour[: position + EVENTS_AFTER + 1]):
        if place >= position - EVENTS_BEFORE or index in causes:
            event = replay.traces.event(index)
            fields = {name: _cut(spelled(value)) for name, value in event.fields.items()}
            yield ShownEvent(event.id, event.node, event.kind, event.time_ms, event.cause, fields)


def condition_lines(conjuncts: list[Conjunct]) -> Iterator[str]:
    """Yield the lines of text that list conditions by operator and mark the false ones."""
    of = ""
    for conjunct in conjuncts:
        if conjunct.of != of:
            of = conjunct.of
            yield f"  {_cut(of)}"
        mark = {True: "   holds", False: "-> FALSE", None: " no value"}[conjunct.holds]
        yield f"   {mark}  {_cut(conjunct.text)}"
        if conjunct.differences:
            yield from (f"               {_cut(line)}" for line in conjunct.differences)
        elif conjunct.left and conjunct.holds is not True:
            yield f"               left:  {_cut(conjunct.left)}"
            yield f"               right: {_cut(conjunct.right)}"
    if conjuncts and all(conjunct.holds for conjunct in conjuncts):
        yield "  every condition on the state before it holds: no action produces the logged next state"


def _led_there(replay: Replay, key: int, position: int) -> list[Event]:
    """Return up to CAUSES_MAX events that led to the event at `position` in a key's behaviour, newest first.

    The search follows the causes of each event, and each event's predecessor on the same node.
    """
    traces, behaviour = replay.traces, replay.behaviour(key)
    places = {index: place for place, index in enumerate(behaviour[:position])}
    before: dict[int, int] = {}
    last: dict[str, int] = {}
    for index in behaviour[: position + 1]:
        node = traces.node(index)
        if node in last:
            before[index] = last[node]
        last[node] = index
    found: set[int] = set()
    waiting = [behaviour[position]]
    while waiting and len(found) < CAUSES_MAX:
        index = waiting.pop(0)
        own = [*traces.causes_of(index), *([before[index]] if index in before else [])]
        fresh = [cause for cause in own if cause in places and cause not in found]
        found.update(fresh[: CAUSES_MAX - len(found)])
        waiting.extend(fresh)
    return [traces.event(index) for index in sorted(found, key=places.__getitem__, reverse=True)]


def _one_line(replay: Replay, event: Event) -> str:
    return f"{event.id} {event.kind} {_fields(replay, event)}"


def _fields(replay: Replay, event: Event) -> str:
    kind = replay.manifest.kinds[event.kind]
    logged = [name for name in kind.fields if event.fields.get(name) is not UNSET]
    return ", ".join(f"{name} {spelled(event.fields.get(name))}" for name in logged)


def titled(title: str, lines: list[str]) -> Iterator[str]:
    """Yield a title and its indented lines, of which long ones are truncated. Yield nothing if there are no lines."""
    if lines:
        yield f"  {title}:"
        yield from (f"    {_cut(line)}" for line in lines)


def _cut(text: str) -> str:
    return text if len(text) <= SHOWN_CHARACTERS_MAX else text[:SHOWN_CHARACTERS_MAX] + " …"
