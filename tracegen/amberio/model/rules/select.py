"""The model's rule for SelectObjectContent (docs/use/buckets.md#s3-select).

The model parses neither SQL nor records. It knows the results of a few fixed queries on a few fixed bodies.
"""

import bz2
import gzip
import json
from collections.abc import Callable, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final, NamedTuple

from tracegen.amberio.model.access import bucket_of
from tracegen.amberio.model.patterns import ANY, PRESENT
from tracegen.amberio.model.request import Request, rule
from tracegen.amberio.model.rules import versions
from tracegen.amberio.model.steps import Content, Document

ROWS: Final = (("amber", 12, "2024-02-29"), ("Bé, b", -7, "2025-12-31"), (" 50% ", 0, "2026-01-01"))
_BAD_QUERY: Final = "400 InvalidQuery"
_CSV: Final = "".join(f'"{word}",{n},{day},{300 * "x"}\n' for word, n, day in ROWS).encode()
_DOCUMENTS: Final = [{"word": word, "a": {"n": [n]}, "day": day} for word, n, day in ROWS]
_LINES: Final = "".join(json.dumps(each) + 300 * " " + "\n" for each in _DOCUMENTS).encode()
_BY_POSITION, _BY_PATH = ("s._1", "_2", "s._3"), ("s.word", "s.a.n[0]", "s['day']")


class RecordFormat(NamedTuple):
    """An input format of S3 Select, with the sample `ROWS` encoded in it.

    Attributes:
        serialization: The request's `InputSerialization`.
        body: The encoded rows. An object may repeat this body, unless it has a header.
        columns: The SQL expressions for the three columns.
        path: The path after `FROM S3Object` that leads to the records.
    """

    serialization: Document
    body: bytes
    columns: tuple[str, str, str]
    path: str = ""

    def sql(self, query: str) -> str:
        """Return the SELECT statement for a template from `QUERIES`, with this format's columns and path."""
        word, n, day = self.columns
        return "SELECT " + query.format(word=word, n=n, day=day, source=f"FROM S3Object{self.path} s")

    def repeats(self, body: bytes) -> int:
        """Return how many copies of this format's sample make up `body`, or 0 if `body` contains anything else."""
        count = 1 if self.body.startswith(b"#") else len(body) // len(self.body)
        return count if body == count * self.body else 0


FORMATS: Final = (
    RecordFormat({"CSV": {}}, _CSV, _BY_POSITION),
    RecordFormat({"JSON": {"Type": "LINES"}}, _LINES, _BY_PATH),
    RecordFormat({"CSV": {"FileHeaderInfo": "USE"}}, b"# words\nword,n,day\n" + _CSV, ("s.WORD", "n", 's."day"')),
    RecordFormat({"JSON": {"Type": "DOCUMENT"}}, json.dumps([{"all": _DOCUMENTS}]).encode(), _BY_PATH, "[*][0].all[*]"),
    RecordFormat({"CSV": {}, "CompressionType": "GZIP"}, gzip.compress(_CSV, mtime=0), _BY_POSITION),
    RecordFormat({"JSON": {"Type": "LINES"}, "CompressionType": "BZIP2"}, bz2.compress(_LINES), _BY_PATH),
)
PLAIN_LINES: Final = FORMATS[:2]
QUERIES: Final[Mapping[str, Callable[[Sequence[tuple[str, int, str]]], Sequence[Sequence[object]]]]] = {
    "{word} AS _1, UPPER({word}) || '!', CHAR_LENGTH(TRIM({word})), SUBSTRING({word}, 2, 3) {source} LIMIT 5": (
        lambda rows: [(word, word.upper() + "!", len(word.strip()), word[1:4]) for word, _, _ in rows[:5]]
    ),
    "{n} / 2, -{n} * 3 + 1, {n} / 4.0 {source} WHERE {n} BETWEEN -7 AND 0 OR {word} IN ('x', NULL)": (
        lambda rows: [(int(n / 2), 1 - 3 * n, n / 4) for _, n, _ in rows if -7 <= n <= 0]
    ),
    "COUNT(*), SUM({n}), MIN({n}), AVG(NULLIF({n}, 12)), MAX(NULL) {source} WHERE NOT ({n} < 0) AND s._9 IS MISSING": (
        lambda rows: [_aggregates([n for _, n, _ in rows if n >= 0])]
    ),
    "CASE {n} WHEN 12 THEN 'yes' END, COALESCE(s._9, LOWER({word})) {source} WHERE {word} NOT LIKE '%!%_' ESCAPE '!'": (
        lambda rows: [("yes" if n == 12 else None, word.lower()) for word, n, _ in rows if word[-2] != "%"]
    ),
    "EXTRACT(YEAR FROM {day}) + 0, CAST({n} AS BOOL) {source} WHERE TO_TIMESTAMP({day}) > '2025-01-01T'": (
        lambda rows: [(int(day[:4]), n != 0) for _, n, day in rows if day > "2025-01-01"]
    ),
}
INVALID_QUERIES: Final = (
    *("( {source}", "* FROM other", "* {source} ORDER BY 1", "UTCNOW() {source}", "COUNT(*), {n} {source}"),
    "CAST({word} AS INT) {source}",
)


