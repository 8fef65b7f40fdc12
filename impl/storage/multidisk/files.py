"""Access to part and shard files on a node with several disks. Methods block, and may raise OSError.

A part belongs on the disk of its slot, and on the other disks that mirror that disk's database. The shards of one
stripe belong on different disks. A file that is on the wrong disk is still found by searching, so no record changes
when a file moves: `settle` writes the file where it belongs, and then deletes the old copy. A search is repeated if it
may have missed a file that was moving.
"""

import errno
import threading
from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import lru_cache, partial
from pathlib import Path
from typing import Final, TypeVar

from impl.base.environment import Disk
from impl.base.model import PartRef
from impl.bodies import shard
from impl.protocol.disks import ranked_disks, shard_candidates, spread, wanted_copies
from impl.storage.layout import CORRUPT, SLOTS, MultiDiskLayout
from impl.storage.multidisk.directories import NO_SPACE, DataDirectory, Directories
from impl.storage.slot_files import Fits, SlotFiles

T = TypeVar("T")
LOCKS: Final = 256
Misplaced = dict[str, list[DataDirectory]]
"""A mapping from the name of each misplaced file to the directories in which the file belongs."""


class SpreadFiles(SlotFiles):
    """The part files of a node, which may be mirrored on several disks or be moving between disks.

    `disk` must give access to all of the node's data directories.
    """

    folder = "parts"

    def __init__(self, directories: Directories, disk: Disk) -> None:
        super().__init__(MultiDiskLayout(directories.of_slots, self.folder), disk)
        self._directories = directories
        self._locks = [threading.RLock() for _ in range(LOCKS)]
        self._moves: Counter[int] = Counter()
        self.writes: set[object] = set()
        """A token for each write in progress, which may have chosen its disks by an earlier table."""

    @property
    def is_spread(self) -> bool:
        """Whether the node has several disks and a disk table, so that a file need not be on its slot's disk."""
        return len(self._directories.by_number) > 1 and self._directories.table.sequence > 0

    def directory(self, slot: int) -> Path:
        wanted = self._wanted(slot) if self.is_spread else ()
        return self._folder(wanted[0], slot) if wanted else super().directory(slot)

    def has_free_space(self, slot: int) -> bool:
        return all(each.reserve.has_space_for_parts() for each in self._wanted(slot) if not each.failure)

    def size_bytes(self, slot: int, name: str) -> int | None:
        def size(directory: DataDirectory) -> int:
            if (size_bytes := self._size(directory, slot, name)) is None:
                raise FileNotFoundError
            return size_bytes

        try:
            return self._from_any(slot, size)
        except FileNotFoundError:
            return None

    def read(self, slot: int, name: str) -> bytes:
        return self._from_any(slot, lambda directory: self._disk.read(self._folder(directory, slot) / name))

    def read_spans(self, slot: int, name: str, spans: Sequence[range]) -> list[bytes]:
        return self._from_any(slot, lambda each: self._disk.read_spans(self._folder(each, slot) / name, spans))

    def names(self, slot: int) -> list[str]:
        moves = self._moves[slot]
        names = self._listed(slot)
        if moves != self._moves[slot]:
            with self._lock(slot):
                names = self._listed(slot)
        return sorted(names)

    def keep_names(self, slot: int) -> None:
        for directory in self._searched(slot):
            self._tolerating(directory, slot, partial(self._disk.keep_names, self._folder(directory, slot)), None)

    def write_durably(self, slot: int, name: str, chunks: Sequence[bytes]) -> None:
        self.writes.add(token := object())
        try:
            self._store(slot, name, chunks)
        finally:
            self.writes.remove(token)

    def remove(self, slot: int, name: str) -> None:
        with self._lock(slot):
            if not (holders := self.holders(slot, name)):
                raise FileNotFoundError(errno.ENOENT, "no such file", name)
            for directory in holders:
                self._disk.remove(self._folder(directory, slot) / name)

    def complete(self, slot: int, name: str, fits: Fits) -> None:
        if self.is_spread and self._directories.table.copies > 1:
            self.settle(slot, name, self._wanted(slot), fits)

    def quarantine(self, slot: int, name: str, fits: Fits) -> bytes | None:
        with self._lock(slot):
            if not (holders := self.holders(slot, name)):
                raise FileNotFoundError(errno.ENOENT, "no such file", name)
            content = self._intact(slot, name, holders, fits)[0] if len(holders) > 1 else None
            if content is not None:
                with suppress(OSError):  # it can be served all the same
                    self.settle(slot, name, holders, fits)
                return content
            moved = [self._quarantine(self._folder(at, slot) / name, at.path / CORRUPT / name, fits) for at in holders]
            return next(filter(None, moved), None)

    def holders(self, slot: int, name: str) -> list[DataDirectory]:
        """Return the disks in service that have a copy of a file, without verifying the copies."""
        with self._lock(slot):
            return [each for each in self._searched(slot) if self._size(each, slot, name) is not None]

    def count_intact(self, slot: int, name: str, fits: Fits) -> int:
        """Return the number of disks whose copy of a file passes the check `fits`."""
        with self._lock(slot):
            return len(self._intact(slot, name, self.holders(slot, name), fits)[1])

    # -- moving

    def slots(self) -> set[int]:
        """Return the slots that have a directory, and so may have files, on any disk in service."""
        names = (name for each in self._directories.serving.values() for name in self._disk.names(each.path / SLOTS))
        return {int(slot) for name in names if (slot := name.partition("/")[0]).isdigit()}

    def misplaced(self, slot: int) -> Misplaced:
        """Return the files of a slot that are not on exactly the right disks, each with the disks where it belongs."""
        wanted = self._wanted(slot)
        return {name: wanted for name, holders in self._listed(slot).items() if set(holders) != set(wanted)}

    def settle(self, slot: int, name: str, wanted: Collection[DataDirectory], fits: Fits) -> int | None:
        """Put an intact copy of a file on each disk in `wanted`, and then delete the file from all other disks.

        Returns:
            The number of bytes written, which is 0 if the file does not exist or is already in place. None means that
            no copy passes the check `fits`, and that nothing was changed.

        Raises:
            OSError: A wanted disk is full or out of service, or an I/O operation failed.
        """
        with self._lock(slot):
            holders = self.holders(slot, name)
            content, intact = self._intact(slot, name, holders, fits)
            if content is None:
                return None if holders else 0
            if not wanted or any(directory.failure for directory in wanted):
                raise OSError(errno.EIO, "the disk on which it belongs is out of service")
            for directory in wanted:
                if directory not in intact:
                    self._write(directory, slot, name, [content])
                elif len(holders) > len(wanted):  # a process that was killed may have written it
                    self._disk.keep_names(self._folder(directory, slot))
            self._moves[slot] += 1
            for directory in (each for each in holders if each not in wanted):
                self._disk.remove(self._folder(directory, slot) / name)
                self._disk.keep_names(self._folder(directory, slot))
            return len(content) * sum(directory not in intact for directory in wanted)

    def _store(self, slot: int, name: str, chunks: Sequence[bytes]) -> None:
        done: list[DataDirectory] = []
        while left := [each for each in self._wanted(slot) if each not in done]:
            try:
                self._write(left[0], slot, name, chunks)
                done.append(left[0])
            except OSError as error:
                if self._directories.table.copies == 1 or not self.is_spread:
                    raise
                self._directories.fail_on(left[0], error)  # the next disk takes its place
        if not done:
            raise OSError(errno.EIO, "no disk is in service")

    def _write(self, directory: DataDirectory, slot: int, name: str, chunks: Sequence[bytes]) -> None:
        if self.is_spread:
            if directory.failure:
                raise OSError(errno.EIO, "it is out of service")
            if not directory.reserve.has_space_for_parts():
                raise OSError(errno.ENOSPC, f"disk {directory.number} is full")
            directory.check()
        self._disk.write_durably(self._folder(directory, slot) / name, chunks)

    def _wanted(self, slot: int) -> list[DataDirectory]:
        table, by_number = self._directories.table, self._directories.by_number
        if table.copies == 1:
            return [by_number[table.slots[slot]]]
        serving = self._directories.serving
        return [serving[number] for number in wanted_copies(table, table.slots[slot], serving)]

    def _searched(self, slot: int) -> list[DataDirectory]:
        """Return the disks to search for the files of a slot, most likely first.

        Unless files are mirrored or moving, only the slot's own disk is searched, so a slow disk delays no other slots.
        """
        wanted, table = self._wanted(slot), self._directories.table
        if not self.is_spread:
            return wanted
        is_alone = table.is_settled and table.copies == 1 and self._directories.is_current
        others = () if is_alone else self._directories.by_number.values()
        return [each for each in dict.fromkeys((*wanted, *others)) if not each.failure]

    def _from_any(self, slot: int, read: Callable[[DataDirectory], T]) -> T:
        moves, failure = None, None
        while moves != self._moves[slot]:
            moves = self._moves[slot]
            for directory in self._searched(slot):
                try:
                    return read(directory)
                except FileNotFoundError:
                    continue
                except OSError as error:
                    failure = error
        raise failure or FileNotFoundError(errno.ENOENT, "no such file")

    def _listed(self, slot: int) -> dict[str, list[DataDirectory]]:
        holders: dict[str, list[DataDirectory]] = defaultdict(list)
        for directory in self._searched(slot):
            names = partial(self._disk.names, self._folder(directory, slot))
            for name in self._tolerating(directory, slot, names, list[str]()):
                holders[name].append(directory)
        return holders

    def _size(self, directory: DataDirectory, slot: int, name: str) -> int | None:
        file = self._folder(directory, slot) / name
        return self._tolerating(directory, slot, partial(self._disk.size_bytes, file), None)

    def _tolerating(self, directory: DataDirectory, slot: int, call: Callable[[], T], otherwise: T) -> T:
        """Return `call()`. If it fails, take the disk out of service and return `otherwise`.

        A bad disk must not fail a search that other disks can answer. The error is raised if there is no other disk to
        search, or if the disk is not at fault.
        """
        try:
            return call()
        except OSError as error:
            if self._searched(slot) == [directory]:
                raise
            self._directories.fail_on(directory, error)
            return otherwise

    def _intact(
        self, slot: int, name: str, holders: Sequence[DataDirectory], fits: Fits
    ) -> tuple[bytes | None, list[DataDirectory]]:
        """Return the correct content of a file, or None if no copy is intact, and the disks with intact copies.

        Raises:
            OSError: No copy is intact, and at least one could not be read.
        """
        content, intact, failure = None, [], None
        for directory in holders:
            try:
                found = self._disk.read(self._folder(directory, slot) / name)
            except OSError as error:
                failure = error
                continue
            if found == content or (content is None and fits(found)):
                content = found
                intact.append(directory)
        if content is None and failure is not None:
            raise failure
        return content, intact

    def _folder(self, directory: DataDirectory, slot: int) -> Path:
        return _folder(directory.path, slot, self.folder)

    def _lock(self, slot: int) -> threading.RLock:
        """Return the lock for moving or deleting a slot's files, which keeps a move from restoring a deleted file."""
        return self._locks[slot % LOCKS]


