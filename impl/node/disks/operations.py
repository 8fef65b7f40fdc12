"""Adds, drains and replaces a disk of this node: checks the request, and changes the disk table.

The data follows in the background (rebalancer.py). A crash before the table has changed leaves at most a directory that
is labelled as no member, and the operation can be repeated. Once any disk has the new table, the next start completes
the change.
"""

import asyncio
import math
import os
from collections.abc import Callable, Collection, Coroutine, Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

import structlog
from msgspec.structs import replace

from impl.base.background import Job
from impl.base.errors import AmberioError, ConfigError, DiskConflict, InvalidArgument, NeverWritten
from impl.config.cluster import DISKS_MAX, DiskSettings
from impl.config.settings import Settings
from impl.host.birth_stamp import BIRTH_STAMP
from impl.node.context import NodeContext
from impl.node.disks.rebalancer import Rebalancer
from impl.node.membership.rejoiner import Rejoiner
from impl.protocol.disks import DiskRecord, with_disk, with_replacement
from impl.storage.disks import DataDisk, listed_in
from impl.storage.engine import Batch
from impl.storage.layout import AUDIT, DISK_TABLE, LOCK, OF_THE_NODE
from impl.storage.multidisk.directories import DataDirectory, Edit
from impl.storage.multidisk.discovery import NO_MEMBER, Label, read_label
from impl.storage.multidisk.mirror import Mirror
from impl.storage.reserve import RESERVE, Reserve

CLOSE_S: Final = 5.0
"""The time for which the replacement of a disk waits for calls to the failed disk to end."""
_LEFT_OVER: Final = frozenset({LOCK, BIRTH_STAMP, RESERVE, AUDIT, *OF_THE_NODE})
"""The names of the files that a node may have left in an empty directory which it then did not use.

In any other directory, files with these names belong to somebody else, and the directory is not empty.
"""

log = structlog.get_logger(__name__)


