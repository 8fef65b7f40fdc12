"""Test jobs for SlateDB, an LSM tree that keeps its log, its tables and its manifest in a bucket.

The manifest and the log determine which writer is current. Both are written with conditional puts, which succeed only
if the key is absent.
"""

import asyncio
import hashlib
import random
from collections.abc import Awaitable
from typing import Any

from job import KEY_ID, MIB, SECRET, respond
from slatedb.uniffi import (
    AdminBuilder,
    Db,
    DbBuilder,
    Error,
    FlushOptions,
    FlushType,
    GarbageCollectorDirectoryOptions,
    GarbageCollectorOptions,
    GarbageCollectorScheduleOptions,
    KeyRange,
    ObjectStore,
    ObjectStoreBuilder,
    Settings,
    WriteBatch,
)

EVERYTHING = KeyRange(start=None, start_inclusive=False, end=None, end_inclusive=False)
BATCH = 100
ROUNDS_MAX = 500
"""The limit on the rounds of writes that `write` makes while it waits for a compaction."""

READ_S = 60

SETTINGS = {
    "flush_interval": '"20ms"',
    "l0_sst_size_bytes": "65536",
    "manifest_poll_interval": '"100ms"',
    "compactor_options.poll_interval": '"50ms"',
    "compactor_options.worker.compactions_poll_interval": '"50ms"',
    "compactor_options.max_sst_size": "262144",
}
"""The SlateDB settings of all jobs, with tables so small that a few thousand keys fill many of them."""

LARGE = {"l0_sst_size_bytes": "268435456"}
"""A SlateDB setting that makes one table large enough for everything that a job writes."""

UNAWARE = {"manifest_poll_interval": '"3600s"'}
"""A SlateDB setting that makes manifest polls so rare that only a failed put tells a writer that it is fenced."""


def store(url: str, bucket: str) -> ObjectStore:
    builder = ObjectStoreBuilder.from_url(f"s3://{bucket}/")
    options = {"endpoint": url, "access_key_id": KEY_ID, "secret_access_key": SECRET, "region": "us-east-1"}
    for name, option in {**options, "allow_http": "true"}.items():
        builder.with_config(name, option)
    return builder.build()


async def opened(url: str, bucket: str, path: str, **more: str) -> Db:
    settings = Settings.default()
    for name, value in (SETTINGS | more).items():
        settings.set(name, value)
    builder = DbBuilder(path, store(url, bucket))
    builder.with_settings(settings)
    return await builder.build()


def digest(pairs: dict[bytes, bytes]) -> dict[str, Any]:
    whole = hashlib.sha256()
    for key in sorted(pairs):
        whole.update(b"%d %b %d %b" % (len(key), key, len(pairs[key]), pairs[key]))
    return {"keys": len(pairs), "sha256": whole.hexdigest()}


def value(key: bytes, time: int) -> bytes:
    """Return the reproducible, incompressible value that a key gets in the round of writes numbered `time`."""
    return hashlib.shake_128(b"%b at %d" % (key, time)).digest(200 + len(key) % 7)


async def _write(url: str, bucket: str, path: str, keys: int) -> dict[str, Any]:
    db = await opened(url, bucket, path)
    admin = AdminBuilder(path, store(url, bucket)).build()
    expected: dict[bytes, bytes] = {}

    async def put(numbers: range, time: int) -> None:
        batch = WriteBatch()
        for number in numbers:
            key = b"key %06d" % number
            if time and number % 7 == 0:
                batch.delete(key)
                expected.pop(key, None)
            else:
                expected[key] = value(key, time)
                batch.put(key, expected[key])
        await (await db.write(batch)).await_durable()

    for start in range(0, keys, BATCH):
        await put(range(start, min(keys, start + BATCH)), 0)
    for time in range(1, ROUNDS_MAX):
        await put(range(0, keys, 5), time)
        await db.flush_with_options(FlushOptions(flush_type=FlushType.MEM_TABLE))
        manifest = await admin.read_manifest(None)
        if manifest is not None and manifest.compacted:
            break
    else:
        raise AssertionError(f"no compaction after {ROUNDS_MAX} rounds: {await admin.read_manifest(None)}")
    await db.shutdown()
    last = await admin.read_manifest(None)
    assert last is not None
    return {"pairs": digest(expected), "runs": len(last.compacted)}


async def _write_large(url: str, bucket: str, path: str, values: int) -> dict[str, Any]:
    db = await opened(url, bucket, path, **LARGE)
    expected = {b"large %04d" % number: hashlib.shake_128(b"%d" % number).digest(MIB) for number in range(values)}
    for written in [await db.put(key, expected[key]) for key in expected]:
        await written.await_durable()
    await db.shutdown()
    return digest(expected)


async def _scan(db: Db) -> dict[bytes, bytes]:
    found, rows = {}, await db.scan(EVERYTHING)
    while page := await rows.next_batch(1000):
        found |= {bytes(row.key): bytes(row.value) for row in page}
    return found


