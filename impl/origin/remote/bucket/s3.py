"""The `BucketBackend` for S3. botocore encodes each request and parses its response, and `OriginClient` sends it.

Each body is sent with one digest header, and its signature covers its SHA-256. The store checks both. `remote.py`
checks what is read, once it has the whole body.
"""

import asyncio
import base64
import dataclasses
import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import ExitStack, aclosing, closing, suppress
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from functools import cache, partial
from typing import Any, Final, NoReturn
from urllib.parse import parse_qsl, quote, unquote_plus

import structlog
from botocore.loaders import Loader
from botocore.model import ServiceModel
from botocore.parsers import ResponseParserError, RestXMLParser
from botocore.serialize import create_serializer
from botocore.utils import parse_timestamp
from msgspec.structs import replace

from impl.base.errors import (
    KeyUnavailable,
    NotAtOrigin,
    ObjectAltered,
    ObjectRefused,
    OriginChanged,
    OriginDenied,
    OriginError,
    OriginOutcomeUnknown,
    OriginRefused,
    OriginReply,
    OriginThrottled,
    OriginUnavailable,
    OriginUnusable,
    OtherBytesStored,
    Overloaded,
    RangeNotSatisfiable,
)
from impl.base.request_scope import parsed
from impl.config.tiers import KMS
from impl.origin.definition.origin import Origin
from impl.origin.remote.bucket.interface import (
    ALWAYS,
    CONTENT_TYPE,
    DIGEST_NAME,
    MD5_CHARS,
    MD5_NAME,
    PUTS_MAX,
    Fetched,
    ListOptions,
    ObjectLabel,
    OriginCondition,
    OriginEntry,
    OriginObject,
    OriginPage,
    Retried,
    UploadedPart,
)
from impl.origin.remote.bucket.labels import CLUSTER, WRITE
from impl.origin.remote.bucket.native import NativeVersion
from impl.origin.remote.bucket.remote import INLINE_HASH_BYTES_MAX
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.cursors import Reach, Scope
from impl.origin.remote.client.listing import NAMES_MAX, REQUESTS_PER_PAGE_MAX, ListedObject, request_names
from impl.origin.remote.client.requests import PAYLOAD_HASH, OriginRequest, content_md5, parse
from impl.origin.remote.client.responses import OriginResponse, failure_of, not_from_s3
from impl.origin.remote.validation import STORAGE_CLASS_FORM
from impl.protocol.cache import PageQuery
from impl.protocol.etags import md5_etag
from impl.protocol.lineage import is_md5
from impl.protocol.retention import ObjectLock

log = structlog.get_logger(__name__)

_FIELDS: Final = {
    "content-encoding": "ContentEncoding",
    "content-disposition": "ContentDisposition",
    "content-language": "ContentLanguage",
    "cache-control": "CacheControl",
}
"""boto3's names for the headers that are text. `expires` is sent as a date, but may be any text in a response."""
_CONDITIONS: Final = {"IfMatch": "If-Match", "IfNoneMatch": "If-None-Match"}
_WRITES: Final = ("PutObject", "DeleteObject", "CreateMultipartUpload", "CompleteMultipartUpload")
_ABSENT: Final = OriginCondition(if_absent=True)
CONDITIONS_MAX: Final = 3
"""The maximum number of attempts to send a write with a true condition, if the bucket's policy requires one."""
_ARCHIVE_FIELDS: Final = {"x-amz-restore": "Restore", "x-amz-archive-status": "ArchiveStatus"}
_UNREAD: Final = {"WebsiteRedirectLocation": "website redirect", "MissingMeta": "unreadable metadata"}

_UNDECODABLE: Final = (ResponseParserError, ValueError, LookupError, OverflowError, RuntimeError, TypeError)
"""The errors of botocore's parser. It takes a repeated element for a list, even where it needs a number."""
_HTTP_DATE: Final = re.compile(r"[A-Z][a-z]{2}, [0-9]{2} [A-Z][a-z]{2} [0-9]{4} [0-9:]{8} GMT")
_LISTS: Final = frozenset({"Versions", "DeleteMarkers", "TagSet"})

Response = Mapping[str, Any]
"""boto3's response to a request."""


