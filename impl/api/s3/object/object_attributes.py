"""GetObjectAttributes: the metadata of an object, including the parts that it was uploaded in."""

from typing import Final

from impl.api.http.arguments import is_number
from impl.api.http.exchange import Response
from impl.api.s3 import listing, versions
from impl.api.s3.call import S3Call, http_time, xml_response
from impl.api.s3.object import object_keys, objects
from impl.api.s3.object.object_keys import revealed
from impl.api.s3.wire import metadata, upload_checksums
from impl.api.s3.wire.checksums import Checksum, ChecksumType
from impl.api.s3.wire.responses import GetObjectAttributesResponse, ObjectChecksum, ObjectPart, ObjectParts
from impl.base.model import Head, part_sizes
from impl.base.s3_errors import InvalidArgument, InvalidRequest

ATTRIBUTES: Final = frozenset({"ETag", "Checksum", "ObjectParts", "StorageClass", "ObjectSize"})
_WANTED: Final = "x-amz-object-attributes"
_MOST: Final = "x-amz-max-parts"
_MARKER: Final = "x-amz-part-number-marker"


async def get(call: S3Call) -> Response:
    """Serve GetObjectAttributes, which returns the metadata that the header x-amz-object-attributes names."""
    wanted = _wanted(call)
    most = listing.max_entries(_MOST, call.headers.get(_MOST))
    marker = _marker(call)
    head = await objects.requested_version(call)
    head = revealed(head, await object_keys.of(call, head))
    attributes = GetObjectAttributesResponse(
        e_tag=head.etag if "ETag" in wanted else None,
        checksum=_checksum(head) if "Checksum" in wanted else None,
        object_parts=_parts(head, marker, most) if "ObjectParts" in wanted else None,
        storage_class=metadata.storage_class(head.attributes) if "StorageClass" in wanted else None,
        object_size=head.size_bytes if "ObjectSize" in wanted else None,
    )
    about = (("Last-Modified", http_time(head.modified_ms)), *versions.headers_of_head(call.found, head))
    return xml_response(attributes, about)


def _wanted(call: S3Call) -> frozenset[str]:
    names = frozenset(name.strip() for name in call.headers.get(_WANTED, "").split(",")) - {""}
    if not names:
        raise InvalidRequest(
            f"The {_WANTED} header specifying the attributes to be retrieved is either missing or empty"
        )
    if unknown := sorted(names - ATTRIBUTES):
        raise InvalidArgument(
            "Invalid attribute name specified.", ArgumentName=_WANTED, ArgumentValue=", ".join(unknown)[:200]
        )
    return names


def _marker(call: S3Call) -> int:
    text = call.headers.get(_MARKER, "0")
    if not is_number(text, 0, 2**31 - 1):
        raise InvalidArgument(
            f"{_MARKER} must be an integer between 0 and 2147483647", ArgumentName=_MARKER, ArgumentValue=text[:200]
        )
    return int(text)


def _checksum(head: Head) -> ObjectChecksum | None:
    """Return an object's checksum, if any, without the suffix `-<parts>`, which S3 omits only in this operation."""
    if (checksum := metadata.checksum_in(head.attributes)) is None:
        return None
    return ObjectChecksum(Checksum(checksum.algorithm, checksum.value.partition("-")[0]), checksum.type)


def _parts(head: Head, marker: int, most: int) -> ObjectParts | None:
    """Return up to `most` parts after the part number `marker`, or None if the object was not uploaded in parts.

    As in S3, single parts are listed only if the object's checksum is composite.
    """
    sizes = part_sizes(head.attributes)
    if not sizes:
        return None
    listed: list[tuple[int, int]] = []
    checksum = metadata.checksum_in(head.attributes)
    if checksum is not None and checksum.type is ChecksumType.COMPOSITE:
        listed = list(enumerate(sizes[marker : marker + most], marker + 1))
    following = listed[-1][0] if listed and listed[-1][0] < len(sizes) else None
    checksums = upload_checksums.parts_in(head.attributes)
    parts = [ObjectPart(number, size_bytes, checksums.get(number)) for number, size_bytes in listed]
    return ObjectParts(following is not None, most, following, marker, parts, len(sizes))
