"""A replica neither votes nor reports on a register with a corrupt row until the register is recovered."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import apsw
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.errors import AmberioError, NothingWritten, NotReady, RegisterLost
from impl.base.model import Ballot, Register, ReplicaSet
from impl.protocol.messages import State
from impl.protocol.rejoining import on_recover, on_rejoin
from impl.storage.engine import CorruptRows
from impl.storage.sqlite import database, rows
from impl.storage.sqlite.rows import PUT
from impl.storage.steps import Recover
from impl.storage.store import Store
from impl.storage.tests.rig import Remembering, accepting, head, opened, preparing, scan_of, view_of

COLUMNS = (
    *("slot", "promised_round", "promised_node", "accepted_round", "accepted_node", "archived", "is_finalized"),
    *("path_checksum", "checksum", "body_checksum", "head", "body"),
)


def corrupt_row(directory: Path, change: str, path: str = "corrupt") -> None:
    connection = apsw.Connection(str(directory / "registers.db"))
    connection.execute(f"UPDATE registers SET {change} WHERE path = ?", (path,))
    connection.close()


async def kept(directory: Path) -> None:
    """Create a store with the registers "corrupt" and "well", both still intact, and close it."""
    async with opened(directory) as store:
        for path in ("corrupt", "well"):
            await store.registers.apply(path, 0, accepting(path, 7, b"a body"))


def recovering(round: int) -> Recover:
    ballot = Ballot(round, "n1")
    states = {"n2": State(ballot, Ballot(5, "n2"), head(8, b"another body"))}
    rejoin = partial(on_rejoin, path="corrupt", ballot=ballot, states=states, group=ReplicaSet(("n1", "n2"), 2))
    return partial(on_recover, ballot=ballot, rejoin=rejoin)


@settings(max_examples=150, deadline=None)
@given(st.data())
def test_a_bit_that_flips_anywhere_in_a_row_is_noticed(data: st.DataObject) -> None:
    row = list(rows.row_of("a path", 3, Register(Ballot(9, "n2"), Ballot(8, "n1"), head(2, b"a body"), 1, True)))
    connection = database.open_database(Path(":memory:"))
    connection.executemany(PUT, [tuple(row)])
    column = data.draw(st.sampled_from(COLUMNS))
    ((found,),) = connection.execute(f"SELECT CAST({column} AS BLOB) FROM registers")
    bit = data.draw(st.integers(0, 8 * len(found) - 1))
    flipped = bytearray(found)
    flipped[bit // 8] ^= 1 << bit % 8
    connection.execute(f"UPDATE registers SET {column} = CAST(? AS {column_type(connection, column)})", (flipped,))
    ((is_as_before,),) = connection.execute(f"SELECT CAST({column} AS BLOB) = ? FROM registers", (found,))
    if is_as_before:
        return  # SQLite reads the same number from it
    with pytest.raises(CorruptRows):
        view_of(connection).read_all(["a path"])


@given(st.integers(0, 9), st.integers(1, 12), st.integers(1, 2000))
def test_a_page_of_a_list_never_leaves_out_a_row_that_is_corrupt(corrupt: int, limit: int, bytes_max: int) -> None:
    paths = [f"path {number}" for number in range(10)]
    connection = database.open_database(Path(":memory:"))
    for path in paths:
        row = rows.row_of(path, 0, Register(Ballot(9, "n2"), Ballot(8, "n1"), head(2, b"a body")))
        connection.executemany(PUT, [row])
    connection.execute("UPDATE registers SET checksum = x'00' WHERE path = ?", (paths[corrupt],))
    page = None
    with suppress(CorruptRows):
        page = scan_of(connection, "", None, limit, bytes_max=bytes_max)
    assert page is None or [path for path, _ in page.registers] == paths[: min(len(page.registers), corrupt)]


def column_type(connection: apsw.Connection, column: str) -> str:
    types = {name: kind for _, name, kind, *_ in connection.execute("PRAGMA table_info(registers)")}
    return str(types[column])


def test_a_register_that_was_lost_before_anyone_listened_is_reported(tmp_path: Path) -> None:
    async def scenario() -> None:
        await kept(tmp_path)
        corrupt_row(tmp_path, "head = x'c1'")
        lost: list[str] = []
        async with opened(tmp_path) as store:
            with pytest.raises(RegisterLost):
                await store.registers.read("corrupt")
            store.registers.report_lost(lost.append)
            assert lost == ["corrupt"]

    asyncio.run(scenario())


@pytest.mark.parametrize("is_recovered", [False, True])
def test_waiting_for_steps_outlasts_a_row_that_turns_out_to_be_corrupt(tmp_path: Path, is_recovered: bool) -> None:
    async def scenario() -> None:
        await kept(tmp_path)
        corrupt_row(tmp_path, "head = x'c1'")
        ended: list[Any] = []
        async with opened(tmp_path) as store:
            recover = recovering(10_000_000) if is_recovered else None
            store.registers.apply_then("corrupt", 0, preparing("corrupt", 9), ended.append, recover)
            await store.registers.await_steps()
            assert [isinstance(each, RegisterLost) for each in ended] == [not is_recovered]

    asyncio.run(scenario())


@pytest.mark.parametrize("change", ["body = x'00'", "head = x'c1'", "accepted_round = 3", "promised_node = x'ff'"])
def test_a_lost_register_neither_promises_nor_accepts_nor_reports_before_it_is_recovered(
    tmp_path: Path, change: str
) -> None:
    async def scenario() -> None:
        await kept(tmp_path)
        corrupt_row(tmp_path, change)
        lost: list[str] = []
        async with opened(tmp_path) as store:
            store.registers.report_lost(lost.append)
            if "body" not in change:  # which no scan reads
                with pytest.raises(NotReady):
                    await store.queries.scan("", None, 10)
            with pytest.raises(RegisterLost) as seen:
                await store.registers.read("corrupt")
            for step in (preparing("corrupt", 10_000_000), accepting("corrupt", 10_000_000)):
                with pytest.raises(RegisterLost):
                    await store.registers.apply("corrupt", 0, step)
            assert seen.value.promised_round >= 7, "it keeps a bound of what it promised"
            with pytest.raises(RegisterLost):
                await store.registers.apply(
                    "corrupt", 0, accepting("corrupt", 8), recovering(seen.value.promised_round)
                )
            assert lost == ["corrupt"]
            assert (await store.registers.read("well")).accepted.round == 7
            above = seen.value.promised_round + 1
            assert (await store.registers.apply("corrupt", 0, accepting("corrupt", 8), recovering(above))).taken
            assert (await store.registers.read("corrupt")).accepted == Ballot(above, "n1")
            assert [path for path, _ in (await store.queries.scan("", None, 10)).registers] == ["corrupt", "well"]
        async with opened(tmp_path) as store:
            assert (await store.registers.read("corrupt")).head == head(8, b"another body")

    asyncio.run(scenario())


def test_a_row_that_is_corrupted_under_a_register_in_memory_is_rewritten(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            written = (await store.registers.apply("corrupt", 0, accepting("corrupt", 7, b"a body"))).register
            corrupt_row(tmp_path, "body = x'00'")
            assert len((await store.queries.check_page("", 10)).corrupt) == 1
            while (await store.queries.check_page("", 10)).corrupt:  # noqa: ASYNC110 -- each pass asks for the repair
                await asyncio.sleep(0.01)
            assert await store.registers.read("corrupt") == written
        async with opened(tmp_path) as store:
            assert await store.registers.read("corrupt") == written

    asyncio.run(scenario())


def test_a_disk_on_which_a_path_is_corrupt_is_out_of_service(tmp_path: Path) -> None:
    """The original path is unknown, so the disk would wrongly report it as never written."""

    async def scenario() -> None:
        await kept(tmp_path)
        corrupt_row(tmp_path, "path = 'rottem'")
        async with opened(tmp_path) as store:
            assert len((await store.queries.check_page("", 10)).corrupt) == 1
            assert store.disks.failed.is_set()
            with pytest.raises(AmberioError, match="empty disk"):
                await store.registers.read("corrupt")

    asyncio.run(scenario())


def test_a_corrupt_path_checksum_on_a_row_with_only_a_promise_does_not_fail_the_disk(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path) as store:
            await store.registers.apply("corrupt", 0, preparing("corrupt", 7))
        corrupt_row(tmp_path, "path_checksum = x'00'")
        async with opened(tmp_path) as store:
            assert [row.is_path_right for row in (await store.queries.check_page("", 10)).corrupt] == [True]
            assert not store.disks.failed.is_set()

    asyncio.run(scenario())


def explode(*_: Any) -> Any:
    raise ZeroDivisionError("a bug")


def test_an_exception_in_a_step_or_callback_does_not_block_later_steps(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with opened(tmp_path, Remembering()) as store:
            with pytest.raises(AmberioError, match="ZeroDivisionError"):
                await store.registers.apply("a", 0, explode)
            store.registers.apply_then("a", 0, accepting("a", 1), explode)
            assert (await store.registers.apply("a", 0, accepting("a", 2))).taken
            with pytest.raises(NothingWritten, match="OverflowError"):
                await store.registers.apply("a", 0, accepting("a", 2**70))
            assert not store.disks.failed.is_set(), "the disk is well"
            assert (await store.registers.apply("a", 0, accepting("a", 3))).taken

    asyncio.run(scenario())


def test_a_failing_reader_does_not_block_others(tmp_path: Path) -> None:
    async def read_after(store: Store, first: Callable[[Any], Any]) -> object:
        store.registers.read_then("cold", first)
        return await store.registers.read("cold")

    async def scenario() -> None:
        async with opened(tmp_path) as store:
            assert await asyncio.wait_for(read_after(store, explode), 20) == Register()

    asyncio.run(scenario())
