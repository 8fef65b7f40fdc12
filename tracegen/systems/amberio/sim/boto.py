"""Stands in for boto3's client and its threads, so that simulated nodes use the server's own `S3Bucket`.

Requests, responses and errors have boto3's shapes. So a condition that the server forgets to send is missing where the
request arrives, and a status that it misreads has its consequences.
"""

import asyncio
import base64
import hashlib
import io
from collections.abc import Callable, Mapping
from concurrent.futures import Executor, Future
from datetime import UTC, datetime
from email.utils import format_datetime
from functools import partial
from typing import Any, Final, NamedTuple

from botocore.exceptions import ClientError, ConnectionClosedError, ReadTimeoutError
from botocore.response import StreamingBody

from impl.origin.bucket.interface import ArchiveCondition, ArchivedObject, ArchivePage, ObjectLabel
from tracegen.systems.amberio.sim.fake_bucket import BucketFailure, FakeBucket

ENDPOINT: Final = "https://simulated"
READ_S: Final = 120.0
"""When a thread gives up on a silent connection: after any node has, so that a node's own time-out is needed."""
_HEADERS: Final = {
    "CacheControl": "cache-control",
    "ContentDisposition": "content-disposition",
    "ContentEncoding": "content-encoding",
    "ContentLanguage": "content-language",
}

Fields = Mapping[str, Any]
"""The arguments of a request, or its response, by boto3's names."""


class BucketRequest(NamedTuple):
    """`step` executes it, or raises BucketFailure. `size_bytes` is the size of its body."""

    operation: str
    step: Callable[[], Fields]
    key: str = ""
    size_bytes: int = 0


Send = Callable[[BucketRequest], "asyncio.Future[Fields | BucketFailure]"]


class _Blocked(BaseException):
    """A thread would now wait for the response to this request."""

    def __init__(self, request: BucketRequest) -> None:
        self.request = request


