"""Explains a refusal, as text and as values: the event, the false condition, earlier events, and the alternatives.

TLC finds the false condition (checker/replay/evaluate.py and probe.py). Only the first few refusals are explained in
full. The earlier events that are shown are the direct and indirect causes of the refused event, on any node, and the
preceding events of its own node for the same key.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import islice, pairwise, takewhile
from typing import Final

import msgspec
from msgspec import UNSET

from checker.replay.evaluate import CONTEXTS_MAX, EVENTS_BEFORE, Evaluated, Explanation, first_false
from checker.replay.path import paths, state_changes
from checker.replay.probe import probe
from checker.replay.promises import first_broken
from checker.replay.replay import Replay
from checker.tla.tla_source import Source
from checker.tla.tla_value import cut
from checker.trace.causes import BrokenRule
from checker.trace.load import ONLY_KEY, Event, spelled
from checker.trace.mapping import lookup
from checker.verdict import Anomaly, Conjunct, RefusedEvent, ShownEvent
from checker.verdict.scope import counted

EXPLAINED_MAX: Final = 5
"""The maximum number of refusals that are explained in full. Each needs its own run of TLC, of a second or two."""

BRIEF_EVENTS_MAX: Final = 200_000
"""The maximum number of events to replay for brief explanations, which name only a refusal's first false condition."""

CAUSES_MAX: Final = 12
"""The maximum number of earlier events that an explanation lists as having led to a refused event."""

EVENTS_AFTER: Final = 4
"""The number of events that the report shows after a refused event."""

NOT_A_STEP: Final = "not-a-step"
"""The name of the anomaly for an event that no step of the spec allows.

A violated invariant, property or rule on causes has a different name.
"""

