r"""Finds why a formula is false: the member for which `\A` fails, the conjunct, and both sides of the comparison.

`Reasons.expression` writes TLA+ whose value is a tree of `<<point, values, further trees...>>`. TLC evaluates it where
the formula is false, and `Reasons.lines` puts that value into words.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

from checker.tla import expression as ex
from checker.tla.expression import Expression, Kind
from checker.tla.printer import Printer, call_text
from checker.tla.tla_source import Source
from checker.tla.tla_value import Value, items_of
from checker.verdict import Conjunct

POINTS_MAX: Final = 200
"""The number of parts of one formula beyond which no further definitions are expanded."""


@dataclass(frozen=True, slots=True)
class _Point:
    """A witness with the `names` that it binds, a call with those of its parameters, or else an innermost formula."""

    formula: Expression
    is_true: bool = False
    names: tuple[str, ...] | None = None


class Reasons:
    """A builder of the TLA+ that explains false formulas. The configuration must replace no definition of `source`."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._points: list[_Point] = []
        self._limit = 0

    def expression(self, formula: Expression, printer: Printer) -> str:
        """Return TLA+ that explains a formula. It may be evaluated only where the formula is false."""
        self._limit = len(self._points) + POINTS_MAX
        return self._why(formula, printer, is_true=False)

    def lines(
        self,
        found: Value,
        show: Callable[[str, Value], str],
        compare: Callable[[Expression, list[Value], str], Conjunct],
        indent: str = "",
    ) -> Iterator[str]:
        """Yield the lines for a value of `expression`. `show` formats a named value, and `compare` a comparison."""
        number, values, *further = items_of(found)
        if isinstance(number, int) and number >= 0:
            point = self._points[number]
            if point.names is None:
                yield from (indent + each for each in self._innermost(point, items_of(values), compare))
            else:
                pairs = zip(point.names, items_of(values), strict=True)
                named = [f"{name} = {show(name, value)}" for name, value in pairs]
                is_call = point.formula.kind == Kind.DEFINITION
                yield indent + (f"in {call_text(point.formula.name, named)}" if is_call else f"for {', '.join(named)}")
                indent += "  "
        for each in further:
            yield from self.lines(each, show, compare, indent)

    def _innermost(
        self, point: _Point, sides: list[Value], compare: Callable[[Expression, list[Value], str], Conjunct]
    ) -> Iterator[str]:
        shown = compare(point.formula, sides, "")
        yield f"{shown.text} is {'true' if point.is_true else 'FALSE'}" + (f"  ({shown.place})" if shown.place else "")
        if shown.differences and not point.is_true:
            yield from (f"  {each}" for each in shown.differences)
        elif sides:
            yield from (f"  left:  {shown.left}", f"  right: {shown.right}")

    def _why(self, formula: Expression, printer: Printer, *, is_true: bool) -> str:
        """Return TLA+ that explains why a formula has the value `is_true`."""
        match formula.operator, formula.operands:
            case ex.NOT, (operand,):
                return self._why(operand, printer, is_true=not is_true)
            case "=>", (condition, then):
                return self._why(ex.built_in(ex.OR, ex.built_in(ex.NOT, condition), then), printer, is_true=is_true)
            case ex.OR_UNCHANGED, (action, _) if not is_true:
                return self._why(action, printer, is_true=False)
            case ex.AND | ex.OR, parts:
                reasons = [self._why(part, printer, is_true=is_true) for part in parts]
                if is_true == (formula.operator == ex.AND):  # all parts are needed
                    return f"<<-1, <<>>, {', '.join(reasons)}>>"
                tests = (f"{'' if is_true else '~'}{printer.operand(part)}" for part in parts[:-1])
                cases = "".join(f"IF {test} THEN {each}\nELSE " for test, each in zip(tests, reasons, strict=False))
                return f"({cases}{reasons[-1]})"
            case ex.IF, (condition, *branches):
                first, second = (self._why(each, printer, is_true=is_true) for each in branches)
                return f"(IF {printer.operand(condition)} THEN {first}\nELSE {second})"
            case ex.EXISTS | ex.FOR_ALL, _ if is_true == (formula.operator == ex.EXISTS) and formula.bounds[0].members:
                return self._witness(formula, printer, is_true=is_true)
        body = self._source.expanded(formula) if len(self._points) < self._limit else None
        if body is None:
            sides = formula.operands if formula.operator in ex.COMPARISONS else ()
            return f"<<{self._add(_Point(formula, is_true))}, <<{', '.join(map(printer.operand, sides))}>> >>"
        inner = self._why(body, printer, is_true=is_true)
        if formula.operator == ex.LET:
            return inner
        given = zip(self._source.definitions[formula.name].parameters, formula.operands, strict=True)
        shown = {ex.spelling(name): each for name, each in given if each.operator != ex.LAMBDA and not each.is_action}
        number = self._add(_Point(formula, names=tuple(shown)))
        return f"<<{number}, <<{', '.join(map(printer.operand, shown.values()))}>>,\n{inner}>>"

    def _witness(self, formula: Expression, printer: Printer, *, is_true: bool) -> str:
        first, *rest = formula.bounds
        body = ex.built_in(formula.name, *formula.operands, bounds=rest) if rest else formula.operands[0]
        inner, number = (
            printer.binding(first.names),
            self._add(_Point(formula, names=(*map(ex.spelling, first.names),))),
        )
        chosen = inner.text(ex.built_in(ex.CHOOSE, body if is_true else ex.built_in(ex.NOT, body), bounds=[first]))
        values = ", ".join(inner.scope[name] for name in first.names)
        reason = f"<<{number}, <<{values}>>,\n{self._why(body, inner, is_true=is_true)}>>"
        return f"(CHOOSE why{number}__ \\in {{{reason} : {inner.text(first.element)} \\in {{{chosen}}}}} : TRUE)"

    def _add(self, point: _Point) -> int:
        self._points.append(point)
        return len(self._points) - 1


def has_parts(source: Source, formula: Expression) -> bool:
    """Return whether `Reasons` can say more about a false formula than its text and its sides."""
    return formula.operator in (ex.NOT, ex.FOR_ALL, ex.AND, ex.OR, ex.IF, "=>") or source.expanded(formula) is not None
