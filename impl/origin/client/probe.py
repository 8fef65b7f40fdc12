"""Finds out what an origin supports, in a number of requests that does not depend on what it holds.

Some stores accept a condition and do not check it. So each condition is tried where it must fail, on a temporary key.
"""

from contextlib import suppress
from email.utils import parsedate_to_datetime
from hashlib import md5
from typing import Final
from urllib.parse import quote
from xml.sax.saxutils import escape

from msgspec.structs import replace

from impl.base.errors import AmberioError, NegativeResponse
from impl.origin.client.client import OriginClient
from impl.origin.client.requests import OriginRequest, check_host, content_md5, text_of
from impl.origin.definition import Origin

KEY_START: Final = ".amberio-probe-"
_BODY: Final = b"probe"
_OTHER_ETAG: Final = '"00000000000000000000000000000000"'
_FAILING: Final = {"If-Match": _OTHER_ETAG, "If-None-Match": "*"}


async def region_of(client: OriginClient) -> str:
    """The region that the origin names for its bucket, or else the configured one.

    Raises InvalidArgument, OriginUnavailable.
    """
    check_host(client.origin.location)
    try:
        headers = (await client.call(OriginRequest("HEAD")))[0].headers
    except NegativeResponse as refusal:
        headers = dict(refusal.reply.headers)
    return headers.get("x-amz-bucket-region") or client.origin.location.region


async def probe(client: OriginClient, token: str) -> Origin:
    """The client's origin with what it was found to support. `token` must be unique.

    Raises what `OriginClient.open` does if the origin cannot be listed or, unless it is read-only, written.
    """
    origin = client.origin
    try:
        await client.call(
            OriginRequest("GET", None, {"list-type": "2", "max-keys": "1", "prefix": origin.location.prefix})
        )
    except NegativeResponse as refusal:
        if refusal.reply.status != 403 or origin.credentials != "anonymous":  # many public buckets cannot be listed
            raise
    if origin.is_read_only:
        return replace(origin, merges_slashes=origin.location.endpoint_url is not None)
    trial = _Trial(client, KEY_START + token)
    try:
        await trial.write()
        origin = replace(origin, has_md5_etags=trial.etag == md5(_BODY, usedforsecurity=False).hexdigest())
        if not origin.is_shared and not origin.exclusive_since_ms:
            origin = replace(origin, exclusive_since_ms=await trial.modified_at_ms())
        merges_slashes = await trial.is_executed(OriginRequest("HEAD", "/" + trial.key))
        return replace(origin, merges_slashes=merges_slashes, ignored_conditions=await trial.ignored_conditions())
    finally:
        await trial.clean_up()


class _Trial:
    def __init__(self, client: OriginClient, key: str) -> None:
        self._client = client
        self._location = client.origin.location
        self._versions: dict[str, None] = {}
        self.key = key
        self.etag = ""
        """That of the last response."""

    async def write(self) -> None:
        await self._call(OriginRequest("PUT", self.key, headers=content_md5(_BODY), body=_BODY))

    async def modified_at_ms(self) -> int:
        """The object's Last-Modified, or else now. It has whole seconds, so this waits for the next one."""
        response, _ = await self._client.call(OriginRequest("HEAD", self.key))
        await self._client.clock.sleep(1)
        with suppress(ValueError, OverflowError):
            return round(1000 * parsedate_to_datetime(response.headers.get("last-modified", "")).timestamp())
        return self._client.clock.now_ms()

    async def ignored_conditions(self) -> tuple[str, ...]:
        source = quote(f"{self._location.bucket}/{self._location.prefix}{self.key}")
        copying = {"x-amz-copy-source": source, "x-amz-metadata-directive": "REPLACE", "x-amz-meta-copy": "true"}
        is_ignored = {}
        for name, value in _FAILING.items():
            failing = {name.lower(): value}
            put = OriginRequest("PUT", self.key, headers=failing | content_md5(b"other"), body=b"other")
            is_ignored[f"PutObject {name}"] = await self.is_executed(put)
            is_ignored[f"CopyObject {name}"] = await self.is_executed(
                OriginRequest("PUT", self.key, {}, copying | failing)
            )
            is_ignored[f"CompleteMultipartUpload {name}"] = await self._completes(failing)
        is_ignored["DeleteObjects If-Match"] = await self._deletes_in_batch()
        await self.write()
        delete = OriginRequest("DELETE", self.key, headers={"if-match": _OTHER_ETAG})
        is_ignored["DeleteObject If-Match"] = await self.is_executed(delete)
        return tuple(sorted(name for name, ignored in is_ignored.items() if ignored))

    async def is_executed(self, request: OriginRequest) -> bool:
        try:
            await self._call(request)
        except NegativeResponse as refusal:
            if refusal.reply.status in (429, 503):
                raise
            return False
        return True

    async def clean_up(self) -> None:
        for query in [{"versionId": version} for version in self._versions] or [{}]:
            with suppress(AmberioError):  # the key may not delete, or the bucket has a default retention
                await self._client.call(OriginRequest("DELETE", self.key, query))

    async def _completes(self, failing: dict[str, str]) -> bool:
        upload = {"uploadId": text_of("UploadId", await self._call(OriginRequest("POST", self.key, {"uploads": ""})))}
        try:
            sent = OriginRequest("PUT", self.key, upload | {"partNumber": "1"}, content_md5(b"part"), b"part")
            part = f'<Part><PartNumber>1</PartNumber><ETag>"{(await self._client.call(sent))[0].etag}"</ETag></Part>'
            document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
            return await self.is_executed(OriginRequest("POST", self.key, upload, failing, document))
        finally:
            with suppress(AmberioError):  # it was completed
                await self._client.call(OriginRequest("DELETE", self.key, upload))

    async def _deletes_in_batch(self) -> bool:
        target = f"<Key>{escape(self._location.prefix + self.key)}</Key><ETag>{_OTHER_ETAG}</ETag>"
        document = f"<Delete><Object>{target}</Object></Delete>".encode()
        await self.is_executed(OriginRequest("POST", None, {"delete": ""}, content_md5(document), document))
        return not await self.is_executed(OriginRequest("HEAD", self.key))

    async def _call(self, request: OriginRequest) -> bytes:
        response, document = await self._client.call(request)
        self.etag = response.etag
        version = response.headers.get("x-amz-version-id") or text_of("DeleteMarkerVersionId", document)
        if version not in ("", "null"):
            self._versions[version] = None
        return document
