"""The table of the S3 operations that have special handlers in a shared bucket, and the checks common to them.

All other operations concern the bucket's own configuration, such as its policy, and are served as usual.
"""

from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.access.acl import PRIVATE
from impl.api.http.exchange import Response
from impl.api.s3 import cached
from impl.api.s3.cached import shared_bucket
from impl.api.s3.call import Handle, S3Call, by_component, owner_of, xml_response
from impl.api.s3.object import object_keys, objects
from impl.api.s3.object.lists import objects_v1, objects_v2
from impl.api.s3.shared import deletes, lists, reads, writes
from impl.api.s3.shared.forwarding import headers_of, passed_on, query_of, require_checked
from impl.api.s3.wire import acls, sse
from impl.api.s3.wire.requests import RestoreRequest
from impl.base.requester import requested_max_age_s
from impl.base.s3_errors import AccessControlListNotSupported, AccessDenied, NoSuchKey, NotImplementedByS3
from impl.origin.remote.client.requests import OriginRequest, content_md5

STREAMED: Final = frozenset({"PutObject", "UploadPart"})
"""The operations whose bodies flow to the origin while they arrive, and so must arrive no faster than that."""
_NO_ACLS: Final = "Objects in a shared bucket have no ACLs; use a bucket policy."
_OWNERS_ONLY: Final = ("private", "bucket-owner-full-control")
_UNPROBED: Final = ("x-amz-if-match-size", "x-amz-if-match-last-modified-time", "x-amz-if-match-initiated-time")
"""The conditional headers that a shared bucket always refuses, because most stores ignore them."""


async def serve(operation: str, call: S3Call) -> Response:
    """Check and serve an authorised call on a shared bucket. `operation` must be a key of HANDLERS.

    Raises:
        InvalidArgument: The object's key is reserved, or the origin could misinterpret it.
        AccessDenied: The call is a write, and the origin is attached read-only.
        AccessControlListNotSupported: A write asks for an ACL that grants access to others.
        NotImplementedByS3: A write has a condition that the origin might ignore.
    """
    origin = call.found.origin
    assert origin is not None
    is_write = call.request.method not in ("GET", "HEAD") and operation != "SelectObjectContent"
    if call.target.key is not None:
        cached.check_key(origin, call.key, is_write=is_write and operation != "RestoreObject")
    for names in (sse.CUSTOMER, sse.SOURCE):
        object_keys.given_key(call, names)
    if is_write:
        if origin.is_read_only:
            raise AccessDenied("Access Denied: this bucket is attached to its origin read-only.")
        if not call.headers.keys().isdisjoint(acls.HEADERS) and call.headers.get("x-amz-acl") not in _OWNERS_ONLY:
            raise AccessControlListNotSupported(_NO_ACLS)
        objects.write_condition(call)
        for header in ("If-Match", "If-None-Match"):
            if header.lower() in call.headers:
                require_checked(origin, f"{operation} {header}")
        if unprobed := [name for name in _UNPROBED if name in call.headers]:
            raise NotImplementedByS3(f"A shared bucket does not offer {unprobed[0]}; nothing was done.")
    return await HANDLERS[operation](call)


async def _pass_on(sub_resource: str, call: S3Call) -> Response:
    """Forward to the origin a request that neither changes an object nor reveals its current version."""
    request = OriginRequest(call.request.method, call.target.key, query_of(call, sub_resource), headers_of(call))
    return await passed_on(call, (await shared_bucket(call).call(request))[0])


async def _show(sub_resource: str, call: S3Call) -> Response:
    """Forward to the origin a request that reads an object's properties, such as its tags."""
    response = await shared_bucket(call).bypass(
        OriginRequest("GET", call.key, query_of(call, sub_resource), headers_of(call))
    )
    response.document = await response.read_all()
    return await passed_on(call, response)


async def _amend(sub_resource: str, call: S3Call) -> Response:
    """Forward to the origin a request that changes an object's properties, and refresh its entry."""
    document = await call.document(required=False)
    await call.recheck_bucket()
    headers = headers_of(call) | (content_md5(document) if document else {})
    request = OriginRequest(call.request.method, call.key, query_of(call, sub_resource), headers, document)
    return await passed_on(call, await shared_bucket(call).change(request))


async def _restore(call: S3Call) -> Response:
    """Forward RestoreObject to the origin.

    The document is parsed first in order to refuse an OutputLocation, to which the origin would write.
    """
    call = replace(call, read_ahead=await call.document())
    await call.read(RestoreRequest)
    return await _amend("restore", call)


async def _get_acl(call: S3Call) -> Response:
    status = "bypass"
    if query := query_of(call):
        (await shared_bucket(call).bypass(OriginRequest("HEAD", call.key, query))).close()
    else:
        found = await shared_bucket(call).lookup(call.key, None, requested_max_age_s())
        if found.description.etag is None:
            raise NoSuchKey(Key=call.key)
        status = found.status
    return xml_response(acls.policy_of(owner_of(call.found.owner), PRIVATE), ((cached.STATUS, status),))


async def _put_acl(call: S3Call) -> Response:
    raise AccessControlListNotSupported(_NO_ACLS)


HANDLERS: Final[dict[str, Handle]] = {
    "GetObject": reads.get,
    "HeadObject": reads.get,
    "SelectObjectContent": by_component("SelectObjectContent"),
    "PutObject": writes.put,
    "PostObject": writes.post,
    "CopyObject": writes.copy,
    "DeleteObject": deletes.one,
    "DeleteObjects": deletes.many,
    "ListObjects": partial(objects_v1, list_keys=lists.keys),
    "ListObjectsV2": partial(objects_v2, list_keys=lists.keys),
    "ListObjectVersions": lists.versions,
    "ListMultipartUploads": lists.uploads,
    "CreateMultipartUpload": partial(_pass_on, "uploads"),
    "UploadPart": writes.upload_part,
    "UploadPartCopy": writes.copy_part,
    "CompleteMultipartUpload": writes.complete,
    "AbortMultipartUpload": writes.abort,
    "ListParts": partial(_pass_on, ""),
    "GetObjectAttributes": partial(_show, "attributes"),
    "GetObjectTagging": partial(_show, "tagging"),
    "PutObjectTagging": partial(_amend, "tagging"),
    "DeleteObjectTagging": partial(_amend, "tagging"),
    "GetObjectRetention": partial(_show, "retention"),
    "PutObjectRetention": partial(_amend, "retention"),
    "GetObjectLegalHold": partial(_show, "legal-hold"),
    "PutObjectLegalHold": partial(_amend, "legal-hold"),
    "RestoreObject": _restore,
    "GetObjectAcl": _get_acl,
    "PutObjectAcl": _put_acl,
    "GetBucketVersioning": partial(_pass_on, "versioning"),
    "GetObjectLockConfiguration": partial(_pass_on, "object-lock"),
}
