"""A parsed S3 request, as the handlers of all operations get it, and what their responses share."""

import hashlib
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import lru_cache
from typing import Final, Protocol, TypeVar
from urllib.parse import unquote_to_bytes
from wsgiref.handlers import format_date_time

import msgspec

from impl.access.acl import PRIVATE, Acl
from impl.access.auth import Verified
from impl.access.authorizer import Authorizer
from impl.access.names import canonical_user_id
from impl.access.policy_conditions import RequestProperties
from impl.api.http.arguments import is_number
from impl.api.http.body import BodyStream
from impl.api.http.exchange import HeaderPairs, Request, Response
from impl.api.s3.input_policy import Inputs
from impl.api.s3.wire import requests, xml
from impl.api.s3.wire.bodies import CheckedBody
from impl.api.s3.wire.checksums import Algorithm, declared_by, is_about_checksum
from impl.api.s3.wire.forms import FormUpload
from impl.api.s3.wire.lock_headers import BYPASS
from impl.api.s3.wire.names import S3Resource
from impl.api.s3.wire.requests import Owner
from impl.base.errors import AmberioError, OutcomeUnknown
from impl.base.model import Applied, Head
from impl.base.request_scope import parsed
from impl.base.s3_errors import AccessDenied, InvalidArgument, InvalidURI, MissingRequestBody, NotImplementedByS3
from impl.config.apis import S3Settings
from impl.node.interface import ObjectWriter
from impl.origin.cache import Cache
from impl.origin.interface import TieredNode
from impl.protocol.operations import Condition
from impl.protocol.write_ids import DERIVED_START
from impl.services.buckets.service import Buckets
from impl.services.encryption.envelope import DataKey
from impl.services.jobs.upload_metrics import UploadMeter
from impl.services.objects.versions import Found, Original, find_version
from impl.services.rules.bucket import Bucket, object_path
from impl.services.rules.replication import Stamp

XML_TYPE: Final = ("Content-Type", "application/xml")
_CALL_CHARACTERS: Final = len(DERIVED_START) + 8
"""The start of a write id that does not depend on what is written."""
_INVOCATION_CHARACTERS_MAX: Final = 100


class DeferredPermission(Protocol):
    """A permission that depends on the ACL or the tags of the object at `path`."""

    @property
    def path(self) -> str: ...
    @property
    def version(self) -> str | None: ...

    def check(self, found: Found) -> None:
        """Raises AccessDenied unless this head allows it."""


Document = TypeVar("Document", bound=msgspec.Struct)


class S3Backend(msgspec.Struct, frozen=True):
    """The services behind the S3 API of one node."""

    buckets: Buckets
    cache: Cache
    of_components: Mapping[str, "Handle"]
    """The handlers that components supply, by the name of their operation."""
    settings: S3Settings
    upload_meter: UploadMeter


