"""Requests and responses as the APIs see them, and the operations that lead from one to the other."""

import asyncio
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, Protocol

import msgspec
import structlog

from impl.access.credentials import ANONYMOUS, Identity
from impl.access.denials import Denied
from impl.access.policy_conditions import ConnectionProperties, Context, RequestProperties, Signature
from impl.api.http.body import BodyStream
from impl.base.errors import AmberioError, InternalError, MethodNotAllowed, TooLarge, drop_tracebacks
from impl.base.request_scope import reserve
from impl.base.requester import ARRIVAL, CLIENT_REQUEST, Arrival, ClientRequest, is_account
from impl.host.printable import printable, printable_json
from impl.node.interface import Written
from impl.services.outbox import Origin
from impl.services.rules.bucket import Bucket
from impl.services.rules.replication import Stamp

HeaderPairs = tuple[tuple[str, str], ...]
BodyPieces = AsyncIterator[bytes | memoryview]

JSON_TYPE: Final = ("Content-Type", "application/json; charset=utf-8")
METHODS: Final = ("GET", "HEAD", "PUT", "POST", "DELETE", "PATCH", "OPTIONS")
UNKNOWN_LENGTH: Final = -1
"""The value of `Response.length` for a stream of events, or for a response that begins early."""

CLIENT_REQUEST_ID: Final = b"x-amberio-client-request-id"
CLIENT_REQUEST_ID_BYTES_MAX: Final = 100

log = structlog.get_logger(__name__)


class Span(Protocol):
    """The OpenTelemetry span of a request (`api/monitoring/spans.py`).

    `ids` holds the fields that identify the span in log lines. `end` is called once the response has been sent.
    """

    ids: dict[str, str]

    def end(self, request: "Request", operation: str, status: int) -> None: ...


class Request:
    """An HTTP request, together with what the node learns about it while serving it.

    Attributes:
        path, query: The parts of the URL, percent-encoded as they were received.
        headers: The values by lower-case name. The values of a repeated header are joined by "," (RFC 9110 section
            5.3), as SigV4 signs them and as S3 stores metadata.
        body: The complete bytes if the body is small and its length was announced, and otherwise a stream.
        source_ip: The client's address, or "" if it has none.
        account: The authenticated account, which `signed_by` sets.
        bucket: The bucket that the request addresses, once an API has looked it up, or else None.
        refusal: The error with which the HTTP layer itself refuses the request, if it does.
        operation: A more precise name than the route's, which an API may set for the metrics.
        error_code: The error's code, for the metrics. Like `operation`, it must come from a bounded set.
        resource: The resource to name in the audit log, which an API sets if the path does not name it.
        details: Arguments to record in the audit log. They must hold no secret.
        early_headers: The headers with which the response may begin before the operation has ended (`keep_alive.py`),
            or None if it may not. An API sets them only if both its result and its errors are XML documents.
    """

    __slots__ = (
        "account",
        "admit",
        "body",
        "bucket",
        "bypasses",
        "details",
        "early_headers",
        "error_code",
        "headers",
        "identity",
        "is_tls",
        "keep_alive",
        "method",
        "operation",
        "path",
        "query",
        "received_ms",
        "refusal",
        "request_id",
        "resource",
        "source_ip",
        "span",
        "tls_version",
        "unless_root",
        "version",
        "written",
    )  # fmt: skip

    def __init__(self, method: str, path: str, query: str, headers: dict[bytes, bytes], request_id: str) -> None:
        self.method = method
        self.path = path
        self.query = query
        self.headers = headers
        self.request_id = request_id
        self.received_ms = 0
        """The Unix time at which the request's head arrived, which may be long before its body does."""
        self.version = "1.1"
        self.keep_alive = True
        self.body: bytes | BodyStream = b""
        self.refusal: AmberioError | None = None
        self.source_ip = ""
        self.account = ""
        self.identity = ANONYMOUS
        self.bucket: Bucket | None = None
        self.is_tls = False
        self.tls_version: str | None = None
        self.span: Span | None = None
        self.written: Written | None = None
        """The result of a successful write, for the native guard and for gRPC, which reports more than S3."""
        self.operation: str | None = None
        self.error_code: str | None = None
        self.admit: Callable[[Identity], None] | None = None
        self.unless_root: AmberioError | None = None
        """The error with which `signed_by` refuses any sender but a root key, or None if all may go on."""
        self.resource = self.details = ""
        self.early_headers: HeaderPairs | None = None
        self.bypasses = False
        """Whether the request deletes versions despite any governance-mode retention, which is always audited."""

    def signed_by(self, identity: Identity) -> None:
        """Record the verified sender of the request, and apply the sender's rate limits.

        Raises:
            RateLimited: The sender has used up a limit.
            AmberioError: The error in `unless_root`.
        """
        self.identity, self.account = identity, identity.owner
        if self.unless_root is not None and not identity.root:
            raise self.unless_root
        is_account(self.account)
        if self.admit is not None and identity.access_key_id:
            self.admit(identity)

    def properties(
        self, now_ms: int, region: str | None, signature: Signature | None = None, parameters: Context | None = None
    ) -> RequestProperties:
        """Return the properties of the request that policy conditions can test. All APIs use this method.

        Only S3 actions need `signature`. `parameters` holds the condition keys that are specific to the operation.
        """
        referer, user_agent = self.header(b"referer"), self.header(b"user-agent")
        connection = ConnectionProperties(self.source_ip, self.is_tls, self.tls_version, referer, user_agent)
        return RequestProperties(now_ms, region, connection, signature, parameters or {})

    def origin(self, stamp: Stamp | None = None) -> Origin:
        """Return the description of the request for event notifications: operation, id, account and address.

        If `stamp` is given, it marks the request's changes as made by bucket replication.
        """
        return Origin(self.operation or "", self.request_id, self.account, self.source_ip, stamp)

    @property
    def base_url(self) -> str:
        """The URL of this cluster, as the client reaches it."""
        return f"{'https' if self.is_tls else 'http'}://{self.header(b'host') or ''}"

    @property
    def is_grpc(self) -> bool:
        """Whether the request represents a gRPC call. No other requests arrive by HTTP/2."""
        return self.version == "2"

    def header(self, name: bytes) -> str | None:
        """Return the value of a header, given its lower-case name, or None if the request lacks it."""
        value = self.headers.get(name)
        return None if value is None else value.decode("latin-1")


