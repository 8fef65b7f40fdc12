"""Finds which actions of a spec's next-state relation an accepted run has taken.

Usually the kind of an event decides its action, so the syntax tree and the counts of events are enough. If an event
leaves a choice, TLC replays the traces once more, and notes the actions along one accepted behaviour of each. That
replay is separate, so that its failure cannot change a verdict.

A guess is not evidence. Guessed steps never count, and in a search an action counts only if no behaviour fits without
it.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple, cast

from checker.errors import CannotCheck
from checker.replay.coverage import ALL
from checker.replay.driver import UNLOGGED
from checker.replay.obligations import EVENT
from checker.replay.replay import Replay
from checker.tla import expression as ex
from checker.tla import temporal, tlc_config
from checker.tla.actions import Disjunct, calling, expanded_to, named_actions
from checker.tla.expression import Bound, Expression, Kind, canonical
from checker.tla.marks import Mark
from checker.tla.tla_source import Source
from checker.tla.tla_value import Set, parse
from checker.trace.manifest import GENERATED_MODULE
from checker.trace.pack import PackedTrace

EVENTS_MAX: Final = 20_000
"""The number of events that are replayed again. An action that only later events may have taken stays unknown."""
TIMEOUT_S: Final = 60.0
_TAKEN: Final = Mark("taken")
_NOTING: Final = r"""VARIABLE taken__
Init__ == {init} /\ taken__ = {{}}
Next__ == {step} /\ taken__' = taken__ \cup {taken}
View__ == {view}
Report__ == cursor <= Len(Traces[trace]) \/ {report}"""
_AVOIDED, _SEARCHED = Mark("avoided"), Mark("searched")
_AVOIDING: Final = rf"""VARIABLE avoided__
Init__ == avoided__ \in {{{{{{numbers}}}}}} /\ TraceSearchInit
Next__ ==
    /\ cursor = 0 => {_SEARCHED.print("avoided__", "trace")}
    /\ TraceSearch /\ UNCHANGED avoided__ /\ ({{avoids}}) = TRUE
Report__ == cursor <= Len(Traces[trace]) \/ {_AVOIDED.print("avoided__", "trace")}"""


class _Calls(NamedTuple):
    """The actions that every step of a formula takes, and those that some of its steps may take."""

    certain: frozenset[str] = frozenset()
    possible: frozenset[str] = frozenset()


def actions_taken(replay: Replay, *, may_replay: bool = True) -> dict[str, bool | None]:
    """Return whether an accepted replay has taken each action of the spec, or None where that is not known.

    If the spec has no next-state relation, the kinds of events stand for its actions. If `may_replay` is false,
    TLC is not run, and only the syntax tree decides.
    """
    manifest, config = replay.manifest, replay.driver.config
    source = replay.driver.source
    occurs = {kind: bool(row[ALL]) for kind, row in replay.coverage.table().items()}
    actions = spec_actions(replay)
    own = replay.driver.specification
    if not actions or own is None or own.next is None:
        return dict(occurs)
    names = frozenset(each.name for each in actions)
    source = source.without(tlc_config.assignments(config))
    is_search = replay.driver.is_search
    step = expanded_to(source, _replaying(source) if is_search else own.next, names | {"Kind"})
    certain, possible, has_unnamed_steps = set[str](), set[str](), False
    for kind in (kind for kind in manifest.kinds.values() if occurs[kind.name]):
        formula = expanded_to(source, source.named(kind.replay, ex.bound_name(EVENT)), names) if manifest.spec else step
        calls = _calls(source, formula, names, kind.name) or _Calls()
        if not (manifest.spec and kind.name in manifest.spec.initial):
            certain |= calls.certain
        possible |= calls.possible
        has_unnamed_steps |= not calls.certain and (bool(kind.transition.steps) or not manifest.spec)
    tests = {name: calling(step, name) or ex.FALSE for name in possible - certain}
    # Unless the checker has derived Next from the calls, a formula may take an action without calling it.
    evaluates_next = manifest.spec is not None and manifest.spec.check_next
    is_derived = replay.driver.checks.covers_specification and bool(manifest.spec or manifest.refines)
    if has_unnamed_steps and evaluates_next:
        tests = _with_changes(replay, tests, (each for each in actions if each.name not in certain))
    noted = _forced(replay, tests) if is_search and may_replay else None
    found = dict.fromkeys(certain, True) | (noted or (_noted(replay, tests) if may_replay else dict.fromkeys(tests)))
    is_complete = not has_unnamed_steps or evaluates_next or is_derived
    return {each.name: found.get(each.name, False) if is_complete else found.get(each.name) or None for each in actions}


def guessed_actions(replay: Replay) -> list[str]:
    """Return the actions of the spec that TLC may take without an event, by [unlogged] or by a step that repeats.

    A guessed formula that calls no action of the spec is named by its place in the manifest.
    """
    manifest, source, names = replay.manifest, replay.driver.source, frozenset(action_names(replay))
    formulas: dict[str, Expression] = {}
    if manifest.unlogged:
        body = source.definitions[UNLOGGED].body
        formulas |= {f"unlogged.actions.{at}": each for at, each in enumerate(body.operands or [body], 1)}
    for kind in manifest.kinds.values():
        if any(step.repeat for step in kind.transition.steps):
            steps = zip(kind.transition.steps, source.definitions[kind.replay].conjuncts[-1].operands, strict=True)
            formulas |= {f"{kind.name}.steps.{at}": each for at, (step, each) in enumerate(steps, 1) if step.repeat}
    found = set[str]()
    for place, formula in formulas.items():
        called = _outermost_actions(source, formula)
        found |= (called & names) or {name for name in names if called & source.used_by([name])} or {place}
    return sorted(found)


def _outermost_actions(source: Source, formula: Expression) -> set[str]:
    """Return the spec's operators on steps that a formula of the manifest calls, directly or by its own definitions."""
    called, waiting = set[str](), [formula]
    for each in (each for body in waiting for each in body.walk()):  # the list grows
        if (definition := source.definitions.get(each.operator)) and each.is_action and each.name not in called:
            called.add(each.name)
            waiting += [definition.body] if definition.module == GENERATED_MODULE else []
    return {name for name in called if source.definitions[name].module != GENERATED_MODULE}


