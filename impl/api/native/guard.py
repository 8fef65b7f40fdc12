"""Access control for every API except S3: checks the permission that each operation names, before it starts.

The first component of an object's path is its bucket: `photos/cat.jpg` is the key `cat.jpg` in `photos`. The owner and
the policy of that bucket decide who may access it, as they do for S3 (`impl/access/authorizer.py`). Paths outside any
bucket are for root keys only. So is every operation that names no permission, so an omission never leaves one open.
ACLs of single objects apply to S3 only, and the worst case is assumed for their tags.
"""

from collections.abc import Iterator, Sequence
from functools import partial
from typing import Final
from urllib.parse import unquote_plus

from impl.access.auth import AuthKind, Payload, PayloadKind, Verified, Verifier
from impl.access.authorizer import PAYER, Authorizer, check_owner, check_payer, require
from impl.access.policy_conditions import RequestProperties
from impl.api.http import arguments
from impl.api.http.body import BodyStream, require_digest
from impl.api.http.exchange import Handler, Operation, Request, Response, Right, RightOf
from impl.api.http.late_documents import check_again_at_end
from impl.api.http.routes import Route
from impl.api.native.inputs import BLOBS, OWNER_EXPECTED, PREFIX, check_arguments
from impl.base.errors import AmberioError, Deleted, NeverWritten, OutcomeUnknown, Overloaded
from impl.base.request_scope import claim_share
from impl.base.s3_errors import AccessDenied, InvalidRequest
from impl.config.apis import NativeSettings, is_loopback
from impl.config.monitoring import HEALTH, METRICS, MonitoringSettings
from impl.services.buckets.service import Buckets
from impl.services.rules import bucket as registers
from impl.services.rules.bucket import Bucket

ADMIN: Final = "admin_"
"""The name prefix of the admin API's operations. No setting opens them to anonymous clients."""

_WRITES: Final = frozenset({"put", "delete"})
_NODES: Final = "nodes"