NEIGHBOURS: Final = 6
"""The number of earlier events that an explanation lists if the traces name no causes."""
HOLDING_CHARACTERS_MAX: Final = 60
ACTION_CHARACTERS_MAX: Final = 1_500
RAW_CHARACTERS_MAX: Final = 1_000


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
        is_pruned: Whether a branch of the key's search ended at an invariant or a property.
    """

    key: int
    place: int | None
    broken: BrokenRule | None
    unchecked_events: int = 0
    is_pruned: bool = False


def explain(replay: Replay, refused: Sequence[RefusedKey], in_full: int = EXPLAINED_MAX) -> list[Anomaly]:
    """Return an anomaly for each refused key, which explains the refused event and the condition that was false.

    The first `in_full` refusals are explained in full, by parallel runs of TLC. The others get only their first false
    condition.
    """
    modules, refused = replay.driver.source, list(refused)
    presenters = dict(_explanations(replay, modules, refused, in_full))
    violated = _blame_promises(replay, refused, presenters)
    explanations = {number: each for number, each in presenters.items() if refused[number].place is not None}
    full = {number: each for number, each in explanations.items() if number < in_full}
    brief = {number: each for number, each in explanations.items() if number >= in_full}
    running = replay.pool.map(Explanation.evaluate, full.values())
    evaluated = violated | dict(zip(brief, first_false(replay, list(brief.values())), strict=True))
    evaluated.update(zip(full, running, strict=True))
    unclear = {
        number: each for number, each in explanations.items() if not _is_clear(evaluated[number], number < in_full)
    }
    for number, probed in zip(unclear, probe(replay, modules, list(unclear.values())), strict=True):
        if probed.conjuncts or not evaluated[number].conjuncts:
            evaluated[number] = probed
    return [
        _refusal(replay, found, evaluated.get(number, Evaluated()), presenters.get(number), number < CONTEXTS_MAX)
        for number, found in enumerate(refused)
    ]


def _explanations(
    replay: Replay, modules: Source, refused: Sequence[RefusedKey], in_full: int
) -> Iterator[tuple[int, Explanation]]:
    """Yield (index in `refused`, explanation) for the first refusals, and for more within BRIEF_EVENTS_MAX events."""
    events = 0
    for number, found in enumerate(refused):
        place = found.place
        if found.broken and found.broken.rule in ("invariant", "property") and place is None and number < in_full:
            place = found.broken.position
        if place is None:
            continue
        events += place if number >= EXPLAINED_MAX else 0
        if events <= BRIEF_EVENTS_MAX:
            event = replay.traces.event(replay.behaviour(found.key)[place])
            yield number, Explanation(replay, modules, found.key, place, event)


def _blame_promises(
    replay: Replay, refused: list[RefusedKey], explanations: Mapping[int, Explanation]
) -> dict[int, Evaluated]:
    """Explain the violated invariants and properties. A search that only they have ended is changed in `refused`."""
    asked = {at: each for at, each in explanations.items() if refused[at].is_pruned or refused[at].place is None}
    evaluated = {}
    for number, broken in zip(asked, first_broken(replay, list(asked.values())), strict=True):
        if broken is None:
            continue
        evaluated[number], found = broken.evaluated, refused[number]
        if found.place is not None:
            behaviour = replay.behaviour(found.key)
            after = "after a step that was guessed before it" if broken.is_guess else "after it"
            text = f"{broken.name} does not hold {'in the initial state' if broken.index is None else after}"
            position = 0 if broken.index is None else behaviour.index(broken.index)
            refused[number] = replace(found, place=None, broken=BrokenRule(position, broken.rule, text, broken.name))
            last = replay.traces.id(behaviour[found.place])
            note = f"no behaviour that fits the events up to {last} keeps all invariants and properties"
            evaluated[number] = replace(broken.evaluated, note=note)
    return evaluated


def _is_clear(evaluated: Evaluated, needs_values: bool) -> bool:
    """Return whether a false guard was found that needs no further probing."""
    false = [each for each in evaluated.conjuncts if each.holds is False]
    return any(each.left or not each.text.startswith(("\\E", "\\A", "~") if needs_values else "\\E") for each in false)


def _refusal(
    replay: Replay, found: RefusedKey, evaluated: Evaluated, explanation: Explanation | None, with_context: bool
) -> Anomaly:
    behaviour, broken = replay.behaviour(found.key), found.broken
    position = broken.position if broken is not None else found.place
    event = replay.traces.event(behaviour[position or 0])
    where = f"event {position + 1} of {len(behaviour)}" if position is not None else "this event or a later one"
    why = f"{broken.rule}: {broken.text}" if broken is not None else evaluated.reason
    state = "the state that violates it" if found.place is None else "the state before it"
    lines = [
        f"{'' if event.key == ONLY_KEY else f'{event.key}: '}{event.kind} {event.id}, {where}: {why}",
        f"  {event.file}:{event.line}{_time(replay, behaviour[position or 0])}",
        *titled("the event", list(filter(None, [_fields(replay, event)]))),
        *condition_lines(evaluated.conjuncts),
        *titled(state, [f"{name}: {text}" for name, text in evaluated.state.items()]),
        *titled(f"what {event.node} could have done instead", evaluated.enabled),
        *_neighbours(replay, found.key, position or 0),
        *(_search_lines(replay, found.key, position or 0) if replay.driver.is_search and not broken else ()),
        *_bound(replay),
        *([f"  {evaluated.note}"] if evaluated.note else []),
    ]
    context = list(_context(replay, found.key, position or 0)) if with_context else []
    if context and explanation:
        context = _with_states(replay, context, explanation, evaluated)
    refused = RefusedEvent(
        id=event.id,
        action=event.kind,
        position=0 if position is None else position + 1,
        time_ms=event.time_ms,
        file=event.file,
        line=event.line,
        conjuncts=evaluated.conjuncts,
        causes=list(map(replay.traces.id, _led_there(replay, found.key, position or 0, only_causes=True))),
        state=evaluated.state,
        enabled=evaluated.enabled,
        context=context,
        violated="" if broken is None else broken.formula or broken.rule,
        unchecked_events=found.unchecked_events,
    )
    return Anomaly(broken.rule if broken is not None else NOT_A_STEP, "\n".join(lines), key=event.key, event=refused)


def _search_lines(replay: Replay, key: int, position: int) -> Iterator[str]:
    """Yield lines that say what the search has tried at the furthest event that it has reached."""
    traces, behaviour = replay.traces, replay.behaviour(key)
    if traces.open_order:
        places = traces.open_order.rivals(behaviour, position)
        lines = [one_line(replay, behaviour[place]) for place in places[:CAUSES_MAX]]
        lines += [f"and {len(places) - CAUSES_MAX:,} more"] if places[CAUSES_MAX:] else []
        yield from titled("the events that may have come before it, and were also tried there", lines)
    yield "  this is the furthest point that the search reached, so the cause may be an earlier event"


def _bound(replay: Replay) -> Iterator[str]:
    if unlogged := replay.manifest.unlogged:
        yield f"  at most {counted(unlogged.bound, 'unlogged step')} before each event were tried; see unlogged.bound"


def _neighbours(replay: Replay, key: int, position: int) -> Iterator[str]:
    """Yield lines with the events that led to one or, if the traces name no causes, with those before and after it."""
    behaviour = replay.behaviour(key)
    if replay.traces.causes:
        led_there = _led_there(replay, key, position, only_causes=False)
        yield from titled("what led there, newest first", [one_line(replay, each) for each in led_there])
        return
    before = behaviour[max(0, position - NEIGHBOURS) : position]
    yield from titled("the events before it, newest first", [one_line(replay, each) for each in reversed(before)])
    if replay.traces.intervals:  # one of them may have been logged too late
        is_open = set(replay.traces.intervals.rivals(behaviour, position))
        after = islice((each for at, each in enumerate(behaviour) if at > position and at not in is_open), EVENTS_AFTER)
        yield from titled("the events after it", [one_line(replay, each) for each in after])


def _context(replay: Replay, key: int, position: int) -> Iterator[ShownEvent]:
    """Yield the events around a position in a key's behaviour, and the causes of the event at that position."""
    traces, behaviour = replay.traces, replay.behaviour(key)
    first, causes = max(0, position - EVENTS_BEFORE), set(traces.causes_of(behaviour[position]))
    indices = [*(each for each in behaviour[:first] if each in causes), *behaviour[first : position + EVENTS_AFTER + 1]]
    actions = {kind: _action(replay, kind) for kind in set(map(traces.kind_of, indices))}
    for index, raw in zip(indices, traces.raw_lines(indices), strict=True):
        event = traces.event(index)
        declared = replay.manifest.kinds[event.kind].fields if replay.manifest.log else event.fields
        fields = {name: cut(spelled(event.fields.get(name))) for name in declared}
        place, text = actions[event.kind]
        yield ShownEvent(
            *(event.id, event.node, event.kind, event.time_ms, event.cause, fields),
            time=_time(replay, index).removeprefix(", at "),
            file=event.file,
            line=event.line,
            raw=cut(raw, RAW_CHARACTERS_MAX),
            action=place,
            action_text=text,
        )


