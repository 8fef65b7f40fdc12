"""A statement of S3 Select: SELECT … FROM S3Object[path] [alias] [WHERE …] [LIMIT n]. Pure."""

import re
from collections.abc import Callable, Iterable, Iterator
from itertools import islice, pairwise
from typing import Any, Final

import sqlglot
from sqlglot import exp

from impl.components.select.expressions import Compiler, Node, unsupported
from impl.components.select.query import QueryError
from impl.components.select.values import MISSING, Name, Number, ResultRow, is_null, member, number, numbers, row_of

_STEP: Final = re.compile(
    r"""\[\*\]|\.\*|\[(?P<index>[0-9]{1,9})\]|\.(?P<name>\w+)|(?:\."|\[')(?P<quoted>[^"']*)(?:"|'\])"""
)
_CLAUSES: Final = frozenset({"expressions", "from_", "where", "limit"})
_AGGREGATES: Final[dict[type, Callable[[Any], float]]] = {exp.Sum: sum, exp.Avg: sum, exp.Min: min, exp.Max: max}


class Statement:
    """A parsed and compiled S3 Select statement, which may be run only once because it keeps its aggregates.

    The constructor raises QueryError if the SQL is malformed or not supported.
    """

    def __init__(self, sql: str) -> None:
        tree, self._path = _parsed(sql)
        compiler = Compiler(tree.args["from_"].this.alias)
        where, limit = tree.args.get("where"), tree.args.get("limit")
        self._where = compiler.compile(where.this if where else exp.true())
        self._limit = int(str(limit.expression)) if limit else None
        self._names = [
            None if each.is_star else (not isinstance(each, exp.Literal | exp.Cast) and each.output_name) or f"_{at}"
            for at, each in enumerate(tree.expressions, 1)
        ]
        columns = [each.unalias() for each in tree.expressions]
        self._totals = [_Total(type(each)) for each in columns if type(each) in (exp.Count, *_AGGREGATES)]
        if self._totals:
            if len(self._totals) < len(columns) or any(each.expressions for each in columns):
                raise QueryError("Aggregates take one argument, and cannot be selected together with other values.")
            columns = [exp.true() if isinstance(each.this, exp.Star) else each.this for each in columns]
        self._columns = [compiler.compile(exp.column("s3object") if each == exp.Star() else each) for each in columns]

    def rows(self, records: Iterable[object]) -> Iterator[ResultRow]:
        """Run the statement on the records and yield its result rows, reading no more records than it needs."""
        for step in self._path:
            records = _below(records, step)
        rows = ([column(record) for column in self._columns] for record in records if self._where(record) is True)
        return map(self._named, islice(self._aggregated(rows) if self._totals else rows, self._limit))

    def _aggregated(self, rows: Iterable[list[object]]) -> Iterator[list[object]]:
        for row in rows:
            for total, value in zip(self._totals, row, strict=True):
                total.add(value)
        yield [total.result for total in self._totals]

    def _named(self, values: list[object]) -> ResultRow:
        named = zip(self._names, values, strict=True)
        return [field for name, value in named for field in (row_of(value) if name is None else [(name, value)])]


class _Total:
    """The running value of one aggregate function, such as SUM. NULL values are ignored."""

    def __init__(self, kind: type) -> None:
        self._kind = kind
        self._count = 0
        self._value: Number = 0

    def add(self, value: object) -> None:
        if is_null(value):
            return
        if self._kind is not exp.Count:
            self._value = _AGGREGATES[self._kind](numbers(self._value, value)) if self._count else number(value)
        self._count += 1

    @property
    def result(self) -> Number | None:
        if self._kind is exp.Count:
            return self._count
        if not self._count:
            return None
        return self._value / self._count if self._kind is exp.Avg else self._value


def _parsed(sql: str) -> tuple[Node, list[re.Match[str]]]:
    """Parse a statement, and return its syntax tree and the steps of the path that follows S3Object.

    The path is not SQL, so it is parsed separately. A leading `[*]` stands for the object itself, and is dropped.
    """
    try:
        pairs = pairwise(sqlglot.tokenize(sql))
        ends = (name.end + 1 for word, name in pairs if (word.text.upper(), name.text.upper()) == ("FROM", "S3OBJECT"))
        start = end = next(ends, len(sql))
        path = []
        while step := _STEP.match(sql, end):
            path.append(step)
            end = step.end()
        tree: Node = sqlglot.parse_one(sql[:start] + sql[end:])
    except Exception as error:  # sqlglot has no single type for what malformed input makes it raise
        raise QueryError("The SQL cannot be parsed: " + str(error).partition("\n")[0]) from None
    table = tree.args["from_"].this if isinstance(tree, exp.Select) and tree.args.get("from_") else None
    if not isinstance(table, exp.Table) or table.name.upper() != "S3OBJECT" or not tree.expressions:
        raise QueryError("A query has the form SELECT … FROM S3Object [alias] [WHERE …] [LIMIT n].")
    for node, allowed in ((tree, _CLAUSES), (table, {"this", "alias"})):
        if others := [name for name, given in node.args.items() if given and name not in allowed]:
            raise unsupported(others[0].upper())
    return tree, path[1:] if path and path[0][0] == "[*]" else path


def _below(records: Iterable[object], step: re.Match[str]) -> Iterator[object]:
    for record in records:
        if step["index"] is not None:
            yield member(record, int(step["index"]))
        elif step.lastgroup is not None:
            yield member(record, Name(step[step.lastgroup], step.lastgroup == "quoted"))
        elif isinstance(record, dict) and step[0] == ".*":
            yield from record.values()
        elif record is not MISSING:
            yield from record if isinstance(record, list) else (record,)
