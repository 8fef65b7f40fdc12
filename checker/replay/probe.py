"""Finds where an action fails when it is more than a flat list of guards: inside \\E and \\/, or on a primed conjunct.

The action is copied with a print around each innermost formula, and TLC evaluates the copy under ENABLED in the states
before the refused event. TLC searches depth first and from left to right, so the prints spell out every attempt to take
the step. The attempt that satisfied the most formulas is the explanation. Comparisons of record fields count
even if an earlier one failed, so that of the messages in a bag the nearest is chosen, whichever field is wrong.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final, Literal, Protocol, cast

import msgspec

from checker.replay import obligations, search
from checker.replay.driver import IN_NEXT, STEP
from checker.replay.evaluate import EVENT, Evaluated, Explanation, is_event, run_visiting
from checker.replay.reasons import Reasons, has_parts
from checker.replay.replay import Replay
from checker.tla import expression as ex
from checker.tla import tla_source, tlc_config
from checker.tla.expression import Bound, Expression, Kind
from checker.tla.printer import Printer, call_text
from checker.tla.tla_value import Value, items_of, parse
from checker.verdict import Conjunct

MODULE: Final = "TraceProbe"
CALL_DEPTH_MAX: Final = 10
POINTS_MAX: Final = 3_000
"""The number of print statements in an instrumented action beyond which no further operators are expanded."""

ALTERNATIVES_MAX: Final = 3
"""The maximum number of failed disjuncts that an explanation shows, if several came equally close to succeeding."""

_OUTSIDE_NEXT: Final = "its action allows it, but it is not a step of the spec's Next"
_NEXT_REMEDY: Final = "if Next has bounds for model checking, raise them in spec.constants"

_BOOKKEEPING: Final = frozenset((STEP, "TraceVariables"))
_PRINTED = re.compile(r'^<<\s*"(state|passed|failed|enabled)",\s*(\d+),\s*(.*?)\s*>>$', re.DOTALL)


class Presenter(Protocol):
    """The interface that turns TLC's values into the text of an explanation. `Explanation` describes its members."""

    @property
    def state_probes(self) -> dict[str, str]: ...

    def state(self, values: Mapping[str, Value]) -> tuple[dict[str, str], list[str]]: ...

    def show(self, name: str, value: Value) -> str: ...

    def false_conjunct(self, formula: Expression, sides: Sequence[Value], of: str) -> Conjunct: ...


@dataclass(frozen=True, slots=True)
class _Point:
    """A print statement in the instrumented copy of an action.

    Points are numbered in the order of the text. `scope` is the number of the point of the enclosing operator call.
    `formula` is what may fail at the point, which for a choice is the tuple of its sets. The point of a call
    has the text of the `calls` that lead to it, including its own, but not the outermost.
    """

    role: Literal["call", "choice", "branch", "formula"]
    scope: int
    text: str = ""
    names: tuple[str, ...] = ()
    formula: Expression = ex.TRUE
    calls: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Attempt:
    """A failed attempt by TLC to take a step: the values printed at each point passed, and the point that failed."""

    passed: Mapping[int, str]
    failed: int
    sides: Sequence[Value]
    held_later: int


@dataclass(slots=True)
class _State:
    """A state before a refused event: the values of Explanation.state_probes, and all attempts to leave it."""

    values: str
    attempts: list[_Attempt] = field(default_factory=list)


def probe(replay: Replay, source: tla_source.Source, explanations: Sequence[Explanation]) -> list[Evaluated]:
    """Find the formula at which the action of each refused event fails, and return the findings in order.

    One TLC evaluates instrumented copies of all the actions, and the attempt that came closest to succeeding is
    reported for each event. If TLC fails, each result has only a note with the error.
    """
    if not explanations:
        return []
    replaced = frozenset(tlc_config.replacements(replay.driver.config))
    # A thorough copy evaluates arguments and comparisons that the action itself would skip, which may have no value.
    for is_thorough in (True, False):
        copy = InstrumentedCopy(source, replaced, is_thorough=is_thorough)
        definitions = _definitions(copy, explanations, replay)
        outcome = run_visiting(replay, explanations, MODULE, definitions, "CONSTRAINT TraceProbed")
        if outcome.error is None:
            states = dead_ends(outcome.printed)
            return [
                replace(nearest_attempt(each, copy, states.get(number, [])), printed=outcome.printed, trace=number)
                for number, each in enumerate(explanations, 1)
            ]
    return [Evaluated(note=f"TLC could not look into the action: {outcome.error}")] * len(explanations)


