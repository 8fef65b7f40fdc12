"""Turns SQL expressions, as sqlglot parses them, into functions of a record. Pure.

Only what is listed here can run. An embedded database would offer clients far more than S3 Select, such as files, and
would need a schema. Logic is three-valued, with None as unknown.
"""

import math
import operator
import re
from collections.abc import Callable, Iterable
from datetime import datetime
from decimal import Decimal
from functools import lru_cache, partial
from typing import Any, Final

from sqlglot import exp

from impl.components.select.query import QueryError
from impl.components.select.values import (
    MISSING,
    NUMBERS,
    Name,
    Number,
    decimal,
    is_null,
    member,
    number,
    numbers,
    text,
    timestamp,
)

Node = Any
"""A node of sqlglot's tree, whose children are untyped."""
Evaluate = Callable[[object], Any]


def _compare(holds: Callable[[Any, Any], bool], left: Any, right: Any) -> bool | None:
    """Apply a comparison to two values. Return None (unknown) if either is NULL or they cannot be compared.

    A string is converted to the type of the other operand, because CSV has only strings.
    """
    if is_null(left) or is_null(right):
        return None
    try:
        for types, convert in ((bool, text), (Decimal, decimal), (NUMBERS, number), (datetime, timestamp)):
            if isinstance(left, types) or isinstance(right, types):
                return holds(convert(left), convert(right))
        return holds(left, right)
    except (ValueError, TypeError):
        return None


def _divide(left: Number, right: Number) -> Number:
    if isinstance(left, int) and isinstance(right, int):
        return abs(left) // abs(right) * (1 if (left < 0) == (right < 0) else -1)
    return left / right


def _remainder(left: Number, right: Number) -> Number:
    return abs(left) % abs(right) * (-1 if left < 0 else 1)


def _substring(whole: object, start: object, length: object = math.inf) -> str:
    first, characters = int(number(start)) - 1, text(whole)
    return characters[max(first, 0) : int(max(min(first + number(length), len(characters)), 0))]


@lru_cache(maxsize=256)
def _pattern(like: str, escape: str) -> re.Pattern[str]:
    """Return the regular expression for a LIKE pattern.

    Between two `%`, the first match of a piece is as good as any later one. Atomic groups keep to that match, because
    trying the others would take exponential time.
    """
    pieces: list[list[str]] = [[]]
    for token in re.findall(f"{re.escape(escape)}.|.", like, re.DOTALL):
        if token == "%":
            pieces.append([])
        else:
            pieces[-1].append("." if token == "_" else re.escape(token[-1]))
    first, *others = map("".join, pieces)
    between = "".join(f"(?>.*?{piece})" for piece in others[:-1])
    return re.compile(f"{first}{between}.*{others[-1]}" if others else first, re.DOTALL)


def _connect(decisive: bool, values: Iterable[object]) -> bool | None:
    """Return the three-valued, short-circuiting OR of the values if `decisive` is true, and otherwise their AND."""
    is_unknown = False
    for value in values:
        if value is decisive:
            return decisive
        is_unknown |= not isinstance(value, bool)
    return None if is_unknown else not decisive


def _boolean(value: object) -> bool:
    if text(value).lower() not in ("true", "false"):
        return bool(number(value))
    return text(value).lower() == "true"


