"""Corrupts the rows and pages of a running store, and checks that a store refuses wrong or damaged disks."""

import random
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from impl.base.errors import ConfigError, Damaged
from impl.storage.engine import Loaded
from impl.storage.engines import EngineOptions, open_engine, quarantine
from impl.storage.files import name_of
from impl.storage.keyvalue.records import REGISTERS
from impl.storage.layout import DATABASE
from impl.storage.memory import MemoryQuota
from impl.storage.sqlite.engine import Sqlite
from tracegen.amberio.cluster.sim.corruption import flipped, page_of
from tracegen.amberio.targets.subsystems.store.machine import StoreMachine, StoreProcess, StoreSetup
from tracegen.amberio.targets.subsystems.store.model import PATHS, StoreModel

COLUMNS: Final = ("head", "body", "checksum", "path_checksum", "body_checksum", "promised_round")
COPIES: Final = ("summary", "summary_checksum", "entry_checksum")
"""The columns that hold only derived data, so that their corruption loses no register."""
INDEXES: Final = ("objects", "fresh_deletions", "agreed", "markers", "unshipped", "unfinalized", "quarantined")
SMALL_TABLES: Final = ("node", "floors", "disk_generations", "behind", "disks", "events")


def corrupt_table_rows(machine: StoreMachine, process: StoreProcess, rng: random.Random) -> None:
    """Flip a bit in up to three intact rows, and note the lost registers in the model. The store must be idle."""
    model = process.model
    intact = [path for path in model.rows if path not in model.corrupt]
    for path in rng.sample(intact, min(len(intact), 3)):
        directory = process.directory_of(path)
        engine, disk = process.each[directory].engine, machine.disks[directory]
        if isinstance(engine, Sqlite):
            is_lost = _corrupt_column(engine, path, rng)
        elif is_lost := disk.exists(name := f"{engine.place}/records/{name_of(REGISTERS + path)}"):
            file = disk.open(name)
            file.content[:], file.is_unreadable = flipped(bytes(file.content), rng), rng.random() < 0.3
        if is_lost:
            model.corrupt.add(path)
            model.agreed.discard((path, model.rows[path].accepted))
            model.counts["corrupt rows"] += 1


def _corrupt_column(engine: Sqlite, path: str, rng: random.Random) -> bool:
    """Flip a bit in a random column of a path's row, and return whether the register is lost as a result."""
    column = rng.choice(COLUMNS + COPIES)
    ((found,),) = engine.connection.execute(f"SELECT {column} FROM registers WHERE path = ?", (path,))
    if found:
        corrupt = found ^ 1 if isinstance(found, int) else flipped(found, rng)
        engine.connection.execute(f"UPDATE registers SET {column} = ? WHERE path = ?", (corrupt, path))
    return bool(found) and column in COLUMNS


def corrupt_page(machine: StoreMachine, process: StoreProcess, rng: random.Random) -> None:
    """Corrupt the first page of an index, or of the table of registers, on a random disk of an idle store.

    A corrupt index loses nothing. For the table, the model counts all registers on the disk as corrupt. Nothing happens
    unless the engine is SQLite.
    """
    model, directory = process.model, rng.choice(list(process.each))
    if not isinstance(engine := process.each[directory].engine, Sqlite):
        return
    engine.free_space()  # the log may have the page, too
    table = rng.choice(("registers", rng.choice(INDEXES)))
    machine.disks[directory].corrupt_page(engine.place, page_of(engine.connection, table))
    model.has_corrupt_page = True
    if table == "registers":
        model.corrupt |= {path for path in PATHS if process.directory_of(path) == directory}
        model.agreed = {(path, ballot) for path, ballot in model.agreed if path not in model.corrupt}
    model.counts["corrupt pages"] += 1


def try_wrong_disks(machine: StoreMachine, model: StoreModel, rng: random.Random) -> None:
    """Check that the store refuses to open with a random wrong set of disks, and record a failure in the model.

    Each wrong configuration would move slots, or take them back in time. The store must not be running.
    """
    what, setup = rng.choice(list(_wrong_setups(machine)))
    with suppress(ConfigError), ExitStack() as undo:
        machine.join(setup, machine.open(setup, MemoryQuota(0), undo))
        model.found.append(f"the store starts with {what}")
    model.counts["wrong configurations"] += 1


