"""IAM and STS on three real nodes, through boto3. Changes go to one node, and their effect is seen on another."""

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from functools import partial
from typing import Any
from unittest.mock import patch

import botocore
import pytest
import urllib3
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.exceptions import ClientError

from impl.access.acl import ALL_USERS
from impl.access.tests.policies import S3, allow, deny, document
from integration.support.cluster import read_files, running
from integration.support.iam_cluster import Caller, IamNodes
from integration.support.s3_fixtures import outcome, refused

pytestmark = pytest.mark.gate

DENIED = "AccessDenied"
READ_ONLY = "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"
PROXY = "127.0.0.2"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[IamNodes]:
    cluster = IamNodes(tmp_path_factory.mktemp("iam"), 3, trace=True, more={"access": {"trusted_proxies": [PROXY]}})
    with running(cluster):
        yield cluster


@pytest.fixture
def owner(nodes: IamNodes) -> Caller:
    return nodes.tenant()


@pytest.fixture(scope="module")
def other(nodes: IamNodes) -> Caller:
    return nodes.tenant()


def reads(caller: Caller, bucket: str, key: str = "k") -> str:
    return outcome(caller.s3.get_object, Bucket=bucket, Key=key)


def writes(caller: Caller, bucket: str, key: str = "k", **more: str) -> str:
    return outcome(caller.s3.put_object, Bucket=bucket, Key=key, Body=b"x", **more)


def is_public(nodes: IamNodes, path: str) -> bool:
    return {200: True, 403: False}[nodes.ask("n2", "GET", f"/{path}").status]


# -- known bugs of other servers


def test_group_policies_are_not_ignored_for_sigv4_callers(owner: Caller) -> None:
    bucket, user, iam = owner.bucket("k"), owner.user("ann", allow("s3:PutObject")), owner.iam
    iam.create_group(GroupName="readers")
    iam.attach_group_policy(GroupName="readers", PolicyArn=READ_ONLY)
    iam.put_group_policy(GroupName="readers", PolicyName="only", PolicyDocument=document(deny("s3:Put*")))
    iam.add_user_to_group(GroupName="readers", UserName="ann")
    iam.update_group(GroupName="readers", NewGroupName="auditors")
    iam.update_user(UserName="ann", NewUserName="anne")
    assert (reads(user, bucket), writes(user, bucket)) == ("ok", DENIED)
    iam.remove_user_from_group(GroupName="auditors", UserName="anne")
    assert (reads(user, bucket), writes(user, bucket)) == (DENIED, "ok")


def test_a_session_token_is_not_accepted_altered_borrowed_or_without_its_secret(owner: Caller) -> None:
    bucket = owner.bucket("k")
    keys, second = (owner.sts.get_session_token()["Credentials"] for _ in range(2))
    token = keys["SessionToken"]
    cases: list[tuple[dict[str, Any], str]] = [
        ({}, "ok"),
        ({"SessionToken": token[:40] + token[40:].swapcase()}, "InvalidToken"),
        ({"SessionToken": second["SessionToken"]}, "InvalidToken"),
        ({"SessionToken": None}, "InvalidAccessKeyId"),
        ({"SecretAccessKey": second["SecretAccessKey"]}, "SignatureDoesNotMatch"),
    ]
    for change, expected in cases:
        assert reads(Caller(owner.nodes, keys | change), bucket) == expected


@pytest.mark.deep
@pytest.mark.parametrize("version", ["s3v4", "s3"])
def test_presigned_urls_and_forms_are_verified_and_die_with_their_key(owner: Caller, version: str) -> None:
    bucket, user = owner.bucket("k", "l"), owner.user("ann", allow("s3:*"))
    s3 = Caller(owner.nodes, user.sts.get_session_token()["Credentials"]).client("s3", "n2", signature_version=version)
    url = s3.generate_presigned_url("get_object", {"Bucket": bucket, "Key": "k"})
    form = s3.generate_presigned_post(bucket, "posted")

    def statuses() -> tuple[int, int]:
        posted = urllib3.request("POST", form["url"], fields=form["fields"] | {"file": ("f", b"x")})
        return urllib3.request("GET", url).status, posted.status

    assert statuses() == (200, 204)
    assert urllib3.request("GET", url.replace("/k?", "/l?")).status == 403
    owner.iam.delete_access_key(UserName="ann", AccessKeyId=user.keys["AccessKeyId"])
    assert statuses() == (400, 400)


