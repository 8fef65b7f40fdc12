"""A bucket's own origin as an archive.

botocore encodes and decodes the requests. `OriginClient` sends them, so that they have the origin's credentials,
bandwidth and counters.
"""

import asyncio
import dataclasses
import hashlib
from collections.abc import Awaitable, Callable, Mapping
from contextlib import aclosing, suppress
from functools import cache
from typing import Any
from urllib.parse import parse_qsl, unquote_plus

import botocore.session
from botocore.awsrequest import HeadersDict
from botocore.exceptions import ClientError
from botocore.parsers import ResponseParserError, create_parser
from botocore.serialize import create_serializer
from msgspec.structs import replace

from impl.base.environment import Clock, Random
from impl.base.errors import (
    ArchiveDenied,
    ArchiveRefused,
    ArchiveUnavailable,
    KeyUnavailable,
    NotInArchive,
    ObjectRefused,
    OriginUnavailable,
    OutcomeUnknown,
    RangeNotSatisfiable,
)
from impl.base.s3_errors import OriginRefusal
from impl.origin.bucket.byte_order import page_in_byte_order
from impl.origin.bucket.failures import as_archive_error
from impl.origin.bucket.interface import MD5_CHARS, MD5_NAME, ArchiveCondition, ArchivedObject, ArchivePage, ObjectLabel
from impl.origin.bucket.remote import INLINE_HASH_BYTES_MAX, RemoteArchive
from impl.origin.bucket.retries import ArchiveLimits
from impl.origin.bucket.s3 import Response, S3Operations, archived_object, version_field
from impl.origin.client.client import OriginClient
from impl.origin.client.requests import OriginRequest, content_md5
from impl.origin.definition import Origin

Connect = Callable[[], Awaitable[OriginClient]]
"""Returns a client with the origin's current credentials."""


def open_origin(origin: Origin, connect: Connect, limits: ArchiveLimits, clock: Clock, random: Random) -> RemoteArchive:
    """An archive whose keys include the origin's prefix. Its timeouts allow for the origin's bandwidth caps."""
    if rates := [rate for rate in (origin.upload_bytes_per_s, origin.download_bytes_per_s) if rate]:
        capped_s = limits.in_flight_max * limits.part_bytes / min(rates)
        limits = dataclasses.replace(limits, attempt_s=limits.attempt_s + capped_s)
    return RemoteArchive(OriginBucket(origin, connect, clock), limits, clock, random)


