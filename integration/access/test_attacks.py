"""Tests of attacks that combine two features, against other accounts, the operator or an account's own limits."""

import http.client
import json
from collections.abc import Callable, Iterator
from contextlib import closing
from urllib.parse import quote

import pytest
from botocore.auth import S3SigV4QueryAuth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from impl.access.tests.policies import S3, allow, document
from impl.api.s3.tests.botocore_rig import serialised
from integration.support.cluster import Reply, running, wait_until
from integration.support.iam_cluster import Caller, IamNodes
from integration.support.presets import OPERATOR
from integration.support.s3_fixtures import outcome

pytestmark = pytest.mark.gate

ON = {"Status": "Enabled"}


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[IamNodes]:
    """Yield a cluster of one node that is its own replication target."""
    made = IamNodes(tmp_path_factory.mktemp("attacked"), 1)
    key = {"access_key_id": OPERATOR[0], "secret_access_key": OPERATOR[1], "accounts": ["*"]}
    target = {"name": "self", "kind": "s3", "url": made.url(), "allow_http": True}
    rules = {"deliver_every_s": 0.1, "access_logs_every_s": 0.1, "targets": [target | key]}
    made.s3 = {"rules": rules, "website_domains": ["web.test"]}
    with running(made):
        yield made


@pytest.fixture(scope="module")
def alice(nodes: IamNodes) -> Caller:
    return nodes.tenant("alice")


@pytest.fixture(scope="module")
def mallory(nodes: IamNodes) -> Caller:
    return nodes.tenant("mallory")


def keys_of(caller: Caller) -> dict[str, str]:
    return {"x-access-key": caller.keys["AccessKeyId"], "x-secret-key": caller.keys["SecretAccessKey"]}


def ask(caller: Caller, line: str, **fields: object) -> Reply:
    method, target = line.split()
    return caller.nodes.ask("n1", method, target, json.dumps(fields).encode() if fields else None, keys_of(caller))


def held_open(caller: Caller, line: str, body: bytes, meanwhile: Callable[[], object]) -> int:
    """Send a request's headers, call `meanwhile` once it is admitted, send the body, and return the status."""
    (method, target), body = line.split(), body.ljust(100_000)
    with closing(http.client.HTTPConnection("127.0.0.1", caller.nodes.ports["n1"], timeout=30)) as connection:
        headers = {"Content-Length": str(len(body)), "Expect": "100-continue"}
        connection.request(method, target, headers=keys_of(caller) | headers)
        assert connection.sock.recv(100).startswith(b"HTTP/1.1 100")
        meanwhile()
        connection.send(body)
        return connection.getresponse().status


def versioned(owner: Caller) -> str:
    bucket = owner.bucket()
    owner.s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=ON)
    return bucket


def replicate(caller: Caller, bucket: str, to: str) -> str:
    rules = {"Role": "arn:aws:iam:::role/self", "Rules": [{"Prefix": "", "Destination": {"Bucket": S3 + to}, **ON}]}
    return outcome(caller.s3.put_bucket_replication, Bucket=bucket, ReplicationConfiguration=rules)


def logs_of(owner: Caller, bucket: str) -> str:
    """Send a bucket's access logs to a new bucket, and return the new bucket's name."""
    to = {"TargetBucket": owner.bucket(), "TargetPrefix": ""}
    owner.s3.put_bucket_logging(Bucket=bucket, BucketLoggingStatus={"LoggingEnabled": to})
    return to["TargetBucket"]


def all_bytes(owner: Caller, bucket: str) -> bytes:
    listed = owner.s3.list_objects_v2(Bucket=bucket).get("Contents", ())
    return b"".join(ask(owner, f"GET /{bucket}/{each['Key']}").body for each in listed)


def test_the_name_of_metadata_cannot_end_a_response_before_its_sandbox(mallory: Caller) -> None:
    page, name = f"/{mallory.bucket()}/page", quote("x-amz-meta-a: b\r\ncontent-length: 8\r\n\r\n<script>")
    written, read = ask(mallory, f"PUT {page}?{name}=c"), ask(mallory, f"GET {page}?response-content-type=text/html")
    assert "content-security-policy" in read.headers and written.status == 400


