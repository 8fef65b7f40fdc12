"""Every operation in AWS's model is served or refused, and each of its inputs is classified."""

from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import Any
from urllib.parse import quote

import boto3.session
import botocore.session
import pytest

from impl.access.auth.version_2 import SIGNED_ARGUMENTS
from impl.api.http.exchange import Request
from impl.api.s3.call import query_arguments
from impl.api.s3.input_policy import EVERYWHERE
from impl.api.s3.operations import OPERATIONS, SUB_RESOURCES, S3Operation, operation_of
from impl.api.s3.tests.botocore_rig import MODEL, serialised
from impl.api.s3.tests.rig import BUCKET, S3Rig, run
from impl.api.s3.wire import sse
from impl.api.s3.wire.names import target
from impl.base.s3_errors import S3Error

SAME = {
    "GetBucketLifecycle": "GetBucketLifecycleConfiguration",
    "GetBucketNotification": "GetBucketNotificationConfiguration",
    "PutBucketLifecycle": "PutBucketLifecycleConfiguration",
    "PutBucketNotification": "PutBucketNotificationConfiguration",
    "ListDirectoryBuckets": "ListBuckets",
}
"""Operations whose requests are indistinguishable from another operation, mapped to that operation."""
NOT_AWS = {"PostObject"}
"""The operations that AWS's model omits, because only browsers use them."""
NOT_IN_MODEL = {"if-range"}
"""HTTP headers that AWS's model omits."""
ADDED = {name: set(sse.MANAGED) for name in ("UploadPart", "UploadPartCopy", "CompleteMultipartUpload")}
"""Inputs beyond the model, such as the headers that minio-go repeats."""
ADDED["SelectObjectContent"] = {"?versionId"}
CONTROL = botocore.session.get_session().get_service_model("s3control")
OF_CONTROL = {"ListTagsForResource", "TagResource", "UntagResource"}
DOCUMENT = b"<Delete><Object><Key>k</Key></Object></Delete>"


def inputs(operation: str, required: bool = False) -> Iterator[str]:
    """Yield the inputs of an operation in AWS's model, named as in `input_policy.py`."""
    shape = (CONTROL if operation in OF_CONTROL else MODEL).operation_model(operation).input_shape
    for name, member in shape.members.items() if shape else ():
        if required and name not in shape.required_members:
            continue
        where, wire = member.serialization.get("location", "body"), member.serialization.get("name", "")
        match where:
            case "querystring":
                yield f"?{wire}"
            case "header":
                yield wire.lower()
            case "headers":
                yield f"{wire.lower()}*"
            case "body" if member.type_name == "structure":
                yield from elements(member)
            case "body" if member.type_name == "list":
                yield from (f"{name}/{below}" for below in elements(member))
            case "body":
                yield "body"


def elements(shape: Any) -> Iterator[str]:
    """Yield the paths of the leaf XML elements below a shape of AWS's model."""
    if shape.type_name == "list":
        flat = shape.serialization.get("flattened")
        item = "" if flat else shape.member.serialization["name"]
        yield from (f"{item}{'/' if item and below else ''}{below}" for below in elements(shape.member))
    elif shape.type_name == "structure":
        for name, member in shape.members.items():
            at = member.serialization.get("name", name)
            yield from (f"{at}/{below}" if below else at for below in elements(member))
    else:
        yield ""


def row_for(operation: str) -> S3Operation | None:
    """Return the `S3Operation` that a request for an AWS operation is routed to, or None if it is refused."""
    http = MODEL.operation_model(operation).http
    path, _, query = http["requestUri"].partition("?")
    path = path.replace("{Bucket}", "the-bucket").replace("{Key+}", "k")
    needed = list(inputs(operation, required=True))
    query = "&".join(filter(None, (query, *(f"{name[1:]}=1" for name in needed if name[0] == "?"))))
    headers = {name: "1" for name in needed if name[0] != "?"}
    arguments = query_arguments(query)
    try:
        return operation_of(Request(http["method"], path, query, {}, "r"), target("", path, ()), headers, arguments)
    except S3Error:
        return None


def test_every_operation_of_the_model_is_served_as_itself_or_refused() -> None:
    served = {name: row.name for name in MODEL.operation_names if (row := row_for(name)) is not None}
    assert {name: row for name, row in served.items() if name != row} == SAME
    assert {row.name for row in OPERATIONS} - served.keys() == NOT_AWS | OF_CONTROL


