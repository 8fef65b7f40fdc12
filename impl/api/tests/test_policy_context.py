"""Policy conditions see the inputs that an operation uses, in both APIs. Alice owns the bucket; Bob is a guest."""

import asyncio
import re
from collections.abc import Mapping
from typing import Any

import pytest

from impl.access.condition_keys import KEYS
from impl.access.names import account_id
from impl.access.tests.policies import S3, Statement, allow, deny, document
from impl.api.native.inputs import BLOBS
from impl.api.s3.access import OF_ANY_KEY
from impl.api.s3.operations import OPERATIONS
from impl.api.s3.tests.rig import BUCKET
from impl.api.s3.tests.test_operations import DOCUMENT, request_with
from impl.api.tests.both_apis import BothApis, Reply

NAME = BUCKET[1:]
ALL = [f"{S3}{NAME}", f"{S3}{NAME}/*"]
K, PUT = f"{BUCKET}/k", "s3:PutObject"
PARAMETERS = {key.parameter: key.name for key in KEYS if key.parameter}
PARAMETERS |= {"?versionId": "s3:versionid", "x-amz-tagging": "s3:RequestObjectTagKeys", "?tagKeys": "aws:TagKeys"}


def send(apis: BothApis, who: str, method: str, path: str, query: str = "", body: bytes = b"", **more: Any) -> Reply:
    return asyncio.run(apis.reply(who, method, path, query, body, **more))


def protect(apis: BothApis, *statements: Statement) -> None:
    policy = document(*({"Principal": {"AWS": "bob"}} | statement for statement in statements))
    assert send(apis, "alice", "PUT", BUCKET, "policy", policy.encode()).status == 204


def begin(apis: BothApis, who: str, headers: Mapping[str, str]) -> str:
    """Create a multipart upload of the key `K`, and return the query string with its id."""
    response = send(apis, who, "POST", K, "uploads", headers=headers).body.decode()
    return f"uploadId={re.findall('<UploadId>(.*)</UploadId>', response)[0]}"


def finish(apis: BothApis, upload: str, **headers: str) -> list[int]:
    """Send UploadPartCopy, UploadPart and twice CompleteMultipartUpload as Bob, and return the four statuses."""
    part = f"{upload}&partNumber=1"
    replies = [send(apis, "bob", "PUT", K, part, headers={"x-amz-copy-source": f"{BUCKET}/source"})]
    replies.append(send(apis, "bob", "PUT", K, part, b"x"))
    listed = f"<Part><PartNumber>1</PartNumber><ETag>{replies[-1].headers.get('etag')}</ETag></Part>"
    body = f"<CompleteMultipartUpload>{listed}</CompleteMultipartUpload>".encode()
    replies += [send(apis, "bob", "POST", K, upload, body, headers=headers) for _ in range(2)]
    return [reply.status for reply in replies]


@pytest.fixture
def apis() -> BothApis:
    apis = BothApis()
    settings = {"x-amz-bucket-object-lock-enabled": "true", "x-amz-object-ownership": "BucketOwnerPreferred"}
    assert send(apis, "alice", "PUT", BUCKET, headers=settings).status == 200
    assert send(apis, "alice", "PUT", f"{BUCKET}/source", body=b"x").status == 200
    return apis


@pytest.mark.deep
@pytest.mark.parametrize("parameter", PARAMETERS)
def test_a_parameter_that_an_operation_does_not_use_grants_nothing(apis: BothApis, parameter: str) -> None:
    upload = begin(apis, "alice", {})
    send(apis, "alice", "PUT", K)
    protect(apis, allow("s3:*", ALL, Condition={"Null": {PARAMETERS[parameter]: False}}))
    for row in OPERATIONS:
        selects_another = any(other.place == row.place and other.given == parameter for other in OPERATIONS)
        if parameter in row.inputs.honoured or selects_another or row.action == OF_ANY_KEY or row.name == "PostObject":
            continue
        request = request_with(row, parameter, "1" if parameter[0] == "?" else f"{NAME}/source")
        request["query"] = request["query"].replace("uploadId=1", upload)
        body = b"<Tagging><TagSet/></Tagging>" if row.name == "PutObjectTagging" else DOCUMENT
        body = b"<TagResourceRequest><Tags/></TagResourceRequest>" if row.name == "TagResource" else body
        response = send(apis, "bob", **request, body=body).body.decode()
        assert "AccessDenied" in response or f"<Header>{parameter}</Header>" in response, row.name
    for method in ("GET", "HEAD") if parameter.startswith("if-") else ("GET", "HEAD", "PUT", "DELETE"):
        query, headers = (f"{parameter[1:]}=1", {}) if parameter[0] == "?" else ("", {parameter: "*"})
        assert send(apis, "bob", method, f"{BLOBS}{NAME}/source", query, headers=headers).status == 403


