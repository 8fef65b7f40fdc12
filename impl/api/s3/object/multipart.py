"""Multipart uploads. An upload is a register, each part another, and completing is one write of the object.

The bytes of a part are stored in the object's slot, as parts of a body, so the head that completes the upload refers to
them without copying. A finished upload leaves only tombstones (`impl/services/objects/uploads.py`).
"""

import hashlib
from collections.abc import Sequence
from functools import partial
from typing import Final

import msgspec

from impl.api.http import conditions
from impl.api.http.exchange import Response
from impl.api.s3 import listing, policy_parameters, versions
from impl.api.s3.call import S3Call, number_argument, once_written, owner_of, write_id_of, xml_response
from impl.api.s3.object import object_keys, objects, state_headers
from impl.api.s3.object.object_keys import encryption_headers, headers_of_envelope
from impl.api.s3.object.objects import PUT_BYTES_MAX, refuse, write_condition
from impl.api.s3.wire import checksums, lock_headers, metadata, upload_checksums
from impl.api.s3.wire.bodies import CheckedBody
from impl.api.s3.wire.checksums import Algorithm, Checksum, ChecksumType
from impl.api.s3.wire.requests import PARTS_MAX, CompleteMultipartUpload, CompletePart, Owner
from impl.api.s3.wire.responses import (
    CompleteMultipartUploadResult,
    CopyPartResult,
    InitiateMultipartUploadResult,
    ListPartsResult,
    PartEntry,
)
from impl.base.model import BODY_SLOT, UPLOAD_PARTS_START, Attributes, Head, Stored, attribute, part_sizes
from impl.base.requester import note_copy_target
from impl.base.s3_errors import (
    EntityTooLarge,
    EntityTooSmall,
    InvalidArgument,
    InvalidPart,
    InvalidRange,
    InvalidRequest,
    NoSuchBucket,
    NoSuchUpload,
    PreconditionFailed,
)
from impl.base.summary import CHECKSUM_TYPE
from impl.config.tiers import UPLOAD_ID_END
from impl.node.interface import WriteResult, Written
from impl.node.versions.reading import version_of
from impl.protocol.operations import NO_CONDITION, Condition
from impl.services.objects.uploads import (
    id_start,
    part_number,
    part_path,
    upload_path,
)
from impl.services.objects.versions import GLOBAL_ID, as_first_written, version_text
from impl.services.objects.writers import replicas_of, require_new
from impl.services.rules.replication import Stamp

OBJECT_BYTES_MAX: Final = 5 * 1024**4
_OWNER: Final = "upload-owner"
_STAMP: Final = "upload-replica-of"
_COPIED: Final = (":copied", "true")
"""The attribute of a part that was copied from another object."""
_UPLOAD_ONLY: Final = (_OWNER, _STAMP, policy_parameters.UPLOAD_ATTRIBUTE)
"""The attributes of an upload that its object does not get."""
_CHECKSUM_FOLLOWS: Final = " checksum "
_BEGUN: Final = "x-amz-if-match-initiated-time"


async def create(call: S3Call) -> Response:
    """Serve CreateMultipartUpload, which records the future object's metadata and returns an upload id.

    If a PutObject of the same key would be refused, for example for lack of space, so is the upload, because its parts
    could not be stored either.
    """
    await call.node.check_free_space(call.path)
    attributes = metadata.of_request(call.headers, call.acl)
    kind = checksums.of_new_upload(call.headers)
    bucket = call.found
    seed = f"{call.node.cluster_id} {call.request.request_id} {call.buckets.clock.now_ms()}"
    upload_id = id_start(bucket.creation_id) + hashlib.sha256(seed.encode()).hexdigest()[:32]
    upload_id += UPLOAD_ID_END if call.node.is_logged(call.path) else ""
    attributes += lock_headers.of_upload(call.headers)
    attributes += ((_OWNER, call.verified.identity.owner),)
    attributes += policy_parameters.upload_attributes(call.properties.parameters)
    attributes += ((_STAMP, str(call.stamp)),) if call.stamp else ()
    attributes += upload_checksums.of_kind(kind)
    if (key := (await object_keys.for_write(call)).data_key) is not None:
        attributes += key.envelope.attributes
    await call.node.write(
        upload_path(call.bucket, call.key, upload_id),
        Stored(b"", (), 0, upload_id),
        condition=Condition("absent"),
        write_id=None,
        content_type=metadata.content_type(call.headers),
        attributes=attributes,
    )
    try:
        await call.buckets.guard.require_same(bucket)
    except NoSuchBucket:  # it was deleted meanwhile, perhaps before it could take this upload with it
        await call.buckets.uploads.end(upload_path(call.bucket, call.key, upload_id))
        raise
    if call.stamp:  # after the write: either this sees a concurrent completion, or that sees this upload
        require_new(call.path, call.stamp, await _end_outdated(call, call.stamp))
    headers = () if kind is None else (("x-amz-checksum-algorithm", kind[0].value), (CHECKSUM_TYPE, kind[1].value))
    document = InitiateMultipartUploadResult(call.bucket, call.key, upload_id)
    about = encryption_headers(call, key) + state_headers.of_upload(call, call.buckets.clock.now_ms())
    return xml_response(document, headers + about)


