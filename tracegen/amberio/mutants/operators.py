"""Mutation operators, which generate deliberate bugs by making small changes to the server's source.

An operator negates a condition, replaces a comparison by a similar one, adds one to a number, omits a statement, swaps
a statement with the next, or does not await a call. Each change becomes a mutant in the format of `catalogue.py`. Code
that no check of a run can observe is not mutated: logs, metrics, error messages, assertions and annotations.
"""

import ast
import hashlib
from collections.abc import Sequence
from functools import cached_property
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from tracegen.amberio.mutants.catalogue import SOURCES, SourceChange
from tracegen.amberio.mutants.probes import ORDERINGS, MutationProbe, When, span_of
from tracegen.core.errors import HarnessError

PACKAGES: Final = ("impl/protocol", "impl/node", "impl/storage", "impl/origin", "impl/components/logtier/hot")
NEIGHBOURS: Final[dict[type[ast.cmpop], str]] = {
    ast.Lt: "<=",
    ast.LtE: "<",
    ast.Gt: ">=",
    ast.GtE: ">",
    ast.Eq: "!=",
    ast.NotEq: "==",
    ast.In: "not in",
    ast.NotIn: "in",
    ast.Is: "is not",
    ast.IsNot: "is",
}
OPPOSITES: Final = {"min": "max", "max": "min", "any": "all", "all": "any"}
SMALL: Final = 2
"""The largest integer constant that is mutated. Adding one to a larger number seldom changes behaviour."""
UNSEEN: Final = ("log", "metrics", "_metrics", "counters")
"""The names of objects for logs and metrics. Calls on them are not mutated, because no guarantee covers them."""


class GeneratedMutant(msgspec.Struct, frozen=True, dict=True):
    """A deliberate bug that a mutation operator has generated from the server's source.

    Attributes:
        file: The source file, relative to the root of the sources.
        line: The number of the first changed line.
        code: The original text of that line, without indentation.
        what: A description of the change, such as "< is <=".
        probe: The condition under which the change makes a difference in a run. It is None for code outside functions,
            which may matter in every run.
        change: The replacement that introduces the bug.
        within: The qualified name of the enclosing function or class, or "<module>".
    """

    file: str
    line: int
    code: str
    what: str
    probe: MutationProbe | None
    change: SourceChange
    within: str

    @cached_property
    def name(self) -> str:
        """The mutant's name: its file's stem and a hash of the change, so that unrelated edits do not rename it."""
        return f"{Path(self.file).stem}-{hashlib.sha256(msgspec.json.encode(self.change)).hexdigest()[:8]}"


def generate(modules: Sequence[str]) -> list[GeneratedMutant]:
    """Return all mutants that the operators generate from these source files or directories, except tests.

    Paths are relative to the root of the sources. An empty sequence selects `PACKAGES`.

    Raises:
        HarnessError: A path does not exist, or contains no Python file.
    """
    made = []
    for module in modules or PACKAGES:
        place = SOURCES / module
        files = [place] if place.is_file() else sorted(place.rglob("*.py"))
        if not files:
            raise HarnessError(f"--module is {module}; use a file or a directory of the server, such as {PACKAGES[0]}")
        for file in (each for each in files if "tests" not in each.relative_to(SOURCES).parts):
            made += mutants_of(str(file.relative_to(SOURCES)), file.read_text(encoding="utf-8"))
    return made


class _Edit(NamedTuple):
    start: int
    end: int
    text: str
    what: str
    probe: MutationProbe | None
    within: str


def mutants_of(file: str, source: str) -> list[GeneratedMutant]:
    """Return all mutants that the operators generate from the text `source` of a file, in line order."""
    made = [_made(file, source, edit) for edit in _Edits(source).edits]
    return sorted(made, key=lambda one: (one.line, one.what))


