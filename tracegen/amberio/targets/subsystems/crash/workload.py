"""Short random workloads that run a node's real storage code on one disk, for the crash tests.

The workloads also write to a directory origin on the same disk.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from functools import partial
from itertools import cycle, islice
from pathlib import Path
from random import Random
from typing import Final

import apsw

from impl.base.environment import RealDisk
from impl.base.errors import AmberioError
from impl.base.model import NO_BALLOT, UNPROMISED, Applied, Ballot, Head, PartRef, Register, slot_of
from impl.cluster.registry.file import DirectoryFile
from impl.config.limits import ADVANCED_DEFAULTS
from impl.protocol.acceptor import AcceptorStep, on_accept, on_prepare
from impl.protocol.messages import Accept, Prepare
from impl.storage.disks import DataDisk, StoreOptions
from impl.storage.engines import EngineOptions, open_engine
from impl.storage.layout import DirectoryLock, DiskLayout
from impl.storage.memory import MemoryQuota
from impl.storage.parts import PartStore
from impl.storage.slot_files import SlotFiles
from impl.storage.sqlite import migrate, pages
from impl.storage.sqlite.rows import row_of
from impl.storage.steps import Decide
from impl.storage.store import Store
from impl.storage.uses import Part
from impl.tracing.tracer import NoTrace
from tracegen.amberio.targets.subsystems.crash.origin import write_some
from tracegen.amberio.targets.subsystems.crash.witness import Witness

OLD_FORMAT: Final = 11
PATHS: Final = ("a", "a/b", "bucket/key", "z")
FORGOTTEN: Final = "soon/to/be/forgotten"
SIZES: Final = (0, 10, 3000, 20_000)
LOG_PAGES_MAX: Final = 10
"""The limit on the pages in SQLite's write-ahead log. It is small, so that even a short workload has checkpoints."""
CACHE_BYTES: Final = 1 << 20
NEVER: Final = 1 << 30
ORIGIN: Final = "origin"
CONFIGURATION: Final = b"what the nodes of a cluster have agreed on"


class _ShortLogs(RealDisk):
    log_pages_max = LOG_PAGES_MAX


class NodeStorage:
    """The register store and the part store that a node opens on a data directory at each start."""

    def __init__(self, directory: Path, engine: str) -> None:
        """Open the store, as `impl.node.startup.opening` does. Raises AmberioError."""
        self._lock = DirectoryLock(directory)
        try:
            layout = DiskLayout(directory)
            opening = EngineOptions(_ShortLogs(), MemoryQuota(0))
            options = StoreOptions("n1", CACHE_BYTES)
            self.store = Store([DataDisk(open_engine(engine, directory, opening), options)], options)
            if not self.store.records.is_initialised:
                self.store.records.initialise(1, ())
            self.store.records.begin()
            self.store.start(asyncio.get_running_loop(), NoTrace())
        except BaseException:
            self._lock.release()
            raise
        self.parts = PartStore(SlotFiles(layout, RealDisk()))

    async def close(self) -> None:
        await self.parts.close()
        await self.store.close()
        self._lock.release()


