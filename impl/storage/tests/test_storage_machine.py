"""Registers and parts on real SQLite and real files survive restarts, kills, power cuts, and disk errors.

This module generates the operations and faults. The expected results come from the model in `kept.py`.
"""

import asyncio
import hashlib
import os
import shutil
import tempfile
from contextlib import nullcontext, suppress
from itertools import product
from pathlib import Path
from typing import Final

import msgspec
import pytest
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule

from impl.base.errors import (
    AmberioError,
    ChecksumMismatch,
    ConfigError,
    DigestMismatch,
    DiskFailed,
    DiskFull,
    InternalError,
    NeverWritten,
)
from impl.base.model import Register
from impl.protocol.tests.refuting import walk
from impl.protocol.upgrade import NEWEST, OLDEST
from impl.storage.layout import DiskLayout
from impl.storage.parts import PartStore
from impl.storage.slot_files import SlotFiles
from impl.storage.sqlite.engine import Sqlite
from impl.storage.tests.bursts import PATHS, SLOTS, STEPS, Burst, BurstRequest, PoweredTracer
from impl.storage.tests.kept import KeptParts, KeptRegisters
from impl.storage.tests.power import PoweredDisk, Trouble
from impl.storage.tests.rig import CACHE_BYTES, disk_stalled, limit_pages, only_disk, store_on
from impl.storage.uses import Part

MEMORY: Final = Path("/dev/shm")
QUICK: Final = MEMORY if os.access(MEMORY, os.W_OK) else None
"""An in-memory directory for the stores, or None. Power cuts are simulated, so no real fsync is needed."""
PARTS: Final = {
    (slot, hashlib.sha256(part).hexdigest()): part
    for slot, part in ((0, b""), (0, b"small"), (1, b"small"), (1, b"large" * 3000))
}
troubles = st.sampled_from(("power cut", "kill", "fsync fails"))
seeds = st.integers(0, 1 << 16)
keys = st.sampled_from(list(PARTS))


