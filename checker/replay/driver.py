"""Reads or generates the trace module, which is the TLA+ module that steps a spec through the events of a trace.

The module and its configuration are read from the files that a manifest names, or generated from the manifest's [spec].
A generated module follows the same contract as a hand-written one (checker/README.md). Its operators take an event as a
record `e`. If an event stands for several steps, the cursor advances only with the last step, and `traceStep` counts
the steps.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from textwrap import dedent
from typing import Final, NamedTuple

from checker.errors import CannotCheck
from checker.replay import obligations, search
from checker.replay.trace_data import declarations
from checker.tla import expression as ex
from checker.tla import sany, temporal, tla_source, tlc, tlc_config
from checker.tla.expression import Definition, Expression
from checker.tla.libraries import module_texts
from checker.tla.literals import ABSENT, model_constants, with_model_values
from checker.tla.tla_source import Source, one_line
from checker.trace.manifest import GENERATED_MODULE, EventKind, Manifest
from checker.trace.mapping import MappedStep, Spec, listed
from checker.verdict.scope import SpecScope

STEP: Final = "traceStep"
"""The name of the TLA+ variable that tracks progress within an event that stands for several steps.

Its value is <<number of the last step taken, number of times that it was taken>>, or <<0, 0>> between events.
"""
CURSOR_VARIABLES: Final = frozenset(("trace", "cursor", STEP, *search.VARIABLES))
IN_NEXT: Final = "TraceIsStepOfNext"
"""The name of the generated TLA+ operator that checks a step for an event against the spec's `[Next]_vars`.

The operator is evaluated as a Boolean, so TLC stops at the first disjunct that allows the step. If
`spec.check_next` is false, it has only the side conditions under which the events' actions imply Next.
"""
UNLOGGED: Final = "TraceUnlogged"
_FORMULA: Final = "TraceFormula"

_START: Final = r"""
TraceEvent(traceK) == TraceFields(Traces[trace][traceK])
TraceStart == TraceStarts[trace]
"""
_BEHAVIOUR: Final = r"""
TraceFirst == \E e \in {{TraceEvent(IF TraceInitial[trace] = 0 THEN 1 ELSE TraceInitial[trace])}} : TraceFirstState(e)
TraceInit ==
    /\ trace \in 1..Len(Traces)
    /\ cursor = 1
    /\ traceStep = <<0, 0>>{unused}
    /\ TraceFirst

TraceNext ==
    /\ cursor <= Len(Traces[trace])
    /\ IF cursor <= TraceInitial[trace] THEN UNCHANGED <<TraceVariables, traceStep>>
       ELSE \E e \in {{TraceEvent(cursor)}} : TraceReplay(e) /\ TraceIsStepOfNext(e) = TRUE
    /\ cursor' = cursor + 1
    /\ UNCHANGED <<{unchanged}>>
"""


class Behaviour(NamedTuple):
    """TLA+ for a trace module's initial predicate, its next-state relation, and what distinguishes its states."""

    init: str
    step: str
    view: str


