"""Reads a trace module and its configuration: where the log comes in, what the position is, and what TLC checks."""

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.tla import expression as ex
from checker.tla import sany, serialized, temporal, tla_source, tlc_config
from checker.tla.actions import Replacements
from checker.tla.expression import Expression, Kind, Level
from checker.tla.libraries import module_texts
from checker.tla.tla_source import Source
from checker.tla.tlc import Tool
from checker.trace_module.formulas import KEYWORDS, Formulas, sort_formulas
from checker.trace_module.inputs import (
    LEVEL,
    Inputs,
    reads_in,
    strings_in,
    substitutes,
    with_level_variable,
    without_exits,
)
from checker.trace_module.position import Position, find_position, levels_in
from checker.verdict.scope import SpecScope

_ONE: Final = Expression(Kind.NUMBER, "1")
_UNSUPPORTED: Final = ("_PERIODIC", "_POSSIBLE", "_RL_REWARD")


@dataclass(frozen=True)
class TraceModule:
    """A trace module, as far as the checker needs to understand it.

    Attributes:
        source: The definitions, with the configuration's substitutions (`<-`) applied.
        replacements: The test of whether a copy of a formula keeps those substitutions.
        init, next: The module's initial predicate and its next-state relation.
        position: A TLA+ expression for the number, from 1, of the next event.
        position_variables: The variables on which the position depends.
        events: A TLA+ expression for the sequence of events, which may be a selection of the log's records.
        must_start_at_one: Whether the position is in doubt unless the initial states are at the first event.
        config: The sections of the configuration that stay in force, apart from `formulas`.
        is_exhaustive: Whether the search must visit every state, because any of them may violate a formula.
        intended: The names of the findings that the configuration accepts (see `tlc_config.intended`).
    """

    name: str
    source: Source
    replacements: Replacements
    inputs: Inputs
    init: Sequence[Expression]
    next: Expression
    position: str
    position_variables: Sequence[str]
    events: str
    must_start_at_one: bool
    config: str
    formulas: Formulas
    is_exhaustive: bool
    intended: frozenset[str]

    @property
    def properties(self) -> list[str]:
        """The names of the configuration's properties that constrain the initial states or the steps."""
        return list(dict.fromkeys(name for keyword, name, _ in self.formulas.kept if keyword == "PROPERTY"))

    @property
    def scope(self) -> SpecScope:
        """The formulas that are checked, and those that are set aside."""
        checked = tlc_config.described(self.config, self.formulas.checked)
        of_states = {name for keyword, name, _ in self.formulas.kept if keyword == "INVARIANT"}
        invariants = tlc_config.described(self.config, (name for name in self.formulas.checked if name in of_states))
        properties = tuple(name for name in checked if name not in invariants)
        return SpecScope(
            self.name, checked, self.formulas.set_aside, False, invariants=invariants, properties=properties
        )

    @property
    def unchecked(self) -> "TraceModule":
        """This module with its constraints, but without its invariants and properties."""
        constraints = [each for each in self.formulas.kept if each[0] == "CONSTRAINT"]
        return replace(self, formulas=replace(self.formulas, kept=constraints))

    @property
    def strings(self) -> set[str]:
        """The string literals of the modules and of the configuration."""
        return strings_in(self.source.walk()).union(tlc_config.strings(self.config))


