"""Finds out what an origin supports, in a number of requests that does not depend on what it holds.

Some stores accept a condition and do not check it, so each condition is tried where it must fail. The temporary objects
are below the reserved prefix. No client sees them, even if they cannot be deleted afterwards.
"""

from collections.abc import Sequence
from contextlib import suppress
from email.utils import parsedate_to_datetime
from hashlib import md5
from typing import Final
from urllib.parse import quote
from xml.sax.saxutils import escape

from msgspec.structs import replace

from impl.base.errors import AmberioError, NegativeResponse, NotAtOrigin, OriginError, OriginRefused, OriginThrottled
from impl.origin.client.client import DENIALS, OriginClient
from impl.origin.client.link import PROBE
from impl.origin.client.listing import read_listing
from impl.origin.client.requests import OriginRequest, check_host, content_md5, parse, text_of
from impl.origin.client.responses import OriginResponse
from impl.origin.definition import RESERVED, Origin

KEY_START: Final = RESERVED + "probes/"
PROBE_KEY: Final = KEY_START + "condition"
"""The key of the write that tests whether an origin still takes writes."""
_BODY: Final = b"probe"
_OTHER_ETAG: Final = '"00000000000000000000000000000000"'


async def region_of(client: OriginClient) -> str:
    """Ask an origin for the region of its bucket. Return the configured region if the origin names none.

    Raises InvalidArgument if the endpoint has no valid host, and OriginUnavailable if it does not respond.
    """
    check_host(client.origin.location)
    try:
        headers = (await client.call(OriginRequest("HEAD")))[0].headers
    except NegativeResponse as refusal:
        headers = dict(refusal.reply.headers)
    return headers.get("x-amz-bucket-region") or client.origin.location.region


async def write_denial(client: OriginClient) -> OriginError | None:
    """Send a write whose condition never holds. Return the error if the origin denies it, and otherwise None.

    Raises OriginUnavailable or OriginThrottled if the response shows neither.
    """
    try:
        await client.send(OriginRequest("PUT", PROBE_KEY, headers={"if-match": _OTHER_ETAG}, operation=PROBE))
    except OriginThrottled:
        raise
    except NegativeResponse as error:
        return error if error.reply.status in DENIALS else None
    with suppress(OriginError):  # The origin has ignored the condition.
        await client.send(OriginRequest("DELETE", PROBE_KEY, operation=PROBE))
    return None


