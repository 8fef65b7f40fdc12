"""Each condition key has its true value in real requests: a denial of that value applies, and of no other."""

import hashlib
import itertools
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
import urllib3

from impl.access.acl import LOG_DELIVERY
from impl.access.condition_keys import KEYS
from impl.access.names import account_id, iam_arn
from impl.access.tests.policies import S3, allow, deny, document
from integration.support import encrypting, presets
from integration.support.cluster import running
from integration.support.iam_cluster import Caller, IamNodes
from integration.support.s3_fixtures import outcome

pytestmark = pytest.mark.gate
ACCOUNT, ROLE, USER = account_id("acme"), iam_arn("acme", "role/r"), iam_arn("acme", "user/ann")
AT = {"Bucket": "tested", "Key": "k"}
SSE, GRANTEE = "s3:x-amz-server-side-encryption", f'uri="{LOG_DELIVERY}"'
ADMIN, TAGS = "arn:aws:iam::aws:policy/AdministratorAccess", [{"Key": "t", "Value": "v"}]
UNTIL = (datetime.now(UTC) + timedelta(days=9, hours=23)).isoformat(timespec="seconds")
SESSION = {
    "Tags": TAGS,
    "TransitiveTagKeys": ["t"],
    "SourceIdentity": "who",
    "ExternalId": "id",
    "DurationSeconds": 900,
}
REPLICATION = {"Status": "Enabled", "Prefix": "none/", "Destination": {"Bucket": f"{S3}copy"}}
_numbers = itertools.count()


FAR = {"name": "far", "kind": "s3", "url": "https://127.0.0.1:9", "accounts": ["*"]}
TARGETS = [FAR | {"access_key_id": "key", "secret_access_key": "secret"}]
SECTIONS = {
    "s3": {"customer_keys_without_tls": True, "domains": ["amberio.test"], "rules": {"targets": TARGETS}},
    "encryption": presets.ENCRYPTING.sections["encryption"],
}


@dataclass
class Account:
    owner: Caller
    user: Caller
    session: Caller

    def deny(self, condition: dict[str, Any], action: str = "*") -> None:
        policy = {"PolicyName": "own", "PolicyDocument": document(allow("*"), deny(action, Condition=condition))}
        self.owner.iam.put_user_policy(UserName="ann", **policy)
        self.owner.iam.put_role_policy(RoleName="r", **policy)