def read_module(
    tool: Tool,
    file: Path,
    config_file: Path | None,
    position: str | None,
    libraries: Sequence[Path],
    set_aside: Collection[str] = (),
) -> TraceModule:
    """Parse a trace module and its configuration, which is by default the .cfg file of the same name.

    Args:
        position: An expression for the number of the next event. If it is None, it is inferred from the way in which
            the module indexes its log.
        set_aside: The names of formulas that need not be checked (see `sort_formulas`).

    Raises:
        CannotCheck: A file is missing or invalid, the module reads no JSON, or its position cannot be inferred.
    """
    config_file = config_file or file.with_suffix(".cfg")
    for path, option in ((file, "--trace-module"), (config_file, "--config")):
        if not path.is_file():
            raise CannotCheck(f"{path}: no such file; name one with {option}")
    config = tlc_config.read(config_file)
    for keyword, _ in tlc_config.sections(config):
        if keyword in _UNSUPPORTED:
            raise CannotCheck(f"{config_file}: --trace-module does not support {keyword}; remove that section")
    texts = module_texts([file.parent, *libraries]) | substitutes(tool, libraries, (), {})

    def parsed(changed: Mapping[str, str]) -> Source:
        texts.update(changed)
        return tla_source.parse(tool.parser, texts, file.stem, hidden=("Json", "IOUtils", serialized.MODULE))

    def analysed(original: Source, text: str | None) -> tuple[Source, Sequence[Expression], Expression, Position]:
        source = _substituted(original, config)
        init, step = _specification(source, config, config_file)
        given = None if text is None else _given_position(tool, texts, source, file, text)
        states = _named(source, config, "CONSTRAINT")
        steps = [step, *_named(source, config, "ACTION_CONSTRAINT"), *(ex.built_in(ex.PRIME, each) for each in states)]
        try:
            return source, init, step, find_position(source, [*init, *states], steps, given)
        except CannotCheck as error:
            if reads_in(source.walk()) and not reads_in(source.behind(*init, *steps)):
                raise CannotCheck(
                    f"{config_file}: the behaviour that it names never reads the log; name the specification of the "
                    "trace, such as TraceSpec, instead of the spec's own"
                ) from None
            raise CannotCheck(f"{file}: {error}") from None

    original = parsed({})
    tlc_config.require_defined(config, str(config_file), original.levels)
    tlc_config.require_temporal_properties(config, str(config_file), original.levels)
    if (changed := without_exits(original)) != original.texts:
        original = parsed(changed)
    source, init, step, found = analysed(original, position)
    if levels_in(source.behind(found.counter)):
        position = position and found.text(source).replace('TLCGet("level")', LEVEL)
        source, init, step, found = analysed(original := parsed(with_level_variable(original, file.stem)), position)
    replacements = Replacements(original, file.stem, config)
    if replaced := replacements.misapplied_in(ex.all_of([*init, step])):
        raise CannotCheck(
            f"{config_file}: its specification is inside an INSTANCE, and {replaced} is replaced; use INIT and NEXT"
        )
    formulas = sort_formulas(source, replacements, found, step, set_aside)
    _add_invariants_of_specs(formulas, source, config, file, libraries)
    if LEVEL in source.variables:
        init, step = _counting_levels(source, config, init, step)
    evaluated = source.behind(step, *_named(source, config, "CONSTRAINT", "ACTION_CONSTRAINT"))
    return TraceModule(
        name=file.stem,
        source=source,
        replacements=replacements,
        inputs=Inputs(tool, libraries, source, file, found.events),
        init=init,
        next=step,
        position=found.text(source),
        position_variables=source.variables_behind(found.counter),
        events=source.printer.operand(found.events),
        must_start_at_one=found.must_start_at_one,
        config=tlc_config.without(config, *KEYWORDS, "SPECIFICATION", "INIT", "NEXT", "ALIAS", "CHECK_DEADLOCK"),
        formulas=formulas,
        is_exhaustive=bool(formulas.checked) or any(ex.spelling(each.operator) == "Assert" for each in evaluated),
        intended=tlc_config.intended(config),
    )


def spec_formulas(module: TraceModule, given: str | None) -> temporal.Specification:
    """Return Init and Next of the spec behind a trace module.

    Args:
        given: The name of the spec's main formula or of its next-state relation. By default, `Spec`, `Next` and the
            configuration's properties are tried.

    Raises:
        CannotCheck: There is no such formula.
    """
    source, position = module.source, set(module.position_variables)
    of_instances = [name for name in source.levels if name.endswith(("!Spec", "!Next")) and "(" not in name]
    for name in [given] if given else ["Spec", "Next", *module.properties, *of_instances]:
        found = temporal.split(source, source.named(name)) if source.levels.get(name) == Level.TEMPORAL else None
        if source.levels.get(name) == Level.ACTION:
            init = name.removesuffix("Next") + "Init"
            found = temporal.Specification(
                [source.named(init)] if init in source.levels else [], source.named(name), ()
            )
        if found and found.next and (given or position.isdisjoint(source.variables_behind(found.next))):
            return found
    problem = f"--next is {given!r}, which is no" if given else f"{module.name} has no obvious"
    raise CannotCheck(f"{problem} next-state relation of the spec; name the one without the position with --next")