def initiator_and_owner(call: S3Call, upload: Head) -> tuple[Owner, Owner]:
    """Return the account that began an upload, and the upload's owner.

    The two are the same, unless the bucket's ownership controls give the object to the bucket's owner.
    """
    initiator = call.buckets.account_of(dict(upload.attributes)[_OWNER])
    of_object = metadata.acl_of(upload.attributes).writer or call.found.owner
    return owner_of(initiator), owner_of(of_object if call.found.documents.ownership else initiator)


async def upload_part(call: S3Call) -> Response:
    """Serve UploadPart, which stores one part of an upload and replaces any earlier part with the same number.

    Raises:
        NoSuchUpload: The upload does not exist, or ended while the part was arriving.
    """
    number = _part_number(call)
    upload = await _upload(call)
    kind, call = upload_checksums.kind_of(upload), await object_keys.for_part(call, upload)
    body = call.body(also=kind.algorithm)
    upload_checksums.check_declared(kind, body.declared)
    body.check_size(PUT_BYTES_MAX)
    stored, _ = await _store(call, number, body)
    headers = metadata.of_checksum(body.checksum)[:1] + encryption_headers(call, call.data_key)
    return Response(200, (("ETag", f'"{stored.etag}"'), *headers))


async def copy_part(call: S3Call) -> Response:
    """Serve UploadPartCopy, which stores an existing object, or a byte range of it, as a part of an upload.

    Raises:
        InvalidRequest: The source is encrypted, and the upload is not.
    """
    number = _part_number(call)
    upload = await _upload(call)
    kind, call = upload_checksums.kind_of(upload), await object_keys.for_part(call, upload)
    _, source = await objects.source_of(call)
    if source.key is not None and call.data_key is None:
        raise InvalidRequest(
            "The source is encrypted, but the upload is not, so the part would be stored in clear. Begin the upload "
            "with x-amz-server-side-encryption (--sse), or give the bucket a default encryption."
        )
    body = objects.reading(source, copied_span(call, source.head), kind.algorithm)
    stored, modified_ms = await _store(call, number, body, () if source.path == call.path else (_COPIED,))
    copied = CopyPartResult(modified_ms, stored.etag, body.checksum)
    return xml_response(copied, encryption_headers(call, call.data_key) + versions.headers_of_source(source.head))


async def _store(call: S3Call, number: int, body: CheckedBody, attributes: Attributes = ()) -> tuple[Stored, int]:
    """Store and record a part. Return the stored body, and the time in milliseconds that ListParts will show."""
    path = part_path(call.arguments["uploadId"], number)
    await call.buckets.quotas.reserve(call.found, path, body.size_bytes or 0)
    store_here = partial(call.node.store, call.path, inline_bytes_max=0)
    stored = await call.buckets.encryption.store(store_here, body, call.data_key, number)
    stored = msgspec.structs.replace(stored, etag=object_keys.etag_of(call, body.md5))
    return stored, await _record(call, number, stored, (*upload_checksums.of_part(body.checksums), *attributes))