class S3Bucket:
    """The `BucketBackend` for an S3-compatible store. The keys that it takes include the origin's prefix.

    `connect` is called for each request, and returns a client with the current access key.
    """

    def __init__(self, origin: Origin, connect: Callable[[], Awaitable[OriginClient]]) -> None:
        self._origin = origin
        self._connect = connect
        self._location = replace(origin.location, prefix="")
        self._has_md5_etags = origin.has_md5_etags
        self._knows_etags = origin.is_tested
        """Whether the origin has shown if its ETags are MD5s. Until then, the client does not compare them."""
        self._sends_checksums = origin.location.sse.startswith(KMS)
        """Whether bodies have a checksum in place of Content-MD5, which is the only digest that all stores accept.

        Under KMS an ETag says nothing about the bytes, so only a checksum in the response can confirm them.
        """
        self._conditional = set[str]()
        """The operations that the origin has denied without a condition, and then executed with one."""

    async def put_object(
        self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: OriginCondition
    ) -> str:
        md5 = await _md5(body)
        given = {"Key": key, **self._body_fields(body, md5, sha256)}
        if self._has_md5_etags:
            label = replace(label, metadata={**label.metadata, MD5_NAME: md5[:MD5_CHARS]})
        # The shipper repeats a shipment itself, since each attempt is a step of Tiering.tla.
        for _ in range(1 if WRITE in label.metadata else PUTS_MAX):
            knew_etags = self._knows_etags
            try:
                etag = _etag(await self._write("put_object", given | _described(label), condition, label.tags))
                if not knew_etags and is_md5(etag) and etag != md5:
                    await self._read_back(key, etag, body)
            except OtherBytesStored as error:
                # The previous object is gone, so the condition now is that the wrong bytes are still there.
                condition, reply = OriginCondition(error.reply.etag), error.reply
            else:
                self._learn_etags(etag, body)
                return etag
        raise ObjectAltered(
            f"the origin stores other bytes than it is sent for {key}, whose content type is {label.content_type}; "
            "check what is in front of the origin, or write the object with another content type",
            reply,
        )

    async def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[OriginObject, bytes]:
        with closing(await self.open_object(key, start, stop, if_match, "")) as fetched:
            return fetched.about, await fetched.read(stop - start)

    async def open_object(self, key: str, start: int, stop: int, if_match: str | None, version: str) -> Fetched:
        try:
            return await self._open(key, start, stop, if_match, version)
        except RangeNotSatisfiable:
            if start or version:
                raise
            about = await self.head_object(key)
            if about.size_bytes:
                raise OriginUnavailable(f"get_object {key}: it changes; try again") from None
            return Fetched(about, 0, 0, _only(b""))

    async def head_object(self, key: str) -> OriginObject:
        try:
            return _unless_directory(_object_in(key, await self._call("head_object", {"Key": key})))
        except ObjectRefused as error:
            raise NotAtOrigin(f"the origin can have no object with this key: {error}") from error

    async def delete_object(self, key: str, if_match: str | None) -> None:
        await self._write("delete_object", {"Key": key}, OriginCondition(if_match))

    async def list_objects(
        self, prefix: str, after: str | None, limit: int, options: ListOptions, retried: Retried
    ) -> OriginPage:
        client = await self._client()
        max_age_s = min(options.max_age_s + client.link.cursors.list_age_s(), options.lifetime_s)
        if client.origin.lists_like_s3 and options.lifetime_s:  # Its tokens refer to no snapshot.
            max_age_s = math.inf
        page = await client.link.cursors.page(
            lambda query: retried(partial(self._list, query)),
            Scope(client.origin, prefix, options.is_grouped),
            after or "",
            limit,
            Reach(options.start, None, max_age_s, options.passed_max),
        )
        folder_of = PageQuery(prefix, "", limit, options.is_grouped).folder_of
        objects = _entries({name: each for name, each in page.names.items() if not folder_of(name)})
        folders = tuple(dict.fromkeys(filter(None, map(folder_of, page.names))))
        start = page.bookmark.start if page.bookmark else None
        return OriginPage(objects, page.next_after, page.age_s, page.bookmark is not None, folders, start)

    async def sample_objects(self, prefix: str, after: str | None, limit: int) -> OriginPage:
        names, token, _ = await request_names(self._list, prefix, limit, after=after or "")
        return OriginPage(_entries(names), token and max(names), proves_absence=False)

    async def list_folders(self, prefix: str) -> Sequence[str]:
        folders, token = set[str](), ""
        for _ in range(REQUESTS_PER_PAGE_MAX):
            response = await request_names(self._list, prefix, NAMES_MAX, is_grouped=True, token=token)
            folders.update(name[: name.find("/", len(prefix)) + 1] for name in response.names)
            if not (token := response.token or ""):
                return sorted(folders - {""})
        raise OriginUnavailable(f"the folders of the origin do not end after {REQUESTS_PER_PAGE_MAX} responses")

    async def _list(self, query: Mapping[str, str]) -> bytes:
        request = OriginRequest("GET", None, query, operation="ListObjectsV2")
        return (await self._send(request, is_streamed=False)).document

    async def create_upload(self, key: str, label: ObjectLabel) -> str:
        given = {"Key": key, **_described(label)} | ({"ChecksumAlgorithm": "SHA256"} if self._sends_checksums else {})
        response = await self._call_with_tags("create_multipart_upload", given, label.tags)
        return str(response["UploadId"])

    async def get_tags(self, key: str) -> str:
        tags = (await self._call("get_object_tagging", {"Key": key}))["TagSet"]
        if any(isinstance(value, list) for tag in tags for value in tag.values()):
            raise OriginUnavailable("the origin's response has a tag with several keys or values")
        return "&".join(f"{quote(tag['Key'], safe='')}={quote(tag['Value'], safe='')}" for tag in tags)

    async def put_tags(self, key: str, tags: str, version: str) -> None:
        given = {"Key": key, **_version_field(version)}
        if tag_set := [{"Key": name, "Value": value} for name, value in parse_qsl(tags, keep_blank_values=True)]:
            await self._call("put_object_tagging", {**given, "Tagging": {"TagSet": tag_set}})
        else:
            await self._call("delete_object_tagging", given)

    async def upload_part(self, key: str, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        given = {
            "Key": key,
            "UploadId": upload,
            "PartNumber": number,
            **self._body_fields(body, await _md5(body), sha256),
        }
        return UploadedPart(number, _etag(await self._call("upload_part", given)), sha256)

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence[UploadedPart], condition: OriginCondition
    ) -> str:
        listed = [
            {"PartNumber": part.number, "ETag": f'"{part.etag}"', **self._checksum_field(part.sha256)} for part in parts
        ]
        given = {"Key": key, "UploadId": upload, "MultipartUpload": {"Parts": listed}}
        try:
            return _etag(await self._write("complete_multipart_upload", given, condition))
        except OriginThrottled as error:
            if error.reply.code == "ConditionalRequestConflict":  # S3's reference demands a new upload after this.
                raise NotAtOrigin(f"the upload must be begun again: {error}", error.reply) from error
            raise

    async def abort_upload(self, key: str, upload: str) -> None:
        with suppress(NotAtOrigin):
            await self._call("abort_multipart_upload", {"Key": key, "UploadId": upload})

    async def head_version(self, key: str, version: str) -> OriginObject:
        return _object_in(key, await self._call("head_object", {"Key": key, "VersionId": version}))

    async def get_versioning(self) -> bool:
        return (await self._call("get_bucket_versioning", {})).get("Status") == "Enabled"

    async def get_lock_configuration(self) -> bool:
        found: Response = (await self._call("get_object_lock_configuration", {})).get("ObjectLockConfiguration", {})
        return found.get("ObjectLockEnabled") == "Enabled"

    async def list_versions(self, prefix: str) -> list[NativeVersion]:
        versions: list[NativeVersion] = []
        markers: dict[str, str] = {}
        for _ in range(REQUESTS_PER_PAGE_MAX):  # A page may be short, or even empty, although more follow.
            response = await self._call("list_object_versions", {"Prefix": prefix, **markers})
            versions += (
                NativeVersion(found["Key"], found["VersionId"], kind == "DeleteMarkers", found["IsLatest"])
                for kind in ("Versions", "DeleteMarkers")
                for found in response.get(kind, ())
            )
            if not response.get("IsTruncated"):
                return versions
            key, version = response["NextKeyMarker"], response.get("NextVersionIdMarker")
            following = {"KeyMarker": unquote_plus(key) if response.get("EncodingType") == "url" else key}
            following |= {"VersionIdMarker": version} if version else {}
            if following == markers:
                break
            markers = following
        raise OriginUnavailable(f"the origin's list of the versions below {prefix} does not end")

    async def delete_version(self, key: str, version: str) -> None:
        await self._call("delete_object", {"Key": key, "VersionId": version})

    async def put_retention(self, key: str, version: str, lock: ObjectLock, bypass: bool) -> None:
        retention = {"Mode": lock.mode, "RetainUntilDate": datetime.fromtimestamp(lock.until_ms / 1000, UTC)}
        given = {"Key": key, "Retention": retention, **_version_field(version)}
        await self._call("put_object_retention", given | ({"BypassGovernanceRetention": True} if bypass else {}))

    async def put_hold(self, key: str, version: str, is_on: bool) -> None:
        hold = {"Status": "ON" if is_on else "OFF"}
        await self._call("put_object_legal_hold", {"Key": key, "LegalHold": hold, **_version_field(version)})

    async def restore_object(self, key: str, version: str, document: bytes) -> int:
        query = {"restore": ""} | ({"versionId": version} if version else {})
        request = OriginRequest("POST", key, query, content_md5(document), document)
        return (await self._send(request, is_streamed=False)).status

    async def close(self) -> None:
        """Do nothing: the connections belong to the transport, which all origins of a node share."""

    def _body_fields(self, body: bytes, md5: str, sha256: str) -> dict[str, Any]:
        digest = self._checksum_field(sha256) or {"ContentMD5": _base64(md5)}
        return {"Body": body, PAYLOAD_HASH: sha256, **digest}

    def _checksum_field(self, sha256: str) -> dict[str, str]:
        return {"ChecksumSHA256": _base64(sha256)} if self._sends_checksums else {}

    async def _write(
        self, operation: str, given: Mapping[str, Any], condition: OriginCondition, tags: str = ""
    ) -> Response:
        """Send a request that creates, replaces or deletes an object.

        A bucket's policy may deny all such requests that have no condition. They are then sent with one that holds.
        """

        def send(condition: OriginCondition) -> Awaitable[Response]:
            return self._call_with_tags(operation, {**given, **_conditions(condition)}, tags)

        if condition != ALWAYS:
            return await send(condition)
        if operation not in self._conditional:
            with suppress(OriginDenied):
                return await send(ALWAYS)
        is_delete = operation == "delete_object"
        for attempt in range(CONDITIONS_MAX):
            # Most of these writes are for new keys.
            condition = await self._true_condition(given["Key"]) if attempt or is_delete else _ABSENT
            if is_delete and condition == _ABSENT:
                return {}
            try:
                response = await send(condition)
            except OriginChanged:
                continue
            except OriginRefused:  # The policy may have changed, so the next request begins without a condition.
                self._conditional.discard(operation)
                raise
            self._conditional.add(operation)
            return response
        raise OriginThrottled(f"the origin's policy requires a condition, and {given['Key']} keeps changing there")

    async def _true_condition(self, key: str) -> OriginCondition:
        try:
            return OriginCondition((await self.head_object(key)).etag)
        except NotAtOrigin:
            return _ABSENT

    async def _call_with_tags(self, operation: str, given: Mapping[str, Any], tags: str) -> Response:
        """Send a write with its tags, and repeat it without them if the origin refuses it.

        Tags need a permission of their own, and some stores do not support them. Storing the object matters more.
        """
        if tags:
            try:
                return await self._call(operation, {**given, "Tagging": tags})
            except OriginUnusable:  # An expired key or a gateway's page says nothing about tags.
                raise
            except OriginRefused as error:
                log.warning("refused with tags; trying without", reason=str(error))
        return await self._call(operation, given)

    async def _open(self, key: str, start: int, stop: int, if_match: str | None, version: str) -> Fetched:
        given = {"Key": key, "Range": f"bytes={start}-{stop - 1}", **_conditions(OriginCondition(if_match))}
        try:
            response = await self._call("get_object", given | _version_field(version), is_streamed=True)
        except ObjectRefused as error:
            raise NotAtOrigin(f"the origin can have no object with this key: {error}") from error
        body: OriginResponse = response["Body"]
        with ExitStack() as unless_streamed:
            unless_streamed.callback(body.close)
            about = _unless_directory(_object_in(key, response))
            span = range(start, min(stop, about.size_bytes))
            if (sent := body.extent()[0]) != span:
                raise OriginUnavailable(f"get_object {key}: {len(sent)} bytes at {sent.start} for {given['Range']}")
            if len(span) > INLINE_HASH_BYTES_MAX:
                unless_streamed.pop_all()
                return Fetched(about, span.start, span.stop, _exactly(key, body, len(span)), body.close)
            content = b"".join([piece async for piece in _exactly(key, body, len(span))])
        self._learn_etags(about.etag, content)
        return Fetched(about, span.start, span.stop, _only(content))

    async def _read_back(self, key: str, etag: str, body: bytes) -> None:
        """Check a write whose ETag is not the MD5 of `body`. Either the origin's ETags are opaque, or the bytes differ.

        Raises OtherBytesStored, or OriginOutcomeUnknown if the object with this ETag cannot be read.
        """
        try:
            _, stored = await self.get_object(key, 0, len(body) + 1, etag)
        except OriginError as error:
            raise OriginOutcomeUnknown(f"{key} has an unexpected ETag, and cannot be read back: {error}") from error
        if stored != body:
            raise OtherBytesStored(
                f"the origin has stored other bytes for {key}", OriginReply(headers=(("etag", etag),))
            )
        self._knows_etags = True

    def _learn_etags(self, etag: str, body: bytes) -> None:
        """Note if an untested origin has MD5s as ETags."""
        if not self._origin.is_tested and not self._has_md5_etags and 0 < len(body) <= INLINE_HASH_BYTES_MAX:
            self._has_md5_etags = etag == md5_etag(body)
            self._knows_etags |= self._has_md5_etags

    async def _call(self, operation: str, given: Mapping[str, Any], *, is_streamed: bool = False) -> Response:
        """Send a request with boto3's name and arguments, and return what boto3 would."""
        model = service_model().operation_model(operation.title().replace("_", ""))
        rejected = self._origin.rejected_conditions  # An operator has accepted the risk of doing without them.
        left_out = [field for field, header in _CONDITIONS.items() if f"{model.name} {header}" in rejected]
        kept = {field: value for field, value in given.items() if field not in left_out}
        request = _encode(model, {"Bucket": self._location.bucket, **kept})
        try:
            response = await self._send(request, is_streamed=is_streamed)
        except NotAtOrigin as error:
            lacks_upload = "UploadId" in given and error.reply.code != "NoSuchKey"
            if model.name not in _WRITES or lacks_upload:
                raise
            raise OriginChanged(str(error), error.reply) from error  # If-Match has found no object.
        try:
            decoded = await parsed(response.document.strip(), partial(_decode, model, response.headers))
        except Overloaded as error:  # A write has taken effect, so it must not look refused.
            raise failure_of(request, str(error)) from error
        except (OriginUnavailable, *_UNDECODABLE) as error:
            response.close()
            raise not_from_s3(request) from error
        return _Fields(request, {**decoded, "Body": response})

    async def _client(self) -> OriginClient:
        try:
            return await self._connect()
        except KeyUnavailable as error:
            raise OriginUnavailable(f"the origin's credentials cannot be read: {error}") from error

    async def _send(self, request: OriginRequest, *, is_streamed: bool) -> OriginResponse:
        client = await self._client()
        known = replace(client.origin, location=self._location, has_md5_etags=self._has_md5_etags)
        return await dataclasses.replace(client, origin=known).send(request, is_streamed=is_streamed)