@pytest.mark.parametrize("revoked", ["nothing", "key", "policy", "bucket"])
def test_a_request_with_a_delayed_body_has_no_effect_once_its_rights_are_revoked(
    nodes: IamNodes, alice: Caller, revoked: str
) -> None:
    user, bucket = alice.user(revoked, allow("s3:*")), alice.bucket("precious")
    revocations = {
        "nothing": lambda: alice.iam.create_user(UserName="bystander"),
        "key": lambda: alice.iam.delete_access_key(UserName=revoked, AccessKeyId=user.keys["AccessKeyId"]),
        "policy": lambda: alice.iam.delete_user_policy(UserName=revoked, PolicyName="own"),
        "bucket": lambda: ask(nodes.operator, f"PUT /_/api/v1/buckets/{bucket}/owner", owner="ops"),
    }
    body = serialised("DeleteObjects", Bucket="b", Delete={"Objects": [{"Key": "precious"}]})
    held_open(user, f"POST /{bucket}?delete", body, revocations[revoked])
    assert ask(nodes.operator, f"GET /{bucket}/precious").status == (404 if revoked == "nothing" else 200)


def test_a_dismissed_operator_cannot_finish_a_request(nodes: IamNodes, alice: Caller) -> None:
    user, line = nodes.operator.user("gone", allow("admin:*")), f"PUT /_admin/v1/buckets/{alice.bucket()}/quota"
    key = {"UserName": "gone", "AccessKeyId": user.keys["AccessKeyId"]}
    assert held_open(user, line, b"{}", lambda: None) == 200
    assert held_open(user, line, b"{}", lambda: nodes.operator.query("DeleteAccessKey", **key)) == 403


def test_an_outsider_is_refused_without_being_asked_for_a_large_lock(nodes: IamNodes, alice: Caller) -> None:
    headers = {"Content-Length": "4000000", "Expect": "100-continue"}
    assert nodes.ask("n1", "PUT", f"/{alice.bucket()}/k?retention", None, headers).status == 403


@pytest.mark.parametrize("key", ["aws:PrincipalAccount", "aws:userid"])
def test_a_policy_for_the_caller_named_anonymous_is_public(alice: Caller, key: str) -> None:
    bucket, condition = alice.bucket(), {"StringEqualsIgnoreCase": {key: ["alice", "Anonymous"]}}
    alice.s3.put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    policy = document(allow("s3:GetObject", f"{S3}{bucket}/*", Principal="*", Condition=condition))
    assert outcome(alice.s3.put_bucket_policy, Bucket=bucket, Policy=policy) == "AccessDenied"


def test_no_other_account_can_pass_the_role_of_an_owner(alice: Caller, mallory: Caller) -> None:
    bucket = versioned(alice)
    alice.s3.put_bucket_policy(Bucket=bucket, Policy=document(allow("s3:*", S3 + bucket, Principal={"AWS": "mallory"})))
    assert replicate(mallory, bucket, "elsewhere") == "AccessDenied"


@pytest.mark.parametrize(("poison", "status"), [("space", "COMPLETED"), ("tags", "FAILED")])
def test_unusual_metadata_cannot_block_replication(alice: Caller, poison: str, status: str) -> None:
    bucket = versioned(alice)
    ask(alice, f"PUT /{bucket}/source?x-amz-meta-a=no-break%C2%A0space")
    if poison == "tags":  # too long for a header
        tags = [{"Key": str(number).ljust(128, "字"), "Value": "字" * 256} for number in range(10)]
        alice.s3.put_object_tagging(Bucket=bucket, Key="source", Tagging={"TagSet": tags})
    replicate(alice, bucket, versioned(alice))
    alice.s3.copy_object(Bucket=bucket, Key="k", CopySource=f"{bucket}/source")
    wait_until(lambda: ask(alice, f"HEAD /{bucket}/k").headers["x-amz-replication-status"] == status)


