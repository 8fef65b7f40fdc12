"""A script that times SlateDB's writes and reads at an S3 endpoint for `peers.py`, and prints JSON.

Run it with a Python that has SlateDB, as `on_slatedb.py HOST BUCKET KEY_ID SECRET`.
"""

import asyncio
import json
import os
import sys
import time

from slatedb.uniffi import Db, DbBuilder, FlushOptions, FlushType, ObjectStoreBuilder, Settings, WriteBatch

BATCHES, BATCH_KEYS, READS = 40, 200, 100


async def opened(host: str, bucket: str, key_id: str, secret: str) -> Db:
    store, settings = ObjectStoreBuilder.from_url(f"s3://{bucket}/"), Settings.default()
    options = {"endpoint": f"http://{host}", "access_key_id": key_id, "secret_access_key": secret, "allow_http": "true"}
    for name, option in options.items():
        store.with_config(name, option)
    settings.set("flush_interval", '"1ms"')
    builder = DbBuilder(f"slatedb-{os.getpid()}", store.build())
    builder.with_settings(settings)
    return await builder.build()


async def main() -> None:
    db, began_s = await opened(*sys.argv[1:]), time.monotonic()
    for first in range(0, BATCHES * BATCH_KEYS, BATCH_KEYS):
        batch = WriteBatch()
        for number in range(first, first + BATCH_KEYS):
            batch.put(b"%09d" % number, os.urandom(1024))
        await (await db.write(batch)).await_durable()
    figures = {"SlateDB durable batch, mean ms": 1000 * (time.monotonic() - began_s) / BATCHES}
    await db.flush_with_options(FlushOptions(flush_type=FlushType.MEM_TABLE))
    await db.shutdown()
    for start in ("first", "second"):
        db, began_s = await opened(*sys.argv[1:]), time.monotonic()
        for number in range(0, BATCHES * BATCH_KEYS, BATCHES * BATCH_KEYS // READS):
            assert await db.get(b"%09d" % number)
        figures[f"SlateDB get, {start} reopening, mean ms"] = 1000 * (time.monotonic() - began_s) / READS
        await db.shutdown()
    print(json.dumps(figures))


if __name__ == "__main__":
    asyncio.run(main())
