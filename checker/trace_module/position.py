"""Finds the position of a trace module: the expression for the number, from 1, of its next event.

A position that is one too high leaves the last event unchecked. It is therefore inferred only if the indexes at which
the steps read the log, the guards against the log's end and the initial value agree.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache
from typing import Final

from checker.errors import CannotCheck
from checker.tla import expression as ex
from checker.tla.expression import Expression, Kind, Level, canonical
from checker.tla.tla_source import Source
from checker.trace_module.inputs import reads_in, register_of

ADVICE: Final = "give the number of the next event with --position, for example as l or 'l + 1'"
_MIRRORED: Final = {"<": ">", ">": "<", "\\leq": "\\geq", "\\geq": "\\leq", "=": "=", "/=": "/="}


@dataclass(frozen=True)
class Position:
    """The next event of a trace module is `events[counter + offset]`.

    If `must_start_at_one` is true, the inference is valid only if the initial states are at the first event.
    """

    events: Expression
    counter: Expression
    offset: int = 0
    must_start_at_one: bool = False

    def text(self, source: Source) -> str:
        """Return the number of the next event in TLA+."""
        addition = f" {'+' if self.offset > 0 else '-'} {abs(self.offset)}" if self.offset else ""
        return source.printer.text(self.counter) + addition

    def has_ended(self) -> Expression:
        """Return the formula that the position is past the last event."""
        number = ex.built_in("+", self.counter, Expression(Kind.NUMBER, f"({self.offset})"))
        return ex.built_in(">", number, ex.built_in("Len", self.events))

    def comparison(self, source: Source, formula: Expression) -> tuple[str, int] | None:
        r"""Return (R, n) if a formula means `position R Len(events) + n`, where R is `\leq`, `>`, `=` or `/=`."""
        length, relation, sides = source.named("Len", self.events), formula.operator, formula.operands
        if relation in ("\\in", "\\notin"):
            members, relation = unfolded(source, sides[1]), "\\leq" if relation == "\\in" else ">"
            if members.operator == "DOMAIN":
                sides = (sides[0], source.named("Len", *members.operands))
            elif members.operator == ".." and _constant_sum(source, [members.operands[0]], []) in (0, 1):
                sides = (sides[0], members.operands[1])
        if relation not in _MIRRORED:
            return None
        for own, (left, right) in ((relation, sides), (_MIRRORED[relation], sides[::-1])):
            if (excess := _constant_sum(source, [right, self.counter], [left, length])) is not None:
                excess += self.offset
                return {"<": ("\\leq", excess - 1), "\\geq": (">", excess - 1)}.get(own, (own, excess))
        return None


def find_position(
    source: Source, init: Sequence[Expression], steps: Sequence[Expression], given: Expression | None
) -> Position:
    """Return the position of a module whose initial states satisfy `init`, and whose steps satisfy all of `steps`.

    If the position is `given`, only the sequence of events is looked for. Raises CannotCheck if either is in doubt.
    """
    sequences, measured = _sequences(source)
    inside = list(_evaluated(source, steps, sequences))
    counters = [given] if given else [*map(source.named, source.variables), *levels_in(source.behind(*steps))[:1]]
    offsets = defaultdict[tuple[Expression, Hashable], set[int]](set)
    for events, index in _reads(inside, sequences):
        for counter in counters:
            if (offset := _constant_sum(source, [index], [counter])) is not None:
                offsets[counter, events].add(offset)
    pairs = list(offsets) or ([(given, each) for each in measured] if given else [])
    pairs = [pair for pair in pairs if pair[1] in measured] or pairs
    if len(pairs) != 1 and given:
        raise CannotCheck("it is not clear which part of the log is the one sequence that --position indexes")
    if len(pairs) != 1:
        raise CannotCheck(f"it is not clear which of {', '.join(source.variables)} indexes the log; {ADVICE}")
    [(counter, events)] = pairs
    plain, read = Position(sequences[events], counter), offsets[counter, events]
    if given:
        return plain
    comparisons = filter(None, (plain.comparison(source, each) for each in inside))
    # The guard `l <= Len(Log) - 1` fits the index `l + 1`. The guard that lets the counter go furthest decides.
    guarded = min((-excess for relation, excess in comparisons if relation in ("\\leq", ">")), default=None)
    if guarded is not None and guarded in read:
        offset = guarded
    elif len(read) == 1 and (guarded is None or guarded > min(read)):
        offset = min(read)
    else:
        raise CannotCheck(f"it is not clear at which value of {source.text(counter)} the log ends; {ADVICE}")
    init_reads = any(_reads(list(_evaluated(source, init, sequences)), [events]))
    may_start_later = offset == min(read) and init_reads and (offset <= 0 or offset == guarded)
    return Position(plain.events, counter, offset, not may_start_later)


def levels_in(expressions: Iterator[Expression]) -> list[Expression]:
    """Return those of the expressions that are `TLCGet("level")`."""
    return [each for each in expressions if register_of(each, "TLCGet") == "level"]


def unfolded(source: Source, formula: Expression) -> Expression:
    """Return a formula without the definitions, LETs and lists of one bullet at its top."""
    if formula.operator in (ex.AND, ex.OR) and len(formula.operands) == 1:
        return unfolded(source, formula.operands[0])
    body = source.expanded(formula)
    return unfolded(source, body) if body else formula


def _constant_sum(source: Source, added: Sequence[Expression], subtracted: Sequence[Expression]) -> int | None:
    """Return the value of a sum if all its terms but the numbers cancel out. A primed counter `l'` is `l + 1`."""
    factors, total = Counter[Hashable](), 0
    waiting = [(each, sign, False) for sign, terms in ((1, added), (-1, subtracted)) for each in terms]
    while waiting:
        term, sign, is_primed = waiting.pop()
        term = unfolded(source, term)
        if term.kind == Kind.NUMBER and term.name.isdecimal():
            total += sign * int(term.name)
        elif term.operator in ("+", "-"):
            left, right = term.operands
            waiting += (left, sign, is_primed), (right, sign if term.operator == "+" else -sign, is_primed)
        elif term.operator == ex.PRIME:
            waiting.append((term.operands[0], sign, True))
        else:
            factors[canonical(term)] += sign
            total += sign if is_primed and term.level > Level.CONSTANT else 0
    return None if any(factors.values()) else total


def _is_fixed(source: Source, name: str) -> bool:
    """Return whether a definition has one value throughout. SANY takes `TLCGet("level")` for a constant."""
    is_constant = not source.definitions[name].parameters and source.levels.get(name) == Level.CONSTANT
    return is_constant and not levels_in(source.behind(source.named(name)))


def _sequences(source: Source) -> tuple[dict[Hashable, Expression], set[Hashable]]:
    """Return the values from JSON files that may be the events, and those whose length is used, in canonical form."""
    fixed = (name for name in source.definitions if _is_fixed(source, name))
    if not (loaded := [name for name in fixed if reads_in(source.behind(source.named(name)))]):
        raise CannotCheck("defines no constant that reads a log with ndJsonDeserialize or JsonDeserialize")

    def is_loaded(value: Expression) -> bool:
        return is_loaded(value.operands[0]) if value.operator == ex.SELECT else value.operator in loaded

    uses = [e for e in source.walk() if e.operator in (ex.APPLY, "Len", "DOMAIN") and is_loaded(e.operands[0])]
    sequences = {canonical(each.operands[0]): each.operands[0] for each in uses}
    return sequences, {canonical(each.operands[0]) for each in uses if each.operator != ex.APPLY}


def _reads(expressions: Sequence[Expression], sequences: Collection[Hashable]) -> list[tuple[Hashable, Expression]]:
    """Return the sequence and the index of each of the expressions that reads one event."""
    reads = ((canonical(each.operands[0]), each.operands[1]) for each in expressions if each.operator == ex.APPLY)
    return [read for read in reads if read[0] in sequences]


def _evaluated(
    source: Source, formulas: Sequence[Expression], sequences: dict[Hashable, Expression]
) -> Iterator[Expression]:
    """Yield the applications and comparisons that concern the log, with arguments substituted and primes moved in."""
    names = {name for each in sequences.values() for name in each.names(Kind.DEFINITION, Kind.CONSTANT)}

    @cache
    def uses_log(name: str) -> bool:
        return not names.isdisjoint(source.used_by([name]))

    seen: set[Hashable] = set()
    waiting = [(each, False) for each in formulas]
    while waiting:
        formula, is_primed = waiting.pop()
        if not any(uses_log(each.operator) for each in formula.walk()):
            continue
        if (key := (canonical(formula), is_primed)) in seen:
            continue
        seen.add(key)
        if formula.operator in source.definitions and _is_fixed(source, formula.operator):
            continue
        if formula.operator in (ex.APPLY, *ex.COMPARISONS):
            operands = (ex.built_in(ex.PRIME, each) if is_primed and each.level else each for each in formula.operands)
            yield Expression(formula.kind, formula.name, tuple(operands))
        body = source.expanded(formula)
        waiting += (
            (each, is_primed or formula.operator == ex.PRIME) for each in ([body] if body else formula.children)
        )