@dataclass(frozen=True, slots=True)
class Driver:
    """A trace module, which is the TLA+ module that steps a spec through recorded events, ready for TLC.

    Attributes:
        module: The text of the module.
        config: The text of its TLC configuration.
        source: The parsed definitions that are visible in the module.
        checks: The summary of what a replay with this module does and does not check.
        manifest_name: The name of the file from which the module was generated, if it was.
        promises: The invariants and properties, in the form in which a search evaluates them.
        is_search: Whether the configuration searches for a behaviour, instead of following the only one.
    """

    module: str
    config: str
    source: Source
    checks: SpecScope
    manifest_name: str = ""
    promises: Sequence[obligations.Promise] = ()
    is_search: bool = False

    @property
    def constants(self) -> str:
        """The part of the configuration that gives constants their values."""
        keywords = ("SPECIFICATION", "INIT", "NEXT", "VIEW", "INVARIANT", "PROPERTY")
        return tlc_config.without(self.config, *keywords, *(["CONSTRAINT"] if self.is_search else [])) + "\n"

    @property
    def pruning(self) -> str:
        """The `constants`, and for a search also the part of the configuration that ends branches."""
        return self.constants + (search.PRUNING if self.is_search else "")

    @property
    def specification(self) -> temporal.Specification | None:
        """The initial predicate and the next-state relation of the trace module itself, if they can be told apart."""
        init, step, whole = ("".join(tlc_config.names(self.config, each)) for each in ("INIT", "NEXT", "SPECIFICATION"))
        if whole:
            return temporal.split(self.source, self.source.named(whole))
        return temporal.Specification([self.source.named(init)], self.source.named(step), ())

    @property
    def behaviour(self) -> Behaviour | None:
        """The formulas with which another module can repeat the replay, or None if they cannot be written there."""
        own, operand = self.specification, self.source.printer.operand
        if own is None or own.next is None or not all(map(self.source.can_print, (*own.init, own.next))):
            return None
        view = "".join(tlc_config.names(self.config, "VIEW")) or operand(self.source.all_variables)
        return Behaviour(operand(ex.all_of(own.init)), operand(own.next), view)

    def place(self, formula: Expression) -> str:
        """Return the file and line of a formula, or the name of the manifest if that has it."""
        place = self.source.place(formula)
        return self.manifest_name if place.startswith(f"{GENERATED_MODULE}.tla:") else place

    def searching(self) -> "Driver":
        """Return the driver that searches for a behaviour. The manifest's `may_search` must be true."""
        return self if self.is_search else replace(self, config=self.constants + search.CONFIG, is_search=True)

    @property
    def variables(self) -> list[str]:
        """The names of the spec's variables, without those that only track the position in a trace."""
        return [name for name in self.source.variables if name not in CURSOR_VARIABLES]

    def violated_property(self, violated: str) -> str:
        """Return a readable name for a violated property, to be followed by "does not hold" in a message.

        `violated` is TLC's description, which is either the property's name or the source position of a conjunct.
        """
        properties = tlc_config.names(self.config, "PROPERTY")
        if violated in properties:
            return obligations.title(violated)
        if span := re.fullmatch(rf"line (\d+), col \d+ to line (\d+), col \d+ of module {GENERATED_MODULE}", violated):
            lines, first = self.module.splitlines(), int(span[1]) - 1
            head = next(line for line in lines[first::-1] if line[:1].isalpha()).partition(" ")[0]
            conjunct = one_line(" ".join(lines[first : int(span[2])])).removeprefix("/\\ ")
            return f"`{conjunct}` in {obligations.title(head)}"
        return f"{violated}, a part of {' or '.join(map(obligations.title, properties))},"

    def failed_expression(self, error: str) -> str:
        """Return the innermost expression that TLC was evaluating at an error, or "" if the error cites none."""
        spans = re.findall(r"\. Line (\d+), column (\d+) to line (\d+), column (\d+) in (\w+)", error)
        for *span, module in reversed(spans):
            first, start, last, end = map(int, span)
            if lines := self.source.texts.get(module, "").split("\n")[first - 1 : last]:
                return one_line("\n".join([*lines[:-1], lines[-1][:end]])[start - 1 :])
        return ""

    def undetermined(self, error: str) -> str:
        """Return a sentence on the variable to which an action gives no next value, if that has caused an error."""
        named = re.search(r"identifier (\w+) is either undefined|is not assigned: (\w+)", error)
        if named is None or (name := named[1] or named[2]) not in self.variables:
            return ""
        return f"its action does not determine {name}', or reads it too early; add the conjunct that Next has for it"

    def quote(self, error: str) -> str:
        """Return text to append to an error of TLC, which quotes the line of the generated module that the error cites.

        The user has no file in which to look that line up. If the error is in the spec's Next, the text is advice
        instead. The result is "" if the error cites no generated line.
        """
        return _quote(self.module, error)