class OriginBucket(S3Operations):
    """See `ArchiveBucket`."""

    def __init__(self, origin: Origin, connect: Connect, clock: Clock) -> None:
        super().__init__(origin.location.bucket, clock)
        self._connect = connect
        self._may_be_tree = origin.merges_slashes
        self._has_md5_etags = origin.has_md5_etags

    async def put_object(
        self, key: str, body: bytes, sha256: str, label: ObjectLabel, condition: ArchiveCondition
    ) -> str:
        if self._has_md5_etags:
            md5 = _md5(body) if len(body) <= INLINE_HASH_BYTES_MAX else await asyncio.to_thread(_md5, body)
            label = replace(label, metadata={**label.metadata, MD5_NAME: md5})
        return await super().put_object(key, body, sha256, label, condition)

    async def head_object(self, key: str) -> ArchivedObject:
        try:
            return _unless_directory(await super().head_object(key))
        except ArchiveDenied:
            raise
        except ArchiveRefused:  # only the response to a GET says whether the key is the reason
            with suppress(RangeNotSatisfiable):
                await self._read(key, 0, 1, None)
            raise

    async def list_objects(self, prefix: str, after: str | None, limit: int) -> ArchivePage:
        if self._may_be_tree:
            return await page_in_byte_order(super().list_objects, prefix, after or "", limit)
        return await super().list_objects(prefix, after, limit)

    async def close(self) -> None:
        """The connections are shared by all origins of the node."""

    async def _check_bucket(self) -> None:
        """Attaching has found the bucket, and a key that is limited to a prefix may not ask for it."""

    async def _read(
        self, key: str, start: int, stop: int, if_match: str | None, version: str = ""
    ) -> tuple[ArchivedObject, bytes]:
        given = {"Key": key, "Range": f"bytes={start}-{stop - 1}"} | ({"IfMatch": f'"{if_match}"'} if if_match else {})
        try:
            response = await self._send("get_object", given | version_field(version), body_bytes_max=stop - start)
        except ObjectRefused as error:
            raise NotInArchive(f"the origin can have no object with this key: {error}") from error
        about, body = _unless_directory(archived_object(key, response)), response["Body"]
        if len(body) != min(stop, about.size_bytes) - start:
            raise ArchiveUnavailable(f"get_object {key}: {len(body)} bytes received out of {given['Range']}")
        return about, body

    async def _send(self, operation: str, given: Mapping[str, Any], body_bytes_max: int = 0) -> Response:
        model, what = _service().operation_model(operation.title().replace("_", "")), f"{operation} at the origin"
        try:
            client = await self._connect()
            whole = replace(client.origin, location=replace(client.origin.location, prefix=""))
            client, request = dataclasses.replace(client, origin=whole), _encode(model, {"Bucket": self._name, **given})
            if not body_bytes_max:
                response, document = await client.call(request)
                return _decode(model, response.headers, document.strip())
            response, body = await client.open(request), bytearray()
            async with aclosing(response.pieces()) as pieces:
                while len(body) <= body_bytes_max and (piece := await anext(pieces, None)):
                    body += piece
            return {**_decode(model, response.headers, b""), "Body": bytes(body)}
        except OriginRefusal as refusal:
            metadata = {"HTTPStatusCode": refusal.status, "HTTPHeaders": dict(refusal.headers)}
            failure: Any = {"Error": {"Code": refusal.code, "Message": str(refusal)}, "ResponseMetadata": metadata}
            raise as_archive_error(ClientError(failure, model.name), what) from refusal
        except OutcomeUnknown as error:  # while the circuit is open, readers get this message too
            raise ArchiveUnavailable("the origin has failed a request, or not answered it") from error
        except (OriginUnavailable, KeyUnavailable, ResponseParserError) as error:
            raise ArchiveUnavailable(f"{what}: {error}") from error


def _unless_directory(about: ArchivedObject) -> ArchivedObject:
    """SeaweedFS answers for each folder that has objects, with the ETag of an upload without parts."""
    if about.key.endswith("/") and about.etag.endswith("-0"):
        raise NotInArchive(f"{about.key} is only a directory")
    return about


def _md5(body: bytes) -> str:
    return hashlib.md5(body, usedforsecurity=False).hexdigest()[:MD5_CHARS]


@cache
def _service() -> Any:
    return botocore.session.Session().get_service_model("s3")


def _encode(model: Any, given: dict[str, Any]) -> OriginRequest:
    if model.name == "ListObjectsV2":
        given["EncodingType"] = "url"  # XML cannot represent every key
    encoded = create_serializer("rest-xml", include_validation=False).serialize_to_request(given, model)
    query = dict(parse_qsl(encoded["url_path"].partition("?")[2], keep_blank_values=True))
    query |= {name: str(value) for name, value in encoded["query_string"].items()}
    headers = {name.lower(): str(value) for name, value in encoded["headers"].items()}
    if (body := bytes(encoded["body"])) and "Body" not in given:
        headers |= content_md5(body)
    return OriginRequest(encoded["method"], given.get("Key"), query, headers, body)


def _decode(model: Any, headers: Mapping[str, str], body: bytes) -> Response:
    parsable = HeadersDict({name: value for name, value in headers.items() if name != "expires"})  # it may be no date
    raw = {"status_code": 200, "headers": parsable, "body": body}
    decoded = create_parser("rest-xml").parse(raw, model.output_shape)
    for entry in decoded.get("Contents", ()) if decoded.get("EncodingType") == "url" else ():
        entry["Key"] = unquote_plus(entry["Key"])
    return {**decoded, "ExpiresString": headers.get("expires")}
