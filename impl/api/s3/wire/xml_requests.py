"""Parses the XML that clients send. Entity bombs and oversized documents are refused before a tree is built.

Parsing is strict, like S3's schemas: an unknown element may be a condition that we would ignore.
"""

import re
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from itertools import pairwise
from typing import Final
from xml.etree.ElementTree import Element

from impl.access.acl import Grant
from impl.api.s3.wire.checksums import Algorithm, read_value
from impl.api.s3.wire.shapes import (
    CompletePart,
    CorsRule,
    CreateBucket,
    DeleteRequest,
    DeleteTarget,
    Tag,
    VersioningStatus,
)
from impl.api.s3.wire.tags import BUCKET_TAGS_MAX, check_tags
from impl.api.s3.wire.xml_tree import children_of, malformed, name_of, parse, required, rooted, text_of
from impl.s3_errors import (
    IllegalVersioningConfigurationException,
    InvalidPartOrder,
    MalformedACLError,
    MalformedXML,
    NotImplementedByS3,
)

PARTS_MAX: Final = 10_000
DELETES_MAX: Final = 1000
COMPLETE_BYTES_MAX: Final = 4 * 1024 * 1024
DELETE_BYTES_MAX: Final = 2 * 1024 * 1024
CORS_BYTES_MAX: Final = 64 * 1024
SMALL_BYTES_MAX: Final = 64 * 1024
"""The size limits of documents, by type; a reader on a socket must stop there."""

CORS_RULES_MAX: Final = 100

_XSI_TYPE: Final = "{http://www.w3.org/2001/XMLSchema-instance}type"
_ONE: Final = False
_MANY: Final = True
_CHECKSUMS: Final = {f"Checksum{algorithm}": algorithm for algorithm in Algorithm}
_PART: Final = {"PartNumber": _ONE, "ETag": _ONE} | dict.fromkeys(_CHECKSUMS, _ONE)
_IDENTITY: Final = {"ID": _ONE, "DisplayName": _ONE}


def complete_multipart_upload(body: bytes) -> tuple[CompletePart, ...]:
    """The parts to join, in ascending order. Raises MalformedXML, InvalidPartOrder, InvalidRequest (checksums)."""
    root = parse(body, COMPLETE_BYTES_MAX, PARTS_MAX * 8)
    found = children_of(rooted(root, "CompleteMultipartUpload"), {"Part": _MANY})
    parts = tuple(map(_complete_part, found["Part"]))
    if not 1 <= len(parts) <= PARTS_MAX:
        raise malformed(f"it names {len(parts)} parts; 1 to {PARTS_MAX} are allowed")
    if any(later.number <= earlier.number for earlier, later in pairwise(parts)):
        raise InvalidPartOrder()
    return parts


def _complete_part(part: Element) -> CompletePart:
    found = children_of(part, _PART)
    number = _whole_number(required(found, "PartNumber", "Part"), PARTS_MAX)
    if number == 0:
        raise malformed(f"PartNumber is 0; 1 to {PARTS_MAX} are allowed")
    etag = text_of(required(found, "ETag", "Part")).strip().strip('"')
    checksums = [(algorithm, found[name][0]) for name, algorithm in _CHECKSUMS.items() if found[name]]
    if len(checksums) > 1:
        raise malformed(f"part {number} has {len(checksums)} checksums; give one")
    return CompletePart(
        number, etag, read_value(checksums[0][0], text_of(checksums[0][1]).strip()) if checksums else None
    )


def delete(body: bytes) -> DeleteRequest:
    """What to delete, up to 1000 objects. Raises MalformedXML."""
    root = parse(body, DELETE_BYTES_MAX, DELETES_MAX * 8)
    found = children_of(rooted(root, "Delete"), {"Object": _MANY, "Quiet": _ONE})
    targets = tuple(map(_delete_target, found["Object"]))
    if not 1 <= len(targets) <= DELETES_MAX:
        raise malformed(f"it names {len(targets)} objects; 1 to {DELETES_MAX} are allowed")
    quiet = found["Quiet"]
    return DeleteRequest(targets, quiet=bool(quiet) and _boolean(quiet[0]))


def _delete_target(target: Element) -> DeleteTarget:
    known = dict.fromkeys(("Key", "VersionId", "ETag", "Size", "LastModifiedTime"), _ONE)
    found = children_of(target, known)
    key = text_of(required(found, "Key", "Object"))
    if not key:
        raise malformed("an object's Key is empty")
    return DeleteTarget(
        key,
        version_id=text_of(found["VersionId"][0]).strip() or None if found["VersionId"] else None,
        etag=text_of(found["ETag"][0]).strip().strip('"') if found["ETag"] else None,
        size_bytes=_whole_number(found["Size"][0], 2**63) if found["Size"] else None,
        modified_at_s=_moment_s(found["LastModifiedTime"][0]) if found["LastModifiedTime"] else None,
    )


def versioning_configuration(body: bytes) -> VersioningStatus:
    """Raises MalformedXML, IllegalVersioningConfigurationException without a status, NotImplementedByS3 for MFA."""
    root = rooted(parse(body, SMALL_BYTES_MAX, 10), "VersioningConfiguration")
    found = children_of(root, {"Status": _ONE, "MfaDelete": _ONE})
    if found["MfaDelete"] and text_of(found["MfaDelete"][0]).strip() != "Disabled":
        raise NotImplementedByS3("MFA delete is not offered")
    if not found["Status"]:
        raise IllegalVersioningConfigurationException()
    match text_of(found["Status"][0]).strip():
        case "Enabled":
            return "Enabled"
        case "Suspended":
            return "Suspended"
        case other:
            raise malformed(f"Status is {other[:80]!r}; use Enabled or Suspended")