async def _record(call: S3Call, number: int, stored: Stored, attributes: Attributes) -> int:
    """Write the register of a part, and return its time."""
    path = part_path(call.arguments["uploadId"], number)
    attributes = (*attributes, (BODY_SLOT, str(call.node.locate(call.path)[0])))

    async def commit(condition: Condition) -> Written:
        return await call.node.write(
            path, stored, condition=condition, write_id=None, content_type="", attributes=attributes
        )

    written = await call.buckets.quotas.commit(call.found, path, stored.size_bytes, NO_CONDITION, commit)
    try:
        await _upload(call)
    except NoSuchUpload:  # it ended while the body arrived, and may have missed this part
        await call.node.delete(path, condition=NO_CONDITION, write_id=None)
        raise
    await call.node.confirm_upload_part(call.path, stored)
    call.backend.upload_meter.part_sizes.add(stored.size_bytes)
    return written.updated_at_ms


def copied_span(call: S3Call, head: Head) -> objects.ByteRange:
    """Return the half-open byte range of the source that an UploadPartCopy copies, by default all of it.

    Raises:
        InvalidArgument: x-amz-copy-source-range is not of the form `bytes=first-last`.
        InvalidRange: The range extends beyond the source.
        EntityTooLarge: The range is larger than 5 GiB.
    """
    span: tuple[int, int] = (0, head.size_bytes)
    if (header := call.headers.get("x-amz-copy-source-range")) is not None:
        found = conditions.byte_range(header, head.size_bytes)
        if found is None or header.strip().startswith("bytes=-") or header.strip().endswith("-"):
            raise InvalidArgument(
                "The x-amz-copy-source-range value must be of the form bytes=first-last where first and last are "
                "the zero-based offsets of the first and last bytes to copy",
                ArgumentName="x-amz-copy-source-range",
                ArgumentValue=header[:200],
            )
        if found == "unsatisfiable" or found[1] != int(header.rpartition("-")[2]) + 1:
            raise InvalidRange(ActualObjectSize=head.size_bytes, RangeRequested=header[:100])
        span = found
    if span[1] - span[0] > PUT_BYTES_MAX:
        raise EntityTooLarge(ProposedSize=span[1] - span[0], MaxSizeAllowed=PUT_BYTES_MAX)
    return span


async def complete(call: S3Call) -> Response:
    """Serve CompleteMultipartUpload, which joins the listed parts into the object and ends the upload.

    A retry after a lost response gets the same response.

    Raises:
        NoSuchUpload: The upload does not exist, and the request does not repeat a recent completion.
        InvalidPart: A listed part is missing, or has another etag or checksum.
        EntityTooSmall: A part other than the last is below the minimum size.
    """
    # checksum headers describe the object, not this document
    listed = (await call.read(CompleteMultipartUpload, is_described=False)).parts
    await call.recheck_bucket()
    upload_id = call.arguments["uploadId"]
    condition = write_condition(call)
    write_id = write_id_of("complete", upload_id, [(part.number, part.etag) for part in listed])
    try:
        upload = await _upload(call)
    except NoSuchUpload:
        return await _completed_before(call, write_id)
    await object_keys.check_if_given(call, upload)
    found = await call.buckets.uploads.parts(upload_id)
    try:
        parts = [upload_checksums.part_named(wanted, found) for wanted in listed]
    except InvalidPart:
        if await _is_over(call):  # by another attempt, which deleted the parts while they were listed here
            return await _completed_before(call, write_id)
        raise
    sizes = [head.size_bytes for head in parts]
    _check_sizes(call, listed, sizes, call.backend.settings.part_bytes_min)
    etag = checksums.multipart_etag([bytes.fromhex(head.etag or "") for head in parts])
    checksum = upload_checksums.whole(call.headers, upload_checksums.kind_of(upload), listed, parts)
    write_id = _with_checksum(write_id, checksum)
    stored = Stored(None, tuple(ref for part in parts for ref in part.parts), sum(sizes), etag)
    kept = upload_checksums.without_kind(tuple(pair for pair in upload.attributes if pair[0] not in _UPLOAD_ONLY))
    kept += upload_checksums.of_parts(upload_checksums.kind_of(upload), parts)
    kept = await object_keys.completed(call, kept, zip((part.number for part in listed), sizes, strict=True))
    kept = lock_headers.completed(kept)
    if any(_COPIED in part.attributes for part in parts):
        note_copy_target(call.path)

    async def commit(condition: Condition) -> Written:
        await call.buckets.guard.require_same(call.found)
        return await call.writer.write(
            call.path,
            stored,
            condition=condition,
            write_id=write_id,
            content_type=upload.content_type,
            attributes=(*kept, *metadata.of_part_sizes(sizes), *metadata.of_checksum(checksum)),
            versioned=call.found.is_versioned,
        )

    # The size is 0 because the parts count already.
    written = await call.buckets.quotas.commit(
        call.found, call.path, 0, condition, commit, lambda earlier: earlier.write_id == write_id
    )
    refuse(call.key, condition, written)
    await call.buckets.guard.revalidate(call.found, call.path, written, call.request.request_id)
    with once_written("upload completed but not yet cleaned up"):
        await call.buckets.uploads.end(upload_path(call.bucket, call.key, upload_id))
        if call.stamp:
            await _end_outdated(call, call.stamp)
    call.backend.upload_meter.durations.add(max(0, call.buckets.clock.now_ms() - upload.updated_at_ms) / 1000)
    written = await as_first_written(call.node, call.path, written)
    return _completed(call, written, written.global_id, checksum, kept + metadata.of_part_sizes(sizes))