class DiskOperations(Job):
    """Executes an operator's requests to add, drain or replace a disk of this node.

    Operations run one at a time, and finish even if their caller is cancelled. An operation returns once the disk table
    has changed, and the data moves in the background.

    Besides the errors of disks, operations raise InvalidArgument for a bad path or weight, NeverWritten for an unknown
    disk number, and DiskConflict if the change is impossible or unsafe now.
    """

    def __init__(self, context: NodeContext, rebalancer: Rebalancer, rejoiner: Rejoiner) -> None:
        self._context = context
        self._node_id = context.topology.node_id
        self._store = context.store
        self._directories = context.directories
        self._rebalancer = rebalancer
        self._rejoiner = rejoiner
        self._running: dict[asyncio.Task[int], None] = {}
        self._refused: list[str] = []

    async def add_configured(self, disks: Sequence[DiskSettings]) -> None:
        """Add the disks that are new in the configuration. A refusal is not raised, but reported by `problems`."""
        for disk in disks:
            try:
                await self.add(str(disk.path.absolute()), disk.weight)
            except AmberioError as error:
                log.error("a disk of the configuration is not used", path=str(disk.path), reason=str(error))
                self._refused.append(f"a disk of its configuration is not used: {error}")

    async def add(self, path: str, weight: float) -> int:
        """Add an empty directory as a new disk, and return the number of the disk.

        Args:
            path: The absolute path of the directory. If that is a draining disk, its drain is cancelled instead.
            weight: The disk's share of the data relative to the other disks, above 0.

        Raises:
            InvalidArgument: The path or the weight is not valid.
            DiskConflict: The directory is not empty, overlaps another one or cannot be used, or the node already has
                the maximum number of disks.
        """
        return await self._run(self._add(path, weight))

    async def drain(self, number: int, configured: Collection[Path], *, force: bool) -> None:
        """Mark a disk as draining, so that its data moves to the other disks in the background.

        Args:
            configured: The directories that the node's next start would look at. At least one must remain in use.
            force: If true, skip the checks that enough space and redundancy remain.

        Raises:
            NeverWritten: The node has no disk with this number.
            DiskConflict: The node cannot do without the disk, or cannot read its slots.
        """
        await self._run(self._drain(number, configured, force))

    async def replace(self, number: int, path: str | None) -> None:
        """Replace a disk that is out of service by an empty directory, and begin to restore its data.

        Args:
            path: The absolute path of the empty directory, or None for the path of the old disk.

        Raises:
            NeverWritten: The node has no disk with this number.
            DiskConflict: The disk is in service, its data cannot be recovered now, or the directory cannot be used.
        """
        await self._run(self._replace(number, path))

    def lacks_disk_of(self, settings: Settings) -> bool:
        """Return whether `settings` give this node a data directory that it neither uses nor was started with."""

        def paths(of: Settings) -> set[Path]:
            return {disk.path.absolute() for node in of.nodes if node.node_id == self._node_id for disk in node.disks}

        used = {directory.path.absolute() for directory in self._directories.by_number.values()}
        return not paths(settings) <= used | paths(self._context.settings)

    def problems(self) -> Iterator[str]:
        """Yield a message for operators about each refused disk, and each problem of rebalancing."""
        yield from self._refused
        yield from self._rebalancer.problems()

    async def close(self) -> None:
        """Wait for the operations in progress."""
        await asyncio.gather(*self._running, return_exceptions=True)

    async def _run(self, operation: Coroutine[Any, Any, int]) -> int:
        """Run an operation after all earlier ones, and let it finish even if the caller is cancelled."""

        async def run() -> int:
            try:
                async with self._rebalancer.changing:
                    await self._check_enabled()
                    return await operation
            except OSError as error:
                raise DiskConflict(f"{error.filename or 'a disk'} cannot be used: {error.strerror}") from None
            except ConfigError as error:
                raise DiskConflict(str(error)) from None
            finally:
                operation.close()
                self._rebalancer.follow_disks()

        task = asyncio.create_task(run())
        self._running[task] = None
        task.add_done_callback(self._running.pop)
        return await asyncio.shield(task)

    async def _check_enabled(self) -> None:
        if not self._rebalancer.is_enabled:
            raise DiskConflict(f"{self._node_id} keeps its data in memory; change storage.memory_bytes_max instead")
        await asyncio.to_thread(self._directories.change)

    def _record_of(self, number: int) -> DiskRecord:
        table = self._directories.table
        if number not in table.numbers:
            raise NeverWritten(f"{self._node_id} has no disk {number}; use one of {', '.join(map(str, table.numbers))}")
        return table.disk(number)

    # -- add

    async def _add(self, text: str, weight: float) -> int:
        table = self._directories.table
        if not 0 < weight < math.inf:
            raise InvalidArgument(f"{weight} is not a weight; use a number above 0, such as the disk's size in TB")
        if drained := next((disk for disk in table.disks if disk.is_draining and disk.path == str(Path(text))), None):
            await self._set_draining(drained.number, is_draining=False)
            return drained.number
        if len(table.disks) >= DISKS_MAX:
            raise DiskConflict(f"{self._node_id} has {DISKS_MAX} disks, which is the most; drain one first")
        path = await asyncio.to_thread(self._checked, text, None)
        number = 1 + max(table.last_number, *table.numbers)
        directory = await asyncio.to_thread(self._claim, number, path)
        edit = partial(with_disk, number=number, path=str(path), weight=weight)
        first = self._store.records.first_batch(self._store.records.disk_generation, frozenset())
        disk = await self._join(directory, edit, first)
        assert disk is not None
        self._store.attach(disk)
        await self._context.free_space.measure()
        log.info("a disk was added", disk=number, path=str(path), weight=weight)
        return number

    def _checked(self, text: str, replaced: int | None) -> Path:
        """Check that a directory may become a disk, and return its path. This method blocks.

        `replaced` is the number of the disk to be replaced, or None for a new disk. Raises InvalidArgument or
        DiskConflict if the directory is unsuitable.
        """
        path = Path(text)
        if not path.is_absolute() or ".." in path.parts or "\0" in text:
            raise InvalidArgument(f"{text[:200]!r} is not an absolute path; name a directory on {self._node_id}")
        for other in (each for each in self._directories.by_number.values() if each.number != replaced):
            if _real(path) == _real(other.path):
                remedy = "use `amberio disk replace`" if other.failure else "give another directory"
                raise DiskConflict(f"{path} is disk {other.number} of {self._node_id} already; {remedy}")
            if _overlap(path, other.path):
                raise DiskConflict(f"{path} and disk {other.number}, {other.path}, are nested; give a separate one")
        for setting, directory in self._context.settings.external_directories.items():
            if directory is not None and _overlap(path, directory):
                raise DiskConflict(f"{path} overlaps with {setting}, which is {directory}; give a separate directory")
        disk = self._context.environment.disk_at(path)
        if not disk.is_directory(path) and not disk.is_directory(path.parent):
            raise InvalidArgument(f"there is no directory {path.parent} on {self._node_id}; mount the disk first")
        label = read_label(path, disk)
        if label is not None and label.table.node_id != self._node_id:
            raise DiskConflict(f"{path} holds the data of node {label.table.node_id}; give an empty directory")
        names = {name.partition("/")[0] for name in disk.names(path)} - {"lost+found"}
        if LOCK in names or (replaced is not None and path == self._directories.by_number[replaced].path.absolute()):
            names -= _LEFT_OVER
        if names and (label is None or label.number != NO_MEMBER):
            is_back = label is not None and label.number == replaced
            remedy = f"restart {self._node_id} to use this disk again, or empty it" if is_back else "empty it"
            raise DiskConflict(f"{path} is not empty: it has {min(names)!r}; {remedy}")
        if outer := next(
            (at for at in path.parents if self._context.environment.disk.size_bytes(at / DISK_TABLE)), None
        ):
            raise DiskConflict(f"{path} is within the data directory {outer}; give a separate one")
        return path

    def _claim(self, number: int, path: Path) -> DataDirectory:
        """Lock a directory, and create in it the files that every disk has. This method blocks."""
        environment, source = self._context.environment, self._context.first_directory
        unlock, disk = environment.lock(path).release, environment.disk_at(path)
        directory = DataDirectory(number, path, disk, Reserve(path, environment.space_at), unlock=unlock)
        try:
            disk.write_durably(path / DISK_TABLE, [Label(NO_MEMBER, self._directories.table).encoded()])
            self._context.databases.remove(directory, number)
            for name in OF_THE_NODE:
                disk.remove_all(path / name)
                with suppress(FileNotFoundError):
                    disk.write_durably(path / name, [source.disk.read(source.path / name)])
            directory.reserve.keep()
        except OSError:
            directory.release()
            raise
        return directory

    async def _join(self, directory: DataDirectory, edit: Edit, first: Batch | None) -> DataDisk | None:
        """Enter a directory into the disk table by applying `edit`, and return its new database.

        `first` is the first transaction of that database. If it is None, no database is created, and the result is
        None.
        """
        made: list[DataDisk] = []

        def join() -> None:
            if first is not None:
                engine = self._context.databases.create(directory, directory.number)
                made.append(disk := DataDisk(engine, self._store.options, reserve=directory.reserve))
                disk.number = directory.number
                label = disk.labelling(listed_in(edit(self._directories.table)), is_finalized=True)
                disk.write_before_start(replace(first, numbers={**first.numbers, **label.numbers}, disks=label.disks))
            self._directories.change(edit, joining=directory)

        try:
            await asyncio.to_thread(join)
        except (AmberioError, OSError):
            if self._directories.by_number.get(directory.number) is not directory:  # else the rebalancer completes it
                for disk in made:
                    disk.abandon()
                directory.release()
                raise
        self._rebalancer.follow_disks()
        await self._context.record.keep_again()
        return next(iter(made), None)

    # -- drain

    async def _drain(self, number: int, configured: Collection[Path], force: bool) -> int:
        table, serving = self._directories.table, self._directories.serving
        if self._record_of(number).is_draining and number in serving:
            return number
        others = {serving[at]: weight for at, weight in table.weights if at != number and at in serving}
        if not others:
            raise DiskConflict(
                f"disk {number} is the last one of {self._node_id}; add another first, or use `amberio members remove`"
            )
        if self._store.disks.by_number[number].is_failed and number in table.slots:
            raise DiskConflict(f"disk {number} is out of service, so nothing can be read from it; replace it first")
        if {each.path.absolute() for each in others}.isdisjoint(path.absolute() for path in configured):
            raise DiskConflict(
                f"without disk {number}, the next start of {self._node_id} would find none of its disks; add "
                f"{next(iter(others)).path} to its `disks` in the configuration, and run `amberio cluster reload` "
                "(for `join`, restart it with that as --data)"
            )
        if not force:
            self._check_width(len(others))
            self._check_redundant(number)
            await asyncio.to_thread(self._check_space, self._directories.by_number[number], others)
        await self._set_draining(number, is_draining=True)
        log.info("a disk is being drained", disk=number)
        return number

    async def _set_draining(self, number: int, *, is_draining: bool) -> None:
        state = {"is_draining": is_draining, "is_given_up": is_draining and number not in self._directories.serving}
        await asyncio.to_thread(
            self._directories.change, lambda table: replace(table.with_changed(number, **state), is_settled=False)
        )

    def _check_redundant(self, number: int) -> None:
        """Raise DiskConflict if a disk is out of service, and may have the only copy of some bodies.

        A disk that is given up or replaced is never read again, even if it comes back.
        """
        table, serving = self._directories.table, self._directories.serving
        if (
            number not in serving
            and self._store.options.is_only_copy()
            and len(table.disks) - len(serving) >= table.copies
        ):
            raise DiskConflict(
                f"disk {number} is out of service, and may have the only copy of some bodies; bring it back and "
                f"restart {self._node_id}, or give them up with `amberio disk drain {self._node_id} {number} --force`"
            )

    def _check_width(self, left: int) -> None:
        if len(self._context.epochs.current.nodes("active")) == 1:
            codes = filter(None, self._context.settings.bodies.codes.values())
            if code := next((code for code in codes if code.width > left), None):
                raise DiskConflict(
                    f"{left} disks would be left for the {code.width} shards of {code}, so fewer could be lost; "
                    "add another first, or use --force"
                )

    def _check_space(self, directory: DataDirectory, others: dict[DataDirectory, float]) -> None:
        """Raise DiskConflict unless each other disk has space for its share of a directory's data.

        `others` maps those disks to their weights. This method blocks.
        """

        def lacking(size_bytes: int) -> Iterator[str]:
            for other, weight in others.items():
                needed_bytes, free_bytes = int(size_bytes * weight / sum(others.values())), free[other]
                if needed_bytes > free_bytes:
                    yield f"disk {other.number} would get about {needed_bytes} bytes, and has {free_bytes} free"

        space_at: Callable[[Path], Any] = self._context.environment.space_at
        free = {other: space_at(other.path).free_bytes() for other in others}
        if directory.failure:
            return
        space, disk = space_at(directory.path), directory.disk
        if any(lacking(space.total_bytes() - space.free_bytes())):  # the file system may hold other things, too
            names = (name for name in disk.names_below(directory.path) if name != RESERVE)
            if reason := next(lacking(sum(disk.size_bytes(directory.path / name) or 0 for name in names)), ""):
                raise DiskConflict(f"the other disks lack space: {reason}; add a disk first, or use --force")

    # -- replace

    async def _replace(self, number: int, text: str | None) -> int:
        record, old = self._record_of(number), self._directories.by_number[number]
        database = self._store.disks.by_number[number]
        await asyncio.to_thread(self._directories.probe)
        self._rebalancer.follow_disks()
        if not old.failure:
            raise DiskConflict(f"disk {number} of {self._node_id} is in service; add the new disk, then drain this one")
        for disk in self._store.disks.serving:
            if isinstance(disk.engine, Mirror):
                with suppress(AmberioError):  # if its last copy was there, it has failed now
                    await disk.between_commits(disk.engine.record)
        self._check_recoverable(database)
        self._check_redundant(number)
        path = await asyncio.to_thread(self._checked, text or record.path, number)
        edit = partial(with_replacement, number=number, path=str(path), generation=record.generation + 1)
        old.release()
        if database.is_failed:
            async with database.being_replaced():
                await self._replace_database(database, path, edit)
        else:
            await self._join(await asyncio.to_thread(self._claim, number, path), edit, None)
        await self._context.free_space.measure()
        log.info("a disk was replaced", disk=number, path=str(path))
        return number

    def _check_recoverable(self, database: DataDisk) -> None:
        disks, table, number = self._store.disks, self._directories.table, database.number
        for disk in (each for each in disks.all if each.is_failed and disks.slots_of(each)):
            copies = table.disk(disk.number).copies
            if (disk is database or number in copies) and (self._store.options.is_only_copy() or copies != (number,)):
                raise DiskConflict(
                    f"no other node or disk has the registers of disk {disk.number}; bring back disk "
                    f"{' or '.join(map(str, copies))} and restart {self._node_id}, or restore a backup"
                )
        if not database.is_failed:
            return
        if any(map(disks.is_serving, disks.behind)):
            raise DiskConflict(f"{self._node_id} is still recovering another disk; wait until that has ended")
        if away := sorted(set(self._context.peers.unreachable()).intersection(self._context.topology.others)):
            raise DiskConflict(
                f"all other nodes must learn of the loss, and {', '.join(away)} cannot be reached; start it, or use "
                "`amberio members dead`"
            )

    async def _replace_database(self, database: DataDisk, path: Path, edit: Edit) -> None:
        """Replace a failed database by an empty one at `path`, and begin to recover its slots from other nodes.

        The slots are lost, so the node begins a new disk generation, as it does at a start with an empty disk.
        """
        records, slots = self._store.records, self._store.disks.slots_of(database)
        try:
            async with asyncio.timeout(CLOSE_S):
                await self._store.close_disk(database)
        except TimeoutError:
            raise DiskConflict(
                f"calls to disk {database.number} hang; restart {self._node_id}, and try again"
            ) from None
        async with self._rejoiner.recovering:
            disk_generation = records.disk_generation + 1
            await records.share(listed_in(self._directories.table), disk_generation)
            directory = await asyncio.to_thread(self._claim, database.number, path)
            empty = await self._join(directory, edit, records.first_batch(disk_generation, slots))
            assert empty is not None
            await self._rejoiner.lose(slots, disk_generation, partial(self._store.attach, empty))
        await self._store.registers.count_backlog()


def _real(path: Path) -> Path:
    """Resolve symbolic links. Unlike `Path.resolve`, leave a loop of links to fail where the path is used."""
    return Path(os.path.realpath(path))


def _overlap(one: Path, other: Path) -> bool:
    return _real(one).is_relative_to(_real(other)) or _real(other).is_relative_to(_real(one))
