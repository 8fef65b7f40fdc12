# /// script
# dependencies = ["slatedb==0.17.0"]
# ///
"""SlateDB: a durable write survives. A new writer fences the previous one, whose later writes fail."""

from slatedb.uniffi import DbBuilder, DbReaderBuilder, KeyRange, ObjectStore, ReaderMode


async def set_up(bucket):
    database = await DbBuilder("database", ObjectStore.resolve(f"s3://{bucket}")).build()
    await database.shutdown()


async def add(bucket, value):
    database = await DbBuilder("database", ObjectStore.resolve(f"s3://{bucket}")).build()
    await (await database.put(b"%d" % value, b"present")).await_durable()
    await database.shutdown()


async def read(bucket):
    builder = DbReaderBuilder("database", ObjectStore.resolve(f"s3://{bucket}"))
    builder.with_reader_mode(ReaderMode.FOLLOW_LATEST())
    reader, values = await builder.build(), []
    rows = await reader.scan(KeyRange(start=None, start_inclusive=False, end=None, end_inclusive=False))
    while row := await rows.next():
        values.append(int(row.key))
    await reader.shutdown()
    return values