@pytest.fixture(scope="module")
def acme(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    with running(nodes := IamNodes(tmp_path_factory.mktemp("keys"), 1, more=SECTIONS)):
        owner = nodes.tenant("acme")
        user = owner.user("ann", allow("*"))
        owner.role("r", {"Principal": {"AWS": USER}}, allow("*"))
        owner.iam.tag_role(RoleName="r", Tags=TAGS)
        owner.s3.create_bucket(Bucket="tested", ObjectLockEnabledForBucket=True)
        owner.s3.put_object(Bucket="tested", Key="tagged", Tagging="t=v")
        user.s3.meta.events.register("before-sign", lambda request, **_: request.headers.add_header("Referer", "here"))
        yield Account(owner, user, user.assume(ROLE, **SESSION))


Request = Callable[[Account], object]


def put(**parameters: Any) -> Request:
    return lambda acme: acme.user.s3.put_object(**AT, **parameters)


def create(**parameters: Any) -> Request:
    return lambda acme: acme.user.s3.create_bucket(Bucket=f"new-{next(_numbers)}", **parameters)


VALUES: list[tuple[Request, dict[str, str | tuple[str, object, object]]]] = [
    (put(), {
        "aws:CurrentTime": ("DateGreaterThan", int(time.time()) - 60, UNTIL),
        "aws:EpochTime": ("DateGreaterThan", int(time.time()) - 60, UNTIL),
        "aws:SourceIp": ("IpAddress", "127.0.0.1", "10.0.0.0/8"),
        "aws:RequestedRegion": "us-east-1", "aws:SecureTransport": "false", "aws:Referer": "here",
        "aws:UserAgent": "Boto3/*", "aws:ViaAWSService": "false", "aws:PrincipalIsAWSService": "false",
        "s3:authType": "REST-HEADER", "s3:signatureversion": "AWS4-HMAC-SHA256",
        "s3:x-amz-content-sha256": hashlib.sha256().hexdigest(), "s3:ObjectCreationOperation": "true",
        "aws:PrincipalAccount": ACCOUNT, "aws:PrincipalArn": USER, "aws:PrincipalType": "User", "aws:userid": "AIDA*",
        "aws:username": "ann", "aws:ResourceAccount": ACCOUNT, "s3:ResourceAccount": ACCOUNT,
    }),
    (lambda acme: acme.session.s3.put_object(**AT), {
        "aws:PrincipalTag/t": "v", "aws:SourceIdentity": "who", "aws:MultiFactorAuthPresent": "false",
        "aws:TokenIssueTime": ("DateGreaterThan", int(time.time()) - 60, UNTIL),
    }),
    (lambda acme: acme.user.s3.get_object(Bucket="tested", Key="tagged", VersionId="1"), {
        "s3:ExistingObjectTag/t": "v", "s3:versionid": "1",
    }),
    (lambda acme: acme.user.s3.list_objects_v2(Bucket="tested", Prefix="a", Delimiter="/", MaxKeys=7), {
        "s3:prefix": "a", "s3:delimiter": "/", "s3:max-keys": "7",
    }),
    (lambda acme: acme.user.s3.copy_object(**AT, CopySource="tested/tagged", MetadataDirective="COPY"), {
        "s3:x-amz-copy-source": "tested/tagged", "s3:x-amz-metadata-directive": "COPY",
    }),
    (put(IfMatch='"etag"'), {"s3:if-match": '"etag"'}),
    (put(IfNoneMatch="*"), {"s3:if-none-match": "${*}"}),
    (put(ACL="private", StorageClass="STANDARD_IA", WebsiteRedirectLocation="/a", Tagging="t=v"), {
        "s3:x-amz-acl": "private", "s3:x-amz-storage-class": "STANDARD_IA", "s3:x-amz-website-redirect-location": "/a",
        "s3:RequestObjectTag/t": "v", "s3:RequestObjectTagKeys": "t",
    }),
    (put(**encrypting.KMS), {SSE: "aws:kms", f"{SSE}-aws-kms-key-id": "arn:*/payroll"}),
    (put(**encrypting.CUSTOMER), {f"{SSE}-customer-algorithm": "AES256"}),
    (put(ObjectLockMode="GOVERNANCE", ObjectLockRetainUntilDate=UNTIL, ObjectLockLegalHoldStatus="ON"), {
        "s3:object-lock-mode": "GOVERNANCE", "s3:object-lock-legal-hold": "ON",
        "s3:object-lock-retain-until-date": ("DateEquals", UNTIL, 0), "s3:object-lock-remaining-retention-days": "10",
    }),
    (create(**{f"Grant{name}": GRANTEE for name in ("FullControl", "Read", "ReadACP", "Write", "WriteACP")}), {
        f"s3:x-amz-grant-{name}": GRANTEE for name in ("full-control", "read", "read-acp", "write", "write-acp")
    }),
    (create(ObjectOwnership="ObjectWriter", BucketNamespace="global"), {
        "s3:x-amz-object-ownership": "ObjectWriter", "s3:x-amz-bucket-namespace": "global",
    }),
    (create(CreateBucketConfiguration={"LocationConstraint": "us-east-1", "Tags": TAGS}), {
        "s3:locationconstraint": "us-east-1", "aws:RequestTag/t": "v", "aws:TagKeys": "t",
    }),
    (lambda acme: acme.user.s3.put_bucket_replication(
        Bucket="tested", ReplicationConfiguration={"Role": "arn:aws:iam:::role/far", "Rules": [REPLICATION]}
    ), {"iam:PassedToService": "s3.amazonaws.com", "iam:AssociatedResourceArn": f"{S3}tested"}),
    (lambda acme: acme.user.iam.create_user(UserName="new", PermissionsBoundary=ADMIN), {
        "iam:PermissionsBoundary": ADMIN,
    }),
    (lambda acme: acme.user.iam.attach_role_policy(RoleName="r", PolicyArn=ADMIN), {
        "iam:PolicyARN": ADMIN, "iam:ResourceTag/t": "v", "aws:ResourceTag/t": "v", "aws:RequestedRegion": "us-east-1",
    }),
    (lambda acme: acme.user.assume(ROLE, **SESSION), {
        "sts:DurationSeconds": "900", "sts:ExternalId": "id", "sts:RoleSessionName": "test",
        "sts:SourceIdentity": "who", "sts:TransitiveTagKeys": "t", "aws:RequestTag/t": "v",
    }),
]  # fmt: skip
"""Requests, and for each key a pattern of its value, or an operator with a matching value and another one."""
CASES = [pytest.param(send, key, value, id=key) for send, values in VALUES for key, value in values.items()]


def test_every_key_has_a_case() -> None:
    tested = {key.replace("/t", "/") for _, values in VALUES for key in values}
    assert {key.name for key in KEYS if key.set_for} - tested == {
        "s3:signatureAge",  # below
        "s3:TlsVersion",  # integration/s3/test_tls.py
        "aws:FederatedProvider",  # test_iam_web_identity.py
        *("aws:SourceArn", "aws:SourceAccount"),  # these and the next: impl/api/tests/test_policy_context.py
        *("aws:PrincipalServiceName", "aws:PrincipalServiceNamesList"),
    }


@pytest.mark.deep
@pytest.mark.parametrize("send, key, value", CASES)
def test_a_key_has_its_true_value(acme: Account, send: Request, key: str, value: Any) -> None:
    is_pattern = isinstance(value, str)
    acme.deny({"StringLike": {key: value}} if is_pattern else {value[0]: {key: value[1]}})
    assert outcome(send, acme=acme) == "AccessDenied"
    other = "false" if value == "true" else "true"
    acme.deny({"StringLike": {key: other}} if is_pattern else {value[0]: {key: value[2]}})
    assert outcome(send, acme=acme) in ("ok", "PreconditionFailed", "NoSuchKey")


@pytest.mark.deep
@pytest.mark.parametrize(
    "version, condition, is_denied",
    [
        ("s3v4", {"NumericGreaterThan": {"s3:signatureAge": 600_000}}, False),
        ("s3v4", {"NumericLessThan": {"s3:signatureAge": 600_000}}, True),
        ("s3", {"NumericGreaterThan": {"s3:signatureAge": 600_000}}, True),
        ("s3v4", {"StringEquals": {"s3:signatureversion": "AWS"}}, False),
        ("s3", {"StringEquals": {"s3:signatureversion": "AWS"}}, True),
        ("s3v4", {"StringEquals": {"s3:x-amz-content-sha256": "UNSIGNED-PAYLOAD"}}, True),
    ],
)
def test_policies_see_the_signatures_of_urls_and_forms(
    acme: Account, version: str, condition: Any, is_denied: bool
) -> None:
    acme.deny(condition)
    s3 = acme.user.client("s3", "n1", signature_version=version)
    form = s3.generate_presigned_post(**AT)
    posted = urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("name", b"x")})
    written = urllib3.request("PUT", s3.generate_presigned_url("put_object", AT))
    assert (posted.status, written.status) == ((403, 403) if is_denied else (204, 200))