class S3Call(msgspec.Struct, frozen=True):
    """An S3 request. `arguments` are the decoded query arguments; `headers` have lower-case names.

    access.py sets `authorizer`, the requester's authorizer for the bucket, if the request is for an existing bucket;
    `source`, the same for the source bucket of a copy; and `may_all` if every request is allowed. For a form upload,
    `target`, `headers` and `verified` come from the form, and the body is its file.
    """

    backend: S3Backend
    inputs: Inputs
    request: Request
    target: S3Resource
    arguments: dict[str, str]
    headers: dict[str, str]
    verified: Verified
    properties: RequestProperties
    authorizer: Authorizer[Bucket] | None = None
    may_all: bool = False
    form: FormUpload | None = None
    source: Authorizer[Bucket] | None = None
    deferred: tuple[DeferredPermission, ...] = ()
    acl: Acl = PRIVATE
    """The ACL of the object that the request writes."""
    read_ahead: bytes | None = None
    """The body, if access control had to read it."""
    is_upload_missing: bool = False
    """Whether access control found no multipart upload. Then the request is not authorised to write to one."""
    stamp: Stamp | None = None
    """Set if another cluster replicates this change."""
    original: Original | None = None
    """What its replica keeps."""
    data_key: DataKey | None = None
    """Encrypts what the request writes (`object/object_keys.py`)."""

    @property
    def found(self) -> Bucket:
        """The bucket as read at the start of the request. Only for operations on a bucket."""
        assert self.authorizer is not None
        return self.authorizer.bucket

    @property
    def node(self) -> TieredNode:
        """The node. Objects are read with `head` instead, and changed through `writer`."""
        return self.backend.buckets.node

    @property
    def buckets(self) -> Buckets:
        """The cluster's buckets."""
        return self.backend.buckets

    async def head(self, path: str) -> Head | None:
        """An object's head. Raises what `find` does."""
        return (await self.find(path, None)).head

    async def find(self, path: str, version_id: str | None) -> Found:
        """An object's head and one of its versions. Raises AccessDenied unless it grants what is `deferred`."""
        found = await find_version(self.node, path, version_id)
        for each in self.deferred:
            if each.path == path:
                is_same = each.version in (None, version_id)
                each.check(found if is_same else await find_version(self.node, path, each.version))
        return found

    def require(self, action: str, key: str, version_id: str | None = None, if_match: str | None = None) -> None:
        """Raises AccessDenied unless the requester may do this to an object; for requests with several of them."""
        if self.authorizer is None:
            raise AccessDenied()
        self.authorizer.require(action, key, version_id, if_match)

    def may(self, action: str, key: str, version_id: str | None = None) -> bool:
        """May the requester do this to an object of the bucket?"""
        return self.authorizer is not None and self.authorizer.may(action, key, version_id)

    def bypasses_governance(self, key: str) -> bool:
        """Does the requester ask to override this object's retention in governance mode, and have the right to?"""
        is_asked = self.headers.get(BYPASS, "").lower() == "true"
        return is_asked and self.may("s3:BypassGovernanceRetention", key)

    @property
    def bucket(self) -> str:
        """The bucket's name. Only for operations on a bucket."""
        assert self.target.bucket is not None
        return self.target.bucket

    @property
    def key(self) -> str:
        """The object's key. Only for operations on an object."""
        assert self.target.key is not None
        return self.target.key

    @property
    def path(self) -> str:
        """The path of the object's register."""
        return object_path(self.bucket, self.key)

    async def recheck_bucket(self) -> None:
        """After a streamed body, check that the bucket is still the same. Raises NoSuchBucket.

        This only protects the next bucket of that name: a client that may change the old one must not change the new
        one by sending its body slowly. Call it before acting on the content of a body.
        """
        if isinstance(self.request.body, BodyStream):
            await self.buckets.guard.require_same(self.found)

    @property
    def writer(self) -> ObjectWriter:
        """What the request changes objects through, so that the rules of its bucket apply."""
        return self.buckets.writers.into(self.found, self.request.origin(self.stamp), self.original)

    def write_id(self, *wanted: object) -> str | None:
        """The register's write id for this call, or None if the client sent no invocation id.

        SDKs send the same `amz-sdk-invocation-id` with every attempt of a call, so a retry after a lost response finds
        the outcome of the first attempt. But clients may reuse an invocation id. So the write id also covers the
        account, the bucket, the operation and `wanted`, the intended result: if any of these differs, it is another
        write.
        """
        invocation = self.headers.get("amz-sdk-invocation-id", "")
        if not invocation or len(invocation) > _INVOCATION_CHARACTERS_MAX or not invocation.isprintable():
            return None
        bucket_id = self.authorizer.bucket.creation_id if self.authorizer is not None else ""
        account = self.verified.identity.owner
        of_call = write_id_of(invocation, bucket_id, account, self.request.operation)
        return of_call[:_CALL_CHARACTERS] + write_id_of(of_call, wanted)[_CALL_CHARACTERS:]

    def may_repeat(self, earlier: Applied) -> bool:
        """May this call be the retry of an earlier write, as far as that is known before its body is read?"""
        return earlier.write_id[:_CALL_CHARACTERS] == (self.write_id() or "")[:_CALL_CHARACTERS]

    def body(
        self, algorithm: Algorithm | None = None, also: Algorithm | None = None, is_described: bool = True
    ) -> CheckedBody:
        """The body, to be read once (see CheckedBody). `is_described`: the checksum headers are those of this body."""
        body = self.request.body if self.form is None else self.form.file
        headers = self.headers
        if not is_described:
            headers = {name: value for name, value in headers.items() if not is_about_checksum(name)}
        declared = declared_by(headers)
        return CheckedBody(body, self.verified.payload, self.request.headers, declared, algorithm, also)

    async def document(self, required: bool = True, is_described: bool = True) -> bytes:
        """The whole of a small body. Raises MissingRequestBody if it is required but empty."""
        if (body := self.read_ahead) is None:
            body = await self.body(is_described=is_described).read_all(requests.BYTES_MAX)
        if required and not body:
            raise MissingRequestBody()
        return body

    async def read(self, kind: type[Document], default: Document | None = None, is_described: bool = True) -> Document:
        """The XML body; `default` stands for an empty one. Raises the errors of `document` and `xml.read`."""
        body = await self.document(default is None, is_described)
        if default is not None and not body.strip():
            return default
        return await parsed(body, lambda text: xml.read(text, kind, self.inputs.refused_elements))


