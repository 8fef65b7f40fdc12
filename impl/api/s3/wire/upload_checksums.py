"""The checksum of a multipart upload, from those of its parts. Pure.

A client can choose the algorithm and type when it creates the upload. The default is S3's: CRC64NVME over the whole
object. With the default, parts may also have a checksum of another algorithm. See "Checking object integrity in Amazon
S3".
"""

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from impl.api.s3.wire import checksums, metadata
from impl.api.s3.wire.checksums import Algorithm, Checksum, ChecksumType, Declared
from impl.api.s3.wire.requests import CompletePart
from impl.base.model import PART_CHECKSUMS, Attributes, Head
from impl.base.s3_errors import BadDigest, InvalidPart, InvalidRequest
from impl.base.summary import CHECKSUM_TYPE

_KIND: Final = "upload-checksum"
OF_PARTS_BYTES_MAX: Final = 16 * 1024
"""The maximum size of the part checksums kept in an object's head, which every listing reads.

This is enough for 1,820 parts with CRC32, or 364 with SHA256.
"""


class UploadChecksum(msgspec.Struct, frozen=True):
    """The algorithm and type of the checksum that a multipart upload's object will have.

    `is_named` is true if the client chose them, and false for the default.
    """

    algorithm: Algorithm
    type: ChecksumType
    is_named: bool


DEFAULT: Final = UploadChecksum(Algorithm.CRC64NVME, ChecksumType.FULL_OBJECT, False)


def of_kind(named: tuple[Algorithm, ChecksumType] | None) -> Attributes:
    """Return the attributes that store the checksum algorithm and type chosen for a new upload. None gives ()."""
    return () if named is None else ((_KIND, f"{named[0].value} {named[1].value}"),)


def kind_of(upload: Head) -> UploadChecksum:
    """Return the checksum algorithm and type of a multipart upload. The default is a full-object CRC64NVME."""
    kept = dict(upload.attributes).get(_KIND)
    if kept is None:
        return DEFAULT
    algorithm, _, type_name = kept.partition(" ")
    return UploadChecksum(Algorithm(algorithm), ChecksumType(type_name), True)


def without_kind(attributes: Attributes) -> Attributes:
    """Return an upload's attributes without the one that records its choice of checksum algorithm and type."""
    return tuple(pair for pair in attributes if pair[0] != _KIND)


def check_declared(kind: UploadChecksum, declared: Declared) -> None:
    """Raise InvalidRequest if a part declares a checksum algorithm other than the one chosen for its upload.

    The check needs only the headers, so it can be made before the part is received.
    """
    if kind.is_named and declared.algorithm not in (None, kind.algorithm):
        raise _mismatch(kind, declared.algorithm)


def _mismatch(kind: UploadChecksum, actual: Algorithm | None) -> InvalidRequest:
    return InvalidRequest(
        f"Checksum Type mismatch occurred, expected checksum Type: {kind.algorithm.lower()}, actual checksum Type: "
        f"{(actual or 'null').lower()}"
    )


def of_part(known: Sequence[Checksum]) -> Attributes:
    """Return the attributes that store the checksums of an uploaded part."""
    return tuple((checksum.algorithm.header, checksum.value) for checksum in known)


def known_of(part: Head) -> dict[Algorithm, Checksum]:
    """Return the stored checksums of an uploaded part by algorithm. The one that the client sent comes first."""
    by_header = {algorithm.header: algorithm for algorithm in Algorithm}
    return {by_header[name]: Checksum(by_header[name], value) for name, value in part.attributes if name in by_header}


def part_named(wanted: CompletePart, found: Mapping[int, Head]) -> Head:
    """Return the uploaded part that an entry of CompleteMultipartUpload names. `found` has the parts by number.

    Raises:
        InvalidPart: The part is missing, or its etag or checksum differs.
    """
    head, checksum = found.get(wanted.number), wanted.checksum
    if head is None or head.etag != wanted.etag:
        raise InvalidPart(PartNumber=wanted.number, ETag=wanted.etag[:200])
    if checksum is not None and known_of(head).get(checksum.algorithm) != checksum:
        raise InvalidPart(PartNumber=wanted.number, ETag=wanted.etag[:200])
    return head


