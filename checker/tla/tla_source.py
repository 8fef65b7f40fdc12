"""A spec as SANY reads it: its variables and constants, and the syntax tree of each definition.

Every decision about a formula is made on its tree. `Source.text` quotes a tree for people, and `Source.printer` writes
it for TLC.
"""

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property
from pathlib import Path
from typing import Final

from checker.tla import expression as ex
from checker.tla import sany
from checker.tla.expression import Definition, Expression, Kind, Level, Span
from checker.tla.libraries import dependencies, module_texts, without_comments
from checker.tla.printer import Inexpressible, Printer

_FORMULA: Final = "Formula__"
_DEFINABLE: Final = (Kind.DEFINITION, Kind.CONSTANT)  # a caller may add the definitions of a configuration


@dataclass(frozen=True)
class Source:
    """The parsed definitions, variables and constants of a TLA+ module, including those of the modules that it needs.

    Attributes:
        definitions: The definitions by name, except those of the standard modules. Those that are used but not visible,
            such as a LOCAL of another module, are included.
        levels: The level of each variable and of each visible definition, also of the standard modules.
        texts: The source of the module and of all modules that it needs, by name.
        assumptions: The formula of each ASSUME.
        printer: The printer of trees for a module that extends this one.
    """

    definitions: Mapping[str, Definition]
    variables: tuple[str, ...]
    constants: tuple[str, ...]
    levels: Mapping[str, Level]
    texts: Mapping[str, str]
    assumptions: tuple[Expression, ...]
    printer: Printer

    def named(self, name: str, *arguments: Expression) -> Expression:
        """Return the expression that refers to a variable, or applies a definition. The name need not exist."""
        kind = Kind.VARIABLE if name in self.variables else Kind.DEFINITION
        return ex.levelled(Expression(kind, name, arguments, self.levels.get(name, Level.CONSTANT)))

    @property
    def all_variables(self) -> Expression:
        """The tuple of all variables."""
        return ex.built_in(ex.TUPLE, *map(self.named, self.variables))

    def without(self, names: Collection[str]) -> "Source":
        """Return a source that lacks these definitions in every instance, because a configuration replaces them."""
        words = set(map(ex.spelling, names))
        return replace(self, definitions={n: d for n, d in self.definitions.items() if ex.spelling(n) not in words})

    def copyable(self, call: Expression) -> Definition | None:
        """Return the definition that an expression applies, or None if there is none or its body cannot be printed."""
        definition = self.definitions.get(call.operator)
        return definition if definition and self.can_print(definition.body, definition.parameters) else None

    def can_print(self, expression: Expression, bound: Iterable[str] = ()) -> bool:
        """Return whether a module that extends this one can express a tree in which the names `bound` are free."""
        try:
            self.printer.binding(bound).text(expression)
        except Inexpressible:
            return False
        return True

    def expanded(self, call: Expression) -> Expression | None:
        """Return the body of the definition that an expression applies, with the arguments substituted, or of a LET.

        The result is None for any other expression, for a recursive definition, and for one that is not `copyable`.
        Repeated expansion therefore ends, and keeps a tree printable.
        """
        if call.operator == ex.LET:
            is_recursive = any(
                each.name == call.operands[0].name and each.refers_to_itself for each in call.definitions
            )
            return None if is_recursive else ex.without_let(call)
        definition = self.copyable(call)
        if definition is None or definition.name in self.used_by(self._uses(definition.name)):
            return None
        if len(definition.parameters) != len(call.operands):
            return None
        return ex.substituted(definition.body, dict(zip(definition.parameters, call.operands, strict=True)))

    def used_by(self, names: Iterable[str]) -> frozenset[str]:
        """Return those of `names` that are definitions, and all definitions that they mention at any depth."""
        used: set[str] = set()
        waiting = self.definitions.keys() & names
        while waiting:
            name = waiting.pop()
            used.add(name)
            waiting |= self._uses(name) - used
        return frozenset(used)

    def behind(self, *formulas: Expression) -> Iterator[Expression]:
        """Yield every subexpression of the formulas, and of the definitions that they use at any depth."""
        used = self.used_by(name for each in formulas for name in each.names(*_DEFINABLE))
        for each in (*formulas, *(self.definitions[name].body for name in sorted(used))):
            yield from each.walk()

    def variables_behind(self, *formulas: Expression) -> list[str]:
        """Return the variables that the formulas mention, directly or through definitions."""
        names = {each.name for each in self.behind(*formulas) if each.kind == Kind.VARIABLE}
        return [name for name in self.variables if name in names]

    def walk(self) -> Iterator[Expression]:
        """Yield every subexpression of all definitions and assumptions."""
        for each in (*(definition.body for definition in self.definitions.values()), *self.assumptions):
            yield from each.walk()

    def text(self, expression: Expression) -> str:
        """Return an expression for people: as its author wrote it, on one line and without comments.

        The text does not show substitutions, and may not be valid TLA+. An expression without a span is printed.
        """
        if expression.kind == Kind.DEFINITION and not expression.operands:
            return expression.name.partition("#")[0]
        span = expression.span
        if span is None or span.module not in self.texts:
            return self.printer.binding(sorted(expression.free_names)).text(expression)
        return self.quoted(span)

    def span_of(self, formula: Expression) -> Span | None:
        """Return where a formula is written. For the mere name of a definition, that is where it is defined."""
        definition = None if formula.operands else self.definitions.get(formula.operator)
        return definition.body.span if definition else formula.span

    def place(self, formula: Expression) -> str:
        """Return the file and line of a formula, such as "Lock.tla:17", or "" if it has none."""
        span = self.span_of(formula)
        return f"{span.module}.tla:{span.line}" if span else ""

    def quoted(self, span: Span) -> str:
        """Return the source text of a span, on one line and without comments."""
        return one_line(without_comments(self.texts[span.module][self.offsets(span)]))

    def offsets(self, span: Span) -> slice:
        """Return the place of a span in the text of its module."""
        lines = self._lines[span.module]

        def offset(line: int, units: int) -> int:  # SANY's columns count UTF-16 code units
            before = lines[line - 1].encode("utf-16-le")[: 2 * units].decode("utf-16-le", "surrogatepass")
            return sum(map(len, lines[: line - 1])) + line - 1 + len(before)

        return slice(offset(span.line, span.column - 1), offset(span.last_line, span.last_column))

    @cached_property
    def _lines(self) -> dict[str, list[str]]:
        return {name: text.split("\n") for name, text in self.texts.items()}

    @cached_property
    def _known_uses(self) -> dict[str, set[str]]:
        return {}

    def _uses(self, name: str) -> set[str]:
        if name not in self._known_uses:
            self._known_uses[name] = self.definitions.keys() & self.definitions[name].body.names(*_DEFINABLE)
        return self._known_uses[name]


