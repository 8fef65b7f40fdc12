"""Finds the actions, variables, constants and invariants of a TLA+ module, for `checker new-spec`."""

import re
from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Final

from checker.errors import CannotCheck
from checker.tla import expression as ex
from checker.tla import pluscal, sany, temporal, tla_source, tlc_config
from checker.tla.actions import Replacements
from checker.tla.expression import Expression, Kind
from checker.tla.libraries import dependencies, module_texts
from checker.tla.literals import NULL
from checker.tla.printer import Printer
from checker.tla.tla_source import Source

_STRING: Final = re.compile(r'"(?:[^"\\\n]|\\.)*"')
_STRING_OR_WORD: Final = re.compile(r'"[^"]*"|\w+')
_NOTHING: Final = re.compile(r"(?i:nil|none|null|nobody|nothing)|No[A-Z]\w*")
_TRANSLATED: Final = "{}.tla here is a copy with the translation of its PlusCal; renew it if the algorithm changes"
_ARITHMETIC: Final = ("..", "<", ">", "\\leq", "\\geq", "+", "-", "-.", "*", "%", "\\div")
_SET_OPERAND: Final = {
    **dict.fromkeys(("\\in", "\\notin", "\\subseteq"), 1),
    **dict.fromkeys(("SUBSET", "Cardinality", "Seq", "$SetOfFcns", "\\union"), 0),
}
"""The index of an operand that must be a set, by operator."""


@dataclass(frozen=True, slots=True)
class Action:
    """A disjunct of a spec's next-state relation.

    `sets` has a (bound name, set) pair for each name that an existential quantifier binds around `formula`. `printer`
    has those names in scope.
    """

    name: str
    sets: tuple[tuple[str, Expression], ...]
    formula: Expression
    printer: Printer = field(compare=False)

    @property
    def bounds(self) -> list[tuple[str, str]]:
        """The TLA+ text of each pair in `sets`."""
        return [(self.printer.scope[name], self.printer.text(members)) for name, members in self.sets]


@dataclass(frozen=True, slots=True)
class Outline:
    """The parts of a TLA+ spec from which `checker new-spec` generates a manifest and a trace module.

    Attributes:
        translations: The translated text of each module whose PlusCal had no translation, by the module's name.
        constants: The TLA+ text of each constant's value, by the constant's name.
        guessed: The names of the constants whose values were guessed, because none was given.
        notes: Notes for the user on how traces are treated differently from the model.
    """

    module: str
    folders: tuple[Path, ...]
    translations: Mapping[str, str]
    source: Source
    specification: str
    init: Sequence[str]
    next: Expression
    actions: Sequence[Action]
    constants: Mapping[str, str]
    guessed: Sequence[str]
    invariants: Sequence[str]
    properties: Sequence[str]
    model_values: Sequence[str]
    notes: Sequence[str]


def read(
    parser: sany.Parser, module: Path, config: Path | None, given: Mapping[str, str], libraries: Sequence[Path]
) -> Outline:
    """Parse a TLA+ module and its TLC configuration, and return its actions, constants and invariants.

    Args:
        config: The configuration, or None for the .cfg file next to the module, if there is one.
        given: The TLA+ values of constants, by name. They override those of the configuration.
        libraries: Further folders and jars to search for modules.

    Raises:
        CannotCheck: A file is missing or invalid, or the spec has no initial predicate and next-state relation.
    """
    if module.suffix != ".tla" or not module.is_file():
        raise CannotCheck(f"{module}: is not a TLA+ module; name a .tla file")
    folders = (module.parent, *libraries)
    texts = dependencies(module_texts(folders), module.stem)
    translations = {
        name: pluscal.translate(parser, name, text).module
        for name, text in texts.items()
        if pluscal.is_untranslated(text)
    }
    source = tla_source.parse(parser, module_texts(folders) | translations, module.stem)
    settings = _config(config or module.with_suffix(".cfg"), source, required=config is not None)
    specification, whole = _specification(module, source, settings)
    assert whole.next is not None
    assigned, replaced = _constants(settings)
    assigned = {
        name: value for name, value in assigned.items() if name != value or name in (*source.constants, *source.levels)
    }
    assigned = _outsiders(source) | assigned | {name: name for name, value in given.items() if name == value}
    given = {name: value for name, value in given.items() if name != value}
    guessed = {name: _guess(name, source) for name in source.constants if name not in {**assigned, **replaced, **given}}
    # An action that the configuration replaces must be called, not copied.
    opaque = source.without({*replaced, *given})
    actions = list(_numbered(_actions(opaque, Action("Next", (), whole.next, source.printer), is_whole=True)))
    copies = [*whole.init, whole.next, *(each for it in actions for each in (it.formula, *dict(it.sets).values()))]
    if name := Replacements(source, module.stem, settings).misapplied_in(ex.all_of(copies)):
        raise CannotCheck(
            f"{module}: its actions are inside an INSTANCE, where a copy would change the replacement of {name}; "
            f"name the module of {name} in the configuration, as in `{name} <- [Module]Other`"
        )
    single = {name: name for name, value in guessed.items() if value == name}
    strings = {each.name for each in source.walk() if each.kind in (Kind.STRING, Kind.FIELD)}
    strings.update(each[1:-1] for each in _STRING.findall("\n".join(guessed.values())))
    strings.update(tlc_config.strings(settings), (action.name for action in actions))
    loggable, model_values = _loggable(assigned | single, strings)
    return Outline(
        module=module.stem,
        folders=folders,
        translations=translations,
        source=source,
        specification=specification,
        init=list(map(source.printer.text, whole.init)),
        next=whole.next,
        actions=actions,
        constants=guessed | loggable | replaced | dict(given),
        guessed=list(guessed),
        invariants=tlc_config.names(settings, "INVARIANT"),
        properties=tlc_config.names(settings, "PROPERTY"),
        model_values=list(model_values.values()),
        notes=[*_notes(source, settings, whole, model_values), *(_TRANSLATED.format(name) for name in translations)],
    )


