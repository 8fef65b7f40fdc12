"""Admits changes that another cluster replicates to this one. `services/objects/writers.py` keeps them in order."""

from typing import Final

from msgspec.structs import replace

from impl.api.s3.call import Call
from impl.s3_errors import InvalidArgument, InvalidBucketState, InvalidRequest
from impl.services.rules.replication import STAMP_HEADER, Stamp

_NEEDS: Final = {
    "PutObject": "s3:ReplicateObject",
    "CreateMultipartUpload": "s3:ReplicateObject",
    "UploadPart": "s3:ReplicateObject",
    "CompleteMultipartUpload": "s3:ReplicateObject",
    "AbortMultipartUpload": "s3:ReplicateObject",
    "PutObjectRetention": "s3:ReplicateObject",
    "PutObjectLegalHold": "s3:ReplicateObject",
    "PutObjectTagging": "s3:ReplicateTags",
    "DeleteObject": "s3:ReplicateDelete",
}
"""What a replicated operation needs beside its own permission: otherwise any writer could evade replication."""


def stamped(call: Call, operation: str) -> Call:
    """The call with its header's stamp. Raises AccessDenied, InvalidArgument, InvalidRequest, InvalidBucketState."""
    removes = operation == "DeleteObject" and "versionId" in call.arguments
    if operation not in _NEEDS or removes or any(name.startswith(("if-", "x-amz-if-")) for name in call.headers):
        raise InvalidRequest(f"{STAMP_HEADER} is for unconditional changes that add or amend a version.")
    if "X-Amz-Signature" in call.arguments or "Signature" in call.arguments:  # its holder could have added the header
        raise InvalidRequest(f"{STAMP_HEADER} cannot be used with a presigned URL.")
    call.require(_NEEDS[operation], call.key)
    if (stamp := Stamp.of(call.headers[STAMP_HEADER])) is None:
        raise InvalidArgument(f"{STAMP_HEADER} must be SOURCE:POSITION:VERSION", ArgumentName=STAMP_HEADER)
    if not call.found.is_versioned:
        raise InvalidBucketState("Versioning must be Enabled on the destination of replication.")
    return replace(call, stamp=stamp)
