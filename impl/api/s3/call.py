"""The parsed S3 request that every operation's handler receives, and functions for building responses."""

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
from impl.origin.definition.interface import TieredNode
from impl.origin.node_cache import Cache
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
"""The length of the prefix of a write id that identifies the call, regardless of what is written."""
_INVOCATION_CHARACTERS_MAX: Final = 100


class DeferredPermission(Protocol):
    """A permission that must be checked whenever the object at `path` is read, as it depends on its ACL or tags.

    `version` is the id of the version to check, or None for the current one.
    """

    @property
    def path(self) -> str: ...
    @property
    def version(self) -> str | None: ...

    def check(self, found: Found) -> None:
        """Raise AccessDenied unless the permission holds for the object as it was just read."""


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
    """A parsed and authenticated S3 request, with access to the services that its handler needs.

    For a form upload, `target`, `headers` and `verified` come from the form, and the body is the form's file.
    `access.admit` sets `authorizer`, `source` and `may_all`.

    Attributes:
        arguments: The decoded query arguments.
        headers: The header values, by lower-case name.
        authorizer: The requester's authorizer for the bucket, if the request is for an existing bucket.
        source: The requester's authorizer for the source bucket of a copy.
        may_all: Whether the requester is exempt from all checks. It is set only for CreateBucket and ListBuckets.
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
    """The request's body if access control has already read it, or else None."""
    is_upload_missing: bool = False
    """Whether access control found no multipart upload. Then the request is not authorised to write to one."""
    stamp: Stamp | None = None
    """The source and position of the change if another cluster is replicating it to this one, or else None."""
    original: Original | None = None
    """The version id and time that a replicated version has at its source, and keeps here."""
    data_key: DataKey | None = None
    """The key that encrypts the body being written, or None for no encryption (`object/object_keys.py`)."""

    @property
    def found(self) -> Bucket:
        """The request's bucket, as it was read during authorisation. The call must be for an existing bucket."""
        assert self.authorizer is not None
        return self.authorizer.bucket

    @property
    def node(self) -> TieredNode:
        """The node that serves the call.

        Read objects with `head` or `find` instead, and change them through `writer`, so that permissions and the
        bucket's rules apply.
        """
        return self.backend.buckets.node

    @property
    def buckets(self) -> Buckets:
        """The service that looks up and changes the cluster's buckets."""
        return self.backend.buckets

    async def head(self, path: str) -> Head | None:
        """Return the head (metadata record) of an object, which may be a tombstone, or None if there is none.

        Raises:
            AccessDenied: A permission that depends on the object's ACL or tags does not hold.
        """
        return (await self.find(path, None)).head

    async def find(self, path: str, version_id: str | None) -> Found:
        """Return the head (metadata record) of an object, together with the named version if it exists.

        Raises:
            AccessDenied: A permission that depends on the object's ACL or tags does not hold.
        """
        found = await find_version(self.node, path, version_id)
        for each in self.deferred:
            if each.path == path:
                is_same = each.version in (None, version_id)
                each.check(found if is_same else await find_version(self.node, path, each.version))
        return found

    def require(self, action: str, key: str, version_id: str | None = None, if_match: str | None = None) -> None:
        """Raise AccessDenied unless the requester may perform a policy action on an object of the bucket.

        Requests that name several objects call this for each of them.
        """
        if self.authorizer is None:
            raise AccessDenied()
        self.authorizer.require(action, key, version_id, if_match)

    def may(self, action: str, key: str, version_id: str | None = None) -> bool:
        """Return whether the requester may perform a policy action on an object of the bucket."""
        return self.authorizer is not None and self.authorizer.may(action, key, version_id)

    def bypasses_governance(self, key: str) -> bool:
        """Return whether the requester asks to bypass an object's governance-mode retention, and is allowed to."""
        is_asked = self.headers.get(BYPASS, "").lower() == "true"
        return is_asked and self.may("s3:BypassGovernanceRetention", key)

    @property
    def bucket(self) -> str:
        """The name of the request's bucket. The request must name a bucket."""
        assert self.target.bucket is not None
        return self.target.bucket

    @property
    def key(self) -> str:
        """The key of the request's object. The request must name an object."""
        assert self.target.key is not None
        return self.target.key

    @property
    def path(self) -> str:
        """The path under which the cluster stores the request's object: `bucket/key`."""
        return object_path(self.bucket, self.key)

    async def recheck_bucket(self) -> None:
        """Raise NoSuchBucket if the bucket was deleted or recreated while a streamed body was arriving.

        Call this before acting on the content of a body. It protects only the next bucket of that name: a client that
        may change the old bucket must not change the new one by sending its body slowly.
        """
        if isinstance(self.request.body, BodyStream):
            await self.buckets.guard.require_same(self.found)

    @property
    def writer(self) -> ObjectWriter:
        """The writer through which the request must change objects, so that the rules of its bucket apply."""
        return self.buckets.writers.into(self.found, self.request.origin(self.stamp), self.original)

    def write_id(self, *wanted: object) -> str | None:
        """Return the idempotency key for this call's write, or None if the client sent no usable invocation id.

        SDKs send the same `amz-sdk-invocation-id` with every attempt of a call, so a retry after a lost response finds
        the outcome of the first attempt. But clients may reuse an invocation id. The key therefore also covers the
        account, the bucket, the operation and `wanted`, which describes the intended result. If any of these differs,
        the request is a different write.
        """
        invocation = self.headers.get("amz-sdk-invocation-id", "")
        if not invocation or len(invocation) > _INVOCATION_CHARACTERS_MAX or not invocation.isprintable():
            return None
        bucket_id = self.authorizer.bucket.creation_id if self.authorizer is not None else ""
        account = self.verified.identity.owner
        of_call = write_id_of(invocation, bucket_id, account, self.request.operation)
        return of_call[:_CALL_CHARACTERS] + write_id_of(of_call, wanted)[_CALL_CHARACTERS:]

    def may_repeat(self, earlier: Applied) -> bool:
        """Return whether this call could be a retry of an earlier write, as far as is known without its body."""
        return earlier.write_id[:_CALL_CHARACTERS] == (self.write_id() or "")[:_CALL_CHARACTERS]

    def body(
        self, algorithm: Algorithm | None = None, also: Algorithm | None = None, is_described: bool = True
    ) -> CheckedBody:
        """Return a reader that decodes the request's body and verifies its digests. The body can be read once.

        Args:
            algorithm: The checksum to compute if the request declares none.
            also: A checksum to compute in any case.
            is_described: False if the checksum headers do not describe this body, as in CompleteMultipartUpload.
        """
        body = self.request.body if self.form is None else self.form.file
        headers = self.headers
        if not is_described:
            headers = {name: value for name, value in headers.items() if not is_about_checksum(name)}
        declared = declared_by(headers)
        return CheckedBody(body, self.verified.payload, self.request.headers, declared, algorithm, also)

    async def document(self, required: bool = True, is_described: bool = True) -> bytes:
        """Read and verify a body of up to 4 MiB, and return its bytes.

        If `is_described` is false, the checksum headers are not applied to the body.

        Raises:
            MissingRequestBody: The body is empty, and `required` is true.
            MaxMessageLengthExceeded: The body is too large.
        """
        if (body := self.read_ahead) is None:
            body = await self.body(is_described=is_described).read_all(requests.BYTES_MAX)
        if required and not body:
            raise MissingRequestBody()
        return body

    async def read(self, kind: type[Document], default: Document | None = None, is_described: bool = True) -> Document:
        """Read the body, and parse it as the XML document `kind`. An empty body gives `default`, if there is one.

        The errors are those of `document` and `xml.read`, such as MissingRequestBody and MalformedXML.
        """
        body = await self.document(default is None, is_described)
        if default is not None and not body.strip():
            return default
        return await parsed(body, lambda text: xml.read(text, kind, self.inputs.refused_elements))