def driver_of(manifest: Manifest) -> Driver:
    """Read or generate a manifest's trace module, which steps the spec through recorded events, and parse it.

    Raises CannotCheck if the module is not valid TLA+, or if the manifest's [spec] does not fit the spec.
    """
    spec, texts = manifest.spec, module_texts(manifest.search_path)
    values = model_assignments(manifest.model_values) if manifest.has_values else ""
    if spec is None:
        config = f"{tlc_config.read(manifest.trace_config)}\n{values}"
        source = _parse(manifest, texts)
        checks = obligations.of_trace_module(manifest, source, config)
        return Driver(texts[manifest.trace_module], config, source, checks)
    source, formulas = _spec_source(manifest, spec, texts)
    due = obligations.of_mapping(manifest, spec, source, formulas)
    definitions, assignments = constants(spec.constants, source.levels)
    mapped = [
        dedent(spec.definitions),
        definitions,
        *(f"{kind.replay}(e) ==\n    {hanging(_replay(kind, spec), 4)}" for kind in manifest.kinds.values()),
        _dispatch(manifest.kinds.values()),
        _first_state(manifest.kinds.values(), due.init),
    ]
    if manifest.may_search:
        mapped += _guesses(manifest, due)
    unused = search.VARIABLES if manifest.may_search else ()
    lines = [
        _head(spec, source.variables, unused),
        with_model_values("\n".join(mapped), spec.model_values),
        f"{IN_NEXT}(e) == {_in_next(manifest, due)}",
        *(f"{name} ==\n    {hanging(conjunction(parts), 4)}" for name, parts in due.properties.items() if parts),
        _BEHAVIOUR.format(
            unused="".join(f" /\\ {name} = 0" for name in unused), unchanged=", ".join(["trace", *unused])
        ),
    ]
    if manifest.may_search:
        lines += (f"TraceIsGuessOfNext == {f'{IN_NEXT}(0)' if due.next else 'TRUE'}", search.definitions(due.promises))
    module = "\n".join([*lines, "====\n"])
    config = f"INIT TraceInit\nNEXT TraceNext\n{values}{assignments}"
    config += "".join(f"INVARIANT {name}\n" for name in due.invariants)
    config += "".join(f"PROPERTY {name}\n" for name in due.properties)
    driver = Driver(
        module,
        config,
        _parse(manifest, texts | {GENERATED_MODULE: module}),
        due.checks,
        manifest.path.name,
        due.promises,
    )
    return driver.searching() if manifest.leaves_choices else driver


def source_of(manifest: Manifest) -> Source:
    """Return the parsed definitions of a manifest's trace module and of all modules that it extends.

    Raises CannotCheck if the trace module is invalid.
    """
    return driver_of(manifest).source


def model_assignments(model_values: Sequence[str]) -> str:
    """Return the CONSTANT lines of a TLC configuration for these model values, and for null and absent fields."""
    return "".join(f"CONSTANT {name} = {value}\n" for name, value in model_constants(model_values).items())


def constants(values: Mapping[str, str | int], defined: Iterable[str]) -> tuple[str, str]:
    """Return the TLA+ definitions and the TLC configuration lines that together give constants their values.

    Args:
        values: The TLA+ expression for each constant. A key `Module!Name` replaces a definition within that module,
            like `Name <- [Module]Value`.
        defined: The names of existing operators. A value that is such a name is substituted directly, so the operator
            may have parameters.
    """
    operators = frozenset(defined)
    definitions, assignments = "", ""
    for key, value in values.items():
        module, _, name = key.rpartition("!")
        operator = value if value in operators else f"TraceConstant_{key.replace('!', '_')}"
        if operator != value:
            definitions += f"{operator} ==\n    {hanging(str(value), 4)}\n"
        assignments += f"CONSTANT {name} <- {f'[{module}]' if module else ''}{operator}\n"
    return definitions, assignments


def hanging(text: str, columns: int) -> str:
    """Return a formula with every line but the first indented by `columns` spaces, for insertion at that column.

    This keeps the lines aligned, on which the meaning of bulleted lists in TLA+ depends.
    """
    return dedent(text).strip().replace("\n", "\n" + " " * columns)


def conjunction(formulas: Iterable[str]) -> str:
    """Return the TLA+ conjunction of the formulas, as a bulleted list."""
    return "\n".join(f"/\\ {hanging(formula, 3)}" for formula in formulas)


def _head(spec: Spec, variables: Sequence[str], own: Sequence[str] = ()) -> str:
    """Return the header, declarations and first definitions of a generated trace module."""
    return (
        f"---- MODULE {GENERATED_MODULE} ----\nEXTENDS {spec.module}, TraceData\n"
        f"VARIABLES {', '.join(['trace', 'cursor', STEP, *own])}\n"
        f"TraceVariables == <<{', '.join(variables)}>>\n{_START}"
    )


def _parse(manifest: Manifest, texts: dict[str, str]) -> Source:
    """Parse the manifest's trace module, given the text of each module by name. Raises CannotCheck if it is invalid."""
    parser, data = tlc.locate(manifest.tlc_jar).parser, {"TraceData": declarations(manifest)}
    try:
        return tla_source.parse(parser, texts | data, manifest.trace_module, hidden=data)
    except sany.SpecError as error:
        raise CannotCheck(f"{manifest.path}: {error}{_quote(texts.get(GENERATED_MODULE, ''), str(error))}") from error