class SpreadShards(SpreadFiles):
    """The shard files of a node, placed so that the shards of one stripe are on different disks where possible.

    `nodes` returns the number of nodes among which the shards of a stripe are divided.
    """

    folder = "shards"

    def __init__(self, directories: Directories, disk: Disk, nodes: Callable[[], int]) -> None:
        super().__init__(directories, disk)
        self._nodes = nodes
        # of the stripes that are being written: the disk of each shard, and the number of writes
        self._placed: dict[tuple[int, PartRef], dict[str, DataDirectory]] = {}
        self._writers: Counter[tuple[int, PartRef]] = Counter()

    def has_free_space(self, slot: int) -> bool:
        return self.is_spread or super().has_free_space(slot)  # `_write` asks the disk that is chosen

    def complete(self, slot: int, name: str, fits: Fits) -> None:
        """Do nothing, because a node keeps only one copy of each shard."""

    def disks_of(self, slot: int, stripe: PartRef) -> dict[int, int]:
        """Return a mapping from the index of each local shard of a stripe to the number of the disk that has it."""
        names = {shard.name_of(stripe, index): index for index in range(shard.code_of(stripe).width)}
        return {names[name]: directory.number for name, directory in self._located(slot, names).items()}

    def misplaced(self, slot: int) -> Misplaced:
        held: dict[PartRef, dict[int, list[int]]] = defaultdict(dict)
        for name, holders in self._listed(slot).items():
            if found := shard.named(name):
                held[found[0]][found[1]] = [directory.number for directory in holders]
        serving = self._directories.serving
        ranked = ranked_disks(self._directories.table, slot, serving)
        if held and not ranked:
            raise OSError(errno.EIO, "all disks in service are draining")
        return {
            shard.name_of(stripe, index): [serving[number]]
            for stripe, holders in held.items()
            for index, number in spread(ranked, holders, -(-shard.code_of(stripe).width // self._nodes())).items()
            if holders[index] != [number]
        }

    def _store(self, slot: int, name: str, chunks: Sequence[bytes]) -> None:
        if not self.is_spread or (found := shard.named(name)) is None:
            super()._store(slot, name, chunks)
            return
        full: list[DataDirectory] = []
        with self._writing(slot, found[0]) as placed:
            while (directory := self._choose(slot, name, placed, full)) is not None:
                try:
                    self._write(directory, slot, name, chunks)
                except OSError as error:
                    with self._lock(slot):
                        placed.pop(name, None)
                    if error.errno in NO_SPACE:
                        full.append(directory)
                    else:
                        self._directories.fail_on(directory, error)
                else:
                    return
        raise OSError(errno.ENOSPC, "the disk is full") if full else OSError(errno.EIO, "no disk is in service")

    def _choose(
        self, slot: int, name: str, placed: dict[str, DataDirectory], full: Collection[DataDirectory]
    ) -> DataDirectory | None:
        """Choose the disk for a shard and record it in `placed`, or return None if no eligible disk has space.

        Only disks with the fewest shards of the stripe are eligible, even if all of those are full.
        """
        with self._lock(slot):
            if name not in placed or placed[name].failure:
                serving = self._directories.serving
                ranked = ranked_disks(self._directories.table, slot, serving) or list(serving)
                taken = (directory.number for directory in placed.values())
                able = [serving[number] for number in shard_candidates(ranked, taken) if serving[number] not in full]
                if not able:
                    return None
                placed[name] = able[0]
            return placed[name]

    @contextmanager
    def _writing(self, slot: int, stripe: PartRef) -> Iterator[dict[str, DataDirectory]]:
        key = slot, stripe
        with self._lock(slot):
            if key not in self._placed:
                names = [shard.name_of(stripe, index) for index in range(shard.code_of(stripe).width)]
                self._placed[key] = self._located(slot, names)
            self._writers[key] += 1
        try:
            yield self._placed[key]
        finally:
            with self._lock(slot):
                self._writers[key] -= 1
                if not self._writers[key]:
                    del self._writers[key], self._placed[key]

    def _located(self, slot: int, names: Collection[str]) -> dict[str, DataDirectory]:
        with self._lock(slot):
            return {name: holders[0] for name in names if (holders := self.holders(slot, name))}

    def _searched(self, slot: int) -> list[DataDirectory]:
        return list(self._directories.serving.values()) if self.is_spread else self._wanted(slot)

    def _wanted(self, slot: int) -> list[DataDirectory]:
        """Return the slot's own disk, which holds all its shards while `is_spread` is false."""
        return [self._directories.by_number[self._directories.table.slots[slot]]]


@lru_cache(maxsize=32_768)  # building paths would dominate a loop over all slots
def _folder(directory: Path, slot: int, folder: str) -> Path:
    return directory / SLOTS / str(slot) / folder