def test_the_source_of_a_copy_is_not_read_with_the_parameters_of_the_write(apis: BothApis) -> None:
    protect(apis, allow("s3:*", ALL, Condition={"StringEquals": {"s3:x-amz-acl": "private"}}))
    private = {"x-amz-acl": "private"}
    assert send(apis, "bob", "PUT", K, headers=private).status == 200
    assert send(apis, "bob", "PUT", K, headers=private | {"x-amz-copy-source": f"{NAME}/source"}).status == 403


def test_a_denial_is_not_evaded_by_another_spelling(apis: BothApis) -> None:
    replacing = {"StringEquals": {"s3:x-amz-metadata-directive": "REPLACE", "s3:x-amz-copy-source": f"{NAME}/source"}}
    protect(apis, allow("s3:*", ALL), deny(PUT, ALL, Condition=replacing))
    headers = {"x-amz-copy-source": f"{BUCKET}/%73ource", "x-amz-metadata-directive": "replace"}
    assert send(apis, "bob", "PUT", K, headers=headers).status == 403


RETAINED = {"x-amz-object-lock-mode": "GOVERNANCE", "x-amz-object-lock-retain-until-date": "2999-01-01T00:00:00Z"}


@pytest.mark.parametrize(
    "key, headers",
    [
        ("s3:x-amz-acl", {"x-amz-acl": "bucket-owner-full-control"}),
        ("s3:x-amz-grant-read", {"x-amz-grant-read": f"id={'0' * 64}"}),
        ("s3:x-amz-storage-class", {"x-amz-storage-class": "STANDARD"}),
        ("s3:RequestObjectTag/a", {"x-amz-tagging": "a=b"}),
        ("s3:RequestObjectTagKeys", {"x-amz-tagging": "a=b"}),
        ("s3:object-lock-legal-hold", {"x-amz-object-lock-legal-hold": "ON"}),
        ("s3:object-lock-mode", RETAINED),
        ("s3:object-lock-remaining-retention-days", RETAINED),
    ],
)
def test_parts_and_completions_have_the_keys_of_their_upload(apis: BothApis, key: str, headers: dict[str, str]) -> None:
    protect(apis, allow("s3:*", ALL), deny(PUT, ALL, Condition={"Null": {key: True}}))
    assert finish(apis, begin(apis, "alice", {})) == [403] * 4
    assert finish(apis, upload := begin(apis, "bob", headers)) == [200] * 4
    assert send(apis, "bob", "PUT", K, f"{upload}&partNumber=2", b"late").status == 404
    assert not any("upload" in name for name in send(apis, "bob", "HEAD", K).headers)


def test_a_policy_can_demand_conditional_writes_of_multipart_uploads(apis: BothApis) -> None:
    blind = {"Null": {"s3:if-none-match": True}, "Bool": {"s3:ObjectCreationOperation": True}}
    protect(apis, allow("s3:*", ALL), deny(PUT, ALL, Condition=blind))
    assert finish(apis, upload := begin(apis, "bob", {})) == [200, 200, 403, 403]
    assert finish(apis, upload, **{"if-none-match": "*"}) == [200] * 4
    assert [send(apis, "bob", "PUT", path).status for path in (K, f"{BLOBS}{NAME}/k")] == [403, 403]