def _spec_source(manifest: Manifest, spec: Spec, texts: dict[str, str]) -> tuple[Source, obligations.Formulas]:
    """Parse the spec together with the manifest's definitions and formulas. Raises CannotCheck if they do not fit."""
    if spec.module not in texts:
        searched = ", ".join(map(str, manifest.search_path))
        raise CannotCheck(
            f"{manifest.path}: there is no {spec.module}.tla in {searched}; name its folder with --library or libraries"
        )
    kinds = {} if spec.check_next else manifest.kinds
    steps = {name: [conjunction(listed(each.action)) for each in kind.transition.steps] for name, kind in kinds.items()}
    if manifest.unlogged and not spec.check_next:
        steps[obligations.UNLOGGED] = list(manifest.unlogged.actions)
    whole = [] if spec.specification.isidentifier() else [spec.specification]
    source, trees = _parse_formulas(manifest, spec, texts, chain(whole, listed(spec.init), *steps.values()))
    if missing := [name for name in source.constants if name not in spec.constants]:
        raise CannotCheck(f"{manifest.path}: spec.constants has no value for {', '.join(missing)}")
    for kind in manifest.kinds.values():
        if kind.transition.snapshot and set(kind.transition.snapshot) != set(source.variables):
            raise CannotCheck(
                f"{manifest.path}: event.{kind.name}.snapshot must give exactly the variables of {spec.module}: "
                + ", ".join(source.variables)
            )
    return source, obligations.Formulas(
        specification=trees[spec.specification] if whole else source.named(spec.specification),
        init=[trees[each] for each in listed(spec.init)],
        steps={name: [trees[each] for each in own] for name, own in steps.items()},
    )


def _parse_formulas(
    manifest: Manifest, spec: Spec, texts: dict[str, str], formulas: Iterable[str]
) -> tuple[Source, dict[str, Expression]]:
    """Return the spec without the cursor's variables, and the tree of each formula by its text. SANY runs once."""
    names = {text: f"{_FORMULA}{number}" for number, text in enumerate(formulas)}
    own = [dedent(spec.definitions), *(f"{name}(e) ==\n    {hanging(text, 4)}" for text, name in names.items())]
    # The spec's variables are not known yet, so TraceVariables gets its real body afterwards.
    module = "\n".join([_head(spec, [STEP]), with_model_values("\n".join(own), spec.model_values), "===="])
    source = _parse(manifest, texts | {GENERATED_MODULE: module})
    source = replace(source, variables=tuple(name for name in source.variables if name not in CURSOR_VARIABLES))
    variables = Definition("TraceVariables", (), (), source.all_variables, GENERATED_MODULE)
    parsed, event = {text: source.definitions[name] for text, name in names.items()}, ex.bound_name(obligations.EVENT)
    trees = {text: ex.substituted(each.body, {each.parameters[0]: event}) for text, each in parsed.items()}
    return replace(source, definitions={**source.definitions, variables.name: variables}), trees


def _in_next(manifest: Manifest, due: obligations.Obligations) -> str:
    """Return the body of `IN_NEXT`."""
    if due.next:
        return f"IF UNCHANGED {due.subscript or 'TraceVariables'} THEN TRUE ELSE\n    {due.next}"
    cases = ""
    for (kind, number), condition in due.conditions.items():
        if kind != obligations.UNLOGGED:
            taken = number % len(manifest.kinds[kind].transition.steps)  # the last step resets the counter
            cases += f'\n    IF e.event = "{kind}" /\\ {STEP}\'[1] = {taken} THEN\n        {condition}\n    ELSE'
    return f"{cases} TRUE"


def _guesses(manifest: Manifest, due: obligations.Obligations) -> Iterator[str]:
    """Yield the TLA+ definitions that tell the search what it may guess."""
    yield f"{UNLOGGED}(e) =="
    for number, action in enumerate(manifest.unlogged.actions if manifest.unlogged else ["FALSE"], 1):
        condition = due.conditions.get((obligations.UNLOGGED, number))
        yield f"    \\/ {hanging(conjunction([action, *([f'({condition}) = TRUE'] if condition else [])]), 7)}"
    yield f"TraceBound == {manifest.unlogged.bound if manifest.unlogged else 0}"
    # Records without a name list what has changed, so a step that changes nothing else is their likeliest.
    named = (f'"{name}"' for name, kind in manifest.kinds.items() if "" not in kind.selector.names)
    yield f"TraceChoices == {{{', '.join(named) if manifest.branching else ''}}}"
    steps = ((name, *each) for name, kind in manifest.kinds.items() for each in enumerate(kind.transition.steps, 1))
    repeats = ", ".join(f'<<"{name}", {number}>>' for name, number, step in steps if step.repeat)
    yield f"TraceRepeats == {{{repeats}}}"


