"""Turns SQL expressions, as sqlglot parses them, into functions of a record. Pure.

Only what is listed here can run. An embedded database would offer clients far more than S3 Select, such as files, and
would need a schema. Logic is three-valued, with None as unknown.
"""

import math
import operator
import re
from collections.abc import Callable
from datetime import datetime
from functools import lru_cache, partial
from typing import Any, Final

from sqlglot import exp

from impl.components.select.query import QueryError
from impl.components.select.values import MISSING, NUMBERS, Name, is_null, member, number, text, timestamp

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
        for types, convert in ((bool, text), (NUMBERS, number), (datetime, timestamp)):
            if isinstance(left, types) or isinstance(right, types):
                return holds(convert(left), convert(right))
        return holds(left, right)
    except (ValueError, TypeError):
        return None


def _divide(left: float, right: float) -> float:
    if isinstance(left, int) and isinstance(right, int):
        return abs(left) // abs(right) * (1 if (left < 0) == (right < 0) else -1)
    return left / right


def _substring(whole: object, start: object, length: object = math.inf) -> str:
    first, characters = int(number(start)) - 1, text(whole)
    return characters[max(first, 0) : int(max(min(first + number(length), len(characters)), 0))]


@lru_cache(maxsize=256)
def _pattern(like: str, escape: str) -> re.Pattern[str]:
    tokens = re.findall(f"{re.escape(escape)}.|.", like, re.DOTALL)
    return re.compile("".join({"%": ".*", "_": "."}.get(token, re.escape(token[-1])) for token in tokens), re.DOTALL)


def _boolean(value: object) -> bool:
    if text(value).lower() not in ("true", "false"):
        return number(value) != 0
    return text(value).lower() == "true"


_COMPARISONS: Final[dict[type, Callable[[Any, Any], bool]]] = {
    exp.EQ: operator.eq, exp.NEQ: operator.ne, exp.LT: operator.lt, exp.LTE: operator.le, exp.GT: operator.gt,
    exp.GTE: operator.ge,
}  # fmt: skip
_FUNCTIONS: Final[dict[type, Callable[..., object]]] = {
    exp.Add: lambda left, right: number(left) + number(right),
    exp.Sub: lambda left, right: number(left) - number(right),
    exp.Mul: lambda left, right: number(left) * number(right),
    exp.Div: lambda left, right: _divide(number(left), number(right)),
    exp.Mod: lambda left, right: abs(number(left)) % abs(number(right)) * (-1 if number(left) < 0 else 1),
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
    **dict.fromkeys(("FLOAT", "DOUBLE", "DECIMAL"), float),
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
                return self._logic(isinstance(node, exp.Or), node.this, node.expression)
            case exp.In() if node.expressions:
                return self._logic(True, *(exp.EQ(this=node.this, expression=each) for each in node.expressions))
            case exp.Between():
                low = exp.GTE(this=node.this, expression=node.args["low"])
                return self._logic(False, low, exp.LTE(this=node.this, expression=node.args["high"]))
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
                return self._choice([(exp.EQ(this=node.this, expression=node.expression), exp.Null())], node.this)
            case exp.Case():
                branches = [(each.this, each.args["true"]) for each in node.args["ifs"]]
                if node.this is not None:
                    branches = [(exp.EQ(this=node.this, expression=when), then) for when, then in branches]
                return self._choice(branches, node.args.get("default") or exp.Null())
        return None

    def _strict(self, function: Callable[..., object], *operands: Node) -> Evaluate:
        compiled = [self.compile(operand) for operand in operands if operand is not None]

        def evaluate(record: object) -> object:
            values = [each(record) for each in compiled]
            return None if any(map(is_null, values)) else function(*values)

        return evaluate

    def _logic(self, decisive: bool, *operands: Node) -> Evaluate:
        """Compile a three-valued, short-circuiting OR of the operands if `decisive` is true, and otherwise an AND."""
        compiled = [self.compile(operand) for operand in operands]

        def evaluate(record: object) -> bool | None:
            is_unknown = False
            for each in compiled:
                if (value := each(record)) is decisive:
                    return bool(value)
                is_unknown |= not isinstance(value, bool)
            return None if is_unknown else not decisive

        return evaluate

    def _choice(self, branches: list[tuple[Node, Node]], default: Node) -> Evaluate:
        compiled = [(self.compile(when), self.compile(then)) for when, then in branches]
        otherwise = self.compile(default)
        return lambda record: next((then for when, then in compiled if when(record) is True), otherwise)(record)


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
