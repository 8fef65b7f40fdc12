"""Runs a workload on a recording disk, and starts the store on each state that a crash may have left."""

import asyncio
import os
import tempfile
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, closing
from pathlib import Path
from random import Random
from typing import Final

import apsw
import msgspec

from impl.base.errors import AmberioError, NeverWritten
from impl.base.model import Register, slot_of
from impl.cluster.registry.file import DirectoryFile
from impl.components.logtier.hot.files import RealFiles
from impl.storage.engines import ENGINES
from impl.storage.layout import DiskLayout
from impl.storage.sqlite import migrate
from tracegen.amberio.cluster.sim.crash_states import Crash, crashes, describe
from tracegen.amberio.cluster.sim.memory_files import MemoryFiles
from tracegen.amberio.cluster.sim.recorder import MARK, DiskOperation
from tracegen.amberio.cluster.sim.simulation import quiet_logs
from tracegen.amberio.targets.case import Case, RunResult, TargetScenario
from tracegen.amberio.targets.subsystems.crash.log_engine import FAILURES, SUBJECTS, Subject
from tracegen.amberio.targets.subsystems.crash.origin import anomalies_after_crash
from tracegen.amberio.targets.subsystems.crash.witness import Acknowledged, Witness
from tracegen.amberio.targets.subsystems.crash.workload import (
    CONFIGURATION,
    FORGOTTEN,
    OLD_FORMAT,
    ORIGIN,
    PATHS,
    CrashWorkload,
    NodeStorage,
    make_old,
)
from tracegen.backends.disk.power import MountedDisk
from tracegen.core.run_paths import IN_MEMORY, RunPaths

NODE: Final = "n1"
"""The name of the data directory, which the server creates itself."""
STEPS: Final = 12
STEPS_AFTER_MIGRATION: Final = 2
SEEDS: Final = range(1, 4)
SCENARIOS: Final = {
    **{
        name: TargetScenario(f"A new disk of the engine {name}.", SEEDS)
        for name, kind in ENGINES.items()
        if kind.is_durable
    },
    "migration": TargetScenario("A disk in an older format, which is migrated first.", SEEDS),
    "log-tier": TargetScenario("The pager, the engine and the log of the log tier.", SEEDS),
}

Check = Callable[[Path, int], Awaitable[list[str]]]
"""A function that returns the anomalies of a crash state.

Its arguments are a directory with the disk's contents, and the number of responses that preceded the crash.
"""


def simulate(case: Case, run_paths: RunPaths) -> RunResult:
    """Run a workload on a recording disk, and check the recovery from each state that a crash may leave.

    Raises:
        HarnessError: FUSE is not available.
    """
    quiet_logs()
    counts = Counter[str]()
    if case.scenario == "log-tier":
        results = (asyncio.run(_try_log_tier(subject, case.seed, counts)) for subject in SUBJECTS)
        return RunResult.of(next(filter(None, results), []), counts)
    return RunResult.of(asyncio.run(_try_store(str(case.scenario), case.seed, counts)), counts)


async def _try_store(scenario: str, seed: int, counts: Counter[str]) -> list[str]:
    """Run a store's workload on a new or an old-format disk, and return the anomalies of the first bad crash state."""
    is_migration = scenario == "migration"
    engine = "sqlite" if is_migration else scenario
    async with recorded_disk() as (mountpoint, operations):
        witness = Witness(mountpoint)
        if is_migration:
            make_old(mountpoint / NODE, witness)
        witness.begin()
        workload = CrashWorkload(mountpoint / NODE, witness, Random(seed), engine)
        await workload.run(STEPS_AFTER_MIGRATION if is_migration else STEPS)

    async def check(directory: Path, responses: int) -> list[str]:
        return await anomalies(directory / NODE, engine, witness, witness.acknowledged(responses))

    return await _try_crashes(operations, check, counts)


async def _try_log_tier(subject: Subject, seed: int, counts: Counter[str]) -> list[str]:
    async with recorded_disk() as (mountpoint, operations):
        expected, wrong = _work_on_files(subject, mountpoint, seed)

    async def check(directory: Path, responses: int) -> list[str]:
        return _check_recovery(subject, directory, expected[responses:])

    return wrong or await _try_crashes(operations, check, counts)