Handle = Callable[[S3Call], Awaitable[Response]]
"""The handler of an S3 operation, which receives a call that is already authorised."""


def write_id_of(*covered: object) -> str:
    """Return a write id (an idempotency key) that is a hash of the arguments, which msgspec must be able to encode."""
    return f"{DERIVED_START}{hashlib.blake2b(msgspec.msgpack.encode(covered), digest_size=16).hexdigest()}"


@contextmanager
def once_written(text: str) -> Iterator[None]:
    """Return a context that turns any AmberioError into OutcomeUnknown, with `text` before its message.

    Use it for the steps after a write has taken effect, because that write must not be reported as failed.
    """
    try:
        yield
    except OutcomeUnknown:
        raise
    except AmberioError as error:
        raise OutcomeUnknown(f"{text}: {error}; try again") from error


def query_arguments(query: str) -> dict[str, str]:
    """Decode a query string into values by name. If a name is repeated, the first value counts.

    Raises:
        InvalidURI: A name or a value is not UTF-8.
    """
    arguments: dict[str, str] = {}
    for pair in query.split("&") if query else ():
        name, _, value = pair.partition("=")
        if pair:
            arguments.setdefault(_decoded(name), _decoded(value))
    return arguments


def bare_names(query: str) -> set[str]:
    """Return the names that appear in a query without `=`, such as `acl`. Each selects a sub-resource."""
    return {_decoded(pair) for pair in query.split("&") if pair and "=" not in pair} if query else set()


