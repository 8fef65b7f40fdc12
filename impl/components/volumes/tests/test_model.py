"""Volumes behave like byte arrays, and a crash keeps a prefix of the writes that includes all flushed ones."""

import asyncio
from itertools import combinations, product

from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.model import VOLUME_CATALOG
from impl.components.volumes.log import cleaning
from impl.components.volumes.log.objects import VolumeObjects
from impl.components.volumes.log.tree import ExtentMap
from impl.components.volumes.operations import delta_of
from impl.components.volumes.tests.rig import SECTOR, SIZE, TINY, Rig, filled

KINDS = ("write",) * 4 + (
    "discard",
    "snapshot",
    "snapshot",
    "clone",
    "rollback",
    "forget",
    "compact",
    "flatten",
    "crash",
)
EDGES = st.integers(0, SIZE // SECTOR).map(lambda sector: sector * SECTOR)
STEPS = st.lists(st.tuples(st.sampled_from(KINDS), st.integers(0, 9), EDGES, EDGES), min_size=10, max_size=25)


def overwritten(image: bytes, start: int, content: bytes) -> bytes:
    return image[:start] + content + image[start + len(content) :]


class Model:
    """A node, and the bytes that each of its exports must have."""

    def __init__(self) -> None:
        self.rig = Rig()
        self.images = {"v": bytes(SIZE)}

    async def change(self, kind: str, name: str, start: int, content: bytes) -> None:
        async with self.rig.open(name) as disk:
            if kind == "write":
                await disk.write(start, content)
                self.images[name] = overwritten(self.images[name], start, content)
            elif kind == "discard":
                await disk.discard(start, start + len(content))
                self.images[name] = overwritten(self.images[name], start, bytes(len(content)))
            elif kind == "compact":
                await self.rig.gateway.compact(disk.volume, disk.writer)
            elif kind == "flatten":
                await cleaning.flatten(disk.writer)
            await disk.flush()

    async def step(self, number: int, kind: str, choice: int, start: int, end: int) -> None:
        images, operations = self.images, self.rig.operations
        names = [name for name in images if ("@" in name) == (kind in ("clone", "rollback", "forget"))]
        if not names:
            return
        volume, _, snapshot = (name := names[choice % len(names)]).partition("@")
        match kind:
            case "snapshot":
                await operations.snapshot(name, f"s{number}")
                images[f"{name}@s{number}"] = images[name]
            case "clone":
                await operations.clone(volume, snapshot, f"c{number}")
                images[f"c{number}"] = images[name]
            case "rollback":
                await operations.roll_back(volume, snapshot)
                images[volume] = images[name]
            case "forget":
                await operations.delete_snapshot(volume, snapshot)
                del images[name]
            case "crash":
                self.rig = Rig(dict(self.rig.registers), f"after-{number}")
            case _:
                sectors = b"".join(bytes((number, at // SECTOR + 1)) * 256 for at in range(start, end, SECTOR))
                await self.change(kind, name, start, sectors)

    async def check_snapshots(self) -> None:
        for volume in (await self.rig.catalog.read()).values():
            tree = ExtentMap(VolumeObjects(self.rig.catalog.backing, volume.home))
            for one, other in product((await self.rig.catalog.snapshots(volume)).values(), repeat=2):
                image, wanted = (self.images[f"{volume.name}@{each.name}"] for each in (one, other))
                assert other.root.used_bytes == SIZE - wanted.count(0)
                differing = sum(image[at] != wanted[at] for at in range(0, SIZE, SECTOR))
                pieces = (await delta_of(tree, one.root, other, 0)).pieces
                assert sum(piece.end - piece.start for piece in pieces) == differing * SECTOR
                for piece in pieces:
                    image = overwritten(image, piece.start, piece.content or bytes(piece.end - piece.start))
                assert image == wanted


@settings(max_examples=150)
@given(STEPS)
def test_every_export_has_its_bytes_and_nothing_is_left_after_all_are_deleted(
    steps: list[tuple[str, int, int, int]],
) -> None:
    async def check() -> None:
        model = Model()
        await model.rig.operations.create("v", SIZE, TINY, write_through=False)
        for number, (kind, choice, *edges) in enumerate(steps, 1):
            await model.step(number, kind, choice, *sorted(edges))
            await model.rig.collector.collect()
        assert {name: await model.rig.read(name) for name in model.images} == model.images
        await model.check_snapshots()
        operations = model.rig.operations
        for name in reversed(model.images):
            await (operations.delete_snapshot(*name.split("@")) if "@" in name else operations.delete(name))
        await model.rig.collector.collect()
        assert list(model.rig.registers) == [VOLUME_CATALOG]

    asyncio.run(check())


SHAPES = ((3, 1, 1), (2, 5, 1), (3, 3, 0), (4, 1, 1))
"""The writes to try, as (first sector, number of sectors, 1 for a write or 0 for a discard).

They cover data in a journal record and in extents, and ranges that are nested, adjacent or span chunks.
"""


async def crashes_of(pattern: list[tuple[int, int, int] | None]) -> int:
    """Run a pattern of writes and flushes, check each crash point, and return the number of crash points.

    None stands for a flush. A crash is simulated after each step, and before each write to the store.
    """
    rig, images, flushed = Rig(), [filled(9)], 0
    crashes: list[tuple[Rig, list[bytes]]] = []

    async def crash(verb: str, path: str) -> None:
        await asyncio.sleep(0)
        if verb == "put":
            crashes.append((rig.after_crash(), images[flushed:]))

    await rig.operations.create("v", SIZE, TINY, write_through=False)
    async with rig.open() as disk:
        await disk.write(0, images[0], is_durable=True)
        rig.store.before = crash
        for step in pattern:
            if step is None:
                await disk.flush()
                flushed = len(images) - 1
            else:
                start, content = step[0] * SECTOR, filled(len(images) * step[2], step[1])
                images.append(overwritten(images[-1], start, content))
                await (disk.write(start, content) if step[2] else disk.discard(start, start + len(content)))
            await crash("put", "")
    await rig.gateway.close()
    for survivor, allowed in crashes:
        assert await survivor.read("v@live") in allowed, pattern
    return len(crashes)


def test_each_crash_in_each_pattern_of_three_writes_and_two_flushes_leaves_a_flushed_prefix(is_small: bool) -> None:
    patterns = list(product(product(SHAPES, repeat=3), combinations(range(5), 2)))

    async def check() -> None:
        for writes, flushes in patterns[:: 31 if is_small else 1]:
            rest = iter(writes)
            assert await crashes_of([None if at in flushes else next(rest) for at in range(5)]) > 5

    asyncio.run(check())
