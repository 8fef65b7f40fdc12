"""The archive in a directory: what workloads write there, and what is asked of it after a crash or other damage."""

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final

from impl.base.environment import RealClock, RealRandom, make_directory_durably
from impl.base.errors import AmberioError, ArchiveChanged, ArchiveCorrupted, ArchiveUnavailable, NotInArchive
from impl.origin.bucket.directory import open_directory
from impl.origin.bucket.interface import Archive, Fetched
from impl.origin.bucket.names import place
from impl.origin.bucket.retries import ArchiveLimits
from tracegen.systems.amberio.targets.crash.witness import Acknowledged, Witness

KEYS: Final = ("one", "one/two/three", "one-two", "x" * 64 + "/y", "x" * 64 + "-", "x" * 64 + "0")
"""The last three share a name that is too long for one directory, and sort on both sides of the slash."""
NESTED: Final = "in/a-directory"
"""Its directory is made, removed with it, and made again."""
LIMITS: Final = ArchiveLimits(part_bytes=100, attempts_max=1)
SIZES: Final = (3, 100, 150)
WRITES: Final = 3
_PART: Final = re.compile(r".*=b\.(\w+)")


async def open_archive(root: Path) -> Archive:
    """Open the archive in this directory, which is created if it is missing."""
    make_directory_durably(root)
    return await open_directory(root, RealClock(), RealRandom(), LIMITS)


async def write_some(root: Path, witness: Witness, rng: Random) -> None:
    """Write, replace and delete objects."""
    archive, keys = await open_archive(root), rng.sample(KEYS, 2)
    writes = [(rng.choice(keys), _some_body(rng)) for _ in range(WRITES)]
    for key, body in (*writes, (NESTED, b"old"), (NESTED, None), (NESTED, b"new")):
        acknowledge = witness.asks_archive(key, body)
        await (archive.delete(key) if body is None else archive.put(key, body))
        acknowledge()
    await archive.close()


def _some_body(rng: Random) -> bytes | None:
    return None if rng.random() < 0.3 else rng.randbytes(rng.choice(SIZES))


async def anomalies_after_crash(root: Path, witness: Witness, acknowledged: Acknowledged) -> AsyncIterator[str]:
    """Each object is as it was acknowledged, or newer. Parts that a note names, and no object, are cleared away."""
    noted = {file.name for file in root.glob("notes/*/*") if file.read_bytes().endswith(b"}")}
    noted &= {file.name for lock in root.glob("notes/*/lock") for file in lock.parent.iterdir()}
    archive = await open_archive(root)
    held: dict[str, bytes] = {}
    try:
        for key, bodies in witness.archived.items():
            try:
                held[key] = await _body(await archive.get(key))
            except NotInArchive:
                pass
            except AmberioError as error:
                yield f"the archive does not return {key!r}: {error}"
                continue
            if held.get(key) not in bodies[acknowledged.writes.get(key, 0) :]:
                yield f"the archive has {'an older body' if key in held else 'nothing'} at {key!r}"
        if left := noted & _unnamed(root):
            yield f"the archive keeps parts that a dead process had noted: {sorted(left)}"
        async for anomaly in _contradictions(archive, held):
            yield anomaly
    finally:
        await archive.close()


async def anomalies_after_damage(root: Path, rng: Random) -> AsyncIterator[str]:
    """Fill an archive. Then each file is corrupted in turn, each part gets lost, and the directory is unmounted."""
    archive, held = await open_archive(root), {key: rng.randbytes(size) for key, size in zip(KEYS, cycle(SIZES))}
    try:
        for key, body in held.items():
            await archive.put(key, body)
            async for anomaly in _faults_of_object(archive, root, key, body, rng):
                yield anomaly
        async for anomaly in _contradictions(archive, held):
            yield anomaly
        await archive.put(KEYS[0], _beside_another_process(root))
        if anomaly := await _fault_when_unreadable(archive, root) or await _fault_when_unmounted(archive, root):
            yield anomaly
        for key in held:
            await archive.delete(key)
        if left := [file.name for file in (*root.glob("objects/*"), *root.glob("notes/*/*")) if file.name != "lock"]:
            yield f"all objects of the archive are deleted, and it still has {left}"
    except AmberioError as error:
        yield f"the archive fails without a reason: {error!r}"
    finally:
        await archive.close()


