"""Finds the checker's own rules in its source, and weakens them one at a time, in this process.

A rule is a statement that reports: it makes a Anomaly, returns or yields a sentence, or calls a function that
does. It is weakened by dropping it, and by making it apply less often: each alternative in a condition that leads to it
is made false, and each requirement of an exemption before it is made true. Conditions are followed into local variables
and into the predicates of the same module. Each row of a table in a function that reports is dropped, too.
"""

import ast
import inspect
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from operator import attrgetter
from types import CodeType, FunctionType, ModuleType
from typing import Final

QUOTED_MAX: Final = 80
Edit = tuple[ast.stmt | ast.expr, bool | None]
"""A condition and the value that it gets; or a statement, or the key of a row, and None to drop it."""


@dataclass(frozen=True)
class Weakening:
    """A function, and its code with one rule weakened. The name has no line number, so it survives edits."""

    name: str
    function: FunctionType
    code: CodeType

    @contextmanager
    def applied(self) -> Iterator[None]:
        original, self.function.__code__ = self.function.__code__, self.code
        try:
            yield
        finally:
            self.function.__code__ = original


def weakenings(modules: Sequence[ModuleType]) -> Iterator[Weakening]:
    """Yield every weakening of every rule in the given modules."""
    functions = {module: dict(_functions(ast.parse(inspect.getsource(module)).body)) for module in modules}
    reporters = _reporters([each for own in functions.values() for each in own.values()])
    names: Counter[str] = Counter()
    for module, own in functions.items():
        owners = {node: name for name, function in own.items() for node in ast.walk(function)}
        search = _Search(list(own.values()), reporters)
        for node, value in dict.fromkeys(edit for function in own.values() for edit in search.in_function(function)):
            owner, how = owners[node], {None: "without", True: "always", False: "never"}[value]
            name = f"{module.__name__.rpartition('.')[2]}.{owner}: {how} {ast.unparse(node)[:QUOTED_MAX]}"
            names[name] += 1
            name += f" ({names[name]})" if names[name] > 1 else ""
            yield Weakening(name, attrgetter(owner)(module), _compiled(own[owner], (node, value)))


def _functions(body: Sequence[ast.stmt], prefix: str = "") -> Iterator[tuple[str, ast.FunctionDef]]:
    for node in body:
        if isinstance(node, ast.FunctionDef):
            yield prefix + node.name, node
        elif isinstance(node, ast.ClassDef):
            yield from _functions(node.body, f"{node.name}.")


def _reporters(functions: Sequence[ast.FunctionDef]) -> set[str]:
    """Return the names of the functions that produce an anomaly or a message, directly or through calls."""
    calls = [(function.name, _called(function)) for function in functions]
    found = {"Anomaly"} | {each.name for each in functions if any(map(_is_sentence, ast.walk(each)))}
    while more := {name for name, called in calls if called & found} - found:
        found |= more
    return found


def _called(node: ast.AST) -> set[str]:
    return {_name(each.func) for each in ast.walk(node) if isinstance(each, ast.Call)}


def _name(node: ast.expr) -> str:
    return node.id if isinstance(node, ast.Name) else node.attr if isinstance(node, ast.Attribute) else ""


def _is_sentence(node: ast.AST) -> bool:
    """Return whether an AST node is a `return` or `yield` that contains a string of several words."""
    return isinstance(node, ast.Return | ast.Yield) and any(
        isinstance(each, ast.Constant) and isinstance(each.value, str) and " " in each.value.strip()
        for each in ast.walk(node)
    )