class CrashWorkload:
    """A sequence of random storage operations, some concurrent, whose requests and responses a `Witness` records."""

    def __init__(self, directory: Path, witness: Witness, rng: Random, engine: str) -> None:
        self._engine = engine
        self._directory = directory
        self._open = partial(NodeStorage, directory, engine)
        self._witness = witness
        self._rng = rng
        self._storage: NodeStorage
        self._round = 1

    async def run(self, steps: int) -> None:
        """Start the store, take the given number of steps, and close the store.

        The steps cycle through a shuffled list of all kinds of steps, so a long enough run takes every kind.
        """
        self._start()
        kinds: tuple[Callable[[], Awaitable[None]], ...]
        kinds = (
            *(self._write, self._write, self._write, self._store_body),
            *(self._discard, self._reserve, self._restart, self._fail, self._fail, self._origin),
            *(partial(self._fail_to_name, restarts=restarts) for restarts in (False, True)),
        )
        if self._engine != "sqlite":  # there, removing a row is a write like any other
            kinds += (self._forget, self._forget)
        for step in islice(cycle(self._rng.sample(kinds, len(kinds))), steps):
            await step()
        await self._storage.close()

    def _start(self) -> None:
        DirectoryFile(self._directory).create(CONFIGURATION)
        self._witness.record_response(lambda acknowledged: setattr(acknowledged, "is_configured", True))
        self._storage = self._open()
        incarnation = self._storage.store.records.incarnation
        self._witness.record_response(lambda acknowledged: setattr(acknowledged, "incarnation", incarnation))

    async def _restart(self) -> None:
        await self._storage.close()
        self._start()

    async def _fail(self) -> None:
        """Make a sync fail during a write, and restart the store as a node would.

        The registers that are read after the restart count as acknowledged.
        """
        is_commit = self._rng.random() < 0.5
        self._witness.fail_sync(0 if is_commit else self._rng.randrange(4))
        with suppress(AmberioError):
            await (self._write() if is_commit else self._store_body())
        self._witness.fail_sync(NEVER)
        await self._storage.close()
        self._start()
        for path in PATHS:
            self._witness.reads(path, await self._storage.store.registers.read(path))

    async def _fail_to_name(self, *, restarts: bool) -> None:
        """Make the sync of a new part's directory fail, and store the part again, after a restart if requested."""
        slot = slot_of(self._rng.choice(PATHS))
        first, second = (self._witness.asks_part(slot, self._rng.randbytes(100)) for _ in range(2))
        for _ in range(2):  # the first time that it reuses a part, the store syncs the directory anyway
            await self._put(first)
        self._witness.fail_sync(1)
        with suppress(AmberioError):
            await self._put(second)
        self._witness.fail_sync(NEVER)
        if restarts:
            await self._restart()
        await self._put(second)

    async def _write(self) -> None:
        """Run up to four concurrent promises and accepts, which share a commit. Some may be on the same path."""
        steps = []
        for _ in range(self._rng.randint(1, 4)):
            path = self._rng.choice(PATHS)
            if self._rng.random() < 0.3:
                steps.append(self._take(path, partial(on_prepare, request=Prepare(path, self._ballot()))))
            else:
                steps.append(self._take(path, self._accept(path, bytes([self._round % 256]) * self._rng.choice(SIZES))))
        await _all(steps)

    async def _forget(self) -> None:
        """Create a register and then remove it, with a restart after each step to force a checkpoint.

        The register's state after a crash is not checked. The store only has to open.
        """
        for step in (
            AcceptorStep(Register(self._ballot()), True, None),
            AcceptorStep(UNPROMISED, True, None, forgets=True),
        ):
            await self._storage.store.registers.apply(FORGOTTEN, slot_of(FORGOTTEN), partial(_decided, step))
            await self._restart()

    async def _store_body(self) -> None:
        """Write an object with one or two parts: first the parts, then the head that refers to them."""
        path = self._rng.choice(PATHS)
        contents = [self._rng.randbytes(self._rng.choice(SIZES)) for _ in range(self._rng.randint(1, 2))]
        parts = [self._witness.asks_part(slot_of(path), content) for content in contents]
        await _all(map(self._put, parts))
        await self._take(path, self._accept(path, None, parts))

    async def _put(self, part: Part) -> None:
        await self._storage.parts.put(*part, [self._witness.parts[part]])
        self._witness.record_response(lambda acknowledged: acknowledged.parts.add(part))

    async def _discard(self) -> None:
        """Delete one part to which no head refers any more, if there is such a part."""
        named = {
            (slot_of(path), part.digest)
            for path in PATHS
            if (head := self._witness.last_asked(path).head) is not None
            for part in head.parts
        }
        unused = sorted(self._witness.parts.keys() - named)
        if unused:
            part = unused[0]
            self._witness.record_response(lambda acknowledged: acknowledged.parts.discard(part))
            self._storage.parts.uses.seen(set(), {part}, 0.0)
            await self._storage.parts.discard(*part)

    async def _origin(self) -> None:
        await write_some(self._directory.with_name(ORIGIN), self._witness, self._rng)

    async def _reserve(self) -> None:
        last = await self._storage.store.records.reserve_rounds(10) + 9
        self._witness.record_response(lambda acknowledged: setattr(acknowledged, "rounds", last))

    async def _take(self, path: str, decide: Decide) -> None:
        register = decide(self._witness.last_asked(path)).register
        step = self._witness.asks(path, register)
        await self._storage.store.registers.apply(path, slot_of(path), decide)
        self._witness.acknowledge_step(path, step)

    def _accept(self, path: str, body: bytes | None, parts: list[Part] | None = None) -> Decide:
        ballot = self._ballot()
        refs = tuple(PartRef(digest, len(self._witness.parts[slot, digest])) for slot, digest in parts or ())
        size_bytes = sum(part.size_bytes for part in refs) + len(body or b"")
        etag = f"etag{ballot.round}"
        applied = Applied(f"w{ballot.round}", ballot.round, etag, size_bytes, False)
        head = Head(ballot.round, False, etag, size_bytes, "text/plain", 1_700_000_000_000, body, refs, (applied,))
        return partial(on_accept, request=Accept(path, ballot, head, NO_BALLOT))

    def _ballot(self) -> Ballot:
        self._round += 1
        return Ballot(self._round, "n1")


def _decided(step: AcceptorStep, found: Register) -> AcceptorStep:
    return step


async def _all(steps: Iterable[Awaitable[None]]) -> None:
    """Run the steps concurrently, wait for all of them, and then raise the first error, if any."""
    for outcome in await asyncio.gather(*steps, return_exceptions=True):
        if outcome is not None:
            raise outcome


def make_old(directory: Path, witness: Witness) -> None:
    """Create a database in an early format, with a register for each path, as a clean stop would have left it."""
    directory.mkdir()
    for number, path in enumerate(PATHS, start=1):
        body = bytes([number]) * SIZES[number % len(SIZES)]
        ballot = Ballot(number, "n1")
        content_type = "text/plain".ljust(ADVANCED_DEFAULTS.long_head_bytes // 2 if number == 1 else 0, "n")
        register = Register(ballot, ballot, Head(number, False, "e", len(body), content_type, 0, body, (), ()))
        witness.acknowledge_step(path, witness.asks(path, register))
        witness.old_rows.append(row_of(path, slot_of(path), register))
    connection = apsw.Connection(str(DiskLayout(directory).database))
    connection.reserve_bytes(reserve=pages.CHECKSUM_BYTES)
    connection.pragma("journal_mode", "wal")
    with connection:
        migrate.STEPS[min(migrate.STEPS)](connection)
        connection.execute(
            "ALTER TABLE registers RENAME is_finalized TO is_settled; ALTER TABLE disk_generations RENAME TO lives;"
            "ALTER TABLE registers RENAME quarantined TO set_aside;"
            "INSERT INTO node VALUES ('incarnation', 7), ('rounds', 3000), ('life', 1)"
        )
        connection.pragma("user_version", OLD_FORMAT)
        connection.executemany(f"INSERT INTO registers VALUES ({', '.join('?' * 20)})", witness.old_rows)
    connection.close()