def only_stutters(replay: Replay, taken: Mapping[str, bool | None]) -> bool:
    """Return whether an accepted replay has never left its initial state, which every spec allows.

    `taken` is the result of `actions_taken`. TLC is asked only if no action in it has a primed variable. The result is
    false for a spec without a next-state relation, and if TLC cannot decide.
    """
    source = replay.driver.source
    own = replay.driver.behaviour
    actions = spec_actions(replay)
    steps = source.behind(*(each.closed for each in actions if taken.get(each.name)))
    if not actions or own is None or any(each.operator == ex.PRIME for each in steps):
        return False
    return _noted(replay, {"changes": _changes(replay)})["changes"] is False


def spec_actions(replay: Replay) -> list[Disjunct]:
    """Return the actions of the spec's next-state relation."""
    return [each for relation in _relations(replay) for each in named_actions(replay.driver.source, relation)]


def action_names(replay: Replay) -> set[str]:
    """Return the names of the actions of the spec's next-state relation."""
    return {each.name for each in spec_actions(replay)}


def _changes(replay: Replay) -> Expression:
    return ex.built_in(ex.NOT, ex.built_in(ex.UNCHANGED, replay.driver.source.named("TraceVariables")))


def _replaying(source: Source) -> Expression:
    """Return the formula that a step of the search replays its event."""
    event = ex.built_in("$SetEnumerate", source.named("TraceEvent", source.named("TraceStepEvent")))
    return ex.built_in(ex.EXISTS, source.named("TraceReplay", ex.bound_name(EVENT)), bounds=[Bound((EVENT,), event)])


def _relations(replay: Replay) -> Iterator[Expression]:
    manifest, source = replay.manifest, replay.driver.source
    names = [manifest.spec.specification] if manifest.spec else [each.specification for each in manifest.refines]
    return filter(None, (temporal.specification(source, source.named(name)).next for name in names or ["Spec"]))


def _calls(source: Source, formula: Expression, actions: frozenset[str], kind: str) -> _Calls | None:
    """Return the calls of an expanded formula for an event of this kind, or None if the formula is then false."""
    match formula.operator, formula.operands:
        case ex.AND | ex.EXISTS, parts:
            total = _Calls()
            for part in parts:
                if (calls := _calls(source, part, actions, kind)) is None:
                    return None
                total = _Calls(total.certain | calls.certain, total.possible | calls.possible)
            return total
        case (ex.OR, (*branches,)) | (ex.IF, (_, *branches)):
            if not (found := [calls for each in branches if (calls := _calls(source, each, actions, kind))]):
                return None
            certain, possible = zip(*found, strict=True)
            return _Calls(frozenset.intersection(*certain), frozenset.union(*possible))
        case "=", (left, right) if _is_kind_of_next_event(source, left) and right.operator.startswith("K_"):
            return _Calls() if right.operator == f"K_{kind}" else None
        case name, _ if name in actions:
            return _Calls(frozenset([name]), frozenset([name]))
    return _Calls(possible=actions & formula.names(Kind.DEFINITION))


