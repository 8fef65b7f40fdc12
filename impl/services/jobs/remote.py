"""The S3 requests that repeat one change on an object of another store."""

import base64
import hashlib
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import accumulate, pairwise
from typing import Final
from urllib.parse import quote

from impl.api.s3.object.objects import PUT_BYTES_MAX
from impl.api.s3.wire import metadata
from impl.api.s3.wire.text import xml_text
from impl.config.rules import Target
from impl.errors import AmberioError, TargetUnavailable
from impl.services.encryption.streams import Content
from impl.services.jobs.delivery import Body, DeliveryClient, Reply
from impl.services.rules.replication import LATEST_HEADER, Stamp

PART_BYTES: Final = 1024**3
"""For a body that is too large for one request, and was not uploaded in parts."""
_EMPTY: Final = Body.of(b"")
_FINAL_CODES: Final = frozenset((
    "EntityTooLarge", "EntityTooSmall", "InvalidArgument", "InvalidRequest", "InvalidStorageClass", "InvalidTag",
    "InvalidURI", "KeyTooLongError", "MetadataTooLarge", "NoSuchKey", "NoSuchVersion", "NotImplemented",
    "PreconditionFailed", "RequestHeaderSectionTooLarge",
))  # fmt: skip
"""Errors about the change itself. Any other, such as a missing bucket or right, is retried until it is mended."""


class Refused(AmberioError):
    """The store will never take this change."""


class Outdated(AmberioError):
    """The store has reached this change's position, with `latest`. `copy` is its id for this very version, if any."""

    def __init__(self, text: str, latest: Stamp, copy: str | None) -> None:
        super().__init__(text)
        self.latest = latest
        self.copy = copy


@dataclass(frozen=True)
class RemoteObject:
    """The object at `url`; every request has the headers `common`. Raises Refused, Outdated, TargetUnavailable."""

    delivery_client: DeliveryClient
    target: Target
    url: str
    common: Mapping[str, str]

    async def put(self, content: Content, headers: Mapping[str, str]) -> str:
        """Write a version, in the parts that it was uploaded in so that it keeps its ETag. Returns its id there."""
        size_bytes, sizes = content.head.size_bytes, metadata.part_sizes(content.head.attributes)
        if sizes:
            reply = await self._upload(content, headers, [0, *accumulate(sizes)])
        elif size_bytes > PUT_BYTES_MAX:
            reply = await self._upload(content, headers, [*range(0, size_bytes, PART_BYTES), size_bytes])
        else:
            checksum = dict(metadata.of_checksum(metadata.checksum_in(content.head.attributes))[:1])
            reply = await self._send("PUT", "", {**headers, **checksum}, _span(content, 0, size_bytes))
        return reply.headers.get("x-amz-version-id", "null")[:1024]

    async def mark(self) -> None:
        """Add a delete marker."""
        await self._send("DELETE", "", {})

    async def amend(self, version: str, sub_resource: str, document: bytes) -> None:
        """Replace the tags, the retention or the legal hold of a version."""
        headers = {"content-md5": base64.b64encode(hashlib.md5(document, usedforsecurity=False).digest()).decode()}
        await self._send("PUT", f"?{sub_resource}=&versionId={quote(version, safe='')}", headers, Body.of(document))

    async def _upload(self, content: Content, headers: Mapping[str, str], cuts: Sequence[int]) -> Reply:
        begun = await self._send("POST", "?uploads=", headers)
        upload, parts = f"?uploadId={quote(_text(begun, 'UploadId'), safe='')}", []
        try:
            for number, span in enumerate(pairwise(cuts), 1):
                part = await self._send("PUT", f"{upload}&partNumber={number}", {}, _span(content, *span))
                etag = xml_text(part.headers.get("etag", ""))
                parts.append(f"<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag></Part>")
            document = f"<CompleteMultipartUpload>{''.join(parts)}</CompleteMultipartUpload>".encode()
            return await self._send("POST", upload, {"content-type": "application/xml"}, Body.of(document))
        except AmberioError:
            with suppress(AmberioError):
                await self._send("DELETE", upload, {})
            raise

    async def _send(self, method: str, query: str, headers: Mapping[str, str], body: Body = _EMPTY) -> Reply:
        reply = await self.delivery_client.request(
            self.target, method, self.url + query, {**self.common, **headers}, body
        )
        code, message = _text(reply, "Code"), _text(reply, "Message")
        if reply.status < 300 and not code:  # CompleteMultipartUpload may fail after its 200
            return reply
        text = f"the target {self.target.name} answers {reply.status} {code}: {message}"
        if code == "PreconditionFailed" and (latest := Stamp.of(reply.headers.get(LATEST_HEADER, ""))):
            raise Outdated(text, latest, reply.headers.get("x-amz-version-id", "")[:1024] or None)
        is_locked = code == "AccessDenied" and "protected by object lock" in message
        raise Refused(text) if code in _FINAL_CODES or is_locked else TargetUnavailable(text)


def _span(content: Content, start: int, end: int) -> Body:
    return Body(end - start, partial(content.pieces, start, end))


def _text(reply: Reply, element: str) -> str:
    found = re.search(f"<{element}>([^<]{{0,1024}})".encode(), reply.body)
    return found[1].decode(errors="replace") if found else ""
