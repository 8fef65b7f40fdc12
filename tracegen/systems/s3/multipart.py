"""The steps of a multipart upload, for all workloads."""

from collections.abc import Sequence

from checker.systems.s3.calls import Request, S3Exchange
from tracegen.systems.s3.session import SMALL_BYTES, S3Session


async def create(session: S3Session, client: int, key: str) -> S3Exchange:
    """Send CreateMultipartUpload for a key as the numbered client, and return the request with its reply."""
    return await session.send(client, Request("CreateMultipartUpload", key))


async def add_part(
    session: S3Session, client: int, created: S3Exchange, number: int, size_bytes: int = SMALL_BYTES
) -> S3Exchange:
    """Upload a unique body as part `number` of a multipart upload, and return the request with its reply.

    `created` must be the successful call that created the upload.
    """
    body, upload = session.body(size_bytes), created.reply.upload
    return await session.send(client, Request("UploadPart", created.request.key, body, upload=upload, part=number))


def completion(parts: Sequence[S3Exchange]) -> Request:
    """Return the CompleteMultipartUpload request for these successful part uploads, numbered from 1 in order."""
    first, body = parts[0].request, tuple(piece for part in parts for piece in part.request.body)
    etags = tuple(part.reply.etag for part in parts)
    return Request("CompleteMultipartUpload", first.key, body, upload=first.upload, parts=etags)


async def prepare(session: S3Session, client: int, key: str) -> Request | None:
    """Create a multipart upload with one small part, and return the unsent request that would complete it.

    The result is None if either step failed.
    """
    created = await create(session, client, key)
    if not created.is_ok:
        return None
    part = await add_part(session, client, created, 1)
    return completion([part]) if part.is_ok else None