def _action(replay: Replay, kind: str) -> tuple[str, str]:
    """Return the place and the text of the first action outside the trace module that a kind of event calls."""
    source, waiting = replay.driver.source, [replay.manifest.kinds[kind].replay]
    own = {
        replay.manifest.trace_module,
        *(source.definitions[each].module for each in waiting if each in source.definitions),
    }
    for name in waiting:  # the list grows
        definition = source.definitions.get(name)
        if definition and definition.module not in own and (span := definition.body.span):
            lines = source.texts[span.module].split("\n")[: span.last_line]
            head = next((at for at in reversed(range(span.line)) if "==" in lines[at]), span.line - 1)
            return f"{span.module}.tla:{head + 1}", cut("\n".join(lines[head:]), ACTION_CHARACTERS_MAX)
        called = (each for each in definition.body.walk() if each.is_action) if definition else ()
        waiting += (each.name for each in called if each.operator in source.definitions and each.name not in waiting)
    return "", ""


def _with_states(
    replay: Replay, context: Sequence[ShownEvent], explanation: Explanation, evaluated: Evaluated
) -> list[ShownEvent]:
    """Return the events with the states that they have led to, and in the order in which TLC has taken them."""
    moments = [each for each in paths(evaluated.printed).get(evaluated.trace, ()) if each.texts]
    states = [dict(zip(replay.driver.variables, each.texts, strict=True)) for each in moments]
    shown, taken = {each.id: each for each in context}, list[ShownEvent]()
    steps = [(replay.traces.id(explanation.packed.indices[b.event_since(a) - 1]), b) for a, b in pairwise(moments)]
    first = next((at for at, (name, _) in enumerate(steps) if name in shown), len(steps))
    changes = state_changes(states[first:], explanation.show, explanation.compare)
    for (name, moment), (state, lines) in zip(steps[first:], changes, strict=True):
        if event := shown.pop(name, None):
            taken.append(msgspec.structs.replace(event, state=state, changes=lines, guessed=moment.guessed))
    ids = {each.id for each in taken}
    earlier = list(takewhile(lambda each: each.id not in ids, context)) if taken else []
    if explanation.event.id in {each.id for each in earlier}:
        earlier = earlier[: [each.id for each in earlier].index(explanation.event.id)]
    return [*earlier, *taken, *(each for each in shown.values() if each not in earlier)]