def test_a_restore_gives_nobody_the_new_bucket_of_another_account(
    nodes: IamNodes, alice: Caller, mallory: Caller
) -> None:
    bucket = mallory.bucket()
    backup = ask(nodes.operator, "POST /_admin/v1/configuration/export").json
    mallory.s3.delete_bucket(Bucket=bucket)
    alice.s3.create_bucket(Bucket=bucket)
    assert ask(nodes.operator, "POST /_admin/v1/configuration/import", backup=backup, replace=True).status == 200
    assert ask(mallory, f"GET /{bucket}").status == 403


def test_a_tag_that_looks_sealed_does_not_break_backups(nodes: IamNodes, mallory: Caller) -> None:
    mallory.iam.create_user(UserName="tagged", Tags=[{"Key": "k", "Value": "amk1.0123456789abcdef.AAAA"}])
    backup = ask(nodes.operator, "POST /_admin/v1/configuration/export").json
    mallory.iam.delete_user(UserName="tagged")
    assert ask(nodes.operator, "POST /_admin/v1/configuration/import", backup=backup, replace=True).status == 200


def test_an_owner_cannot_fill_the_settings_of_a_bucket_so_that_no_quota_fits(nodes: IamNodes, mallory: Caller) -> None:
    bucket, size = mallory.bucket(), 0
    for step in (2**power for power in range(16, -1, -1)):
        website = {"IndexDocument": {"Suffix": "x" * (size + step)}}
        size += step * (outcome(mallory.s3.put_bucket_website, Bucket=bucket, WebsiteConfiguration=website) == "ok")
    quota = {"bytes_max": 2**62, "objects_max": 2**62}
    assert size and ask(nodes.operator, f"PUT /_admin/v1/buckets/{bucket}/quota", **quota).status == 200


def test_a_rate_limit_covers_a_tenants_admin_requests(nodes: IamNodes) -> None:
    tenant = nodes.tenant("limited")
    line = f"GET /_admin/v1/buckets/{tenant.bucket()}/usage?fresh=true"
    ask(nodes.operator, "PUT /_admin/v1/limits/limited", requests_per_s=0.001)
    assert [ask(tenant, line).status for _ in range(2)] == [200, 503]


def test_a_visit_is_in_the_log_of_its_website_whatever_its_path(nodes: IamNodes, alice: Caller) -> None:
    site, other = alice.bucket(), alice.bucket()
    alice.s3.put_bucket_website(Bucket=site, WebsiteConfiguration={"IndexDocument": {"Suffix": "index"}})
    alice.s3.delete_public_access_block(Bucket=site)
    alice.s3.put_object(Bucket=site, Key="index", ACL="public-read")
    logs = logs_of(alice, site)
    for path, status in (("/", 200), (f"/{other}/k", 403)):
        assert nodes.ask("n1", "GET", path, None, {"Host": f"{site}.web.test"}).status == status
    wait_until(lambda: all_bytes(alice, logs).count(b" WEBSITE.GET.OBJECT ") == 2)


def test_a_delete_that_bypasses_governance_is_audited(nodes: IamNodes, alice: Caller) -> None:
    alice.s3.create_bucket(Bucket="governed", ObjectLockEnabledForBucket=True)
    lock = {"ObjectLockMode": "GOVERNANCE", "ObjectLockRetainUntilDate": "2999-01-01"}
    version = alice.s3.put_object(Bucket="governed", Key="k", **lock)["VersionId"]
    alice.s3.delete_object(Bucket="governed", Key="k", VersionId=version, BypassGovernanceRetention=True)
    events = ask(nodes.operator, "GET /_admin/v1/audit?kind=change&search=governed/k").json["events"]
    assert [(event["operation"], event["details"]) for event in events] == [
        ("s3_delete_object", f"versionId={version}")
    ]


def test_the_holder_of_a_presigned_admin_url_cannot_add_a_body(nodes: IamNodes) -> None:
    origin = f"http://127.0.0.1:{nodes.ports['n1']}"
    request = AWSRequest("GET", f"{origin}/_admin/v1/audit?limit=1")
    S3SigV4QueryAuth(Credentials(*OPERATOR), "s3", "us-east-1").add_auth(request)
    target = request.url.removeprefix(origin)
    assert [nodes.ask("n1", "GET", target, body).status for body in (None, b'{"limit": 100}')] == [200, 400]
