r"""The syntax tree of a TLA+ expression, with names resolved by SANY, and the operations on such trees.

checker/tla/sany_xml.py builds the trees, and checker/tla/printer.py turns them into text for TLC.

A name with `#` is one that a module cannot simply write: a bound name, a parameter, a definition of a LET, or a
definition that is not visible in the root module. The part before the `#` is its spelling in the source.
"""

import enum
from collections.abc import Hashable, Iterable, Iterator, Mapping
from itertools import count
from typing import Final

import msgspec
from msgspec.structs import replace

# SANY's names of built-in operators. The printer's tables have the others, and show the order of the operands.
AND: Final = "\\land"
OR: Final = "\\lor"
NOT: Final = "\\lnot"
IF: Final = "$IfThenElse"
EXISTS: Final = "$Exists"
FOR_ALL: Final = "$Forall"
CHOOSE: Final = "$Choose"
TUPLE: Final = "$Tuple"
RECORD: Final = "$RcdConstructor"
SELECT: Final = "$RcdSelect"
APPLY: Final = "$FcnApply"
RECURSIVE_FUNCTION: Final = "$RecursiveFcnSpec"
OR_UNCHANGED: Final = "$SquareAct"
PRIME: Final = "'"
UNCHANGED: Final = "UNCHANGED"
LET: Final = "LET"
LAMBDA: Final = "LAMBDA"
COMPARISONS: Final = ("=", "/=", "\\in", "\\notin", "\\subseteq", "<", ">", "\\leq", "\\geq")

_FRESH: Final = count()


class Level(enum.IntEnum):
    """The level of a TLA+ expression: whether it depends on constants only, a state, a step or a whole behaviour.

    See "Specifying Systems", 17.2.
    """

    CONSTANT = 0
    STATE = 1
    ACTION = 2
    TEMPORAL = 3


class Kind(enum.IntEnum):
    """What the name of an expression refers to. BOUND includes parameters and the definitions of a LET."""

    BUILT_IN = 0
    DEFINITION = 1
    CONSTANT = 2
    VARIABLE = 3
    BOUND = 4
    NUMBER = 5
    STRING = 6
    FIELD = 7


class Span(msgspec.Struct, frozen=True, order=True, array_like=True, gc=False):
    """A range of source text in a TLA+ module, including both ends. Lines and columns count from 1."""

    module: str
    line: int
    column: int
    last_line: int
    last_column: int


class Bound(msgspec.Struct, frozen=True, array_like=True, gc=False):
    r"""One `x \in members` or `<<x, y>> \in members` of a quantifier or constructor. Only a tuple has several names.

    `members` is None for an unbounded name, and for a parameter of a LAMBDA.
    """

    names: tuple[str, ...]
    members: "Expression | None" = None
    is_tuple: bool = False

    @property
    def element(self) -> "Expression":
        r"""The expression on the left of `\in`."""
        return built_in(TUPLE, *map(bound_name, self.names)) if self.is_tuple else bound_name(self.names[0])