@asynccontextmanager
async def recorded_disk() -> AsyncIterator[tuple[Path, list[DiskOperation]]]:
    """Mount a temporary recording disk, and yield its mount point and a list for its operations.

    The list is filled only when the context is left.
    """
    operations: list[DiskOperation] = []
    with tempfile.TemporaryDirectory(prefix="amberio-crash-") as name:
        backing_store, mountpoint, log, file = (Path(name, each) for each in ("backing", "mount", "log", "operations"))
        disk = MountedDisk(
            "tracegen.amberio.targets.subsystems.crash.recording", backing_store, mountpoint, log, (str(file),)
        )
        await disk.mount()
        try:
            yield mountpoint, operations
        finally:
            await disk.unmount()
        operations += msgspec.msgpack.decode(file.read_bytes(), type=list[DiskOperation])


async def _try_crashes(operations: Sequence[DiskOperation], check: Check, counts: Counter[str]) -> list[str]:
    """Check each distinct state that a crash may leave, and return the anomalies of the first that has any."""
    counts["calls"] += len(operations)
    states: dict[object, Crash] = {}
    for crash in crashes(operations):
        counts["crashes"] += 1
        states[crash.image.contents()] = crash  # the last such crash, as most must be durable by then
    for crash in states.values():
        counts["states"] += 1
        with tempfile.TemporaryDirectory(prefix="amberio-crash-", dir=IN_MEMORY) as directory:
            crash.image.write_to(Path(directory))
            found = await check(Path(directory), crash.responses)
        if found:
            before = describe(operations[crash.after]) if crash.after < len(operations) else "the end"
            return [*found, f"after a crash before call {crash.after}, {before}, which left {crash.left}"]
    return []


# -- the store after a crash: everything that was acknowledged must be there


async def anomalies(directory: Path, engine: str, witness: Witness, acknowledged: Acknowledged) -> list[str]:
    """Start a store on a data directory that a crash has left, and return a description of each anomaly.

    The check modifies the directory.

    Args:
        engine: The name of the storage engine, such as "sqlite".
        witness: The record of everything that the workload requested.
        acknowledged: The changes that were acknowledged before the crash, and must have survived it.
    """
    if (anomaly := _backup_anomaly(directory, witness)) is not None:
        return [anomaly]
    configuration = DirectoryFile(directory).read()
    if configuration != CONFIGURATION and (acknowledged.is_configured or configuration is not None):
        return ["the cluster's configuration is missing or incomplete"]
    try:
        storage = NodeStorage(directory, engine)
    except AmberioError as error:
        return [f"the store does not open: {error}"]
    try:
        found = [anomaly async for anomaly in _anomalies(storage, witness, acknowledged)]
        if witness.archived:
            found += [
                anomaly async for anomaly in anomalies_after_crash(directory.with_name(ORIGIN), witness, acknowledged)
            ]
        return found
    except AmberioError as error:
        return [f"the store does not answer: {error}"]
    finally:
        await storage.close()


async def _anomalies(storage: NodeStorage, witness: Witness, acknowledged: Acknowledged) -> AsyncIterator[str]:
    if storage.store.records.incarnation <= acknowledged.incarnation:
        yield f"start {acknowledged.incarnation} of the node is counted a second time"
    if (first := await storage.store.records.reserve_rounds(1)) <= acknowledged.rounds:
        yield f"round {first} is issued again, after {acknowledged.rounds}"
    listed = dict((await storage.store.queries.scan("", None, 1000)).registers)
    if unknown := listed.keys() - {*PATHS, FORGOTTEN}:
        yield f"paths are there that nobody wrote: {unknown}"
    parts = dict(
        zip(witness.parts, await asyncio.gather(*(_part(storage, *part) for part in witness.parts)), strict=True)
    )
    for path, register in zip(PATHS, await asyncio.gather(*map(storage.store.registers.read, PATHS)), strict=True):
        if not witness.is_kept(path, register, acknowledged):
            durable = witness.asked[path][acknowledged.steps.get(path, 0)]
            yield f"{path!r} has {_describe(register)}, not {_describe(durable)} or later"
        if (path in listed) != bool(register.promised):
            yield f"{path!r} is read, but not listed, or the other way round"
        for named in register.head.parts if register.head else ():
            if parts[slot_of(path), named.digest] is None:
                yield f"{path!r} names part {named.digest[:8]}, which is not there"
    for part, found in parts.items():
        if found is None and part in acknowledged.parts:
            yield f"part {part[1][:8]} is gone"
        elif isinstance(found, AmberioError):
            yield f"a part is listed but unreadable: {found}"
        elif found not in (None, witness.parts[part]):
            yield f"part {part[1][:8]} is served with other bytes"