async def _read(url: str, bucket: str, path: str, collect: bool) -> dict[str, Any]:
    if collect:
        await _collect(url, bucket, path)
    db = await opened(url, bucket, path)
    found = await _scan(db)
    alone = sorted(found)[:: max(1, len(found) // 100)]
    for key in alone:
        assert await db.get(key) == found[key], key
    assert await db.get(b"never written") is None
    await db.shutdown()
    return digest(found)


async def _collect(url: str, bucket: str, path: str) -> None:
    now = GarbageCollectorDirectoryOptions(min_age_ms=0, dry_run=False)
    options = GarbageCollectorOptions(
        manifest_options=now,
        wal_options=now,
        compacted_options=now,
        compactions_options=now,
        wal_fence_options=now,
        detach_options=GarbageCollectorScheduleOptions(),
    )
    await AdminBuilder(path, store(url, bucket)).build().run_gc_once(options)


async def _churn(url: str, bucket: str, seed: int) -> list[str]:
    rng, committed = random.Random(seed), []
    admin = AdminBuilder("db", store(url, bucket)).build()
    db = await opened(url, bucket, "db")
    expected = await _scan(db)
    for turn in range(1, ROUNDS_MAX):
        batch = WriteBatch()
        first, *others = (b"key %03d" % number for number in rng.sample(range(300), rng.choice((2, 20, 100))))
        batch.delete(first)
        expected.pop(first, None)
        for key in others:
            expected[key] = rng.randbytes(1000)
            batch.put(key, expected[key])
        await (await db.write(batch)).await_durable()
        committed.append(digest(expected)["sha256"])
        if turn % 2 == 0:
            await db.flush_with_options(FlushOptions(flush_type=FlushType.MEM_TABLE))
        if turn >= 12 and await admin.list_checkpoints(None):
            break
    await db.shutdown()
    for checkpoint in await admin.list_checkpoints(None):  # each compaction leaves one, which protects its inputs
        await admin.delete_checkpoint(checkpoint.id)
    await _collect(url, bucket, "db")
    return committed


async def _read_copy(directory: str) -> str:
    try:
        async with asyncio.timeout(READ_S):
            db = await DbBuilder(f"{directory}/db", ObjectStore.resolve("file:///")).build()
            found = await _scan(db)
            await db.shutdown()
    except (Error, TimeoutError) as error:
        return repr(error)
    return str(digest(found)["sha256"])


async def _fence(urls: list[str], bucket: str, path: str, writers: int, each: int) -> dict[str, Any]:
    acknowledged: list[str] = []
    refused: list[str] = []

    async def put(db: Db, name: str) -> bool:
        try:
            await (await db.put(name.encode(), name.encode())).await_durable()
        except Error.Closed as error:
            refused.append(error.reason.name)
            return False
        acknowledged.append(name)
        return True

    async def write(number: int) -> Db | None:
        try:
            db = await opened(urls[number % len(urls)], bucket, path, **UNAWARE)
        except Error.Closed as error:  # fenced by one that opened it later, before this one was ready
            refused.append(error.reason.name)
            return None
        for turn in range(each):
            if not await put(db, f"writer {number} turn {turn}"):
                return None
        return db

    await (await opened(urls[0], bucket, path)).shutdown()  # in a race to create it, all but one would fail
    left = [db for db in await asyncio.gather(*map(write, range(writers))) if db is not None]
    winners = [await put(db, f"last {number}") for number, db in enumerate(left)]
    newest = await opened(urls[0], bucket, path)
    stale = [await put(db, f"stale {number}") for number, db in enumerate(left)]
    found = [name for name in acknowledged if await newest.get(name.encode()) == name.encode()]
    await newest.shutdown()
    return {
        "acknowledged": acknowledged,
        "found": found,
        "refused": refused,
        "last": sum(winners),
        "stale": sum(stale),
    }


def _now(job: Awaitable[Any]) -> Any:
    async def done() -> Any:
        return await job

    return asyncio.run(done())


def write(url: str, bucket: str, path: str, keys: int) -> dict[str, Any]:
    """Write keys in batches, then overwrite and delete some of them until SlateDB has compacted its tables.

    Each batch is durable before the next one is sent.

    Returns:
        The `digest` of the expected contents (`pairs`), and the number of compacted sorted runs (`runs`).
    """
    return _now(_write(url, bucket, path, keys))


def write_large(url: str, bucket: str, path: str, values: int) -> dict[str, Any]:
    """Write values of 1 MiB to the log and then into one table, and return the `digest` of the expected contents."""
    return _now(_write_large(url, bucket, path, values))


def read(url: str, bucket: str, path: str, collect: bool = False) -> dict[str, Any]:
    """Scan the database, assert that a sample of point reads agrees, and return the `digest` of the contents.

    If `collect` is true, first run SlateDB's garbage collector to delete every object that is no longer referenced.
    """
    return _now(_read(url, bucket, path, collect))


def churn(url: str, bucket: str, seed: int) -> list[str]:
    """Write batches until SlateDB has compacted its tables, and collect garbage. Return a digest for each batch."""
    return _now(_churn(url, bucket, seed))


def read_copies(directories: list[str]) -> list[str]:
    """Open the database of `churn` in local copies of its bucket. Return the digest or the error for each copy."""
    return [_now(_read_copy(directory)) for directory in directories]


def fence(urls: list[str], bucket: str, path: str, writers: int, each: int) -> dict[str, Any]:
    """Open one database from concurrent writers, so that they fence each other, and report which writes survive.

    The writers are spread over the nodes at `urls`. A writer stops when it is fenced or has made `each` writes.
    Finally, the job opens the database once more, which should fence all earlier writers.

    Returns:
        The keys of the acknowledged writes (`acknowledged`), those of them that exist at the end (`found`), the reason
        for each refusal (`refused`), and the number of writers that could still write before the final opening (`last`)
        and after it (`stale`).
    """
    return _now(_fence(urls, bucket, path, writers, each))


if __name__ == "__main__":
    respond(globals())