async def _end_outdated(call: S3Call, stamp: Stamp) -> dict[str, Stamp]:
    """Abort the key's uploads that replicate changes which it no longer accepts. Interrupted senders leave them.

    Return the result of `replicas_of`: the stamps of the key's replicated versions.
    """
    replicas = await replicas_of(call.node, call.path, await call.node.head(call.path), stamp)
    if latest := max(replicas.values(), default=None):
        async for path, upload in call.buckets.uploads.of_key(call.found, call.key):
            its = Stamp.of(attribute(upload.attributes, _STAMP))
            if its and its.source == stamp.source and its.position <= latest.position:
                await call.buckets.uploads.end(path)
    return replicas


async def _is_over(call: S3Call) -> bool:
    try:
        await _upload(call)
    except NoSuchUpload:
        return True
    return False


async def _completed_before(call: S3Call, write_id: str) -> Response:
    head = await call.head(call.path)
    for applied in head.recent if head is not None else ():
        known, _, suffix = applied.write_id.partition(_CHECKSUM_FOLLOWS)
        if known == write_id and head is not None:
            await call.node.await_origin(call.path, head, applied)
            await call.buckets.guard.revalidate(call.found, call.path, applied, call.request.request_id)
            made = head.at(applied.version) or await version_of(call.node, call.path, applied.version)
            kept = made.attributes if made is not None and made.etag == applied.etag else ()
            return _completed(call, applied, attribute(kept, GLOBAL_ID), _checksum_in(suffix), kept)
    raise NoSuchUpload(UploadId=call.arguments["uploadId"][:200])


def _completed(
    call: S3Call, written: WriteResult, global_id: str, checksum: Checksum | None, attributes: Attributes
) -> Response:
    etag = written.etag or ""
    location = call.request.base_url + call.request.path
    completed = CompleteMultipartUploadResult(
        location, call.bucket, call.key, etag, checksum, checksum.type if checksum else None
    )
    about = versions.headers_of_write(call.found, version_text(written.version, global_id), written.generation)
    about += headers_of_envelope(call, attributes)
    about += state_headers.of_write(call, sum(part_sizes(attributes)), attributes)
    return xml_response(completed, about)


async def abort(call: S3Call) -> Response:
    """Serve AbortMultipartUpload, which discards an upload and its parts.

    Raises:
        NoSuchUpload: The upload does not exist. This is no error if x-amz-if-match-initiated-time is given.
        PreconditionFailed: The upload did not begin at the time in that header.
    """
    begun = call.headers.get(_BEGUN)
    if begun is not None and conditions.http_date_s(begun) is None:
        raise InvalidArgument(f"{_BEGUN} must be an HTTP date", ArgumentName=_BEGUN, ArgumentValue=begun[:80])
    try:
        upload = await _upload(call)
    except NoSuchUpload:
        if begun is None:
            raise
        return Response(204)
    if begun is not None and conditions.http_date_s(begun) != upload.updated_at_ms // 1000:
        raise PreconditionFailed(Condition=_BEGUN)
    await call.buckets.uploads.end(upload_path(call.bucket, call.key, call.arguments["uploadId"]))
    return Response(204)


