"""The parts of multipart uploads that a bucket's exclusive origin has copied, and the bodies that parts make up.

Such a part may have no bytes in the cluster. If the origin cannot assemble the upload by itself after all, they are
read from the source again. So only a part that its client has made conditional on the source's ETag goes without.
"""

from collections.abc import Sequence
from typing import Final

import msgspec
from msgspec.structs import replace

from impl.api.s3.call import S3Call
from impl.api.s3.object.objects import ObjectBody
from impl.api.s3.wire import upload_checksums
from impl.model import ENVELOPE, STATE_START, Head, PartRef, Stored, attribute
from impl.node.interface import CopiedPart, NewObject, SourceRange
from impl.protocol.change import recorded
from impl.s3_errors import InvalidPart
from impl.services.encryption.streams import Content
from impl.services.objects.uploads import part_path

_SOURCE: Final = STATE_START + "part-source"
"""The attribute of a part without bytes: the path and etag of its source, and its offset there."""


async def at_origin(call: S3Call, upload: Head, number: int, source: SourceRange) -> CopiedPart | None:
    """Have the origin copy a part of an object's current version; None if it has not."""
    if call.data_key is not None or (copying := await call.node.copying(call.path)) is None:
        return None
    await call.buckets.quotas.reserve(call.found, part_path(call.arguments["uploadId"], number), len(source.span))
    new = NewObject(call.path, upload.content_type, upload.attributes)
    part = await copying.copy_part(new, call.arguments["uploadId"], number, source)
    if part is None or part.needs_body:
        return part
    is_conditional = "x-amz-copy-source-if-match" in call.headers
    if not is_conditional or call.found.is_versioned or upload_checksums.kind_of(upload).is_named:
        return replace(part, needs_body=True)
    where = msgspec.json.encode((source.path, source.head.etag, source.span.start)).decode()
    return replace(part, attributes=(*part.attributes, (_SOURCE, where)))


async def assembled(call: S3Call, parts: Sequence[tuple[int, Head]], etag: str, write_id: str) -> Stored:
    """The body of an upload with these numbered parts. Raises InvalidPart, and what reading and storing bodies do."""
    upload_id = call.arguments["uploadId"]
    lacks_bytes = any(attribute(part.attributes, _SOURCE) for _, part in parts)
    copying = await call.node.copying(call.path) if lacks_bytes and not call.found.is_versioned else None
    if copying and (pending := await copying.assemble(call.path, upload_id, parts, etag)):
        return pending
    if lacks_bytes and (earlier := recorded(await call.head(call.path), write_id)):
        # a retry needs no body: with a generation that has passed, its write can only be replayed
        return Stored(None, (), earlier.size_bytes, etag, earlier.staged, pending_generation=earlier.generation)
    refs = [ref for number, part in parts for ref in await _stored_here(call, number, part)]
    stored = Stored(None, tuple(refs), sum(part.size_bytes for _, part in parts), etag)
    streaming = await call.node.streaming(call.path)
    return stored if streaming is None else await streaming.assemble(call.path, upload_id, parts, stored)


async def _stored_here(call: S3Call, number: int, part: Head) -> Sequence[PartRef]:
    if not (where := attribute(part.attributes, _SOURCE)):
        return part.parts
    path, etag, start = msgspec.json.decode(where, type=tuple[str, str, int])
    source = await call.node.head(path)
    if source is None or source.etag != etag or attribute(source.attributes, ENVELOPE):
        raise InvalidPart("The source of this part has changed; upload the part again.", PartNumber=number)
    body = ObjectBody(Content(call.node, path, source, None), (start, start + part.size_bytes))
    return (await call.node.store(call.path, body, 0)).parts