def _decoded(encoded: str) -> str:
    try:
        return unquote_to_bytes(encoded.replace("+", " ").encode("latin-1")).decode()
    except UnicodeDecodeError:
        raise InvalidURI(f"Couldn't parse the specified URI: {encoded[:80]!r} in the query is not UTF-8.") from None


def number_argument(call: S3Call, name: str, low: int, high: int) -> int:
    """Return the query argument `name`, which must be present, as an integer.

    Raises:
        InvalidArgument: The value is not a whole number from `low` to `high`, inclusive.
    """
    text = call.arguments[name]
    if not is_number(text, low, high):
        raise InvalidArgument(
            f"{name} must be an integer between {low} and {high}, inclusive",
            ArgumentName=name,
            ArgumentValue=text[:200],
        )
    return int(text)


def xml_response(document: msgspec.Struct | bytes, headers: HeaderPairs = (), status: int = 200) -> Response:
    """Return a response whose body is an XML document, given as a struct or as serialized bytes."""
    body = document if isinstance(document, bytes) else xml.write(document)
    return Response(status, (XML_TYPE, *headers), body, len(body))


def owner_of(account: str) -> Owner:
    """Return the XML Owner element for an account name. The name "" stands for the anonymous account."""
    return Owner(canonical_user_id(account), account or "anonymous")


def http_time(at_ms: int) -> str:
    """Format milliseconds since the Unix epoch as an HTTP date."""
    return _http_date(at_ms // 1000)


_http_date = lru_cache(maxsize=4096)(format_date_time)


def refusal_of_condition(condition: Condition) -> str:
    """Return "If-Match" or "If-None-Match", whichever header a failed precondition came from."""
    return "If-None-Match" if condition.kind in ("absent", "etag_is_not") else "If-Match"


def by_component(operation: str) -> Handle:
    """Return a handler that passes each call to the optional component that serves the named operation.

    The handler raises NotImplementedByS3 if the server lacks that component.
    """

    async def serve(call: S3Call) -> Response:
        if (handle := call.backend.of_components.get(operation)) is None:
            raise NotImplementedByS3(f"This server lacks the component that serves {operation}.")
        return await handle(call)

    return serve