async def _faults_of_object(archive: Archive, root: Path, key: str, body: bytes, rng: Random) -> AsyncIterator[str]:
    """A damaged object is reported as such, and can be written again."""
    for damage in ("a part is corrupted", "a part is lost", "its metadata is corrupted"):
        about = next(file for file in root.rglob("*=m") if f'"key":"{key}"'.encode() in file.read_bytes())
        parts = [file for file in sorted(about.parent.glob("*=b.*")) if file.suffix[1:].encode() in about.read_bytes()]
        file = about if damage == "its metadata is corrupted" else rng.choice(parts)
        content = bytearray(file.read_bytes())
        content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        file.write_bytes(content)
        if damage == "a part is lost":
            file.unlink()
        with suppress(ArchiveCorrupted):
            await _body(await archive.get(key, 1))  # a range, for which the digest of the whole body is of no use
            yield f"{damage}, and the archive returns {key!r}"
        for part in parts if file == about else ():
            part.unlink()  # their owner is no longer recorded
        await archive.put(key, body)


async def _beside_another_process(root: Path) -> AsyncIterator[bytes]:
    """A body. Between its parts, another process opens the archive and cleans up after dead processes."""
    yield bytes(2 * max(SIZES))
    await (await open_archive(root)).close()
    yield b"end"


async def _fault_when_unreadable(archive: Archive, root: Path) -> str:
    """An object that cannot be read is not missing. A directory in place of its file causes such an error."""
    file = root / "objects" / f"{place(KEYS[0])[1]}=m"
    anomaly, away = "", file.rename(root.with_name("unreadable"))
    file.mkdir()
    with suppress(AmberioError):
        with suppress(NotInArchive):
            await archive.head(KEYS[0])
        anomaly = "the archive cannot read an object, and does not say so"
    file.rmdir()
    away.rename(file)
    return anomaly


async def _fault_when_unmounted(archive: Archive, root: Path) -> str:
    """The empty mount point must not be mistaken for an archive that has nothing."""
    anomaly, away = "", root.rename(root.with_name("unmounted"))
    root.mkdir()
    for request in (partial(archive.put, KEYS[0], b""), partial(archive.head, KEYS[0]), archive.list):
        with suppress(ArchiveUnavailable):
            with suppress(NotInArchive):
                await request()
            anomaly = "the archive's directory is unmounted, and it answers"
    if anomaly or any(root.iterdir()):
        return anomaly or "the archive's directory is unmounted, and files are made in its place"
    away.rename(root)
    return ""


def _unnamed(root: Path) -> set[str]:
    """The tokens of the parts that no object names."""
    named = b"".join(file.read_bytes() for file in root.rglob("*=m"))
    tokens = (found[1] for file in root.rglob("*=b.*") if (found := _PART.match(file.name)))
    return {token for token in tokens if token.encode() not in named}


async def _contradictions(archive: Archive, held: Mapping[str, bytes]) -> AsyncIterator[str]:
    """Lists, ranges and conditions must agree with the objects that the archive returns."""
    for prefix in ("", *held):
        pages = [await archive.list(prefix, None, 1)]
        while pages[-1].next_token is not None and len(pages) <= len(held):
            pages.append(await archive.list(prefix, pages[-1].next_token, 1))
        listed = [(each.key, each.size_bytes) for page in pages for each in page.objects]
        if listed != [(key, len(body)) for key, body in sorted(held.items()) if key.startswith(prefix)]:
            yield f"the archive holds {sorted(held)}, and lists {listed} for the prefix {prefix!r}"
    for key, body in held.items():
        if await _body(await archive.get(key, 1, len(body) - 1)) != body[1:-1]:
            yield f"the archive returns a wrong range of {key!r}"
        for request in (
            partial(archive.get, key, if_match="another"),
            partial(archive.put, key, b"", if_match="another"),
            partial(archive.put, key, bytes(max(SIZES)), if_absent=True),
            partial(archive.delete, key, if_match="another"),
        ):
            with suppress(ArchiveChanged):
                await request()
                yield f"the archive ignores the condition of a {request.func.__name__} of {key!r}"


async def _body(fetched: Fetched) -> bytes:
    return b"".join([chunk async for chunk in fetched.chunks])