@pytest.mark.parametrize("row", OPERATIONS, ids=lambda row: row.name)
def test_every_input_of_an_operation_is_honoured_harmless_or_refused(row: S3Operation) -> None:
    refused = {name for input_policy in row.inputs.refused for name in input_policy.names}
    harmless = {name for input_policy in row.inputs.harmless for name in input_policy.names}
    honoured = row.inputs.honoured
    assert not (honoured & harmless or honoured & refused or harmless & refused)
    if row.name in NOT_AWS:
        return
    known = set(inputs(row.name))
    refused |= {name for name in known for whole in refused if fnmatchcase(f"{name}/", whole)}
    assert not known - honoured - harmless - refused, "unclassified: say in the operation's row what becomes of these"
    assert honoured - EVERYWHERE - known <= NOT_IN_MODEL | ADDED.get(row.name, set())


def test_metrics_name_operations_as_boto3_does() -> None:
    client = boto3.session.Session().client("s3", region_name="us-east-1")
    names = [row.metric.removeprefix("s3_") for row in OPERATIONS if row.name not in OF_CONTROL]
    assert [name for name in names if not hasattr(client, name)] == ["post_object"]
    assert len(set(names)) == len(names)


REFUSED = [
    (row, name)
    for row in OPERATIONS
    if row.name not in NOT_AWS
    for input_policy in row.inputs.refused
    for name in input_policy.names
]
ELEMENTS = {(row.name, name) for row, name in REFUSED if name[0].isupper()}
"""The XML elements that are refused in request bodies, as (operation, element path)."""


def request_with(row: S3Operation, name: str, value: str = "x") -> dict[str, Any]:
    method, level, sub_resource = row.place
    tags = f"/v20180820/tags/arn:aws:s3:::{BUCKET[1:]}"
    path = {"service": "/", "bucket": BUCKET, "object": f"{BUCKET}/k", "control": tags}[level]
    query = [f"{sub_resource}=1"] if sub_resource else []
    headers = {"x-amz-account-id": "alice"} if level == "control" else {}
    if row.given.startswith("?"):
        query.append(f"{row.given[1:]}=2")
    elif row.given:
        headers[row.given] = "the-bucket/k"
    if name.startswith("?"):
        query.append(f"{name[1:]}={quote(value)}")
    else:
        headers[name] = value
    return {"method": method, "path": path, "query": "&".join(query), "headers": headers}


def test_an_input_that_is_not_granted_fails_the_request_and_changes_nothing() -> None:
    async def steps(rig: S3Rig) -> None:
        await rig.request("PUT", f"{BUCKET}/k", body=b"kept")
        before = dict(rig.node.heads)
        unknown = [(row, "x-amz-new-in-2031") for row in OPERATIONS if row.name not in NOT_AWS]
        for row, name in (*REFUSED, *unknown):
            if (row.name, name) in ELEMENTS:
                continue
            response = await rig.request(**request_with(row, name))
            assert 400 <= response.status <= 501, (row.name, name)
            if row.place[0] != "HEAD":
                assert name in response.body.decode(), (row.name, name)
            assert rig.node.heads == before, (row.name, name)

    run(steps)


def grants(grantee: dict[str, str]) -> dict[str, Any]:
    return {"AccessControlPolicy": {"Grants": [{"Grantee": grantee, "Permission": "READ"}]}}


