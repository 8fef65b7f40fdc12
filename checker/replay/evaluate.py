"""Evaluates the conditions of the action that should have allowed a refused event, in the state before that event.

The trace is replayed again up to that state. There TLC evaluates each conjunct by name, both sides of each comparison,
the variables, and what else the node could have done according to the manifest. The text of the conjuncts is read from
the modules (checker/tla/tla_source.py). Numbers are shown as the trace values that they stand for.

That takes one TLC for each event. If many events were refused, a single TLC finds the first false conjunct of each,
with both sides (`first_false`). Like TLC itself, it evaluates nothing after that conjunct, so every expression has a
value.

This covers flat lists of guards, and shows all that are false. For any other action, see checker/replay/probe.py.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from checker.replay.driver import CURSOR_VARIABLES
from checker.replay.replay import Replay
from checker.tla import tla_source as source
from checker.tla.tla_value import Function, Set, Shape, Value, differences, parse, parse_shape, show
from checker.trace.load import Event, spelled
from checker.trace.pack import PackedTrace, Packer
from checker.verdict import Conjunct

RUNS_MAX: Final = 4
"""The maximum number of TLC runs to explain one refused event.

TLC stops at an expression that it cannot evaluate, and is then run again without that expression.
"""

MODULE: Final = "Explain"
EVENT: Final = "RefusedEvent"
AND: Final = " /\\ "
FIRST_FALSE: Final = "FirstFalse"
_PRINTED = re.compile(r'^<<\s*"([^"]+)"\s*,\s*(.*?)\s*>>$', re.DOTALL)
_PRINTED_OF = re.compile(r'^<<\s*(\d+)\s*,\s*"([^"]+)"\s*,\s*(.*?)\s*>>$', re.DOTALL)
_PATH = re.compile(r"^(\w+)((?:\[.*\]|\.\w+)*)$", re.DOTALL)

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
    """

    conjuncts: list[Conjunct] = field(default_factory=list)
    state: dict[str, str] = field(default_factory=dict)
    enabled: list[str] = field(default_factory=list)
    note: str = ""
    reason: str = "no action of the spec allows it"


@dataclass(frozen=True, slots=True)
class _Condition:
    """A conjunct of an operator for TLC to evaluate. `name` is the expression that selects it, such as `Op(x)!2`.

    For a comparison, `left` and `right` are the expressions for its sides, and the shapes say how to show their values.
    """

    of: str
    text: str
    name: str
    left: str = ""
    right: str = ""
    left_shape: Shape | None = None
    right_shape: Shape | None = None


