"""The maintenance of parts continues if a disk has bad sectors, or has failed; nothing that is in use is deleted."""

import asyncio
import hashlib
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final, cast
from unittest.mock import AsyncMock, Mock

import msgspec
import pytest

from impl.base import metrics
from impl.base.errors import AmberioError, NeverWritten
from impl.base.model import NO_BALLOT, PART_BYTES, UNPROMISED, Ballot, Head, PartRef, Register, ReplicaSet, slot_of
from impl.config.limits import ADVANCED_DEFAULTS, AdvancedSettings
from impl.node.coordinator.lister import Lister
from impl.node.maintenance.garbage_collector import GarbageCollector
from impl.node.maintenance.scrubber import Scrubber
from impl.node.parts.uploads import Uploads
from impl.node.tests.rig import context_of, seen_by
from impl.origin.exclusive.eviction.confirmation import NOT_HELD, Confirmed
from impl.origin.exclusive.eviction.parts import BACKOFF_S_MAX, PartEvictor
from impl.origin.remote.bucket.interface import OriginEntry
from impl.origin.remote.bucket.tests.rig import Clock
from impl.protocol.acceptor import AcceptorStep, on_accept
from impl.protocol.messages import Accept
from impl.protocol.tiering import may_evict
from impl.storage.layout import MultiDiskLayout
from impl.storage.parts import PartStore
from impl.storage.slot_files import SlotFiles
from impl.storage.store import Store
from impl.storage.tests.rig import BadSectors, Remembering, head
from impl.storage.tests.several_disks import SLOTS, Opened, break_disk, places
from impl.storage.tests.test_corrupt_rows import corrupt_row
from impl.tests.moved import assert_moved

GROUP: Final = ReplicaSet(("n1", "n2"), 1)
GRACE_S: Final = 5.0
PATHS: Final = [f"p/{number}" for number in range(12)]


def body_of(path: str) -> bytes:
    return f"the body of {path}".encode() * 100


def digest_of(path: str) -> str:
    return hashlib.sha256(body_of(path)).hexdigest()


class Other:
    """The other replica, which has the parts of all paths."""

    def __init__(self) -> None:
        self.asked: list[str] = []

    async def get_part(self, node: str, slot: int, digest: str, timeout_s: float) -> list[bytes]:
        self.asked.append(digest)
        found = [body_of(path) for path in PATHS if digest_of(path) == digest]
        if not found:
            raise NeverWritten("there is no such part here")
        return found


class NoUploads:
    """A list of unfinished uploads, which is empty."""

    advanced = ADVANCED_DEFAULTS

    async def has_here(self, prefix: str) -> bool:
        return False

    async def page(self, prefix: str, limit: int, after: str | None, include_deleted: bool) -> Any:
        return SimpleNamespace(items=(), next_after=None)


@dataclass
class Node:
    """A node with two disks. For each path, it has a head and the part that this refers to."""

    store: Store
    parts: PartStore
    layout: MultiDiskLayout
    disk: BadSectors
    advanced: AdvancedSettings
    clock: Clock = field(default_factory=Clock)
    other: Other = field(default_factory=Other)
    not_archived: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.uploads = Uploads(
            context_of(parts=self.parts, peers=self.other, topology=seen_by("n1", GROUP, SLOTS)),
            Mock(),
            object_bytes_max=1 << 30,
        )
        topology, lister = seen_by("n1", GROUP, SLOTS), cast(Lister, NoUploads())
        self.topology = topology
        self.collector = GarbageCollector(
            context_of(topology=topology, store=self.store, parts=self.parts, clock=self.clock),
            self.uploads,
            lister,
            grace_s=GRACE_S,
            end_uploads=AsyncMock(),
        )
        self.scrubber = Scrubber(
            context_of(topology=topology, store=self.store, parts=self.parts, clock=self.clock),
            self.uploads,
            bytes_per_s=PART_BYTES,
        )
        self.evictor = PartEvictor(
            context_of(
                self.advanced,
                topology=topology,
                store=self.store,
                parts=self.parts,
                tracer=Remembering(),
                clock=self.clock,
            ),
            lister,
            bounds=lambda: (self.parts.used_bytes, 1),
            confirm=self.confirm,
            may_evict=lambda _, register: may_evict(register),
        )

    async def confirm(self, heads: Mapping[str, Head], trusts_recent: bool) -> Confirmed:
        return {path: NOT_HELD if path in self.not_archived else OriginEntry(path, 0, "", 0) for path in heads}

    def file_of(self, path: str) -> Path:
        return self.layout.parts(slot_of(path, SLOTS)) / digest_of(path)

    async def write(self, path: str) -> None:
        """Accept a head that refers to the part of this path."""
        named = msgspec.structs.replace(
            head(1, None), origin="origin", parts=(PartRef(digest_of(path), len(body_of(path))),)
        )
        accept = partial(on_accept, request=Accept(path, Ballot(1, "n1"), named, NO_BALLOT))
        await self.store.registers.apply(path, slot_of(path, SLOTS), accept, recover=lambda _: accept(UNPROMISED))

    def there(self) -> set[str]:
        """Return the paths whose parts are on the disks."""
        return {path for path in PATHS if self.file_of(path).exists()}

    async def collect(self) -> None:
        """Run two passes of the garbage collector, with more than the grace period between them."""
        await self.collector.run_pass()
        await self.clock.sleep(2 * GRACE_S)
        await self.collector.run_pass()


