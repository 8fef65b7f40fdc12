"""Asks a replay about one event, and puts the answers into words."""

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise, takewhile
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.questions.subjects import Subject
from checker.replay.explain import RAW_CHARACTERS_MAX, titled
from checker.replay.path import Moment
from checker.tla import expression as ex
from checker.tla import tla_value
from checker.tla.actions import Disjunct
from checker.tla.expression import Bound, Expression
from checker.tla.mismatch import brief
from checker.tla.tla_source import Source
from checker.tla.tla_value import Set, Shape, Text, Value, cut, items_of, parse
from checker.verdict.scope import counted, listed

ENABLED_TIMEOUT_S: Final = 20.0
ARGUMENTS_SHOWN: Final = 6
_INFINITE: Final = frozenset(("Nat", "Int", "Real", "STRING", "Seq"))


class Change(msgspec.Struct, frozen=True):
    """The last change of an expression's value. `event` is "" if it has had its `value` from the start."""

    event: str
    value: str
    changes: list[str] = []


class Answer(msgspec.Struct, kw_only=True):
    """What a replay says about one event. If the event is refused, all is about the state before it.

    Attributes:
        violates: The invariant or property that the event breaks, if any.
        guessed: The number of steps before the event's last one, whose changes are in `earlier_changes`.
        enabled: The actions of the spec that were possible before the event, with their arguments.
        values: The value of each expression of `--eval`.
        last_changes: The answer for each expression of `--when`.
    """

    event: str
    position: int
    line: str
    is_refused: bool
    violates: str = ""
    guessed: int = 0
    earlier_changes: list[str] = []
    state: dict[str, str] = {}
    changes: list[str] = []
    enabled: list[str] = []
    values: dict[str, str] = {}
    last_changes: dict[str, Change] = {}
    notes: list[str] = []

    def lines(self) -> Iterator[str]:
        """Yield the answer as text."""
        side = "before" if self.is_refused else "after"
        verdict = f": it violates {self.violates}" if self.violates else ""
        yield self.event + (": no step of the spec allows it" if self.is_refused else verdict)
        yield f"  {cut(self.line, RAW_CHARACTERS_MAX)}"
        if self.state:
            yield from titled(f"what {counted(self.guessed, 'earlier step')} changed", self.earlier_changes)
            yield from () if self.is_refused else titled("what it changed", self.changes or ["nothing"])
            yield from titled(f"the state {side} it", [f"{name}: {text}" for name, text in self.state.items()])
            yield from titled("the actions that were enabled before it", self.enabled)
        yield from (f"  {side} it, {expression} = {value}" for expression, value in self.values.items())
        for expression, change in self.last_changes.items():
            if change.event:
                yield from titled(f"{expression} last changed at {change.event}", change.changes)
            else:
                yield f"  {expression} has been {cut(change.value)} from the start"
        yield from (f"  {note}" for note in self.notes)


def ask(subject: Subject, expressions: Sequence[str], watched: Sequence[str], timeout_s: float | None) -> Answer:
    """Return the values of `expressions` at the event, and the last changes of `watched`, or else the whole state.

    Raises CannotCheck if the replay does not get to the event, or if TLC cannot evaluate an expression.
    """
    variables = () if expressions or watched else subject.variables
    position = subject.position
    walked, (low, high) = list(variables or expressions or watched), subject.window
    moments, error = subject.walk(low if variables or expressions else 1, high, walked or ["0"], timeout_s)
    if error and not variables:  # an expression may have no value in a state that does not matter
        walked, (moments, error) = [], subject.walk(low, high, ["0"], timeout_s)
    violation = subject.violation
    earlier = list(takewhile(lambda each: not each.has_taken(position), moments))
    after = next(iter(moments[len(earlier) :]), None)
    if after is None and violation and violation.position == position and earlier[1:]:
        after = earlier.pop()  # a step that does not take the event
    if not earlier or (after is None and (violation or earlier[-1].cursor != position)):
        end = f"it ends at {subject.describe(violation.position)}, which violates {violation.name}" if violation else ""
        end = end or "`checker verify` shows where it ends"
        raise CannotCheck(brief(error) if error else f"the replay does not take this event; {end}")
    before = earlier[-1]
    start = next(each for each in earlier if (each.cursor, each.ahead) == (before.cursor, before.ahead))
    there = after or before
    answer = Answer(
        event=subject.describe(position),
        position=position,
        line=subject.raw(),
        is_refused=after is None,
        violates=violation.name if violation and violation.position == position else "",
        guessed=len(earlier) - 1 - earlier.index(start),
        notes=[*subject.notes, *([f"TLC stopped: {brief(error)}"] if error and after is None else [])],
    )
    for name, first, old, new in zip(variables, start.texts, before.texts, there.texts, strict=False):
        answer.state[name] = _shown(subject, name, new)
        answer.earlier_changes += _changes(subject, name, first, old)
        answer.changes += _changes(subject, name, old, new)
    if variables:
        _add_enabled(answer, subject, before)
    for number, expression in enumerate(expressions):
        try:
            text = there.texts[number] if walked else _evaluated(subject, there, [expression], timeout_s)[0]
        except CannotCheck as failure:
            raise CannotCheck(f"--eval {cut(expression, 80)!r}: {failure}") from None
        answer.values[expression] = _shown(subject, expression, text)
    if watched and (expressions or not walked):
        moments, error = subject.walk(1, there.cursor, watched, timeout_s)
    for number, expression in enumerate(watched):
        if (last := next((at for at, each in enumerate(moments) if each.level == there.level), None)) is None:
            raise CannotCheck(f"--when: an expression must have a value in every state; use IF: {brief(error)}")
        answer.last_changes[expression] = _last_change(subject, moments[: last + 1], expression, number)
    return answer