def read(parser: sany.Parser, search_path: Iterable[Path], module: str) -> Source:
    """Find a TLA+ module in the folders and jars of `search_path`, and return its parsed definitions.

    Raises sany.SpecError if the spec is not valid, and CannotCheck if a library cannot be read or SANY cannot be run.
    """
    return parse(parser, module_texts(search_path), module)


def parse(parser: sany.Parser, texts: Mapping[str, str], module: str, hidden: Iterable[str] = ()) -> Source:
    """Parse the TLA+ module named `module`, and return its definitions, variables and constants.

    Args:
        texts: The source of each available module, by name.
        hidden: The names of modules whose declarations and definitions are left out of the result.

    Raises:
        sany.SpecError: The spec is not valid.
        CannotCheck: SANY cannot be run.
    """
    needed = dependencies({**parser.library_texts(), **texts}, module)
    needed = {name: re.sub(r"\r\n?", "\n", text).expandtabs(8) for name, text in needed.items()}
    root = parser.parse(needed, module)
    shown = {name: needed[name] for name in needed.keys() & set(root.modules) - set(hidden)}

    def in_order(declared: Mapping[str, Span]) -> tuple[str, ...]:
        own = [name for name, span in declared.items() if span.module in shown]
        return tuple(sorted(own, key=lambda name: (-root.modules.index(declared[name].module), declared[name])))

    levels = dict.fromkeys(root.variables, Level.STATE) | {n: root.definitions[n].body.level for n in root.visible}
    instances = (name.partition("!")[0].partition("(")[0] for name in root.visible)
    return Source(
        definitions={name: each for name, each in root.definitions.items() if each.module in shown},
        variables=in_order(root.variables),
        constants=in_order(root.constants),
        levels=levels,
        texts=shown,
        assumptions=root.assumptions,
        printer=Printer(frozenset((*levels, *root.constants, *instances, *root.facts))),
    )


def parse_formula(parser: sany.Parser, texts: Mapping[str, str], module: str, formula: str) -> Expression:
    """Parse a formula in a module that extends `module`. The other arguments and the errors are those of `parse`."""
    text = f"---- MODULE {_FORMULA} ----\nEXTENDS {module}\n{_FORMULA} ==\n{formula}\n===="
    return parse(parser, {**texts, _FORMULA: text}, _FORMULA).definitions[_FORMULA].body


def one_line(text: str) -> str:
    """Return the text on one line, with each run of whitespace reduced to a single space and both ends stripped."""
    return " ".join(text.split())