async def _part(storage: NodeStorage, slot: int, digest: str) -> bytes | AmberioError | None:
    """Return the bytes that the store serves for a part, the error that it raises, or None if the part is missing."""
    try:
        return await storage.parts.get(slot, digest)
    except NeverWritten:
        return None
    except AmberioError as error:
        return error


def _backup_anomaly(directory: Path, witness: Witness) -> str | None:
    """Check that a migrated database has an intact backup of its former content. Return the anomaly, or None."""
    database = DiskLayout(directory).database
    if not witness.old_rows:
        return None
    try:
        if _asked(database, "PRAGMA user_version") == [(OLD_FORMAT,)]:
            return None
        is_whole = (
            _asked(migrate.backup_of(database, OLD_FORMAT), "SELECT * FROM registers ORDER BY path") == witness.old_rows
        )
    except apsw.Error:
        is_whole = False
    return None if is_whole else "the data is neither as it was nor migrated with a whole backup"


def _asked(file: Path, query: str) -> list[tuple[object, ...]]:
    """Return the rows of an SQL query on a database file, and leave the database unchanged."""
    connection = apsw.Connection(str(file))
    try:
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        return connection.execute(query).fetchall()
    finally:
        connection.close()


def _describe(register: Register) -> str:
    accepted = f"generation {register.generation}" if register.accepted else "nothing accepted"
    return f"{accepted} and a promise of round {register.promised.round}"


# -- the log tier's real files
# `log_engine.py` tries many more crashes, on files in memory. This tests what those stand in for: each workload must
# leave the same bytes in both, and what `RealFiles` has synced must be durable.

HOT_DIRECTORY: Final = "hot"
"""The name of the directory for the log tier's files, which `RealFiles` creates itself."""


class _MarkedFiles(RealFiles):
    """The log tier's real files on a recording disk, where each acknowledgement is recorded as a mark."""

    def __init__(self, mountpoint: Path) -> None:
        super().__init__(mountpoint / HOT_DIRECTORY)
        self._mountpoint = mountpoint
        self.acknowledge(0)

    def acknowledge(self, count: int) -> None:
        os.setxattr(self._mountpoint, MARK, str(count).encode())


def _work_on_files(subject: Subject, mountpoint: Path, seed: int) -> tuple[list[object], list[str]]:
    """Run a workload both in memory and on a recording disk, and compare the files that the two runs leave.

    Returns:
        The successive states that a recovery may find, and the anomalies that occurred without any crash.
    """
    in_memory = MemoryFiles()
    try:
        expected = subject.work(in_memory, Random(seed))
        with closing(_MarkedFiles(mountpoint)) as files:
            subject.work(files, Random(seed))
    except FAILURES as error:
        return [], [f"the {subject.name} fails without a power cut: {error!r}"]
    real = {file.name: file.read_bytes() for file in (mountpoint / HOT_DIRECTORY).iterdir()}
    meant = {name: in_memory.read(name, 0, in_memory.size_bytes(name)) for name in in_memory.names()}
    other = sorted(name for name in real.keys() | meant.keys() if real.get(name) != meant.get(name))
    return expected, [f"the {subject.name} leaves different files than in memory: {other}"] if other else []


def _check_recovery(subject: Subject, directory: Path, expected: list[object]) -> list[str]:
    """Recover from the files in a directory, and return an anomaly unless the result is one of the expected states."""
    try:
        with closing(RealFiles(directory / HOT_DIRECTORY)) as files:
            found = subject.recover(files)
    except FAILURES as error:
        return [f"the {subject.name} does not recover: {error!r}"]
    return [] if found in expected else [f"the {subject.name} has lost or mixed up commits"]
