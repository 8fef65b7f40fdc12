"""An S3 bucket accessed by boto3: one request per call, on a thread pool. Errors are converted to those of
`impl.base.errors`.

botocore's retries are off, as `requests.py` decides about them. So are its checksums: each body is sent with its
SHA-256, which S3 checks, and `remote.py` checks what is read once it has the whole body.
"""

import asyncio
import base64
import contextlib
import hashlib
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import Executor, Future, ThreadPoolExecutor
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any, Final, ParamSpec, TypeVar, cast
from urllib.parse import quote

import boto3.session
import structlog
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError

from impl.base.environment import Clock, Random
from impl.base.errors import (
    AmberioError,
    ArchiveChanged,
    ArchiveRefused,
    ArchiveUnavailable,
    NotInArchive,
    RangeNotSatisfiable,
)
from impl.config.tiers import S3ArchiveSettings
from impl.origin.bucket.failures import as_archive_error
from impl.origin.bucket.interface import (
    CONTENT_TYPE,
    DIGEST_NAME,
    MD5_NAME,
    ArchiveCondition,
    ArchivedObject,
    ArchiveEntry,
    ArchivePage,
    ObjectLabel,
    UploadedPart,
)
from impl.origin.bucket.labels import CLUSTER, WRITE
from impl.origin.bucket.native import NativeVersion
from impl.origin.bucket.remote import RemoteArchive
from impl.origin.bucket.retries import ArchiveLimits
from impl.protocol.retention import NO_LOCK, ObjectLock

READ_BYTES: Final = 256 * 1024
CLOSE_S: Final = 3.0
"""How long a stopping node waits for the archive's responses."""

BUCKET_KNOWN_S: Final = 60.0
"""For this long after any success, a 404 is taken to be about the object."""

log = structlog.get_logger(__name__)
P = ParamSpec("P")
T = TypeVar("T")

_FIELDS: Final = {
    "content-encoding": "ContentEncoding",
    "content-disposition": "ContentDisposition",
    "content-language": "ContentLanguage",
    "cache-control": "CacheControl",
}
"""boto3's names for the headers that are text. `expires` is sent as a date, but may be any text in a response."""

Response = Mapping[str, Any]
"""boto3's response to a request."""


async def open_s3(
    settings: S3ArchiveSettings, clock: Clock, random: Random, limits: ArchiveLimits | None = None
) -> RemoteArchive:
    """Open this bucket as an archive. Whether the bucket exists shows only with the first request."""
    limits = limits or ArchiveLimits()
    threads = ThreadPoolExecutor(limits.in_flight_max, "archive")
    # botocore reads megabytes of JSON for a client
    client = await asyncio.get_running_loop().run_in_executor(threads, _client, settings, limits.in_flight_max)
    return RemoteArchive(S3Bucket(client, settings.bucket, threads, limits.attempt_s, clock), limits, clock, random)


def _client(settings: S3ArchiveSettings, connections: int) -> Any:
    config = Config(
        connect_timeout=settings.connect_s,
        read_timeout=settings.read_s,
        max_pool_connections=connections,
        retries={"total_max_attempts": 1, "mode": "standard"},
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
        s3={"addressing_style": settings.addressing},
    )
    return boto3.session.Session().client(
        "s3",
        region_name=settings.region,
        endpoint_url=settings.endpoint_url,
        aws_access_key_id=settings.access_key_id,
        aws_secret_access_key=settings.secret_access_key,
        aws_session_token=settings.session_token,
        config=config,
    )