_COMPARISONS: Final[dict[type, Callable[[Any, Any], bool]]] = {
    exp.EQ: operator.eq, exp.NEQ: operator.ne, exp.LT: operator.lt, exp.LTE: operator.le, exp.GT: operator.gt,
    exp.GTE: operator.ge,
}  # fmt: skip
_FUNCTIONS: Final[dict[type, Callable[..., object]]] = {
    exp.Add: lambda left, right: operator.add(*numbers(left, right)),
    exp.Sub: lambda left, right: operator.sub(*numbers(left, right)),
    exp.Mul: lambda left, right: operator.mul(*numbers(left, right)),
    exp.Div: lambda left, right: _divide(*numbers(left, right)),
    exp.Mod: lambda left, right: _remainder(*numbers(left, right)),
    exp.Neg: lambda value: -number(value),
    exp.Not: lambda value: not _boolean(value),
    exp.DPipe: lambda left, right: text(left) + text(right),
    exp.Lower: lambda value: text(value).lower(),
    exp.Upper: lambda value: text(value).upper(),
    exp.Length: lambda value: len(text(value)),
    exp.Substring: _substring,
    **{kind: partial(_compare, holds) for kind, holds in _COMPARISONS.items()},
}
"""The operators and functions whose result is NULL if any operand is NULL, keyed by sqlglot's node type."""
_CASTS: Final[dict[str, Callable[[Any], object]]] = {
    **dict.fromkeys(("INT", "BIGINT"), lambda value: int(number(value))),
    **dict.fromkeys(("FLOAT", "DOUBLE"), float),
    "DECIMAL": decimal,
    **dict.fromkeys(("TEXT", "VARCHAR"), text),
    "BOOLEAN": _boolean,
    "TIMESTAMP": timestamp,
}
_TRIMS: Final = {"LEADING": str.lstrip, "TRAILING": str.rstrip}
_OF_TIMES: Final = ("year", "month", "day", "hour", "minute", "second")


def unsupported(node: Node) -> QueryError:
    """Return, without raising it, the QueryError that reports a part of a statement as not supported."""
    return QueryError(f"This is not supported in a query: {str(node)[:100]}")


