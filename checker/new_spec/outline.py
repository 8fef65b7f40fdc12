"""What `checker new-spec` reads from a module and its configuration: actions, variables, constants and invariants."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

from checker import tla_source
from checker.errors import CannotCheck
from checker.libraries import COMMUNITY, module_texts
from checker.literals import NULL
from checker.model import sections
from checker.tla_formula import OR, Exists, Junction, body_of, outermost
from checker.tla_source import Source

_ASSIGNED: Final = re.compile(r"(\w+)\s*(=|<-)")
_NOTHING: Final = re.compile(r"(?i:nil|none|null|nobody|nothing)|No[A-Z]\w*")
_ARITHMETIC: Final = r"(?:\.\.|[<>]=|=<|(?<![-<>=:])[<>](?![<>])|[+*%]|-(?!>)|\\[lg]eq|\\div)"


@dataclass(frozen=True, slots=True)
class Action:
    """One disjunct of the next-state relation: its formula, and the names bound around it, each with its set."""

    name: str
    bounds: tuple[tuple[str, str], ...]
    formula: str


@dataclass(frozen=True, slots=True)
class Outline:
    """A spec, as far as its traces are concerned. `guessed` are the constants for which no value was given."""

    module: str
    folders: tuple[Path, ...]
    source: Source
    init: str
    actions: Sequence[Action]
    constants: Mapping[str, str]
    guessed: Sequence[str]
    invariants: Sequence[str]


def read(module: Path, config: Path | None, given: Mapping[str, str], libraries: Sequence[Path]) -> Outline:
    """Outline a module. The `given` constants replace those of its configuration. Raises CannotCheck."""
    if module.suffix != ".tla" or not module.is_file():
        raise CannotCheck(f"{module}: is not a TLA+ module; name a .tla file")
    folders = (module.parent, *libraries)
    source = tla_source.parse(module_texts([*folders, COMMUNITY]), module.stem)
    settings = _settings(config or module.with_suffix(".cfg"), required=config is not None)
    init, step = _init_and_next(source, settings)
    for name in (init, step):
        if name not in source.definitions:
            raise CannotCheck(f"{module}: has no definition of {name}; name INIT and NEXT in a file for --config")
    constants = dict(_constants(settings.get("CONSTANT", ""))) | dict(given)
    guessed = {name: _guess(name, source) for name in source.constants if name not in constants}
    actions = list(_numbered(_actions(source, Action(step, (), step), frozenset())))
    invariants = re.findall(r"\w+", settings.get("INVARIANT", ""))
    return Outline(module.stem, folders, source, init, actions, constants | guessed, list(guessed), invariants)


def _settings(config: Path, *, required: bool) -> dict[str, str]:
    """The sections of a configuration, by their keywords in the singular."""
    if not config.is_file():
        if required:
            raise CannotCheck(f"{config}: no such file; name a configuration of TLC")
        return {}
    text = tla_source.without_comments(config.read_text(encoding="utf-8", errors="replace"))
    text = re.sub(r"\b(CHECK_DEADLOCK|ALIAS|POSTCONDITION)\s+\w+|^ +", "", text, flags=re.MULTILINE)
    settings: dict[str, str] = {}
    for keyword, body in sections(text):
        name = keyword.removesuffix("S")
        settings[name] = f"{settings.get(name, '')} {body}".strip()
    return settings


def _init_and_next(source: Source, settings: Mapping[str, str]) -> tuple[str, str]:
    spec = source.definitions.get(settings.get("SPECIFICATION", "Spec"))
    found = re.search(r"(\w+)\s*/\\\s*\[\]\s*\[\s*(\w+)\s*\]_", spec.body) if spec else None
    init, step = found.groups() if found else ("Init", "Next")
    return settings.get("INIT", init), settings.get("NEXT", step)


def _constants(section: str) -> Iterator[tuple[str, str]]:
    """The constants of a configuration. Model values become what a program can log: strings, or null."""
    pieces = _ASSIGNED.split(section)[1:]
    for name, sign, value in zip(pieces[::3], pieces[1::3], map(str.strip, pieces[2::3]), strict=True):
        yield name, value if sign == "<-" else re.sub(r'"[^"]*"|\w+', lambda word: _loggable(word[0]), value)


def _loggable(word: str) -> str:
    if not word.isidentifier() or word in ("TRUE", "FALSE"):
        return word
    return NULL if _NOTHING.fullmatch(word) else f'"{word}"'


def _guess(name: str, source: Source) -> str:
    """A small value that fits the way in which a constant is used."""
    if (whole := re.sub(r"^Init(ial)?", "", name)) != name and whole in source.constants:
        return whole
    text = "\n".join(definition.body for definition in source.definitions.values())
    if re.search(rf"{_ARITHMETIC}\s*{name}\b|\b{name}\s*{_ARITHMETIC}", text):
        return "3"
    if re.search(rf"(\\in|\\subseteq|SUBSET|Cardinality\(|Seq\()\s*{name}\b|\b{name}\s*(->|\\cup|\\union)", text):
        return "{" + ", ".join(f'"{name[0].lower()}{number}"' for number in (1, 2, 3)) + "}"
    return _loggable(name)


def _actions(source: Source, action: Action, inside: frozenset[str]) -> Iterator[Action]:
    """Split a formula at \\/ and \\E, and follow definitions without parameters as long as they only list actions."""
    match outermost(action.formula):
        case Junction(operator, parts) if operator == OR or len(parts) == 1:
            for part in parts:
                yield from _actions(source, replace(action, formula=part), inside)
        case Exists(bounds, body):
            yield from _actions(source, Action(action.name, action.bounds + bounds, body), inside)
        case _:
            named = source.definitions.get(action.formula.strip())
            if named is not None and named.name not in inside and not (inside and named.is_action):
                yield from _actions(source, Action(named.name, action.bounds, body_of(named)), inside | {named.name})
            else:
                words = (word for _, word in tla_source.tokens(action.formula))
                called = (word for word in words if word in source.definitions and source.is_action(word))
                yield replace(action, name=next(called, action.name))


def _numbered(actions: Iterator[Action]) -> Iterator[Action]:
    seen: Counter[str] = Counter()
    for action in actions:
        seen[action.name] += 1
        yield action if seen[action.name] == 1 else replace(action, name=f"{action.name}_{seen[action.name]}")