class Records(Content):
    """An object body for S3 Select: as many copies of the sample `FORMATS[seed].body` as fit in `size_bytes`."""

    def __bytes__(self) -> bytes:
        body = FORMATS[self.seed].body
        return self.size_bytes // len(body) * body

    def __repr__(self) -> str:
        return f"Records({self.seed}, {self.size_bytes})"


@rule("s3:SelectObjectContent")
def select(request: Request) -> object:
    version = versions.authorized_version(request, "s3:GetObject", bucket_of(request))
    versions.check_customer_key(request, version)
    (given,) = (each for each in FORMATS if each.serialization == request["InputSerialization"])
    if not (rows := list(given.repeats(version.body) * ROWS)):
        request.may_fail(_BAD_QUERY)
        return ANY
    if scanned := request["ScanRange"]:
        request.require(given in PLAIN_LINES, _BAD_QUERY)
        starts = accumulate(map(len, version.body.splitlines(keepends=True)), initial=0)
        rows = [row for row, at in zip(rows, starts, strict=False) if scanned["Start"] <= at <= scanned["End"]]
    meanings = {given.sql(query): meaning for query, meaning in QUERIES.items()}
    meaning = request.require(meanings.get(request["Expression"]), _BAD_QUERY)
    line = _csv_line if "CSV" in request["OutputSerialization"] else _json_line
    records = "".join(line(row) + "\n" for row in meaning(rows)).encode()
    scanned_bytes = PRESENT if scanned or "LIMIT" in request["Expression"] else len(version.body)
    stats = {"BytesScanned": scanned_bytes, "BytesProcessed": PRESENT, "BytesReturned": len(records)}
    return {"Records": records, "Stats": stats, "Progress": request["RequestProgress"] and stats, "End": True}


def _aggregates(numbers: Sequence[int]) -> Sequence[object]:
    """Return the row of the query with aggregates. In SQL, every aggregate of no values is NULL, except COUNT."""
    averaged = [each for each in numbers if each != 12]
    average = sum(averaged) / len(averaged) if averaged else None
    return len(numbers), sum(numbers) if numbers else None, min(numbers, default=None), average, None


def _csv_line(row: Sequence[Any]) -> str:
    texts = ("" if each is None else each if isinstance(each, str) else json.dumps(each) for each in row)
    return ",".join(f'"{text}"' if "," in text else text for text in texts)


def _json_line(row: Sequence[Any]) -> str:
    return json.dumps({f"_{at}": each for at, each in enumerate(row, 1)}, ensure_ascii=False, separators=(",", ":"))
