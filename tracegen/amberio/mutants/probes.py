"""Probes count, in one run of the unmutated server, how often each mutant would have made a difference.

`a < b` and `a <= b` differ only if the two are equal, so a run in which they never are cannot catch that mutant and
need not be made (Just, Ernst and Fraser, Efficient Mutation Analysis by Propagating and Partitioning Infected Execution
States, 2014). A probe may count too much, but never too little.
"""

import ast
import json
import operator
import os
import threading
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Final, Literal, NamedTuple, TypeVar

Value = TypeVar("Value")
Span = tuple[int, int, int | None, int | None]
When = Literal["executed", "evaluated", "equal", "decides"]
"""The condition under which a probe counts a hit.

- "executed": A statement is executed.
- "evaluated": An expression is evaluated.
- "equal": The two sides of a comparison are equal.
- "decides": An operand of `and` or `or` decides the result.
"""

ORDERINGS: Final[Mapping[type[ast.cmpop], str]] = {ast.Lt: "lt", ast.LtE: "le", ast.Gt: "gt", ast.GtE: "ge"}
REPORTS: Final = "AMBERIO_PROBES"
"""The environment variable that names a directory to which a process periodically writes its probes' hit counts."""
REPORT_EVERY_S: Final = 0.3
_MAY_HAVE_EFFECTS: Final = (ast.Call, ast.Await, ast.NamedExpr, ast.Yield)
_ALIAS: Final = "_probes"

hits: Final[Counter[str]] = Counter()
"""The number of hits of each probe in this process, by the probe's name."""


class MutationProbe(NamedTuple):
    """The position of a statement or expression, and the condition under which mutating it would make a difference."""

    span: Span
    when: When


def span_of(node: ast.expr | ast.stmt) -> Span:
    """Return the start line, start column, end line and end column of a syntax node."""
    return node.lineno, node.col_offset, node.end_lineno, node.end_col_offset


def with_probes(source: str, probes: Mapping[str, MutationProbe]) -> str:
    """Return a module's source with instrumentation that counts how often each probe's condition occurs.

    The counts go to `hits`, under the keys of `probes`. The module's behaviour is otherwise unchanged.
    """
    tree = ast.parse(source)
    _Inserter(probes).visit(tree)
    at = next(at for at, statement in enumerate(tree.body) if not isinstance(statement, ast.Expr | ast.ImportFrom))
    tree.body.insert(at, ast.Import([ast.alias(__name__, _ALIAS)]))
    return ast.unparse(ast.fix_missing_locations(tree))


class _Inserter(ast.NodeTransformer):
    """A transformer that inserts calls of `count`, `compare`, `differ` and `decide` at the probed syntax nodes."""

    def __init__(self, probes: Mapping[str, MutationProbe]) -> None:
        self._names: defaultdict[MutationProbe, list[str]] = defaultdict(list)
        for name, probe in probes.items():
            self._names[probe].append(name)

    def visit(self, node: ast.AST) -> ast.AST | list[ast.stmt]:
        if isinstance(node, ast.stmt):
            self.generic_visit(node)
            names = self._names[MutationProbe(span_of(node), "executed")]
            return [*(ast.Expr(_call(count, name, ast.Constant(None))) for name in names), node]
        return self._expression(node) if isinstance(node, ast.expr) else self.generic_visit(node)

    def _expression(self, node: ast.expr) -> ast.expr:
        if isinstance(node, ast.BoolOp):
            node.values = [self._operand(node, at) for at in range(len(node.values))]
        else:
            self.generic_visit(node)
        probed = node
        if isinstance(node, ast.Compare):
            for name in self._names[MutationProbe(span_of(node), "equal")]:
                probed = _call(compare, name, ast.Constant(ORDERINGS[type(node.ops[0])]), node.left, *node.comparators)
        for name in self._names[MutationProbe(span_of(node), "evaluated")]:
            probed = _call(count, name, probed)
        return probed

    def _operand(self, whole: ast.BoolOp, at: int) -> ast.expr:
        """Return operand number `at` of `and` or `or` with its probes. Later operands must not have probes yet."""
        neutral = ast.Constant(isinstance(whole.op, ast.And))
        rest: ast.expr = ast.BoolOp(whole.op, [neutral, *whole.values[at + 1 :]])
        is_last = at == len(whole.values) - 1
        if any(isinstance(node, _MAY_HAVE_EFFECTS) for node in ast.walk(rest)):
            rest = neutral
        later = ast.parse(f"lambda: {ast.unparse(rest)}", mode="eval").body
        names = self._names[MutationProbe(span_of(whole.values[at]), "decides")]
        probed = self._expression(whole.values[at])
        for name in names:
            probed = _call(differ, name, probed, neutral) if is_last else _call(decide, name, probed, neutral, later)
        return probed


def _call(function: Callable[..., object], name: str, *arguments: ast.expr) -> ast.expr:
    return ast.Call(ast.Attribute(ast.Name(_ALIAS), function.__name__), [ast.Constant(name), *arguments], [])


def reported(directory: Path) -> Counter[str]:
    """Return the hit counts by probe name, summed over the reports that processes have written to a directory."""
    return sum((Counter(json.loads(file.read_bytes())) for file in directory.glob("*.json")), Counter[str]())


def _keep_reporting(file: Path) -> None:
    """Write the hit counts to a file every `REPORT_EVERY_S`, because a node may be killed at any time."""
    while True:
        time.sleep(REPORT_EVERY_S)
        file.write_text(json.dumps(dict(hits)), encoding="utf-8")
        file.rename(file.with_suffix(".json"))


if REPORTS in os.environ:
    threading.Thread(target=_keep_reporting, args=(Path(os.environ[REPORTS], str(os.getpid())),), daemon=True).start()


# -- called by modules that have probes


def count(name: str, value: Value) -> Value:
    """Count one hit of the named probe, and return `value` unchanged."""
    hits[name] += 1
    return value


def compare(name: str, ordering: str, left: object, right: object) -> object:
    """Return the result of a comparison, and count a hit of the named probe if the two sides are equal.

    `ordering` is "lt", "le", "gt" or "ge". Only equal sides can distinguish `<` from its mutant `<=`.
    """
    hits[name] += left == right
    return getattr(operator, ordering)(left, right)


def differ(name: str, value: Value, neutral: bool) -> Value:
    """Return `value`, the last operand of `and` or `or`, and count a hit of the named probe unless it is `neutral`.

    `neutral` is the constant by which the mutant replaces the operand: True in `and`, and False in `or`.
    """
    hits[name] += value is not neutral
    return value


def decide(name: str, value: Value, neutral: bool, rest: Callable[[], object]) -> Value:
    """Return `value`, an operand of `and` or `or`, and count a hit of the named probe if it decides the result.

    The operand decides if it short-circuits the expression, and the later operands, which `rest` evaluates, would have
    given another result or raised an exception. `neutral` is True for `and`, and False for `or`.
    """
    if bool(value) != neutral:
        try:
            hits[name] += rest() is not value
        except Exception:  # the operand guards the later ones
            hits[name] += 1
    return value