def tagging(body: bytes, count_max: int) -> tuple[Tag, ...]:
    """Raises MalformedXML, and BadRequest or InvalidTag for tags that S3 would refuse."""
    root = rooted(parse(body, SMALL_BYTES_MAX, 500), "Tagging")
    tag_set = required(children_of(root, {"TagSet": _ONE}), "TagSet", "Tagging")
    return check_tags(_tags(tag_set), count_max)


def tag_resource(body: bytes) -> tuple[Tag, ...]:
    """Like `tagging`, for S3 Control's TagResource."""
    root = rooted(parse(body, SMALL_BYTES_MAX, 500), "TagResourceRequest")
    return check_tags(_tags(required(children_of(root, {"Tags": _ONE}), "Tags", "TagResourceRequest")), BUCKET_TAGS_MAX)


def _tags(tag_set: Element) -> list[Tag]:
    tags = []
    for tag in children_of(tag_set, {"Tag": _MANY})["Tag"]:
        found = children_of(tag, {"Key": _ONE, "Value": _ONE})
        tags.append(Tag(text_of(required(found, "Key", "Tag")), text_of(required(found, "Value", "Tag"))))
    return tags


def cors_configuration(body: bytes) -> tuple[CorsRule, ...]:
    """The rules as sent; `cors.check_rules` validates them. Raises MalformedXML."""
    root = rooted(parse(body, CORS_BYTES_MAX, 4000), "CORSConfiguration")
    rules = tuple(map(_cors_rule, children_of(root, {"CORSRule": _MANY})["CORSRule"]))
    if not 1 <= len(rules) <= CORS_RULES_MAX:
        raise malformed(f"it has {len(rules)} rules; 1 to {CORS_RULES_MAX} are allowed")
    return rules


def _cors_rule(rule: Element) -> CorsRule:
    lists = ("AllowedOrigin", "AllowedMethod", "AllowedHeader", "ExposeHeader")
    found = children_of(rule, {"ID": _ONE, "MaxAgeSeconds": _ONE} | dict.fromkeys(lists, _MANY))
    origins, methods, headers, exposed = (tuple(text_of(one).strip() for one in found[name]) for name in lists)
    return CorsRule(
        origins,
        methods,
        headers,
        exposed,
        max_age_s=_whole_number(found["MaxAgeSeconds"][0], 2**31) if found["MaxAgeSeconds"] else None,
        id=text_of(found["ID"][0]) if found["ID"] else None,
    )


def create_bucket_configuration(body: bytes) -> CreateBucket:
    """An empty body means the defaults. Raises MalformedXML, and NotImplementedByS3 for directory buckets."""
    if not body.strip():
        return CreateBucket()
    root = rooted(parse(body, SMALL_BYTES_MAX, 500), "CreateBucketConfiguration")
    found = children_of(root, dict.fromkeys(("LocationConstraint", "Location", "Bucket", "Tags"), _ONE))
    if found["Location"] or found["Bucket"]:
        raise NotImplementedByS3("Directory buckets are not offered")
    location = text_of(found["LocationConstraint"][0]).strip() if found["LocationConstraint"] else None
    return CreateBucket(location or None, tuple(_tags(found["Tags"][0])) if found["Tags"] else ())


def access_control_policy(body: bytes) -> tuple[str | None, list[Grant]]:
    """The owner's id, if the document has one, and the grants as they are written. Raises MalformedACLError."""
    try:
        root = rooted(parse(body, SMALL_BYTES_MAX, 2000), "AccessControlPolicy")
        found = children_of(root, {"Owner": _ONE, "AccessControlList": _ONE})
        grants = required(found, "AccessControlList", "AccessControlPolicy")
        owner = text_of(required(children_of(found["Owner"][0], _IDENTITY), "ID", "Owner")) if found["Owner"] else None
        return owner and owner.strip(), [Grant(*_grant(one)) for one in children_of(grants, {"Grant": _MANY})["Grant"]]
    except MalformedXML as error:
        raise MalformedACLError(str(error)) from None


def _grant(grant: Element) -> tuple[str, str]:
    """The grantee (id, URI or address) and the permission."""
    found = children_of(grant, {"Grantee": _ONE, "Permission": _ONE})
    grantee = required(found, "Grantee", "Grant")
    if _XSI_TYPE not in grantee.attrib:
        raise malformed("a Grantee has no xsi:type")
    who = children_of(grantee, _IDENTITY | {"URI": _ONE, "EmailAddress": _ONE})
    names = [text_of(who[name][0]).strip() for name in ("ID", "URI", "EmailAddress") if who[name]]
    if len(names) != 1:
        raise malformed("a Grantee needs one of ID, URI and EmailAddress")
    return names[0], text_of(required(found, "Permission", "Grant")).strip()


def _whole_number(element: Element, number_max: int) -> int:
    text = text_of(element).strip()
    if not re.fullmatch("[0-9]{1,20}", text) or int(text) > number_max:
        raise malformed(f"{name_of(element)} is {text[:80]!r}; a whole number up to {number_max} was expected")
    return int(text)


def _boolean(element: Element) -> bool:
    text = text_of(element).strip().lower()
    if text not in ("true", "false", "1", "0"):
        raise malformed(f"{name_of(element)} is {text[:80]!r}; true or false was expected")
    return text in ("true", "1")


def _moment_s(element: Element) -> int:
    """Seconds since the epoch, from an HTTP date or ISO 8601."""
    text = text_of(element).strip()
    try:
        moment = datetime.fromisoformat(text) if text[:1].isdigit() else parsedate_to_datetime(text)
        return int((moment if moment.tzinfo else moment.replace(tzinfo=UTC)).timestamp())
    except (ValueError, TypeError, OverflowError, IndexError):
        raise malformed(f"{name_of(element)} is {text[:80]!r}; a time was expected") from None
