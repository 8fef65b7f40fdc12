"""Reads a trace module and its configuration: where the log comes in, what the position is, and what TLC checks.

Every module has its own way to report that a trace was accepted, and some report it wrongly. The checker leaves those
formulas out, and decides by the position alone.
"""

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.scope import Detail, SpecScope
from checker.tla import expression as ex
from checker.tla import sany, temporal, tla_source, tlc_config
from checker.tla.expression import Expression, Kind, Level, canonical
from checker.tla.libraries import module_texts
from checker.tla.tla_source import Source
from checker.tla.tlc import Tool
from checker.trace_module.inputs import Inputs, reads_in, register_of, strings_in, substitutes

_REPORTS_PROGRESS: Final = ("queue", "stats", "diameter")
_ONE: Final = Expression(Kind.NUMBER, "1")
_OWN_DECISION: Final = Detail("the checker decides by the position whether the trace is accepted")


@dataclass(frozen=True)
class TraceModule:
    """A trace module, as far as the checker needs to understand it.

    Attributes:
        source: The definitions, with the configuration's substitutions (`<-`) applied.
        init, next: The module's initial predicate and its next-state relation.
        position: A TLA+ expression for the number, from 1, of the next event.
        position_variables: The variables on which the position depends.
        events: A TLA+ expression for the sequence of events, which may be a selection of the log's records.
        goals: The conditions that the module's own test of acceptance puts on the last state, besides its position.
        config: The sections of the configuration that stay in force, apart from `properties`.
        properties: The safety formulas that TLC must check, by the name of their PROPERTY.
    """

    name: str
    source: Source
    inputs: Inputs
    init: Sequence[Expression]
    next: Expression
    position: str
    position_variables: Sequence[str]
    events: str
    goals: Sequence[Expression]
    config: str
    properties: Mapping[str, Sequence[Expression]]
    scope: SpecScope

    @property
    def strings(self) -> set[str]:
        """The string literals of the modules and of the configuration."""
        return strings_in(self.source.walk()).union(re.findall(r'"((?:[^"\\\n]|\\.)*)"', self.config))


def read_module(
    tool: Tool, file: Path, config_file: Path | None, position: str | None, libraries: Sequence[Path]
) -> TraceModule:
    """Parse a trace module and its configuration, which is by default the .cfg file of the same name.

    Args:
        position: An expression for the number of the next event. If it is None, it is inferred from the way in which
            the module indexes its log.

    Raises:
        CannotCheck: A file is missing or invalid, the module reads no JSON, or its position cannot be inferred.
    """
    config_file = config_file or file.with_suffix(".cfg")
    for path, option in ((file, "--trace-module"), (config_file, "--config")):
        if not path.is_file():
            raise CannotCheck(f"{path}: no such file; name one with {option}")
    config = config_file.read_text(encoding="utf-8", errors="replace")
    texts = module_texts([file.parent, *libraries]) | substitutes(tool, libraries, {}, {})
    source = _substituted(tla_source.parse(tool.parser, texts, file.stem, hidden=("Json", "IOUtils")), config)
    given = None if position is None else _given_position(tool, texts, source, file, position)
    variable, events = _position(source, file, given)
    specification = _specification(source, config, config_file)
    sections, properties, scope = _formulas(source, config, file.stem, variable, events)
    if specification.other:
        raise CannotCheck(f"{config_file}: its specification has more than Init, Next and fairness; use INIT and NEXT")
    assert specification.next is not None
    if position is None and _counts_consumed(source, specification.next, variable, events):
        position = f"{variable.name} + 1"
    return TraceModule(
        name=file.stem,
        source=source,
        inputs=Inputs(tool, libraries, source, file, events),
        init=specification.init,
        next=specification.next,
        position=position or variable.name,
        position_variables=source.variables_behind(variable),
        goals=list(_goals(source, config, variable)),
        events=source.printer.operand(events),
        config=sections,
        properties=properties,
        scope=scope,
    )