class _Edits(ast.NodeVisitor):
    """A visitor that collects all possible mutations of a module in `edits`, with character offsets into its source."""

    def __init__(self, source: str) -> None:
        self.edits: list[_Edit] = []
        self._source = source
        self._runs_on_import = True
        self._within: list[str] = []
        lines = source.splitlines(keepends=True)
        self._starts = [0]
        for line in lines:
            self._starts.append(self._starts[-1] + len(line))
        self._lines = lines
        self.visit(ast.parse(source))

    # -- positions

    def _at(self, line: int, byte: int) -> int:
        return self._starts[line - 1] + len(self._lines[line - 1].encode()[:byte].decode())

    def _span(self, node: ast.expr | ast.stmt) -> tuple[int, int]:
        assert node.end_lineno is not None and node.end_col_offset is not None
        return self._at(node.lineno, node.col_offset), self._at(node.end_lineno, node.end_col_offset)

    def _text(self, node: ast.expr | ast.stmt) -> str:
        start, end = self._span(node)
        return self._source[start:end]

    def _replace(self, node: ast.expr | ast.stmt, text: str, what: str, when: When = "evaluated") -> None:
        self._note(*self._span(node), text, what, MutationProbe(span_of(node), when))

    def _note(self, start: int, end: int, text: str, what: str, probe: MutationProbe) -> None:
        self.edits.append(
            _Edit(start, end, text, what, None if self._runs_on_import else probe, ".".join(self._within) or "<module>")
        )

    # -- ignored code

    def visit_Raise(self, node: ast.Raise) -> None:
        pass

    def visit_Assert(self, node: ast.Assert) -> None:
        pass

    def visit_JoinedStr(self, node: ast.JoinedStr) -> None:
        pass

    def visit_AnnAssign(self, node: ast.AnnAssign) -> None:
        if node.value is not None:
            self.visit(node.value)

    def visit_MatchValue(self, node: ast.MatchValue) -> None:
        pass

    def visit_arguments(self, node: ast.arguments) -> None:
        pass

    def visit_FunctionDef(self, node: ast.FunctionDef) -> None:
        self._function(node)

    def visit_AsyncFunctionDef(self, node: ast.AsyncFunctionDef) -> None:
        self._function(node)

    def _function(self, node: ast.FunctionDef | ast.AsyncFunctionDef) -> None:
        if node.name in ("collect", "__repr__"):
            return
        was, self._runs_on_import = self._runs_on_import, False
        self._within.append(node.name)
        self._body(node.body)
        self._within.pop()
        self._runs_on_import = was

    def visit_ClassDef(self, node: ast.ClassDef) -> None:
        self._within.append(node.name)
        for statement in node.body:
            self.visit(statement)
        self._within.pop()

    # -- mutations

    def visit_If(self, node: ast.If) -> None:
        self._negate(node.test)
        self.visit(node.test)
        self._body(node.body)
        self._body(node.orelse)

    def visit_While(self, node: ast.While) -> None:
        if not isinstance(node.test, ast.Constant):
            self._negate(node.test)
        self.visit(node.test)
        self._body(node.body)

    def visit_IfExp(self, node: ast.IfExp) -> None:
        self._negate(node.test)
        self.generic_visit(node)

    def visit_comprehension(self, node: ast.comprehension) -> None:
        for test in node.ifs:
            self._negate(test)
        self.generic_visit(node)

    def visit_Compare(self, node: ast.Compare) -> None:
        before = node.left
        for operator, after in zip(node.ops, node.comparators, strict=True):
            start, end = self._span(before)[1], self._span(after)[0]
            between = self._source[start:end]
            if between.strip() and not set(between) & set("()#\n"):
                other = NEIGHBOURS[type(operator)]
                when: When = "equal" if type(operator) in ORDERINGS and len(node.ops) == 1 else "evaluated"
                self._note(
                    start, end, f" {other} ", f"{between.strip()} is {other}", MutationProbe(span_of(node), when)
                )
            before = after
        self.generic_visit(node)

    def visit_BoolOp(self, node: ast.BoolOp) -> None:
        for part in node.values:
            neutral = "True" if isinstance(node.op, ast.And) else "False"
            self._replace(part, neutral, f"{_short(self._text(part))} is not asked", "decides")
        self.generic_visit(node)

    def visit_Constant(self, node: ast.Constant) -> None:
        if isinstance(node.value, bool):
            self._replace(node, str(not node.value), f"{node.value} is {not node.value}")
        elif isinstance(node.value, int) and node.value <= SMALL:
            self._replace(node, str(node.value + 1), f"{node.value} is {node.value + 1}")

    def visit_Call(self, node: ast.Call) -> None:
        if _is_unseen(node):
            return
        if isinstance(node.func, ast.Name) and node.func.id in OPPOSITES:
            other = OPPOSITES[node.func.id]
            self._replace(node.func, other, f"{node.func.id} is {other}")
        self.generic_visit(node)

    def visit_With(self, node: ast.With) -> None:
        self._body(node.body)

    def visit_AsyncWith(self, node: ast.AsyncWith) -> None:
        self._body(node.body)

    def visit_For(self, node: ast.For) -> None:
        self.visit(node.iter)
        self._body(node.body)

    def visit_Try(self, node: ast.Try) -> None:
        for body in (node.body, *(handler.body for handler in node.handlers), node.orelse, node.finalbody):
            self._body(body)

    def _negate(self, test: ast.expr) -> None:
        self._replace(test, f"(not ({self._text(test)}))", f"not: {_short(self._text(test))}")

    def _body(self, body: list[ast.stmt]) -> None:
        simple = [statement for statement in body if _is_simple(statement)]
        for statement in simple:
            self._replace(statement, "pass", f"left out: {_short(self._text(statement))}", "executed")
            if isinstance(statement, ast.Expr) and isinstance(statement.value, ast.Await):
                waited = self._text(statement.value.value)
                later = f'__import__("asyncio").ensure_future({waited})'
                self._replace(statement, later, f"not waited for: {_short(waited)}", "executed")
        for one, other in pairwise(body):
            # the order of two plain assignments makes no difference
            if one in simple and other in simple and (isinstance(one, ast.Expr) or isinstance(other, ast.Expr)):
                start, end = self._span(one)[0], self._span(other)[1]
                between = self._source[self._span(one)[1] : self._span(other)[0]]
                swapped = self._text(other) + between + self._text(one)
                what = f"after the next one: {_short(self._text(one))}"
                self._note(start, end, swapped, what, MutationProbe(span_of(one), "executed"))
        for statement in body:
            self.visit(statement)