@asynccontextmanager
async def running(
    directory: Path, named: Sequence[str] = PATHS, advanced: AdvancedSettings = ADVANCED_DEFAULTS
) -> AsyncIterator[Node]:
    """Yield a node that has the parts of all paths, but heads only for the paths in `named`."""
    opened = Opened(places(directory, "a", "b"))
    async with opened as store:
        layout, disk = MultiDiskLayout(opened.directories), BadSectors()
        node = Node(store, PartStore(SlotFiles(layout, disk)), layout, disk, advanced)
        for path in PATHS:
            await node.parts.put(slot_of(path, SLOTS), digest_of(path), [body_of(path)])
        for path in named:
            await node.write(path)
        yield node
        await node.parts.close()


def of_disk(node: Node, name: str) -> set[str]:
    """Return the paths that belong on the disk in the directory `name`."""
    return {path for path in PATHS if f"/{name}/" in str(node.file_of(path))}


async def fail(node: Node, disk: int, path: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Take a disk out of service, by a write to one of its paths."""
    break_disk(node.store, disk, monkeypatch)
    with pytest.raises(AmberioError):
        await node.store.registers.apply(path, slot_of(path, SLOTS), partial(on_accept, request=_newer(path)))


def _newer(path: str) -> Accept:
    return Accept(path, Ballot(2, "n1"), head(2), NO_BALLOT)


def test_a_scrub_restores_parts_on_bad_sectors_and_goes_on_to_the_end(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as node:
            bad = sorted(PATHS)[::3]
            node.disk.unreadable |= {node.file_of(path) for path in bad}
            began_s = node.clock.monotonic_s()
            await node.scrubber.scrub()
            total = node.scrubber.total
            assert (total.passes, total.corrupt, total.repaired) == (1, len(bad), len(bad))
            assert total.parts == len(PATHS) - len(bad), "the others were checked, too"
            for path in PATHS:
                assert await node.parts.get(slot_of(path, SLOTS), digest_of(path)) == body_of(path)
            assert sorted(node.other.asked) == sorted(map(digest_of, bad))
            assert node.clock.monotonic_s() - began_s >= len(bad), "a failing disk does not flood other nodes"

    asyncio.run(scenario())


def test_parts_on_a_failed_disk_are_not_collected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with running(tmp_path, named=PATHS[::2]) as node:
            kept, lost = of_disk(node, "a"), of_disk(node, "b")
            await fail(node, 2, min(lost), monkeypatch)
            await node.collect()
            assert node.there() == lost | (kept & set(PATHS[::2]))

    asyncio.run(scenario())


def test_a_disk_that_fails_during_a_pass_loses_no_parts(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as node:
            names = node.parts.names

            async def then_fail(slots: Sequence[int]) -> list[tuple[int, str]]:
                found = await names(slots)
                await fail(node, 2, min(of_disk(node, "b")), monkeypatch)
                return found

            monkeypatch.setattr(node.parts, "names", then_fail)
            await node.collector.run_pass()
            monkeypatch.setattr(node.parts, "names", names)
            await node.clock.sleep(2 * GRACE_S)
            await node.collect()
            assert node.there() == set(PATHS)

    asyncio.run(scenario())


def test_an_unreadable_directory_does_not_stop_the_maintenance_of_other_directories(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, named=PATHS[::2]) as node:
            directory = node.file_of(PATHS[1]).parent
            node.disk.unreadable.add(directory)
            hidden = {path for path in PATHS if node.file_of(path).parent == directory}
            await node.scrubber.scrub()
            assert (node.scrubber.total.passes, node.scrubber.total.parts) == (1, len(PATHS) - len(hidden))
            await node.evictor.run_pass()
            (size_bytes,) = [family.samples[0].value for family in node.evictor.collect()][:1]
            assert size_bytes == sum(len(body_of(path)) for path in PATHS if path not in hidden)
            await node.collect()
            assert node.there() == hidden | set(PATHS[::2])

    asyncio.run(scenario())


def test_collection_skips_only_the_slot_of_a_corrupt_row_until_the_row_is_rewritten(
    tmp_path: Path,
) -> None:
    async def scenario() -> None:
        named, corrupt = PATHS[::2], PATHS[0]
        async with running(tmp_path, named):
            pass
        for disk in ("a", "b"):
            corrupt_row(tmp_path / disk, "head = x'c1'", corrupt)
        async with running(tmp_path, named=()) as node:
            slot = slot_of(corrupt, SLOTS)
            await node.parts.put(slot, digest_of("another"), [body_of("another")])
            await node.collect()
            assert node.there() == set(named)
            assert set(await node.parts.names([slot])) == {(slot, digest_of(path)) for path in (corrupt, "another")}
            assert unreadable(node) == 1
            assert_moved(node.collector, metrics.GC_SLOTS_UNREADABLE)
            await node.write(corrupt)
            await node.collect()
            assert set(await node.parts.names([slot])) == {(slot, digest_of(corrupt))}
            assert unreadable(node) == 0

    asyncio.run(scenario())


def unreadable(node: Node) -> float:
    """Return the number of slots that the garbage collector skips as unreadable, according to its metric."""
    (family,) = (family for family in node.collector.collect() if family.name == "amberio_gc_slots_unreadable")
    return family.samples[0].value


def test_eviction_skips_only_the_slot_of_a_corrupt_row(tmp_path: Path) -> None:
    async def scenario() -> None:
        corrupt, slot = PATHS[0], slot_of(PATHS[0], SLOTS)
        beside = next(path for path in map("q/{}".format, count()) if slot_of(path, SLOTS) == slot)
        async with running(tmp_path) as node:
            await node.parts.put(slot, digest_of(beside), [body_of(beside)])
            await node.write(beside)
            for path in (*PATHS, beside):
                await node.store.registers.apply(path, slot_of(path, SLOTS), _archived)
        for disk in ("a", "b"):
            corrupt_row(tmp_path / disk, "head = x'c1'", corrupt)
        async with running(tmp_path, named=()) as node:
            await node.evictor.run_pass()
            assert node.there() == {corrupt}
            assert node.file_of(beside).exists()

    asyncio.run(scenario())


def test_a_part_that_is_referenced_again_during_collection_survives_a_concurrent_eviction_pass(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario() -> None:
        path = PATHS[0]
        async with running(tmp_path, named=PATHS[1:]) as node:
            discard = node.parts.discard

            async def after_a_write(slot: int, digest: str) -> bool:
                node.parts.hold(slot, [digest])
                await node.write(path)
                node.parts.release(slot, [digest])
                await node.evictor.run_pass()
                return await discard(slot, digest)

            monkeypatch.setattr(node.parts, "discard", after_a_write)
            await node.collect()
            assert (await node.store.registers.read(path)).head is not None
            assert path in node.there()

    asyncio.run(scenario())


def test_bodies_missing_at_the_origin_are_kept_and_do_not_block_other_evictions(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path, advanced=AdvancedSettings(eviction_failures_max=1, job_page_rows=2)) as node:
            for path in PATHS:
                await node.store.registers.apply(path, slot_of(path, SLOTS), _archived)
                node.parts.uses.used((slot_of(path, SLOTS), digest_of(path)))
            node.not_archived = set(PATHS[:2])
            for _ in range(3):
                await node.evictor.run_pass()
            assert node.there() == node.not_archived

    asyncio.run(scenario())


def test_an_evictor_that_can_free_nothing_backs_off(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as node:
            took_s = []
            for pause_s in (0.0, 0.0, BACKOFF_S_MAX):
                await node.clock.sleep(pause_s)
                began_s = node.clock.monotonic_s()
                await node.evictor.run_pass_if_due()
                took_s.append(node.clock.monotonic_s() - began_s)
            assert [each > 0 for each in took_s] == [True, False, True] and node.there() == set(PATHS)

    asyncio.run(scenario())


def test_eviction_reaches_every_part_if_one_pass_cannot_hold_them_all(tmp_path: Path) -> None:
    async def scenario() -> None:
        by_slot = sorted(PATHS, key=lambda path: slot_of(path, SLOTS))
        async with running(tmp_path, advanced=AdvancedSettings(parts_batch=2, local_slots_batch=1)) as node:
            for path in by_slot[4:]:
                await node.store.registers.apply(path, slot_of(path, SLOTS), _archived)
            for _ in PATHS:
                await node.evictor.run_pass()
            assert node.there() == set(by_slot[:4])
            assert next(node.evictor.collect()).samples[0].value == sum(len(body_of(path)) for path in by_slot[:4])

    asyncio.run(scenario())


def test_a_node_that_starts_outside_the_cluster_counts_its_old_parts_once_it_is_added(tmp_path: Path) -> None:
    async def scenario() -> None:
        async with running(tmp_path) as before:
            for path in PATHS:
                await before.store.registers.apply(path, slot_of(path, SLOTS), _archived)
            restarted = replace(before, parts=PartStore(SlotFiles(before.layout, before.disk)))
            restarted.topology.stored_slots.clear()
            await restarted.evictor.run_pass()
            restarted.topology.stored_slots.extend(range(SLOTS))
            await restarted.evictor.run_pass()
            await restarted.parts.close()
            assert restarted.there() == set()

    asyncio.run(scenario())


def _archived(register: Register) -> AcceptorStep:
    return AcceptorStep(msgspec.structs.replace(register, archived=register.generation, is_finalized=True), True, None)