def arguments(source: Source, formula: Expression) -> Iterator[tuple[str, Expression]]:
    """Yield (parameter name, argument) for the actions that a TLA+ formula, or any of its conjuncts, calls.

    Only arguments that are values are included. Operators and actions are skipped.
    """
    if formula.operator == ex.AND:
        for conjunct in formula.operands:
            yield from arguments(source, conjunct)
    elif (called := source.definitions.get(formula.operator)) and called.body.is_action:
        for name, argument in zip(called.parameters, formula.operands, strict=True):
            if argument.operator != ex.LAMBDA and not argument.is_action:
                yield ex.spelling(name), argument


def _notes(
    source: Source, config: str, whole: temporal.Specification, model_values: Mapping[str, str]
) -> Iterator[str]:
    for keyword, remedy in (("CONSTRAINT", "spec.invariants"), ("ACTION_CONSTRAINT", "spec.properties, as [][A]_vars")):
        for name in tlc_config.names(config, keyword):
            yield f"{keyword} {name} is left out, as it only bounds a model; to demand it of traces, add it to {remedy}"
    for keyword in ("POSTCONDITION", "_POSSIBLE"):
        for name in tlc_config.names(config, keyword):
            yield f"{keyword} {name} is left out, as it concerns a whole search of the model, and not one trace"
    for name, logged in model_values.items():
        if logged != name:
            yield f'log the model value {name} as "{logged}": "{name}" is also a string, a field or an action'
    for part in whole.other:
        yield f"the first run follows only Init and Next, and may violate {part.text(source)}"


def _config(config: Path, source: Source, *, required: bool) -> str:
    if config.is_file():
        text = tlc_config.read(config)
        tlc_config.require_defined(text, str(config), {*source.levels, *source.constants})
        return text
    if required:
        raise CannotCheck(f"{config}: no such file; name a configuration of TLC")
    return ""


def _specification(module: Path, source: Source, config: str) -> tuple[str, temporal.Specification]:
    """Return the formula for `spec.specification`, and its parts. Raises CannotCheck if there is none."""
    named, init, step = ("".join(tlc_config.names(config, keyword)) for keyword in ("SPECIFICATION", "INIT", "NEXT"))
    if not step and (whole := temporal.split(source, source.named(named or "Spec"))):
        return named or "Spec", whole
    remedy = "name INIT and NEXT in a file for --config"
    if named:
        raise CannotCheck(f"{module}: {named} is not of the form Init /\\ [][Next]_vars; {remedy}")
    init, step = init or "Init", step or "Next"
    if not source.variables:
        raise CannotCheck(f"{module}: has no variables, so it has no traces; `checker model` checks its assumptions")
    for name in (init, step):
        if name not in source.levels:
            raise CannotCheck(f"{module}: has no definition of {name}; {remedy}")
    return f"{init} /\\ [][{step}]_TraceVariables", temporal.Specification([source.named(init)], source.named(step), ())


def _constants(config: str) -> tuple[dict[str, str], dict[str, str]]:
    """Return a configuration's `=` assignments and its `<-` replacements, keyed as in a manifest's `spec.constants`."""
    found: dict[str, dict[str, str]] = {"=": {}, "<-": {}}
    for name, arguments, sign, module, value in tlc_config.constants(config):
        if arguments:
            raise CannotCheck(f"a manifest cannot assign to {name}{arguments}; replace the whole of {name} with <-")
        found[sign][f"{module}!{name}" if module else name] = value
    return found["="], found["<-"]


def _outsiders(source: Source) -> dict[str, str]:
    r"""Return a model value for each definition like `CHOOSE v : v \notin S`, which TLC cannot evaluate.

    The keys are those of a manifest's `spec.constants`.
    """
    found = {}
    for name, definition in source.definitions.items():
        if name in source.levels and not definition.parameters and _is_outsider(definition.body):
            instance, _, own = name.rpartition("!")
            found[f"{definition.module}!{own}" if instance else own] = own
    return found


