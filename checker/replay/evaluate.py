"""Evaluates the conditions of the action that should have allowed a refused event, in the state before that event.

The trace is replayed again up to that state. There TLC evaluates each conjunct, both sides of each comparison,
the variables, and what else the node could have done according to the manifest. The text of the conjuncts is read from
the modules (checker/tla/tla_source.py). Numbers are shown as the trace values that they stand for.

That takes one TLC for each event. If many events were refused, a single TLC finds the first false conjunct of each,
with both sides (`first_false`). Like TLC itself, it evaluates nothing after that conjunct, so every expression has a
value.

This covers flat lists of guards, and shows all that are false. For any other action, see checker/replay/probe.py.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from checker.replay import path
from checker.replay.driver import CURSOR_VARIABLES
from checker.replay.replay import Replay
from checker.tla import expression as ex
from checker.tla import tla_source as source
from checker.tla.expression import Bound, Definition, Expression, Kind
from checker.tla.printer import call_text
from checker.tla.tla_value import Function, Set, Shape, Value, changes, differences, parse, parse_shape, show
from checker.tla.tlc import TlcResult
from checker.trace.load import Event, spelled
from checker.trace.pack import PackedTrace, Packer
from checker.verdict import Conjunct

RUNS_MAX: Final = 4
"""The maximum number of TLC runs to explain one refused event.

