"""Crashes of the real storage code: which states are tried, and that it copes with them."""

import asyncio
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import cache
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tracegen.amberio.cluster.sim.crash_states import crashes
from tracegen.amberio.cluster.sim.recorder import ROOT, Acknowledgement, Create, DiskOperation, Rename, Sync, Write
from tracegen.amberio.search.seeds import run_case
from tracegen.amberio.targets.case import Case
from tracegen.amberio.targets.subsystems.crash.run import SCENARIOS, recorded_disk
from tracegen.core.errors import HarnessError

OLD, NEW = b"old" * 400, b"new" * 400
FILE, TEMPORARY = 1, 2


def left_of(*operations: DiskOperation) -> set[bytes | None]:
    """Return the possible contents of the file `f` after the operations and a crash.

    The file holds OLD at first. None in the result means that it is missing.
    """
    before = (Create(FILE, ROOT, "f"), Write(FILE, 0, OLD), Acknowledgement(0))
    at_end = [crash for crash in crashes((*before, *operations, Acknowledgement(1))) if crash.responses == 1]
    return {dict(crash.image.contents()).get("f") for crash in at_end}


def replaced(*operations: DiskOperation) -> Sequence[DiskOperation]:
    return Create(TEMPORARY, ROOT, "t"), Write(TEMPORARY, 0, NEW), *operations


RENAME = Rename(TEMPORARY, ROOT, "t", ROOT, "f")


def test_a_file_that_was_replaced_with_all_syncs_is_there_after_any_crash() -> None:
    assert left_of(*replaced(Sync(TEMPORARY), RENAME, Sync(ROOT))) == {NEW}


def test_a_rename_may_be_lost_until_its_directory_is_synced() -> None:
    assert left_of(*replaced(Sync(TEMPORARY), RENAME)) == {OLD, NEW}


def test_a_rename_may_become_durable_before_the_files_contents() -> None:
    left = left_of(*replaced(RENAME, Sync(ROOT)))
    assert {b"", NEW, bytes(len(NEW)), NEW[:512], bytes(512) + NEW[512:]} <= left and OLD not in left


numbers = st.integers(1, 3)
calls = st.one_of(
    st.builds(Write, numbers, st.integers(0, 2000), st.binary(min_size=1, max_size=1500)),
    st.builds(Sync, numbers),
)


@given(st.lists(calls, max_size=12))
def test_once_all_is_synced_a_crash_leaves_one_state(asked: list[DiskOperation]) -> None:
    names = [Create(number, ROOT, str(number)) for number in range(1, 4)]
    synced = [Sync(number) for number in range(1, 4)]
    last = [
        crash.image.contents()
        for crash in crashes([*names, Acknowledgement(0), *asked, *synced, Acknowledgement(1)])
        if crash.responses
    ]
    files = {str(number): b"" for number in range(1, 4)}
    for call in asked:
        if isinstance(call, Write):
            before = files[str(call.number)].ljust(call.offset, b"\0")
            files[str(call.number)] = before[: call.offset] + call.content + before[call.offset + len(call.content) :]
    assert last == [tuple(files.items())]


@cache
def need_fuse() -> None:
    async def mount() -> None:
        async with recorded_disk():
            pass

    try:
        asyncio.run(mount())
    except HarnessError as error:
        pytest.skip(str(error))


IN_THE_GATE = ("migration", "log-tier")  # the first of these also runs the engine sqlite


@pytest.mark.parametrize(
    "name",
    [pytest.param(name, marks=pytest.mark.gate if name in IN_THE_GATE else pytest.mark.deep) for name in SCENARIOS],
)
def test_acknowledged_writes_survive_any_crash(name: str, tmp_path: Path) -> None:
    need_fuse()
    result = run_case(Case(1, "crash", name), tmp_path)
    assert result.found == ()
    assert result.counts["states"] > 100


@pytest.mark.deep
def test_a_corrupt_page_of_any_kind_costs_no_more_than_the_manual_says(tmp_path: Path) -> None:
    result = run_case(Case(1, "bit-rot"), tmp_path)
    assert result.found == ()
    assert result.counts["damaged pages"] > 20 and result.counts["database bytes"] > 2 << 20


@pytest.mark.deep
def test_a_file_that_stays_open_does_not_cost_the_recording() -> None:
    async def record() -> list[DiskOperation]:
        with suppress(OSError), ExitStack() as open_files:  # closing fails once the disk is gone
            async with recorded_disk() as (disk, operations):
                open_files.enter_context((disk / "f").open("wb"))
        return operations

    try:
        assert Create(FILE, ROOT, "f") in asyncio.run(record())
    except HarnessError as error:
        pytest.skip(str(error))