async def list_parts(call: S3Call) -> Response:
    """Serve ListParts, which returns a page of the parts of an unfinished upload, or raises NoSuchUpload."""
    upload = await _upload(call)
    await object_keys.check_if_given(call, upload)
    upload_id = call.arguments["uploadId"]
    most = listing.max_entries("max-parts", call.arguments.get("max-parts"))
    marker = (
        number_argument(call, "part-number-marker", 0, 2**31 - 1) if call.arguments.get("part-number-marker") else 0
    )
    parts: list[PartEntry] = []
    following = None
    if most and marker <= PARTS_MAX:
        page = await call.node.list(f"{UPLOAD_PARTS_START}{upload_id}/", most, part_path(upload_id, marker), False)
        parts = [_entry(path, head) for path, head in page.items]
        following = parts[-1].part_number if page.next_after is not None and parts else None
    kind = upload_checksums.kind_of(upload)
    result = ListPartsResult(
        call.bucket,
        call.key,
        upload_id,
        *initiator_and_owner(call, upload),
        storage_class=metadata.storage_class(upload.attributes),
        part_number_marker=marker,
        next_part_number_marker=following,
        max_parts=most,
        is_truncated=following is not None,
        checksum_algorithm=kind.algorithm if kind.is_named else None,
        checksum_type=kind.type if kind.is_named else None,
        part=parts,
    )
    return xml_response(result, state_headers.of_upload(call, upload.updated_at_ms))


async def _upload(call: S3Call) -> Head:
    """Return the head of the multipart upload that the call names, or raise NoSuchUpload."""
    upload_id = call.arguments["uploadId"]
    head = None if call.is_upload_missing else await call.buckets.uploads.find(call.found, call.key, upload_id)
    if head is None:
        raise NoSuchUpload(UploadId=upload_id[:200])
    return head


def _with_checksum(write_id: str, checksum: Checksum | None) -> str:
    """Append the object's checksum to the write id of a completion.

    The response to a retry needs the checksum, and the head may hold a later version by then.
    """
    return (
        write_id if checksum is None else f"{write_id}{_CHECKSUM_FOLLOWS}{' '.join(msgspec.structs.astuple(checksum))}"
    )


def _checksum_in(suffix: str) -> Checksum | None:
    if not suffix:
        return None
    algorithm, value, checksum_type = suffix.split(" ")
    return Checksum(Algorithm(algorithm), value, ChecksumType(checksum_type))


def _part_number(call: S3Call) -> int:
    if "partNumber" not in call.arguments:
        raise InvalidArgument("This operation needs a partNumber.", ArgumentName="partNumber")
    return number_argument(call, "partNumber", 1, PARTS_MAX)


def _entry(path: str, head: Head) -> PartEntry:
    checksum = next(iter(upload_checksums.known_of(head).values()), None)
    return PartEntry(part_number(path), head.updated_at_ms, head.etag or "", head.size_bytes, checksum)


def _check_sizes(call: S3Call, listed: Sequence[CompletePart], sizes: Sequence[int], least_bytes: int) -> None:
    for part, size_bytes in zip(listed[:-1], sizes, strict=False):
        if size_bytes < least_bytes:
            raise EntityTooSmall(
                ProposedSize=size_bytes, MinSizeAllowed=least_bytes, PartNumber=part.number, ETag=part.etag
            )
    if sum(sizes) > OBJECT_BYTES_MAX:
        raise EntityTooLarge(ProposedSize=sum(sizes), MaxSizeAllowed=OBJECT_BYTES_MAX)
    if call.headers.get("x-amz-mp-object-size", str(sum(sizes))) != str(sum(sizes)):
        raise InvalidRequest("The provided 'x-amz-mp-object-size' header does not match the sum of the part sizes.")
