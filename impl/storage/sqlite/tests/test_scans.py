"""Scans skip agreed deletions at no cost, and skip no other row."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final, TypeVar

import apsw
import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.model import Ballot, Register, Version
from impl.base.summary import Summary, summary_of
from impl.storage import listing
from impl.storage.engine import Batch, CorruptRows
from impl.storage.sqlite import database
from impl.storage.sqlite.rows import PUT, row_of
from impl.storage.tests.rig import head, scan_of, view_of

Page = TypeVar("Page")
AT: Final = Ballot(3, "n1")
OLDER: Final = (Version(1, False, "e1", 1, "text/plain", 0, None, (), ()),)
OBJECT: Final = head(3, None)
HEADS: Final = {
    "object": OBJECT,
    "versioned": msgspec.structs.replace(OBJECT, version=3, older=OLDER),
    "tombstone": head(3, None, deleted=True),
    "never written": None,
    "marker": msgspec.structs.replace(head(3, None, deleted=True), version=3, marker=True, older=OLDER),
}


def filled(kinds: list[tuple[str, bool]]) -> apsw.Connection:
    """Return a database with one register for each (kind of head, whether it is agreed), named by its index."""
    connection = database.open_database(Path(":memory:"))
    paths = [f"{at:05}" for at in range(len(kinds))]
    rows = [row_of(path, 1, Register(AT, AT, HEADS[kind])) for path, (kind, _) in zip(paths, kinds, strict=True)]
    connection.executemany(PUT, rows)
    agreed = [(path, AT) for path, (_, is_agreed) in zip(paths, kinds, strict=True) if is_agreed]
    database.write_batch(connection, Batch(agreed=agreed))
    return connection


@settings(max_examples=100, deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from(sorted(HEADS)), st.booleans()), max_size=12),
    st.integers(1, 5),
    st.booleans(),
)
def test_the_pages_of_a_scan_have_each_row_that_a_list_needs_once(
    kinds: list[tuple[str, bool]], limit: int, with_older: bool
) -> None:
    connection = filled(kinds)
    registers: list[str] = []
    deletions: list[str] = []
    after, has_more = None, True
    while has_more:
        page = scan_of(connection, "0", after, limit, with_older, with_tombstones=False)
        assert len(page.registers) <= limit and (page.end > (after or "") or not page.has_more)
        registers += [path for path, _ in page.registers]
        deletions += [path for path, _ in page.deletions]
        after, has_more = page.end, page.has_more
    shown = {"object", "versioned"} | ({"marker"} if with_older else set())
    assert registers == [f"{at:05}" for at, (kind, _) in enumerate(kinds) if kind in shown]
    assert deletions == [
        f"{at:05}" for at, (kind, is_agreed) in enumerate(kinds) if kind not in shown and not is_agreed
    ]


@pytest.mark.parametrize("versions", [1, 3, 1000])
@pytest.mark.parametrize("with_older", [False, True])
def test_a_list_has_older_versions_only_if_it_asks_for_them(versions: int, with_older: bool) -> None:
    versioned = msgspec.structs.replace(OBJECT, version=3, older=OLDER * versions, is_imported=True)
    connection = database.open_database(Path(":memory:"))
    connection.executemany(PUT, [row_of("a", 1, Register(AT, AT, versioned))])
    ((_, register),) = scan_of(connection, "", None, 1, with_older, with_tombstones=False).registers
    assert register.head == (versioned if with_older else msgspec.structs.replace(versioned, older=()))


def steps_of(connection: apsw.Connection, query: Callable[[apsw.Connection], Page]) -> tuple[int, Page]:
    """Run a query, and return the number of SQLite's virtual machine steps and the resulting page."""
    steps = 0

    def count() -> bool:
        nonlocal steps
        steps += 1
        return False

    connection.set_progress_handler(count, 1)
    page = query(connection)
    connection.set_progress_handler(None)
    return steps, page


def test_agreed_deletions_add_no_cost_to_a_scan() -> None:
    objects = [("object", False)] * 7
    for with_older, kind in ((False, "tombstone"), (False, "marker"), (True, "tombstone")):
        scan = partial(scan_of, prefix="", after=None, limit=1000, with_older=with_older, with_tombstones=False)
        alone, few = steps_of(filled(objects), scan)
        beside, page = steps_of(filled([(kind, True)] * 500 + objects), scan)
        assert len(page.registers) == len(few.registers) == 7
        assert beside <= alone + 10
        fresh, page = steps_of(filled([(kind, False)] * 500 + objects), scan)
        assert len(page.deletions) == 500 and fresh > beside + 500


def summaries_in(connection: apsw.Connection) -> list[Summary] | None:
    """Scan the objects and return their summaries, or None if the page is not packed."""
    page = scan_of(connection, "", None, 100, with_tombstones=False, may_pack=True).packed
    return None if page is None else listing.summaries(page)


texts = st.text(st.characters(codec="utf-8"), min_size=1, max_size=6)


@settings(max_examples=100, deadline=None)
@given(st.dictionaries(texts, texts, min_size=1, max_size=5))
def test_objects_are_packed_whatever_their_names(etags: dict[str, str]) -> None:
    heads = {path: msgspec.structs.replace(HEADS["versioned"] or OBJECT, etag=etag) for path, etag in etags.items()}
    connection = database.open_database(Path(":memory:"))
    connection.executemany(PUT, [row_of(path, 1, Register(AT, AT, each)) for path, each in heads.items()])
    assert summaries_in(connection) == [summary_of(path, heads[path]) for path in sorted(heads)]


def test_a_packed_page_reads_no_row() -> None:
    connection = filled([("object", False)] * 3)
    queries: list[tuple[str, Any]] = []

    def note(_: apsw.Cursor, query: str, arguments: Any) -> bool:
        if query.startswith("SELECT"):
            queries.append((query, arguments))
        return True

    connection.exec_trace = note
    assert summaries_in(connection)
    connection.exec_trace = None
    plans = [step for query, given in queries for *_, step in connection.execute(f"EXPLAIN QUERY PLAN {query}", given)]
    assert ["COVERING INDEX" in step for step in map(str, plans) if "registers" in step] == [True, True]


@pytest.mark.parametrize(
    "change",
    [
        "summary = CAST(replace(summary, '3', '4') AS BLOB)",
        "summary = NULL",
        "summary_checksum = NULL",
        "accepted_round = 2",
        "accepted_node = 'n2'",
        "path = path || 'x'",
    ],
)
def test_a_page_with_a_corrupt_entry_is_not_packed(change: str) -> None:
    connection = filled([("object", False)] * 3)
    connection.execute(f"UPDATE registers SET {change} WHERE path = '00001'")
    if change.startswith("summary"):
        assert summaries_in(connection) is None, "its head is still there"
    else:
        with pytest.raises(CorruptRows):
            summaries_in(connection)


@pytest.mark.parametrize("kind", ["object", "tombstone"])
def test_a_page_of_tombstones_costs_the_same_however_many_rows_there_are(kind: str) -> None:
    few, many = (filled([("tombstone", True)] + [(kind, True), (kind, False)] * count) for count in (5, 500))

    def page(connection: apsw.Connection) -> object:
        return view_of(connection).tombstones("", 4)

    assert steps_of(few, page) == steps_of(many, page)
