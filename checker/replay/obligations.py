"""Decides what a replay checks besides the actions that events are mapped to: Init, Next, invariants and properties."""

from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from checker.errors import CannotCheck
from checker.support.text import read_text
from checker.tla import expression as ex
from checker.tla import temporal, tlc_config
from checker.tla.actions import calls, free_actions
from checker.tla.expression import Expression, canonical
from checker.tla.implication import Goal
from checker.tla.tla_source import Source
from checker.trace.manifest import Manifest, Refinement
from checker.trace.mapping import Spec, listed
from checker.verdict.scope import Detail, SpecScope

_SAFETY_OF: Final = "TraceSafetyOf_"
_OTHER_CONJUNCTS: Final = "TraceSpecification"
_ACTIONS: Final = "the action of each event"
_NOT_FOUND: Final = "none found; see spec.specification"
_REPLACED: Final = "replaced in spec.constants"
_NEEDS_MODEL: Final = "needs `checker model`"
_UNRECOGNISED: Final = "not recognised as safety or liveness"
_NOT_FAIRNESS: Final = "liveness other than WF or SF"
_SPECIFICATION: Final = "the specification"
EVENT: Final = "e#event"
"""The bound name that stands for the event `e` in the trees of a manifest's formulas."""
UNLOGGED: Final = ""
"""The name that stands for a kind of event where the steps are those of [unlogged]."""


class Promise(NamedTuple):
    """An invariant or a conjunct of a property, as a formula about the first state, each state or each step."""

    rule: str
    name: str
    kind: temporal.Kind
    formula: str


@dataclass(frozen=True, slots=True)
class Formulas:
    """The parsed formulas of a manifest's [spec]. They may mention `EVENT`.

    `steps` has the action of each step by the kind of event. It is empty if `spec.check_next` is true.
    """

    specification: Expression
    init: Sequence[Expression]
    steps: Mapping[str, Sequence[Expression]]


@dataclass(frozen=True, slots=True)
class Obligations:
    """The TLA+ formulas that a generated trace module must check, besides the action of each event.

    Attributes:
        init: The conjuncts of the initial predicate.
        next: The next-state relation, or None if TLC is not to evaluate it.
        conditions: The side conditions that TLC evaluates instead of `next` (checker/tla/implication.py), by the kind
            of event and the number of its step, from 1. Those that always hold are left out.
        subscript: The `vars` of `[Next]_vars`, or None for all variables.
        invariants: The names of the state predicates that must hold in every state.
        properties: The conjuncts of each PROPERTY by name. The list is empty if the spec already defines the property.
        promises: The invariants and properties once more, in the form in which a search evaluates them.
        checks: The summary for the verdict of what is and is not checked.
    """

    init: tuple[str, ...]
    next: str | None
    conditions: dict[tuple[str, int], str]
    subscript: str | None
    invariants: tuple[str, ...]
    properties: dict[str, list[str]]
    promises: tuple[Promise, ...]
    checks: SpecScope