class _Fields(dict[str, Any]):
    """The fields of a response. If one is missing that S3 always sends, asking for it raises OriginUnavailable."""

    def __init__(self, request: OriginRequest, fields: Response) -> None:
        super().__init__(fields)
        self._request = request
        for name in _LISTS & self.keys():
            self[name] = [_Fields(request, entry) for entry in self[name]]

    def __missing__(self, name: str) -> NoReturn:
        raise not_from_s3(self._request)


@cache
def service_model() -> Any:
    """Return botocore's description of S3. The first call blocks while it reads megabytes of JSON."""
    # A botocore session would read the user's profile, and fail if that does not exist.
    return ServiceModel(Loader().load_service_model("s3", "service-2"), "s3")


async def _only(content: bytes) -> AsyncIterator[bytes]:
    yield content


async def _exactly(key: str, response: OriginResponse, size_bytes: int) -> AsyncIterator[bytes]:
    """Yield the body of a response. Raises OriginUnavailable in place of the last piece if it has another size."""
    left_bytes, last = size_bytes, b""
    async with aclosing(response.pieces()) as pieces:
        async for piece in pieces:
            if (left_bytes := left_bytes - len(piece)) < 0:
                break
            if left_bytes:
                yield piece
            else:
                last += piece
    if left_bytes:
        raise OriginUnavailable(f"get_object {key}: {size_bytes - left_bytes} bytes received out of {size_bytes}")
    yield last