def _substituted(source: Source, config: str) -> Source:
    definitions, levels = dict(source.definitions), dict(source.levels)
    for name, assigned in tlc_config.assignments(config).items():
        definitions.pop(name, None)
        if assigned.startswith("<-") and (other := re.sub(r"<- ?(\[.*\])? ?", "", assigned)) in source.definitions:
            definitions[name] = msgspec.structs.replace(source.definitions[other], name=name)
            levels[name] = source.levels[other]
    return replace(source, definitions=definitions, levels=levels)


def _specification(source: Source, config: str, file: Path) -> temporal.Specification:
    init, step, whole = (tlc_config.names(config, keyword) for keyword in ("INIT", "NEXT", "SPECIFICATION"))
    if unknown := [name for name in (*init, *step, *tlc_config.names(config, "PROPERTY")) if name not in source.levels]:
        raise CannotCheck(f"{file}: names {unknown[0]}, which the module does not define")
    if init and step:
        return temporal.Specification(list(map(source.named, init)), source.named(step[0]), ())
    if found := whole and temporal.split(source, source.named(whole[0])):
        return found
    raise CannotCheck(f"{file}: names no specification of the form Init /\\ [][Next]_vars; use INIT and NEXT")


def _given_position(tool: Tool, texts: Mapping[str, str], source: Source, file: Path, text: str) -> Expression:
    """Parse the value of --position. Raises CannotCheck unless it is a function of the state."""
    problem = f"--position is {text!r}; use one of the variables {', '.join(source.variables)}"
    try:
        found = (
            source.named(text)
            if text in source.levels
            else tla_source.parse_formula(tool.parser, texts, file.stem, text)
        )
    except sany.SpecError as error:
        raise CannotCheck(problem) from error
    if found.level != Level.STATE:
        raise CannotCheck(problem)
    return found


def _position(source: Source, file: Path, given: Expression | None) -> tuple[Expression, Expression]:
    """Return the position's variable or the given expression, and the expression for the sequence of events."""
    plain = (name for name, each in source.definitions.items() if not each.parameters)
    constants = (name for name in plain if source.levels.get(name) == Level.CONSTANT)
    if not (loaded := [name for name in constants if reads_in(source.behind(source.named(name)))]):
        raise CannotCheck(f"{file}: defines no constant that reads a log with ndJsonDeserialize or JsonDeserialize")

    def is_loaded(value: Expression) -> bool:
        return is_loaded(value.operands[0]) if value.operator == ex.SELECT else value.operator in loaded

    uses = [each for each in source.walk() if each.operands and is_loaded(each.operands[0])]
    sequences = {canonical(each.operands[0]): each.operands[0] for each in uses}
    measured = {canonical(each.operands[0]) for each in uses if each.operator in ("Len", "DOMAIN")}
    pairs = {
        (variable, canonical(each.operands[0]))
        for variable in map(source.named, given.names(Kind.VARIABLE) if given else source.variables)
        for each in uses
        if each.operator == ex.APPLY and _offset(source, each.operands[1], variable) is not None
    }
    if given is not None:
        pairs = {(given, events) for events in {events for _, events in pairs} or measured}
    pairs = {pair for pair in pairs if pair[1] in measured} or pairs
    if len(pairs) == 1:
        position, events = pairs.pop()
        return position, sequences[events]
    if given is None:
        raise CannotCheck(
            f"{file}: it is not clear which variable holds the position in the log; name it with --position "
            f"(the variables are {', '.join(source.variables)})"
        )
    raise CannotCheck(
        f"{file}: it is not clear which of {', '.join(loaded)} is the one sequence that --position indexes"
    )


def _offset(source: Source, index: Expression, variable: Expression) -> int | None:
    """Return 0 if an index is the variable `i`, 1 if it is `i + 1` or `i'`, and otherwise None."""
    forms = {variable: 0, source.named("+", variable, _ONE): 1, ex.built_in(ex.PRIME, variable): 1}
    return next((offset for form, offset in forms.items() if canonical(form) == canonical(index)), None)


def _indexes(expressions: Iterable[Expression], events: Expression) -> list[Expression]:
    """Return the index of each of the expressions that reads one event."""
    applications = (each.operands for each in expressions if each.operator == ex.APPLY)
    return [index for sequence, index in applications if canonical(sequence) == canonical(events)]