def test_neither_the_body_nor_the_time_nor_the_service_of_a_call_goes_unchecked(owner: Caller) -> None:
    def code(body: bytes, service: str = "iam", age: timedelta = timedelta()) -> str:
        request = AWSRequest("POST", f"http://127.0.0.1:{owner.nodes.ports['n1']}/", data=b"Action=ListUsers")
        with patch("botocore.auth.get_current_datetime", return_value=datetime.now(UTC) - age):
            SigV4Auth(owner.credentials, service, "anywhere").add_auth(request)
        reply = owner.nodes.ask("n1", "POST", "/", body, {**request.headers, "Accept": "application/json"})
        return str(reply.json.get("Error", {"Code": "ok"})["Code"])

    assert code(b"Action=ListUsers") == "ok"
    assert code(b"Action=ListRoles") == code(b"Action=ListUsers", "s3") == "SignatureDoesNotMatch"
    assert code(b"Action=ListUsers", age=timedelta(minutes=20)) == "RequestTimeTooSkewed"
    assert (
        outcome(owner.client("iam", "n1", signature_version=botocore.UNSIGNED).list_users)
        == "MissingAuthenticationToken"
    )


# -- keys, sessions and tenants


@pytest.mark.deep
def test_a_revoked_key_and_its_sessions_are_refused_by_every_node_at_once(owner: Caller) -> None:
    user = owner.user("ann")
    session = user.assume(owner.role("reader", {"Principal": {"AWS": user.arn}}, allow("s3:*")))
    clients = [caller.client("s3", node) for caller in (user, session) for node in owner.nodes.names]
    for status in ("Active", "Inactive") * 2:
        owner.iam.update_access_key(UserName="ann", AccessKeyId=user.keys["AccessKeyId"], Status=status)
        expected = ["ok"] * 6 if status == "Active" else ["InvalidAccessKeyId"] * 3 + ["InvalidToken"] * 3
        assert [outcome(client.list_buckets) for client in clients] == expected


@pytest.mark.deep
def test_a_role_of_another_account_takes_the_consent_of_both(owner: Caller, other: Caller) -> None:
    bucket = owner.bucket("red/k", "blue/k")
    trust = {"Principal": {"AWS": other.arn}, "Condition": {"StringEquals": {"sts:ExternalId": "agreed"}}}
    arn = owner.role("guest", trust, allow("s3:*", f"{S3}{bucket}/${{aws:PrincipalTag/team}}/*"))
    allowed, not_allowed = other.user("allowed", allow("sts:*", arn)), other.user("not-allowed")
    for caller, external_id in ((not_allowed, "agreed"), (allowed, "guessed"), (owner, "agreed")):
        assert outcome(caller.assume, arn=arn, ExternalId=external_id) == DENIED
    tags, limit = [{"Key": "team", "Value": "red"}], [{"arn": READ_ONLY}]
    session = allowed.assume(arn, ExternalId="agreed", Tags=tags, PolicyArns=limit)
    assert session.arn.endswith(":assumed-role/guest/test")
    assert reads(session, bucket, "red/k") == "ok"
    assert reads(session, bucket, "blue/k") == writes(session, bucket, "red/k") == DENIED
    owner.iam.delete_role_policy(RoleName="guest", PolicyName="own")
    owner.iam.delete_role(RoleName="guest")
    owner.role("guest", trust, allow("*"))
    assert reads(session, bucket, "red/k") == "InvalidToken", "a new role of the same name"


