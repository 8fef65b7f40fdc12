"""DeleteObject and DeleteObjects, with their conditions ("How to perform conditional deletes", Amazon S3 User Guide).

If-Match requires an object: if there is none, the response is NoSuchKey. The other two conditions, which AWS has for
directory buckets only, exclude other objects: if there is none, they hold. All apply to the current version.
"""

import asyncio
from collections import defaultdict
from typing import Final

import structlog

from impl.access.names import action_on
from impl.api.http import conditions
from impl.api.http.arguments import is_number
from impl.api.http.exchange import Response
from impl.api.s3 import versions
from impl.api.s3.call import S3Call, xml_response
from impl.api.s3.object.objects import refuse, write_condition
from impl.api.s3.wire.error_responses import describe as error_response
from impl.api.s3.wire.names import check_key
from impl.api.s3.wire.requests import Delete, DeleteTarget
from impl.api.s3.wire.responses import DeletedEntry, DeleteResult, NotDeleted
from impl.base.errors import AmberioError
from impl.base.model import Head
from impl.base.request_audit import note_refused
from impl.base.s3_errors import (
    AccessDenied,
    InvalidArgument,
    NoSuchKey,
    NotImplementedByS3,
    OperationAborted,
    PreconditionFailed,
)
from impl.node.interface import Written
from impl.protocol.change import recorded
from impl.protocol.operations import NO_CONDITION, Condition
from impl.services.objects.versions import delete_current, number_to_delete
from impl.services.rules.bucket import object_path

CONCURRENCY: Final = 16
TRIES_MAX: Final = 16
"""The maximum number of attempts at a conditional delete that conflicts with other writes of the object."""
_SIZE: Final = "x-amz-if-match-size"
_MODIFIED: Final = "x-amz-if-match-last-modified-time"

log = structlog.get_logger(__name__)


async def one(call: S3Call) -> Response:
    """Serve DeleteObject. In a versioned bucket, it adds a delete marker unless a version is named.

    Deleting a missing object is not an error, unless the request has If-Match.
    """
    target = _target(call)
    version = versions.requested(call.arguments)
    written = await _delete(call, target, version, write_condition(call), call.write_id(target))
    call.request.written = written
    return Response(204, versions.headers_of_delete(call.found, written, version))


async def many(call: S3Call) -> Response:
    """Serve DeleteObjects. Each key is authorised and deleted separately, and has its own outcome in the response.

    Equal entries are executed once, and share their outcome. Otherwise their writes would push each other's ids out of
    the key's head, and the batch would take itself for a late attempt (impl/protocol/write_ids.py).
    """
    batch = await call.read(Delete)
    await call.recheck_bucket()
    slots = asyncio.Semaphore(CONCURRENCY)
    of_key = defaultdict[str, asyncio.Lock](asyncio.Lock)  # or a batch could overflow a path's queue by itself
    batch_id = call.write_id(batch.objects)
    targets = list(dict.fromkeys(batch.objects))
    refusals = [await refusal_of(call, target) for target in targets]

    async def delete(place: int, target: DeleteTarget, refusal: NotDeleted | None) -> DeletedEntry | NotDeleted:
        if refusal is not None:
            return refusal
        # by position, as several targets may name the same key
        write_id = None if batch_id is None else f"{batch_id} {place}"
        async with of_key[target.key], slots:
            try:
                await call.buckets.guard.require_same(call.found)  # A long batch may outlast its bucket.
                return await _delete_member(call, target, write_id)
            except Exception as error:  # the others have their own outcomes, and may be deleted already
                return not_deleted(target, error)

    members = enumerate(zip(targets, refusals, strict=True))
    outcomes = await asyncio.gather(*(delete(place, *member) for place, member in members))
    outcome_of = dict(zip(targets, outcomes, strict=True))
    results = [outcome_of[target] for target in batch.objects]
    deleted = [result for result in results if isinstance(result, DeletedEntry) and not batch.quiet]
    return batch_response(deleted, [result for result in results if isinstance(result, NotDeleted)])


def batch_response(deleted: list[DeletedEntry], failed: list[NotDeleted]) -> Response:
    """Return the response to a DeleteObjects, and report the keys to which access was denied to the audit log."""
    note_refused([entry.key for entry in failed if entry.code == AccessDenied.code])
    return xml_response(DeleteResult(deleted, failed))


async def _delete_member(call: S3Call, target: DeleteTarget, write_id: str | None) -> DeletedEntry:
    condition = NO_CONDITION
    if target.etag == "*":
        condition = Condition("exists")
    elif target.etag is not None:
        condition = Condition("etag_is", target.etag)
    version = None if target.version_id is None else versions.read(target.version_id)
    try:
        written = await _delete(call, target, version, condition, write_id)
    except NoSuchKey:
        if call.authorizer is not None:
            call.authorizer.require_to_see_absence(target.key)
        raise
    marker = versions.marker_of(written, version)
    return DeletedEntry(target.key, target.version_id, True if marker else None, marker)


