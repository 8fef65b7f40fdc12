"""Requests and responses as the APIs see them, and the operations that lead from one to the other."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, Protocol

import msgspec
import structlog

from impl.access.credentials import ANONYMOUS, Identity
from impl.access.denials import Denied
from impl.access.policy_conditions import ConnectionProperties, Context, RequestProperties, Signature
from impl.api.http.body import BodyStream
from impl.base.errors import AmberioError, InternalError, MethodNotAllowed, TooLarge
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
"""The length of a stream of events, which ends with its connection."""

CLIENT_REQUEST_ID: Final = b"x-amberio-client-request-id"
CLIENT_REQUEST_ID_BYTES_MAX: Final = 100

log = structlog.get_logger(__name__)


class Span(Protocol):
    """The OpenTelemetry span of a request (`api/monitoring/spans.py`). `ids` are the fields that name it in the log."""

    ids: dict[str, str]

    def end(self, request: "Request", operation: str, status: int) -> None: ...


class Request:
    """One HTTP request. `path` and `query` are percent-encoded, as received; header names are lower-case.

    The values of a repeated header are joined by "," (RFC 9110 section 5.3), as SigV4 signs them and S3 stores
    metadata. `body` is bytes if it is small and its length was announced (then it is complete), otherwise a stream.
    `source_ip` is the peer's address, or "" if it has none. `account` is the authenticated account on the native API,
    and `bucket` the bucket that a native write goes to, if there is one. `refusal` is set when the connection layer
    itself must refuse the request; the connection is closed after the response.

    For the metrics, an API may set `operation` to a more precise name than its route has, and `error_code` to the code
    of the error. Both come from a bounded set. For the audit log, it sets `resource` if the path does not name that,
    and `details` to arguments that hold no secret.
    """

    __slots__ = (
        "account",
        "admit",
        "body",
        "bucket",
        "bypasses",
        "details",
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
        """When its head arrived, which may be long before its body."""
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
        """What a successful write did: for gRPC, which reports more of it than S3, and for the native guard."""
        self.operation: str | None = None
        self.error_code: str | None = None
        self.admit: Callable[[Identity], None] | None = None
        self.resource = self.details = ""
        self.bypasses = False
        """Whether it deletes versions in spite of any retention in governance mode. That is always audited."""

    def signed_by(self, identity: Identity) -> None:
        """Record who sent the request, once that is verified. Raises RateLimited if `admit` does."""
        self.identity, self.account = identity, identity.owner
        is_account(self.account)
        if self.admit is not None and identity.access_key_id:
            self.admit(identity)

    def properties(
        self, now_ms: int, region: str | None, signature: Signature | None = None, parameters: Context | None = None
    ) -> RequestProperties:
        """What the conditions of policies can test. Every API gets it from here; only S3's actions need `signature`."""
        referer, user_agent = self.header(b"referer"), self.header(b"user-agent")
        connection = ConnectionProperties(self.source_ip, self.is_tls, self.tls_version, referer, user_agent)
        return RequestProperties(now_ms, region, connection, signature, parameters or {})

    def origin(self, stamp: Stamp | None = None) -> Origin:
        """What notifications report of it. `stamp` marks its changes as replicated."""
        return Origin(self.operation or "", self.request_id, self.account, self.source_ip, stamp)

    @property
    def base_url(self) -> str:
        """The URL of this cluster, as the client reaches it."""
        return f"{'https' if self.is_tls else 'http'}://{self.header(b'host') or ''}"

    @property
    def is_grpc(self) -> bool:
        """Whether it was made for a gRPC call; no other request comes by HTTP/2."""
        return self.version == "2"

    def header(self, name: bytes) -> str | None:
        """The value of a header, by its lower-case name, or None."""
        value = self.headers.get(name)
        return None if value is None else value.decode("latin-1")