def test_tenants_share_nothing_and_only_operators_manage_them(nodes: IamNodes, other: Caller) -> None:
    acme, operator = nodes.tenant("acme"), nodes.operator
    bucket, namesake = acme.bucket("k"), other.user("root", allow("*"))
    user = acme.user("root", allow("*"))
    assert (reads(user, bucket), reads(namesake, bucket)) == ("ok", DENIED)
    for caller in (other, namesake):
        assert caller.query("CreateTenant", TenantName="mine")["Error"]["Code"] == DENIED
        assert caller.query("CreateAccessKey", Tenant="acme")["Error"]["Code"] == DENIED
    reserved = f"logs-{acme.arn.split(':')[4]}-us-east-1-an"
    assert [outcome(one.s3.create_bucket, Bucket=reserved) for one in (other, acme)] == ["InvalidBucketName", "ok"]
    deputy = operator.user("deputy", allow("admin:*"))
    assert [one["UserName"] for one in deputy.query("ListUsers", Tenant="acme")["Users"]] == ["root"]
    assert deputy.query("CreateUser", Tenant="ops", UserName="x")["Error"]["Code"] == "NoSuchEntity"
    assert deputy.query("CreateTenant", TenantName="ops")["Error"]["Code"] == "EntityAlreadyExists"
    assert deputy.query("DeleteTenant", TenantName="acme")["Error"]["Code"] == "DeleteConflict"
    deputy.query("UpdateTenant", TenantName="acme", Status="Inactive")
    assert reads(acme, bucket) == reads(user, bucket) == "InvalidAccessKeyId"


def test_a_bucket_can_be_given_to_a_tenant(nodes: IamNodes, other: Caller) -> None:
    heir, bucket = nodes.tenant("heir"), other.bucket("k")
    assert nodes.ask("n1", "PUT", f"/_/api/v1/buckets/{bucket}/owner", b'{"owner": "heir"}').json["has_keys"]
    assert (reads(heir, bucket), reads(other, bucket)) == ("ok", DENIED)


def test_a_user_without_the_right_to_list_all_buckets_sees_those_that_it_may_list(owner: Caller) -> None:
    shown, public = owner.bucket(), owner.bucket()
    owner.s3.delete_public_access_block(Bucket=public)
    owner.s3.put_bucket_acl(Bucket=public, ACL="public-read")
    user = owner.user("ann", allow("s3:ListBucket", S3 + shown))
    assert [bucket["Name"] for bucket in user.s3.list_buckets()["Buckets"]] == [shown]


@pytest.mark.deep
def test_concurrent_changes_on_all_nodes_are_all_kept(owner: Caller) -> None:
    clients = [owner.client("iam", node) for node in owner.nodes.names]
    with ThreadPoolExecutor(3) as pool:
        list(pool.map(lambda number: clients[number % 3].create_user(UserName=f"u{number:02}"), range(15)))
    pages = owner.iam.get_paginator("list_users").paginate(PaginationConfig={"PageSize": 4})
    assert list(pages.search("Users[].UserName")) == [f"u{number:02}" for number in range(15)]


def test_no_secret_reaches_a_disk_a_trace_or_a_log(owner: Caller) -> None:
    user = owner.user("ann")
    written = b"".join(read_files(owner.nodes.root).values())
    assert user.keys["AccessKeyId"].encode() in written
    assert user.keys["SecretAccessKey"].encode() not in written


def test_only_the_owner_and_operators_can_look_up_why_a_request_was_denied(
    nodes: IamNodes, owner: Caller, other: Caller
) -> None:
    bucket, user = owner.bucket("k"), owner.user("ann", allow("s3:*"), deny("s3:GetObject", Sid="NoReads"))
    with pytest.raises(ClientError) as denied:
        user.s3.get_object(Bucket=bucket, Key="k")
    reference = str(denied.value).split()[-1]
    for caller in (owner, nodes.operator):
        denial = json.loads(caller.sts.decode_authorization_message(EncodedMessage=reference)["DecodedMessage"])
        assert (denial["principal"], denial["resource"]) == (user.arn, f"{S3}{bucket}/k")
        assert denial["reason"] == "statement NoReads of policy own of user ann denies it"
    for caller in (user, other):
        assert outcome(caller.sts.decode_authorization_message, EncodedMessage=reference) == DENIED
    for key in ("k", "missing", "k" * 1000):
        assert len(nodes.ask("n1", "HEAD", f"/{bucket}/{key}").headers["x-amberio-denial"]) == len(reference)
    simulated = owner.iam.simulate_principal_policy(
        PolicySourceArn=user.arn, ActionNames=["s3:GetObject", "s3:PutObject", "iam:GetUser"]
    )
    assert [one["EvalDecision"] for one in simulated["EvaluationResults"]] == [
        "explicitDeny",
        "allowed",
        "implicitDeny",
    ]