def _quote(module: str, error: str) -> str:
    named = re.findall(rf"(\d+), col\w* \d+ to line \d+, col\w* \d+ (?:of module|in) {GENERATED_MODULE}", error)
    if f"Could not parse module {GENERATED_MODULE}" in error:
        named = re.findall(r"at line (\d+)", error)[:1]
    lines = module.splitlines()
    if not named or int(named[-1]) > len(lines):
        return ""
    evaluates_next = f"{IN_NEXT}(e) == IF UNCHANGED" in module
    if evaluates_next and any(IN_NEXT in line for number, line in enumerate(lines, 1) if str(number) in named[-3:]):
        return "\nThe error is in the spec's Next. Bound its sets in spec.constants, or set spec.check_next = false."
    return f"\n{GENERATED_MODULE} is made from the manifest; line {named[-1]} is: {lines[int(named[-1]) - 1].strip()}"


def _replay(kind: EventKind, spec: Spec) -> str:
    """Return the TLA+ action that replays one kind of event, with a disjunct for each of the event's steps."""
    steps = kind.transition.steps or (MappedStep((*_snapshot(kind), "UNCHANGED TraceVariables")),)
    before = list(_observations(kind, spec, "")) if kind.transition.observed == "before" else []
    after = list(_observations(kind, spec, "'")) if kind.transition.observed == "after" else []
    if len(steps) == 1:
        return conjunction([*before, *listed(steps[0].action), *after, f"UNCHANGED {STEP}"])
    disjuncts = [f"\\/ {hanging(conjunction(_step(steps, number, after)), 3)}" for number in range(1, len(steps) + 1)]
    return conjunction([*(f"{STEP} = <<0, 0>> => ({formula})" for formula in before), "\n".join(disjuncts)])


def _step(steps: Sequence[MappedStep], number: int, after: Sequence[str]) -> Iterator[str]:
    """Yield the TLA+ conjuncts of an event's step `number`, counted from 1.

    The last step also gets those in `after`.
    """
    step = steps[number - 1]
    required = max((place for place, each in enumerate(steps[: number - 1], 1) if each.repeat is None), default=0)
    yield f"{STEP}[1] \\in {required}..{number} /\\ {STEP} # <<{number}, {step.repeat or 1}>>"
    yield from listed(step.action)
    if step.repeat is not None:
        yield "TraceVariables' # TraceVariables"
    if number == len(steps):
        yield from (*after, f"{STEP}' = <<0, 0>>")
    else:
        yield f"{STEP}' = <<{number}, IF {STEP}[1] = {number} THEN {STEP}[2] + 1 ELSE 1>>"


def _observations(kind: EventKind, spec: Spec, prime: str) -> Iterator[str]:
    """Yield a TLA+ equation between each observed field of an event and its expression in `spec.observe`.

    The event's value is on the left, so that TLC never takes a comparison for an assignment.
    """
    for name, expression in spec.observe.items():
        if name in kind.sources:
            guard = f"e.{name} # {ABSENT} => " if kind.sources[name].optional else ""
            left = f"{guard}e.{name} = "
            yield (
                left + (expression if expression.isidentifier() else f"({hanging(expression, len(left) + 1)})") + prime
            )


def _snapshot(kind: EventKind) -> list[str]:
    return [f"{name} = ({hanging(value, len(name) + 4)})" for name, value in kind.transition.snapshot.items()]


def _dispatch(kinds: Iterable[EventKind]) -> str:
    return "TraceReplay(e) ==" + "".join(f'\n    \\/ e.event = "{kind.name}" /\\ {kind.replay}(e)' for kind in kinds)


def _first_state(kinds: Iterable[EventKind], init: Sequence[str]) -> str:
    text = "TraceFirstState(e) =="
    for kind in kinds:
        if kind.transition.snapshot:
            text += f'\n  IF TraceInitial[trace] > 0 /\\ e.event = "{kind.name}" THEN'
            text += f"\n    {hanging(conjunction(_snapshot(kind)), 4)}\n  ELSE"
    return f"{text}\n    {hanging(conjunction(init), 4)}"