def _wrong_setups(machine: StoreMachine) -> Iterator[tuple[str, StoreSetup]]:
    setup = machine.setup
    first, *others = weights = dict(setup.weights)

    def exchanging(directory: Path, other: Path) -> StoreSetup:
        return replace(setup, weights={other if at == directory else at: weight for at, weight in weights.items()})

    yield "the disks of another node", replace(setup, node_id="n2")
    yield "the disks of another engine", replace(setup, engine="files" if setup.engine == "sqlite" else "sqlite")
    yield "a further disk", replace(setup, weights=weights | {machine.new_disk(): 1.0})
    yield "another weight", replace(setup, weights=weights | {first: 3.0})
    if others:
        yield "a disk left out", replace(setup, weights={at: weights[at] for at in others})
        yield "one disk twice", exchanging(first, machine.new_disk(like=others[0]))
    if machine.retired is not None:
        yield "a disk that was replaced", exchanging(machine.retired[1], machine.retired[0])


def try_damaged_table(machine: StoreMachine, model: StoreModel, rng: random.Random) -> None:
    """Corrupt one of SQLite's small metadata tables on a copy of a disk, and check that the store refuses to open.

    The store must refuse because it cannot tell what is missing. A failure is recorded in the model.
    """
    directory, table = machine.new_disk(like=rng.choice(list(machine.setup.weights))), rng.choice(SMALL_TABLES)
    setup, disk = StoreSetup("sqlite", {directory: 1.0}), machine.disks[directory]
    with closing(Sqlite(directory / DATABASE, vfs=disk.vfs)) as engine:
        page = page_of(engine.connection, table)
    disk.corrupt_page(engine.place, page)
    with suppress(Damaged), ExitStack() as undo:
        machine.open(setup, MemoryQuota(0), undo)
        model.found.append(f"the store opens, though its table {table} is corrupt")
    _quarantined(machine, model, setup)


def _quarantined(machine: StoreMachine, model: StoreModel, setup: StoreSetup) -> None:
    """Quarantine a damaged disk's data as a node would, and check that the data is kept and the disk opens as empty."""
    (directory,) = setup.weights
    kept = quarantine(setup.engine, directory, "damaged", machine.disks[directory])
    model.expect(any(machine.disks[directory].files(str(kept))), f"nothing is kept in {kept}")
    with ExitStack() as undo:
        is_empty = not machine.open(setup, MemoryQuota(0), undo)[directory].label.is_used
        model.expect(is_empty, "a disk is not empty after its data was quarantined")
    model.counts["damaged disks"] += 1


def try_damaged_files(
    machine: StoreMachine, model: StoreModel, earlier: Mapping[str, bytes], rng: random.Random
) -> None:
    """Corrupt, delete or roll back one file of the engine `files` on a copy of a disk, and check the result.

    The engine must refuse to open, or have its former contents except for at most one row that it reports as lost. A
    failure is recorded in the model.

    Args:
        earlier: The contents of the files at an earlier time, by name, to which a file may be rolled back.
    """
    directory = rng.choice(list(machine.setup.weights))
    files = dict(machine.disks[directory].files("/files/"))
    journal = [name for name in sorted(files) if "/journal/" in name]
    name = rng.choice([name for name in sorted(files) if name not in journal[-1:]])  # the last one may never have been
    how, content = rng.choice(
        [("corrupt", flipped(files[name], rng)), ("missing", None), ("older", earlier.get(name, files[name]))]
    )
    whole, damaged = machine.new_disk(like=directory), machine.new_disk(like=directory)
    file = Path(name.replace(str(directory), str(damaged)))
    if content is None:
        machine.disks[damaged].remove(file)
    else:
        machine.disks[damaged].write_durably(file, [content])
    expected = _contents(machine, whole)
    with suppress(Damaged):
        found = _contents(machine, damaged)
        lost = [key for key, value in found.items() if value is None]
        model.expect(len(lost) <= 1, f"{lost} are lost with one file")
        model.expect_equal(
            f"what is read when {name} is {how}", found, expected | dict.fromkeys(expected.keys() & lost)
        )
    _quarantined(machine, model, StoreSetup("files", {damaged: 1.0}))


def _contents(machine: StoreMachine, directory: Path) -> dict[str, object]:
    with closing(open_engine("files", directory, EngineOptions(machine.disks[directory], MemoryQuota(0)))) as engine:
        rows = engine.page("", len(PATHS), with_bodies=True)
        registers = {row.path: row.register if isinstance(row, Loaded) else None for row in rows}
        return {"its state": engine.state(), "its events": engine.events(), **registers}