# -- conditions


@pytest.mark.parametrize(
    "peer, forwarded, status",
    [
        (PROXY, "192.0.2.7", 200),
        (PROXY, f"10.0.0.1, 192.0.2.7, {PROXY}", 200),
        (PROXY, "192.0.2.7, 10.0.0.1", 403),
        (PROXY, "unknown", 400),
        ("127.0.0.1", "192.0.2.7", 403),
    ],
)
def test_only_a_trusted_proxy_can_name_the_client(other: Caller, peer: str, forwarded: str, status: int) -> None:
    bucket, office = (
        other.bucket(),
        {"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}, "Bool": {"aws:SecureTransport": True}},
    )
    other.s3.put_bucket_policy(
        Bucket=bucket, Policy=document(allow("s3:*", S3 + bucket, Principal="*", Condition=office))
    )
    with urllib3.HTTPConnectionPool("127.0.0.1", other.nodes.ports["n1"], source_address=(peer, 0)) as pool:
        headers = {"X-Forwarded-For": forwarded, "X-Forwarded-Proto": "https"}
        assert pool.request("GET", f"/{bucket}", headers=headers).status == status


def test_policies_see_the_tags_that_an_object_has_and_those_that_a_request_sets(owner: Caller) -> None:
    bucket = owner.bucket("untagged")
    user = owner.user(
        "ann",
        allow("s3:GetObject*", Condition={"StringEquals": {"s3:ExistingObjectTag/for": "${aws:username}"}}),
        allow("s3:PutObject*", Condition={"ForAllValues:StringEquals": {"s3:RequestObjectTagKeys": "for"}}),
    )
    assert [writes(user, bucket, Tagging=tags) for tags in ("for=ann", "for=ann&more=x")] == ["ok", DENIED]
    assert [reads(user, bucket, key) for key in ("k", "untagged", "missing")] == ["ok", DENIED, DENIED]
    writes(owner, bucket, "more", Tagging="for=ann&more=x")
    for source, expected in (("k", "ok"), ("untagged", DENIED), ("more", DENIED)):
        assert outcome(user.s3.copy_object, Bucket=bucket, Key="copy", CopySource=f"{bucket}/{source}") == expected
    for key, expected in (("more", DENIED), ("for", "ok")):
        tagging = {"TagSet": [{"Key": key, "Value": "bob"}]}
        assert outcome(user.s3.put_object_tagging, Bucket=bucket, Key="k", Tagging=tagging) == expected
    assert reads(user, bucket) == DENIED


# -- ACLs, public access block, ownership


@pytest.mark.deep
@pytest.mark.parametrize(
    "grant, expected",
    [("Read", "r---"), ("Write", "-w--"), ("ReadACP", "--a-"), ("WriteACP", "---p"), ("FullControl", "rwap")],
)
def test_each_grant_allows_what_s3_says_and_nothing_else(
    owner: Caller, other: Caller, grant: str, expected: str
) -> None:
    def allowed(*acts: Any, **about: str) -> str:
        found = [outcome(act, **about, **more) for act, more in zip(acts, ({}, {}, {}, granted), strict=True)]
        return "".join({"ok": letter, DENIED: "-"}[one] for letter, one in zip("rwap", found, strict=True))

    s3 = other.s3
    granted = {f"Grant{grant}": f'id="{s3.list_buckets()["Owner"]["ID"]}"'}
    bucket, private = owner.bucket("k", **granted), owner.bucket("k")
    put = partial(s3.put_object, Key="new")
    assert allowed(s3.list_objects, put, s3.get_bucket_acl, s3.put_bucket_acl, Bucket=bucket) == expected
    assert reads(other, bucket) == outcome(s3.get_bucket_policy, Bucket=bucket) == DENIED
    owner.s3.put_object_acl(Bucket=private, Key="k", **granted)
    on_object = allowed(s3.get_object, put, s3.get_object_acl, s3.put_object_acl, Bucket=private, Key="k")
    assert on_object == expected.replace("w", "-")


@pytest.mark.deep
@pytest.mark.parametrize("flag", ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"])
def test_each_setting_of_the_public_access_block_has_its_effect_and_no_other(
    nodes: IamNodes, other: Caller, flag: str
) -> None:
    bucket, s3 = other.bucket("by-policy"), other.s3
    policy = document(allow("s3:GetObject", f"{S3}{bucket}/by-policy", Principal="*"))

    def possible() -> dict[str, set[bool]]:
        acls = (
            writes(other, bucket, ACL="public-read"),
            outcome(s3.put_object_acl, Bucket=bucket, Key="k", GrantRead=f"uri={ALL_USERS}"),
            outcome(s3.put_bucket_acl, Bucket=bucket, ACL="public-read"),
        )
        return {
            "BlockPublicAcls": {one == "ok" for one in acls},
            "IgnorePublicAcls": {is_public(nodes, bucket), is_public(nodes, f"{bucket}/k")},
            "BlockPublicPolicy": {outcome(s3.put_bucket_policy, Bucket=bucket, Policy=policy) == "ok"},
            "RestrictPublicBuckets": {is_public(nodes, f"{bucket}/by-policy")},
        }

    s3.delete_public_access_block(Bucket=bucket)
    before = possible()
    s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={flag: True})
    assert s3.get_public_access_block(Bucket=bucket)["PublicAccessBlockConfiguration"] == {
        name: name == flag for name in before
    }
    assert possible() == {name: {name != flag} for name in before}
    s3.delete_public_access_block(Bucket=bucket)
    assert possible() == before == {name: {True} for name in before}


def test_ownership_controls_decide_who_owns_an_object_and_whether_acls_count(
    nodes: IamNodes, owner: Caller, other: Caller
) -> None:
    def control(ownership: str) -> None:
        controls = {"Rules": [{"ObjectOwnership": ownership}]}
        owner.s3.put_bucket_ownership_controls(Bucket=bucket, OwnershipControls=controls)
        assert owner.s3.get_bucket_ownership_controls(Bucket=bucket)["OwnershipControls"] == controls

    def stays_the_writers(acl: str) -> bool:
        assert writes(other, bucket, ACL=acl) == reads(owner, bucket) == "ok"
        is_writers = owner.s3.get_object_acl(Bucket=bucket, Key="k")["Owner"] == other.s3.list_buckets()["Owner"]
        assert reads(other, bucket) == ("ok" if is_writers else DENIED)
        return bool(is_writers)

    bucket = owner.bucket(ObjectOwnership="ObjectWriter")
    owner.s3.delete_public_access_block(Bucket=bucket)
    owner.s3.put_bucket_acl(Bucket=bucket, ACL="public-read-write")
    assert stays_the_writers("bucket-owner-full-control")
    control("BucketOwnerPreferred")
    assert not stays_the_writers("bucket-owner-full-control") and stays_the_writers("public-read")
    with refused("InvalidBucketAclWithObjectOwnership", 400):
        control("BucketOwnerEnforced")
    owner.s3.put_bucket_acl(Bucket=bucket, ACL="private")
    control("BucketOwnerEnforced")
    assert not is_public(nodes, f"{bucket}/k") and reads(other, bucket) == DENIED
    assert writes(owner, bucket, "new", ACL="public-read") == "AccessControlListNotSupported"
    assert writes(owner, bucket, "new", ACL="bucket-owner-full-control") == "ok"
    owner.s3.delete_bucket_ownership_controls(Bucket=bucket)
    assert is_public(nodes, f"{bucket}/k")