def of_mapping(manifest: Manifest, spec: Spec, source: Source, formulas: Formulas) -> Obligations:
    """Return the initial predicate, next-state relation and properties to check for a manifest with a [spec] section.

    Raises CannotCheck if the manifest names an undefined formula, or a specification that has no Init and Next.
    """
    whole = temporal.specification(source, formulas.specification)
    init, printer = whole.init, source.printer.binding([EVENT])
    if spec.specification != "Spec" and not temporal.split(source, formulas.specification):
        raise CannotCheck(
            f"{manifest.path}: spec.specification is {spec.specification!r}; give a formula like Init /\\ [][Next]_vars"
        )
    first = listed(spec.init) or tuple(map(printer.text, init)) or ("Init",)
    conditions = None if spec.check_next else _side_conditions(source.without(spec.constants), whole, formulas)
    checked, not_checked = [_ACTIONS], {}
    if any(manifest.kinds[kind].transition.snapshot for kind in spec.initial):
        not_checked["Init"] = "a snapshot gives the initial state"
    elif any(_is_replaced(spec, source, each) for each in init):
        not_checked["Init"] = _REPLACED
    elif init and _normalized(init) <= _normalized(formulas.init or init):
        checked += sorted(set(map(source.text, init)))
    else:
        not_checked["Init"] = "spec.init replaces it" if init else _NOT_FOUND
    if whole.next is None:
        not_checked["Next"] = _NOT_FOUND
    elif _is_replaced(spec, source, whole.next):
        not_checked["Next"] = _REPLACED
    elif spec.check_next or conditions is not None:
        checked.append(source.text(whole.next))
    else:
        not_checked["Next"] = "spec.check_next is false"
    properties: dict[str, list[str]] = {}
    promised = [(_SPECIFICATION, part) for part in whole.other]
    copied = [*(() if spec.init else init), *filter(None, [whole.next]), *(conditions or {}).values()]
    copied += (part.formula for part in whole.other if part.is_safety)
    if safety := [part for part in whole.other if part.is_safety]:
        properties[_OTHER_CONJUNCTS] = [printer.text(part.formula) for part in safety]
        checked += (_quoted(source, part, _SPECIFICATION) for part in safety)
    for part in whole.other:
        if not part.is_safety:
            not_checked[_quoted(source, part, _SPECIFICATION)] = (
                _NOT_FAIRNESS if part.kind == "liveness" else _UNRECOGNISED
            )
    is_covered = not not_checked and not _altered(source, whole, spec.constants)
    _require_definitions(manifest, spec, source)
    invariants, named = list(spec.invariants), list[str]()
    checked += spec.invariants
    for name in spec.properties:
        written = temporal.parts(source, source.named(name))
        parts = _in_every_state(source, written, init)
        if parts != written and source.levels[name] <= ex.Level.STATE:
            invariants.append(name)
        elif conjuncts := [part.formula for part in parts if part.is_safety]:
            promised += ((name, part) for part in parts)
            is_whole = parts == written and temporal.is_safety(source, name)
            properties[name if is_whole else _SAFETY_OF + name] = [] if is_whole else list(map(printer.text, conjuncts))
            copied += conjuncts if manifest.may_search or not is_whole else ()
        covered, omitted = _scope_of_property(source, name, parts)
        checked += covered
        named += covered if name not in invariants else ()
        not_checked |= omitted
    _require_replaceable(manifest, spec, source, copied)
    not_checked |= dict.fromkeys(spec.unchecked, "spec.unchecked names it")
    not_checked["deadlock"] = Detail(_NEEDS_MODEL)  # no trace can show one
    for name in spec.constants:
        if name not in source.constants:
            not_checked[f"the definition of {name}"] = _REPLACED
    checks = SpecScope(
        manifest.name, tuple(checked), not_checked, is_covered, invariants=tuple(invariants), properties=tuple(named)
    )
    promises = [Promise("invariant", name, "invariant", name) for name in invariants]
    for name, part in promised if manifest.may_search else ():
        if part.is_safety:
            formula = printer.text(part.formula if part.kind == "initial" else part.formula.operands[0])
            is_alone = name != _SPECIFICATION and sum(name == other for other, _ in promised) == 1
            promises.append(Promise("property", name if is_alone else _quoted(source, part, name), part.kind, formula))
    return Obligations(
        init=first,
        next=printer.text(whole.next) if whole.next and spec.check_next else None,
        conditions={step: printer.text(each) for step, each in (conditions or {}).items() if each != ex.TRUE},
        subscript=printer.operand(whole.subscript) if whole.subscript else None,
        invariants=tuple(invariants),
        properties=properties,
        promises=tuple(promises),
        checks=checks,
    )


def of_trace_module(manifest: Manifest, source: Source, config: str) -> SpecScope:
    """Return the summary of which parts of a spec a hand-written trace module does and does not check.

    `config` is the text of the module's TLC configuration. Init and Next count as checked if they are parts of a
    PROPERTY, or if they follow from the manifest's `refines`. Raises CannotCheck if a PROPERTY is a state predicate.
    """
    invariants, properties = tlc_config.names(config, "INVARIANT"), tlc_config.names(config, "PROPERTY")
    init = temporal.specification(source, source.named("Spec")).init if properties else ()
    for name in (name for name in properties if source.levels.get(name) == ex.Level.STATE):
        if not _is_initial(source, source.named(name), init):
            raise CannotCheck(
                f"{manifest.trace_config}: the PROPERTY {name} is a state predicate, which TLC would check only in the "
                "first state; list it under INVARIANT"
            )
    safety = [name for name in properties if temporal.is_safety(source, name)]
    if manifest.refines:
        gaps = {_refined(each, source, config): _gap(manifest, each, source, config) for each in manifest.refines}
    else:
        missing = f"{manifest.trace_config.name} has no PROPERTY Spec"
        if "Spec" not in source.levels:
            missing = f"define Spec, and add PROPERTY Spec to {manifest.trace_config.name}"
        gaps = {name: "" if is_part else missing for name, is_part in _parts_of_spec(source, safety).items()}
        altered = _altered(source, temporal.specification(source, source.named("Spec")), tlc_config.assignments(config))
        gaps |= {f"the definition of {name}": f"replaced in {manifest.trace_config.name}" for name in sorted(altered)}
    shown = (name for name, gap in gaps.items() if not gap)
    checked = (_ACTIONS, *shown, *invariants, *safety)
    not_checked = {name: gap for name, gap in gaps.items() if gap}
    not_checked |= {name: _NEEDS_MODEL for name in properties if name not in safety}
    not_checked["deadlock"] = Detail(_NEEDS_MODEL)
    return SpecScope(
        manifest.name, checked, not_checked, not any(gaps.values()), invariants=invariants, properties=tuple(safety)
    )