@dataclass(frozen=True, slots=True)
class _Call:
    """An application of an operator of the spec, to be shown with the values of its arguments."""

    tag: str
    operator: source.Definition
    arguments: Sequence[str]
    shapes: Shapes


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
        self._event = event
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
        replays = self._source.definitions.get(self._kind.replay)
        self.conditions = list(self._conditions(replays, [EVENT], {})) if replays and not self._manifest.spec else []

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

    def false_conjunct(self, text: str, sides: Sequence[Value], of: str) -> Conjunct:
        """Return the report entry for the false formula `text`, which belongs to the operator described by `of`.

        If the formula is a comparison and `sides` has its two values, the entry shows them and where they differ.
        """
        compared, decode = source.comparison(text), self._words.decode
        if compared is None or len(sides) != 2:
            return Conjunct(text, False, of=of)
        left, right = self._side_shapes(compared, self._named)
        found = differences(sides[0], compared[1], sides[1], left, decode)
        return Conjunct(text, False, show(sides[0], left, decode), show(sides[1], right, decode), of, found)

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
            probes.update((f"{call.tag} {argument}", argument) for argument in call.arguments)
        values = self._run(probes | self.state_probes)
        state, enabled = self.state({tag: parse(values[tag]) for tag in self.state_probes if tag in values})
        return Evaluated(
            conjuncts=[self._conjunct(condition, number, values) for number, condition in enumerate(conditions)],
            state=state,
            enabled=enabled,
            note="" if values else "TLC could evaluate nothing in that state",
        )

    def until_false(self) -> str:
        """Return a TLA+ expression that prints the first false guard for this kind of event, with both sides."""
        text = "TRUE"
        for number, condition in reversed(list(enumerate(self.conditions))):
            prints = [_printed(f"holds {number}", "FALSE")]
            if condition.left:
                prints += [_printed(f"left {number}", condition.left), _printed(f"right {number}", condition.right)]
            text = f"IF ~({condition.name}) THEN {AND.join(prints)}\n      ELSE {text}"
        arguments = {f"{call.tag} {argument}": argument for call in self._calls for argument in call.arguments}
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
        self, operator: source.Definition, arguments: Sequence[str], shapes: Shapes
    ) -> Iterator[_Condition]:
        """Yield the unprimed conjuncts of an operator call, and those of the actions that it calls in turn."""
        applied = f"{operator.name}({', '.join(arguments)})" if arguments else operator.name
        of = f"{operator.name}({', '.join(operator.parameters)})" if arguments else operator.name
        for number, text in enumerate(operator.conjuncts, start=1):
            if source.has_prime(text):
                continue
            inner = source.call(text)
            called = self._source.definitions.get(inner[0]) if inner else None
            if inner is not None and called is not None and called.is_action and called.conjuncts:
                given = [_substituted(argument, operator.parameters, arguments) for argument in inner[1]]
                inner_shapes = {
                    parameter: self._shape(argument, shapes) or self._named.get(parameter)
                    for parameter, argument in zip(called.parameters, given, strict=False)
                }
                self._calls.append(_Call(f"argument {len(self._calls)}", called, given, inner_shapes))
                yield from self._conditions(called, given, inner_shapes)
            elif not self._source.is_action(text):
                yield self._condition(of, text, f"{applied}!{number}", shapes)

    def _condition(self, of: str, text: str, name: str, shapes: Shapes) -> _Condition:
        compared = source.comparison(text)
        if compared is not None:
            left, right = self._side_shapes(compared, shapes)
            return _Condition(of, text, name, f"{name}!1", f"{name}!2", left, right)
        quantified = source.for_all(text)
        if quantified is None:
            return _Condition(of, text, name)
        variable, domain, body = quantified
        body_compared = source.comparison(body)
        if body_compared is None:
            return _Condition(of, text, name)
        # both sides, for each member that fails
        members = self._shape(domain, shapes)
        index = members.member if members is not None else None
        left, right = self._side_shapes(body_compared, {**shapes, variable: index})
        failing = f"{{x_ \\in {name}!1 : ~({name}!(x_))}}"
        return _Condition(
            of,
            text,
            name,
            f"[x_ \\in {failing} |-> {name}!(x_)!1]",
            f"[x_ \\in {failing} |-> {name}!(x_)!2]",
            Shape(index=index or Shape(), member=left),
            Shape(index=index or Shape(), member=right),
        )

    def _side_shapes(self, compared: tuple[str, str, str], shapes: Shapes) -> tuple[Shape | None, Shape | None]:
        left, operator, right = compared
        left_shape, right_shape = self._shape(left, shapes), self._shape(right, shapes)
        if operator in ("\\in", "\\notin"):
            if right_shape is None and left_shape is not None:
                right_shape = Shape(member=left_shape)
            elif left_shape is None and right_shape is not None:
                left_shape = right_shape.member
        else:
            left_shape, right_shape = left_shape or right_shape, right_shape or left_shape
        return left_shape, right_shape

    def _shape(self, text: str, shapes: Shapes) -> Shape | None:
        """Infer from an expression's text which domains the numbers in its value belong to. Returns None if unknown."""
        text = text.strip().replace("'", "")
        if self._manifest.spec is not None and re.fullmatch(r"e\.\w+", text):
            text = f"{self._kind.name}_{text.removeprefix('e.')}(e)"
        if text in shapes:
            return shapes[text]
        if text.startswith("DOMAIN "):
            inner = self._shape(text.removeprefix("DOMAIN "), shapes)
            return Shape(member=inner.index) if inner is not None and inner.index is not None else None
        applied = source.call(text)
        if applied is not None:
            prefix, _, name = applied[0].partition("_")
            kind = self._manifest.kinds.get(prefix)
            domain = "node" if name == "node" else kind.fields.get(name) if kind else None
            if kind is None or domain is None:
                return None
            is_set = self._manifest.domains[domain].type == "set"
            return Shape(member=Shape(domain="node")) if is_set else Shape(domain=domain)
        path = _PATH.match(text)
        shape = self._state.get(path[1]) if path else None
        if path is None or shape is None:
            return None
        for step in _steps(path[2]):
            shape = shape.member if step == "[]" else (shape.fields or {}).get(step)
            if shape is None:
                return None
        return shape

    # -- evaluating ----------------------------------------------------------------------------------------------------

    def _run(self, probes: Mapping[str, str]) -> dict[str, str]:
        """Evaluate expressions with TLC, and return their printed values by tag, omitting any that have no value."""
        values: dict[str, str] = {}
        failed: set[str] = set()
        for _ in range(RUNS_MAX):
            waiting = {tag: probe for tag, probe in probes.items() if tag not in failed}
            outcome, _ = self._replay.run_beside(
                [self._packed], MODULE, self._definitions(waiting), "CONSTRAINT Probed"
            )
            for line in outcome.printed:
                if match := _PRINTED.match(line):
                    values[match[1]] = match[2]
            missing = next((tag for tag in waiting if tag not in values), None)
            if missing is None:
                break
            failed.add(missing)
        return values

    def _definitions(self, probes: Mapping[str, str]) -> str:
        printed = "\n".join(f'    /\\ PrintT(<<"{tag}", {probe}>>)' for tag, probe in probes.items())
        return f"{self.preamble}\nProbes ==\n{printed}\nProbed == cursor = {len(self._packed.rows)} => Probes"

    # -- what it means -------------------------------------------------------------------------------------------------

    def _conjunct(self, condition: _Condition, number: int, values: Mapping[str, str]) -> Conjunct:
        holds = values.get(f"holds {number}")
        left, right = values.get(f"left {number}"), values.get(f"right {number}")
        if left is not None and _is_empty(parse(left)) and condition.left.startswith("[x_"):
            left = right = None
        compared, found = source.comparison(condition.text), []
        if holds == "FALSE" and compared and left and right:
            found = differences(parse(left), compared[1], parse(right), condition.left_shape, self._words.decode)
        return Conjunct(
            text=condition.text,
            holds=None if holds is None else holds == "TRUE",
            left="" if left is None else self._words.show(left, condition.left_shape),
            right="" if right is None else self._words.show(right, condition.right_shape),
            of=self._applied(condition.of, values),
            differences=found,
        )

    def _applied(self, of: str, values: Mapping[str, str]) -> str:
        """Return the operator signature `of` with the values of its arguments, such as `Vote(n = n1)`, if known."""
        for call in self._calls:
            operator = call.operator
            if of != f"{operator.name}({', '.join(operator.parameters)})":
                continue
            shown = []
            for parameter, argument in zip(operator.parameters, call.arguments, strict=True):
                value = values.get(f"{call.tag} {argument}")
                text = "?" if value is None else self._words.show(value, call.shapes.get(parameter))
                shown.append(f"{parameter} = {text}")
            return f"{operator.name}({', '.join(shown)})"
        return of

    def _enabled(self, values: Mapping[str, Value]) -> Iterator[str]:
        for name, shape in self._enabled_shapes.items():
            value = values.get(f"enabled {name}", False)
            if value is True:
                yield name
            elif value is not False and not _is_empty(value):
                yield f"{name}: {show(value, shape, self._words.decode)}"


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


def _printed(tag: str, expression: str) -> str:
    return f'PrintT(<<trace, "{tag}", {expression}>>)'


def _is_empty(value: Value) -> bool:
    return value == Set(()) or value == Function(())


def _substituted(text: str, parameters: Sequence[str], arguments: Sequence[str]) -> str:
    """Return TLA+ text with each parameter replaced by the corresponding argument."""
    for parameter, argument in zip(parameters, arguments, strict=True):
        # TLA+ text has backslashes, which a replacement would read as escapes
        text = re.sub(rf"\b{re.escape(parameter)}\b", argument.replace("\\", r"\\"), text)
    return text


def _steps(path: str) -> Iterator[str]:
    """Yield the selectors of an access path. For example, `[a][b].c` yields "[]", "[]" and "c"."""
    depth, name = 0, ""
    for character in path + ".":
        if character == "[":
            depth += 1
            if depth == 1 and name:
                yield name
                name = ""
        elif character == "]":
            depth -= 1
            if depth == 0:
                yield "[]"
        elif depth == 0 and character == ".":
            if name:
                yield name
            name = ""
        elif depth == 0:
            name += character
