"""Prints a syntax tree as TLA+ for a module that extends the one from which the tree came.

The text is one line without bulleted lists, and every compound operand is in parentheses, so neither columns nor
precedence matter. Each bound name, parameter and definition of a LET gets a name that is not yet in use.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field, replace
from itertools import chain, count
from typing import Final

from checker.errors import CannotCheck
from checker.tla import expression as ex
from checker.tla.expression import Bound, Definition, Expression, Kind

_CLOSED: Final = {
    ex.TUPLE: "<<{all}>>",
    ex.APPLY: "{0}[{1}]",
    ex.SELECT: "{0}.{1}",
    ex.PRIME: "{0}'",
    ex.OR_UNCHANGED: "[{0}]_({1})",
    "$AngleAct": "<<{0}>>_({1})",
    "$SetEnumerate": "{{{all}}}",
    "$SubsetOf": "{{{bounds} : {0}}}",
    "$SetOfAll": "{{{0} : {bounds}}}",
    "$SetOfFcns": "[{0} -> {1}]",
    "$FcnConstructor": "[{bounds} |-> {0}]",
}
"""The forms that need no parentheses as an operand."""
_OPEN: Final = {
    ex.IF: "IF {0} THEN {1} ELSE {2}",
    ex.EXISTS: "\\E {bounds} : {0}",
    ex.FOR_ALL: "\\A {bounds} : {0}",
    ex.CHOOSE: "CHOOSE {bounds} : {0}",
    ex.LAMBDA: "LAMBDA {bounds} : {0}",
    ex.NOT: "~{0}",
    "$TemporalExists": "\\EE {bounds} : {0}",
    "$TemporalForall": "\\AA {bounds} : {0}",
    "$WF": "WF_({0})({1})",
    "$SF": "SF_({0})({1})",
    "-.": "-{0}",
    **{name: name + "{0}" for name in ("[]", "<>")},
    **{name: name + " {0}" for name in (ex.UNCHANGED, "ENABLED", "SUBSET", "UNION", "DOMAIN")},
    **{name: "{0}" + name for name in ("^+", "^*", "^#")},
}
_INFIX: Final = {ex.AND: "/\\", ex.OR: "\\/", "$CartesianProd": "\\X", "\\leq": "<=", "\\geq": ">="}
_RECORDS: Final = {ex.RECORD: "|->", "$SetOfRcds": ":"}
_STANDARD: Final = (
    *("Nat", "Int", "Seq", "Len", "Append", "Head", "Tail", "SubSeq", "SelectSeq"),
    *("Print", "PrintT", "Assert", "Permutations", "SortSeq", "RandomElement", "Any", "ToString"),
)
"""Names that a generated module may add by EXTENDS. Its own names begin with "Trace" or end with "__"."""
_ESCAPES: Final = str.maketrans({"\\": "\\\\", '"': '\\"', "\n": "\\n", "\t": "\\t", "\r": "\\r", "\f": "\\f"})


class Inexpressible(CannotCheck):
    """An expression cannot be written in another module, for example because it uses a LOCAL definition."""


@dataclass(frozen=True, slots=True)
class Printer:
    """A printer for one place in a module. Its methods raise `Inexpressible`.

    Attributes:
        visible: The names that the module declares or defines.
        scope: The text for each bound name that is in scope.
    """

    visible: Collection[str]
    scope: Mapping[str, str] = field(default_factory=dict)

    def binding(self, names: Iterable[str]) -> "Printer":
        """Return a printer for the place where these further names are bound.

        A name keeps its spelling if that is free, and otherwise gets a number.
        """
        scope = dict(self.scope)
        for name in names:
            word = ex.spelling(name) if _is_word(ex.spelling(name)) else "Op"
            candidates = chain(
                [] if word in _STANDARD or word.startswith("Trace") else [word], (f"{word}_{n}" for n in count(1))
            )
            text = next(each for each in candidates if each not in self.visible and each not in scope.values())
            if name in scope:
                scope[f"#{len(scope)}"] = scope[name]  # the outer name stays in use
            scope[name] = text
        return replace(self, scope=scope)

    def text(self, expression: Expression) -> str:
        """Return the text of an expression, without parentheses around the whole."""
        return self._printed(expression)[0]

    def operand(self, expression: Expression) -> str:
        """Return the text of an expression, in parentheses if an operator beside it could change its meaning."""
        text, is_closed = self._printed(expression)
        return text if is_closed else f"({text})"

    def bounds(self, bounds: Iterable[Bound]) -> tuple[str, "Printer"]:
        r"""Return the text `x \in S, y \in T` of a quantifier, and the printer for its body."""
        texts, inner = [], self
        for bound in bounds:
            inner = inner.binding(bound.names)
            texts.append(inner.text(bound.element) + (f" \\in {self.operand(bound.members)}" if bound.members else ""))
        return ", ".join(texts), inner

    def let(self, let: Expression) -> tuple[str, "Printer"]:
        """Return the text of a LET up to and including IN, and the printer for its body."""
        inner = self.binding(each.name for each in let.definitions)
        recursive = (each for each in let.definitions if each.is_recursive)
        declared = [f"RECURSIVE {call_text(inner.scope[each.name], '_' * len(each.parameters))}" for each in recursive]
        defined = [inner.definition(inner.scope[each.name], each) for each in let.definitions]
        return " ".join(["LET", *declared, *defined, "IN"] if defined else []), inner

    def definition(self, name: str, definition: Definition) -> str:
        """Return the text of a whole definition, under another name."""
        body = definition.body
        if body.operator == ex.RECURSIVE_FUNCTION:
            bounds, inner = replace(self, scope={**self.scope, body.binds[0]: name}).bounds(body.bounds[1:])
            return f"{name}[{bounds}] == {inner.operand(body.operands[0])}"
        inner = self.binding(definition.parameters)
        parameters = zip(definition.parameters, definition.arities, strict=True)
        head = call_text(name, (call_text(inner.scope[each], "_" * arity) for each, arity in parameters))
        return f"{head} == {inner.operand(body)}"

    def _printed(self, expression: Expression) -> tuple[str, bool]:
        """Return the text of an expression, and whether it is safe without parentheses."""
        name, operands = expression.name, expression.operands
        match expression.kind:
            case Kind.STRING:
                return f'"{name.translate(_ESCAPES)}"', True
            case Kind.NUMBER | Kind.FIELD:
                return name, True
            case Kind.BOUND if name in self.scope:
                return call_text(self.scope[name], map(self.text, operands)), True
            case Kind.BUILT_IN:
                return self._built_in(expression)
            case _ if name in self.visible:
                return self._application(expression)
        raise Inexpressible(f"{ex.spelling(name)} is not visible outside its module; define it without LOCAL")

    def _built_in(self, expression: Expression) -> tuple[str, bool]:
        name, operands = expression.name, expression.operands
        if name == ex.LET:
            head, inner = self.let(expression)
            return f"{head} {inner.operand(operands[0])}", False
        if name in _RECORDS:
            return f"[{', '.join(self._pair(each, _RECORDS[name]) for each in operands)}]", True
        if name == "$Case":
            return "CASE " + " [] ".join(self._pair(each, "->") for each in operands), False
        if name == "$Except":
            return f"[{self.operand(operands[0])} EXCEPT {', '.join(self._pair(e, '=') for e in operands[1:])}]", True
        if name == "$Seq":  # the path of an EXCEPT
            return "!" + "".join(f".{e.name}" if e.kind == Kind.FIELD else f"[{self.text(e)}]" for e in operands), True
        if name.startswith("$") and not (name in _CLOSED or name in _OPEN or name in _INFIX):
            raise Inexpressible(f"the checker cannot copy an expression of SANY's kind {name}; give it a name")
        return self._application(expression)

    def _pair(self, pair: Expression, separator: str) -> str:
        return f" {separator} ".join(map(self.operand, pair.operands))

    def _application(self, expression: Expression) -> tuple[str, bool]:
        name, operands = expression.name, expression.operands
        if form := _CLOSED.get(name) or _OPEN.get(name):
            bounds, inner = self.bounds(expression.bounds)
            texts = list(map(inner.operand, operands))
            return form.format(*texts, all=", ".join(texts), bounds=bounds), name in _CLOSED
        if operands and not _is_word(name[0]):
            return f" {_INFIX.get(name, name)} ".join(map(self.operand, operands)), False
        arguments = map(self.text, operands)
        *instances, member = name.split("!")
        heads = [
            call_text(instance, [next(arguments) for _ in range(parameters.count("_"))])
            for instance, _, parameters in (each.partition("(") for each in instances)
        ]
        return "!".join([*heads, call_text(member, arguments)]), True


def call_text(operator: str, arguments: Iterable[str]) -> str:
    """Return `operator(a, b)`, or only the operator if there are no arguments."""
    listed = ", ".join(arguments)
    return f"{operator}({listed})" if listed else operator


def _is_word(name: str) -> bool:
    return name.replace("_", "a").isalnum()