def condition_lines(conjuncts: list[Conjunct]) -> Iterator[str]:
    """Yield the lines of text that list conditions by operator and mark the false ones."""
    of = ""
    for conjunct in conjuncts:
        if conjunct.of != of:
            of = conjunct.of
            yield f"  {cut(of)}"
        mark = {True: "   holds", False: "-> FALSE", None: " no value"}[conjunct.holds]
        yield f"   {mark}  {cut(conjunct.text)}" + (f"  ({conjunct.place})" if conjunct.place else "")
        if conjunct.differences:
            yield from (f"               {cut(line)}" for line in conjunct.differences)
        elif conjunct.left and conjunct.holds:
            left, right = (cut(each, HOLDING_CHARACTERS_MAX) for each in (conjunct.left, conjunct.right))
            yield f"               left: {left}; right: {right}"
        elif conjunct.left:
            yield f"               left:  {cut(conjunct.left)}"
            yield f"               right: {cut(conjunct.right)}"
    if conjuncts and all(conjunct.holds for conjunct in conjuncts):
        yield "  every condition on the state before it holds: no action produces the logged next state"


def _led_there(replay: Replay, key: int, position: int, *, only_causes: bool) -> list[int]:
    """Return up to CAUSES_MAX events that led to the event at `position` in a key's behaviour, newest first.

    The search follows the causes of each event and, unless `only_causes` is true, its predecessor on the same node.
    """
    traces, behaviour = replay.traces, replay.behaviour(key)
    places = {index: place for place, index in enumerate(behaviour[:position])}
    before: dict[int, int] = {}
    last: dict[str, int] = {}
    for index in () if only_causes else behaviour[: position + 1]:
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
    return sorted(found, key=places.__getitem__, reverse=True)


def one_line(replay: Replay, index: int) -> str:
    """Return an event's id, kind, fields and time."""
    event = replay.traces.event(index)
    return f"{event.id} {event.kind} {_fields(replay, event)}".rstrip() + _time(replay, index)


def _time(replay: Replay, index: int) -> str:
    """Return the end of a line that gives the values by which an event was ordered, or "" if there are none."""
    order, record = replay.manifest.order, replay.traces.record(index)
    times = [spelled(lookup(record, path)) for path in (order.field, order.end) if path]
    return f", at {' to '.join(times)}" if times else ""


def _fields(replay: Replay, event: Event) -> str:
    kind = replay.manifest.kinds[event.kind]
    logged = [name for name in kind.fields if event.fields.get(name) is not UNSET]
    return ", ".join(f"{name} {spelled(event.fields.get(name))}" for name in logged)


def titled(title: str, lines: list[str]) -> Iterator[str]:
    """Yield a title and its indented lines, of which long ones are truncated. Yield nothing if there are no lines."""
    if lines:
        yield f"  {title}:"
        yield from (f"    {cut(line)}" for line in lines)
