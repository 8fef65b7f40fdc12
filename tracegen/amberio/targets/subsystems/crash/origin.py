"""The workload for an origin that is stored in a directory, and its checks after a crash or other damage."""

import dataclasses
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import suppress
from functools import partial
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Final

from impl.base.environment import RealClock, RealRandom, make_directory_durably
from impl.base.errors import AmberioError, NotAtOrigin, OriginChanged, OriginCorrupted, OriginUnavailable
from impl.origin.definition.origin import Location, Origin
from impl.origin.remote.bucket.interface import Fetched, OriginBucket
from impl.origin.remote.bucket.names import place
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.connector import Connector
from impl.origin.remote.environment import origin_environment
from tracegen.amberio.targets.subsystems.crash.witness import Acknowledged, Witness

KEYS: Final = ("one", "one/two/three", "one-two", "x" * 64 + "/y", "x" * 64 + "-", "x" * 64 + "0")
"""The keys that the workload writes.

The last three share a prefix that is too long for one directory name. They continue with a slash, and with characters
that sort before and after the slash.
"""
NESTED: Final = "in/a-directory"
"""A key that is written, deleted and written again, so that its directory is created, removed and created again."""
LIMITS: Final = OriginLimits(part_bytes=100, attempts_max=1)
SIZES: Final = (3, 100, 150)
WRITES: Final = 3
_PART: Final = re.compile(r".*=b\.(\w+)")


async def open_bucket(root: Path) -> OriginBucket:
    """Open the origin in this directory, which is created if it is missing."""
    make_directory_durably(root)
    connector = Connector(dataclasses.replace(origin_environment(), limits=LIMITS), RealClock(), RealRandom())
    origin_bucket = connector.open(Origin("", Location(directory=str(root))), None, was_there=False)
    with suppress(NotAtOrigin):  # the first request cleans up after dead processes
        await origin_bucket.head("no object")
    return origin_bucket


async def write_some(root: Path, witness: Witness, rng: Random) -> None:
    """Write, replace and delete objects in the origin at `root`, and record each request and response in `witness`."""
    origin_bucket, keys = await open_bucket(root), rng.sample(KEYS, 2)
    writes = [(rng.choice(keys), _some_body(rng)) for _ in range(WRITES)]
    for key, body in (*writes, (NESTED, b"old"), (NESTED, None), (NESTED, b"new")):
        acknowledge = witness.asks_origin(key, body)
        await (origin_bucket.delete(key) if body is None else origin_bucket.put(key, body))
        acknowledge()
    await origin_bucket.close()


def _some_body(rng: Random) -> bytes | None:
    return None if rng.random() < 0.3 else rng.randbytes(rng.choice(SIZES))


async def anomalies_after_crash(root: Path, witness: Witness, acknowledged: Acknowledged) -> AsyncIterator[str]:
    """Open the directory origin that a crash has left, and yield a description of each anomaly.

    Each object must have its last acknowledged body or a newer one. Parts that a dead process had noted as in progress
    must be deleted, unless an object refers to them.
    """
    noted = {file.name for file in root.glob("notes/*/*") if file.read_bytes().endswith(b"}")}
    noted &= {file.name for lock in root.glob("notes/*/lock") for file in lock.parent.iterdir()}
    origin_bucket = await open_bucket(root)
    held: dict[str, bytes] = {}
    try:
        for key, bodies in witness.archived.items():
            try:
                held[key] = await _body(await origin_bucket.get(key))
            except NotAtOrigin:
                pass
            except AmberioError as error:
                yield f"the origin does not return {key!r}: {error}"
                continue
            if held.get(key) not in bodies[acknowledged.writes.get(key, 0) :]:
                yield f"the origin has {'an older body' if key in held else 'nothing'} at {key!r}"
        if left := noted & _unnamed(root):
            yield f"the origin keeps parts that a dead process had noted: {sorted(left)}"
        async for anomaly in _contradictions(origin_bucket, held):
            yield anomaly
    finally:
        await origin_bucket.close()


async def anomalies_after_damage(root: Path, rng: Random) -> AsyncIterator[str]:
    """Create a directory origin at `root`, damage it, and yield a description of each incorrect reaction.

    For each object in turn, a part is corrupted, a part is deleted, and the metadata is corrupted. Finally, an object
    is made unreadable and the directory is unmounted.
    """
    origin_bucket, held = await open_bucket(root), {key: rng.randbytes(size) for key, size in zip(KEYS, cycle(SIZES))}
    try:
        for key, body in held.items():
            await origin_bucket.put(key, body)
            async for anomaly in _faults_of_object(origin_bucket, root, key, body, rng):
                yield anomaly
        async for anomaly in _contradictions(origin_bucket, held):
            yield anomaly
        await origin_bucket.put(KEYS[0], _beside_another_process(root))
        if anomaly := await _fault_when_unreadable(origin_bucket, root) or await _fault_when_unmounted(
            origin_bucket, root
        ):
            yield anomaly
        for key in held:
            await origin_bucket.delete(key)
        if left := [file.name for file in (*root.glob("objects/*"), *root.glob("notes/*/*")) if file.name != "lock"]:
            yield f"all objects of the origin are deleted, and it still has {left}"
    except AmberioError as error:
        yield f"the origin fails without a reason: {error!r}"
    finally:
        await origin_bucket.close()


