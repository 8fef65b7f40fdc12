"""The S3 API: routes a request to its operation, authorises it, and formats errors as S3 does.

S3 serves every URL that does not start with the prefix of another API. `operations.py` finds the operation.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Final
from urllib.parse import unquote

import structlog

from impl.access.auth import Verified, Verifier
from impl.access.policy_conditions import RequestProperties
from impl.api.http.body import BodyStream
from impl.api.http.exchange import Handler, HeaderPairs, Operation, Request, Response, error_response
from impl.api.http.late_documents import check_again_at_end
from impl.api.http.routes import Route
from impl.api.s3 import policy_parameters, sequences
from impl.api.s3.access import Selector, admit, charged, masked, stamped
from impl.api.s3.access_log import ServedRequest, record
from impl.api.s3.call import XML_TYPE, Handle, S3Backend, S3Call, query_arguments, xml_response
from impl.api.s3.cors import CrossOrigin
from impl.api.s3.input_policy import moved_to_query
from impl.api.s3.object import locks
from impl.api.s3.object.objects import PUT_BYTES_MAX
from impl.api.s3.operations import S3Operation, operation_of
from impl.api.s3.shared import dispatch
from impl.api.s3.website import Websites
from impl.api.s3.wire import control, forms, lock_headers
from impl.api.s3.wire.error_responses import describe, error_xml
from impl.api.s3.wire.names import S3Resource, bucket_of_host, check_key, decode_path, target
from impl.base.errors import AmberioError, DiskFailed, OriginError, drop_tracebacks
from impl.base.request_audit import announce_change
from impl.base.request_scope import LISTING_BYTES, reserve
from impl.base.s3_errors import AccessDenied, S3Error
from impl.config.apis import S3Settings
from impl.origin.node_cache import Cache
from impl.services.buckets.service import Buckets
from impl.services.jobs.access_logs import AccessLogs
from impl.services.jobs.upload_metrics import UploadMeter
from impl.services.rules.replication import ORIGINAL_HEADER, STAMP_HEADER

OTHERS: Final = ("/_", "/internal/", "/iceberg/v1/", "/delta-sharing/v1/")
"""The URL prefixes of the other APIs."""
PATTERN: Final = r"/(?!_|internal/|iceberg/v1/|delta-sharing/v1/).*"
METHODS: Final = ("GET", "HEAD", "PUT", "POST", "DELETE", "PATCH", "OPTIONS")
FORM: Final[Selector] = ("POST", "bucket", "")
"""The selector of a form upload (PostObject), whose key and credentials are in the body."""
MAY_TAKE_LONG: Final = frozenset({"CompleteMultipartUpload", "CopyObject", "UploadPartCopy"})
"""The operations whose response begins early if they take long, as in S3 (`impl/api/http/keep_alive.py`)."""

log = structlog.get_logger(__name__)


class S3Api:
    """The S3 API of one node.

    If `verifier` has no keys, every request is denied unless `settings.anonymous` is set.

    Args:
        iam: The handler for requests in AWS's query protocol, which share the URL `/` with ListBuckets.
        of_components: The handlers that components supply, by the name of their operation.
        require_servable: A hook that may raise to interrupt a request that this process cannot serve
            (impl/server/http_workers). It is called with the operation's name and None before anything is read, and
            again with the authorised call before anything is done.
    """

    def __init__(
        self,
        buckets: Buckets,
        cache: Cache,
        settings: S3Settings,
        verifier: Verifier,
        *,
        iam: Handler,
        logs: AccessLogs,
        of_components: Mapping[str, Handle],
        require_servable: Callable[[str, S3Call | None], None] = lambda operation, call: None,
    ) -> None:
        self._require_servable = require_servable
        self._buckets = buckets
        self._node = buckets.node
        self._clock = buckets.clock
        self._settings = settings
        self._verifier = verifier
        self._iam = iam
        self._logs = logs
        self._websites = Websites(self._buckets, settings.website_domains, self._respond)
        self._cross_origin = CrossOrigin(self._buckets, lambda request: self._target_of(request).bucket)
        self.upload_meter = UploadMeter()
        self._backend = S3Backend(buckets, cache, of_components, settings, self.upload_meter)

    def routes(self) -> tuple[Route, ...]:
        """Return the route for all paths that no other API serves, and for every host that names a bucket.

        This route must come last in the route table.
        """
        operations = {method: Operation(f"s3_{method.lower()}", self.handle) for method in METHODS}
        owns_host = self._is_bucket if self._settings.domains or self._settings.website_domains else None
        return (Route(PATTERN, operations, owns_host=owns_host),)

    def _is_bucket(self, host: str) -> bool:
        return (self._websites.bucket_of(host) or bucket_of_host(host, self._settings.domains)) is not None

    def _target_of(self, request: Request) -> S3Resource:
        host = request.header(b"host") or ""
        if self._settings.website_domains and (site := self._websites.bucket_of(host)):
            return S3Resource(site, decode_path(request.path[1:]) or None)
        if control.is_request(request.path, request.headers):
            return control.target(request.path)
        return target(host, request.path, self._settings.domains)

    async def handle(self, request: Request) -> Response:
        """Authenticate, authorise and serve an S3 request. Errors are returned as responses, never raised."""
        began_s = self._clock.monotonic_s()
        seq: HeaderPairs = ()
        try:
            with sequences.Viewing(request) as view:
                response = await self._respond(request)
            seq = sequences.headers_of(view)
        except Exception as error:
            if not isinstance(error, AmberioError):
                log.exception("S3 request failed", path=request.path, request_id=request.request_id)
            response = self.refusal(request, error)
            drop_tracebacks(error)
        may_be_logged = request.bucket.documents.logging if request.bucket else response.status == AccessDenied.status
        if may_be_logged:
            await self._log_access(ServedRequest(request, response, int((self._clock.monotonic_s() - began_s) * 1000)))
        if _responds_instead_of_continue(request):
            request.keep_alive = False
        headers = self._ids(request) + seq + response.headers
        if b"origin" in request.headers:
            headers += await self._cross_origin.headers(request)
        return Response(response.status, headers, response.body, response.length)

    async def prepare_forwarding(self, request: Request) -> None:
        """Apply what `handle` asks of the client's connection to a request that an HTTP worker passes on to its node.

        The worker has the connection, so the node itself can neither throttle the body nor begin the response early.
        """
        if request.method not in ("PUT", "POST") or self._is_of_others(request):
            return
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in request.headers.items()}
        with suppress(AmberioError):  # The node reports it.
            about, arguments = self._target_of(request), query_arguments(request.query)
            headers = moved_to_query(arguments) | headers
            row = operation_of(request, about, headers, arguments)
            await self._allow_early_response(request, row, headers)
            if row.name in dispatch.STREAMED and isinstance(request.body, BodyStream):
                bucket = await self._buckets.require(about.bucket or "")
                if bucket.is_shared:
                    request.body.throttle()

    async def _allow_early_response(self, request: Request, row: S3Operation, headers: Mapping[str, str]) -> None:
        if row.name in MAY_TAKE_LONG and STAMP_HEADER not in headers:  # Replication needs the headers of the result.
            request.early_headers = (*self._ids(request), XML_TYPE, *await self._cross_origin.headers(request))

    def _is_of_others(self, request: Request) -> bool:
        is_other_path = not request.path.startswith("/") or request.path.startswith(OTHERS)
        return is_other_path and not self._is_bucket(request.header(b"host") or "")

    def _ids(self, request: Request) -> HeaderPairs:
        return ("x-amz-request-id", request.request_id), ("x-amz-id-2", self._node.node_id)

    def render_http_error(self, request: Request, error: AmberioError) -> Response:
        """Return the response to a request that the HTTP layer refused: XML for S3, and JSON for other APIs."""
        if self._is_of_others(request):
            return error_response(error, request.request_id)
        return self.refusal(request, error)

    def refusal(self, request: Request, error: Exception) -> Response:
        """Return the response for an error in S3's XML format, and record the error's code in the request."""
        self._verifier.add_reference(error, request.request_id)
        reply = describe(error)
        request.error_code = reply.code
        if isinstance(error, DiskFailed):
            request.keep_alive = False  # so that a load balancer can send the retry to another node
        headers = tuple((name.title() if not name.startswith("x-") else name, value) for name, value in reply.headers)
        if reply.status in (204, 304):
            return Response(reply.status, headers)
        resource = unquote(request.path.encode("latin-1"), errors="backslashreplace") if request.path else ""
        document = error_xml(error, resource, request.request_id, self._node.node_id)
        if control.is_request(request.path, request.headers):
            document = control.error_response(document)
        return xml_response(document, headers, reply.status)

    async def _respond(self, request: Request) -> Response:
        headers = {name.decode("latin-1"): value.decode("latin-1") for name, value in request.headers.items()}
        if request.method == "OPTIONS":
            request.operation = "s3_preflight"
            return await self._cross_origin.preflight(request)
        if self._settings.website_domains and (site := self._websites.bucket_of(headers.get("host", ""))):
            return await self._websites.respond(request, site)
        about = self._target_of(request)
        arguments = query_arguments(request.query)
        if about.bucket is None and (request.method == "POST" or "Action" in arguments):
            return await self._iam(request)
        if arguments:
            headers = moved_to_query(arguments) | headers
        row = operation_of(request, about, headers, arguments)
        request.operation = row.metric
        self._require_servable(row.name, None)
        await self._allow_early_response(request, row, headers)
        if self._settings.domains or row.place[1] == control.LEVEL:
            request.resource = _as_path(about)
        if row.place == FORM:
            call = await self._form_call(request, row, about)
        else:
            now_s = self._clock.now_ms() / 1000
            verified = await self._verified(request, now_s)
            properties = self._properties(request, row, verified, headers, arguments)
            call = S3Call(self._backend, row.inputs, request, about, arguments, headers, verified, properties)
            if request.body and row.action != "s3:PutObject":
                check_again_at_end(request, partial(self._verified, request, now_s), self._node)
        request.signed_by(call.verified.identity)
        given = call.headers
        if row.name in locks.IN_DOCUMENT:
            call = await self._with_lock_document(call, row)
        call = await admit(call, row.action)
        request.bucket = call.authorizer.bucket if call.authorizer else None
        row.inputs.check(given, arguments, request.method not in ("GET", "HEAD"))
        if lock_headers.are_in(call.headers):
            locks.check_requested(call, self._node.quorum_time().earliest_ms)
        call = stamped(call, row.name) if STAMP_HEADER in given or ORIGINAL_HEADER in given else call
        charge = charged(call)
        is_shared = request.bucket is not None and request.bucket.is_shared and row.name in dispatch.HANDLERS
        if is_shared and row.name in dispatch.STREAMED and isinstance(request.body, BodyStream):
            request.body.throttle()
        self._require_servable(row.name, call)
        if request.method not in ("GET", "HEAD"):
            await announce_change(may_bypass=lock_headers.BYPASS in call.headers and row.name.startswith("Delete"))
        if sequences.AT in given:
            await sequences.go_back(call, row.name, self._node)
        if row.name.startswith("List"):
            await reserve("listing", LISTING_BYTES * (2 if row.place[2] in ("versions", "uploads") else 1))
        try:
            served = await (dispatch.serve(row.name, call) if is_shared else row.serve(call))
        except (S3Error, OriginError) as error:
            raise masked(call, error) from None
        return Response(served.status, served.headers + charge, served.body, served.length) if charge else served

    async def _log_access(self, served: ServedRequest) -> None:
        """Add a request to its bucket's access log, if logging is on.

        A denied request has no `bucket` yet, so the bucket is looked up here.
        """
        with suppress(AmberioError):  # there is no such bucket
            about = self._target_of(served.request)
            if about.bucket is not None:
                bucket = served.request.bucket or await self._buckets.require(about.bucket)
                if bucket.documents.logging:
                    self._logs.add(bucket, record(bucket, about.key, served, self._clock.now_ms(), self._node.node_id))

    async def _verified(self, request: Request, now_s: float) -> Verified:
        self._require_keys()
        domains = self._settings.domains
        bucket = bucket_of_host(request.header(b"host") or "", domains) if domains else None
        resource: str | None = request.path if bucket is None else f"/{bucket}{request.path}"
        if control.is_request(request.path, request.headers):
            resource = None  # Signature Version 2 would not cover tagKeys
        return await self._verifier.verify(
            request.method, request.path, request.query, request.headers, now_s, resource
        )

    async def _form_call(self, request: Request, row: S3Operation, about: S3Resource) -> S3Call:
        """Read a form upload's fields, and return a call with its key, its signer, and the fields as headers."""
        assert about.bucket is not None
        self._require_keys()
        now_s = self._clock.now_ms() / 1000
        form = await forms.begin(request, self._verifier, about.bucket, PUT_BYTES_MAX, now_s)
        about = S3Resource(about.bucket, check_key(form.form.key))
        request.resource = _as_path(about)
        properties = self._properties(request, row, form.verified, form.headers, {})
        return S3Call(self._backend, row.inputs, request, about, {}, form.headers, form.verified, properties, form=form)

    def _properties(
        self, request: Request, row: S3Operation, verified: Verified, headers: dict[str, str], arguments: dict[str, str]
    ) -> RequestProperties:
        parameters = policy_parameters.of_request(row.name, row.inputs.honoured, headers, arguments)
        return request.properties(self._clock.now_ms(), self._settings.region, verified.signature, parameters)

    async def _with_lock_document(self, call: S3Call, row: S3Operation) -> S3Call:
        """Read the retention or legal hold in a call's body, and return the call with it as headers.

        As in other operations, a denial or a bad header is reported in preference to a bad body.
        """
        try:
            return await locks.with_document(call)
        except S3Error:
            await admit(call, row.action)
            row.inputs.check(call.headers, call.arguments, is_write=True)
            raise

    def _require_keys(self) -> None:
        if not self._verifier.keys.is_set and not self._settings.anonymous:
            raise AccessDenied(
                "Access Denied: this node has no access keys yet; an operator can add them with s3.credentials_file"
            )


def _as_path(about: S3Resource) -> str:
    return "/" + "/".join(filter(None, (about.bucket, about.key)))


def _responds_instead_of_continue(request: Request) -> bool:
    """Return whether a request without a body expects `100 Continue`, and gets the final response instead.

    The connection must then be closed. Otherwise botocore takes the status of this response for that of the next one
    too, and waits for the next response until it times out.
    """
    headers = request.headers
    return headers.get(b"expect", b"").lower() == b"100-continue" and headers.get(b"content-length", b"0") == b"0"
