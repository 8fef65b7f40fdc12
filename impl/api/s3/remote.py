"""The S3 client of bucket replication, which repeats one change of an object in another store."""

import base64
import hashlib
import re
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import accumulate, pairwise
from typing import Final
from urllib.parse import quote

from impl.api.s3.object.locks import retention_of
from impl.api.s3.object.object_keys import revealed
from impl.api.s3.object.objects import PUT_BYTES_MAX
from impl.api.s3.wire import lock_headers, metadata, sse, xml
from impl.api.s3.wire.requests import CompleteMultipartUpload, CompletePart, Tagging
from impl.base.errors import AmberioError, TargetUnavailable
from impl.base.model import Head, part_sizes, stays_in_bucket
from impl.config.apis import TargetSettings
from impl.protocol.retention import ObjectLock
from impl.services.encryption.envelope import Method, envelope_of
from impl.services.encryption.streams import Content
from impl.services.jobs.delivery import Body, DeliveryClient, Reply
from impl.services.jobs.replicator import ReplicaOutdated, ReplicaRefused
from impl.services.objects.versions import original_of
from impl.services.rules.bucket import OTHER_APIS
from impl.services.rules.lifecycle import STORAGE_CLASS
from impl.services.rules.notification import EventName
from impl.services.rules.object_lock import LegalHold
from impl.services.rules.replication import LATEST_HEADER, ORIGINAL_HEADER, STAMP_HEADER, Destination, Stamp

PART_BYTES: Final = 1024**3
"""The part size for replicating a body that is too large for one request, and was not uploaded in parts."""
_EMPTY: Final = Body.of(b"")
_BUSY: Final = frozenset((408, 429, 500, 502, 503, 504))
_FINAL_CODES: Final = frozenset((
    "EntityTooLarge", "EntityTooSmall", "InvalidArgument", "InvalidRequest", "InvalidStorageClass", "InvalidTag",
    "InvalidURI", "KeyTooLongError", "MetadataTooLarge", "NoSuchKey", "NoSuchVersion", "NotImplemented",
    "PreconditionFailed", "RequestHeaderSectionTooLarge",
))  # fmt: skip
"""The S3 error codes that reject the change itself, so that it is not retried.

After any other error, such as a missing bucket or permission, the change is retried until the cause is fixed.
"""


