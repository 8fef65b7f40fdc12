"""Starts the real store on what a crash has left, and checks that everything acknowledged is there."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import apsw

from impl.cluster.registry.file import DirectoryFile
from impl.errors import AmberioError, NeverWritten
from impl.model import Register, slot_of
from impl.storage.layout import DiskLayout
from impl.storage.sqlite import migrate
from tracegen.systems.amberio.targets.crash.archive import faults_after_crash
from tracegen.systems.amberio.targets.crash.witness import Owed, Witness
from tracegen.systems.amberio.targets.crash.workload import ARCHIVE, CONFIGURATION, FORGOTTEN, PATHS, NodeStorage


async def faults(directory: Path, engine: str, witness: Witness, owed: Owed) -> list[str]:
    """All faults of this data directory, given what had been acknowledged. The directory is modified."""
    if (fault := _backup_fault(directory, witness)) is not None:
        return [fault]
    configuration = DirectoryFile(directory).read()
    if configuration != CONFIGURATION and (owed.is_configured or configuration is not None):
        return ["the cluster's configuration is not there, or not whole"]
    try:
        storage = NodeStorage(directory, engine)
    except AmberioError as error:
        return [f"the store does not open: {error}"]
    try:
        found = [fault async for fault in _faults(storage, witness, owed)]
        if witness.archived:
            found += [fault async for fault in faults_after_crash(directory.with_name(ARCHIVE), witness, owed)]
        return found
    except AmberioError as error:
        return [f"the store does not answer: {error}"]
    finally:
        await storage.close()


async def _faults(storage: NodeStorage, witness: Witness, owed: Owed) -> AsyncIterator[str]:
    if storage.store.records.incarnation <= owed.incarnation:
        yield f"start {owed.incarnation} of the node is counted a second time"
    if (first := await storage.store.records.reserve_rounds(1)) <= owed.rounds:
        yield f"round {first} is given out again, after {owed.rounds}"
    listed = dict((await storage.store.queries.scan("", None, 1000)).registers)
    if unknown := listed.keys() - {*PATHS, FORGOTTEN}:
        yield f"paths are there that nobody wrote: {unknown}"
    parts = dict(
        zip(witness.parts, await asyncio.gather(*(_part(storage, *part) for part in witness.parts)), strict=True)
    )
    for path, register in zip(PATHS, await asyncio.gather(*map(storage.store.registers.read, PATHS)), strict=True):
        if not witness.is_kept(path, register, owed):
            durable = witness.asked[path][owed.steps.get(path, 0)]
            yield f"{path!r} has {_describe(register)}, not {_describe(durable)} or later"
        if (path in listed) != bool(register.promised):
            yield f"{path!r} is read, but not listed, or the other way round"
        for named in register.head.parts if register.head else ():
            if parts[slot_of(path), named.digest] is None:
                yield f"{path!r} names part {named.digest[:8]}, which is not there"
    for part, found in parts.items():
        if found is None and part in owed.parts:
            yield f"part {part[1][:8]} is gone"
        elif isinstance(found, AmberioError):
            yield f"a part is there in name only: {found}"
        elif found not in (None, witness.parts[part]):
            yield f"part {part[1][:8]} is served with other bytes"


async def _part(storage: NodeStorage, slot: int, digest: str) -> bytes | AmberioError | None:
    """The bytes that the store serves for a part, or its error; None if the part does not exist."""
    try:
        return await storage.parts.get(slot, digest)
    except NeverWritten:
        return None
    except AmberioError as error:
        return error


def _backup_fault(directory: Path, witness: Witness) -> str | None:
    """A migrated database must have an intact backup of its former content beside it."""
    database = DiskLayout(directory).database
    if not witness.old_rows:
        return None
    try:
        if _asked(database, "PRAGMA user_version") == [(migrate.OLDEST_FORMAT,)]:
            return None
        is_whole = (
            _asked(migrate.backup_of(database, migrate.OLDEST_FORMAT), "SELECT * FROM registers ORDER BY path")
            == witness.old_rows
        )
    except apsw.Error:
        is_whole = False
    return None if is_whole else "the data is neither as it was nor migrated with a whole backup"


def _asked(file: Path, query: str) -> list[tuple[object, ...]]:
    """The result of a query. The database is left unchanged."""
    connection = apsw.Connection(str(file))
    try:
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        return connection.execute(query).fetchall()
    finally:
        connection.close()


def _describe(register: Register) -> str:
    accepted = f"generation {register.generation}" if register.accepted else "nothing accepted"
    return f"{accepted} and a promise of round {register.promised.round}"