class S3Operations(ABC):
    """See `ArchiveBucket`: its requests in botocore's terms. Subclasses send them."""

    def __init__(self, name: str, clock: Clock) -> None:
        self._name = name
        self._clock = clock
        self._known_until_s = clock.monotonic_s()

    async def put_object(
        self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: ArchiveCondition
    ) -> str:
        given = {**_described(label), **_conditions(condition), "ChecksumSHA256": _base64(sha256)}
        if label.lock != NO_LOCK:  # many stores then insist on this checksum
            given["ContentMD5"] = _base64(hashlib.md5(body, usedforsecurity=False).hexdigest())
        return _etag(await self._call_with_tags("put_object", {"Key": key, "Body": body, **given}, label.tags))

    async def get_object(self, key: str, start: int, stop: int, if_match: str | None) -> tuple[ArchivedObject, bytes]:
        try:
            return await self._read(key, start, stop, if_match)
        except RangeNotSatisfiable:
            if start:
                raise
            about = await self.head_object(key)
            if about.size_bytes:
                raise ArchiveUnavailable(f"get_object {key}: it changes; try again") from None
            return about, b""

    async def head_object(self, key: str) -> ArchivedObject:
        try:
            return archived_object(key, await self._call("head_object", {"Key": key}))
        except NotInArchive:
            # the response to a HEAD does not distinguish a missing object from a missing bucket
            await self._check_bucket()
            raise

    async def delete_object(self, key: str, if_match: str | None) -> None:
        given = {"Key": key, **_conditions(ArchiveCondition(if_match))}
        await self._call("delete_object", given, missing=ArchiveChanged)

    async def list_objects(self, prefix: str, after: str | None, limit: int) -> ArchivePage:
        given: dict[str, Any] = {"Prefix": prefix, "MaxKeys": limit}
        if after is not None:
            given["StartAfter"] = after
        response = await self._call("list_objects_v2", given)
        objects = tuple(
            ArchiveEntry(found["Key"], found["Size"], _etag(found), _ms(found["LastModified"]))
            for found in response.get("Contents", ())
        )
        if not response["IsTruncated"]:
            return ArchivePage(objects, None)
        if not objects:
            raise ArchiveUnavailable("list_objects: an empty page that is not the last; try again")
        return ArchivePage(objects, objects[-1].key)

    async def create_upload(self, key: str, label: ObjectLabel) -> str:
        given = {"Key": key, "ChecksumAlgorithm": "SHA256", **_described(label)}
        response = await self._call_with_tags("create_multipart_upload", given, label.tags)
        return str(response["UploadId"])

    async def get_tags(self, key: str) -> str:
        tags = (await self._call("get_object_tagging", {"Key": key}))["TagSet"]
        return "&".join(f"{quote(tag['Key'], safe='')}={quote(tag['Value'], safe='')}" for tag in tags)

    async def upload_part(self, key: str, upload: str, number: int, body: bytes, sha256: str) -> UploadedPart:
        given = {"Key": key, "UploadId": upload, "PartNumber": number, "Body": body, "ChecksumSHA256": _base64(sha256)}
        return UploadedPart(number, _etag(await self._call("upload_part", given)), sha256)

    async def complete_upload(
        self, key: str, upload: str, parts: Sequence[UploadedPart], condition: ArchiveCondition
    ) -> str:
        listed = [
            {"PartNumber": part.number, "ETag": f'"{part.etag}"', "ChecksumSHA256": _base64(part.sha256)}
            for part in parts
        ]
        given = {"Key": key, "UploadId": upload, "MultipartUpload": {"Parts": listed}, **_conditions(condition)}
        response = await self._call("complete_multipart_upload", given)
        return _etag(response)

    async def abort_upload(self, key: str, upload: str) -> None:
        with contextlib.suppress(NotInArchive):
            await self._call("abort_multipart_upload", {"Key": key, "UploadId": upload})

    async def get_version(self, key: str, start: int, stop: int, version: str) -> tuple[ArchivedObject, bytes]:
        return await self._read(key, start, stop, None, version)

    async def head_version(self, key: str, version: str) -> ArchivedObject:
        return archived_object(key, await self._call("head_object", {"Key": key, "VersionId": version}))

    async def get_versioning(self) -> bool:
        return (await self._call("get_bucket_versioning", {})).get("Status") == "Enabled"

    async def get_lock_configuration(self) -> bool:
        found: Response = (await self._call("get_object_lock_configuration", {})).get("ObjectLockConfiguration", {})
        return found.get("ObjectLockEnabled") == "Enabled"

    async def get_noncurrent_rules(self) -> list[str]:
        return [
            rule.get("Prefix") or rule.get("Filter", {}).get("And", rule.get("Filter", {})).get("Prefix", "")
            for rule in (await self._call("get_bucket_lifecycle_configuration", {})).get("Rules", ())
            if rule.get("Status") == "Enabled" and any(name.startswith("Noncurrent") for name in rule)
        ]

    async def list_versions(self, prefix: str) -> list[NativeVersion]:
        response = await self._call("list_object_versions", {"Prefix": prefix})
        return [
            NativeVersion(found["Key"], found["VersionId"], kind == "DeleteMarkers", found["IsLatest"])
            for kind in ("Versions", "DeleteMarkers")
            for found in response.get(kind, ())
        ]

    async def delete_version(self, key: str, version: str) -> None:
        await self._call("delete_object", {"Key": key, "VersionId": version})

    async def put_retention(self, key: str, version: str, lock: ObjectLock, bypass: bool) -> None:
        retention = {"Mode": lock.mode, "RetainUntilDate": datetime.fromtimestamp(lock.until_ms / 1000, UTC)}
        given = {"Key": key, "Retention": retention, **version_field(version)}
        await self._call("put_object_retention", given | ({"BypassGovernanceRetention": True} if bypass else {}))

    async def put_hold(self, key: str, version: str, is_on: bool) -> None:
        hold = {"Status": "ON" if is_on else "OFF"}
        await self._call("put_object_legal_hold", {"Key": key, "LegalHold": hold, **version_field(version)})

    async def _call_with_tags(self, operation: str, given: Mapping[str, Any], tags: str) -> Response:
        """Tags need a permission of their own, and some stores have none. The object matters more."""
        if tags:
            try:
                return await self._call(operation, {**given, "Tagging": tags}, missing=ArchiveChanged)
            except ArchiveRefused as error:
                log.warning("refused with tags; trying without", reason=str(error))
        return await self._call(operation, given, missing=ArchiveChanged)

    async def _check_bucket(self) -> None:
        if self._clock.monotonic_s() < self._known_until_s:
            return
        try:
            await self._call("head_bucket", {})
        except NotInArchive:
            raise ArchiveRefused(f"there is no bucket {self._name}; check the archive's settings") from None

    async def _call(
        self, operation: str, given: Mapping[str, Any], missing: type[AmberioError] = NotInArchive
    ) -> Response:
        try:
            response = await self._send(operation, given)
        except NotInArchive as error:
            raise missing(str(error)) from error
        self._known_until_s = self._clock.monotonic_s() + BUCKET_KNOWN_S
        return response

    @abstractmethod
    async def _send(self, operation: str, given: Mapping[str, Any]) -> Response:
        """Send a request once. Raises what `as_archive_error` returns."""

    @abstractmethod
    async def _read(
        self, key: str, start: int, stop: int, if_match: str | None, version: str = ""
    ) -> tuple[ArchivedObject, bytes]:
        """The same for a ranged GetObject."""