class StorageMachine(RuleBasedStateMachine):
    """One data directory, and the process that has it open."""

    def __init__(self) -> None:
        super().__init__()
        self.directory = Path(tempfile.mkdtemp(dir=QUICK))
        self.disk = PoweredDisk(self.directory)
        self.runner = asyncio.Runner()
        self.kept = KeptRegisters()
        self.kept_parts = KeptParts()
        self.parts: PartStore
        self.rounds = 0
        self.incarnation = 0
        self.prepared_version = self.entered_version = OLDEST
        self.is_open = False

    @initialize(
        cache_bytes=st.sampled_from((0, CACHE_BYTES)),
        log_pages_max=st.sampled_from((3, 20, None)),
        asked=st.lists(STEPS, min_size=1, max_size=8),
        trouble=troubles,
        after_writes=st.integers(0, 30),
        seed=seeds,
    )
    def begin(
        self,
        cache_bytes: int,
        log_pages_max: int | None,
        asked: list[BurstRequest],
        trouble: Trouble,
        after_writes: int,
        seed: int,
    ) -> None:
        """Open the store and inject a first fault, so that every run has at least one."""
        self.cache_bytes, self.log_pages_max = cache_bytes, log_pages_max
        self.runner.run(self.open())
        self.run_into_trouble(trouble, asked, after_writes, seed, None, stalls=False)

    def teardown(self) -> None:
        with suppress(InternalError):
            if self.is_open:
                self.runner.run(self.close())
        self.runner.close()
        self.disk.close()
        shutil.rmtree(self.directory)

    # -- registers

    @rule(asked=st.lists(STEPS, min_size=1, max_size=8), stalls=st.booleans(), is_traced=st.booleans())
    def take_steps(self, asked: list[BurstRequest], stalls: bool, is_traced: bool) -> None:
        assert not self.resolve(self.play(asked, stalls))
        self.check()
        if is_traced:  # what was published has its line, and the next commit may forget it
            self.traced = max((number for number, _ in self.tracer.durable), default=0)
            self.store.disks.prune_events(self.traced)

    @rule(limit=st.integers(1, 7))
    def scan(self, limit: int) -> None:
        """Check scans for all pairs of prefix and start key, as random draws would rarely make the two equal."""
        last = max((number for number, _ in self.tracer.durable), default=0)
        for prefix, after in product(("", "a", "a/", "b", "\U0001f600", "z"), (None, "", "a", "a/b", "b", "zz")):
            found = self.runner.run(self.store.queries.scan(prefix, after, limit))
            assert found == msgspec.structs.replace(self.kept.scan(prefix, after, limit), as_of=((1, last),))

    @rule(slot=st.integers(0, SLOTS - 1))
    def heads_of_a_slot(self, slot: int) -> None:
        assert dict(self.runner.run(self.store.queries.heads(slot, [""]))) == self.kept.heads(slot)

    @rule(count=st.integers(1, 50))
    def reserve_rounds(self, count: int) -> None:
        first = self.runner.run(self.store.records.reserve_rounds(count))
        assert first > self.rounds, "a round is given out once"
        self.rounds = first + count - 1

    @precondition(lambda self: self.entered_version < NEWEST)
    @rule()
    def continue_the_upgrade(self) -> None:
        """Prepare the next cluster version, or enter the version that has been prepared."""
        if self.prepared_version == self.entered_version:
            self.prepared_version += 1
        else:
            self.entered_version += 1
        self.runner.run(self.store.records.raise_version(prepared=self.prepared_version, entered=self.entered_version))

    # -- parts

    @rule(key=keys, concurrency=st.integers(1, 3))
    def put_a_part(self, key: Part, concurrency: int) -> None:
        async def put() -> list[bool]:
            chunks = [PARTS[key][:7], PARTS[key][7:]]
            return await asyncio.gather(*(self.parts.put(*key, chunks) for _ in range(concurrency)))

        async def put_other_bytes() -> bool:
            try:
                return await self.parts.put(*key, [PARTS[key], b"!"])
            except DigestMismatch:
                return False

        assert not self.runner.run(put_other_bytes())
        self.kept_parts.used(key)
        reused = self.runner.run(put())
        assert all(reused) if self.kept_parts.is_whole.get(key) else not all(reused)
        self.kept_parts.is_whole[key] = True

    @rule(key=keys)
    def get_a_part(self, key: Part) -> None:
        whole = self.kept_parts.is_whole.get(key)
        assert self.part(key) == (PARTS[key] if whole else NeverWritten if whole is None else ChecksumMismatch)
        if not whole:
            assert self.part(key) == NeverWritten, "what is corrupt is quarantined"
            self.kept_parts.is_whole.pop(key, None)

    @rule(key=keys)
    def get_pieces_of_a_part(self, key: Part) -> None:
        """Read a part as two ranges. The store may decline to do so, but it must never return wrong bytes."""
        part = PARTS[key]
        spans = [range(len(part) // 3), range(len(part) // 3, len(part))]
        if (pieces := self.runner.run(self.parts.get_pieces(*key, spans))) is not None:
            assert pieces == {span: part[span.start : span.stop] for span in spans}
            self.kept_parts.used(key)

    @precondition(lambda self: any(PARTS[key] for key in self.kept_parts.whole))
    @rule(data=st.data(), is_read=st.booleans())
    def corrupt(self, data: st.DataObject, is_read: bool) -> None:
        key = data.draw(st.sampled_from([key for key in self.kept_parts.whole if PARTS[key]]))
        self.disk.corrupt(DiskLayout(self.directory).parts(key[0]) / key[1])
        self.kept_parts.is_whole[key] = False
        if is_read:
            self.get_pieces_of_a_part(key)
            self.get_a_part(key)

    @rule(seen=st.sets(keys), named=st.sets(keys), now_s=st.floats(0, 9))
    def scan_for_unused_parts(self, seen: set[Part], named: set[Part], now_s: float) -> None:
        wanted = self.kept_parts.seen(named - seen, seen, now_s)
        assert self.parts.uses.seen(named - seen, seen, now_s) == wanted

    @rule(key=keys)
    def hold_a_part(self, key: Part) -> None:
        self.parts.hold(key[0], [key[1]])
        missing = self.runner.run(self.parts.missing(key[0], [key[1]]))
        assert missing == ([] if self.kept_parts.hold(key) else [key[1]])

    @precondition(lambda self: self.kept_parts.held)
    @rule(data=st.data())
    def let_go_of_a_part(self, data: st.DataObject) -> None:
        key = data.draw(st.sampled_from(sorted(self.kept_parts.held)))
        self.parts.release(key[0], [key[1]])
        self.kept_parts.release(key)

    @rule(key=keys)
    def discard_a_part(self, key: Part) -> None:
        is_gone = self.runner.run(self.parts.discard(*key))
        assert is_gone == self.kept_parts.discard(key), "a part that is of use stays"
        assert self.runner.run(self.parts.names([key[0]])) == self.kept_parts.in_slot(key[0])

    # -- what happens to the process and its disk

    @rule()
    def restart(self) -> None:
        self.runner.run(self.close())
        self.runner.run(self.open())
        self.check()

    @rule(asked=st.lists(STEPS, min_size=1, max_size=8), more_pages=st.integers(0, 3), stalls=st.booleans())
    def fill_the_disk(self, asked: list[BurstRequest], more_pages: int, stalls: bool) -> None:
        """Run steps on a nearly full disk, and then free the space again.

        A commit that does not fit must leave no change, and neither must the steps that depend on it.
        """
        self.runner.run(self.limit(more_pages))
        refused = self.resolve(self.play(asked, stalls))
        self.runner.run(self.limit(1 << 20))
        assert all(isinstance(error, DiskFull) for error in refused)
        self.check()

    @rule(
        trouble=troubles,
        asked=st.lists(STEPS, max_size=8),
        after_writes=st.integers(0, 30),
        seed=seeds,
        key=st.one_of(st.none(), keys),
        stalls=st.booleans(),
    )
    def run_into_trouble(
        self, trouble: Trouble, asked: list[BurstRequest], after_writes: int, seed: int, key: Part | None, stalls: bool
    ) -> None:
        self.disk.inject(trouble, after_writes, seed)
        if key is not None:
            self.runner.run(self.parts.put(*key, [PARTS[key]]))
            if not self.disk.is_dead:
                self.kept_parts.is_whole[key] = True
        before = dict(self.kept.registers)
        burst = self.play(asked, stalls)
        refused = self.resolve(burst)
        assert all(isinstance(error, InternalError | DiskFailed) for error in refused)
        assert self.store.disks.failed.is_set() or not refused, "who cannot know what is durable stops"
        with suppress(InternalError):  # APSW propagates the VFS's error from the last checkpoint
            self.runner.run(self.close())
        self.disk.start_again()
        emitted, traced = self.tracer.durable, self.traced
        self.runner.run(self.open(is_known=False))
        self.kept.learn(burst, before, {path: self.register(path) for path in PATHS})
        left = {number: msgspec.json.decode(event, type=dict[str, object]) for number, event in self.events_left}
        self.kept.check_events(left, emitted, traced)
        self.kept.start()
        self.learn_part(key)
        self.check()
        self.check_parts()

    # -- how it is done

    async def open(self, *, is_known: bool = True) -> None:
        """Open and start the store. `is_known` is false after a fault, when the model may differ from the disk."""
        file = self.directory / "registers.db"
        try:
            self.store = store_on(Sqlite(file, log_pages_max=self.log_pages_max), self.cache_bytes)
        except ConfigError as error:
            raise AssertionError("what is left is a database") from error
        assert self.store.records.incarnation == self.incarnation + 1, "each start counts"
        self.incarnation += 1
        self.events_left = only_disk(self.store).engine.events()
        self.store.records.begin()
        assert self.store.records.disk_version == self.prepared_version, "only an upgrade changes the disk's format"
        assert self.store.records.version == self.entered_version, "the cluster version survives a restart"
        self.tracer, self.traced = PoweredTracer(lambda: self.disk.is_dead), 0
        if is_known:
            self.kept.start()
        self.store.start(asyncio.get_running_loop(), self.tracer)
        self.parts = PartStore(SlotFiles(DiskLayout(self.directory), self.disk))
        self.kept_parts.start()
        self.is_open = True

    async def close(self) -> None:
        self.is_open = False
        await self.parts.close()
        await self.store.close()

    async def limit(self, more_pages: int) -> None:
        """Limit the database's growth. This runs on the writer's thread, which may still be in a checkpoint."""
        await asyncio.get_running_loop().run_in_executor(
            only_disk(self.store)._writer, limit_pages, only_disk(self.store), more_pages
        )

    def play(self, asked: list[BurstRequest], stalls: bool) -> Burst:
        async def run() -> Burst:
            burst = Burst(list(asked), self.store, lambda: self.disk.is_dead)
            await burst.run(disk_stalled(self.directory) if stalls else nullcontext())
            return burst

        return self.runner.run(run())

    def resolve(self, burst: Burst) -> list[AmberioError]:
        """Apply a burst's successful steps to the model, and return the errors of the others."""
        return self.kept.resolve(burst, self.disk.is_dead)

    def register(self, path: str) -> Register:
        """Read a register from the store, and fail the test if the database is unreadable."""
        try:
            return self.runner.run(self.store.registers.read(path))
        except InternalError as error:
            raise AssertionError("what is left is a database") from error

    def check(self) -> None:
        """Assert that every register in the store equals the model."""
        assert {path: self.register(path) for path in PATHS} == {path: self.kept.of(path) for path in PATHS}

    def check_parts(self) -> None:
        for key in self.kept_parts.whole:
            assert self.part(key) == PARTS[key], "a part that was acknowledged is there"

    def part(self, key: Part) -> bytes | type[AmberioError]:
        """Read a part, and return its bytes or the class of the error that the read raises."""

        async def get() -> bytes | type[AmberioError]:
            try:
                return await self.parts.get(*key)
            except AmberioError as error:
                return type(error)

        found = self.runner.run(get())
        if isinstance(found, bytes):
            self.kept_parts.used(key)
        return found

    def learn_part(self, key: Part | None) -> None:
        """Assert that an unacknowledged part is either complete or unchanged, and update the model."""
        if key is None or self.kept_parts.is_whole.get(key):
            return
        before = ChecksumMismatch if key in self.kept_parts.is_whole else NeverWritten
        found = self.part(key)
        assert found in (PARTS[key], before)
        self.kept_parts.is_whole.pop(key, None)
        if found != before:
            self.kept_parts.is_whole[key] = True


@pytest.mark.deep
def test_acknowledged_writes_survive_any_fault_of_the_process_or_disk(is_small: bool) -> None:
    walk(StorageMachine, examples=16 if is_small else 80, steps=40)
