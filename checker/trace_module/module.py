"""Reads a trace module and its configuration: where the log comes in, what the position is, and what TLC checks.

Every module has its own way to report that a trace was accepted, and some report it wrongly. The checker leaves those
formulas out, and decides by the position alone.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.scope import Detail, SpecScope
from checker.tla import temporal, tla_source, tlc_config
from checker.tla.libraries import module_texts, without_comments
from checker.tla.sany import Level
from checker.tla.tla_formula import one_line
from checker.tla.tla_source import Source
from checker.tla.tlc import Tool
from checker.trace_module.inputs import Inputs, reads_in, substitutes, text_behind

_REPORTS_PROGRESS: Final = re.compile(r'TLCGet\s*\(\s*"(queue|stats|diameter)"')
_BOUND: Final = re.compile(r"(?:\\[AE]|CHOOSE|LAMBDA)\s([\w\s,]+)|(\w+)\s*==")
_OWN_DECISION: Final = Detail("the checker decides by the position whether the trace is accepted")


@dataclass(frozen=True)
class TraceModule:
    """A trace module, as far as the checker needs to understand it.

    Attributes:
        source: The definitions, with the configuration's substitutions (`<-`) applied.
        init, next: The module's initial predicate and its next-state relation.
        position: A TLA+ expression for the number, from 1, of the next event.
        events: A TLA+ expression for the sequence of events, which may be a selection of the log's records.
        goals: The conditions that the module's own test of acceptance puts on the last state, besides its position.
        config: The sections of the configuration that stay in force, apart from `properties`.
        properties: The safety formulas that TLC must check, by the name of their PROPERTY.
    """

    name: str
    source: Source
    inputs: Inputs
    init: Sequence[str]
    next: str
    position: str
    events: str
    goals: Sequence[str]
    config: str
    properties: Mapping[str, Sequence[str]]
    scope: SpecScope

    @property
    def text(self) -> str:
        """The text of this module and of all that it needs, without comments."""
        return "\n".join(map(without_comments, self.source.texts.values()))

    @property
    def strings(self) -> set[str]:
        """The string literals of the modules and of the configuration."""
        return set(re.findall(r'"((?:[^"\\\n]|\\.)*)"', self.text + self.config))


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
    variable, events = _position(source, file, position)
    specification = _specification(source, config, config_file)
    sections, properties, scope = _formulas(source, config, file.stem, variable, events)
    if specification.other:
        raise CannotCheck(f"{config_file}: its specification has more than Init, Next and fairness; use INIT and NEXT")
    if position is None and _counts_consumed(source, str(specification.next), variable, events):
        position = f"{variable} + 1"
    return TraceModule(
        name=file.stem,
        source=source,
        inputs=Inputs(tool, libraries, source, file, events),
        init=specification.init,
        next=str(specification.next),
        position=position or variable,
        goals=list(_goals(source, config, variable)),
        events=events,
        config=sections,
        properties=properties,
        scope=scope,
    )


def variables_behind(source: Source, formula: str) -> list[str]:
    """Return the variables that a formula mentions, directly or through definitions."""
    names = set(tla_source.NAME.findall(formula))
    for each in map(source.definitions.__getitem__, source.used_by(re.findall(r"\w+(?:!\w+)*", formula))):
        if source.levels[each.name] > Level.CONSTANT:
            # A module that does not know a variable may use its name for something else.
            bound = re.findall(r"\w+", " ".join(map("".join, _BOUND.findall(each.body))))
            names |= set(tla_source.NAME.findall(each.body)).difference(each.parameters, bound)
    return [each for each in source.variables if each in names]


def _substituted(source: Source, config: str) -> Source:
    definitions, levels = dict(source.definitions), dict(source.levels)
    for name, assigned in tlc_config.assignments(config).items():
        definitions.pop(name, None)
        if assigned.startswith("<-") and (other := re.sub(r"<- ?(\[.*\])? ?", "", assigned)) in source.definitions:
            definitions[name], levels[name] = replace(source.definitions[other], name=name), source.levels[other]
    return replace(source, definitions=definitions, levels=levels)


def _specification(source: Source, config: str, file: Path) -> temporal.Specification:
    init, step, whole = (tlc_config.names(config, keyword) for keyword in ("INIT", "NEXT", "SPECIFICATION"))
    if init and step:
        return temporal.Specification(init, step[0], ())
    if found := whole and temporal.split(source, whole[0]):
        return found
    raise CannotCheck(f"{file}: names no specification of the form Init /\\ [][Next]_vars; use INIT and NEXT")


def _position(source: Source, file: Path, given: str | None) -> tuple[str, str]:
    """Return the position's variable or the given expression, and the expression for the sequence of events."""
    text = "\n".join(each.body for each in source.definitions.values())
    constants = [name for name, each in source.definitions.items() if not each.parameters and not source.levels[name]]
    if not (loaded := [name for name in constants if any(reads_in(text_behind(source, name)))]):
        raise CannotCheck(f"{file}: defines no constant that reads a log with ndJsonDeserialize or JsonDeserialize")
    sequence = rf"(?<![\w.!])((?:{'|'.join(loaded)})(?:\.\w+)*)"
    indexed = re.findall(rf"{sequence}\s*\[\s*(\w+)\s*(?:'|\+\s*1)?\s*\]", text)
    measured = set(re.findall(rf"(?:\bLen\s*\(|\bDOMAIN\s)\s*{sequence}\s*(?![\w.\[])", text))
    pairs = {
        (name, events)
        for events, name in indexed
        if name in source.variables and name in re.findall(r"\w+", given or name)
    }
    if given is not None:
        if source.level_of_names(given) != Level.STATE:
            raise CannotCheck(f"--position is {given!r}; use one of the variables {', '.join(source.variables)}")
        pairs = {(given, events) for events in {events for _, events in pairs} or measured}
    pairs = {pair for pair in pairs if pair[1] in measured} or pairs
    if len(pairs) == 1:
        return pairs.pop()
    if given is None:
        raise CannotCheck(
            f"{file}: it is not clear which variable holds the position in the log; name it with --position "
            f"(the variables are {', '.join(source.variables)})"
        )
    raise CannotCheck(f"{file}: it is not clear which of {', '.join(loaded)} is the one sequence that {given} indexes")


