"""Our XML responses, parsed by botocore: each field arrives under a name that AWS's model has."""

import xml.etree.ElementTree as ET
from typing import Any
from urllib.parse import quote

import msgspec
import pytest
from botocore.parsers import ResponseParserError, RestXMLParser
from hypothesis import given
from hypothesis import strategies as st
from msgspec import inspect

from impl.access.acl import PRIVATE, PUBLIC_READ
from impl.api.s3.tests.botocore_rig import MODEL, XML_TEXT, moment, parsed, present
from impl.api.s3.wire import acls, requests, responses, xml
from impl.api.s3.wire.checksums import Checksum
from impl.api.s3.wire.requests import Owner
from impl.services.rules.bucket import CorsRule, Tag

NUMBERS = st.integers(0, 253402300799999)
"""Integers that are also valid timestamps, up to the last millisecond of the year 9999."""
RESULTS = {
    "ListBuckets": responses.ListAllMyBucketsResult,
    "ListObjectVersions": responses.ListVersionsResult,
    "ListMultipartUploads": responses.ListMultipartUploadsResult,
    "ListParts": responses.ListPartsResult,
    "CreateMultipartUpload": responses.InitiateMultipartUploadResult,
    "CompleteMultipartUpload": responses.CompleteMultipartUploadResult,
    "CopyObject": responses.CopyObjectResult,
    "UploadPartCopy": responses.CopyPartResult,
    "DeleteObjects": responses.DeleteResult,
    "GetObjectAttributes": responses.GetObjectAttributesResponse,
    "GetBucketPolicyStatus": responses.PolicyStatus,
}
ENCODED = {"Key", "Prefix", "Delimiter", "KeyMarker", "NextKeyMarker"}
"""The XML elements that `encoding-type=url` applies to."""


def values(schema: Any) -> st.SearchStrategy[Any]:
    match schema:
        case inspect.Metadata():
            return values(schema.type)
        case inspect.UnionType():
            return st.one_of(*map(values, schema.types))
        case inspect.ListType():
            return st.lists(values(schema.item_type), max_size=3)
        case inspect.StructType():
            return st.builds(schema.cls, **{field.name: values(field.type) for field in schema.fields})
        case inspect.EnumType() | inspect.LiteralType():
            return st.sampled_from(list[Any](schema.cls if isinstance(schema, inspect.EnumType) else schema.values))
    scalars: dict[type, st.SearchStrategy[Any]] = {
        inspect.StrType: XML_TEXT,
        inspect.IntType: NUMBERS,
        inspect.BoolType: st.booleans(),
        inspect.NoneType: st.none(),
    }
    return scalars[type(schema)]


def as_boto(struct: Any, shape: Any, is_encoded: bool) -> dict[str, Any]:
    """Return the dict that botocore should parse from a response struct.

    Raises:
        KeyError: The struct has an element that AWS's model lacks.
    """
    members = {member.serialization.get("name", name): (name, member) for name, member in shape.members.items()}
    found: dict[str, Any] = {"Buckets": []} if "Buckets" in members else {}
    for field in msgspec.structs.fields(struct):
        given = getattr(struct, field.name)
        for each in given if isinstance(given, list) else [] if given is None else [given]:
            wire, value = field.encode_name, each
            if isinstance(each, Checksum):
                wire, value = f"Checksum{each.algorithm}", each.value
            elif wire == "Versions":
                wire = "Version" if isinstance(each, responses.VersionEntry) else "DeleteMarker"
            elif wire == "ETag" and not isinstance(struct, responses.GetObjectAttributesResponse):
                value = f'"{each}"'
            elif wire in ENCODED and is_encoded:
                value = quote(each)
            name, member = members[wire]
            is_list = member.type_name == "list"
            if isinstance(value, msgspec.Struct):
                value = as_boto(value, member.member if is_list else member, is_encoded)
            value = moment(each) if member.type_name == "timestamp" else value
            found[name] = [*found.get(name, ()), value] if is_list else value
    return found


@pytest.mark.parametrize("operation", RESULTS)
@given(data=st.data())
def test_botocore_reads_every_field_of_a_result(operation: str, data: st.DataObject) -> None:
    result = data.draw(values(inspect.type_info(RESULTS[operation])))
    shape = MODEL.operation_model(operation).output_shape
    found = RestXMLParser().parse({"body": xml.write(result), "headers": {}, "status_code": 200}, shape)
    del found["ResponseMetadata"]
    if payload := shape.serialization.get("payload"):
        found, shape = found[payload], shape.members[payload]
    assert found == as_boto(result, shape, bool(getattr(result, "encoding_type", None)))


@given(st.lists(st.builds(Tag, key=XML_TEXT, value=XML_TEXT)))
def test_tags_are_written(tags: list[Tag]) -> None:
    expected = {"TagSet": [{"Key": tag.key, "Value": tag.value} for tag in tags]}
    assert parsed("GetObjectTagging", xml.write(requests.Tagging(tuple(tags)))) == expected


TEXTS = st.lists(XML_TEXT, min_size=1, max_size=3).map(tuple)


@given(
    st.lists(
        st.builds(
            CorsRule,
            allowed_origins=TEXTS,
            allowed_methods=TEXTS,
            allowed_headers=TEXTS | st.just(()),
            expose_headers=TEXTS | st.just(()),
            max_age_s=st.none() | NUMBERS,
            id=st.none() | XML_TEXT,
        )
    )
)
def test_cors_rules_are_written(rules: list[CorsRule]) -> None:
    assert parsed("GetBucketCors", xml.write(requests.CORSConfiguration(tuple(rules)))) == present(
        CORSRules=[
            present(
                ID=rule.id,
                AllowedOrigins=list(rule.allowed_origins),
                AllowedMethods=list(rule.allowed_methods),
                AllowedHeaders=list(rule.allowed_headers),
                ExposeHeaders=list(rule.expose_headers),
                MaxAgeSeconds=rule.max_age_s,
            )
            for rule in rules
        ]
    )


@given(values(inspect.type_info(Owner)))
def test_canned_acls_are_written_as_grants(owner: Owner) -> None:
    named = present(ID=owner.id, DisplayName=owner.display_name)
    grantee = {"Type": "CanonicalUser", **named}
    full = {"Grantee": grantee, "Permission": "FULL_CONTROL"}
    everyone = {"Type": "Group", "URI": "http://acs.amazonaws.com/groups/global/AllUsers"}
    private = parsed("GetBucketAcl", xml.write(acls.policy_of(owner, PRIVATE)))
    public = parsed("GetObjectAcl", xml.write(acls.policy_of(owner, PUBLIC_READ)))
    assert private == {"Owner": named, "Grants": [full]}
    assert public["Grants"] == [full, {"Grantee": everyone, "Permission": "READ"}]


def test_a_form_upload_is_answered_without_a_namespace() -> None:
    document = ET.fromstring(xml.write(responses.PostResponse("http://h/b/k", "b", "k", "e")))
    assert [(child.tag, child.text) for child in document] == [
        ("Location", "http://h/b/k"),
        ("Bucket", "b"),
        ("Key", "k"),
        ("ETag", '"e"'),
    ]


@given(st.text(st.characters(), max_size=20))
def test_a_key_that_xml_cannot_express_is_never_written_as_another(key: str) -> None:
    body = xml.write(responses.InitiateMultipartUploadResult("b", key, "u")).decode()
    try:
        found = parsed("CreateMultipartUpload", body.encode())["Key"]
    except ResponseParserError:
        assert "&#x" in body
    else:
        assert found == key