def _named(source: Source, config: str, *keywords: str) -> list[Expression]:
    return [source.named(name) for keyword in keywords for name in tlc_config.names(config, keyword)]


def _add_invariants_of_specs(
    formulas: Formulas, source: Source, config: str, file: Path, libraries: Sequence[Path]
) -> None:
    """Record in `formulas` the invariants that the .cfg beside an imported spec has, and the trace's own omits.

    They are a limit if the trace's configuration has chosen other invariants. Otherwise they prevent acceptance.
    """
    own = source.used_by(each.name for each in _named(source, config, "INVARIANT", "PROPERTY"))
    known = {*map(ex.spelling, own), *tlc_config.intended(config)}
    has_chosen = any(keyword == "INVARIANT" and name != "CHECK_DEADLOCK" for keyword, name, _ in formulas.kept)
    for spec in sorted(source.texts.keys() - {file.stem}):
        beside = (folder / f"{spec}.cfg" for folder in (file.parent, *libraries))
        if not (other := next(filter(Path.is_file, beside), None)):
            continue
        missing = [name for name in tlc_config.names(tlc_config.read(other), "INVARIANT") if name not in known]
        if has_chosen:
            formulas.set_aside |= dict.fromkeys(missing, f"only {other.name} lists it")
        elif missing:
            findings = {
                name: f"the invariant {name} of {other} is not in the trace's configuration" for name in missing
            }
            formulas.undecided.append(tlc_config.unless_intended(findings))


def _counting_levels(
    source: Source, config: str, init: Sequence[Expression], step: Expression
) -> tuple[list[Expression], Expression]:
    """Return an initial predicate and a next-state relation that also keep TLC's level in the variable `LEVEL`."""
    if LEVEL in source.variables_behind(*init):
        raise CannotCheck('TLCGet("level") has no reliable value in the initial predicate; use a number there')
    level = source.named(LEVEL)
    conjuncts = [ex.built_in("=", ex.built_in(ex.PRIME, level), source.named("+", level, _ONE)), step]
    if LEVEL not in source.variables_behind(*_named(source, config, "VIEW")):
        # Plain TLC then discards a step that changes nothing, so such a step must not consume an event.
        others = ex.built_in(ex.TUPLE, *(source.named(each) for each in source.variables if each != LEVEL))
        conjuncts.append(ex.built_in("/=", ex.built_in(ex.PRIME, others), others))
    return [ex.built_in("=", level, _ONE), *init], ex.all_of(conjuncts)


def _substituted(source: Source, config: str) -> Source:
    """Return a source in which an overridden definition has its replacement's body. In an instance, it has none."""
    definitions, levels = dict(source.without(tlc_config.assignments(config)).definitions), dict(source.levels)
    for name, _, sign, module, other in tlc_config.constants(config):
        is_visible = not module or (name in source.definitions and source.definitions[name].module == module)
        if sign == "<-" and other in source.definitions and is_visible:
            definitions[name] = msgspec.structs.replace(source.definitions[other], name=name)
            levels[name] = source.levels[other]
    return replace(source, definitions=definitions, levels=levels)


def _specification(source: Source, config: str, file: Path) -> tuple[Sequence[Expression], Expression]:
    """Return the conjuncts of the initial predicate, and the next-state relation."""
    init, step, whole = (_named(source, config, keyword) for keyword in ("INIT", "NEXT", "SPECIFICATION"))
    if init and step:
        return init, step[0]
    if whole and (found := temporal.split(source, whole[0])) and found.next:
        if found.other:
            raise CannotCheck(f"{file}: its specification has more than Init, Next and fairness; use INIT and NEXT")
        return found.init, found.next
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
    if found.level != Level.STATE and not levels_in(source.behind(found)):
        raise CannotCheck(problem)
    return found