def _is_simple(statement: ast.stmt) -> bool:
    """Return whether a statement is a call or an update of existing state, which a mutant can omit or move."""
    if isinstance(statement, ast.Expr):
        value = statement.value.value if isinstance(statement.value, ast.Await) else statement.value
        return isinstance(value, ast.Call) and not _is_unseen(value)
    if isinstance(statement, ast.AugAssign):
        return not _is_about_unseen(statement.target)
    if isinstance(statement, ast.Assign):  # without the first assignment to a name, later uses would only crash
        return all(isinstance(target, ast.Attribute | ast.Subscript) for target in statement.targets)
    return False


def _is_unseen(call: ast.Call) -> bool:
    return isinstance(call.func, ast.Attribute) and _is_about_unseen(call.func.value)


def _is_about_unseen(node: ast.expr) -> bool:
    while isinstance(node, ast.Attribute):
        if node.attr in UNSEEN:
            return True
        node = node.value
    return isinstance(node, ast.Name) and node.id in UNSEEN


def _short(text: str) -> str:
    joined = " ".join(text.split())
    return joined if len(joined) <= 70 else f"{joined[:67]}..."


def _made(file: str, source: str, edit: _Edit) -> GeneratedMutant:
    """Convert an edit into a mutant whose text covers as many whole lines as it needs to be unique in the file."""
    first = source.rfind("\n", 0, edit.start) + 1
    last = source.find("\n", edit.end)
    last = len(source) if last < 0 else last + 1
    while source.count(source[first:last]) > 1:
        first = source.rfind("\n", 0, max(first - 1, 0)) + 1
        last = min(len(source), source.find("\n", last) + 1 or len(source))
    change = SourceChange(
        source[first:last], source[first : edit.start] + edit.text + source[edit.end : last], file=file
    )
    line = source.count("\n", 0, edit.start) + 1
    code = source.splitlines()[line - 1].strip()
    return GeneratedMutant(file, line, code, edit.what, edit.probe, change, edit.within)