async def _delete(
    call: S3Call, target: DeleteTarget, version: str | None, condition: Condition, write_id: str | None
) -> Written:
    has_more = target.size_bytes is not None or target.modified_at_s is not None
    if version is not None and (has_more or condition != NO_CONDITION):
        raise NotImplementedByS3("A delete that names a version cannot have a condition; leave one of them out.")
    # A permission that an object's ACL or tags grant must hold for the very head that the condition is checked against.
    if version is not None or not (has_more or call.deferred):
        written = await _write(call, target.key, version, condition, write_id)
        refuse(target.key, condition, written)
        return written
    for _ in range(TRIES_MAX):
        path = object_path(call.bucket, target.key)
        head = await call.head(path)
        if recorded(head, write_id) is None:
            _check(target, condition, head)
        unchanged = Condition("generation_is", generation=head.generation if head is not None else 0)
        written = await _write(call, target.key, version, unchanged, write_id)
        if written.outcome != "refused":
            return written
    raise OperationAborted()


async def _write(call: S3Call, key: str, version: str | None, condition: Condition, write_id: str | None) -> Written:
    path, bucket, node = object_path(call.bucket, key), call.found, call.writer
    if version is not None:
        bypass = call.bypasses_governance(key)
        call.request.bypasses |= bypass
        number = await number_to_delete(call.node, path, version, write_id)
        return await node.delete(path, condition=condition, write_id=write_id, version=number, bypass=bypass)
    written = await delete_current(node, bucket, path, condition=condition, write_id=write_id)
    if written.marker and written.outcome != "refused":
        await call.buckets.guard.revalidate(bucket, path, written, call.request.request_id)
    return written


async def refusal_of(call: S3Call, target: DeleteTarget) -> NotDeleted | None:
    """Return the error entry for a member of a batch delete that is invalid or forbidden, or None if it is allowed.

    Evaluating a policy for each key can be slow, so this function first yields to the event loop if there may be one.
    """
    if call.found.documents.policy or not call.verified.identity.principal.is_account:
        await asyncio.sleep(0)
    try:
        check_key(target.key)
        call.require(action_on("s3:DeleteObject", target.version_id), target.key, target.version_id, target.etag)
        if target.etag not in (None, "*"):
            call.require("s3:GetObject", target.key)  # a refusal reveals the object's etag
    except AmberioError as error:
        return not_deleted(target, error)
    return None


def not_deleted(target: DeleteTarget, error: Exception) -> NotDeleted:
    """Return the error entry for a member of a batch delete that has failed. Unexpected errors are also logged."""
    if not isinstance(error, AmberioError):
        log.error("a key in a batch delete failed", key=target.key, exc_info=error)
    failure = error_response(error)
    return NotDeleted(target.key, target.version_id, failure.code, failure.message)


def _target(call: S3Call) -> DeleteTarget:
    """Return the key, version and conditions of a DeleteObject.

    Raises InvalidArgument for a malformed size or date, and NotImplementedByS3 for If-None-Match.
    """
    if "if-none-match" in call.headers:
        raise NotImplementedByS3(Header="If-None-Match")
    size, modified = call.headers.get(_SIZE), call.headers.get(_MODIFIED)
    if size is not None and not is_number(size):
        raise InvalidArgument(f"{_SIZE} must be a number of bytes", ArgumentName=_SIZE, ArgumentValue=size[:80])
    modified_at_s = None if modified is None else conditions.http_date_s(modified)
    if modified is not None and modified_at_s is None:
        raise InvalidArgument(f"{_MODIFIED} must be an HTTP date", ArgumentName=_MODIFIED, ArgumentValue=modified[:80])
    return DeleteTarget(
        call.key,
        call.arguments.get("versionId"),
        call.headers.get("if-match"),
        None if size is None else int(size),
        modified_at_s,
    )


def _check(target: DeleteTarget, condition: Condition, head: Head | None) -> None:
    """Raise NoSuchKey or PreconditionFailed unless the conditions of a delete hold for this head."""
    if head is None or head.deleted:
        if condition != NO_CONDITION:
            raise NoSuchKey(Key=target.key)
        return
    if condition.kind == "etag_is" and condition.etag != head.etag:
        raise PreconditionFailed(Condition="If-Match")
    if target.size_bytes not in (None, head.size_bytes):
        raise PreconditionFailed(Condition=_SIZE)
    if target.modified_at_s not in (None, head.modified_ms // 1000):
        raise PreconditionFailed(Condition=_MODIFIED)