class InstrumentedCopy:
    """A builder of instrumented copies of TLA+ formulas, which print TLC's progress through them."""

    def __init__(self, source: tla_source.Source, replaced: frozenset[str], *, is_thorough: bool) -> None:
        self.source = source
        self.points = [_Point("call", 0)]
        self.definitions: list[str] = []
        self.reasons = Reasons(source.without(replaced))
        self._replaced = replaced
        self._is_thorough = is_thorough
        self._mapped: frozenset[str] = frozenset()

    def step(self, operator: str) -> str:
        """Return an instrumented copy of the action for an event `e`, and of the check against Next, if any."""
        self._mapped = frozenset()
        printer = replace(self.source.printer, scope={obligations.EVENT: "e"})
        action = self.formula(self.source.named(operator, ex.bound_name(obligations.EVENT)), printer)
        if IN_NEXT not in self.source.definitions:
            return action
        has_conditions = any(map(is_event, self.source.definitions[IN_NEXT].body.walk()))
        self._mapped = frozenset() if has_conditions else self.source.used_by([operator])  # those concern one event
        in_next = self.source.named(IN_NEXT, ex.bound_name(obligations.EVENT))
        return f"({action} /\\ {self.formula(in_next, printer)})"

    def formula(
        self, formula: Expression, printer: Printer, calls: tuple[int, ...] = (0,), later: Sequence[Expression] = ()
    ) -> str:
        """Return TLA+ that is equivalent to a formula, but prints which of its parts hold.

        `calls` has the points of the enclosing operator calls, and `later` has the conjuncts that follow the formula.
        """
        match formula.operator, formula.operands:
            case ex.AND, parts:
                copies = [self.formula(part, printer, calls, (*parts[at:], *later)) for at, part in enumerate(parts, 1)]
                return "(" + " /\\ ".join(copies) + ")"
            case ex.OR, parts:
                mark = _print("passed", self._add(_Point("branch", calls[-1])))
                shown = self.worth_showing(parts)
                copies = [self.formula(p, printer, calls) if p in shown else printer.operand(p) for p in parts]
                return "(" + " \\/ ".join(f"({mark} /\\ {each})" for each in copies) + ")"
            case ex.EXISTS, _ if formula.is_bounded_exists:
                return self._exists(formula, printer, calls)
            case ex.LET, (body,):
                head, inner = printer.let(formula)
                return f"({head} {self.formula(body, inner, calls)})"
            case ex.IF | "=>", (condition, then, *otherwise):
                first = self.formula(then, printer, calls, later)
                second = self.formula(otherwise[0], printer, calls) if otherwise else "TRUE"
                return f"(IF {printer.operand(condition)} THEN {first} ELSE {second})"
        return self._call(formula, printer, calls) or self._innermost(formula, printer, calls[-1], later)

    def worth_showing(self, disjuncts: Sequence[Expression]) -> Sequence[Expression]:
        """Return the disjuncts to instrument. Of Next, these have most in common with the event's action."""
        shared = [len(self._mapped & self.source.used_by(each.names(Kind.DEFINITION))) for each in disjuncts]
        return [each for each, own in zip(disjuncts, shared, strict=True) if own == max(shared)]

    def _add(self, point: _Point) -> int:
        self.points.append(point)
        return len(self.points) - 1

    def _exists(self, exists: Expression, printer: Printer, calls: tuple[int, ...]) -> str:
        bounds, inner = printer.bounds(exists.bounds)
        sets = {bound: bound.members for bound in exists.bounds if bound.members}
        searched = ex.built_in(ex.TUPLE, *sets.values())
        shown = ", ".join(f"{_element(bound)} \\in {self.source.text(members)}" for bound, members in sets.items())
        number = self._add(_Point("choice", calls[-1], f"\\E {shown}", tuple(map(ex.spelling, exists.binds)), searched))
        chosen = _print("passed", number, [inner.scope[name] for name in exists.binds])
        searching = f"\\E {bounds} : {chosen} /\\ {self.formula(exists.operands[0], inner, calls)}"
        return f"(IF (\\E {bounds} : TRUE) THEN ({searching}) ELSE ~{_print('failed', number, ['0'])})"

    def _call(self, call: Expression, printer: Printer, calls: tuple[int, ...]) -> str | None:
        name, called = call.name, self.source.copyable(call)
        if called is None or name in self._replaced or len(calls) > CALL_DEPTH_MAX or len(self.points) > POINTS_MAX:
            return None
        if any(called.arities) or any(self.points[each].text == name for each in calls):
            return None
        given = zip(called.parameters, call.operands, strict=True) if self._is_thorough else ()
        shown = [parameter for parameter, each in given if not is_event(each) and not each.is_action]
        path = (*self.points[calls[-1]].calls, self.source.text(call)) if calls[-1] else ()
        number = self._add(_Point("call", calls[-1], name, tuple(map(ex.spelling, shown)), calls=path))
        inner = self.source.printer.binding(called.parameters)
        body = self.formula(called.body, inner, (*calls, number))
        head = call_text(f"{MODULE}_{number}", (inner.scope[each] for each in called.parameters))
        self.definitions.append(f"{head} == {_print('passed', number, [inner.scope[n] for n in shown])} /\\ {body}")
        return call_text(f"{MODULE}_{number}", map(printer.text, call.operands))

    def _innermost(self, formula: Expression, printer: Printer, scope: int, later: Sequence[Expression]) -> str:
        """Return a copy of an indivisible formula that prints whether the formula held.

        IF cannot test the formula, because it may assign a variable. A TLC register records the outcome instead.
        """
        text = verbatim(printer.text(formula))  # SANY is very slow on long lines
        if _BOOKKEEPING & formula.names(Kind.VARIABLE, Kind.DEFINITION):
            return text
        number = self._add(_Point("formula", scope, self.source.text(formula), formula=formula))
        sides = list(map(printer.operand, _sides(formula)))
        shown = sides if self._is_thorough and not formula.is_action else []
        may_assign = formula.is_action and formula.operator not in (ex.FOR_ALL, ex.NOT)
        if self._is_thorough and not may_assign and has_parts(self.source, formula):
            sides = [self.reasons.expression(formula, printer)]
        held = f"{text} /\\ TLCSet({number}, TRUE) /\\ {_print('passed', number, shown)}"
        score = " + ".join(["0", *self._scores(later if self._is_thorough and _fields(formula) else (), printer)])
        failed = f"~TLCGet({number}) /\\ ~{_print('failed', number, [score, *sides])}"
        return f"(TLCSet({number}, FALSE) /\\ (({held}) \\/ ({failed})))"

    def _scores(self, conjuncts: Sequence[Expression], printer: Printer) -> Iterator[str]:
        """Yield a TLA+ expression for each comparison of record fields: 1 if the fields exist and it holds, else 0."""
        for each in conjuncts:
            fields = [f'"{name.name}" \\in DOMAIN {printer.text(record)}' for record, name in _fields(each)]
            # an implication that holds vacuously brings no message nearer
            parts = each.operands[:2] if each.operator in (ex.IF, "=>") else (each,)
            if fields and parts[-1].operator in ex.COMPARISONS and not each.is_action:
                yield "(IF " + " /\\ ".join([*fields, *map(printer.operand, parts)]) + " THEN 1 ELSE 0)"


