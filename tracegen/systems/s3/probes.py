"""Short fixed sequences of requests, so that no promise is tested only by chance.

Each has a folder of its own. The reader is a different client from the writer, at another address if there are several.
Stores have separate code for puts, parts and copies, and for each kind of read, so one does not vouch for another.
"""

import asyncio
from typing import Final

from msgspec.structs import replace

from checker.systems.s3.calls import Request
from tracegen.clients import http
from tracegen.core.calling import together
from tracegen.systems.s3 import multipart
from tracegen.systems.s3.session import S3Session

WRITER, READER = 0, 1
PART_BYTES: Final = 5 * 1024 * 1024
"""The smallest size that S3 accepts for a part other than the last."""
LARGE_BYTES: Final = 300_000
RANGES: Final = ("0-49", "1000-70000", "299000-", "-64", "299900-999999")
NAMES: Final = ("a b", "a+b", "a%2Fb", "a-b", "a/b", "a/c/1", "a/c/2", "a0", "a\u00e9", "a\U0001f600", "b/1", "Z", "z~")
"""The unusual object names with which listings are tested. In byte order, "a/b" lies between "a-b" and "a0".

No name is also the directory of another, because stores on file systems cannot allow that.
"""
ESCAPED_NAME: Final = "a b+c%2Fd&\u00e9"
"""An object name that changes if a store decodes it once too often or too seldom, as a URL, a form or XML."""
METADATA: Final = {
    "content-type": "application/x-conformance",
    "cache-control": "max-age=17",
    "content-disposition": 'attachment; filename="a b.txt"',
    "x-amz-meta-note": "as it was written",
}


async def lifetime(session: S3Session) -> None:
    """Probe visibility: create, replace and delete an object, and GET, HEAD and list it after each step."""
    folder = session.folder("lifetime")
    key = f"{folder}key"
    get, head = Request("GetObject", key), Request("HeadObject", key)
    await session.send(READER, get)  # a cache may remember the miss
    for write in (*(Request("PutObject", key, session.body()) for _ in range(2)), Request("DeleteObject", key)):
        await session.send(WRITER, write)
        for read in (Request("ListObjectsV2", folder), get, get, head, Request("ListObjects", folder)):
            await session.send(READER, read)


async def reads(session: S3Session) -> None:
    """Probe reads of an object: its metadata, all forms of range, and If-Match with a current and a stale ETag."""
    key = f"{session.folder('reads')}key"
    old = await session.put(WRITER, key)
    new = await session.send(WRITER, Request("PutObject", key, session.body(LARGE_BYTES), metadata=METADATA))
    if not new.is_ok:
        return
    await session.send(READER, Request("HeadObject", key))
    for wanted in ("", *RANGES):
        await session.send(READER, Request("GetObject", key, range=wanted))
    for put in (old, new):
        await _read_in_every_way(session, Request("GetObject", key, if_match=put.reply.etag))


async def _read_in_every_way(session: S3Session, get: Request) -> None:
    for read in (get, replace(get, range=RANGES[0]), replace(get, action="HeadObject")):
        await session.send(READER, read)


async def lists(session: S3Session) -> None:
    """Probe both versions of ListObjects with unusual names: whole, paged, delimited, and from the middle."""
    folder = session.folder("lists")
    for name in NAMES:
        await session.put(WRITER, folder + name)
    for whole in (Request("ListObjects", folder), Request("ListObjectsV2", folder)):
        await session.pages(READER, whole)
        await session.pages(READER, replace(whole, limit=3))
        await session.pages(READER, replace(whole, limit=2, delimiter="/"))
        await session.pages(READER, replace(whole, key=f"{folder}a/", delimiter="/"))
        await session.pages(READER, replace(whole, after=f"{folder}a/c/1"))


