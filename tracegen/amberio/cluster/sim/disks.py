"""The disks of a simulated node that has several: one `SimDisk` per data directory, selected by path.

`SimDisks` implements the `Disk` interface of `impl/base/environment.py`. A fault of the whole machine affects all
disks. A fault of a single disk (lack of space, errors, slowness) always affects the same "bad" disk throughout a run,
and the node must continue with the others.
"""

import random
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import BinaryIO

from tracegen.amberio.cluster.sim.vfs import SimDisk


class SimDisks:
    """The simulated disks of one node, behind the same interface as a single `SimDisk`.

    File operations go to the disk that the path is on. Faults of a single disk hit one randomly chosen "bad" disk.
    """

    vfs: str | None = None
    log_pages_max: int | None = None

    def __init__(self, disks: Mapping[Path, SimDisk], draw: random.Random) -> None:
        self._disks = dict(disks)
        self._all = tuple(disks.values())
        self._below = tuple((f"{directory}/", disk) for directory, disk in disks.items())
        self._bad = draw.choice(self._all)
        self._mortal = draw.choice(((self._bad,), (self._bad,), self._all))

    def at(self, directory: Path) -> SimDisk:
        """Return the disk that holds a data directory."""
        return self._disks[directory]

    def close(self) -> None:
        for disk in self._all:
            disk.close()

    # -- faults of all disks

    def cut_power(self) -> int:
        """Cut the power of all disks, and return the number of unsynced writes. Each is lost, torn or kept."""
        return sum(disk.cut_power() for disk in self._all)

    def empty(self) -> int:
        """Erase the disk that faults hit, or in a third of the runs all disks. Return the number of files lost."""
        return sum(disk.empty() for disk in self._mortal)

    @property
    def is_replaced(self) -> bool:
        """Whether any of the disks has been replaced, and has thereby lost files."""
        return any(disk.is_replaced for disk in self._all)

    def let_go(self) -> None:
        """Invalidate the open files on all disks, because the process that held them has ended."""
        for disk in self._all:
            disk.let_go()

    def break_off_after(self, writes: int) -> None:
        """Simulate a kill during disk work: once any disk exceeds `writes` more writes, all discard the rest."""
        for disk in self._all:
            disk.break_off_after(writes, [other for other in self._all if other is not disk])

    def files(self, within: str = "") -> Iterator[tuple[str, bytes]]:
        """Yield the path and the content of each file, on any disk, whose path contains `within`."""
        return (file for disk in self._all for file in disk.files(within))

    def is_durable(self, digest: str) -> bool:
        """Return whether a file named `digest` is fully synced on any disk, or was removed by the node itself."""
        return any(disk.is_durable(digest) for disk in self._all)

    def durable_files(self, within: str) -> list[str]:
        """Return the paths that contain `within` of all files that are fully synced, or that the node removed."""
        return [file for disk in self._all for file in disk.durable_files(within)]

    def has_part(self, digest: str) -> bool:
        return any(disk.has_part(digest) for disk in self._all)

    def flip_bit(self) -> str | None:
        """Flip a bit in the newest part of one disk. Returns its digest, or None if there is no part."""
        return next(filter(None, (disk.flip_bit() for disk in self._all)), None)

    def make_unreadable(self) -> bool:
        """Make the newest readable part of one disk unreadable until rewritten. Return whether there was one."""
        return any(disk.make_unreadable() for disk in self._all)

    @property
    def unreadable(self) -> set[str]:
        """The digests of the parts that cannot be read."""
        return set[str]().union(*(disk.unreadable for disk in self._all))

    def is_corrupt(self, digest: str) -> bool:
        """Return whether any disk has a copy of this part whose content no longer matches the digest."""
        return any(disk.is_corrupt(digest) for disk in self._all)

    @property
    def flipped(self) -> set[str]:
        """The digests of the parts in which the harness has flipped a bit."""
        return set[str]().union(*(disk.flipped for disk in self._all))

    @property
    def removed(self) -> set[str]:
        """The paths of the files that the node has removed on purpose."""
        return set[str]().union(*(disk.removed for disk in self._all))

    # -- faults of one disk

    def leave_free_space(self, free_bytes: int | None) -> None:
        self._bad.leave_free_space(free_bytes)

    def refused(self) -> int:
        return self._bad.refused()

    @property
    def is_failing(self) -> bool:
        return self._bad.is_failing

    @is_failing.setter
    def is_failing(self, is_failing: bool) -> None:
        self._bad.is_failing = is_failing

    @property
    def delay_s(self) -> float:
        return self._bad.delay_s

    @delay_s.setter
    def delay_s(self, delay_s: float) -> None:
        self._bad.delay_s = delay_s

    @property
    def jitter_s(self) -> float:
        return self._bad.jitter_s

    @jitter_s.setter
    def jitter_s(self, jitter_s: float) -> None:
        self._bad.jitter_s = jitter_s

    @property
    def delays_only_syncs(self) -> bool:
        return self._bad.delays_only_syncs

    @delays_only_syncs.setter
    def delays_only_syncs(self, delays_only_syncs: bool) -> None:
        self._bad.delays_only_syncs = delays_only_syncs

    @property
    def refusals(self) -> int:
        return self._bad.refusals

    @property
    def slowed(self) -> int:
        return self._bad.slowed

    def next_delay_s(self) -> float:
        """Return the extra time that a slow-disk fault adds to the node's next operation.

        The delay applies whichever disk the operation uses, because that disk is not known here.
        """
        return self._bad.next_delay_s()

    def syncs_took_s(self) -> float:
        """Return the extra time that slow syncs have taken since the last call, on the disk that faults hit."""
        return self._bad.syncs_took_s()

    # -- the node's operations

    def write_durably(self, file: Path, chunks: Sequence[bytes]) -> None:
        self._of(file).write_durably(file, chunks)

    def write(self, file: Path, content: bytes) -> None:
        self._of(file).write(file, content)

    def keep_names(self, directory: Path) -> None:
        self._of(directory).keep_names(directory)

    def read(self, file: Path, span: range | None = None) -> bytes:
        return self._of(file).read(file, span)

    def read_spans(self, file: Path, spans: Sequence[range]) -> list[bytes]:
        return self._of(file).read_spans(file, spans)

    def size_bytes(self, file: Path) -> int | None:
        is_on_disk = any(str(file).startswith(start) for start, _ in self._below)
        return self._of(file).size_bytes(file) if is_on_disk else None

    def move(self, file: Path, to: Path) -> None:
        assert self._of(file) is self._of(to), "a file is not moved from disk to disk"
        self._of(file).move(file, to)

    def names(self, directory: Path) -> list[str]:
        return self._of(directory).names(directory)

    def names_below(self, directory: Path) -> list[str]:
        return self._of(directory).names_below(directory)

    def is_directory(self, directory: Path) -> bool:
        return self._of(directory).is_directory(directory)

    def remove_all(self, path: Path) -> None:
        self._of(path).remove_all(path)

    def remove_if_empty(self, directory: Path) -> bool:
        return self._of(directory).remove_if_empty(directory)

    def remove(self, file: Path) -> None:
        self._of(file).remove(file)

    def open_to_append(self, file: Path) -> BinaryIO:
        return self._all[0].open_to_append(file)

    def flush_trace(self) -> None:
        self._all[0].flush_trace()

    def _of(self, file: Path) -> SimDisk:
        name = f"{file}/"
        return next(disk for start, disk in self._below if name.startswith(start))
