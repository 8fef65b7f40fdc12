"""Per-slot digests of accepted ballots, which replicas compare to find the slots that need healing.

A slot's digest is the XOR of one hash for each path, computed from the path and its accepted ballot. A commit therefore
updates the digest with two hashes, and updates can be applied in any order. If two digests differ, one replica has
accepted something that the other has not. Slots that differ have equal digests with a probability of 2**-64.

*Slotlets* are finer digests, computed on demand for tools that compare replicas through the internal API.
"""

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from itertools import chain, islice
from typing import Final

import msgspec
import xxhash

from impl.base.errors import AmberioError, NotReady
from impl.base.model import Ballot, Register, head_digest
from impl.storage.disks import DataDisk, DiskSet
from impl.storage.engine import CorruptPages, as_error

CANCEL_CHECK_ROWS: Final = 1000
_hash: Final = xxhash.xxh3_64_intdigest


class SlotDigests:
    """The current digest of the accepted ballots in each of a node's slots.

    A slot in which nothing is accepted has the digest 0. The registers that a disk holds at startup are hashed in the
    background, because a million registers take seconds. Commits can continue meanwhile, because the order of updates
    does not matter.
    """

    def __init__(self, disks: DiskSet) -> None:
        self._disks = disks
        self._digests: dict[DataDisk, dict[int, int]] = defaultdict(dict)
        self._loaded: set[DataDisk] = set()
        self._closing: set[DataDisk] = set()
        self._threads = defaultdict[DataDisk, ThreadPoolExecutor](partial(ThreadPoolExecutor, 1, "registers-counter"))
        self._computing: dict[DataDisk, asyncio.Future[dict[int, int]]] = {}

    def all(self) -> Mapping[int, int]:
        """Return the digests by slot, omitting empty slots and the slots of failed disks.

        Raises:
            NotReady: The digests of a disk are still being computed.
        """
        serving = self._disks.serving
        if not self._loaded.issuperset(serving):
            raise NotReady("this node is still computing the digests of its slots; try again later")
        return {slot: digest for disk in serving for slot, digest in self._digests[disk].items() if digest}

    def change(self, path: str, slot: int, before: Ballot, after: Ballot) -> None:
        """Update the digest of a slot after a register has accepted another ballot."""
        if before != after:
            digests = self._digests[self._disks.by_slot[slot]]
            digests[slot] = digests.get(slot, 0) ^ digest_of([(path, ballot) for ballot in (before, after) if ballot])

    def compute(self, loop: asyncio.AbstractEventLoop, disk: DataDisk) -> None:
        """Recompute the digests of a disk from its rows, in the background if its engine supports snapshots.

        No commit may be in progress on the disk during this call.
        """
        self._digests[disk].clear()
        self._loaded.discard(disk)
        if not disk.engine.has_snapshots:
            self._load(disk, slot_digests(disk.engine.accepted()))
            return
        view = disk.engine.open_view()
        try:
            accepted = view.accepted()
            first = list(islice(accepted, 1))  # this opens a snapshot from before the next commit
        except AmberioError:
            view.close()
            raise

        def read() -> dict[int, int]:
            with closing(view):
                return slot_digests(chain(first, accepted), lambda: disk in self._closing)

        self._computing[disk] = loop.run_in_executor(self._threads[disk], read)
        self._computing[disk].add_done_callback(partial(self._computed, disk))

    def move(self, loop: asyncio.AbstractEventLoop, source: DataDisk, target: DataDisk, slots: Iterable[int]) -> None:
        """Transfer the digests of slots that have been handed over from the disk `source` to the disk `target`.

        No commit may be in progress on either disk during this call.
        """
        if self._loaded.issuperset((source, target)):
            self._digests[target].update({slot: self._digests[source].pop(slot, 0) for slot in slots})
        else:
            self.compute(loop, source)
            self.compute(loop, target)

    async def close(self, disk: DataDisk) -> None:
        """Stop any background computation of a disk's digests, and shut down its thread."""
        self._closing.add(disk)
        if disk in self._computing:
            await asyncio.wait((self._computing[disk],))
        self._threads[disk].shutdown(wait=False)

    def _computed(self, disk: DataDisk, computing: asyncio.Future[dict[int, int]]) -> None:
        if disk in self._closing or computing.cancelled() or computing is not self._computing[disk]:
            return

        def check_repair(repair: asyncio.Future[None]) -> None:
            if not repair.cancelled() and (cause := repair.exception()) is not None:
                disk.translate(cause)

        error = computing.exception()
        if error is None:
            self._load(disk, computing.result())
        elif isinstance(error, CorruptPages):
            disk.repaired().add_done_callback(check_repair)  # a successful one ends with `compute`
        else:
            disk.fail_if_fatal(as_error(error))

    def _load(self, disk: DataDisk, computed: Mapping[int, int]) -> None:
        digests = self._digests[disk]
        foreign = {slot for slot, its in enumerate(self._disks.by_slot) if its is not disk}
        for slot, digest in computed.items():
            if slot not in foreign:
                digests[slot] = digests.get(slot, 0) ^ digest
        self._loaded.add(disk)


def digest_of(accepted: Iterable[tuple[str, Ballot]]) -> int:
    """Return the 64-bit digest of some pairs of a path and its accepted ballot. Their order does not matter."""
    digest = 0
    for path, ballot in accepted:
        digest ^= _hash(f"{ballot.round} {ballot.node} {path}".encode())
    return digest


def slot_digests(accepted: Iterable[tuple[int, str]], is_over: Callable[[], bool] = lambda: False) -> dict[int, int]:
    """Return the digest of each slot, computed from the output of `engine.View.accepted`.

    `is_over` is polled periodically. If it returns true, the computation stops and the result is incomplete.
    """
    digests: dict[int, int] = {}
    for number, (slot, text) in enumerate(accepted):
        digests[slot] = digests.get(slot, 0) ^ _hash(text.encode())
        if not number % CANCEL_CHECK_ROWS and is_over():
            break
    return digests


class Slotlet(msgspec.Struct, frozen=True):
    """The digest and the number of those heads in a slot whose `path_hash` begins with `prefix`."""

    prefix: str
    digest: str
    objects: int


def path_hash(path: str) -> str:
    """Return the hexadecimal xxh3_64 hash of a path, whose leading digits select the path's slotlet."""
    return xxhash.xxh3_64_hexdigest(path.encode())


def slotlets_of(registers: Iterable[tuple[str, Register]], prefix_len: int) -> list[Slotlet]:
    """Group registers by the first `prefix_len` digits of `path_hash`, and return a digest for each group.

    The pairs of a path and its register must be sorted by path. Registers with no head or a vacant head are ignored.
    The result is sorted by prefix.
    """
    digests: dict[str, xxhash.xxh3_64] = {}
    counts: dict[str, int] = {}
    for path, register in registers:
        if register.head is None or register.head.is_vacant:
            continue
        prefix = path_hash(path)[:prefix_len]
        digest = digests.setdefault(prefix, xxhash.xxh3_64())
        digest.update(f"{path}\0{head_digest(register.head)}\0".encode())
        counts[prefix] = counts.get(prefix, 0) + 1
    return [Slotlet(prefix, digests[prefix].hexdigest(), counts[prefix]) for prefix in sorted(digests)]