def _evaluated(subject: Subject, moment: Moment, expressions: Sequence[str], timeout_s: float | None) -> Sequence[str]:
    moments, error = subject.walk(moment.cursor, moment.cursor, expressions, timeout_s)
    if (same := next((each for each in moments if each.level == moment.level), None)) is None:
        raise CannotCheck(brief(error))
    return same.texts


def _last_change(subject: Subject, moments: Sequence[Moment], expression: str, number: int) -> Change:
    """Return the last change of an expression, whose values are at the index `number` in the moments' texts."""
    value = _shown(subject, expression, moments[-1].texts[number])
    for later, earlier in pairwise(reversed(moments)):
        if changes := _changes(subject, expression, earlier.texts[number], later.texts[number]):
            return Change(subject.describe(later.event_since(earlier)), value, changes)
    return Change("", value)


def _add_enabled(answer: Answer, subject: Subject, moment: Moment) -> None:
    known = len(answer.notes)
    actions = [each for each in subject.actions if _is_enumerable(subject.source, each)]
    if others := dict.fromkeys(each.name for each in subject.actions if each not in actions):
        answer.notes.append(f"TLC cannot try all arguments of {listed(list(others))}, which may have been enabled")
    for action, found in _possible(answer, subject, moment, actions):
        names = [ex.spelling(name) for each in action.context if isinstance(each, Bound) for name in each.names]
        calls = []
        for member in found.members if isinstance(found, Set) else ():
            values = items_of(parse(member.text.replace('\\"', '"'))) if isinstance(member, Text) else []
            shown = (
                f"{name} = {tla_value.show(each, None, subject.decode)}"
                for name, each in zip(names, values, strict=False)
            )
            calls.append(", ".join(shown))
        calls.sort()
        more = f"; and {len(calls) - ARGUMENTS_SHOWN:,} more" if calls[ARGUMENTS_SHOWN:] else ""
        arguments = f" for {'; '.join(calls[:ARGUMENTS_SHOWN])}{more}" if names else ""
        answer.enabled += [subject.source.text(action.formula) + arguments] if calls else []
    answer.enabled = answer.enabled or (["none"] if len(answer.notes) == known else [])


def _possible(
    answer: Answer, subject: Subject, moment: Moment, actions: Sequence[Disjunct]
) -> Iterator[tuple[Disjunct, Value]]:
    """Yield each action with the value of `_arguments`. Those that TLC cannot evaluate get a note instead."""
    expressions, half = [_arguments(subject.source, each) for each in actions], len(actions) // 2
    try:
        texts = _evaluated(subject, moment, expressions, ENABLED_TIMEOUT_S) if actions else ()
    except CannotCheck as error:
        if half:
            yield from _possible(answer, subject, moment, actions[:half])
            yield from _possible(answer, subject, moment, actions[half:])
        else:
            answer.notes.append(f"{actions[0].name} may have been enabled; TLC cannot evaluate it: {cut(str(error))}")
    else:
        yield from zip(actions, map(parse, texts), strict=True)


def _is_enumerable(source: Source, action: Disjunct) -> bool:
    """Return whether the quantifiers around an action have sets, and no sign shows that one of them is infinite."""
    sets = [each.members for each in action.context if isinstance(each, Bound)]
    behind = source.behind(*filter(None, sets))
    return all(sets) and source.can_print(action.closed) and not any(each.operator in _INFINITE for each in behind)


def _arguments(source: Source, action: Disjunct) -> str:
    """Return TLA+ for the set of the values, as text, that the quantifiers around an enabled action may have."""

    def only_if(condition: Expression, members: Expression) -> Expression:
        return ex.built_in(ex.IF, condition, members, ex.built_in("$SetEnumerate"))

    names = (ex.bound_name(name) for each in action.context if isinstance(each, Bound) for name in each.names)
    text = Expression(ex.Kind.BUILT_IN, "ToString", (ex.built_in(ex.TUPLE, *names),))
    steps = [each for each in action.context if not isinstance(each, Bound) and each.is_action]
    found = only_if(ex.built_in("ENABLED", ex.all_of([action.formula, *steps])), ex.built_in("$SetEnumerate", text))
    for each in (each for each in reversed(action.context) if each not in steps):
        found = (
            ex.built_in("UNION", ex.built_in("$SetOfAll", found, bounds=[each]))
            if isinstance(each, Bound)
            else only_if(each, found)
        )
    return source.printer.text(found)


def _shape(subject: Subject, expression: str) -> Shape | None:
    """Return the shape of a variable, or of a part of it such as `promised[1]` or `heads[n].time`."""
    found = re.fullmatch(r"\s*(\w+)((?:\[[^][]*\]|\.\w+)*)\s*", expression)
    shape = subject.shapes.get(found[1]) if found else None
    for step in re.findall(r"\[[^][]*\]|\.\w+", found[2]) if found else ():
        shape = shape and (shape.member if step[0] == "[" else (shape.fields or {}).get(step[1:]))
    return shape


def _shown(subject: Subject, expression: str, text: str) -> str:
    return tla_value.show(parse(text), _shape(subject, expression), subject.decode)


def _changes(subject: Subject, expression: str, old: str, new: str) -> list[str]:
    if old == new:
        return []
    return tla_value.changes(expression, parse(old), parse(new), _shape(subject, expression), subject.decode)