def _element(bound: Bound) -> str:
    names = ", ".join(map(ex.spelling, bound.names))
    return f"<<{names}>>" if bound.is_tuple else names


def _fields(formula: Expression) -> list[tuple[Expression, Expression]]:
    """Return both parts of each `record.field` in a formula, where the record is a name from outside, but no event."""
    selected, free = (each.operands for each in formula.walk() if each.operator == ex.SELECT), formula.free_names
    return [
        (record, name)
        for record, name in selected
        if record.kind != Kind.BUILT_IN and not record.operands and record.free_names <= free and not is_event(record)
    ]


def _sides(formula: Expression) -> Sequence[Expression]:
    r"""Return both sides of a comparison, or nothing for any other formula.

    The result is also empty for `x' \in S`, because `x'` may have no value after that formula has failed.
    """
    is_choice = formula.operator == "\\in" and formula.operands[0].operator == ex.PRIME
    return formula.operands if formula.operator in ex.COMPARISONS and not is_choice else ()


def verbatim(text: str) -> str:
    """Return a formula in parentheses, on lines of its own, so that its bulleted lists keep their columns."""
    return f"(\n{text}\n)"


def attempts_at(trace: str, presenter: Presenter, action: str) -> str:
    """Return a true formula that prints the current state, and every attempt to take an instrumented action.

    `trace` is a TLA+ expression for the number under which `dead_ends` returns the state.
    """
    state = _print("state", trace, list(presenter.state_probes.values()))
    return f"({state} /\\ ((ENABLED {action}) => {_print('enabled', 0)}))"


def _print(tag: str, number: int | str, values: Sequence[str] = ()) -> str:
    return f'PrintT(<<"{tag}", {number}, <<{", ".join(values)}>> >>)'


def _definitions(copy: InstrumentedCopy, explanations: Sequence[Explanation], replay: Replay) -> str:
    event = f"TraceFields({EVENT})" if replay.manifest.spec else EVENT
    cases = [
        f"Kind({EVENT}) = K_{kind} -> {attempts_at('trace', each, copy.step(each.operator))}"
        for kind, each in {each.kind: each for each in explanations}.items()
    ]
    at = search.AT_FURTHEST if replay.driver.is_search else "cursor = Len(Traces[trace])"
    probed = f"TraceProbed == ({at}) => \\A e \\in {{{event}}} : CASE " + "\n[] ".join(cases)
    return "\n".join([explanations[0].preamble, *copy.definitions, probed])


