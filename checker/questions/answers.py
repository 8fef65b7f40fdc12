"""Asks a replay about one event, and puts the answers into words."""

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.questions.subjects import Subject
from checker.replay.explain import RAW_CHARACTERS_MAX, titled
from checker.replay.path import Moment
from checker.scope import counted, listed
from checker.tla import expression as ex
from checker.tla import tla_value
from checker.tla.actions import Disjunct
from checker.tla.expression import Bound, Expression
from checker.tla.tla_source import Source, one_line
from checker.tla.tla_value import Set, Shape, Text, cut, items_of, parse

ENABLED_TIMEOUT_S: Final = 20.0
ARGUMENTS_SHOWN: Final = 6
_INFINITE: Final = frozenset(("Nat", "Int", "Real", "STRING", "Seq"))
_CONTEXT: Final = re.compile(
    r"^TLC threw an unexp.*?Exception\s*:|(?:The error occurred when TLC was evaluating|The behavior up to).*",
    re.DOTALL,
)


class Change(msgspec.Struct, frozen=True):
    """The last change of an expression's value. `event` is "" if it has had its `value` from the start."""

    event: str
    value: str
    changes: list[str] = []


class Answer(msgspec.Struct, kw_only=True):
    """What a replay says about one event. If the event is refused, all is about the state before it.

    Attributes:
        guessed: The number of steps that TLC has guessed before the event.
        enabled: The actions of the spec that were possible before the event, with their arguments.
        values: The value of each expression of `--eval`.
        last_changes: The answer for each expression of `--when`.
    """

    event: str
    position: int
    line: str
    is_refused: bool
    guessed: int = 0
    state: dict[str, str] = {}
    changes: list[str] = []
    enabled: list[str] = []
    values: dict[str, str] = {}
    last_changes: dict[str, Change] = {}
    notes: list[str] = []

    def lines(self) -> Iterator[str]:
        """Yield the answer as text."""
        side = "before" if self.is_refused else "after"
        yield f"{self.event}" + (": no step of the spec allows it" if self.is_refused else "")
        yield f"  {cut(self.line, RAW_CHARACTERS_MAX)}"
        if self.state:
            guesses = f", with {counted(self.guessed, 'earlier step')}" if self.guessed else ""
            yield from () if self.is_refused else titled(f"what it changed{guesses}", self.changes or ["nothing"])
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
    moments, error = subject.walk(*subject.window, variables, timeout_s)
    after = next((each for each in moments if each.has_taken(subject.position)), None)
    before = next((each for each in reversed(moments) if not each.has_taken(subject.position)), None)
    if before is None or (after is None and before.cursor != subject.position):
        if error:
            raise CannotCheck(_short(error))
        raise CannotCheck("the replay does not take this event; `checker verify` shows where it ends")
    there = after or before
    answer = Answer(
        event=subject.describe(subject.position),
        position=subject.position,
        line=subject.raw(),
        is_refused=after is None,
        guessed=there.guessed,
        notes=[*subject.notes, *([f"TLC stopped: {_short(error)}"] if error and after is None else [])],
    )
    for name, old, new in zip(variables, before.texts, there.texts, strict=True):
        answer.state[name] = _shown(subject, name, new)
        answer.changes += _changes(subject, name, old, new)
    if variables:
        _add_enabled(answer, subject, before)
    for expression in expressions:
        [text] = _evaluated(subject, there, [expression], timeout_s)
        answer.values[expression] = _shown(subject, expression, text)
    for expression in watched:
        answer.last_changes[expression] = _last_change(subject, there, expression, timeout_s)
    return answer


def _evaluated(subject: Subject, moment: Moment, expressions: Sequence[str], timeout_s: float | None) -> Sequence[str]:
    moments, error = subject.walk(moment.cursor, moment.cursor, expressions, timeout_s)
    if (same := next((each for each in moments if each[:2] == moment[:2]), None)) is None:
        raise CannotCheck(_short(error) if expressions[1:] else f"{cut(expressions[0], 80)}: {_short(error)}")
    return same.texts


def _last_change(subject: Subject, moment: Moment, expression: str, timeout_s: float | None) -> Change:
    moments, error = subject.walk(1, moment.cursor, [expression], timeout_s)
    if (end := next((at for at, each in enumerate(moments) if each[:2] == moment[:2]), None)) is None:
        raise CannotCheck(f"{expression} must have a value in every state, so guard it with IF: {_short(error)}")
    value = _shown(subject, expression, moments[end].texts[0])
    for later, earlier in pairwise(reversed(moments[: end + 1])):
        if changes := _changes(subject, expression, earlier.texts[0], later.texts[0]):
            return Change(subject.describe(later.event_since(earlier)), value, changes)
    return Change("", value)


def _add_enabled(answer: Answer, subject: Subject, moment: Moment) -> None:
    actions = [each for each in subject.actions if _is_enumerable(subject.source, each)]
    if others := dict.fromkeys(each.name for each in subject.actions if each not in actions):
        answer.notes.append(f"TLC cannot try all arguments of {listed(list(others))}, which may have been enabled")
    if not actions:
        return
    try:
        texts = _evaluated(subject, moment, [_arguments(subject.source, each) for each in actions], ENABLED_TIMEOUT_S)
    except CannotCheck as error:
        answer.notes.append(f"the enabled actions are not known: {cut(str(error))}")
        return
    for action, found in zip(actions, map(parse, texts), strict=True):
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
    answer.enabled = answer.enabled or ([] if others else ["none"])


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
    """Return the shape of a variable, or of a part of it such as `promised[1]` or `heads[n].ballot`."""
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


def _short(error: str) -> str:
    """Return an error of TLC without the positions in the generated module, which the user cannot look up."""
    return one_line(
        re.sub(r"line \d+, col \d+ to line \d+, col \d+ of module (?:Question|\w+__)", "", _CONTEXT.sub("", error))
    )