def _counts_consumed(source: Source, step: str, variable: str, events: str) -> bool:
    """Return whether a position counts the events that were consumed, instead of naming the next one.

    The next-state relation `step` of such a module reads only `Trace[i + 1]` or `Trace[i']`. Or it primes a definition
    that reads `Trace[i]`, and never lets `i` pass the end. In case of doubt the result is False, because the other
    mistake would leave the last event unchecked.
    """
    text, i, trace = one_line(text_behind(source, step)), re.escape(variable), re.escape(events)
    current, length = rf"\b{trace}\s*\[\s*{i}\s*\]", rf"Len ?\( ?{trace} ?\)"
    if not re.search(current, text):
        return bool(re.search(rf"\b{trace} ?\[ ?{i} ?('|\+ ?1) ?\]", text))
    aliases = [rf"{name}\b" for name, each in source.definitions.items() if re.fullmatch(length, one_line(each.body))]
    end = f"({'|'.join([length, *aliases])})"
    is_primed = re.search(current, text_behind(source, " ".join(re.findall(r"(\w+)'", text))))
    passes_end = re.search(rf"\b{i} ?(<=|=<|\\leq|>|\\in ?1 ?\.\.) ?{end}|\b{i} ?\\in DOMAIN {trace}", text)
    return bool(is_primed and re.search(rf"\b{i} ?< ?{end}", text) and not passes_end)


def _goals(source: Source, config: str, position: str) -> Iterator[str]:
    """Yield P for each property `<>P` or `<>[]P` in which P concerns both the position and other variables."""
    for part in (part for name in tlc_config.names(config, "PROPERTY") for part in temporal.parts(source, name)):
        goal = re.sub(r"^\s*<>(\s*\[\])?", lambda found: re.sub(r"\S", " ", found[0]), part.text)
        is_predicate = part.kind == "liveness" and [each.kind for each in temporal.parts(source, goal)] == ["initial"]
        if is_predicate and {*variables_behind(source, goal)} > {*variables_behind(source, position)}:
            yield goal


def _watches_progress(source: Source, formula: str, position: str, events: str) -> bool:
    """Return whether a formula only says how far the trace has got, or that it can go on."""
    text, own = text_behind(source, formula), set(variables_behind(source, position))
    enabled = " ".join(re.findall(r"\bENABLED\W*(\w+)", text))
    if _REPORTS_PROGRESS.search(text) or own.intersection(variables_behind(source, enabled)):
        return True
    unknown = source.levels.keys() - source.definitions.keys() - {*source.variables}
    words = set(tla_source.NAME.findall(text))
    if any(source.levels[name] and name in (words if name.isidentifier() else text) for name in unknown):
        return False
    return {*variables_behind(source, formula)} == own and f"{events}[" not in text.replace(" ", "")


def _formulas(
    source: Source, config: str, name: str, position: str, events: str
) -> tuple[str, dict[str, list[str]], SpecScope]:
    """Return the configuration's sections that stay, the safety parts of each property, and what both amount to."""
    not_checked = dict.fromkeys(tlc_config.names(config, "POSTCONDITION"), "a POSTCONDITION is not evaluated")

    def kept(keyword: str) -> Iterator[str]:
        for each in tlc_config.names(config, keyword):
            if keyword != "ACTION_CONSTRAINT" and _watches_progress(source, each, position, events):
                not_checked[each] = _OWN_DECISION
            else:
                yield each

    keywords = ("INVARIANT", "CONSTRAINT", "ACTION_CONSTRAINT", "PROPERTY", "POSTCONDITION")
    names = {keyword: list(kept(keyword)) for keyword in keywords}
    properties = {}
    for each in names["PROPERTY"]:
        parts = temporal.parts(source, each)
        if safety := [part.text for part in parts if part.kind not in ("liveness", "fairness")]:
            properties[each] = safety
        if len(safety) < len(parts):
            not_checked[f"the liveness of {each}" if safety else each] = "a finite trace cannot violate liveness"
    sections = tlc_config.without(config, *keywords, "SPECIFICATION", "INIT", "NEXT", "ALIAS", "CHECK_DEADLOCK")
    sections += "".join(f"{keyword} {each}\n" for keyword in keywords[:3] for each in names[keyword])
    return sections, properties, SpecScope(name, (*names["INVARIANT"], *properties), not_checked, False)