@pytest.mark.parametrize(
    "listing",
    [
        [allow("s3:ListBucket", ALL, Condition={"StringLike": {"s3:prefix": "home/*"}})],
        [allow("s3:ListBucket", ALL), deny("s3:ListBucket", ALL, Condition={"StringLike": {"s3:prefix": "other/*"}})],
    ],
)
def test_a_key_is_reported_missing_only_to_a_caller_who_may_list_it(apis: BothApis, listing: list[Statement]) -> None:
    protect(apis, allow(["s3:GetObject*", PUT], ALL), *listing)
    for key, status in (("home/none", 404), ("other/none", 403)):
        replies = [
            *(send(apis, "bob", "GET", f"{BUCKET}/{key}", query) for query in ("", "prefix=home/", "tagging")),
            send(apis, "bob", "GET", f"{BLOBS}{NAME}/{key}"),
            send(apis, "bob", "PUT", K, headers={"x-amz-copy-source": f"{NAME}/{key}"}),
        ]
        assert [reply.status for reply in replies] == [status] * 5


LOGGING = {"Service": "logging.s3.amazonaws.com"}
OF_SOURCE = {
    "ArnLike": {"aws:SourceArn": f"{S3}logged"},
    "Bool": {"aws:PrincipalIsAWSService": True},
    "StringEquals": {"aws:SourceAccount": account_id("alice"), "aws:PrincipalServiceName": LOGGING["Service"]},
    "ForAnyValue:StringEquals": {"aws:PrincipalServiceNamesList": LOGGING["Service"]},
}


@pytest.mark.parametrize(
    "statement, is_delivered",
    [
        (allow(PUT, ALL, Principal=LOGGING, Condition=OF_SOURCE), True),
        (allow(PUT, ALL, Principal=LOGGING, Condition={"ArnLike": {"aws:SourceArn": f"{S3}another"}}), False),
        (deny(PUT, ALL, Principal=LOGGING), False),
        (deny(PUT, ALL, Principal="*", Condition=OF_SOURCE), False),
        (deny(PUT, ALL, Principal="*", Condition={"Bool": {"aws:SecureTransport": False}}), True),
    ],
)
def test_access_logs_are_delivered_by_a_service_principal(
    apis: BothApis, statement: Statement, is_delivered: bool
) -> None:
    to = f"<LoggingEnabled><TargetBucket>{NAME}</TargetBucket><TargetPrefix>logs/</TargetPrefix></LoggingEnabled>"
    send(apis, "alice", "PUT", "/logged")
    send(apis, "alice", "PUT", "/logged", "logging", f"<BucketLoggingStatus>{to}</BucketLoggingStatus>".encode())
    protect(apis, statement)
    assert send(apis, "nobody", "PUT", K).status == send(apis, "bob", "GET", "/logged").status == 403
    asyncio.run(apis._s3._logs.flush())
    assert any(path.startswith(f"{NAME}/logs/") for path in apis.node.heads) is is_delivered


@pytest.mark.parametrize("acl, owner", [("private", b"bob"), ("bucket-owner-full-control", b"alice")])
def test_an_upload_is_listed_with_its_initiator_and_the_owner_of_its_object(
    apis: BothApis, acl: str, owner: bytes
) -> None:
    protect(apis, allow("s3:*", ALL))
    for path, query in ((K, begin(apis, "bob", {"x-amz-acl": acl})), (BUCKET, "uploads")):
        assert re.findall(rb"<DisplayName>(\w+)", send(apis, "alice", "GET", path, query).body) == [b"bob", owner]


def test_an_upload_belongs_to_its_initiator_in_a_bucket_without_ownership_controls(apis: BothApis) -> None:
    assert send(apis, "alice", "DELETE", BUCKET, "ownershipControls").status == 204
    protect(apis, allow("s3:*", ALL))
    for path, query in ((K, begin(apis, "bob", {})), (BUCKET, "uploads")):
        assert re.findall(rb"<DisplayName>(\w+)", send(apis, "alice", "GET", path, query).body) == [b"bob", b"bob"]