class AccessGuard:
    """The access check for all APIs except S3, which authenticates and authorises requests before they run.

    `verifier` checks the credentials. `native` and `monitoring` say which operations are open to anonymous clients.
    """

    def __init__(
        self, buckets: Buckets, verifier: Verifier, native: NativeSettings, monitoring: MonitoringSettings
    ) -> None:
        self._buckets = buckets
        self._clock = buckets.clock
        self.verifier = verifier
        self._native = native
        self._monitoring = monitoring

    def guarded(self, routes: Sequence[Route]) -> tuple[Route, ...]:
        """Return copies of the routes whose operations raise AccessDenied unless the caller has their `right`.

        Operations that the settings open to anonymous clients skip this check. The operations of the native API also
        raise InvalidArgument for a query argument that they do not declare.
        """
        return tuple(route.wrapped(partial(self._operation, route.pattern.startswith(PREFIX))) for route in routes)

    def _operation(self, is_native: bool, operation: Operation) -> Operation:
        name = operation.name
        handle = self._write_in_bucket(operation.handle) if name in _WRITES else operation.handle
        handle = self._for_expected_owner(handle, operation.right)
        if name not in (HEALTH, METRICS) and not name.startswith(ADMIN):  # Operators need those in an overload.
            handle = self._within_share(handle, operation.right)
        if is_native:
            handle = _only_with(operation.arguments, handle)
        is_open = name in self._monitoring.anonymous if name in (HEALTH, METRICS) else self._native.anonymous
        is_open = is_open and not name.startswith(ADMIN)
        checked = handle if is_open else self._checked(name, handle, operation.right)
        return Operation(name, self._local_until_keys(handle, checked) if name == _NODES else checked)

    def _local_until_keys(self, unchecked: Handler, checked: Handler) -> Handler:
        """Return a handler that skips the access check for clients on this machine while the node has no access keys.

        An operator can thus see whether a new cluster has formed, at a time when nobody could authenticate.
        """

        async def local_until_keys(request: Request) -> Response:
            is_exempt = not self.verifier.keys.is_set and is_loopback(request.source_ip)
            return await (unchecked if is_exempt else checked)(request)

        return local_until_keys

    def _checked(self, name: str, handle: Handler, needs: RightOf) -> Handler:
        async def checked(request: Request) -> Response:
            try:
                return await admitted(request)
            except AccessDenied as error:
                self.verifier.add_reference(error, request.request_id)
                raise

        async def admitted(request: Request) -> Response:
            now_s = self._clock.now_ms() / 1000
            verified = await self.verifier.verify(request.method, request.path, request.query, request.headers, now_s)
            request.signed_by(verified.identity)
            if name not in _WRITES and isinstance(request.body, BodyStream):
                head = request.method, request.path, request.query, request.headers
                check_again_at_end(request, partial(self.verifier.verify, *head, now_s), self._buckets.node)
            if verified.identity.root:
                check_body(request, verified.payload)
                return await handle(request)
            right = needs(request)
            if right is not None and not right.bucket:
                self._admit_to_cluster(request, verified, right)
                check_body(request, verified.payload)
                return await handle(request)
            authorizer = await self._authorizer(request, verified, right) if right is not None else None
            if right is None:
                raise self._refusal(verified, "this is for root keys only")
            if authorizer is None:
                raise self._refusal(
                    verified, f"there is no bucket {right.bucket}, and only root keys may use paths outside buckets"
                )
            for action in right.actions:
                if not (verdict := authorizer.decide(action, right.key, right.version_id)):
                    refusal = self._refusal(verified, f"{action} in the bucket {right.bucket} is not allowed")
                    raise authorizer.refusal(verdict, str(refusal))
            if authorizer.bucket.documents.requester_pays and not name.startswith(ADMIN):
                check_payer(verified.identity, authorizer.bucket.owner, request.header(PAYER.encode()))
            check_body(request, verified.payload)
            request.bucket = authorizer.bucket
            claim_share(self._buckets.origin_id_of(authorizer.bucket, right.key))
            return await (handle(request) if name == "put" else _hiding_absence(handle, request, authorizer, right.key))

        return checked

    def _within_share(self, handle: Handler, needs: RightOf) -> Handler:
        """Wrap a handler so that every request counts against a fair share of the concurrent requests.

        This covers requests that were not authorised through a bucket, such as those of root keys.
        """

        async def within_share(request: Request) -> Response:
            if request.bucket is None:
                await self._claim_share(request, needs(request))
            return await handle(request)

        return within_share

    async def _claim_share(self, request: Request, right: Right | None) -> None:
        """Count a request against the fair share of the origin that this node last knew for its path.

        The bucket is read only before a refusal, so that an ordinary read does not need the quorum of its register.

        Raises:
            Overloaded: The share is used up.
        """
        buckets = self._buckets
        if right is None or not right.bucket:
            is_for_objects = f"{request.path}/".startswith(BLOBS)
            claim_share(buckets.default_origin_id(request.path[len(BLOBS) :]) if is_for_objects else "")
            return
        path = f"{right.bucket}/{right.key or ''}"
        try:
            claim_share(buckets.node.latest_origin_id(path) or buckets.default_origin_id(path))
        except Overloaded:
            if (bucket := await buckets.find(right.bucket)) is None:
                raise
            claim_share(buckets.origin_id_of(bucket, right.key))

    def _admit_to_cluster(self, request: Request, verified: Verified, right: Right) -> None:
        """Raise AccessDenied unless a caller without a root key is allowed all the admin actions in `right`."""
        if verified.identity.anonymous or not all(action.startswith("admin:") for action in right.actions):
            raise self._refusal(verified, f"{', '.join(right.actions) or 'this'} is not allowed")
        for action in right.actions:
            require(verified.identity, action, "*", self._properties(request, verified, right))

    def _for_expected_owner(self, handle: Handler, needs: RightOf) -> Handler:
        """Wrap a handler so that it denies a request whose x-amz-expected-bucket-owner is not the bucket's owner.

        No expected owner matches outside buckets, or for operations that only root keys may use.
        """

        async def for_expected_owner(request: Request) -> Response:
            for expected in owners_expected(request):
                if request.bucket is None and (right := needs(request)) is not None:
                    request.bucket = await self._buckets.find(right.bucket)
                check_owner(OWNER_EXPECTED.decode(), expected, "" if request.bucket is None else request.bucket.owner)
            return await handle(request)

        return for_expected_owner

    def _write_in_bucket(self, handle: Handler) -> Handler:
        """Wrap a write's handler so that it first looks up the object's bucket, and sets `request.bucket`.

        This also applies to root keys and to an open native API, because they too must preserve the versions that S3
        promises.
        """

        async def write_in_bucket(request: Request) -> Response:
            if request.bucket is None:
                name, _, key = arguments.object_path(request.path.removeprefix(BLOBS)).partition("/")
                request.bucket = await self._buckets.find(name) if key else None
                if key and request.bucket is None and len(name) <= registers.NAME_CHARS_MAX:
                    return await self._write_outside(handle, request, name)
            return await (handle(request) if request.bucket is None else self._write(handle, request, request.bucket))

        return write_in_bucket

    async def _write_outside(self, handle: Handler, request: Request, name: str) -> Response:
        """Run a write to a path whose first component, `name`, is not a bucket.

        The write is acknowledged only if no tenant's new bucket can adopt the object. If that cannot be confirmed after
        the write, OutcomeUnknown is raised.
        """
        if isinstance(request.body, BodyStream):
            request.body.before_end(partial(self._buckets.guard.require_unowned, name))
        response = await handle(request)
        if response.status in (200, 201):
            try:
                await self._buckets.guard.require_unowned(name)
            except AmberioError as error:
                raise OutcomeUnknown(f"written, but not confirmed to be outside any bucket: {error}") from error
        return response

    async def _write(self, handle: Handler, request: Request, bucket: Bucket) -> Response:
        """Run a write, and check that its bucket was not deleted or recreated while the body was arriving."""
        if isinstance(request.body, BodyStream):
            request.body.before_end(partial(self._buckets.guard.require_same, bucket))
        response = await handle(request)
        written = request.written
        if written is not None and (request.method == "PUT" or (written.marker and written.outcome != "unchanged")):
            # an object or a delete marker keeps the bucket from being deleted
            path = arguments.object_path(request.path.removeprefix(BLOBS))
            await self._buckets.guard.revalidate(bucket, path, written, request.request_id)
        return response

    async def _authorizer(self, request: Request, verified: Verified, right: Right) -> Authorizer[Bucket] | None:
        """Return the authorizer for this requester and bucket, or None if there is no such bucket."""
        bucket = await self._buckets.find(right.bucket)
        if bucket is None:
            return None
        return Authorizer(verified.identity, bucket, self._properties(request, verified, right), may_all=False)

    def _properties(self, request: Request, verified: Verified, right: Right) -> RequestProperties:
        return request.properties(self._clock.now_ms(), self.verifier.region, verified.signature, right.parameters)

    def _refusal(self, verified: Verified, reason: str) -> AccessDenied:
        if verified.kind is not AuthKind.ANONYMOUS:
            return AccessDenied(f"{reason}; the request is from the account {verified.identity.name}")
        if not self.verifier.keys.is_set:
            return AccessDenied(
                "this node has no access keys yet; an operator can add them with s3.credentials_file, or open the "
                "native API to everybody with native.anonymous"
            )
        return AccessDenied(f"{reason}; the request has no credentials: sign it with SigV4, or send a bearer token")