class _Search:
    """A search for the edits that weaken rules in the functions of one module."""

    def __init__(self, functions: Sequence[ast.FunctionDef], reporters: set[str]) -> None:
        self._reporters = reporters
        self._predicates = {
            node.name: node
            for function in functions
            for node in ast.walk(function)
            if isinstance(node, ast.FunctionDef) and node.returns is not None and _name(node.returns) == "bool"
        }
        self._followed: set[Edit] = set()

    def in_function(self, function: ast.FunctionDef) -> Iterator[Edit]:
        if function.name not in self._reporters:
            return
        yield from self._in_block(function.body, function)
        for node in ast.walk(function):
            if isinstance(node, ast.Dict):
                yield from ((key, None) for key in node.keys if key is not None)

    def _reports(self, block: Sequence[ast.stmt]) -> bool:
        return any(_called(each) & self._reporters or any(map(_is_sentence, ast.walk(each))) for each in block)

    def _in_block(self, block: Sequence[ast.stmt], function: ast.FunctionDef) -> Iterator[Edit]:
        for at, statement in enumerate(block):
            match statement:
                case ast.If(test, body) if self._reports(body):
                    yield from self._in_condition(test, False, function)
                case ast.If(test, [*_, ast.Return() | ast.Continue()]) if self._reports(block[at + 1 :]):
                    yield from self._in_condition(test, True, function)
                case ast.Expr() | ast.AugAssign() if self._reports([statement]):
                    yield statement, None
                case ast.Return() if _is_sentence(statement):
                    yield statement, None
                case ast.Match(cases=cases):
                    for case in cases:
                        yield from self._in_block(case.body, function)
            for field in ("body", "orelse"):
                yield from self._in_block(getattr(statement, field, ()), function)

    def _in_condition(self, node: ast.expr, value: bool, function: ast.FunctionDef) -> Iterator[Edit]:
        """Yield the edits that make a condition evaluate to `value` more often, but not always."""
        if (node, value) in self._followed:
            return
        self._followed.add((node, value))
        parts: list[ast.expr] = []
        match node:
            case ast.UnaryOp(ast.Not(), operand):
                yield from self._in_condition(operand, not value, function)
            case ast.BoolOp(operator, parts) if isinstance(operator, ast.And) == value:
                yield from ((part, value) for part in parts)
            case ast.BoolOp(_, parts):
                pass
            case ast.IfExp(_, body, orelse):
                parts = [
                    each for each in (body, orelse) if not isinstance(each, ast.Constant) or bool(each.value) != value
                ]
                yield from ((part, value) for part in parts)
            case ast.Call(ast.Name("any" | "all"), [ast.GeneratorExp(element)]):
                parts = [element]
            case ast.Call(callee, arguments):
                for name in map(_name, (callee, *arguments)):
                    if name in self._predicates:
                        yield from self._in_predicate(self._predicates[name], value)
            case ast.Name(name):
                assignments = (each for each in ast.walk(function) if isinstance(each, ast.Assign))
                parts = [each.value for each in assignments if _name(each.targets[0]) == name]
        for part in parts:
            yield from self._in_condition(part, value, function)

    def _in_predicate(self, predicate: ast.FunctionDef, value: bool) -> Iterator[Edit]:
        for node in ast.walk(predicate):
            match node:
                case ast.If(test, [ast.Return(ast.Constant(result))]):
                    yield from self._in_condition(test, result == value, predicate)
                case ast.Return(ast.expr() as returned) if ast.unparse(returned) != str(value):
                    yield returned, value
                    yield from self._in_condition(returned, value, predicate)


def _compiled(function: ast.FunctionDef, edit: Edit) -> CodeType:
    module = ast.fix_missing_locations(ast.Module([_edited(function, edit)], []))  # type: ignore[list-item]
    constants = compile(module, "<weakened>", "exec").co_consts
    return next(each for each in constants if isinstance(each, CodeType) and each.co_name == function.name)


def _edited(node: object, edit: Edit) -> object:
    """Return a copy of a syntax tree with the edit applied."""
    target, value = edit
    if node is target and isinstance(target, ast.stmt):
        return ast.If(ast.Constant(False), [target], [])  # a generator stays one, even without its only yield
    if node is target:
        return ast.Constant(value)
    if isinstance(node, ast.Dict) and target in node.keys:
        rows = [row for row in zip(node.keys, node.values, strict=True) if row[0] is not target]
        return ast.Dict([key for key, _ in rows], [each for _, each in rows])
    if isinstance(node, list):
        return [_edited(each, edit) for each in node]
    if isinstance(node, ast.AST):
        return type(node)(**{name: _edited(field, edit) for name, field in ast.iter_fields(node)})
    return node