class Response(msgspec.Struct, frozen=True):
    """An HTTP response.

    `body` is bytes, or an asynchronous iterator of pieces that add up to `length`. `length` is the size of the body in
    bytes even if the body is not sent, as for HEAD. It is UNKNOWN_LENGTH for a stream of events.
    """

    status: int
    headers: HeaderPairs = ()
    body: bytes | BodyPieces = b""
    length: int = 0


Handler = Callable[[Request], Awaitable[Response]]


class Right(msgspec.Struct, frozen=True):
    """The permission that a request needs: policy actions on an object, a bucket or the cluster.

    The actions apply to the bucket if `key` is None. If `bucket` is "", they are admin actions on the whole cluster,
    and an empty tuple means that no permission is needed. `parameters` holds values for policy condition keys.
    """

    actions: tuple[str, ...]
    bucket: str
    key: str | None = None
    version_id: str | None = None
    parameters: Context = {}


RightOf = Callable[[Request], Right | None]
"""A function that returns the permission that a request needs, or None if it needs a root key."""


def tls_version_of(transport: asyncio.BaseTransport) -> str | None:
    """Return the TLS version of a connection, such as "1.3", or None if it does not use TLS."""
    tls = transport.get_extra_info("ssl_object")
    return None if tls is None else str(tls.version()).removeprefix("TLSv")


def for_root(request: Request) -> Right | None:
    """Return None, which as the result of `Operation.right` restricts an operation to root keys."""
    return None


class Operation(msgspec.Struct, frozen=True):
    """An operation of an HTTP API: its name in metrics and logs, its handler, and the permission that it needs.

    `right` is enforced only for operations behind `impl/api/native/guard.py`. By default it requires a root key.
    `arguments` names the query arguments that an operation of the native API honours. That guard refuses all others.
    """

    name: str
    handle: Handler
    right: RightOf = for_root
    arguments: tuple[str, ...] = ()