class Compiler:
    """A compiler from sqlglot expressions to Python functions of one record. `alias` is the alias of S3Object."""

    def __init__(self, alias: str) -> None:
        self._aliases = {alias.lower(), "s3object"}

    def compile(self, node: Node) -> Evaluate:
        """Return a function that evaluates an SQL expression on a record. Raises QueryError if it is not supported.

        The returned function raises ValueError, TypeError or ArithmeticError for unsuitable values.
        """
        if type(node) in _FUNCTIONS:
            operands = (node.args.get(name) for name in ("this", "expression", "start", "length"))
            return self._strict(_FUNCTIONS[type(node)], *operands)
        evaluate = self._value(node) or self._condition(node) or self._function(node)
        if evaluate is None:
            raise unsupported(node)
        if node.args.get("negate"):  # as in NOT LIKE
            return lambda record: None if (holds := evaluate(record)) is None else not holds
        return evaluate

    def _value(self, node: Node) -> Evaluate | None:
        match node:
            case exp.Paren() | exp.Alias():
                return self.compile(node.this)
            case exp.Literal() | exp.Boolean() | exp.Null():
                constant = number(node.this) if node.is_number else node.this
                return lambda record: constant
            case exp.Column() | exp.Dot() | exp.Bracket():
                first, *rest = _steps(node)
                is_record = isinstance(first, Name) and first.text.lower() in self._aliases
                return partial(_follow, rest if is_record else [first, *rest])
        return None

    def _condition(self, node: Node) -> Evaluate | None:
        match node:
            case exp.And() | exp.Or():
                decisive, sides = isinstance(node, exp.Or), [self.compile(node.this), self.compile(node.expression)]
                return lambda record: _connect(decisive, (side(record) for side in sides))
            case exp.In() if node.expressions:
                equalities = self._compared(node.this, *((operator.eq, each) for each in node.expressions))
                return lambda record: _connect(True, equalities(record))
            case exp.Between():
                bounds = self._compared(node.this, (operator.ge, node.args["low"]), (operator.le, node.args["high"]))
                return lambda record: _connect(False, bounds(record))
            case exp.Is() if (what := str(node.expression).upper()) in ("NULL", "MISSING"):
                value = self.compile(node.this)
                return lambda record: is_null(value(record)) if what == "NULL" else value(record) is MISSING
            case exp.Escape() if isinstance(node.this, exp.Like):
                return self.compile(node.this)
            case exp.Like():
                escape = node.parent.expression.name if isinstance(node.parent, exp.Escape) else ""
                return self._strict(
                    lambda value, like: bool(_pattern(like, escape).fullmatch(text(value))), node.this, node.expression
                )
        return None

    def _function(self, node: Node) -> Evaluate | None:
        match node:
            case exp.Cast() if node.to.this.name == "DECIMAL" and node.to.expressions:
                scale = int(node.to.expressions[1].name) if len(node.to.expressions) > 1 else 0
                return self._strict(lambda value: decimal(value).quantize(decimal(1).scaleb(-scale)), node.this)
            case exp.Cast() if node.to.this.name in _CASTS:
                return self._strict(_CASTS[node.to.this.name], node.this)
            case exp.Anonymous() if node.name.upper() == "TO_TIMESTAMP":
                return self._strict(timestamp, *node.expressions)
            case exp.Extract() if (unit := node.name.lower()) in _OF_TIMES:
                return self._strict(lambda value: getattr(timestamp(value), unit), node.expression)
            case exp.Trim():
                trim = _TRIMS.get(node.args.get("position") or "", str.strip)
                return self._strict(lambda value, removed=" ": trim(text(value), removed), node.this, node.expression)
            case exp.Coalesce():
                options = [self.compile(each) for each in (node.this, *node.expressions)]
                return lambda record: next((found for each in options if not is_null(found := each(record))), None)
            case exp.Nullif():
                value, other = self.compile(node.this), self.compile(node.expression)
                return lambda record: None if _compare(operator.eq, found := value(record), other(record)) else found
            case exp.Case():
                return self._choice(node)
        return None

    def _strict(self, function: Callable[..., object], *operands: Node) -> Evaluate:
        compiled = [self.compile(operand) for operand in operands if operand is not None]

        def evaluate(record: object) -> object:
            values = [each(record) for each in compiled]
            return None if any(map(is_null, values)) else function(*values)

        return evaluate

    def _compared(self, subject: Node, *tests: tuple[Callable[[Any, Any], bool], Node]) -> Evaluate:
        """Compile several comparisons of one subject into a function that yields their results lazily.

        The subject is compiled and evaluated once. Otherwise each level of nesting would multiply the work.
        """
        value, compiled = self.compile(subject), [(holds, self.compile(other)) for holds, other in tests]

        def evaluate(record: object) -> Iterable[bool | None]:
            left = value(record)
            return (_compare(holds, left, right(record)) for holds, right in compiled)

        return evaluate

    def _choice(self, case: Node) -> Evaluate:
        branches = case.args["ifs"]
        whens = self._compared(case.this, *((operator.eq, each.this) for each in branches)) if case.this else None
        conditions = [] if whens else [self.compile(each.this) for each in branches]
        results = [self.compile(each.args["true"]) for each in branches]
        otherwise = self.compile(case.args.get("default") or exp.Null())

        def evaluate(record: object) -> object:
            held = whens(record) if whens else (each(record) for each in conditions)
            return next((then for holds, then in zip(held, results, strict=True) if holds is True), otherwise)(record)

        return evaluate


def _steps(node: Node) -> list[Name | int]:
    match node:
        case exp.Identifier():
            return [Name(node.name, node.quoted)]
        case exp.Literal():
            return [Name(node.name, True) if node.is_string else int(node.name)]
        case exp.Star() if isinstance(node.parent, exp.Column | exp.Dot):
            return []
        case exp.Column():
            return [step for part in node.parts for step in _steps(part)]
        case exp.Dot():
            return _steps(node.this) + _steps(node.expression)
        case exp.Bracket() if len(node.expressions) == 1:
            return _steps(node.this) + _steps(node.expressions[0])
    raise unsupported(node)


def _follow(steps: list[Name | int], value: object) -> object:
    for step in steps:
        value = member(value, step)
    return value