async def _faults_of_object(
    origin_bucket: OriginBucket, root: Path, key: str, body: bytes, rng: Random
) -> AsyncIterator[str]:
    """Damage an object's files in three ways, and yield an anomaly whenever a read does not report the damage.

    The object is written again after each damage, which must succeed.
    """
    for damage in ("a part is corrupted", "a part is lost", "its metadata is corrupted"):
        about = next(file for file in root.rglob("*=m") if f'"key":"{key}"'.encode() in file.read_bytes())
        parts = [file for file in sorted(about.parent.glob("*=b.*")) if file.suffix[1:].encode() in about.read_bytes()]
        file = about if damage == "its metadata is corrupted" else rng.choice(parts)
        content = bytearray(file.read_bytes())
        content[rng.randrange(len(content))] ^= 1 << rng.randrange(8)
        file.write_bytes(content)
        if damage == "a part is lost":
            file.unlink()
        with suppress(OriginCorrupted):
            await _body(await origin_bucket.get(key, 1))  # a range, for which the digest of the whole body is of no use
            yield f"{damage}, and the origin returns {key!r}"
        for part in parts if file == about else ():
            part.unlink()  # their owner is no longer recorded
        await origin_bucket.put(key, body)


async def _beside_another_process(root: Path) -> AsyncIterator[bytes]:
    """Yield a body in two chunks, and between them open the origin again, which cleans up after dead processes."""
    yield bytes(2 * max(SIZES))
    await (await open_bucket(root)).close()
    yield b"end"


async def _fault_when_unreadable(origin_bucket: OriginBucket, root: Path) -> str:
    """Check that an unreadable object causes an error and is not reported as missing. Return the anomaly, or "".

    The object is made unreadable by putting a directory in place of its metadata file.
    """
    file = root / "objects" / f"{place(KEYS[0])[1]}=m"
    anomaly, away = "", file.rename(root.with_name("unreadable"))
    file.mkdir()
    with suppress(AmberioError):
        with suppress(NotAtOrigin):
            await origin_bucket.head(KEYS[0])
        anomaly = "the origin cannot read an object, and does not say so"
    file.rmdir()
    away.rename(file)
    return anomaly


async def _fault_when_unmounted(origin_bucket: OriginBucket, root: Path) -> str:
    """Check that an empty mount point is not mistaken for an empty origin. Return the anomaly, or ""."""
    anomaly, away = "", root.rename(root.with_name("unmounted"))
    root.mkdir()
    for request in (partial(origin_bucket.put, KEYS[0], b""), partial(origin_bucket.head, KEYS[0]), origin_bucket.list):
        with suppress(OriginUnavailable):
            with suppress(NotAtOrigin):
                await request()
            anomaly = "the origin's directory is unmounted, and it answers"
    if anomaly or any(root.iterdir()):
        return anomaly or "the origin's directory is unmounted, and files are made in its place"
    away.rename(root)
    return ""


def _unnamed(root: Path) -> set[str]:
    """Return the tokens (the ids in the file names) of the parts to which no object's metadata refers."""
    named = b"".join(file.read_bytes() for file in root.rglob("*=m"))
    tokens = (found[1] for file in root.rglob("*=b.*") if (found := _PART.match(file.name)))
    return {token for token in tokens if token.encode() not in named}


async def _contradictions(origin_bucket: OriginBucket, held: Mapping[str, bytes]) -> AsyncIterator[str]:
    """Yield an anomaly for each list, range read or conditional request that contradicts `held`, the bodies by key."""
    for prefix in ("", *held):
        pages = [await origin_bucket.list(prefix, None, 1)]
        while pages[-1].next_token is not None and len(pages) <= len(held):
            pages.append(await origin_bucket.list(prefix, pages[-1].next_token, 1))
        listed = [(each.key, each.size_bytes) for page in pages for each in page.objects]
        if listed != [(key, len(body)) for key, body in sorted(held.items()) if key.startswith(prefix)]:
            yield f"the origin holds {sorted(held)}, and lists {listed} for the prefix {prefix!r}"
    for key, body in held.items():
        if await _body(await origin_bucket.get(key, 1, len(body) - 1)) != body[1:-1]:
            yield f"the origin returns a wrong range of {key!r}"
        for request in (
            partial(origin_bucket.get, key, if_match="another"),
            partial(origin_bucket.put, key, b"", if_match="another"),
            partial(origin_bucket.put, key, bytes(max(SIZES)), if_absent=True),
            partial(origin_bucket.delete, key, if_match="another"),
        ):
            with suppress(OriginChanged):
                await request()
                yield f"the origin ignores the condition of a {request.func.__name__} of {key!r}"


async def _body(fetched: Fetched) -> bytes:
    return b"".join([chunk async for chunk in fetched.chunks])