TLC stops at an expression that it cannot evaluate, and is then run again without that expression.
"""

CONTEXTS_MAX: Final = 8
"""The maximum number of refused events that the report shows with their surrounding events."""
EVENTS_BEFORE: Final = 200
"""The number of events that the report shows before a refused event."""
VISITED_MAX: Final = 20_000
"""The number of states after which TLC stops printing those on the way to refused events."""

MODULE: Final = "Explain"
EVENT: Final = "RefusedEvent"
AND: Final = " /\\ "
FIRST_FALSE: Final = "FirstFalse"
_PRINTED = re.compile(r'^<<\s*"([^"]+)"\s*,\s*(.*?)\s*>>$', re.DOTALL)
_PRINTED_OF = re.compile(r'^<<\s*(\d+)\s*,\s*"([^"]+)"\s*,\s*(.*?)\s*>>$', re.DOTALL)
_REFUSED: Final = "e#refused"

Shapes = Mapping[str, Shape | None]


@dataclass(frozen=True, slots=True)
class Evaluated:
    """TLC's findings on why the spec refused an event.

    Attributes:
        conjuncts: The conditions of the event's action, each with whether it holds.
        state: The formatted value of each variable before the event.
        enabled: Lines that describe what the event's node could have done instead.
        note: A remark for the user, such as why there are no findings.
        reason: The reason for the refusal, in a few words.
        printed: TLC's output, in which `path.paths` finds the states before the event under the number `trace`.
    """

    conjuncts: list[Conjunct] = field(default_factory=list)
    state: dict[str, str] = field(default_factory=dict)
    enabled: list[str] = field(default_factory=list)
    note: str = ""
    reason: str = "no action of the spec allows it"
    printed: Sequence[str] = ()
    trace: int = 1


@dataclass(frozen=True, slots=True)
class _Condition:
    """A conjunct of an operator for TLC to evaluate. `name` is its TLA+ with the arguments substituted.

    For a comparison, `left` and `right` are the expressions for its sides, and the shapes say how to show their values.
    """

    of: str
    formula: Expression
    name: str
    left: str = ""
    right: str = ""
    left_shape: Shape | None = None
    right_shape: Shape | None = None
    calls: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class _Call:
    """An application of an operator of the spec, to be shown with the values of its arguments."""

    tag: str
    operator: Definition
    arguments: Sequence[str]
    shapes: Shapes

    @property
    def probes(self) -> dict[str, str]:
        """The TLA+ of each argument, by the tag to print with its value."""
        return {f"{self.tag} {number}": argument for number, argument in enumerate(self.arguments)}


class Words:
    """A decoder from the numbers that TLC sees back to the values that a trace has logged.

    Each trace has its own numbering. The decoder uses that of the trace which the packer had packed last when the
    decoder was created.
    """

    def __init__(self, packer: Packer) -> None:
        ordinals = packer.ordinals
        self._types = {name: domain.type for name, domain in packer.manifest.domains.items()}
        self._texts: dict[str, dict[int, str]] = {}
        numbered = ("symbol", "rank", "pair", *(() if packer.manifest.named_nodes else ("node",)))
        for name, table in ordinals.tables.items():
            if self._types[name] in numbered:
                self._texts[name] = {ordinal: spelled(value) for value, ordinal in table.items()}

    def decode(self, domain: str, ordinal: int) -> str:
        texts = self._texts.get(domain)
        if texts is None:
            return str(ordinal)
        if ordinal in texts or ordinal == 0:
            return texts.get(ordinal, "none")
        return f"{domain} {ordinal}, which no event of the trace has"

    def show(self, text: str, shape: Shape | None) -> str:
        """Return a value that TLC printed, with its numbers decoded to logged values according to `shape`."""
        return show(parse(text), shape, self.decode)


class Explanation:
    """An analysis of one refused event, in which TLC evaluates the guards of its action in the state before it.

    The event is at position `place`, counted from 0, in the behaviour of the key with the number `key`.
    """

    def __init__(self, replay: Replay, modules: source.Source, key: int, place: int, event: Event) -> None:
        self._replay = replay
        self._manifest = replay.manifest
        # up to the refused event: TLC does not need what follows
        self._packed = replay.packed(key, place)
        self._words = Words(replay.packer)
        self.event = event
        self._kind = self._manifest.kinds[event.kind]
        self._source = modules
        named = self._manifest.shapes
        self._state = {name: parse_shape(text, named) for name, text in self._manifest.state.items()}
        self._enabled_shapes = {
            name: parse_shape(enabled.shape, named) for name, enabled in self._manifest.enabled.items()
        }
        # a parameter with the name of a shape has that shape
        self._named = {name: parse_shape(name, named) for name in named}
        self._calls: list[_Call] = []
        self._printer = replace(modules.printer, scope={_REFUSED: EVENT})
        replays = None if self._manifest.spec else modules.copyable(modules.named(self._kind.replay))
        self.conditions = list(self._conditions(replays, [ex.bound_name(_REFUSED)], {})) if replays else []

    @property
    def packed(self) -> PackedTrace:
        return self._packed

    @property
    def kind(self) -> str:
        return self._kind.name

    @property
    def operator(self) -> str:
        return self._kind.replay

    @property
    def preamble(self) -> str:
        """The TLA+ definitions to put before the diagnostic expressions: the refused event, and the enabled actions."""
        enabled = (f"Enabled_{number}(n) == {each.of}" for number, each in enumerate(self._manifest.enabled.values()))
        return "\n".join([f"{EVENT} == Traces[trace][cursor]", *enabled])

    @property
    def visiting(self) -> str:
        """The TLA+ definition of `Visit__`, which prints the states before the last events of the first few traces."""
        driver = self._replay.driver
        if self._manifest.branching and not driver.is_search:  # the search is breadth first
            return "Visit__ == TRUE"
        last = "TraceRequired[trace]" if driver.is_search else "Len(Traces[trace])"
        first = f"IF trace > {CONTEXTS_MAX} THEN {last} + 2 ELSE {last} - {EVENTS_BEFORE}"
        progress = path.SEARCHING if driver.is_search else path.Progress()
        return path.visiting(progress, first, "Len(Traces[trace]) + 1", driver.variables, VISITED_MAX)

    def compare(self, name: str, old: Value, new: Value) -> list[str]:
        """Return lines that say how a variable has changed."""
        return changes(name, old, new, self._state.get(name), self._words.decode)

    @property
    def state_probes(self) -> dict[str, str]:
        """The TLA+ expressions that describe the state before the refused event, by the tag to print with each.

        There is one expression for each variable, and one for each other action that the node might have taken.
        """
        node = f"{self._kind.name}_node({EVENT})"
        variables = {f"variable {name}": name for name in self._source.variables if name not in CURSOR_VARIABLES}
        return variables | {f"enabled {name}": f"Enabled_{n}({node})" for n, name in enumerate(self._manifest.enabled)}

    def state(self, values: Mapping[str, Value]) -> tuple[dict[str, str], list[str]]:
        """Format the state before the refused event, given TLC's value for each tag of `state_probes`.

        Returns the text of each variable by name, and lines that describe what the event's node could have done
        instead.
        """
        names = [name for name in self._source.variables if f"variable {name}" in values]
        return {name: self.show(name, values[f"variable {name}"]) for name in names}, list(self._enabled(values))

    def show(self, name: str, value: Value) -> str:
        """Return the value of the named TLA+ variable or parameter as text, with numbers decoded to logged values."""
        return show(value, self._state.get(name) or self._named.get(name), self._words.decode)

    def false_conjunct(self, formula: Expression, sides: Sequence[Value], of: str) -> Conjunct:
        """Return the report entry for a false formula, which belongs to the operator described by `of`.

        If the formula is a comparison and `sides` has its two values, the entry shows them and where they differ.
        """
        text, decode = self._source.text(formula), self._words.decode
        place = self._replay.driver.place(formula)
        if len(sides) != 2:
            return Conjunct(text, False, of=of, place=place)
        left, right = self._side_shapes(formula, self._named)
        found = differences(sides[0], formula.name, sides[1], left, decode)
        return Conjunct(
            text, False, show(sides[0], left, decode), show(sides[1], right, decode), of, found, place=place
        )

    def evaluate(self) -> Evaluated:
        """Run TLC to evaluate every guard of the refused event's action, and the state before the event.

        The result is empty if the action is not a flat list of guards in a hand-written trace module.
        """
        if not self.conditions:
            return Evaluated()
        conditions = self.conditions
        probes: dict[str, str] = {}
        for number, condition in enumerate(conditions):
            probes[f"holds {number}"] = condition.name
            if condition.left:
                probes[f"left {number}"], probes[f"right {number}"] = condition.left, condition.right
        for call in self._calls:
            probes.update(call.probes)
        values, printed = self._run(probes | self.state_probes)
        state, enabled = self.state({tag: parse(values[tag]) for tag in self.state_probes if tag in values})
        return Evaluated(
            conjuncts=[self._conjunct(condition, number, values) for number, condition in enumerate(conditions)],
            state=state,
            enabled=enabled,
            note="" if values else "TLC could evaluate nothing in that state",
            printed=printed,
        )

    def until_false(self) -> str:
        """Return a TLA+ expression that prints the first false guard for this kind of event, with both sides."""
        text = "TRUE"
        for number, condition in reversed(list(enumerate(self.conditions))):
            prints = [_printed(f"holds {number}", "FALSE")]
            if condition.left:
                prints += [_printed(f"left {number}", condition.left), _printed(f"right {number}", condition.right)]
            text = f"IF ~({condition.name}) THEN {AND.join(prints)}\n      ELSE {text}"
        arguments = {tag: argument for call in self._calls for tag, argument in call.probes.items()}
        return AND.join([*(_printed(tag, argument) for tag, argument in arguments.items()), f"({text})"])

    def from_printed(self, values: Mapping[str, str]) -> Evaluated:
        """Return the guards of the refused event up to the first false one, or an empty result if none was false.

        `values` has the values that TLC printed for the expression from `until_false`, by tag.
        """
        end = next((number for number in range(len(self.conditions)) if f"holds {number}" in values), None)
        if end is None:
            return Evaluated()
        known = {**values, **{f"holds {number}": "TRUE" for number in range(end)}}
        return Evaluated(
            [self._conjunct(condition, number, known) for number, condition in enumerate(self.conditions[: end + 1])]
        )

    # -- what to evaluate ----------------------------------------------------------------------------------------------

    def _conditions(
        self, operator: Definition, arguments: Sequence[Expression], shapes: Shapes
    ) -> Iterator[_Condition]:
        """Yield the unprimed conjuncts of an operator call, and those of the actions that it calls in turn."""
        values = dict(zip(operator.parameters, arguments, strict=True))
        for conjunct in operator.conjuncts:
            if not conjunct.is_action:
                yield self._condition(_signature(operator), conjunct, ex.substituted(conjunct, values), shapes)
                continue
            called = self._source.copyable(conjunct)
            if called is None or called.is_recursive or any(called.arities) or not called.body.has_prime:
                continue
            if called.conjuncts and not any(each.is_action for each in conjunct.operands):
                given = [ex.substituted(argument, values) for argument in conjunct.operands]
                inner_shapes = {
                    parameter: self._shape(argument, shapes) or self._named.get(parameter)
                    for parameter, argument in zip(map(ex.spelling, called.parameters), given, strict=True)
                }
                texts = list(map(self._printer.text, given))
                self._calls.append(_Call(f"argument {len(self._calls)}", called, texts, inner_shapes))
                for inner in self._conditions(called, given, inner_shapes):
                    yield replace(inner, calls=(self._source.text(conjunct), *inner.calls))

    def _condition(self, of: str, formula: Expression, closed: Expression, shapes: Shapes) -> _Condition:
        """Return the condition for a conjunct. `closed` is the conjunct with the operator's arguments substituted."""
        name = self._printer.operand(closed)
        if formula.operator in ex.COMPARISONS:
            left, right = map(self._printer.operand, closed.operands)
            return _Condition(of, formula, name, left, right, *self._side_shapes(formula, shapes))
        domain = formula.bounds[0].members if formula.operator == ex.FOR_ALL and len(formula.binds) == 1 else None
        if domain is None or formula.operands[0].operator not in ex.COMPARISONS:
            return _Condition(of, formula, name)
        # both sides, for each member that fails
        members = self._shape(domain, shapes)
        index = members.member if members is not None else None
        side_shapes = self._side_shapes(formula.operands[0], {**shapes, ex.spelling(formula.binds[0]): index})
        [body], [bound] = closed.operands, closed.bounds
        failing = Bound(
            bound.names, ex.built_in("$SubsetOf", ex.built_in(ex.NOT, body), bounds=[bound]), bound.is_tuple
        )
        left, right = (self._printer.text(ex.built_in("$FcnConstructor", s, bounds=[failing])) for s in body.operands)
        left_shape, right_shape = (Shape(index=index or Shape(), member=shape) for shape in side_shapes)
        return _Condition(of, formula, name, left, right, left_shape, right_shape)

    def _side_shapes(self, comparison: Expression, shapes: Shapes) -> tuple[Shape | None, Shape | None]:
        operator, (left, right) = comparison.name, comparison.operands
        left_shape, right_shape = self._shape(left, shapes), self._shape(right, shapes)
        if operator in ("\\in", "\\notin"):
            if right_shape is None and left_shape is not None:
                right_shape = Shape(member=left_shape)
            elif left_shape is None and right_shape is not None:
                left_shape = right_shape.member
        else:
            left_shape, right_shape = left_shape or right_shape, right_shape or left_shape
        return left_shape, right_shape

    def _shape(self, value: Expression, shapes: Shapes) -> Shape | None:
        """Infer from an expression's form which domains the numbers in its value belong to. Returns None if unknown."""
        if not value.operands:
            name = "" if value.kind == Kind.STRING else ex.spelling(value.name)
            return shapes[name] if name in shapes else self._state.get(name)
        if value.kind == Kind.DEFINITION:
            kind, _, name = value.name.partition("_")
            return self._field_shape(kind, name)
        if value.operator == ex.SELECT and self._manifest.spec is not None and is_event(value.operands[0]):
            return self._field_shape(self._kind.name, value.operands[1].name)
        first = value.operands[0]
        inner = (self._state.get(first.name) if first.kind == Kind.VARIABLE else None) or self._shape(first, shapes)
        if inner is None:
            return None
        return {
            ex.PRIME: inner,
            ex.APPLY: inner.member,
            ex.SELECT: (inner.fields or {}).get(value.operands[-1].name),
            "DOMAIN": Shape(member=inner.index) if inner.index is not None else None,
        }.get(value.operator)

    def _field_shape(self, kind: str, name: str) -> Shape | None:
        if kind not in self._manifest.kinds:
            return None
        domain = "node" if name == "node" else self._manifest.kinds[kind].fields.get(name)
        if domain is None:
            return None
        is_set = self._manifest.domains[domain].type == "set"
        return Shape(member=Shape(domain="node")) if is_set else Shape(domain=domain)

    # -- evaluating ----------------------------------------------------------------------------------------------------

    def _run(self, probes: Mapping[str, str]) -> tuple[dict[str, str], Sequence[str]]:
        """Evaluate expressions with TLC, and return the printed value of each that has one by tag, and all output."""
        values: dict[str, str] = {}
        failed: set[str] = set()
        for _ in range(RUNS_MAX):
            waiting = {tag: probe for tag, probe in probes.items() if tag not in failed}
            outcome = run_visiting(self._replay, [self], MODULE, self._definitions(waiting), "CONSTRAINT Probed")
            for line in outcome.printed:
                if match := _PRINTED.match(line):
                    values[match[1]] = match[2]
            missing = next((tag for tag in waiting if tag not in values), None)
            if missing is None:
                break
            failed.add(missing)
        return values, outcome.printed

    def _definitions(self, probes: Mapping[str, str]) -> str:
        printed = "\n".join(f'    /\\ PrintT(<<"{tag}", {probe}>>)' for tag, probe in probes.items())
        return f"{self.preamble}\nProbes ==\n{printed}\nProbed == cursor = {len(self._packed.rows)} => Probes"

    # -- what it means -------------------------------------------------------------------------------------------------

    def _conjunct(self, condition: _Condition, number: int, values: Mapping[str, str]) -> Conjunct:
        holds = values.get(f"holds {number}")
        left, right = values.get(f"left {number}"), values.get(f"right {number}")
        if left is not None and _is_empty(parse(left)) and condition.formula.operator == ex.FOR_ALL:
            left = right = None
        operator, found = condition.formula.operator, []
        if holds == "FALSE" and operator in ex.COMPARISONS and left and right:
            found = differences(parse(left), operator, parse(right), condition.left_shape, self._words.decode)
        return Conjunct(
            text=self._source.text(condition.formula),
            holds=None if holds is None else holds == "TRUE",
            left="" if left is None else self._words.show(left, condition.left_shape),
            right="" if right is None else self._words.show(right, condition.right_shape),
            of=self._applied(condition.of, values),
            differences=found,
            calls=condition.calls,
            place=self._replay.driver.place(condition.formula),
        )

    def _applied(self, of: str, values: Mapping[str, str]) -> str:
        """Return the operator signature `of` with the values of its arguments, such as `Vote(n = n1)`, if known."""
        for call in self._calls:
            operator = call.operator
            if of != _signature(operator):
                continue
            shown = []
            for parameter, tag in zip(map(ex.spelling, operator.parameters), call.probes, strict=True):
                value = values.get(tag)
                text = "?" if value is None else self._words.show(value, call.shapes.get(parameter))
                shown.append(f"{parameter} = {text}")
            return call_text(operator.name, shown)
        return of

    def _enabled(self, values: Mapping[str, Value]) -> Iterator[str]:
        for name, shape in self._enabled_shapes.items():
            value = values.get(f"enabled {name}", False)
            if value is True:
                yield name
            elif value is not False and not _is_empty(value):
                yield f"{name}: {show(value, shape, self._words.decode)}"