async def bulk_delete(session: S3Session) -> None:
    """Probe DeleteObjects with existing keys, a missing key and an unusual name, then read and list what is left."""
    folder = session.folder("bulk")
    keys = tuple(folder + name for name in (ESCAPED_NAME, "kept", "b", "c", "missing"))
    for key in keys[:-1]:
        await session.put(WRITER, key)
        await session.get(READER, key)  # a cache may remember the object
    for batch in (keys[2:], keys[:1]):
        await session.send(WRITER, Request("DeleteObjects", keys=batch))
    for key in keys:
        await session.get(READER, key)
    await session.pages(READER, Request("ListObjectsV2", folder))


async def conditions(session: S3Session) -> None:
    """Probe conditional puts with true and false preconditions, and read the object after each put.

    No other write is in flight, so the store cannot justify a 409 (conflict).
    """
    key = f"{session.folder('conditions')}key"

    async def write_and_read(etag: str = "") -> str:
        await session.send(WRITER, Request("PutObject", key, session.body(), if_match=etag, if_none_match=not etag))
        return (await session.get(READER, key)).reply.etag

    await write_and_read()
    first = await write_and_read()
    await write_and_read(first)
    last = await write_and_read(first)
    await session.send(WRITER, Request("DeleteObject", key))
    await write_and_read(last)
    await write_and_read()


async def checksums(session: S3Session) -> None:
    """Probe MD5 and SHA-256 checksums: put an object with a correct one, then with a wrong one, and read after each."""
    for kind in (Request("PutObject", checksum="md5"), Request("PutObject", checksum="sha256")):
        put = replace(kind, key=f"{session.folder('checksum')}key", body=session.body())
        await session.send(WRITER, put)
        await session.send(READER, Request("GetObject", put.key, checksum="sha256" if put.checksum != "md5" else ""))
        await session.send(WRITER, replace(put, body=session.body(), delivery="damaged"))
        await session.get(READER, put.key)


async def corrupt_parts(session: S3Session) -> None:
    """Probe whether a failed UploadPart damages an earlier upload of the same part.

    The part is sent intact, then with a wrong Content-MD5, and then with half a body. The upload is completed with the
    intact part, and the object is read.
    """
    key = f"{session.folder('spoiled')}key"
    created = await multipart.create(session, WRITER, key)
    if not created.is_ok:
        return
    part = Request("UploadPart", key, upload=created.reply.upload, part=1)
    intact = await session.send(WRITER, replace(part, body=session.body(), checksum="md5"))
    damaged = await session.send(WRITER, replace(part, body=session.body(), checksum="md5", delivery="damaged"))
    if intact.is_ok and damaged.outcome == "failed":
        await session.send(WRITER, replace(part, body=session.body(LARGE_BYTES), delivery="cut"))
        await asyncio.sleep(http.PAUSE_S)
        await session.send(WRITER, multipart.completion([intact]))
        await session.get(READER, key)


async def broken_connections(session: S3Session) -> None:
    """Probe puts whose connection is dropped, and then read their keys.

    The connection ends in the middle of the body for a new and an existing key, and before the reply for a third key.
    """
    folder = session.folder("broken")
    new, existing, unheard = keys = [folder + name for name in ("new", "existing", "unheard")]
    await session.put(WRITER, existing)
    for key in (new, existing):
        await session.send(WRITER, Request("PutObject", key, session.body(LARGE_BYTES), delivery="cut"))
    await session.send(WRITER, Request("PutObject", unheard, session.body(), delivery="unheard"))
    for pause_s in (0, http.PAUSE_S):
        await asyncio.sleep(pause_s)
        for key in keys:
            await session.get(READER, key)


