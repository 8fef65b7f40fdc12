"""The native API for clients, under /_/api/v1 (docs/reference/apis.md)."""

from collections.abc import Callable, Mapping
from datetime import UTC, datetime
from email.utils import formatdate
from typing import Final

import msgspec

from impl.access.acl import OBJECT_ACL, PRIVATE, Acl, encode_acl
from impl.api.http import arguments, conditions
from impl.api.http.body import BodyStream, require_digest
from impl.api.http.exchange import (
    HeaderPairs,
    Operation,
    Request,
    Response,
    error_response,
    json_response,
    note_object_read,
)
from impl.api.http.routes import Route
from impl.api.native import inputs, numbered_versions
from impl.api.native.inputs import BLOBS, PAGING, PREFIX, WITH_DELETED, on_list, on_object, on_requested_path
from impl.base.errors import (
    AmberioError,
    AttachmentConflict,
    Conflict,
    Deleted,
    InvalidArgument,
    NeverWritten,
    NoQuorum,
    NotReady,
    PreconditionFailed,
    RangeNotSatisfiable,
    WriteIdReused,
)
from impl.base.model import INLINE_BODY_BYTES_MAX, WHOLE_OBJECT, Attributes, DiskStatus, Head, WholeBody
from impl.base.request_scope import LISTING_BYTES, reserve
from impl.node.interface import BodySource, Written
from impl.node.versions.reading import version_of
from impl.protocol.operations import Condition
from impl.services.buckets.service import Buckets
from impl.services.encryption.envelope import envelope_of
from impl.services.encryption.service import default_of
from impl.services.objects.versions import blob_id, delete_current, id_of, number_to_delete
from impl.services.registers import Page, visible_page

HEALTH: Final = PREFIX + "/healthz"


class PutResponse(msgspec.Struct, frozen=True, omit_defaults=True):
    path: str
    slot_id: int
    generation: int
    etag: str | None
    size_bytes: int
    committed_replicas: int
    idempotent_replay: bool = False
    version: str | None = None
    blob_id: str | None = None
    chunks_stored: int | None = None


class DeleteResponse(msgspec.Struct, frozen=True, omit_defaults=True):
    path: str
    generation: int
    committed_replicas: int
    idempotent_replay: bool = False
    version: str | None = None
    delete_marker: bool = False
    deleted: bool = False
    tombstoned: bool = False


class Item(msgspec.Struct, frozen=True):
    path: str
    generation: int
    etag: str | None
    size_bytes: int
    deleted: bool
    updated_at: str


class ListResponse(msgspec.Struct, frozen=True):
    items: list[Item]
    next_cursor: str | None


class DiskItem(msgspec.Struct, frozen=True):
    """The number and status of a disk in a health response. A full disk is still readable."""

    disk: int
    status: DiskStatus


class HealthResponse(msgspec.Struct, frozen=True, omit_defaults=True):
    """The body of a successful response to `healthz`.

    `status` is "ok", or "degraded" if a disk of the node has failed or is full, if its last reload was refused, or if
    the origin cannot be used. In the last case, `archive` is "away". `disks` is present only if the node has several
    disks, or if one is not healthy.
    """

    status: str
    node_id: str
    cluster_id: str
    incarnation: int
    disks: list[DiskItem] = []
    archive: str = ""
    epoch: int = 0
    slots_moving: int = 0


class MemberItem(msgspec.Struct, frozen=True):
    node_id: str
    address: str
    status: str
    incarnation: int | None


class NodesResponse(msgspec.Struct, frozen=True):
    nodes: list[MemberItem]


class SlotResponse(msgspec.Struct, frozen=True):
    path: str
    slot_id: int
    replicas: tuple[str, ...]
    write_quorum: int