def whole(
    headers: Mapping[str, str], kind: UploadChecksum, listed: Sequence[CompletePart], parts: Sequence[Head]
) -> Checksum | None:
    """Compute the checksum of a completed multipart object, and check it against the request's headers.

    `listed` has the parts as the request names them, and `parts` their stored heads. The result is None if the parts
    have no checksums because they were uploaded before there was a default.

    Raises:
        InvalidRequest: The request lacks a required part checksum, or names another type or algorithm.
        InvalidPart: A part has no checksum of the algorithm that the client chose.
        BadDigest: The client expects another checksum.
    """
    if kind.type is ChecksumType.COMPOSITE:
        _require_checksums(kind, listed)
    if headers.get(CHECKSUM_TYPE, kind.type).strip().upper() != kind.type:
        raise InvalidRequest(
            f"The upload was created using the {kind.type} checksum mode. The complete request must use the same "
            "checksum mode."
        )
    made = _joined(kind.algorithm, kind.type, parts)
    if made is None and kind.is_named:
        raise InvalidPart("A part's checksum algorithm differs from the upload's.")
    expected = [algorithm for algorithm in Algorithm if algorithm.header in headers]
    if len(expected) > 1:
        raise InvalidRequest("Expecting a single x-amz-checksum- header. Multiple checksum Types are not allowed.")
    if expected:
        _check(checksums.read_value(expected[0], headers[expected[0].header], of_upload=True), kind, made, parts)
    return made


def of_parts(kind: UploadChecksum, parts: Sequence[Head]) -> Attributes:
    """Return the attribute in which a completed object keeps the checksums of its parts.

    The result is empty unless the object's checksum is composite and the values fit into OF_PARTS_BYTES_MAX.
    """
    if kind.type is not ChecksumType.COMPOSITE:
        return ()
    joined = " ".join(known_of(part)[kind.algorithm].value for part in parts)
    return ((PART_CHECKSUMS, joined),) if len(joined) <= OF_PARTS_BYTES_MAX else ()


def parts_in(attributes: Attributes) -> dict[int, Checksum]:
    """Return the part checksums in an object's attributes, by position from 1, or {} if none were kept."""
    if (of_all := metadata.checksum_in(attributes)) is None:
        return {}
    values = dict(attributes).get(PART_CHECKSUMS, "").split()
    return {number: msgspec.structs.replace(of_all, value=value) for number, value in enumerate(values, 1)}


def _require_checksums(kind: UploadChecksum, listed: Sequence[CompletePart]) -> None:
    for part in listed:
        if part.checksum is None:
            raise InvalidRequest(
                f"The upload was created using a {kind.algorithm.lower()} checksum. The complete request must include "
                f"the checksum for each part. It was missing for part {part.number} in the request."
            )


def _joined(algorithm: Algorithm, checksum_type: ChecksumType, parts: Sequence[Head]) -> Checksum | None:
    """Return the combined checksum of the parts, or None if one of them lacks a checksum of this algorithm."""
    known = [(known_of(part).get(algorithm), part.size_bytes) for part in parts]
    present = [(checksum, size_bytes) for checksum, size_bytes in known if checksum is not None]
    if len(present) < len(known):
        return None
    if checksum_type is ChecksumType.COMPOSITE:
        return checksums.composite([checksum for checksum, _ in present])
    return checksums.full_object(present)


def _check(expected: Checksum, kind: UploadChecksum, made: Checksum | None, parts: Sequence[Head]) -> None:
    """Raise BadDigest unless the object has the expected checksum, whose suffix `-<parts>` is optional.

    Raise InvalidRequest if the expected algorithm cannot be checked for this upload.
    """
    if expected.algorithm is not kind.algorithm:
        if kind.is_named:
            raise _mismatch(kind, expected.algorithm)
        is_full = expected.type is ChecksumType.FULL_OBJECT and checksums.is_linear(expected.algorithm)
        made = _joined(expected.algorithm, ChecksumType.FULL_OBJECT if is_full else ChecksumType.COMPOSITE, parts)
    if made is None:
        raise InvalidRequest(
            f"The parts were uploaded without {expected.algorithm} checksums, so that of the object cannot be checked; "
            "name the algorithm when the upload is created."
        )
    digest, _, count = expected.value.partition("-")
    if digest != made.value.partition("-")[0] or count not in ("", str(len(parts))):
        raise BadDigest(
            f"The {expected.algorithm} you specified did not match the calculated checksum.",
            ExpectedDigest=expected.value,
            CalculatedDigest=made.value,
        )