class S3Remote:
    """An object in another S3 store, to which bucket replication sends one change. It implements `RemoteObject`.

    The constructor raises ReplicaRefused if the URL for the bucket and key could address anything but that object,
    because requests are signed with the operator's key.

    The methods raise ReplicaOutdated if the destination already has this change or a later one, ReplicaRefused if it
    rejects the change for good, and TargetUnavailable if a retry may succeed.
    """

    def __init__(
        self, client: DeliveryClient, target: TargetSettings, destination: Destination, key: str, stamp: Stamp
    ) -> None:
        if destination.name in OTHER_APIS or not stays_in_bucket(key):
            raise ReplicaRefused(
                f"the key {key!r} in the bucket {destination.name} may not be an object for the destination"
            )
        self._client = client
        self._target = target
        self._destination = destination
        self._url = f"/{destination.name}/{quote(key)}"
        self._owner = {"x-amz-expected-bucket-owner": destination.account} if destination.account else {}
        self._common = {STAMP_HEADER: str(stamp), **self._owner}

    async def require_order(self) -> None:
        """Raise TargetUnavailable unless the destination reads the stamps of changes.

        The probe is a part of an upload that does not exist, with a malformed stamp. It needs only the permissions of
        replication, and changes nothing at any store.
        """
        url, headers = f"{self._url}{_of_upload('0')}&partNumber=1", {**self._owner, STAMP_HEADER: "probe"}
        reply = await self._client.request(self._target, "PUT", url, headers, _EMPTY)
        if _text(reply, "ArgumentName") != STAMP_HEADER:
            raise TargetUnavailable(
                f"the target {self._target.name} returned {reply.status} {_text(reply, 'Code')} to the probe for "
                "ordered replication; if it is another store than Amberio, it may apply a change twice or out of "
                "order, and needs allow_unordered: true"
            )

    async def put(self, content: Content, lock: ObjectLock, on_upload: Callable[[str], Awaitable[None]]) -> str:
        """Copy a version to the destination, and return the version id that it has there.

        An object that was uploaded in parts is sent in the same parts, so that it keeps its ETag. `on_upload` is
        awaited with the id of a multipart upload before its first part is sent.
        """
        headers = self._headers(content.head, lock) | _original(content.head)
        content = content._replace(head=revealed(content.head, content.key))
        size_bytes, sizes = content.head.size_bytes, part_sizes(content.head.attributes)
        if sizes:
            reply = await self._upload(content, headers, [0, *accumulate(sizes)], on_upload)
        elif size_bytes > PUT_BYTES_MAX:
            reply = await self._upload(content, headers, [*range(0, size_bytes, PART_BYTES), size_bytes], on_upload)
        else:
            checksum = dict(metadata.of_checksum(metadata.checksum_in(content.head.attributes))[:1])
            reply = await self._send("PUT", "", {**headers, **checksum}, _span(content, 0, size_bytes))
        return reply.headers.get("x-amz-version-id", "null")[:1024]

    async def abort(self, upload_id: str) -> None:
        """Abort a multipart upload. Raises TargetUnavailable only if the destination is unreachable or busy.

        Any other refusal is ignored, so that a missing permission does not block the later changes of the key.
        """
        reply = await self._client.request(
            self._target, "DELETE", self._url + _of_upload(upload_id), self._owner, _EMPTY
        )
        if reply.status in _BUSY:
            raise TargetUnavailable(f"the target {self._target.name} returned {reply.status} {_text(reply, 'Code')}")

    async def add_delete_marker(self, marker: Head) -> None:
        """Replicate a delete marker by sending the destination a DELETE for the key."""
        await self._send("DELETE", "", _original(marker))

    async def amend(self, copy: str, event: EventName, version: Head, lock: ObjectLock) -> None:
        """Replicate a change of a version's tags, retention or legal hold, whichever `event` names.

        `copy` is the version id at the destination. The new values come from `version` and `lock`.
        """
        if event == "ObjectRetention:Put":
            sub_resource, document = "retention", xml.write(retention_of(lock))
        elif event == "ObjectLegalHold:Put":
            sub_resource, document = "legal-hold", xml.write(LegalHold(lock.hold or "OFF"))
        else:
            sub_resource, document = "tagging", xml.write(Tagging(metadata.tags_of(version.attributes)))
        headers = {"content-md5": base64.b64encode(hashlib.md5(document, usedforsecurity=False).digest()).decode()}
        await self._send("PUT", f"?{sub_resource}=&versionId={quote(copy, safe='')}", headers, Body.of(document))

    def _headers(self, version: Head, lock: ObjectLock) -> dict[str, str]:
        """Return the request headers for a replica's metadata, lock, storage class and kind of encryption."""
        destination = self._destination
        headers = dict(metadata.without_checksum(version.attributes)) | lock_headers.of_retention(lock)
        headers["content-type"] = version.content_type
        if lock.hold is not None:
            headers[lock_headers.HOLD] = lock.hold
        if destination.storage_class:
            headers[STORAGE_CLASS] = destination.storage_class
        if (envelope := envelope_of(version.attributes)) is not None:
            mode, key = envelope.method.mode, destination.encryption_configuration
            headers.update(sse.response_headers(Method(mode, key.key_id if key and mode == "aws:kms" else ""), {}))
        return headers

    async def _upload(
        self,
        content: Content,
        headers: Mapping[str, str],
        cuts: Sequence[int],
        on_upload: Callable[[str], Awaitable[None]],
    ) -> Reply:
        upload_id = _text(await self._send("POST", "?uploads=", headers), "UploadId")
        upload, parts = _of_upload(upload_id), []
        try:
            await on_upload(upload_id)
            for number, span in enumerate(pairwise(cuts), 1):
                part = await self._send("PUT", f"{upload}&partNumber={number}", {}, _span(content, *span))
                parts.append(CompletePart(number, part.headers.get("etag", "").strip('"')))
            document = xml.write(CompleteMultipartUpload(tuple(parts)))
            about = {"content-type": "application/xml", **_original(content.head)}
            return await self._send("POST", upload, about, Body.of(document))
        except AmberioError:
            with suppress(AmberioError):
                await self.abort(upload_id)
            raise

    async def _send(self, method: str, query: str, headers: Mapping[str, str], body: Body = _EMPTY) -> Reply:
        reply = await self._client.request(self._target, method, self._url + query, {**self._common, **headers}, body)
        code, message = _text(reply, "Code"), _text(reply, "Message")
        if reply.status < 300 and not code:  # CompleteMultipartUpload may fail after its 200
            return reply
        text = f"the target {self._target.name} returned {reply.status} {code}: {message}"
        if code == "PreconditionFailed" and (latest := Stamp.of(reply.headers.get(LATEST_HEADER, ""))):
            raise ReplicaOutdated(text, latest, reply.headers.get("x-amz-version-id", "")[:1024] or None)
        is_locked = code == "AccessDenied" and "protected by object lock" in message
        raise ReplicaRefused(text) if code in _FINAL_CODES or is_locked else TargetUnavailable(text)


def _original(version: Head) -> dict[str, str]:
    """Return the header by which an Amberio destination keeps a version's id and time. Other stores ignore it."""
    return {ORIGINAL_HEADER: str(original)} if (original := original_of(version)) else {}


def _of_upload(upload_id: str) -> str:
    return f"?uploadId={quote(upload_id, safe='')}"


def _span(content: Content, start: int, end: int) -> Body:
    return Body(end - start, partial(content.pieces, start, end))


def _text(reply: Reply, element: str) -> str:
    found = re.search(f"<{element}>([^<]{{0,1024}})".encode(), reply.body)
    return found[1].decode(errors="backslashreplace") if found else ""
