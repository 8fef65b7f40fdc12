"""S3 Select agrees with S3's documentation, and with SQLite where both support the same SQL."""

import bz2
import gzip
import io
import json
import re
from functools import reduce
from typing import Any
from unittest.mock import Mock

import apsw
import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from impl.components.select import expressions, values
from impl.components.select.execution import run
from impl.components.select.query import SelectJob, SelectObjectContentRequest

CSV = b'# staff\nName,age,since\nAnn,31,2020-03-01T\n"Bob, Jr.",9,2024-01-05T10:00Z\r\nCy_,,2019-01-01T\n'
NESTED = b'{"rules": [{"id": 1, "on": true}, {"id": null}, {"x": {"y": [5, 6]}}]}\n{\n"rules": []}'
WITH_HEADER = {"CSV": {"FileHeaderInfo": "USE"}}


def select(sql: str, body: bytes, read_as: dict[str, Any], **more: Any) -> str:
    """Run a query, and return its result in the format of the input, or "error: " and the error."""
    fields = {"Expression": sql, "ExpressionType": "SQL", "InputSerialization": read_as}
    fields["OutputSerialization"] = {"CSV" if "CSV" in read_as else "JSON": {}}
    job = SelectJob(msgspec.convert(fields | more, SelectObjectContentRequest), len(body))
    ending, result = run(job, io.BytesIO(body))
    return f"error: {ending.error}" if ending.error else result.decode()


@pytest.mark.parametrize(
    ("sql", "result"),
    [
        ("select * from s3object limit 1", "Ann,31,2020-03-01T"),
        ("SELECT s.name, s._2 FROM S3Object s WHERE s.age < 10", '"Bob, Jr.",9'),
        ("SELECT COUNT(*), SUM(age), AVG(age), MIN(age), MAX(age) FROM S3Object WHERE age <> ''", "2,40,20.0,9,31"),
        ("SELECT name FROM S3Object WHERE age != '' AND CAST(age AS INT) BETWEEN 10 AND 40", "Ann"),
        ("SELECT UPPER(name) || '!' FROM S3Object WHERE name LIKE '%!_' ESCAPE '!'", "CY_!"),
        ("SELECT name FROM S3Object WHERE name NOT LIKE '%!_' ESCAPE '!' AND name NOT LIKE 'B%'", "Ann"),
        ("SELECT SUBSTRING(name FROM 0 FOR 3), SUBSTRING(name, 2), CHAR_LENGTH(name) FROM S3Object LIMIT 1", "An,nn,3"),
        ("SELECT TRIM(TRAILING 'n' FROM name), CASE age WHEN 31 THEN 'y' END FROM S3Object LIMIT 1", "A,y"),
        ("SELECT EXTRACT(HOUR FROM since) FROM S3Object WHERE since > TO_TIMESTAMP('2021-01-01T')", "10"),
    ],
)
def test_a_csv_query_returns_the_expected_rows(sql: str, result: str) -> None:
    for compression, body in (("NONE", CSV), ("GZIP", gzip.compress(CSV)), ("BZIP2", bz2.compress(CSV))):
        assert select(sql, body, WITH_HEADER | {"CompressionType": compression}) == result + "\n"


@pytest.mark.parametrize(
    ("sql", "result"),
    [
        ("SELECT r.id FROM S3Object[*].rules[*] r", '{"id":1} {"id":null} {}'),
        ("SELECT r.x.y[1] AS z FROM S3Object[*].rules[*] r WHERE r.id IS MISSING", '{"z":6}'),
        ('SELECT r.* FROM S3Object[*].rules[*] r WHERE r."on" = true AND r."ID" IS NULL', '{"id":1,"on":true}'),
        ("SELECT s.rules[0].id, 1 + 1 FROM S3Object s", '{"id":1,"_2":2} {"_2":2}'),
        ("SELECT COUNT(*) FROM S3Object", '{"_1":2}'),
    ],
)
def test_a_query_of_nested_json_returns_the_expected_rows(sql: str, result: str) -> None:
    assert select(sql, NESTED, {"JSON": {"Type": "DOCUMENT"}}).split() == result.split()


@pytest.mark.parametrize(
    "sql",
    [
        "SELECT * FROM S3Object ORDER BY age",
        "SELECT DISTINCT age FROM S3Object",
        "SELECT COUNT(DISTINCT age) FROM S3Object",
        "SELECT * EXCEPT (age) FROM S3Object",
        "SELECT * FROM S3Object a, S3Object b",
        "SELECT * FROM '/etc/passwd'",
        "SELECT getenv('HOME') FROM S3Object",
        "SELECT name, COUNT(*) FROM S3Object",
        "SELECT salary FROM S3Object",
        "SELECT CAST(name AS INT) FROM S3Object",
        "SELECT 1 / 0 FROM S3Object",
        "SELECT (",
    ],
)
def test_an_invalid_or_unsupported_query_is_refused(sql: str) -> None:
    assert select(sql, CSV, WITH_HEADER).startswith("error: ")


