"""Finds out what an origin supports, in a number of requests that does not depend on what it holds.

Some stores accept a condition and do not check it, and others reject it even if it holds. So each condition is tried
both where it must fail and where it must succeed. The temporary objects are below the reserved prefix. No client sees
them, even if they cannot be deleted afterwards.
"""

import asyncio
import dataclasses
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from email.utils import parsedate_to_datetime
from functools import partial
from hashlib import md5
from typing import Final, Literal, TypeVar
from urllib.parse import quote
from xml.sax.saxutils import escape

from msgspec.structs import replace

from impl.base.errors import (
    AmberioError,
    NegativeResponse,
    NotAtOrigin,
    OriginChanged,
    OriginDenied,
    OriginError,
    OriginRefused,
    OriginThrottled,
    OriginUnavailable,
    OriginUnusable,
    OtherBytesStored,
)
from impl.origin.definition.origin import RESERVED, Nesting, Origin
from impl.origin.remote.client.client import DENIALS, OriginClient
from impl.origin.remote.client.endpoints import may_have_region
from impl.origin.remote.client.link import PROBE
from impl.origin.remote.client.listing import read_listing
from impl.origin.remote.client.requests import OriginRequest, check_host, content_md5, parse, text_of
from impl.origin.remote.client.responses import BUCKET_REGION, NOT_S3, REDIRECTS, OriginResponse

KEY_START: Final = RESERVED + "probes/"
PROBE_KEY: Final = KEY_START + "condition"
"""The key of the write that tests whether an origin still takes writes."""
_WRITES: Final = ("PutObject", "CopyObject", "CompleteMultipartUpload")
_CANCELLED_S: Final = 2.0
"""The time for which a cancelled test may delete its objects. A node that is stopping waits for that."""
_BUSY: Final = (429, 502, 503, 504)
_PAGES_MAX: Final = 6
"""The number of responses in which a store must list the test's folder, which has at most as many keys."""
_BODY: Final = b"probe"
_OTHER_ETAG: Final = '"00000000000000000000000000000000"'
RETRY_DELAYS_S: Final = (1.0, 2.0, 4.0)
"""The waits after a throttled request. Some stores allow only one change of a key in a second."""
TRIALS_MAX: Final = 3
"""The maximum number of attempts to test an origin. Errors such as InternalError or ExpiredToken cause another one."""

Verdict = Literal["executed", "failed", "denied", "rejected"]
"""The result of a conditional write. `failed` means that the origin reports that the condition does not hold."""
T = TypeVar("T")


class _PerhapsTransient(OriginUnavailable):
    """The origin has reported an invalid access key or a missing bucket, so the test must start again.

    The error may be temporary, but some stores always give it for an unusual request, such as one for a key with `//`.
    The last attempt therefore takes it as the origin's real response, and does not raise this exception.
    """


async def region_of(client: OriginClient) -> str:
    """Ask an origin for the region of its bucket. Return the configured region if the origin names none.

    Raises InvalidArgument if the endpoint has no valid host, and OriginUnavailable if it does not respond.
    """
    check_host(client.origin.location)
    try:
        headers = (await client.call(OriginRequest("HEAD")))[0].headers
    except OriginError as error:
        if not isinstance(error, NegativeResponse) and error.reply.status not in REDIRECTS:
            raise
        headers = dict(error.reply.headers)
    region = headers.get(BUCKET_REGION, "")
    return region if may_have_region(client.location, region) else client.location.region


async def write_denial(client: OriginClient, key: str = PROBE_KEY) -> OriginError | None:
    """Send a write whose condition never holds. Return the error if the origin denies it, and otherwise None.

    Raises OriginUnavailable or OriginThrottled if the response shows neither.
    """
    try:
        await client.send(OriginRequest("PUT", key, headers={"if-match": _OTHER_ETAG}, operation=PROBE))
    except OriginThrottled:
        raise
    except NegativeResponse as error:
        return error if error.reply.status in DENIALS else None
    with suppress(OriginError):  # The origin has ignored the condition.
        await client.send(OriginRequest("DELETE", key, operation=PROBE))
    return None