def _encode(model: Any, given: dict[str, Any]) -> OriginRequest:
    if model.name == "ListObjectVersions":
        given["EncodingType"] = "url"  # XML cannot represent every key
    sha256 = given.pop(PAYLOAD_HASH, "")
    encoded = create_serializer("rest-xml", include_validation=False).serialize_to_request(given, model)
    query = dict(parse_qsl(encoded["url_path"].partition("?")[2], keep_blank_values=True))
    query |= {name: str(value) for name, value in encoded["query_string"].items()}
    headers = {name.lower(): str(value) for name, value in encoded["headers"].items()}
    if (body := bytes(encoded["body"])) and "Body" not in given:
        headers |= content_md5(body)
    if sha256:  # so that signing need not hash the body again
        headers[PAYLOAD_HASH] = sha256
    return OriginRequest(encoded["method"], given.get("Key"), query, headers, body, model.name, lambda: headers)


def _decode(model: Any, headers: Mapping[str, str], body: bytes) -> Response:
    if body:
        parse(body)  # botocore's own parser has no limits, and expands entities.
    names = _header_names(model)
    parsable = {names.get(name, name): value for name, value in headers.items() if name != "expires"}  # maybe no date
    decoded = RestXMLParser(_time_in).parse({"status_code": 200, "headers": parsable, "body": body}, model.output_shape)
    for name in ("Versions", "DeleteMarkers") if decoded.get("EncodingType") == "url" else ():
        for entry in decoded.get(name, ()):
            entry["Key"] = unquote_plus(entry["Key"])
    return {**decoded, "ExpiresString": headers.get("expires")}


