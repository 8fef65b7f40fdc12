r"""Decides what becomes of each conjunct of a configuration's invariants, constraints, properties and postconditions.

Every module has its own way to report that the log was consumed, and some ways fail on a good log by design. The
checker decides that by the position, and sets such a conjunct aside. Every other conjunct is checked, or else prevents
acceptance. Splitting only classifies: TLC gets the largest formulas that lose no conjunct, as their author wrote them.

A conjunct is recognised by its *shape*: its disjuncts in words, sorted and joined by "or". For example,
`l <= Len(Log) => ENABLED Next` has the shape "enabled or ended". The word for any unknown formula is "other".
"""

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from checker.errors import CannotCheck
from checker.tla import expression as ex
from checker.tla import temporal, tlc_config
from checker.tla.actions import Replacements
from checker.tla.expression import Expression, Kind, Level, canonical
from checker.tla.tla_source import Source
from checker.trace_module.inputs import EXIT_REGISTER, register_of
from checker.trace_module.position import Position, unfolded

_STOPPING: Final = ("unfinished", "exit or unfinished")
"""The shapes of the invariants and constraints with which plain TLC explores no state after the last event."""
_PROGRESS: Final = {
    "INVARIANT": (*_STOPPING, "enabled or ended", "ended or queue"),
    "CONSTRAINT": _STOPPING,
    "PROPERTY": (
        "<>(ended)",
        "<>([](ended))",
        "[](<>(ended))",
        "[](<>(ended) or ended)",
        "[]([](ended or queue) or ended)",
    ),
    "POSTCONDITION": ("diameter",),
}
KEYWORDS: Final = tuple(_PROGRESS)
_AT_END: Final = {(">", 0): "ended", ("=", 1): "ended", ("\\leq", 0): "unfinished", ("/=", 1): "unfinished"}
_NEGATED: Final = {"ended": "unfinished", "unfinished": "ended"}
_ONLY_PROGRESS: Final = "it concerns only progress through the log, which the checker decides by the position"
_INSEPARABLE: Final = (
    "the checker must split {name} inside an INSTANCE, which would change where the configuration replaces {replaced}; "
    "in the instantiated module, give the conjuncts to check a name of their own"
)


@dataclass
class Formulas:
    """The conjuncts of a configuration's formulas, sorted by what the checker does with them.

    Attributes:
        kept: The keyword, the name in the configuration and the tree of each formula that TLC gets.
        goals: The name and the formula of each condition on the states after the last event.
        set_aside: The reason why a conjunct is not checked, by its description.
        undecided: A message for each conjunct that cannot be checked. No log may be accepted while there is one.
        stops_at_end: Whether plain TLC would take no step after the last event.
        counts_steps: Whether the module's own test of progress demands a step for each event.
    """

    kept: list[tuple[str, str, Expression]] = field(default_factory=list)
    goals: list[tuple[str, Expression]] = field(default_factory=list)
    set_aside: dict[str, str] = field(default_factory=dict)
    undecided: list[str] = field(default_factory=list)
    stops_at_end: bool = False
    counts_steps: bool = False

    @property
    def checked(self) -> tuple[str, ...]:
        """The names of the formulas of which at least one conjunct is checked."""
        names = [name for keyword, name, _ in self.kept if keyword != "CONSTRAINT"]
        return tuple(dict.fromkeys([*names, *(name for name, _ in self.goals)]))


class _Conjunct(NamedTuple):
    """`names` has the definitions that lead to the conjunct, beginning with the one in the configuration.

    `within` has the formulas that were split to reach the conjunct, outermost first.
    """

    keyword: str
    names: tuple[str, ...]
    formula: Expression
    within: tuple["_Conjunct", ...] = ()