def test_an_element_of_a_body_that_is_not_granted_fails_the_request_and_changes_nothing() -> None:
    zone = {"Location": {"Type": "AvailabilityZone", "Name": "x"}}
    directory = {"Bucket": {"Type": "Directory", "DataRedundancy": "SingleAvailabilityZone"}}
    by_mail = grants({"Type": "AmazonCustomerByEmail", "EmailAddress": "a@example.org"})
    on = {"Status": "Enabled"}
    rule = {**on, "Destination": {"Bucket": "arn:aws:s3:::other"}}
    asked: list[tuple[str, str, str, dict[str, Any], str]] = [
        ("CreateBucket", "/another", "", {"CreateBucketConfiguration": zone}, "NotImplemented"),
        ("CreateBucket", "/another", "", {"CreateBucketConfiguration": directory}, "NotImplemented"),
        (
            "PutBucketVersioning", BUCKET, "versioning",
            {"VersioningConfiguration": {"Status": "Enabled", "MFADelete": "Enabled"}}, "NotImplemented",
        ),
        ("PutBucketAcl", BUCKET, "acl", by_mail, "UnresolvableGrantByEmailAddress"),
        ("PutObjectAcl", f"{BUCKET}/k", "acl", by_mail, "UnresolvableGrantByEmailAddress"),
        *(
            (
                "CompleteMultipartUpload", f"{BUCKET}/k", "uploadId=1",
                {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": "e", f"Checksum{name}": "AA=="}]}},
                "MalformedXML",
            )
            for name in ("SHA512", "MD5", "XXHASH64", "XXHASH3", "XXHASH128")
        ),
        *(
            (
                "PutBucketReplication", BUCKET, "replication",
                {"ReplicationConfiguration": {"Role": "r", "Rules": [{**rule, **more}]}}, "NotImplemented",
            )
            for more in ({"ExistingObjectReplication": on}, {"SourceSelectionCriteria": {"ReplicaModifications": on}})
        ),
    ]  # fmt: skip

    async def steps(rig: S3Rig) -> None:
        await rig.request("PUT", f"{BUCKET}/k", body=b"kept")
        before = dict(rig.node.heads)
        sent = set()
        for operation, path, query, parameters, error in asked:
            about = {"Bucket": "b"} | ({"Key": "k"} if path.endswith("/k") else {})
            document = serialised(operation, **about, **parameters)
            sent |= {(operation, name) for _, name in ELEMENTS if f"<{name.rpartition('/')[2]}>".encode() in document}
            method = MODEL.operation_model(operation).http["method"]
            assert (await rig.request(method, path, query, document)).error == error, (operation, parameters)
            assert rig.node.heads == before, (operation, parameters)
        assert sent >= {element for element in ELEMENTS if not element[1].endswith("/*")}

    run(steps)


def test_an_element_that_is_refused_with_all_it_contains_is_named_in_the_error() -> None:
    async def steps(rig: S3Rig) -> None:
        for row, name in REFUSED:
            if name.endswith("/*"):
                shape = MODEL.operation_model(row.name).input_shape
                root = shape.members[shape.serialization["payload"]].serialization["name"]
                path = [root, *name.split("/")[:-1]]
                body = "".join([*(f"<{each}>" for each in path), *(f"</{each}>" for each in reversed(path))])
                response = await rig.request(**request_with(row, "user-agent"), body=body.encode())
                assert response.error == "NotImplemented" and name[:-2] in response.body.decode(), (row.name, name)

    run(steps)


@pytest.mark.parametrize("name", ["if-match", "if-none-match", "if-unmodified-since", "content-range"])
def test_a_write_with_an_unsupported_condition_is_refused_and_changes_nothing(name: str) -> None:
    async def steps(rig: S3Rig) -> None:
        before = dict(rig.node.heads)
        assert (await rig.request("PUT", BUCKET, "policy", b"{}", {name: "x"})).error == "NotImplemented"
        if name in ("if-unmodified-since", "content-range"):
            assert (await rig.request("PUT", f"{BUCKET}/k", "", b"x", {name: "x"})).error == "NotImplemented"
        assert rig.node.heads == before

    run(steps)


def test_headers_that_a_presigned_url_has_in_its_query_count() -> None:
    async def steps(rig: S3Rig) -> None:
        await rig.request("DELETE", BUCKET, "publicAccessBlock")
        query = "X-Amz-Meta-Colour=gr%C3%BCn&x-amz-acl=public-read&x-amz-checksum-crc32=AAAAAA%3D%3D&x-id=PutObject"
        assert (await rig.request("PUT", f"{BUCKET}/k", query, b"body")).status == 200
        kept = dict(rig.node.heads["the-bucket/k"].attributes)
        assert (kept["x-amz-meta-colour"], kept["x-amz-acl"]) == ("grün".encode().decode("latin-1"), "public-read")
        refused = await rig.request("PUT", f"{BUCKET}/other", "x-amz-write-offset-bytes=0", b"body")
        assert refused.error == "NotImplemented" and "the-bucket/other" not in rig.node.heads

    run(steps)


def test_sigv2_signs_all_query_parameters_of_object_operations_except_pagination() -> None:
    named = {
        name[1:] for row in OPERATIONS if row.place[1] == "object" for name in row.inputs.honoured if name[0] == "?"
    }
    pages = {"max-parts", "part-number-marker"}
    assert (named | SUB_RESOURCES) - SIGNED_ARGUMENTS == pages