@cache
def _header_names(model: Any) -> dict[str, str]:
    """Return botocore's spelling of each header of an operation's response, by its name in lower case."""
    members = model.output_shape.members if model.output_shape else {}
    names = (shape.serialization.get("name", member) for member, shape in members.items())
    return {name.lower(): name for name in names}


def _time_in(text: str) -> datetime:
    """Parse a date. HTTP dates bypass botocore's general parser, which is ten times slower for them."""
    moment: datetime = parsedate_to_datetime(text) if _HTTP_DATE.fullmatch(text) else parse_timestamp(text)
    return moment


def _unless_directory(about: OriginObject) -> OriginObject:
    """Return `about`, or raise NotAtOrigin if it describes only a directory.

    SeaweedFS reports each folder that has objects as an object, with the ETag of an upload without parts.
    """
    if about.key.endswith("/") and about.etag.endswith("-0"):
        raise NotAtOrigin(f"{about.key} is only a directory")
    return about


def _described(label: ObjectLabel) -> dict[str, Any]:
    given: dict[str, Any] = {field: label.headers[name] for name, field in _FIELDS.items() if name in label.headers}
    if "expires" in label.headers:
        given["Expires"] = parsedate_to_datetime(label.headers["expires"])
    if label.lock.mode:
        until = datetime.fromtimestamp(label.lock.until_ms / 1000, UTC)
        given |= {"ObjectLockMode": label.lock.mode, "ObjectLockRetainUntilDate": until}
    if label.lock.hold == "ON":
        given["ObjectLockLegalHoldStatus"] = "ON"
    return {"ContentType": label.content_type, "Metadata": dict(label.metadata), **given}