async def probe(client: OriginClient, token: str) -> Origin:
    """Test an origin with temporary objects, and return its record with the results filled in.

    The test shows which conditions the origin ignores, whether it treats keys as paths, how it lists them, and whether
    its ETags are MD5s. It also sets a missing `exclusive_since_ms`. A read-only origin is only listed.
    `token` names the temporary objects, and must be unique.

    Raises:
        OriginError: The origin cannot be listed or, unless it is read-only, written.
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
        origin = replace(origin, lists_in_order=await trial.lists_in_order())
        origin = replace(origin, omits_empty_folders=await trial.omits_empty_folders())
        merges_slashes = not await trial.keeps_keys_apart()
        return replace(origin, merges_slashes=merges_slashes, ignored_conditions=await trial.ignored_conditions())
    finally:
        await trial.clean_up()


class _Trial:
    def __init__(self, client: OriginClient, key: str) -> None:
        self._client = client
        self._location = client.origin.location
        self._written: dict[tuple[str, str], None] = {}
        """The keys that were written, each with the id of a version or ""."""
        self.key = key
        self._folder = f"{key}-order/"
        self.etag = ""
        """The ETag of the object that `write` has made."""

    async def write(self) -> None:
        self.etag = (await self._call(_put(self.key, _BODY))).etag

    async def modified_at_ms(self) -> int:
        """Return the Last-Modified of the test object, or the local time if the origin reports none.

        Last-Modified has whole seconds, so this waits for a second to give later writes a later time.
        """
        response, _ = await self._client.call(OriginRequest("HEAD", self.key))
        await self._client.clock.sleep(1)
        with suppress(ValueError, OverflowError):
            return round(1000 * parsedate_to_datetime(response.headers.get("last-modified", "")).timestamp())
        return self._client.clock.now_ms()

    async def lists_in_order(self) -> bool:
        """Return whether the origin lists `a.b` before `a/b`. A store that walks a tree of directories may not."""
        for name in ("a/b", "b", "a.b"):  # The order of writing must not pass for the order of bytes.
            await self._call(_put(self._folder + name, _BODY))
        return await self._listed({}) == ["a.b", "a/b", "b"]

    async def omits_empty_folders(self) -> bool:
        """Return whether a folder leaves a list with its last object. Call this after `lists_in_order`."""
        with suppress(OriginRefused):
            is_deleted = await self.is_executed(OriginRequest("DELETE", self._folder + "a/b"))
            return is_deleted and await self._listed({"delimiter": "/"}) == ["a.b", "b"]
        return False

    async def keeps_keys_apart(self) -> bool:
        """Return whether keys that differ only as the spellings of a path do are different objects.

        A store may treat keys differently in each operation, so a read, a write, a copy and both kinds of delete must
        all show this. A refusal shows nothing: MinIO refuses such keys in URLs, but merges them in DeleteObjects.
        """
        folder, _, name = self.key.rpartition("/")
        aliases = (f"/{self.key}", f"{folder}//{name}", f"{folder}\\{name}")
        for alias in aliases:
            try:
                await self._call(OriginRequest("GET", alias))
            except NotAtOrigin:
                continue
            except OriginError as error:
                if not 300 <= error.reply.status < 500 or isinstance(error, OriginThrottled):
                    raise
            return False
        if await self.is_executed(self._copy(aliases[1], self.key + "-copy", {})):
            return False
        is_accepted = await self.is_executed(_put(aliases[1], b"other"))
        await self.is_executed(OriginRequest("DELETE", aliases[1]))
        await self.is_executed(self._batch_delete(aliases[1:]))
        is_intact = await self.is_executed(OriginRequest("GET", self.key, headers={"if-match": f'"{self.etag}"'}))
        if not is_intact:
            await self.write()
        return is_accepted and is_intact

    async def ignored_conditions(self) -> tuple[str, ...]:
        """Return the conditions that a write passes although they do not hold, on an object or on a missing key."""
        ignored = set()
        for operation in ("PutObject", "CopyObject", "CompleteMultipartUpload"):
            missing = f"{self.key}-{operation}"
            for key, name in ((self.key, "If-None-Match"), (self.key, "If-Match"), (missing, "If-Match")):
                if await self._writes(operation, key, {name.lower(): _OTHER_ETAG if name == "If-Match" else "*"}):
                    ignored.add(f"{operation} {name}")
        await self.is_executed(self._batch_delete([self.key], f"<ETag>{_OTHER_ETAG}</ETag>"))
        if not await self.is_executed(OriginRequest("GET", self.key)):
            ignored.add("DeleteObjects If-Match")
            await self.write()
        if await self.is_executed(OriginRequest("DELETE", self.key, headers={"if-match": _OTHER_ETAG})):
            ignored.add("DeleteObject If-Match")
        return tuple(sorted(ignored))

    async def is_executed(self, request: OriginRequest) -> bool:
        try:
            await self._call(request)
        except NegativeResponse as refusal:
            if refusal.reply.status in (429, 503):
                raise
            return False
        return True

    async def clean_up(self) -> None:
        for key, version in self._written:
            with suppress(AmberioError):  # the key may not delete, or the bucket has a default retention
                query = {"versionId": version} if version else {}
                response, _ = await self._client.call(OriginRequest("DELETE", key, query))
                if not version and response.headers.get("x-amz-delete-marker") == "true":  # Versioning is suspended.
                    await self._client.call(OriginRequest("DELETE", key, {"versionId": "null"}))

    async def _listed(self, arguments: dict[str, str]) -> list[str]:
        """Return the names in the test's folder, in the origin's order."""
        prefix = self._location.prefix + self._folder
        query = {"list-type": "2", "encoding-type": "url", "prefix": prefix, **arguments}
        _, document = await self._client.call(OriginRequest("GET", None, query))
        return [name.removeprefix(prefix) for name in read_listing(document).names]

    async def _writes(self, operation: str, key: str, condition: dict[str, str]) -> bool:
        if operation == "PutObject":
            return await self.is_executed(_put(key, b"other", condition))
        if operation == "CopyObject":
            return await self.is_executed(self._copy(self.key, key, condition))
        upload = {
            "uploadId": text_of("UploadId", (await self._client.call(OriginRequest("POST", key, {"uploads": ""})))[1])
        }
        try:
            sent = OriginRequest("PUT", key, upload | {"partNumber": "1"}, content_md5(b"part"), b"part")
            part = f'<Part><PartNumber>1</PartNumber><ETag>"{(await self._client.call(sent))[0].etag}"</ETag></Part>'
            document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
            return await self.is_executed(OriginRequest("POST", key, upload, condition, document))
        finally:
            with suppress(AmberioError):  # it was completed
                await self._client.call(OriginRequest("DELETE", key, upload))

    def _copy(self, source: str, key: str, condition: dict[str, str]) -> OriginRequest:
        named = quote(f"{self._location.bucket}/{self._location.prefix}{source}")
        copying = {"x-amz-copy-source": named, "x-amz-metadata-directive": "REPLACE", "x-amz-meta-copy": "true"}
        return OriginRequest("PUT", key, {}, copying | condition)

    def _batch_delete(self, keys: Sequence[str], condition: str = "") -> OriginRequest:
        targets = (f"<Object><Key>{escape(self._location.prefix + key)}</Key>{condition}</Object>" for key in keys)
        document = f"<Delete>{''.join(targets)}</Delete>".encode()
        return OriginRequest("POST", None, {"delete": ""}, content_md5(document), document)

    async def _call(self, request: OriginRequest) -> OriginResponse:
        """Send a request, and note the objects and the delete markers that it has made."""
        response, document = await self._client.call(request)
        if request.key is None:
            for entry in parse(document).iterfind("Deleted[DeleteMarkerVersionId]"):
                key = entry.findtext("Key", "").removeprefix(self._location.prefix)
                if key.startswith(RESERVED):
                    self._written[key, entry.findtext("DeleteMarkerVersionId", "")] = None
        elif not request.is_read:
            version = response.headers.get("x-amz-version-id", "")
            self._written[request.key, "" if version == "null" else version] = None
        return response


def _put(key: str, body: bytes, condition: dict[str, str] | None = None) -> OriginRequest:
    return OriginRequest("PUT", key, headers=content_md5(body) | (condition or {}), body=body)