def dead_ends(printed: Sequence[str]) -> dict[int, list[_State]]:
    """Parse TLC's prints, and return by trace number the states in which no step of the refused event was enabled."""
    states: dict[int, list[_State]] = {}
    own: list[_State] = []
    passed: dict[int, str] = {}
    for match in filter(None, map(_PRINTED.match, printed)):
        tag, number, values = match[1], int(match[2]), match[3]
        if tag == "state":
            own, passed = states.setdefault(number, []), {}
            own.append(_State(values))
        elif tag == "enabled":
            own.pop()
        else:
            passed = {point: known for point, known in passed.items() if point < number}  # TLC may have backtracked
            if tag == "passed":
                passed[number] = values
            else:
                score, *sides = _items(values) or [0]
                own[-1].attempts.append(_Attempt(passed, number, sides, cast(int, score)))
    return states


def nearest_attempt(explanation: Presenter, copy: InstrumentedCopy, states: Sequence[_State]) -> Evaluated:
    """Return the explanation of the attempt that came closest to a step, among all attempts from these states."""
    points = copy.points

    def nearness(attempt: _Attempt) -> tuple[bool, int, int]:
        held = sum(points[number].role == "formula" for number in attempt.passed) + attempt.held_later
        is_in_next = any(points[number].text == IN_NEXT for number in (*attempt.passed, attempt.failed))
        return is_in_next, held, -max(1, len(_failed(explanation, points, attempt).differences))

    ranked = [(nearness(attempt), attempt, state) for state in states for attempt in state.attempts]
    if not ranked:
        return Evaluated(
            note="no conjunct of its action fails: see the initial state, and the rest of the trace module"
        )
    rank, best, state = max(reversed(ranked), key=lambda each: each[0])
    equals = {points[each.failed].text: each for near, each, own in reversed(ranked) if near == rank and own is state}
    equals.pop(points[best.failed].text)
    failures = [best, *equals.values()][:ALTERNATIVES_MAX]
    conjuncts = [
        *_passed(explanation, points, best),
        *(_failed(explanation, points, each, copy.reasons) for each in failures),
    ]
    words = copy.source.variables_behind(*(points[each.failed].formula for each in failures))
    variables, enabled = explanation.state(dict(zip(explanation.state_probes, _items(state.values), strict=False)))
    note = f"this is the nearest of {len(ranked):,} ways to take the step" if len(ranked) > 1 else ""
    found = Evaluated(conjuncts, {name: text for name, text in variables.items() if name in words}, enabled, note)
    return replace(found, reason=_OUTSIDE_NEXT, note=_NEXT_REMEDY) if rank[0] else found


def _passed(explanation: Presenter, points: Sequence[_Point], attempt: _Attempt) -> Iterator[Conjunct]:
    """Yield the values that an attempt chose, and the formulas that held in the operator in which it failed."""
    for number, values in attempt.passed.items():
        point = points[number]
        of = _applied(explanation, points, attempt, point.scope)
        if point.role == "choice":
            place = _place(explanation, point)
            yield Conjunct(f"{point.text}, nearest: {_named(explanation, point, values)}", True, of=of, place=place)
        elif point.role == "formula" and point.scope == points[attempt.failed].scope:
            shown = explanation.false_conjunct(point.formula, _items(values), of)
            yield msgspec.structs.replace(shown, holds=True, differences=[])


def _place(explanation: Presenter, choice: _Point) -> str:
    return explanation.false_conjunct(choice.formula.operands[0], (), "").place


def _failed(
    explanation: Presenter, points: Sequence[_Point], attempt: _Attempt, reasons: Reasons | None = None
) -> Conjunct:
    point = points[attempt.failed]
    calls = points[point.scope].calls
    of = _applied(explanation, points, attempt, point.scope)
    if point.role == "choice":
        return Conjunct(f"{point.text}, which is empty", False, of=of, calls=calls, place=_place(explanation, point))
    found = msgspec.structs.replace(explanation.false_conjunct(point.formula, attempt.sides, of), calls=calls)
    if reasons and len(attempt.sides) == 1:
        lines = list(reasons.lines(attempt.sides[0], explanation.show, explanation.false_conjunct))
        return msgspec.structs.replace(found, differences=lines)
    return found


def _applied(explanation: Presenter, points: Sequence[_Point], attempt: _Attempt, call: int) -> str:
    arguments = _named(explanation, points[call], attempt.passed.get(call, ""))
    return f"{points[call].text}({arguments})" if arguments else points[call].text


def _named(explanation: Presenter, point: _Point, values: str) -> str:
    pairs = zip(point.names, _items(values), strict=False)
    return ", ".join(f"{name} = {explanation.show(name, value)}" for name, value in pairs)


def _items(printed: str) -> list[Value]:
    return items_of(parse(printed))