def _only_with(known: Sequence[str], handle: Handler) -> Handler:
    """Wrap a handler so that it refuses a request with a query argument that is not `known`."""

    async def only_with(request: Request) -> Response:
        if request.query:
            check_arguments(request.query, known)
        return await handle(request)

    return only_with


def owners_expected(request: Request) -> Iterator[str]:
    """Yield each x-amz-expected-bucket-owner of a request, from its header and (if presigned) its query."""
    if (expected := request.header(OWNER_EXPECTED)) is not None:
        yield expected
    for pair in request.query.split("&") if request.query else ():
        name, _, value = pair.partition("=")
        if unquote_plus(name).lower() == OWNER_EXPECTED.decode():
            yield unquote_plus(value)


async def _hiding_absence(
    handle: Handler, request: Request, authorizer: Authorizer[Bucket], key: str | None
) -> Response:
    """Run a handler, but raise AccessDenied for a missing object if the client may not list the key.

    As in S3, such a client must not be able to tell a missing object from a forbidden one.
    """
    try:
        response = await handle(request)
    except NeverWritten:
        authorizer.require_to_see_absence(key)
        raise
    if response.status == Deleted.status:
        authorizer.require_to_see_absence(key)
    return response


def check_body(request: Request, payload: Payload) -> None:
    """Require the request's body to have the SHA-256 that was signed, if one was.

    Raises:
        DigestMismatch: A complete body differs. A stream raises this later, when it is read to its end.
        InvalidRequest: The body is aws-chunked, which only the S3 API supports.
    """
    if payload.kind.chunked:
        raise InvalidRequest(
            "bodies in signed chunks are for S3; send it as it is, with x-amz-content-sha256 its SHA-256 or "
            f"{PayloadKind.UNSIGNED.value}"
        )
    if payload.kind is not PayloadKind.EXACT:
        return
    require_digest(request.body, "sha256", payload.sha256, "x-amz-content-sha256")