@pytest.mark.parametrize("mode", encrypting.WRITING)
def test_only_encrypted_uploads_pass_a_policy_that_demands_encryption(acme: Account, mode: str) -> None:
    acme.deny({"Null": {SSE: True, f"{SSE}-customer-algorithm": True}}, "s3:PutObject")
    found = outcome(encrypting.upload, s3=acme.user.s3, at=AT, mode=mode, parts={1: b"x"})
    assert found == ("AccessDenied" if mode == "plain" else "ok")


@pytest.mark.deep
@pytest.mark.parametrize("operation", ["UploadPart", "CompleteMultipartUpload"])
def test_an_encryption_header_may_be_repeated_but_not_changed_in_an_upload(acme: Account, operation: str) -> None:
    s3 = acme.owner.client("s3", "n1")
    header = {SSE.removeprefix("s3:"): "AES256"}
    s3.meta.events.register(f"before-call.s3.{operation}", lambda params, **_: params["headers"].update(header))
    for mode in encrypting.WRITING:
        found = outcome(encrypting.upload, s3=s3, at=AT, mode=mode, parts={1: b"x"})
        assert found == ("ok" if mode == "sse-s3" else "InvalidArgument")


def test_s3_control_changes_the_tags_of_a_bucket_as_far_as_policies_allow(acme: Account) -> None:
    """The node is also the proxy, so that ACCOUNT.amberio.test need not be in the DNS."""
    acme.deny({"ForAnyValue:StringEquals": {"aws:TagKeys": "t"}})
    control = acme.user.client("s3control", "n1", "amberio.test", proxies={"http": acme.user.s3.meta.endpoint_url})
    acme.owner.s3.create_bucket(Bucket="controlled", CreateBucketConfiguration={"Tags": TAGS})
    at = {"AccountId": ACCOUNT, "ResourceArn": f"{S3}controlled"}
    for value in "12":
        control.tag_resource(**at, Tags=[{"Key": key, "Value": value} for key in ("a", "b +", "c")])
    control.untag_resource(**at, TagKeys=["a", "b +"])
    assert outcome(control.tag_resource, **at, Tags=TAGS) == "AccessDenied"
    assert outcome(control.untag_resource, **at, TagKeys=["c", "t"]) == "AccessDenied"
    assert outcome(control.list_tags_for_resource, **at | {"AccountId": "0" * 12}) == "AccessDenied"
    assert outcome(control.list_tags_for_resource, **at | {"ResourceArn": f"{S3}none"}) == "NoSuchBucket"
    tags = control.list_tags_for_resource(**at)["Tags"]
    assert (
        tags == [*TAGS, {"Key": "c", "Value": "2"}] == acme.owner.s3.get_bucket_tagging(Bucket="controlled")["TagSet"]
    )


def test_the_simulator_knows_the_keys_that_need_no_connection(acme: Account) -> None:
    acme.deny({"StringEquals": {"aws:RequestedRegion": "us-east-1", "s3:ResourceAccount": ACCOUNT}})
    for account, is_denied in (("acme", True), ("other", False)):
        asked = {"ActionNames": ["s3:GetObject"], "ResourceOwner": iam_arn(account, "root")}
        (result,) = acme.owner.iam.simulate_principal_policy(PolicySourceArn=USER, **asked)["EvaluationResults"]
        assert (result["EvalDecision"] == "explicitDeny", result["MissingContextValues"]) == (is_denied, [])


def test_tags_in_create_bucket_need_the_right_to_tag(acme: Account) -> None:
    acme.deny({}, "s3:TagResource")
    requests = create(), create(CreateBucketConfiguration={"Tags": TAGS})
    assert [outcome(send, acme=acme) for send in requests] == ["ok", "AccessDenied"]
