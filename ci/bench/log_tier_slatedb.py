"""A script that times SlateDB's appends, reads and recovery for `log_tier.py`, and prints JSON.

Run it with a Python that has SlateDB, as `log_tier_slatedb.py DIRECTORY ENTRIES`.
"""

import asyncio
import json
import os
import sys
import time

from slatedb.uniffi import Db, DbBuilder, ObjectStoreBuilder, Settings, WriteBatch


async def opened(directory: str, name: str) -> Db:
    settings = Settings.default()
    settings.set("flush_interval", '"1ms"')
    builder = DbBuilder(f"{directory}/{name}".lstrip("/"), ObjectStoreBuilder.from_url("file:///").build())
    builder.with_settings(settings)
    return await builder.build()


async def write(db: Db, numbers: range, size_bytes: int) -> None:
    batch = WriteBatch()
    for number in numbers:
        batch.put(b"bucket/%09d" % number, os.urandom(size_bytes))
    await (await db.write(batch)).await_durable()


async def main(directory: str, entries: int) -> None:
    db, found = await opened(directory, "appends"), {}
    for batch in (1, 64):
        began_s = time.monotonic()
        for first in range(0, 200 * batch, batch):
            await write(db, range(first, first + batch), 1024)
        found[f"appends {batch}"] = 200 * batch / (time.monotonic() - began_s)
    began_s = time.process_time()
    for number in range(5000):
        assert await db.get(b"bucket/%09d" % number)
    found["read"] = (time.process_time() - began_s) / 5000
    await db.shutdown()
    db = await opened(directory, "recovery")
    for first in range(0, entries, 1000):
        await write(db, range(first, first + 1000), 100)
    await db.shutdown()
    began_s = time.process_time()
    db = await opened(directory, "recovery")
    assert await db.get(b"bucket/%09d" % 0)
    found["recovery"] = time.process_time() - began_s
    await db.shutdown()
    print(json.dumps(found))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], int(sys.argv[2])))