class Definition(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """The definition `name(parameters) == body`, of a module or of a LET.

    A member of an instance is called `I!Name` or `I(_)!Name`, and has the substitutions applied to its body. `arities`
    has the number of arguments that each parameter takes. `module` is the module with the text of the body.
    """

    name: str
    parameters: tuple[str, ...]
    arities: tuple[int, ...]
    body: "Expression"
    module: str
    is_recursive: bool = False

    @property
    def refers_to_itself(self) -> bool:
        """Whether the definition is declared RECURSIVE, or defines a recursive function."""
        return self.is_recursive or self.body.operator == RECURSIVE_FUNCTION

    @property
    def conjuncts(self) -> tuple["Expression", ...]:
        """The operands of the body if it is a conjunction, and otherwise nothing."""
        return self.body.operands if self.body.operator == AND else ()


class Expression(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A name that is applied to zero or more operands, or a literal, whose value is then in `name`.

    A conjunction or disjunction has any number of operands, whether it was bulleted or infix. A quantifier, a LET and a
    LAMBDA have their body as the only operand. An operator that is passed as an argument is always a LAMBDA.

    Attributes:
        level: The level, for which parameters count as constants.
        span: The source text without surrounding parentheses, or None if the checker has built the expression.
            Substitution keeps the span.
        definitions: The definitions of a LET.
    """

    kind: Kind
    name: str
    operands: tuple["Expression", ...] = ()
    level: Level = Level.CONSTANT
    span: Span | None = None
    bounds: tuple[Bound, ...] = ()
    definitions: tuple[Definition, ...] = ()

    @property
    def operator(self) -> str:
        """The name of the built-in operator, definition or constant that is applied, or "" for any other expression."""
        return self.name if self.kind <= Kind.CONSTANT else ""

    @property
    def is_action(self) -> bool:
        """Whether the expression refers to the next state, directly or through definitions."""
        return self.level >= Level.ACTION

    @property
    def has_prime(self) -> bool:
        """Whether the expression itself contains a prime or UNCHANGED. Definitions are not expanded."""
        return any(each.operator in (PRIME, UNCHANGED) for each in self.walk())

    @property
    def is_bounded_exists(self) -> bool:
        r"""Whether the expression is `\E x \in S, ... : body`."""
        return self.operator == EXISTS and self.bounds[0].members is not None

    @property
    def binds(self) -> list[str]:
        """The names that this quantifier, constructor, LAMBDA or LET introduces, with the parameters in a LET."""
        defined = (name for each in self.definitions for name in (each.name, *each.parameters))
        return [*(name for bound in self.bounds for name in bound.names), *defined]

    @property
    def children(self) -> tuple["Expression", ...]:
        """The sets of the bounds, the bodies of a LET's definitions, and the operands."""
        if not self.bounds and not self.definitions:
            return self.operands
        sets = (bound.members for bound in self.bounds if bound.members)
        return (*sets, *(each.body for each in self.definitions), *self.operands)

    @property
    def free_names(self) -> set[str]:
        """The bound names and parameters that the expression mentions, but does not introduce itself."""
        inner = {name for each in self.children for name in each.free_names}.difference(self.binds)
        return inner | {self.name} if self.kind == Kind.BOUND else inner

    def walk(self) -> Iterator["Expression"]:
        """Yield this expression and all inside it, each before its children. Definitions are not expanded."""
        waiting = [self]
        while waiting:
            yield (each := waiting.pop())
            waiting += each.children[::-1]

    def names(self, *kinds: Kind) -> set[str]:
        """Return the names of these kinds that the expression mentions. Definitions are not expanded."""
        return {each.name for each in self.walk() if each.kind in kinds}


TRUE: Final = Expression(Kind.BUILT_IN, "TRUE")
FALSE: Final = Expression(Kind.BUILT_IN, "FALSE")


def spelling(name: str) -> str:
    """Return a name as it is written where it is introduced, so without the prefix of an instance."""
    return (name.rpartition("#")[0] or name).rpartition("!")[2]


def bound_name(name: str) -> Expression:
    """Return the expression that refers to a bound name or a parameter."""
    return Expression(Kind.BOUND, name)


def built_in(name: str, *operands: Expression, bounds: Iterable[Bound] = ()) -> Expression:
    """Return the application of a built-in operator. `bounds` is for a quantifier or a LAMBDA."""
    level = {"[]": Level.TEMPORAL, UNCHANGED: Level.ACTION, PRIME: Level.ACTION, OR_UNCHANGED: Level.ACTION}
    return levelled(Expression(Kind.BUILT_IN, name, operands, level.get(name, Level.CONSTANT), bounds=tuple(bounds)))


def all_of(formulas: Iterable[Expression]) -> Expression:
    """Return the conjunction of the formulas, without those that are `TRUE`."""
    own = [each for each in formulas if each != TRUE] or [TRUE]
    return built_in(AND, *own) if own[1:] else own[0]


def any_of(formulas: Iterable[Expression]) -> Expression:
    """Return the disjunction of one or more formulas without duplicates, or `TRUE` if that is among them."""
    own = list({canonical(each): each for each in formulas}.values())
    if TRUE in own:
        return TRUE
    return built_in(OR, *own) if own[1:] else own[0]


def levelled(expression: Expression) -> Expression:
    """Return an expression with its level raised to that of its children. The result may be too high, never too low."""
    if expression.operator == "ENABLED":
        return expression
    return replace(expression, level=max(each.level for each in (expression, *expression.children)))


def canonical(expression: Expression, outer: tuple[str, ...] = ()) -> Hashable:
    """Return a value that is equal for expressions that differ only in layout and in the names that they bind.

    `outer` has further bound names to disregard, such as the parameters of a definition.
    """
    if expression.operator in (AND, OR) and len(expression.operands) == 1:
        return canonical(expression.operands[0], outer)
    is_bound = expression.kind == Kind.BOUND and expression.name in outer
    inner = (*([each.name for each in expression.definitions] or expression.binds), *outer)
    return (
        expression.kind,
        outer.index(expression.name) if is_bound else expression.name,
        tuple((len(b.names), b.is_tuple, b.members and canonical(b.members, outer)) for b in expression.bounds),
        tuple((each.arities, canonical(each.body, (*each.parameters, *inner))) for each in expression.definitions),
        tuple(canonical(each, inner) for each in expression.operands),
    )


def substituted(expression: Expression, values: Mapping[str, Expression]) -> Expression:
    """Return an expression with bound names replaced by values. The value for an operator is a LAMBDA.

    All names that the expression binds itself become fresh ones, so that they capture nothing.
    """
    fresh = {name: f"{spelling(name)}#{next(_FRESH)}" for name in expression.binds}
    inner = {**values, **{old: bound_name(new) for old, new in fresh.items()}} if fresh else values
    operands = tuple(substituted(each, inner) for each in expression.operands)
    if expression.kind == Kind.BOUND and (value := values.get(expression.name)):
        if value.kind != Kind.BOUND or value.operands:
            return applied(value, operands)
        expression = replace(expression, name=value.name, level=max(value.level, expression.level))
    bounds = tuple(
        Bound(tuple(fresh[name] for name in b.names), b.members and substituted(b.members, values), b.is_tuple)
        for b in expression.bounds
    )
    definitions = tuple(
        replace(d, name=fresh[d.name], parameters=tuple(map(fresh.get, d.parameters)), body=substituted(d.body, inner))
        for d in expression.definitions
    )
    result = replace(expression, operands=operands, bounds=bounds, definitions=definitions)
    is_raised = any(new.level > old.level for new, old in zip(result.children, expression.children, strict=True))
    return levelled(result) if is_raised else result


def as_operator(parameters: Iterable[str], body: Expression) -> Expression:
    """Return `LAMBDA parameters : body`, or just the body if there are no parameters."""
    bounds = [Bound((name,)) for name in parameters]
    return built_in(LAMBDA, body, bounds=bounds) if bounds else body


def applied(operator: Expression, arguments: tuple[Expression, ...]) -> Expression:
    """Return the body of a LAMBDA with the arguments substituted, or `operator` itself if there are no arguments."""
    if not arguments:
        return operator
    return substituted(operator.operands[0], dict(zip(operator.binds, arguments, strict=True)))


def without_let(let: Expression) -> Expression:
    """Return the body of a LET with its definitions expanded. Each use of a recursive one gets a copy of the LET."""
    values: dict[str, Expression] = {}
    for each in sorted(let.definitions, key=lambda each: not each.is_recursive):
        if each.refers_to_itself:
            parameters = [f"p#{next(_FRESH)}" for _ in each.parameters]
            call = Expression(Kind.BOUND, each.name, tuple(map(bound_name, parameters)), each.body.level)
            values[each.name] = as_operator(parameters, replace(let, operands=(call,), level=call.level, span=None))
        else:
            values[each.name] = substituted(as_operator(each.parameters, each.body), values)
    return substituted(let.operands[0], values)