def _is_kind_of_next_event(source: Source, expression: Expression) -> bool:
    if expression.operator != "Kind":
        return False
    trace = ex.built_in(ex.APPLY, source.named("Traces"), source.named("trace"))
    event = source.expanded(expression.operands[0]) or expression.operands[0]
    return canonical(event) == canonical(ex.built_in(ex.APPLY, trace, source.named("cursor")))


def _with_changes(
    replay: Replay, tests: Mapping[str, Expression], actions: Iterable[Disjunct]
) -> dict[str, Expression]:
    """Return the tests, extended so that a step also counts for an action if it changes the state in that way."""
    changes, extended = _changes(replay), dict(tests)
    for action in actions:
        extended[action.name] = ex.any_of([extended.get(action.name, ex.FALSE), ex.all_of([changes, action.closed])])
    return extended


def _noted(replay: Replay, tests: Mapping[str, Expression]) -> dict[str, bool | None]:
    """Replay the traces again, and return whether the test of each action held for a step, or None if unknown."""
    if not tests:
        return {}
    packed = list(replay.first_segments(EVENTS_MAX))
    config = f"{replay.driver.pruning}INIT Init__ NEXT Next__ VIEW View__ CONSTRAINT Report__"
    try:
        definitions = _noting(replay, list(tests.values()))
        outcome, _ = replay.run_beside(packed, "TraceActions", definitions, config, TIMEOUT_S, extends_config=False)
    except CannotCheck:
        return dict.fromkeys(tests)
    ends = dict(_TAKEN.found_in(outcome.printed))
    numbers = {number for text in ends.values() for number in cast(Set, parse(text)).members}
    is_complete = len(ends) == len(packed) and _is_whole(packed)
    return {name: number in numbers or (False if is_complete else None) for number, name in enumerate(tests)}


def _forced(replay: Replay, tests: Mapping[str, Expression]) -> dict[str, bool | None]:
    """Return whether each test holds for a logged step of every behaviour that fits the traces, or None if unknown."""
    source = replay.driver.source
    tests = {name: ex.all_of([source.named("TraceIsLogged"), each]) for name, each in tests.items()}
    found = _noted(replay, tests)
    if not (taken := [name for name in tests if found[name]]):
        return found
    packed = list(replay.first_segments(EVENTS_MAX))
    avoids = (f"(avoided__ = {at} => ~{source.printer.operand(tests[name])})" for at, name in enumerate(taken))
    definitions = _AVOIDING.format(numbers=", ".join(map(str, range(len(taken)))), avoids="\n        /\\ ".join(avoids))
    config = f"{replay.driver.pruning}INIT Init__ NEXT Next__ CONSTRAINT Report__"
    outcome, _ = replay.run_beside(packed, "TraceAvoiding", definitions, config, TIMEOUT_S, extends_config=False)
    searched, avoided = (set(mark.found_in(outcome.printed)) for mark in (_SEARCHED, _AVOIDED))
    forced = {number for number, _ in searched - avoided}
    is_complete = outcome.finished and _is_whole(packed)
    return found | {name: at in forced or (False if is_complete else None) for at, name in enumerate(taken)}


def _is_whole(packed: Sequence[PackedTrace]) -> bool:
    return sum(len(each.rows) for each in packed) < EVENTS_MAX


def _noting(replay: Replay, tests: Sequence[Expression]) -> str:
    """Return TLA+ definitions that collect the numbers of the tests that have held. Raises CannotCheck."""
    source = replay.driver.source
    operand = source.printer.operand
    taken = (f"(IF {n} \\notin taken__ /\\ {operand(each)} THEN {{{n}}} ELSE {{}})" for n, each in enumerate(tests))
    if (own := replay.driver.behaviour) is None:
        raise CannotCheck("the trace module cannot be extended")
    return _NOTING.format(
        init=own.init,
        step=own.step,
        taken="\n \\cup ".join(taken),
        view=own.view,
        report=_TAKEN.print("trace", "taken__"),
    )