async def probe(client: OriginClient, token: str) -> Origin:
    """Test an origin with temporary objects, and return its record with the results filled in.

    The test shows which conditions the origin ignores or rejects, whether it treats keys as paths, how it lists them,
    whether it hides any, and whether its ETags are MD5s. It also sets a missing `exclusive_since_ms`. A read-only
    origin is only listed. `token` names the temporary objects, and must be unique.

    Raises:
        OriginError: The origin cannot be listed or, unless it is read-only, written.
    """
    origin = client.origin
    listing = OriginRequest("GET", None, {"list-type": "2", "max-keys": "1", "prefix": origin.location.prefix})
    try:
        await _unthrottled(client, partial(client.call, listing))
    except NegativeResponse as refusal:
        if refusal.reply.status != 403 or origin.credentials != "anonymous":  # many public buckets cannot be listed
            raise
    if origin.is_read_only:
        return replace(origin, merges_slashes=origin.location.endpoint_url is not None)
    for number in range(1, TRIALS_MAX):
        try:
            return await _tested(client, f"{KEY_START}{token}-{number}", is_last=False)
        except OriginUnavailable as error:  # The write may have happened, so the next trial needs keys of its own.
            if error.reply.status < 500 and not isinstance(error, _PerhapsTransient):
                raise
        await client.clock.sleep(RETRY_DELAYS_S[0])
    return await _tested(client, KEY_START + token, is_last=True)


async def _tested(client: OriginClient, key: str, *, is_last: bool) -> Origin:
    origin = replace(client.origin, needs_bare_etags=False, has_md5_etags=False)
    trial, clean_up_s = _Trial(dataclasses.replace(client, origin=origin), key, is_last=is_last), None
    try:
        await trial.write()
        origin = replace(origin, has_md5_etags=await trial.detect_md5_etags())
        if not origin.is_shared:
            await trial.check_policy()
        if not origin.is_shared and not origin.exclusive_since_ms:
            origin = replace(origin, exclusive_since_ms=await trial.modified_at_ms())
        origin = replace(origin, lists_in_order=await trial.lists_in_order())
        origin = replace(origin, omits_empty_folders=await trial.omits_empty_folders())
        origin = replace(origin, tested_nesting=await trial.nesting())
        origin = replace(origin, merges_slashes=not await trial.keeps_keys_apart() or origin.nesting != "listed")
        origin = replace(origin, needs_bare_etags=await trial.needs_bare_etags())
        rejected = await trial.rejected_conditions()
        unchecked = rejected | await trial.ignored_conditions()
        return replace(origin, ignored_conditions=tuple(sorted(unchecked)), rejected_conditions=tuple(sorted(rejected)))
    except asyncio.CancelledError:
        clean_up_s = _CANCELLED_S
        raise
    finally:
        with suppress(TimeoutError):
            async with asyncio.timeout(clean_up_s):
                await trial.clean_up()


async def _unthrottled(client: OriginClient, work: Callable[[], Awaitable[T]]) -> T:
    for delay_s in RETRY_DELAYS_S:
        with suppress(OriginThrottled):
            return await work()
        await client.clock.sleep(delay_s)
    return await work()