class Response(msgspec.Struct, frozen=True):
    """A response. `length` is the size of the body in bytes, even if it is not sent (HEAD).

    `body` is bytes, or an iterator of pieces that add up to `length`.
    """

    status: int
    headers: HeaderPairs = ()
    body: bytes | BodyPieces = b""
    length: int = 0


Handler = Callable[[Request], Awaitable[Response]]


class Right(msgspec.Struct, frozen=True):
    """Permission for `actions` on an object, or on the bucket if `key` is None. `parameters` are condition keys.

    If `bucket` is "", the actions are those of the admin API, on the whole cluster; an empty list needs no permission.
    """

    actions: tuple[str, ...]
    bucket: str
    key: str | None = None
    version_id: str | None = None
    parameters: Context = {}


RightOf = Callable[[Request], Right | None]
"""The permission that a request needs; None: it is for root keys only."""


def tls_version_of(transport: asyncio.BaseTransport) -> str | None:
    """The version of TLS on a connection, such as "1.3"; None without TLS."""
    tls = transport.get_extra_info("ssl_object")
    return None if tls is None else str(tls.version()).removeprefix("TLSv")


def for_root(request: Request) -> Right | None:
    """For operations that only root keys may use."""
    return None


class Operation(msgspec.Struct, frozen=True):
    """An operation of an API: its name in metrics and logs, the function that decides the response, and who may ask.

    `right` counts only for operations behind `impl/api/native/guard.py`.
    """

    name: str
    handle: Handler
    right: RightOf = for_root


def json_response(status: int, value: object, headers: HeaderPairs = ()) -> Response:
    """A response whose body is `value` (a msgspec.Struct) as JSON."""
    body = msgspec.json.encode(value)
    if not body.isascii():  # JSON escapes control characters itself, except those beyond ASCII
        body = printable_json(body.decode()).encode()
    return Response(status, (JSON_TYPE, *headers), body, len(body))


class ErrorText(msgspec.Struct, frozen=True):
    """Clients match on `code`; `message` is for people."""

    code: str
    message: str
    request_id: str


class ErrorBody(msgspec.Struct, frozen=True):
    """The body of an error response."""

    error: ErrorText


def error_response(error: AmberioError, request_id: str, headers: HeaderPairs = ()) -> Response:
    """The standard error response (docs/reference/native-api.md), built from the class attributes of the error."""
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
    """The response to a request; never raises. An unexpected error is logged and answered with a 500."""
    ARRIVAL.set(arrival := Arrival(request.received_ms, request.method))
    named = None
    if client_id := request.headers.get(CLIENT_REQUEST_ID):
        CLIENT_REQUEST.set(named := ClientRequest(client_id[:CLIENT_REQUEST_ID_BYTES_MAX].decode(errors="replace")))
    try:
        return await operation.handle(request)
    except AmberioError as error:
        return error_response(error, request.request_id)
    except Exception:
        log.exception("request failed", operation=operation.name, path=request.path, request_id=request.request_id)
        return error_response(InternalError("an unexpected error; see the log for the traceback"), request.request_id)
    finally:
        arrival.at_ms = 0
        if named is not None:
            named.is_finished = True


async def read_body(request: Request, limit_bytes: int) -> bytes:
    """A whole body, read under the node's budget for documents. Authenticate and authorize first, if possible.

    Raises TooLarge above the limit, before reading if the length was announced; and Overloaded.
    """
    body = request.body
    if isinstance(body, bytes):
        return body
    if body.size_bytes is not None and body.size_bytes > limit_bytes:
        raise TooLarge(f"the body has {body.size_bytes} bytes; at most {limit_bytes} are allowed here")
    await reserve("body", limit_bytes if body.size_bytes is None else body.size_bytes)
    return await body.read_all(limit_bytes)


def note_object_read(request: Request) -> None:
    """The request reads an object. If it surely needs all bytes, a lookup at an origin fetches more of them."""
    if request.method == "GET" and (arrival := ARRIVAL.get()) is not None:
        arrival.reads_all = request.headers.keys().isdisjoint((b"range", b"if-none-match", b"if-modified-since"))