async def completed_upload(session: S3Session) -> None:
    """Probe a multipart upload with concurrent parts, a replaced part, an unused part, and a part after completion."""
    key = f"{session.folder('upload')}key"
    created = await session.send(WRITER, Request("CreateMultipartUpload", key, metadata=METADATA))
    if not created.is_ok:
        return
    parts = await together(multipart.add_part(session, number % 2, created, number) for number in (1, 2, 3))
    parts.append(await multipart.add_part(session, WRITER, created, 1, PART_BYTES))
    await _read_upload(session, key)
    if all(part.is_ok for part in parts):
        completed = await session.send(WRITER, multipart.completion([parts[3], parts[1]]))
        await _read_upload(session, key)
        if completed.is_ok:
            await multipart.add_part(session, READER, created, 2)
            await session.get(READER, key)
            await session.send(READER, Request("GetObject", key, range=f"{PART_BYTES - 50}-{PART_BYTES + 49}"))


async def aborted_upload(session: S3Session) -> None:
    """Probe an aborted multipart upload: send another part, try to complete the upload, and read its key."""
    key = f"{session.folder('abort')}key"
    if completion := await multipart.prepare(session, WRITER, key):
        await _read_upload(session, key)
        await session.send(WRITER, Request("AbortMultipartUpload", key, upload=completion.upload))
        await _read_upload(session, key)
        await session.send(READER, Request("UploadPart", key, session.body(), upload=completion.upload, part=2))
        await session.send(READER, completion)
        await session.get(READER, key)


async def _read_upload(session: S3Session, key: str) -> None:
    await session.send(READER, Request("ListMultipartUploads", key))
    await session.get(READER, key)


async def copies(session: S3Session) -> None:
    """Probe CopyObject and UploadPartCopy, and read the copies after their source is replaced and then deleted."""
    folder = session.folder("copy")
    source, whole, in_parts = (folder + name for name in ("source", "whole", "in-parts"))
    put = await session.send(WRITER, Request("PutObject", source, session.body(LARGE_BYTES), metadata=METADATA))
    created = await multipart.create(session, READER, in_parts)
    if not put.is_ok:
        return
    copy = Request("CopyObject", whole, put.request.body, source=source)
    await session.get(READER, whole)  # a cache may remember the miss
    sent = [await session.send(READER, copy)]
    if created.is_ok:
        part = replace(copy, action="UploadPartCopy", key=in_parts, upload=created.reply.upload, part=1)
        sent.append(await session.send(READER, part))
        if sent[1].is_ok:
            await session.send(READER, multipart.completion(sent[1:]))
    if sent[0].outcome == "unknown":
        return  # it may yet copy the source's next body
    for change in (Request("PutObject", source, session.body()), Request("DeleteObject", source)):
        await session.send(WRITER, change)
        await session.get(READER, whole)
        await session.get(READER, in_parts)


async def versions(session: S3Session) -> None:
    """Probe versioning, unless the store returns no version ids.

    The probe creates versions, some concurrently, and a delete marker. It then deletes the marker and the newest
    version, and lists and reads the versions between the steps.
    """
    key = f"{session.folder('versions')}key"
    puts = [await session.put(WRITER, key)]
    if not puts[0].reply.version:
        return
    puts += await together(session.put(client, key) for client in range(min(3, session.clients)))
    await _read_versions(session, key)
    puts.append(await session.put(READER, key))
    marker = await session.send(WRITER, Request("DeleteObject", key))
    await _read_versions(session, key)
    await session.pages(READER, Request("ListObjectVersions", key, limit=2))
    for put in puts:
        await _read_in_every_way(session, Request("GetObject", key, version=put.reply.version))
    for made in (marker, puts[-1]):
        if made.reply.version:
            await session.send(WRITER, Request("DeleteObject", key, version=made.reply.version))
            await _read_versions(session, key)


async def _read_versions(session: S3Session, key: str) -> None:
    await session.pages(READER, Request("ListObjectVersions", key))
    await session.get(READER, key)


PROBES: Final = (
    *(broken_connections, lifetime, reads, lists, bulk_delete),
    *(conditions, checksums, corrupt_parts, completed_upload, aborted_upload, copies),
)
"""The probes that do not need versioning, in the order in which they run.

The probe that abandons requests comes first, so that those requests have taken effect before the clean-up.
"""