def json_response(status: int, value: object, headers: HeaderPairs = ()) -> Response:
    """Return a response whose body is `value` encoded as JSON by msgspec."""
    body = msgspec.json.encode(value)
    if not body.isascii():  # JSON escapes control characters itself, except those beyond ASCII
        body = printable_json(body.decode()).encode()
    return Response(status, (JSON_TYPE, *headers), body, len(body))


class ErrorText(msgspec.Struct, frozen=True):
    """The description of an error in a JSON response. Programs should test `code`; `message` is for people."""

    code: str
    message: str
    request_id: str


class ErrorBody(msgspec.Struct, frozen=True):
    """The body of an error response."""

    error: ErrorText


def error_response(error: AmberioError, request_id: str, headers: HeaderPairs = ()) -> Response:
    """Return the JSON response for an error (docs/reference/apis.md), with the error's status and code.

    If the error has no message, the first line of its class's docstring is sent.
    """
    if error.outcome is not None:
        headers += (("x-amberio-outcome", error.outcome),)
    if error.retry_after_s is not None:
        headers += (("Retry-After", str(error.retry_after_s)),)
    if isinstance(error, Denied):
        headers += error.headers
    if isinstance(error, MethodNotAllowed):
        headers += (("Allow", ", ".join(error.allowed)),)
    text = str(error) or (type(error).__doc__ or error.code).strip().splitlines()[0]
    return json_response(error.status, ErrorBody(ErrorText(error.code, printable(text), request_id)), headers)


async def respond_to(request: Request, operation: Operation) -> Response:
    """Run an operation's handler, and return its response.

    Errors are not raised, but returned as by `failure_response`.
    """
    ARRIVAL.set(arrival := Arrival(request.received_ms, request.method))
    if directives := request.headers.get(b"cache-control"):
        arrival.max_age_s = _max_age_s(directives.lower())
    named = None
    if client_id := request.headers.get(CLIENT_REQUEST_ID):
        CLIENT_REQUEST.set(
            named := ClientRequest(client_id[:CLIENT_REQUEST_ID_BYTES_MAX].decode(errors="backslashreplace"))
        )
    try:
        return await operation.handle(request)
    except Exception as error:
        return failure_response(request, operation, error)
    finally:
        arrival.at_ms = 0
        if named is not None:
            named.is_finished = True


def failure_response(request: Request, operation: Operation, error: Exception) -> Response:
    """Return the JSON response for an exception of an operation's handler. Call this in the `except` clause.

    Any exception other than an AmberioError is logged, and gets the status 500.
    """
    if isinstance(error, AmberioError):
        drop_tracebacks(error)
        return error_response(error, request.request_id)
    log.exception("request failed", operation=operation.name, path=request.path, request_id=request.request_id)
    return error_response(InternalError("an unexpected error; see the log for the traceback"), request.request_id)


def _max_age_s(directives: bytes) -> int | None:
    """Return the maximum age that a request's Cache-Control allows, if it sets one (RFC 9111, section 5.2.1)."""
    if b"no-cache" in directives:
        return 0
    return int(found[1]) if (found := re.search(rb"max-age=([0-9]{1,9})\b", directives)) else None


async def read_body(request: Request, limit_bytes: int) -> bytes:
    """Read a request's whole body into memory, counting it against the node's memory budget for documents.

    Authenticate and authorize the request first, if possible. A small body that has already arrived is returned without
    any check.

    Raises:
        TooLarge: A streamed body exceeds `limit_bytes`. An announced length is checked before reading.
        Overloaded: The budget has no space for the body.
    """
    body = request.body
    if isinstance(body, bytes):
        return body
    if body.size_bytes is not None and body.size_bytes > limit_bytes:
        raise TooLarge(f"the body has {body.size_bytes} bytes; at most {limit_bytes} are allowed here")
    await reserve("body", limit_bytes if body.size_bytes is None else body.size_bytes)
    return await body.read_all(limit_bytes)


def note_object_read(request: Request) -> None:
    """Record whether a request for an object is certain to need the whole body.

    That is true of a GET without Range, If-None-Match or If-Modified-Since. A lookup at an origin then fetches more
    bytes at once.
    """
    if request.method == "GET" and (arrival := ARRIVAL.get()) is not None:
        arrival.reads_all = request.headers.keys().isdisjoint((b"range", b"if-none-match", b"if-modified-since"))