class NativeApi:
    """The request handlers of the native API on one node.

    Set `draining` when the node is about to stop, so that its health check fails. `reload_trouble` returns a message
    while the node refuses a changed file of its configuration.
    """

    def __init__(self, buckets: Buckets, reload_trouble: Callable[[], str | None]) -> None:
        self._buckets = buckets
        self._reload_trouble = reload_trouble
        self._node = buckets.node
        self.draining = False

    def routes(self) -> tuple[Route, ...]:
        """Return the routes of the native API. They check no permissions until `AccessGuard.guarded` wraps them."""
        of_reads, of_writes = ("version", "start", "end"), ("version", "versioned")
        blob = {
            "GET": Operation("get", self.get, on_object(BLOBS, "s3:GetObject"), of_reads),
            "HEAD": Operation("head", self.get, on_object(BLOBS, "s3:GetObject"), of_reads),
            "PUT": Operation("put", self.put, on_object(BLOBS, "s3:PutObject"), of_writes),
            "DELETE": Operation("delete", self.delete, on_object(BLOBS, "s3:DeleteObject"), of_writes),
        }
        of_lists = ("prefix", "exact", *PAGING, *WITH_DELETED)
        listing = {"GET": Operation("list", self.list, on_list("s3:ListBucket"), of_lists)}
        health = {"GET": Operation("healthz", self.health), "HEAD": Operation("healthz", self.health)}
        return (
            Route(BLOBS + ".*", blob),
            Route(PREFIX + "/blobs", listing),
            Route(HEALTH, health),
            Route(PREFIX + "/nodes", {"GET": Operation("nodes", self.nodes)}),
            Route(PREFIX + "/slots/resolve", {"GET": Operation("resolve", self.resolve, on_requested_path, ("path",))}),
        )

    # -- writes

    async def put(self, request: Request) -> Response:
        """Create or replace an object with the request's body, and respond with a `PutResponse`.

        Earlier versions are kept if the bucket has versioning or, outside buckets, if the query has `versioned=true`,
        or `version=` with a number for the new version. The status is 201, or 200 for a retry that its write id
        identifies. A failed precondition, a number that is not free, or a reused write id gives an error response.
        """
        path = arguments.object_path(request.path[len(BLOBS) :])
        condition = _write_condition(request)
        query = arguments.query_arguments(request.query)
        inputs.check_write_headers(request)
        if (md5 := inputs.content_md5(request)) is not None:
            require_digest(request.body, "md5", md5, "Content-MD5")
        number = numbered_versions.requested(request, query, condition)
        is_versioned = number is not None or _is_versioned(request, query)
        attributes: Attributes = ()
        if number is not None:
            condition, attributes, conflict = await numbered_versions.claim(self._node, path, number)
        written = await self._write(request, path, condition, is_versioned, attributes)
        if number is not None and written.outcome == "refused" and not written.is_id_taken:
            return error_response(conflict, request.request_id, _version_headers(None, written.generation))
        if written.outcome == "refused" or written.is_id_taken:
            return _refused(request, path, condition, written)
        request.written = written
        made = await version_of(self._node, path, written.version) if is_versioned else None
        replayed, etag = written.outcome == "replayed", _quoted(written.etag)
        response = PutResponse(
            path,
            written.slot,
            written.generation,
            etag,
            written.size_bytes,
            written.committed_replicas,
            replayed,
            query.get("version", id_of(made or written)) if is_versioned else None,
            None if made is None else blob_id(path, made),
            None if made is None else len(made.parts),
        )
        return json_response(200 if replayed else 201, response, _version_headers(etag, written.generation))

    async def _write(
        self, request: Request, path: str, condition: Condition, is_versioned: bool, of_version: Attributes
    ) -> Written:
        """Store a request's body and write the object, applying the bucket's quota, encryption and ownership.

        The body of a versioned write is never stored inline, because the head also holds other versions. `of_version`
        has further attributes for such a write.
        """
        content_type, write_id = arguments.content_type(request.header(b"content-type")), _write_id(request)
        bucket, quotas = request.bucket, self._buckets.quotas
        body: bytes | BodySource = request.body
        if isinstance(body, BodyStream) and body.size_bytes is not None and body.size_bytes <= INLINE_BODY_BYTES_MAX:
            body = await body.read_all(INLINE_BODY_BYTES_MAX)
        writer = self._buckets.writers.into(bucket, request.origin())
        owner = bucket.writer_of(request.account) if bucket else ""
        if not (is_versioned or owner or default_of(bucket) or (bucket and bucket.documents.quota)):
            return await writer.put(path, body, condition=condition, write_id=write_id, content_type=content_type)
        source = WholeBody(body) if isinstance(body, bytes) else body
        source = await quotas.admit(bucket, path, source, lambda earlier: earlier.write_id == write_id)
        inline_bytes_max = 0 if is_versioned else INLINE_BODY_BYTES_MAX
        encryption = self._buckets.encryption
        stored, attributes = await encryption.store_in(bucket, path, source, inline_bytes_max, write_id=write_id)
        if owner:
            attributes += ((OBJECT_ACL, encode_acl(Acl(PRIVATE.grants, owner))),)

        async def commit(condition: Condition) -> Written:
            if bucket is not None:
                await self._buckets.guard.require_same(bucket)
            return await writer.write(
                path,
                stored,
                condition=condition,
                write_id=write_id,
                content_type=content_type,
                attributes=attributes + of_version,
                versioned=is_versioned,
            )

        if bucket is None:
            return await commit(condition)
        same = write_id, stored.etag
        return await quotas.commit(
            bucket, path, stored.size_bytes, condition, commit, lambda earlier: (earlier.write_id, earlier.etag) == same
        )

    async def delete(self, request: Request) -> Response:
        """Delete an object by replacing it with a tombstone, and respond with a `DeleteResponse`.

        `?version=` removes only that version, and `?versioned=true` adds a delete marker on top of all versions. A
        delete without either never exposes an older version, and in a bucket it behaves as in S3. It may be repeated.

        Raises:
            NeverWritten: The path was never written.
        """
        path = arguments.object_path(request.path[len(BLOBS) :])
        condition = _write_condition(request)
        query = arguments.query_arguments(request.query)
        inputs.check_write_headers(request)
        version = arguments.version_id(query.get("version"))
        write_id, node = _write_id(request), self._buckets.writers.into(request.bucket, request.origin())
        if version is not None:
            if arguments.flag("versioned", query.get("versioned")):
                raise InvalidArgument("a delete removes a version or adds a delete marker: give version or versioned")
            full_id = await numbered_versions.full_id(self._node, request, path, version)
            number = await number_to_delete(self._node, path, full_id, write_id)
            written = await node.delete(path, condition=condition, write_id=write_id, version=number)
        elif (is_versioned := _is_versioned(request, query)) and request.bucket is None:
            written = await node.mark(path, condition=condition, write_id=write_id, versioned=is_versioned)
        elif request.bucket is None:
            written = await node.delete(path, condition=condition, write_id=write_id, version=WHOLE_OBJECT)
        else:
            written = await delete_current(node, request.bucket, path, condition=condition, write_id=write_id)
        if written.outcome == "refused" or written.is_id_taken:
            return _refused(request, path, condition, written)
        if written.generation == 0 or await self._found_inherited(request, path, written):
            raise NeverWritten(f"{path!r} was never written")
        request.written = written
        has_version = (bool(query) or written.marker) and written.outcome != "unchanged"
        is_removed = version is not None and has_version
        response = DeleteResponse(
            path,
            written.generation,
            written.committed_replicas,
            written.outcome == "replayed",
            (version or id_of(written)) if has_version else None,
            has_version and written.marker,
            deleted=is_removed,
            tombstoned=is_removed,
        )
        return json_response(200, response, _version_headers(None, written.generation))

    async def _found_inherited(self, request: Request, path: str, written: Written) -> bool:
        """Return whether a tenant's delete found only a tombstone that is older than the tenant's bucket."""
        if written.outcome != "unchanged" or request.bucket is None or not request.account or request.identity.root:
            return False
        head = await self._node.head(path)
        return head is not None and request.bucket.inherited(head)

    # -- reads

    async def get(self, request: Request) -> Response:
        """Serve a GET or HEAD of an object, honouring conditional headers.

        `?version=` selects a version. `?start=` and `?end=`, or else a Range header, select bytes. A deleted object
        gives the error response Deleted.

        Raises:
            NeverWritten: The path was never written, or has no such version.
            AttachmentConflict: The bucket is in shared mode, and can only be read through S3.
        """
        path = arguments.object_path(request.path[len(BLOBS) :])
        query = arguments.query_arguments(request.query)
        named = arguments.version_id(query.get("version"))
        note_object_read(request)
        head, wanted = await numbered_versions.find(self._node, request, path, named)
        if head is None or head.deleted:
            await self._require_not_shared(path)
        if head is not None and request.bucket is not None and request.bucket.inherited(head):
            head = None
        if head is not None and named is not None:
            head = wanted
            if head is None:
                raise NeverWritten(f"{path!r} has no version {named}; it may be deleted")
        if head is None:
            raise NeverWritten(f"{path!r} was never written")
        version = _version_headers(_quoted(head.etag), head.generation)
        if query and head.current is not None:
            shown = numbered_versions.shown_id(request, head)
            version += (("x-amberio-version", shown), ("x-amberio-blob-id", blob_id(path, head)))
        if head.deleted:
            return error_response(Deleted(f"{path!r} is deleted"), request.request_id, version)
        version += (("Last-Modified", formatdate(head.modified_ms // 1000, usegmt=True)),)
        headers = request.headers
        verdict = conditions.evaluate_read(
            head,
            request.header(b"if-match"),
            request.header(b"if-none-match"),
            request.header(b"if-modified-since"),
            request.header(b"if-unmodified-since"),
        )
        if verdict == "not_modified":
            return Response(304, version)
        if verdict == "failed":
            error: AmberioError = PreconditionFailed(f"{path!r} is at {_quoted(head.etag)}, which the request excludes")
            return error_response(error, request.request_id, version)
        span = arguments.span(query.get("start"), query.get("end"), head.size_bytes) if query else None
        if span is None and b"range" in headers and conditions.range_applies(head, request.header(b"if-range")):
            found = conditions.byte_range(request.header(b"range"), head.size_bytes)
            if found == "unsatisfiable":
                error = RangeNotSatisfiable(f"{path!r} has {head.size_bytes} bytes; ask for a range within them")
                return error_response(error, request.request_id, (("Content-Range", f"bytes */{head.size_bytes}"),))
            span = found
        return await self._content(request, path, head, version, span)

    async def _content(
        self, request: Request, path: str, head: Head, version: HeaderPairs, span: tuple[int, int] | None
    ) -> Response:
        start, end = span or (0, head.size_bytes)
        about: HeaderPairs = (("Content-Type", head.content_type), ("Accept-Ranges", "bytes"), *version)
        if span is not None:
            about += (("Content-Range", f"bytes {start}-{end - 1}/{head.size_bytes}"),)
        status = 200 if span is None else 206
        if request.method == "HEAD" or end == start:
            return Response(status, about, b"", end - start)
        if head.body is not None and envelope_of(head.attributes) is None:
            body = head.body if span is None else head.body[start:end]
            return Response(status, about, body, end - start)
        content = await self._buckets.encryption.content(path, head)
        return Response(status, about, await content.for_response(start, end), end - start)

    async def list(self, request: Request) -> Response:
        """Respond with a page of the objects whose paths begin with the query argument `prefix`.

        The query may also have `cursor`, `limit`, `exact`, and `include_deleted` or `include_tombstoned`. The body is a
        `ListResponse`.
        """
        query = arguments.query_arguments(request.query)
        await reserve("listing", LISTING_BYTES)
        prefix = arguments.blobs_prefix(query)
        include_deleted = inputs.includes_deleted(query)

        async def read_page(after: str | None, limit: int) -> Page[Item]:
            listing = await self._node.list(prefix, limit, after, include_deleted)
            return [(path, head, _item(path, head)) for path, head in listing.items], listing.next_after

        after, limit = arguments.decode_cursor(query.get("cursor")), arguments.list_limit(query.get("limit"))
        items, after = await visible_page(read_page, request.bucket, after, limit, self._node.advanced.list_page_paths)
        if not items:
            await self._require_not_shared(prefix)
        return json_response(200, ListResponse(items, None if after is None else arguments.encode_cursor(after)))

    async def _require_not_shared(self, path: str) -> None:
        """Raise AttachmentConflict if a path is in a shared bucket, which has no registers and would seem empty."""
        name, slash, _ = path.partition("/")
        if slash and (bucket := await self._buckets.find(name)) is not None and bucket.is_shared:
            raise AttachmentConflict(f"the bucket {name} is shared with an origin; read it through S3")

    # -- the cluster, as a client may see it

    async def health(self, request: Request) -> Response:
        """Respond with a `HealthResponse` if this node can serve requests.

        Raises:
            NotReady: The node is draining, or is otherwise not ready.
            NoQuorum: The node cannot reach enough other nodes.
        """
        node = self._node
        reason = "draining: the node is about to stop" if self.draining else node.not_ready()
        if reason is not None:
            raise NotReady(reason)
        if (reason := node.no_quorum()) is not None:
            raise NoQuorum(reason)
        disks = [DiskItem(disk, status) for disk, status in node.disks().items()]
        are_healthy = all(disk.status == "healthy" for disk in disks)
        archive = "away" if node.origin_trouble() else ""
        response = HealthResponse(
            "ok" if are_healthy and not archive and not self._reload_trouble() else "degraded",
            node.node_id,
            node.cluster_id,
            node.incarnation,
            disks if len(disks) > 1 or not are_healthy else [],
            archive,
            node.membership().epoch,
            node.membership().slots_moving,
        )
        return json_response(200, response)

    async def nodes(self, request: Request) -> Response:
        """Respond with all nodes of the cluster, and their status as this node sees it."""
        members = [
            MemberItem(member.node_id, member.address, member.status, member.incarnation)
            for member in self._node.members()
        ]
        return json_response(200, NodesResponse(members))

    async def resolve(self, request: Request) -> Response:
        """Respond with the slot and the replicas of the object named by the query argument `path`.

        Clients should send their requests to the first replica listed.
        """
        encoded = [pair[5:] for pair in request.query.split("&") if pair.startswith("path=")]
        if len(encoded) != 1:
            raise InvalidArgument("give the path to resolve once, as ?path=photos/cat.jpg")
        path = arguments.object_path(encoded[0].replace("+", " "))
        slot, replicas = self._node.locate(path)
        return json_response(
            200, SlotResponse(path, slot, tuple(self._node.by_preference(replicas.nodes)), replicas.write_quorum)
        )


def _write_id(request: Request) -> str | None:
    """Return the write id to store for a request, or None if the client sent none.

    The client's id is qualified with its account and the bucket's creation id. The same id therefore means a different
    write in another account, or in a recreated bucket.
    """
    given = arguments.write_id(request.header(b"x-amberio-write-id"))
    if given is None or not request.account:
        return given
    return f"{request.account}@{request.bucket.creation_id if request.bucket else ''} {given}"


def _is_versioned(request: Request, query: Mapping[str, str]) -> bool:
    """Return whether a write creates a new version.

    In a bucket, the bucket's versioning decides. Elsewhere, the query argument `versioned` does.

    Raises:
        InvalidArgument: A version is requested in a bucket without versioning, where an S3 delete would not remove it.
    """
    is_wanted = arguments.flag("versioned", query.get("versioned"))
    if request.bucket is None:
        return is_wanted
    if is_wanted and not request.bucket.is_versioned:
        raise InvalidArgument(
            f"the bucket {request.bucket.name} keeps no versions; enable its versioning, or leave out versioned"
        )
    return request.bucket.is_versioned


def _write_condition(request: Request) -> Condition:
    return conditions.write_condition(
        request.header(b"if-match"), request.header(b"if-none-match"), request.header(b"x-amberio-if-generation")
    )


def _refused(request: Request, path: str, condition: Condition, written: Written) -> Response:
    if written.is_id_taken:
        error: AmberioError = WriteIdReused(
            f"{path!r}: this x-amberio-write-id belongs to another write, which made generation {written.generation}; "
            "nothing was written: use a new id for each write"
        )
    elif condition.kind == "generation_is":
        text = f"{path!r} is at generation {written.generation}, not {condition.generation}; read it and try again"
        error = Conflict(text)
    else:
        error = PreconditionFailed(f"{path!r} is at generation {written.generation}, which the condition excludes")
    return error_response(error, request.request_id, _version_headers(None, written.generation))


def _version_headers(etag: str | None, generation: int) -> HeaderPairs:
    pair = ("x-amberio-generation", str(generation))
    return (pair,) if etag is None else (("ETag", etag), pair)


def _quoted(etag: str | None) -> str | None:
    return None if etag is None else f'"{etag}"'


def _item(path: str, head: Head) -> Item:
    moment = datetime.fromtimestamp(head.modified_ms / 1000, UTC)
    updated_at = moment.isoformat(timespec="milliseconds").replace("+00:00", "Z")
    return Item(path, head.generation, _quoted(head.etag), head.size_bytes, head.deleted, updated_at)