def sort_formulas(
    source: Source, replacements: Replacements, position: Position, step: Expression, set_aside: Collection[str]
) -> Formulas:
    """Sort the conjuncts of a configuration whose next-state relation is `step`.

    A name in `set_aside` removes those of its conjuncts that cannot be checked or, if there are none, all of them.
    Raises CannotCheck if such a name is no formula of the configuration, nor a conjunct of one.
    """
    config, shapes, result = replacements.config, _Shapes(source, position, step), Formulas()
    wholes = [
        _Conjunct(word, (name,), source.named(name)) for word in KEYWORDS for name in tlc_config.names(config, word)
    ]
    conjuncts = [each for whole in wholes for each in _conjuncts(source, whole)]
    if unknown := set(set_aside).difference(*(each.names for each in conjuncts)):
        raise CannotCheck(f"--set-aside is {min(unknown)!r}; name a formula of the configuration, or a conjunct of one")
    progress = {each: shape for each in conjuncts if (shape := shapes.of(each.formula)) in _PROGRESS[each.keyword]}
    obstacles = {each: why for each in conjuncts if each not in progress and (why := _obstacle(shapes, each))}
    entirely = set(set_aside).difference(*(each.names for each in obstacles))
    kept = []
    for each in conjuncts:
        name, text = each.names[0], source.text(each.formula)
        description = name if text == name else f"{text} in {name}"
        if each in progress:
            result.set_aside[description] = _ONLY_PROGRESS
            result.stops_at_end |= progress[each] in _STOPPING
            result.counts_steps |= progress[each] == "diameter"
        elif set(each.names).intersection(set_aside if each in obstacles else entirely):
            result.set_aside[description] = "--set-aside names it"
        elif each in obstacles:
            result.undecided.append(
                f"the checker cannot evaluate {description}, which {obstacles[each]}; "
                f"check it with plain TLC, and pass --set-aside {each.names[-1]}"
            )
        elif goal := shapes.goal(each.formula):
            result.goals.append((name, goal))
            if replaced := replacements.misapplied_in(goal):
                result.undecided.append(_INSEPARABLE.format(name=name, replaced=replaced))
        else:
            kept.append(each)
    divided = {outer for each in {*conjuncts}.difference(kept) for outer in each.within}
    for each in kept:
        _keep(result, source, replacements, [outer for outer in (*each.within, each) if outer not in divided])
    if tlc_config.check_deadlock(config) is not False:
        if shapes.may_stutter(step) and not result.stops_at_end:  # then a good log does not end in a deadlock
            goes_on = Expression(Kind.BUILT_IN, "ENABLED", (step,), Level.STATE)
            result.kept.append(("INVARIANT", "CHECK_DEADLOCK", ex.built_in("=>", position.has_ended(), goes_on)))
        result.set_aside["deadlock"] = _ONLY_PROGRESS
    return result


def _keep(result: Formulas, source: Source, replacements: Replacements, intact: Sequence[_Conjunct]) -> None:
    """Add a conjunct to what TLC gets. `intact` has the formulas around it that lose no conjunct, and then itself.

    TLC gets a property in parts if their copies are exact, because its message does not name a property otherwise.
    """
    keyword, names, formula, _ = next((each for each in intact if each.formula.level < Level.TEMPORAL), intact[-1])
    copies = [part.formula for part in temporal.parts(source, formula)] if keyword == "PROPERTY" else [formula]
    if replaced := next(filter(None, map(replacements.misapplied_in, copies)), None):
        for keyword, _, formula, _ in intact:
            is_plain = all(part.is_safety and not part.is_rewritten for part in temporal.parts(source, formula))
            if keyword == "PROPERTY" and is_plain and not replacements.misapplied_in(formula):
                copies = [formula]
                break
        else:
            result.undecided.append(_INSEPARABLE.format(name=names[0], replaced=replaced))
            return
    result.kept += [entry for each in copies if (entry := (keyword, names[0], each)) not in result.kept]


def _conjuncts(source: Source, whole: _Conjunct) -> Iterator[_Conjunct]:
    """Split a formula through definitions and LETs. A property `[]P` becomes an invariant."""
    keyword, names, formula, within = whole
    within += (whole._replace(within=()),)
    if formula.operator == ex.AND:
        for each in formula.operands:
            yield from _conjuncts(source, _Conjunct(keyword, names, each, within))
    elif formula.operator == "[]" and keyword == "PROPERTY" and formula.operands[0].level <= Level.STATE:
        yield from _conjuncts(source, _Conjunct("INVARIANT", names, formula.operands[0], within))
    elif body := source.expanded(formula):
        names += (formula.name,) if formula.kind == Kind.DEFINITION else ()
        parts = list(_conjuncts(source, _Conjunct(keyword, names, body, within)))
        is_whole = len(parts) == 1 and parts[0].keyword == keyword
        yield from [parts[0]._replace(formula=formula)] if is_whole else parts
    else:
        yield whole