def run_visiting(
    replay: Replay, explanations: Sequence[Explanation], name: str, definitions: str, config: str
) -> TlcResult:
    """Replay the traces of refused events with further definitions, and have TLC print the states on the way."""
    driver, packed = replay.driver, [each.packed for each in explanations]
    if (own := driver.behaviour) is None:
        return replay.run_beside(packed, name, definitions, config)[0]
    definitions += f"\n{explanations[0].visiting}\nInit__ == {own.init}\nNext__ == Visit__ /\\ {own.step}"
    config = f"{driver.pruning}INIT Init__ NEXT Next__\n{config}"
    return replay.run_beside(packed, name, definitions, config, extends_config=False)[0]


def first_false(replay: Replay, explanations: Sequence[Explanation]) -> list[Evaluated]:
    """Find the first false guard of each refused event in a single run of TLC, and return the findings in order."""
    texts = {each.kind: each.until_false() for each in explanations if each.conditions}
    if not texts:
        return [Evaluated()] * len(explanations)
    # names that no spec uses
    kinds = "\n".join(f"Explained__{kind} ==\n      {text}" for kind, text in texts.items())
    cases = "\n      [] ".join(f"Kind({EVENT}) = K_{kind} -> Explained__{kind}" for kind in texts)
    definitions = (
        f"{EVENT} == Traces[trace][cursor]\n{kinds}\n"
        f"Explained__ == CASE {cases}\n      [] OTHER -> TRUE\n"
        "ExplainedOnce__ == cursor = Len(Traces[trace]) => Explained__"
    )
    outcome, _ = replay.run_beside(
        [each.packed for each in explanations], FIRST_FALSE, definitions, "CONSTRAINT ExplainedOnce__"
    )
    values: dict[int, dict[str, str]] = {}
    for line in outcome.printed:
        if match := _PRINTED_OF.match(line):
            values.setdefault(int(match[1]), {})[match[2]] = match[3]
    return [each.from_printed(values.get(number, {})) for number, each in enumerate(explanations, start=1)]


def is_event(value: Expression) -> bool:
    """Return whether an expression is the parameter `e`, which by convention is the event that is being replayed."""
    return value.kind == Kind.BOUND and ex.spelling(value.name) == "e"


def _printed(tag: str, expression: str) -> str:
    return f'PrintT(<<trace, "{tag}", {expression}>>)'


def _is_empty(value: Value) -> bool:
    return value == Set(()) or value == Function(())


def _signature(operator: Definition) -> str:
    return call_text(operator.name, map(ex.spelling, operator.parameters))