Handle = Callable[[S3Call], Awaitable[Response]]
"""The handler of an operation. Its call is authorised already."""


def write_id_of(*covered: object) -> str:
    """A write id that is equal only if all of `covered` are, which may be anything that msgspec encodes."""
    return f"{DERIVED_START}{hashlib.blake2b(msgspec.msgpack.encode(covered), digest_size=16).hexdigest()}"


@contextmanager
def once_written(text: str) -> Iterator[None]:
    """Turns an error after a write took effect into OutcomeUnknown, as the write must not be reported as failed."""
    try:
        yield
    except OutcomeUnknown:
        raise
    except AmberioError as error:
        raise OutcomeUnknown(f"{text}: {error}; try again") from error


def query_arguments(query: str) -> dict[str, str]:
    """The decoded arguments of a query. If a name is repeated, the first value counts.

    Raises InvalidURI if it is not UTF-8.
    """
    arguments: dict[str, str] = {}
    for pair in query.split("&") if query else ():
        name, _, value = pair.partition("=")
        if pair:
            arguments.setdefault(_decoded(name), _decoded(value))
    return arguments


def bare_names(query: str) -> set[str]:
    """The names in a query without `=`, each of which selects a sub-resource."""
    return {_decoded(pair) for pair in query.split("&") if pair and "=" not in pair} if query else set()


def _decoded(encoded: str) -> str:
    try:
        return unquote_to_bytes(encoded.replace("+", " ").encode("latin-1")).decode()
    except UnicodeDecodeError:
        raise InvalidURI(f"Couldn't parse the specified URI: {encoded[:80]!r} in the query is not UTF-8.") from None


def number_argument(call: S3Call, name: str, low: int, high: int) -> int:
    """An integer from the query. Raises InvalidArgument unless it is between `low` and `high`."""
    text = call.arguments[name]
    if not is_number(text, low, high):
        raise InvalidArgument(
            f"{name} must be an integer between {low} and {high}, inclusive",
            ArgumentName=name,
            ArgumentValue=text[:200],
        )
    return int(text)


def xml_response(document: msgspec.Struct | bytes, headers: HeaderPairs = (), status: int = 200) -> Response:
    """A response whose body is an XML document."""
    body = document if isinstance(document, bytes) else xml.write(document)
    return Response(status, (XML_TYPE, *headers), body, len(body))


def owner_of(account: str) -> Owner:
    """An account as an XML owner; "" is the anonymous one."""
    return Owner(canonical_user_id(account), account or "anonymous")


def http_time(at_ms: int) -> str:
    """Milliseconds since the epoch as an HTTP date."""
    return _http_date(at_ms // 1000)


_http_date = lru_cache(maxsize=4096)(format_date_time)


def refusal_of_condition(condition: Condition) -> str:
    """The name of the header that the refused condition came from."""
    return "If-None-Match" if condition.kind in ("absent", "etag_is_not") else "If-Match"


def by_component(operation: str) -> Handle:
    """Return a handler that passes each call to the component that serves an operation."""

    async def serve(call: S3Call) -> Response:
        if (handle := call.backend.of_components.get(operation)) is None:
            raise NotImplementedByS3(f"This server lacks the component that serves {operation}.")
        return await handle(call)

    return serve