class _Trial:
    def __init__(self, client: OriginClient, key: str, *, is_last: bool) -> None:
        self._client = client
        self._is_last = is_last
        self._location = client.origin.location
        self._written: dict[tuple[str, str], None] = {}
        """The keys that were written, each with the id of a version or ""."""
        self._etags: dict[str, str] = {}
        """The ETag of the last write to each key."""
        self._creating: dict[str, str] = {}
        """The condition that the bucket's policy requires for a new key, if any."""
        self.key = key
        self._folder = f"{key}-order/"

    @property
    def etag(self) -> str:
        """The ETag of the object that `write` has made."""
        return self._etags[self.key]

    async def write(self) -> None:
        """Write the test object, with a condition if the origin denies a write without one."""
        try:
            await self._call(_put(self.key, _BODY))
        except OriginDenied:
            self._creating = {"if-none-match": "*"}
            if await self.is_executed(_put(self.key, _BODY, self._creating)):
                return
            if await self._verdict("PutObject", self.key, "If-Match") == "failed":
                raise OriginRefused(
                    "its policy allows writes only with If-Match, so no object can be created; "
                    "allow If-None-Match as well, or attach it read-only"
                ) from None
            raise

    async def detect_md5_etags(self) -> bool:
        """Return whether the origin uses the MD5 of a body as its ETag. Call this after `write`.

        If it does, the test's later PUTs raise OtherBytesStored when the origin returns the MD5 of another body.

        Raises:
            OriginUnavailable: The origin has confirmed the first write, but has not stored the object.
        """
        if self.etag == md5(_BODY, usedforsecurity=False).hexdigest():
            self._client = dataclasses.replace(self._client, origin=replace(self._client.origin, has_md5_etags=True))
            return True
        try:
            await self._call(OriginRequest("HEAD", self.key))
        except NotAtOrigin:
            raise OriginUnavailable("the origin has confirmed a write, but does not have the object") from None
        return False

    async def check_policy(self) -> None:
        """Raise OriginRefused if the bucket's policy requires conditions, and denies one that shipments need."""
        for operation in ("PutObject", "CompleteMultipartUpload") if self._creating else ():
            for header in ("If-None-Match", "If-Match"):
                if await self._verdict(operation, self.key, header) == "denied":
                    raise OriginRefused(
                        f"its policy requires conditional writes, but denies {operation} with {header}, which an "
                        "exclusive mode needs; allow both If-Match and If-None-Match, exempt the parts of uploads with "
                        "s3:ObjectCreationOperation, or use the mode shared"
                    )

    async def modified_at_ms(self) -> int:
        """Return the Last-Modified of the test object, or the local time if the origin reports none.

        Last-Modified has whole seconds, so this waits for a second to give later writes a later time.
        """
        response = await self._call(OriginRequest("HEAD", self.key))
        await self._client.clock.sleep(1)
        with suppress(ValueError, OverflowError):
            return round(1000 * parsedate_to_datetime(response.headers.get("last-modified", "")).timestamp())
        return self._client.clock.now_ms()

    async def lists_in_order(self) -> bool:
        """Return whether the origin lists `a.b` before `a/b`. A store that walks a tree of directories may not."""
        for name in ("a/b", "b", "a.b"):  # The order of writing must not pass for the order of bytes.
            await self._call(_put(self._folder + name, _BODY, self._creating))
        return await self._listed({}) == ["a.b", "a/b", "b"]

    async def omits_empty_folders(self) -> bool:
        """Return whether a folder leaves a list with its last object. Call this after `lists_in_order`."""
        with suppress(OriginRefused, NotAtOrigin, OriginChanged):
            await self._delete(self._folder + "a/b")
            return await self._listed({"delimiter": "/"}) == ["a.b", "b"]
        return False

    async def nesting(self) -> Nesting:
        """Return what the origin does with a key below the object `b`. Call this after `lists_in_order`."""
        for number in range(TRIALS_MAX):  # A store may refuse such a key with any error, even with a transient one.
            try:
                await self._call_once(_put(f"{self._folder}b/{number}", _BODY, self._creating))
            except OriginError as error:
                if not error.reply.status or isinstance(error, OriginDenied | OriginUnusable):
                    raise
                if number == TRIALS_MAX - 1 and error.reply.status in _BUSY:
                    raise
                await self._client.clock.sleep(RETRY_DELAYS_S[0])
            else:
                names = await self._listed({})
                return "lost" if "b" not in names else "listed" if f"b/{number}" in names else "unlisted"
        return "lost"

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
                is_refused = 300 <= error.reply.status < 500 or error.reply.code == NOT_S3
                if not is_refused or isinstance(error, OriginThrottled):
                    raise
            return False
        if await self.is_executed(self._copy(aliases[1], self.key + "-copy", self._creating)):
            return False
        is_accepted = await self.is_executed(_put(aliases[1], b"other", self._creating))
        await self.is_executed(OriginRequest("DELETE", aliases[1]))
        await self.is_executed(self._batch_delete(aliases[1:]))
        is_intact = await self.is_executed(OriginRequest("GET", self.key, headers={"if-match": f'"{self.etag}"'}))
        if not is_intact:
            await self.write()
        return is_accepted and is_intact

    async def needs_bare_etags(self) -> bool:
        """Return whether a true If-Match succeeds only without quotes. If so, the rest of the test sends none."""
        quoted = self._client
        if await self._verdict("PutObject", self.key, "If-Match", self.etag) != "failed":
            return False
        self._client = dataclasses.replace(quoted, origin=replace(quoted.origin, needs_bare_etags=True))
        if await self._verdict("PutObject", self.key, "If-Match", self.etag) == "executed":
            return True
        self._client = quoted
        return False

    async def rejected_conditions(self) -> set[str]:
        """Return the conditions with which a write fails although they hold. A denial says nothing about them."""
        verdicts = {}
        for operation in _WRITES:
            key = f"{self.key}-true-{operation}"
            verdicts[f"{operation} If-None-Match"] = await self._verdict(operation, key, "If-None-Match")
            if key not in self._etags:
                await self._call(_put(key, _BODY, self._creating))
            verdicts[f"{operation} If-Match"] = await self._verdict(operation, key, "If-Match", self._etags[key])
        verdicts["DeleteObject If-Match"] = await self._verdict("DeleteObject", key, "If-Match", self._etags[key])
        return {name for name, verdict in verdicts.items() if verdict in ("failed", "rejected")}

    async def ignored_conditions(self) -> set[str]:
        """Return the conditions that a write passes although they do not hold, on an object or on a missing key."""
        ignored = set()
        for operation in _WRITES:
            missing = f"{self.key}-{operation}"
            for key, name in ((self.key, "If-None-Match"), (self.key, "If-Match"), (missing, "If-Match")):
                if await self._verdict(operation, key, name) == "executed":
                    ignored.add(f"{operation} {name}")
        await self.is_executed(self._batch_delete([self.key], f"<ETag>{_OTHER_ETAG}</ETag>"))
        if not await self.is_executed(OriginRequest("GET", self.key)):
            ignored.add("DeleteObjects If-Match")
            await self.write()
        if await self._verdict("DeleteObject", self.key, "If-Match") == "executed":
            ignored.add("DeleteObject If-Match")
        return ignored

    async def is_executed(self, request: OriginRequest) -> bool:
        try:
            await self._call(request)
        except OriginThrottled:
            raise
        except NegativeResponse:
            return False
        return True

    async def clean_up(self) -> None:
        for key, version in list(self._written):
            try:
                response = await self._delete(key, version)
                if not version and response.headers.get("x-amz-delete-marker") == "true":  # Versioning is suspended.
                    await self._call(OriginRequest("DELETE", key, {"versionId": "null"}))
            except OriginThrottled:  # The retries of each further key would take as long.
                return
            except AmberioError:  # The key may not delete, or the bucket has a default retention.
                continue

    async def _delete(self, key: str, version: str = "") -> OriginResponse:
        """Delete an object or a version of the test, with a condition if the origin denies a delete without one."""
        try:
            return await self._call(OriginRequest("DELETE", key, {"versionId": version} if version else {}))
        except OriginDenied:
            if version or key not in self._etags:
                raise
        return await self._call(OriginRequest("DELETE", key, headers={"if-match": f'"{self._etags[key]}"'}))

    async def _listed(self, arguments: dict[str, str]) -> list[str]:
        """Return the names in the test's folder, in the origin's order."""
        prefix = self._location.prefix + self._folder
        query = {"list-type": "2", "encoding-type": "url", "prefix": prefix, **arguments}
        names, position = list[str](), dict[str, str]()
        for _ in range(_PAGES_MAX):
            listed = read_listing((await self._call(OriginRequest("GET", None, query | position))).document)
            names += (name.removeprefix(prefix) for name in listed.names)
            if not listed.token:
                break
            position = {"continuation-token": listed.token}
        return names

    async def _verdict(self, operation: str, key: str, header: str, etag: str = _OTHER_ETAG) -> Verdict:
        """Send a write with the condition `header`, and return what the origin has made of it.

        Throttling and conflicts show nothing. The write is then repeated, and raises OriginThrottled in the end.
        """
        condition = {"if-match": '"' + etag.strip('"') + '"'} if header == "If-Match" else {"if-none-match": "*"}
        try:
            await _unthrottled(self._client, partial(self._write_once, operation, key, condition))
        except (OriginChanged, NotAtOrigin):
            return "failed"
        except OriginDenied:
            return "denied"
        except OriginUnusable:
            raise
        except OriginRefused:
            return "rejected"
        return "executed"

    async def _write_once(self, operation: str, key: str, condition: dict[str, str]) -> None:
        if operation == "PutObject":
            await self._call_once(_put(key, b"other", condition))
        elif operation == "CopyObject":
            await self._call_once(self._copy(self.key, key, condition))
        elif operation == "DeleteObject":
            await self._call_once(OriginRequest("DELETE", key, headers=condition))
        else:
            await self._upload_once(key, condition)

    async def _upload_once(self, key: str, condition: dict[str, str]) -> None:
        _, created = await self._client.call(OriginRequest("POST", key, {"uploads": ""}))
        upload = {"uploadId": text_of("UploadId", created)}
        try:
            sent = OriginRequest("PUT", key, upload | {"partNumber": "1"}, content_md5(b"part"), b"part")
            part = f'<Part><PartNumber>1</PartNumber><ETag>"{(await self._client.call(sent))[0].etag}"</ETag></Part>'
            document = f"<CompleteMultipartUpload>{part}</CompleteMultipartUpload>".encode()
            await self._call_once(OriginRequest("POST", key, upload, condition, document))
        except OriginError:
            with suppress(AmberioError):
                await self._client.call(OriginRequest("DELETE", key, upload))
            raise

    def _copy(self, source: str, key: str, condition: dict[str, str]) -> OriginRequest:
        named = quote(f"{self._location.bucket}/{self._location.prefix}{source}")
        copying = {"x-amz-copy-source": named, "x-amz-metadata-directive": "REPLACE", "x-amz-meta-copy": "true"}
        return OriginRequest("PUT", key, {}, copying | condition)

    def _batch_delete(self, keys: Sequence[str], condition: str = "") -> OriginRequest:
        targets = (f"<Object><Key>{escape(self._location.prefix + key)}</Key>{condition}</Object>" for key in keys)
        document = f"<Delete>{''.join(targets)}</Delete>".encode()
        return OriginRequest("POST", None, {"delete": ""}, content_md5(document), document)

    async def _call(self, request: OriginRequest) -> OriginResponse:
        return await _unthrottled(self._client, partial(self._call_once, request))

    async def _call_once(self, request: OriginRequest) -> OriginResponse:
        """Send a request, and note the objects and the delete markers that it has made, or may have made."""
        try:
            response, document = await self._client.call(request)
        except OriginUnavailable as error:
            if request.creates_etag and request.key and (error.reply.status or isinstance(error, OtherBytesStored)):
                self._written[request.key, ""] = None
            raise
        except OriginUnusable as error:
            if self._is_last:
                raise
            raise _PerhapsTransient(str(error)) from error
        if request.is_read:
            return response
        if request.key is None:
            for entry in parse(document).iterfind("Deleted[DeleteMarkerVersionId]"):
                key = entry.findtext("Key", "").removeprefix(self._location.prefix)
                if key.startswith(RESERVED):
                    self._written[key, entry.findtext("DeleteMarkerVersionId", "")] = None
            return response
        version = response.headers.get("x-amz-version-id", "")
        self._written[request.key, "" if version == "null" else version] = None
        if request.creates_etag:
            self._etags[request.key] = text_of("ETag", document).strip('"') or response.etag
        return response


def _put(key: str, body: bytes, condition: dict[str, str] | None = None) -> OriginRequest:
    digest = content_md5(body)
    return OriginRequest("PUT", key, headers=digest | (condition or {}), body=body, digests=lambda: digest)