def replaced_definitions(source: Source, config: str) -> dict[str, str]:
    """Return the definitions of a spec that a TLC configuration overrides, such as `{"Subsets": "<- AnySet"}`.

    The values of declared constants are left out.
    """
    return {name: value for name, value in tlc_config.assignments(config).items() if name in source.levels}


def title(name: str) -> str:
    """Return the name to show to the user for a PROPERTY, whose name in the configuration may have been generated."""
    return _SPECIFICATION if name == _OTHER_CONJUNCTS else name.removeprefix(_SAFETY_OF)


def _require_definitions(manifest: Manifest, spec: Spec, source: Source) -> None:
    for key, names in {"spec.invariants": spec.invariants, "spec.properties": spec.properties}.items():
        for name in (name for name in names if name not in source.levels):
            config = manifest.spec_config
            advice = f"; if it is from {config}, correct that file or list it in spec.unchecked" if config else ""
            raise CannotCheck(f"{manifest.path}: {key}: {spec.module} has no definition of {name!r}{advice}")


def _in_every_state(source: Source, parts: Sequence[temporal.Part], init: Sequence[Expression]) -> list[temporal.Part]:
    """Return the conjuncts of a property, with `[]P` in place of each state predicate `P`.

    A state predicate stays an initial predicate if it is the spec's own, or if the property has a conjunct `[][A]_v`,
    and so is a specification itself.
    """
    if any(part.kind == "action" for part in parts):
        return list(parts)
    return [
        temporal.Part("invariant", ex.built_in("[]", part.formula), is_rewritten=True)
        if part.kind == "initial"
        and part.formula.level == ex.Level.STATE
        and not _is_initial(source, part.formula, init)
        else part
        for part in parts
    ]


def _is_initial(source: Source, formula: Expression, init: Sequence[Expression]) -> bool:
    """Return whether a state predicate is a conjunct of the initial predicate, or another name for one."""
    return not _normalized(init).isdisjoint(_normalized([formula, source.expanded(formula) or formula]))


def _require_replaceable(manifest: Manifest, spec: Spec, source: Source, copied: Iterable[Expression]) -> None:
    """Raise CannotCheck if a formula that is copied out of an instance names a definition that the manifest replaces.

    Within the instance, TLC uses the replacement of `Name`. In a copy, which says `I!Name`, TLC would use the original,
    unless the replacement is for `Module!Name`.
    """
    members = source.definitions.keys() & {name for each in copied for name in each.names(ex.Kind.DEFINITION)}
    for member in sorted(name for name in members if "!" in name):
        name, module = ex.spelling(member), source.definitions[member].module
        is_same = name in source.definitions and source.definitions[name].module == module
        if is_same and name in spec.constants and f"{module}!{name}" not in spec.constants:
            raise CannotCheck(
                f"{manifest.path}: spec.constants replaces {name}, but TLC would not apply that to {member}; give "
                f'"{module}!{name}" the same value'
            )


def _is_replaced(spec: Spec, source: Source, formula: Expression) -> bool:
    """Return whether a formula applies a definition that `spec.constants` replaces, perhaps within its module."""
    definition = source.definitions.get(formula.operator)
    qualified = f"{definition.module}!{ex.spelling(definition.name)}" if definition else ""
    return formula.operator in spec.constants or qualified in spec.constants


def _altered(source: Source, whole: temporal.Specification, replaced: Iterable[str]) -> set[str]:
    """Return the replaced definitions that make a specification another one. A replaced constant only sizes it."""
    parts = filter(None, (*whole.init, whole.next, whole.subscript, *(part.formula for part in whole.other)))
    used = source.definitions.keys() & {each.operator for each in source.behind(*parts)}
    with_state = {ex.spelling(name) for name in used if source.definitions[name].body.level > ex.Level.CONSTANT}
    return with_state.intersection(map(ex.spelling, replaced))


def _side_conditions(
    source: Source, whole: temporal.Specification, formulas: Formulas
) -> dict[tuple[str, int], Expression] | None:
    """Return the condition under which each step of each event satisfies `[Next]_vars`, or None if one has none."""
    if whole.next is None:
        return None
    goal = Goal(source, list(calls(source, whole.next)), subscript=whole.subscript or source.all_variables)
    conditions = {}
    for kind, steps in formulas.steps.items():
        for number, step in enumerate(steps, 1):
            condition = goal.condition(step)
            if condition is None or not source.can_print(condition, [EVENT]):
                return None
            conditions[kind, number] = condition
    return conditions