def _obstacle(shapes: "_Shapes", conjunct: _Conjunct) -> str | None:
    """Return the reason why the search cannot evaluate a conjunct as plain TLC does, or None if it can."""
    keyword, _, formula, _ = conjunct
    if keyword == "POSTCONDITION":
        return "is a POSTCONDITION"
    calls = (each for each in shapes.source.behind(formula) if ex.spelling(each.operator) == "TLCGet")
    if any(register_of(each, "TLCGet") != "config" for each in calls):
        return "depends on the order of the search, through TLCGet"
    if keyword != "PROPERTY" or shapes.goal(formula):
        return None
    return None if all(each.is_safety for each in temporal.parts(shapes.source, formula)) else "may concern liveness"


@dataclass(frozen=True)
class _Shapes:
    source: Source
    position: Position
    step: Expression

    def of(self, formula: Expression) -> str:
        return " or ".join(sorted(self._disjuncts(formula)))

    def goal(self, formula: Expression) -> Expression | None:
        """Return P if a formula is `<>P` or `<>[]P`, and one conjunct of P says that the log has ended."""
        if (formula := unfolded(self.source, formula)).operator != "<>":
            return None
        inner = unfolded(self.source, formula.operands[0])
        goal = inner.operands[0] if inner.operator == "[]" else inner
        parts = _conjuncts(self.source, _Conjunct("", (), goal))
        return goal if goal.level <= Level.STATE and any(self.of(each.formula) == "ended" for each in parts) else None

    def may_stutter(self, action: Expression) -> bool:
        """Return whether an action has an alternative that changes nothing, and that the log's end does not disable."""
        action = unfolded(self.source, action)
        match action.operator, action.operands:
            case (ex.OR | ex.EXISTS | "$Case", (*parts,)) | (ex.IF | "$Pair", (_, *parts)):
                return any(map(self.may_stutter, parts))
            case ex.AND, _ if action.is_action:
                parts = [each.formula for each in _conjuncts(self.source, _Conjunct("", (), action))]
                return all(
                    self.may_stutter(each) if each.is_action else self.of(each) != "unfinished" for each in parts
                )
            case "=", (left, right):
                return canonical(left) == canonical(ex.built_in(ex.PRIME, right))
        return action.operator in (ex.UNCHANGED, ex.OR_UNCHANGED)

    def _disjuncts(self, formula: Expression) -> set[str]:
        formula = unfolded(self.source, formula)
        match ex.spelling(formula.operator), formula.operands:
            case "FALSE", _:
                return set()
            case ex.OR, parts:
                return {word for each in parts for word in self._disjuncts(each)}
            case ex.NOT, (operand,):
                return {self._negated(operand)}
            case "=>", (condition, then):
                return {self._negated(condition), *self._disjuncts(then)}
            case ex.IF, (condition, then, otherwise) if then.operator == "TRUE":
                return self._disjuncts(condition) | self._disjuncts(otherwise)
            case ex.IF, (condition, then, otherwise) if otherwise.operator == "TRUE":
                return {self._negated(condition), *self._disjuncts(then)}
            case ("Print", (_, value)) | ("Assert", (value, _)):
                return self._disjuncts(value)
            case "TLCSet", (register, value) if register.name == str(EXIT_REGISTER):
                return {"exit"} if value.operator == "TRUE" else {"exit", self._negated(value)}
            case "[]" | "<>", (operand,):
                return {f"{formula.operator}({self.of(operand)})"}
        return {self._word(formula)}

    def _negated(self, formula: Expression) -> str:
        return _NEGATED.get(self.of(formula), "other")

    def _word(self, formula: Expression) -> str:
        source = self.source
        match formula.operator, formula.operands:
            case "ENABLED", (action,) if canonical(unfolded(source, action)) == canonical(unfolded(source, self.step)):
                return "enabled"
            case "=" | ">" | "\\geq" | "/=", (left, right) if register_of(left, "TLCGet") == "queue":
                return "queue" if right.kind == Kind.NUMBER and right.name in ("0", "1") else "other"
        if comparison := self.position.comparison(source, formula):
            return _AT_END.get(comparison, "other")
        if diameter := next(filter(_is_diameter, source.behind(formula)), None):
            # The diameter counts the initial state, which may or may not have consumed an event.
            comparison = Position(self.position.events, diameter).comparison(source, formula)
            return "diameter" if comparison in (("=", 0), ("=", 1), (">", -1), (">", 0)) else "other"
        return "other"


def _is_diameter(value: Expression) -> bool:
    if value.operator == ex.SELECT:
        return register_of(value.operands[0], "TLCGet") == "stats" and value.operands[1].name == "diameter"
    return register_of(value, "TLCGet") == "diameter"