@pytest.mark.parametrize(
    ("column", "result"),
    [
        ("SUM(CAST(_1 AS DECIMAL))", "0.3"),
        ("SUM(CAST(_2 AS DECIMAL) + 0.01)", "24691357802469135780.04"),
        ("MAX(CAST(_1 / 8 AS DECIMAL(9, 2)))", "0.03"),
        ("COUNT(NULLIF(CAST(_1 AS DECIMAL) * 3, 0.3))", "1"),
    ],
)
def test_decimal_arithmetic_is_exact(column: str, result: str) -> None:
    body, sql = b"0.1,12345678901234567890.01\n0.2,12345678901234567890.01\n", f"SELECT {column} FROM S3Object"
    assert select(sql, body, {"CSV": {}}) == f"{result}\n"
    assert select(sql, body, {"CSV": {}}, OutputSerialization={"JSON": {}}) == f'{{"_1":{result}}}\n'


@given(st.text("ab%_", max_size=8), st.text("ab", max_size=8))
def test_like_matches_as_in_sqlite(like: str, value: str) -> None:
    [(matches,)] = apsw.Connection(":memory:").execute("SELECT ? LIKE ?", (value, like))
    assert bool(select(f"SELECT 1 FROM S3Object WHERE '{value}' LIKE '{like}'", b"a", {"CSV": {}})) == matches


def test_like_can_backtrack_to_only_one_of_its_wildcards() -> None:
    assert re.sub(r"\(\?>.*?\)", "", expressions._pattern("%a" * 20 + "%b", "").pattern) == ".*b"


@pytest.mark.parametrize(
    "form", ["({} BETWEEN 1 AND 2)", "({} IN (1, 2))", "NULLIF({}, 2)", "CASE {} WHEN 2 THEN 2 WHEN 1 THEN 1 END"]
)
def test_a_nested_operand_is_evaluated_once(form: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(expressions, "member", member := Mock(wraps=values.member))
    column = reduce(lambda inner, _: form.format(inner), range(5), "_1")
    assert not select(f"SELECT {column} FROM S3Object", b"1", {"CSV": {}}).startswith("error")
    assert member.call_count == 1


def test_adjacent_scan_ranges_have_each_record_once() -> None:
    sql = "SELECT name FROM S3Object"
    for cut in range(1, len(CSV)):
        halves = ({"Start": 0, "End": cut - 1}, {"End": len(CSV) - cut} if cut % 2 else {"Start": cut})
        assert "".join(select(sql, CSV, WITH_HEADER, ScanRange=half) for half in halves) == 'Ann\n"Bob, Jr."\nCy_\n'


def combined(forms: str, operands: st.SearchStrategy[str]) -> st.SearchStrategy[str]:
    return st.builds(str.format, st.sampled_from([f"({form})" for form in forms.split(";")]), *[operands] * 3)


NUMBERS = st.recursive(
    st.sampled_from(["a", "b", "NULL", "0", "7", "(-3)"]),
    lambda inner: combined("{} + {};{} - {};{} * {};{} / 2;{} % 3;COALESCE({}, {});NULLIF({}, {})", inner),
    max_leaves=6,
)
CONDITIONS = st.recursive(
    combined("{} < {};{} = {};{} IS NOT NULL;{} NOT IN ({}, {});{} NOT BETWEEN {} AND {}", NUMBERS),
    lambda inner: combined("NOT {};{} AND {};{} OR {}", inner),
    max_leaves=4,
)


@given(NUMBERS, CONDITIONS)
def test_arithmetic_and_three_valued_logic_match_sqlite(value: str, condition: str) -> None:
    rows = [(a, b) for a in (None, -7, 0, 7) for b in (None, -3, 5)]
    database = apsw.Connection(":memory:")
    database.execute("CREATE TABLE S3Object (a, b)").executemany("INSERT INTO S3Object VALUES (?, ?)", rows)
    sql = f"SELECT {value} AS v FROM S3Object WHERE {condition}"
    body = "\n".join(json.dumps({"a": a, "b": b}) for a, b in rows).encode()
    found = select(sql, body, {"JSON": {"Type": "LINES"}})
    assert [(json.loads(line)["v"],) for line in found.splitlines()] == list(database.execute(sql))