def _parts_of_spec(source: Source, properties: Sequence[str]) -> dict[str, bool]:
    """Return, for each conjunct of Spec, whether one of these properties has that conjunct."""
    whole = temporal.specification(source, source.named("Spec"))
    parts = [part for name in properties for part in temporal.parts(source, source.named(name))]
    found = _normalized(part.formula for part in parts)
    boxes = (part.formula.operands[0].operands for part in parts if part.kind == "action")
    steps = _normalized(step for step, kept in boxes if canonical(kept) == canonical(whole.subscript or kept))
    return {
        "Init": bool(whole.init) and _normalized(whole.init) <= found,
        "Next": whole.next is not None and canonical(whole.next) in steps,
        **{_quoted(source, part, _SPECIFICATION): canonical(part.formula) in found for part in whole.other},
    }


def _replaced_in(specification: str, source: Source, config: str) -> dict[str, str]:
    words = set(map(ex.spelling, {each.operator for each in source.behind(source.named(specification))}))
    return {name: value for name, value in replaced_definitions(source, config).items() if name in words}


def _refined(refinement: Refinement, source: Source, config: str) -> str:
    """Return what a refinement claims, as the verdict words it."""
    replaced = _replaced_in(refinement.specification, source, config)
    variant = "".join(f" with {name} {value}" for name, value in replaced.items())
    by_model = f" (by the model {Path(refinement.model).stem})" if refinement.model else ""
    return f"Init and Next of {refinement.specification}{variant}{by_model}"


def _gap_of_model(manifest: Manifest, refinement: Refinement, source: Source, config: str) -> str:
    """Return why the model of a refinement does not fit it, or "" if it does. The model is read, but not run."""
    path = manifest.path.parent / refinement.model
    model = read_text(path) if path.is_file() else ""
    if refinement.specification not in tlc_config.names(model, "PROPERTY"):
        return f"there is no such model with PROPERTY {refinement.specification}"
    if not _replaced_in(refinement.specification, source, config).items() <= tlc_config.assignments(model).items():
        return "the model does not replace the same definitions"
    return ""


def _free_operators(source: Source, formulas: Sequence[Expression]) -> set[str]:
    """Return the operators that imply each of these formulas, whatever their arguments."""
    named = (source.definitions.get(formula.operator) for formula in formulas)
    allowed = [free_actions(definition.body) if definition else set() for definition in named]
    return set.intersection(*allowed) if allowed else set()


def _gap(manifest: Manifest, refinement: Refinement, source: Source, config: str) -> str:
    """Return why a refinement is not established, or "" if it is."""
    if refinement.model and (gap := _gap_of_model(manifest, refinement, source, config)):
        return gap
    whole = temporal.split(source, source.named(refinement.specification))
    own = temporal.split(source, source.named("".join(tlc_config.names(config, "SPECIFICATION"))))
    if whole is None or whole.other or own is None or own.next is None:
        return "both it and the trace module's SPECIFICATION must have the form Init /\\ [][Next]_vars"
    assert whole.next and whole.subscript
    replaced = replaced_definitions(source, config).keys()
    source = source.without(replaced)
    inits = {refinement.init} if refinement.model else _free_operators(source, whole.init)
    actions = set(refinement.actions) or _free_operators(source, [whole.next])
    is_resumed = source.named("IsResumed", source.named("trace"))
    if not any(map(Goal(source, operators=inits - replaced, false=[is_resumed]).follows_from, own.init)):
        return f"{manifest.trace_module} may begin without {refinement.init or 'Init'}"
    if not Goal(source, operators=actions - replaced, subscript=whole.subscript).follows_from(own.next):
        allowed = "refines.actions" if refinement.model else "Next with any arguments"
        return f"{manifest.trace_module} may change {source.text(whole.subscript)} by a step that is not in {allowed}"
    return ""


def _scope_of_property(source: Source, name: str, parts: Sequence[temporal.Part]) -> tuple[list[str], dict[str, str]]:
    """Return the parts of a property that a replay checks, and a mapping from each unchecked part to the reason."""
    safety = [part for part in parts if part.is_safety]
    unrecognised = {_quoted(source, part, name): _UNRECOGNISED for part in parts if part.kind == "unrecognised"}
    has_liveness = any(part.kind in ("fairness", "liveness") for part in parts)
    liveness = {f"the liveness part of {name}": _NEEDS_MODEL} if has_liveness else {}
    if unrecognised:
        return [_quoted(source, part, name) for part in safety], unrecognised | liveness
    if not safety:
        return [], {name: _NEEDS_MODEL}
    return [f"the safety part of {name}" if has_liveness else name], liveness


def _quoted(source: Source, part: temporal.Part, whole: str) -> str:
    return f"`{part.text(source)}` in {whole}"


def _normalized(formulas: Iterable[Expression]) -> set[Hashable]:
    return set(map(canonical, formulas))