def _is_outsider(value: Expression) -> bool:
    if value.operator != ex.CHOOSE or value.bounds[0].members is not None:
        return False
    [test] = value.operands
    test, operator = (test.operands[0], "\\in") if test.operator == ex.NOT else (test, "\\notin")
    return test.operator == operator and test.operands[0].name in value.binds


def _loggable(values: Mapping[str, str], strings: Collection[str]) -> tuple[dict[str, str], dict[str, str]]:
    """Replace the model values in the values of constants by strings or null, so that a program can log them.

    Returns the new values of the constants, and the string for each model value except the one that became null. A
    model value must differ from every string, so it is renamed if its name is among the spec's `strings`.
    """
    words = dict.fromkeys(word for value in values.values() for word in _STRING_OR_WORD.findall(value))
    names = [word for word in words if word.isidentifier() and word not in ("TRUE", "FALSE")]
    null = next(filter(_NOTHING.fullmatch, names), None)
    logged: dict[str, str] = {}
    for name in (name for name in names if name != null):
        text = name
        while text in strings or text in logged.values():
            text = f"mv_{text}"
        logged[name] = text
    literals = {name: f'"{logged[name]}"' if name in logged else NULL for name in names}
    new = {name: _STRING_OR_WORD.sub(lambda word: literals.get(word[0], word[0]), old) for name, old in values.items()}
    return new, logged


def _guess(name: str, source: Source) -> str:
    """Guess a small TLA+ value for a constant from the way in which the spec uses it.

    A result equal to `name` means that the constant should be a model value.
    """
    if (whole := re.sub(r"^Init(ial)?", "", name)) != name and whole in source.constants:
        return whole
    every = list(source.walk())
    if any(operand.operator == name for each in every if each.operator in _ARITHMETIC for operand in each.operands):
        return "3"
    sets = [bound.members for each in every for bound in each.bounds if bound.members]
    sets += (
        operand for each in every for at, operand in enumerate(each.operands) if _SET_OPERAND.get(each.operator) == at
    )
    if any(each.operator == name for each in sets):
        return "{" + ", ".join(f'"{name[0].lower()}{number}"' for number in (1, 2, 3)) + "}"
    return name


def _actions(source: Source, action: Action, *, is_whole: bool = False) -> Iterator[Action]:
    """Yield the actions of a formula, by splitting it at disjunctions and existential quantifiers.

    Definitions without parameters are expanded as long as they only list other actions. If `is_whole` is true, no
    definition has been expanded yet, and the first is expanded in any case.
    """
    formula = action.formula
    if formula.operator == ex.OR or (formula.operator == ex.AND and len(formula.operands) == 1):
        for part in formula.operands:
            yield from _actions(source, replace(action, formula=part), is_whole=is_whole)
    elif formula.operator == ex.AND and len(lists := [each for each in formula.operands if _lists_actions(each)]) == 1:
        for each in _actions(source, replace(action, formula=lists[0])):
            parts = [each.formula if part is lists[0] else part for part in formula.operands]
            yield replace(each, formula=ex.all_of(parts))
    elif formula.is_bounded_exists and not any(each.is_tuple for each in formula.bounds):
        sets = (*action.sets, *((each.names[0], each.members) for each in formula.bounds if each.members))
        inner = Action(action.name, sets, formula.operands[0], action.printer.binding(formula.binds))
        yield from _actions(source, inner, is_whole=is_whole)
    elif _is_group(source, formula, is_whole=is_whole) and (body := source.expanded(formula)):
        yield from _actions(source, replace(action, name=formula.name.replace("!", "_"), formula=body))
    else:
        called = filter(None, (source.definitions.get(each.operator) for each in formula.walk()))
        names = (ex.spelling(each.name) for each in called if each.body.is_action)
        yield replace(action, name=next(filter(str.isidentifier, names), action.name))


def _lists_actions(formula: Expression) -> bool:
    """Return whether a formula is a choice among named actions, which a history variable's update may stand beside."""
    return formula.operator == ex.OR and all(each.is_action and not each.has_prime for each in formula.operands)


def _is_group(source: Source, call: Expression, *, is_whole: bool) -> bool:
    named = source.definitions.get(call.operator)
    if named is None or "(" in named.name:
        return False
    if named.parameters:  # only a process of PlusCal is followed, to its labels
        return list(map(ex.spelling, named.parameters)) == ["self"] and not named.body.has_prime
    return is_whole or not named.body.has_prime


def _numbered(actions: Iterator[Action]) -> Iterator[Action]:
    seen: Counter[str] = Counter()
    for action in actions:
        seen[action.name] += 1
        yield action if seen[action.name] == 1 else replace(action, name=f"{action.name}_{seen[action.name]}")