class SimBotoClient(Executor):
    """Both the client and the threads of one `S3Bucket`.

    Nothing can block here, so the work of a thread is run twice: up to its one request, and again with the response.
    """

    def __init__(self, fake_bucket: FakeBucket, send: Send) -> None:
        self._fake_bucket = fake_bucket
        self._send = send
        self._reply: Fields | Exception | None = None

    def submit(self, fn: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Future[Any]:
        done = Future[Any]()
        done.set_running_or_notify_cancel()
        self._run(partial(fn, *args, **kwargs), done, None)
        return done

    def head_bucket(self, **_: object) -> Fields:
        return {}

    def get_bucket_versioning(self, **_: object) -> Fields:
        return {}

    def list_object_versions(self, **_: object) -> Fields:
        return {}

    def __getattr__(self, method: str) -> Callable[..., Fields]:
        return partial(self._call, method)

    def _call(self, method: str, **given: object) -> Fields:
        if self._reply is None:
            raise _Blocked(_request(self._fake_bucket, method, given))
        if isinstance(self._reply, BucketFailure):
            raise _error(self._reply, method)
        if isinstance(self._reply, Exception):
            raise self._reply
        return self._reply

    def _run(self, work: Callable[[], object], done: Future[Any], reply: Fields | Exception | None) -> None:
        if done.done():
            return
        self._reply = reply
        try:
            done.set_result(work())
        except _Blocked as blocked:
            resume, future = partial(self._run, work, done), self._send(blocked.request)
            timer = future.get_loop().call_later(READ_S, resume, ReadTimeoutError(endpoint_url=ENDPOINT))
            future.add_done_callback(lambda _: timer.cancel())
            future.add_done_callback(lambda _: resume(future.result()))
        except Exception as error:  # the outermost edge of a thread
            done.set_exception(error)


def _request(fake_bucket: FakeBucket, method: str, given: Fields) -> BucketRequest:
    operation = method.replace("_multipart", "").removesuffix("_v2")
    key = "" if operation == "abort_upload" else given.get("Key", "")
    return BucketRequest(operation, partial(_response, fake_bucket, operation, given), key, len(given.get("Body", b"")))


def _response(fake_bucket: FakeBucket, operation: str, given: Fields) -> Fields:
    key, upload = given.get("Key", ""), given.get("UploadId", "")
    condition = ArchiveCondition(given.get("IfMatch", "").strip('"') or None, given.get("IfNoneMatch") == "*")
    response: Fields = {}
    match operation:
        case "put_object":
            response = _etag(fake_bucket.put_object(key, _body(given), _label(given), condition))
        case "get_object":
            first, last = map(int, given["Range"].removeprefix("bytes=").split("-"))
            response = _range(*fake_bucket.get_object(key, first, last + 1, condition.if_match), first)
        case "head_object":
            response = _described(fake_bucket.head_object(key))
        case "delete_object":
            fake_bucket.delete_object(key, condition.if_match)
        case "list_objects":
            response = _listed(
                fake_bucket.list_objects(given.get("Prefix", ""), given.get("StartAfter"), given["MaxKeys"])
            )
        case "create_upload":
            response = {"UploadId": fake_bucket.create_upload(key, _label(given))}
        case "upload_part":
            response = _etag(fake_bucket.upload_part(upload, given["PartNumber"], _body(given)))
        case "complete_upload":
            parts = [(part["PartNumber"], part["ETag"].strip('"')) for part in given["MultipartUpload"]["Parts"]]
            response = _etag(fake_bucket.complete_upload(upload, parts, condition))
        case "abort_upload":
            fake_bucket.abort_upload(upload)
        case _:
            raise BucketFailure(501, "NotImplemented")
    return response


def _body(given: Fields) -> bytes:
    """Stricter than S3, which takes a body without a checksum, too."""
    body: bytes = given["Body"]
    if base64.b64decode(given.get("ChecksumSHA256", "")) != hashlib.sha256(body).digest():
        raise BucketFailure(400, "BadDigest")
    return body


def _label(given: Fields) -> ObjectLabel:
    headers = {name: given[field] for field, name in _HEADERS.items() if field in given}
    if "Expires" in given:
        headers["expires"] = format_datetime(given["Expires"], usegmt=True)
    return ObjectLabel(given.get("ContentType", "binary/octet-stream"), given.get("Metadata", {}), headers)


def _etag(etag: str) -> Fields:
    return {"ETag": f'"{etag}"'}


def _described(about: ArchivedObject) -> Fields:
    headers = {**_HEADERS, "ExpiresString": "expires"}
    return {
        **_etag(about.etag),
        **{field: about.headers[name] for field, name in headers.items() if name in about.headers},
        "ContentLength": about.size_bytes,
        "ContentType": about.content_type,
        "LastModified": _moment(about.modified_at_ms),
        "Metadata": about.metadata,
    }


def _range(about: ArchivedObject, piece: bytes, first: int) -> Fields:
    return {
        **_described(about),
        "Body": StreamingBody(io.BytesIO(piece), len(piece)),
        "ContentLength": len(piece),
        "ContentRange": f"bytes {first}-{first + len(piece) - 1}/{about.size_bytes}",
    }


def _listed(page: ArchivePage) -> Fields:
    contents = [
        {"Key": each.key, "Size": each.size_bytes, "LastModified": _moment(each.modified_at_ms), **_etag(each.etag)}
        for each in page.objects
    ]
    return {"IsTruncated": page.next_token is not None, **({"Contents": contents} if contents else {})}


def _moment(at_ms: int) -> datetime:
    return datetime.fromtimestamp(at_ms / 1000, UTC)


def _error(failure: BucketFailure, method: str) -> Exception:
    """What botocore raises. The response to a HEAD has no body, so its status stands in for the code."""
    error: Exception = ConnectionClosedError(endpoint_url=ENDPOINT)
    if failure.status is not None:
        code = str(failure.status) if method == "head_object" else failure.code
        headers = {} if failure.retry_after_s is None else {"retry-after": f"{failure.retry_after_s:g}"}
        response = {
            "Error": {"Code": code},
            "ResponseMetadata": {"HTTPStatusCode": failure.status, "HTTPHeaders": headers},
        }
        error = ClientError(response, method.title().replace("_", ""))
    return error
