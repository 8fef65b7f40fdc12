"""Crashes of the real storage code: which states are tried, that it copes with them, and that mutants are found."""

import asyncio
from collections.abc import Sequence
from contextlib import ExitStack, suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st
from typer.testing import CliRunner

from impl.storage.engines import ENGINES
from tracegen.cli.main import app
from tracegen.core.errors import HarnessError
from tracegen.mutants import catalogue
from tracegen.systems.amberio.sim.crash_states import crashes
from tracegen.systems.amberio.sim.recorder import ROOT, Create, Mark, Operation, Rename, Sync, Write
from tracegen.systems.amberio.sim.simulation import quiet_logs
from tracegen.systems.amberio.targets.crash.rot import run as rot
from tracegen.systems.amberio.targets.crash.run import LOG_TIER, Outcome, recorded_disk, try_seed

OLD, NEW = b"old" * 400, b"new" * 400
FILE, TEMPORARY = 1, 2


def left_of(*operations: Operation) -> set[bytes | None]:
    """The possible contents of the file `f`, which had OLD before, after a crash at the end; None if it is missing."""
    before = (Create(FILE, ROOT, "f"), Write(FILE, 0, OLD), Mark(0))
    at_end = [crash for crash in crashes((*before, *operations, Mark(1))) if crash.answers == 1]
    return {dict(crash.image.contents()).get("f") for crash in at_end}


def replaced(*operations: Operation) -> Sequence[Operation]:
    return Create(TEMPORARY, ROOT, "t"), Write(TEMPORARY, 0, NEW), *operations


RENAME = Rename(TEMPORARY, ROOT, "t", ROOT, "f")


def test_a_file_that_was_replaced_with_all_syncs_is_there_after_any_crash() -> None:
    assert left_of(*replaced(Sync(TEMPORARY), RENAME, Sync(ROOT))) == {NEW}


def test_a_rename_may_be_lost_until_its_directory_is_synced() -> None:
    assert left_of(*replaced(Sync(TEMPORARY), RENAME)) == {OLD, NEW}


def test_a_rename_may_be_there_before_the_bytes_are() -> None:
    left = left_of(*replaced(RENAME, Sync(ROOT)))
    assert {b"", NEW, bytes(len(NEW)), NEW[:512], bytes(512) + NEW[512:]} <= left and OLD not in left


numbers = st.integers(1, 3)
calls = st.one_of(
    st.builds(Write, numbers, st.integers(0, 2000), st.binary(min_size=1, max_size=1500)),
    st.builds(Sync, numbers),
)


@given(st.lists(calls, max_size=12))
def test_once_all_is_synced_a_crash_leaves_one_state(asked: list[Operation]) -> None:
    names = [Create(number, ROOT, str(number)) for number in range(1, 4)]
    synced = [Sync(number) for number in range(1, 4)]
    last = [crash.image.contents() for crash in crashes([*names, Mark(0), *asked, *synced, Mark(1)]) if crash.answers]
    files = {str(number): b"" for number in range(1, 4)}
    for call in asked:
        if isinstance(call, Write):
            before = files[str(call.number)].ljust(call.offset, b"\0")
            files[str(call.number)] = before[: call.offset] + call.content + before[call.offset + len(call.content) :]
    assert last == [tuple(files.items())]


def tried(seed: int, is_migration: bool, mutant: str | None = None, engine: str = "sqlite") -> Outcome:
    quiet_logs()
    try:
        return asyncio.run(try_seed(seed, is_migration, mutant, is_first_enough=True, engine=engine))
    except HarnessError as error:
        pytest.skip(str(error))


@pytest.mark.gate
@pytest.mark.parametrize("is_migration", [False, True])
def test_the_store_starts_with_all_that_it_answered_after_any_crash(is_migration: bool) -> None:
    tested = tried(1, is_migration)
    assert tested.faults == []
    assert tested.states > 100


@pytest.mark.deep
@pytest.mark.parametrize("engine", [name for name, kind in ENGINES.items() if kind.is_durable and name != "sqlite"])
def test_each_other_durable_engine_does_so_too(engine: str) -> None:
    tested = tried(1, False, engine=engine)
    assert tested.faults == []
    assert tested.states > 100


@pytest.mark.gate
def test_the_real_files_of_the_log_tier_keep_what_was_committed() -> None:
    tested = tried(1, False, engine=LOG_TIER)
    assert tested.faults == []
    assert tested.states > 100


@pytest.mark.gate
def test_a_rotten_page_of_any_kind_costs_no_more_than_the_manual_says() -> None:
    tested = rot.try_seed(1)
    assert tested.faults == []
    assert tested.damages > 20 and tested.size_bytes > 2 << 20


OF_SYNCS = ("skip-fsync", "rename-before-fsync", "directory-not-synced", "backup-not-synced")
ONLY_HERE = [name for name in catalogue.names() if catalogue.find(name).caught_by == ("crash",)]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("mutant", sorted({*OF_SYNCS, *ONLY_HERE}))
def test_a_storage_that_syncs_or_mends_wrongly_is_found_out(mutant: str) -> None:
    if mutant.startswith(("mend-", "damaged-archive-")):
        assert rot.try_seed(1, mutant, is_first_enough=True).faults
        return
    is_migration = mutant == "backup-not-synced"
    engine = next((name for name in (*ENGINES, LOG_TIER) if mutant.startswith(f"{name}-")), "sqlite")
    assert any(tried(seed, is_migration, mutant, engine).faults for seed in range(1, 21))


def test_an_unknown_mutant_is_refused_with_those_that_there_are() -> None:
    result = CliRunner().invoke(app, ["crash", "--mutant", "no-such"])
    assert result.exit_code == 2 and "rename-before-fsync" in result.output


@pytest.mark.deep
def test_a_file_that_stays_open_does_not_cost_the_recording() -> None:
    async def record() -> list[Operation]:
        with suppress(OSError), ExitStack() as open_files:  # closing fails once the disk is gone
            async with recorded_disk() as (disk, operations):
                open_files.enter_context((disk / "f").open("wb"))
        return operations

    try:
        assert Create(FILE, ROOT, "f") in asyncio.run(record())
    except HarnessError as error:
        pytest.skip(str(error))