class S3Bucket(S3Operations):
    """By boto3. `threads` limits concurrent requests, including abandoned ones that are still running."""

    def __init__(self, client: Any, name: str, threads: Executor, attempt_s: float, clock: Clock) -> None:
        super().__init__(name, clock)
        self._client = client
        self._threads = threads
        self._attempt_s = attempt_s
        self._sending: dict[str, set[Future[Any]]] = {}
        self._under_way: set[Future[Any]] = set()

    def _begin(self, request: Callable[P, T], *of: P.args, **more: P.kwargs) -> Future[T]:
        begun = self._threads.submit(request, *of, **more)
        self._under_way.add(begun)
        begun.add_done_callback(self._under_way.discard)
        return begun

    async def close(self) -> None:
        """Wait for requests in flight, but at most CLOSE_S: later responses are lost."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_S):
                await _ended(tuple(self._under_way))
        self._threads.shutdown(wait=False, cancel_futures=True)

    async def _send(self, operation: str, given: Mapping[str, Any]) -> Response:
        upload = given.get("UploadId", "")
        # a part that arrives after the abort is stored, and billed
        if operation == "abort_multipart_upload" and (sending := self._sending.pop(upload, None)):
            await _ended(sending)
        begun = self._begin(self._ask, operation, given)
        if operation == "upload_part":
            self._sending.setdefault(upload, set()).add(begun)
        response = await asyncio.wrap_future(begun)
        if operation == "complete_multipart_upload":
            self._sending.pop(upload, None)
        return response

    async def _read(
        self, key: str, start: int, stop: int, if_match: str | None, version: str = ""
    ) -> tuple[ArchivedObject, bytes]:
        return await asyncio.wrap_future(self._begin(self._get, key, start, stop, if_match, version))

    # -- on a thread

    def _ask(self, operation: str, given: Mapping[str, Any]) -> Response:
        try:
            return cast(Response, getattr(self._client, operation)(Bucket=self._name, **given))
        except (ClientError, BotoCoreError) as error:
            raise as_archive_error(error, f"{operation} {given.get('Key', self._name)}") from error

    def _get(self, key: str, start: int, stop: int, if_match: str | None, version: str) -> tuple[ArchivedObject, bytes]:
        end_s = self._clock.monotonic_s() + self._attempt_s
        given = {"Key": key, "Range": f"bytes={start}-{stop - 1}", **_conditions(ArchiveCondition(if_match))}
        response = self._ask("get_object", given | version_field(version))
        about = archived_object(key, response)
        piece = bytearray()
        try:
            with contextlib.closing(response["Body"]) as body:
                for chunk in body.iter_chunks(READ_BYTES):
                    piece += chunk
                    if self._clock.monotonic_s() > end_s:
                        raise ArchiveUnavailable(f"get_object {key}: the transfer was too slow")
        except BotoCoreError as error:
            raise as_archive_error(error, f"get_object {key}") from error
        if len(piece) != min(stop, about.size_bytes) - start:
            raise ArchiveUnavailable(f"get_object {key}: {len(piece)} bytes received out of {given['Range']}")
        return about, bytes(piece)


async def _ended(requests: Iterable[Future[Any]]) -> None:
    """Wait for requests, leaving their errors to their senders."""
    await asyncio.gather(*map(asyncio.wrap_future, requests), return_exceptions=True)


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


def version_field(version: str) -> dict[str, str]:
    """What names a native version in a request; nothing for "", the current one."""
    return {"VersionId": version} if version else {}


def _lock(response: Response) -> ObjectLock:
    until = response.get("ObjectLockRetainUntilDate")
    return ObjectLock(
        response.get("ObjectLockMode"), _ms(until) if until else 0, response.get("ObjectLockLegalHoldStatus")
    )


def _conditions(condition: ArchiveCondition) -> dict[str, str]:
    given = {} if condition.if_match is None else {"IfMatch": f'"{condition.if_match}"'}
    return {**given, "IfNoneMatch": "*"} if condition.if_absent else given


def archived_object(key: str, response: Response) -> ArchivedObject:
    # for a range, Content-Range ends with the size of the whole object
    size = str(response.get("ContentRange", response["ContentLength"])).rpartition("/")[2]
    return ArchivedObject(
        key,
        int(size),
        _etag(response),
        _ms(response["LastModified"]),
        response.get("ContentType", CONTENT_TYPE),
        _metadata(response),
        None,
        {
            name: response[field]
            for name, field in (*_FIELDS.items(), ("expires", "ExpiresString"))
            if response.get(field)
        },
        has_tags=bool(response.get("TagCount")),
        version="" if response.get("VersionId", "null") == "null" else response["VersionId"],  # that one is replaced
        lock=_lock(response),
    )


def _metadata(response: Response) -> dict[str, str]:
    """Some tools keep the metadata of an object that they edit. If its ETag shows that, it is no longer ours."""
    metadata = dict(response.get("Metadata", {}))
    md5 = metadata.pop(MD5_NAME, "")
    if _etag(response).startswith(md5) or response.get("ServerSideEncryption", "AES256") != "AES256":
        return metadata
    return {name: value for name, value in metadata.items() if name not in (CLUSTER, WRITE, DIGEST_NAME)}


def _etag(response: Response) -> str:
    return str(response["ETag"]).strip('"')


def _ms(moment: datetime) -> int:
    return round(moment.timestamp() * 1000)


def _base64(sha256: str) -> str:
    return base64.b64encode(bytes.fromhex(sha256)).decode()