def _version_field(version: str) -> dict[str, str]:
    """Return the request argument that selects a native version, or no argument for "", the current version."""
    return {"VersionId": version} if version else {}


def _lock(response: Response) -> ObjectLock:
    until = response.get("ObjectLockRetainUntilDate")
    return ObjectLock(
        response.get("ObjectLockMode"), _ms(until) if until else 0, response.get("ObjectLockLegalHoldStatus")
    )


def _conditions(condition: OriginCondition) -> dict[str, str]:
    given = {} if condition.if_match is None else {"IfMatch": f'"{condition.if_match}"'}
    return {**given, "IfNoneMatch": "*"} if condition.if_absent else given


def _object_in(key: str, response: Response) -> OriginObject:
    # for a range, Content-Range ends with the size of the whole object
    size = str(response.get("ContentRange", response["ContentLength"])).rpartition("/")[2]
    return OriginObject(
        key,
        int(size),
        _etag(response),
        _ms(response["LastModified"]),
        response.get("ContentType", CONTENT_TYPE),
        _metadata(response, int(size)),
        None,
        {
            name: response[field]
            for name, field in (*_FIELDS.items(), ("expires", "ExpiresString"))
            if response.get(field)
        },
        has_tags=bool(response.get("TagCount")),
        version="" if response.get("VersionId", "null") == "null" else response["VersionId"],  # that one is replaced
        lock=_lock(response),
        storage_class=_class(response.get("StorageClass", "")),
        encryption=f"{response.get('ServerSideEncryption', '')} {response.get('SSEKMSKeyId', '')}".strip(),
        unread=tuple(name for field, name in _UNREAD.items() if response.get(field)),
        archive_headers={
            name: response[field]
            for name, field in _ARCHIVE_FIELDS.items()
            if re.fullmatch("[ -~]{1,100}", response.get(field, ""))
        },
    )