def _counts_consumed(source: Source, step: Expression, variable: Expression, events: Expression) -> bool:
    """Return whether a position counts the events that were consumed, instead of naming the next one.

    The next-state relation `step` of such a module reads only `Trace[i + 1]` or `Trace[i']`. Or it primes a definition
    that reads `Trace[i]`, and never lets `i` pass the end. In case of doubt the result is False, because the other
    mistake would leave the last event unchecked.
    """
    behind = list(source.behind(step))
    offsets = {_offset(source, index, variable) for index in _indexes(behind, events)}
    if 0 not in offsets:
        return 1 in offsets
    primed = source.behind(*(each for each in behind if each.operator == ex.PRIME and not each.operands[0].operands))
    is_primed = any(_offset(source, index, variable) == 0 for index in _indexes(primed, events))
    length, domain = canonical(source.named("Len", events)), canonical(ex.built_in("DOMAIN", events))
    tests = [each for each in behind if each.operands and canonical(each.operands[0]) == canonical(variable)]
    limits = (each.operands[1] for each in tests if each.operator == "<")
    stops_before_end = any(canonical(source.expanded(each) or each) == length for each in limits)
    inclusive = source.behind(*(each for each in tests if each.operator in ("\\leq", ">", "\\in")))
    return is_primed and stops_before_end and {length, domain}.isdisjoint(map(canonical, inclusive))


def _goals(source: Source, config: str, position: Expression) -> Iterator[Expression]:
    """Yield P for each property `<>P` or `<>[]P` in which P concerns both the position and other variables."""
    properties = map(source.named, tlc_config.names(config, "PROPERTY"))
    for formula in (part.formula for each in properties for part in temporal.parts(source, each)):
        if formula.operator == "<>":
            [goal] = formula.operands[0].operands if formula.operands[0].operator == "[]" else formula.operands
            if goal.level <= Level.STATE and {*source.variables_behind(goal)} > {*source.variables_behind(position)}:
                yield goal


def _watches_progress(source: Source, formula: Expression, position: Expression, events: Expression) -> bool:
    """Return whether a formula only says how far the trace has got, or that it can go on."""
    behind, own = list(source.behind(formula)), set(source.variables_behind(position))
    if any(register_of(each, "TLCGet") in _REPORTS_PROGRESS for each in behind):
        return True
    enabled = (source.named(each.operands[0].operator) for each in behind if each.operator == "ENABLED")
    if own.intersection(source.variables_behind(*enabled)):
        return True
    return {*source.variables_behind(formula)} == own and not _indexes(behind, events)


def _formulas(
    source: Source, config: str, name: str, position: Expression, events: Expression
) -> tuple[str, dict[str, list[Expression]], SpecScope]:
    """Return the configuration's sections that stay, the safety parts of each property, and what both amount to."""
    not_checked = dict.fromkeys(tlc_config.names(config, "POSTCONDITION"), "a POSTCONDITION is not evaluated")

    def kept(keyword: str) -> Iterator[str]:
        for each in tlc_config.names(config, keyword):
            if keyword != "ACTION_CONSTRAINT" and _watches_progress(source, source.named(each), position, events):
                not_checked[each] = _OWN_DECISION
            else:
                yield each

    keywords = ("INVARIANT", "CONSTRAINT", "ACTION_CONSTRAINT", "PROPERTY", "POSTCONDITION")
    names = {keyword: list(kept(keyword)) for keyword in keywords}
    properties = {}
    for each in names["PROPERTY"]:
        parts = temporal.parts(source, source.named(each))
        if safety := [part.formula for part in parts if part.kind not in ("liveness", "fairness")]:
            properties[each] = safety
        if len(safety) < len(parts):
            not_checked[f"the liveness of {each}" if safety else each] = "a finite trace cannot violate liveness"
    sections = tlc_config.without(config, *keywords, "SPECIFICATION", "INIT", "NEXT", "ALIAS", "CHECK_DEADLOCK")
    sections += "".join(f"{keyword} {each}\n" for keyword in keywords[:3] for each in names[keyword])
    return sections, properties, SpecScope(name, (*names["INVARIANT"], *properties), not_checked, False)