def _entries(names: Mapping[str, ListedObject | None]) -> tuple[OriginEntry, ...]:
    if not all(each and each.etag for each in names.values()):
        raise OriginUnavailable("the origin lists a name without an ETag, which is not a folder that it was asked for")
    return tuple(
        OriginEntry(key, each.size_bytes, each.etag, each.modified_ms, storage_class=_class(each.storage_class))
        for key, each in sorted(names.items())
        if each
    )


def _class(name: str) -> str:
    return name if name != "STANDARD" and re.fullmatch(STORAGE_CLASS_FORM, name) else ""


def _metadata(response: Response, size_bytes: int) -> dict[str, str]:
    """Return an object's metadata, without the cluster's marks and digest where the object has been edited since.

    Some tools keep the metadata of an object that they edit. The ETag or the size can reveal such an edit.
    """
    metadata = dict(response.get("Metadata", {}))
    labelled_size = metadata.get(WRITE, "").partition("-")[2]
    if labelled_size.isdigit() and labelled_size != str(size_bytes):  # this shows an edit even without an MD5
        metadata.pop(DIGEST_NAME, None)
    md5 = metadata.pop(MD5_NAME, "")
    if _etag(response).startswith(md5) or response.get("ServerSideEncryption", "AES256") != "AES256":
        return metadata
    return {name: value for name, value in metadata.items() if name not in (CLUSTER, WRITE, DIGEST_NAME)}


def _etag(response: Response) -> str:
    return str(response["ETag"]).strip('"')


def _ms(moment: datetime) -> int:
    return round(moment.timestamp() * 1000)


async def _md5(body: bytes) -> str:
    return md5_etag(body) if len(body) <= INLINE_HASH_BYTES_MAX else await asyncio.to_thread(md5_etag, body)


def _base64(digest: str) -> str:
    return base64.b64encode(bytes.fromhex(digest)).decode()
