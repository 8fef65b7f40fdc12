"""A bucket as a browser sees it at the website endpoint; and buckets whose requesters pay."""

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, Reply, running
from integration.support.s3_fixtures import bucket as bucket
from integration.support.s3_fixtures import refused
from integration.support.s3_fixtures import s3 as s3

INDEX = {"IndexDocument": {"Suffix": "index.html"}}
Visit = Callable[..., Reply]


@pytest.fixture(scope="module", params=[(), pytest.param(("--http-server=tornado",), marks=pytest.mark.deep)])
def nodes(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    domains = {"website_domains": ["web.test", "www.example.org"]}
    with running(
        Nodes(tmp_path_factory.mktemp("website"), 1, preset=presets.S3, options=request.param, s3=domains)
    ) as started:
        yield started


@pytest.fixture
def visit(nodes: Nodes, s3: Any, bucket: str) -> Visit:
    """Set up a bucket's website, and return a function that sends a request to it.

    Each object's body is its key, and only the keys that end in .html are public.
    """
    s3.delete_public_access_block(Bucket=bucket)
    public = {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": f"arn:aws:s3:::{bucket}/*.html",
    }
    s3.put_bucket_policy(Bucket=bucket, Policy=json.dumps({"Statement": [public]}))
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=INDEX)
    for key in ("index.html", "_a b/index.html", "/evil.test/index.html", "error.html", "private"):
        s3.put_object(Bucket=bucket, Key=key, Body=key, ServerSideEncryption="AES256")
    host = {"Host": f"{bucket}.web.test"}
    return lambda target, method="GET", **headers: nodes.ask("n1", method, target, headers=host | headers)


def moved(reply: Reply) -> tuple[int, str | None]:
    return reply.status, reply.headers.get("location")


def test_a_folder_shows_its_index(visit: Visit) -> None:
    assert (visit("/?list-type=2").body, visit("/_a%20b/").body) == (b"index.html", b"_a b/index.html")
    assert moved(visit("/_a%20b")) == (302, "/_a%20b/")
    assert moved(visit("//evil.test")) == (403, None)
    assert visit("/", Range="bytes=0-4").body == b"index"
    assert visit("/", **{"If-None-Match": visit("/", "HEAD").headers["etag"]}).status == 304


def test_only_what_is_public_is_shown_and_nothing_is_changed(visit: Visit, s3: Any, bucket: str) -> None:
    assert [visit(target).status for target in ("/private", "/absent.html", "/_metrics")] == [403] * 3
    assert visit("/index.html", "DELETE").status == 405
    s3.put_bucket_acl(Bucket=bucket, ACL="public-read")
    absent = visit("/%3Cscript%3E.html")
    assert absent.status == 404 and b"&lt;script&gt;" in absent.body
    for key, shown in (("error.html", b"error.html"), ("private", b"<!DOCTYPE")):
        s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=INDEX | {"ErrorDocument": {"Key": key}})
        assert visit("/absent.html").status == 404 and visit("/absent.html").body.startswith(shown)
    s3.delete_bucket_website(Bucket=bucket)
    assert visit("/").headers["x-amz-error-code"] == "NoSuchWebsiteConfiguration"


def test_rules_and_objects_redirect(visit: Visit, s3: Any, bucket: str) -> None:
    elsewhere = {
        "HostName": "other.test",
        "Protocol": "https",
        "HttpRedirectCode": "307",
        "ReplaceKeyPrefixWith": "#!/",
    }
    rules = [
        {"Condition": {"KeyPrefixEquals": "docs/"}, "Redirect": {"ReplaceKeyPrefixWith": ""}},
        {"Condition": {"KeyPrefixEquals": "gone"}, "Redirect": {"ReplaceKeyWith": "error.html"}},
        {"Condition": {"HttpErrorCodeReturnedEquals": "403"}, "Redirect": elsewhere},
    ]
    s3.put_bucket_website(Bucket=bucket, WebsiteConfiguration=INDEX | {"RoutingRules": rules})
    assert s3.get_bucket_website(Bucket=bucket)["RoutingRules"] == rules
    s3.put_object(Bucket=bucket, Key="old.html", Body=bytes(100_000), WebsiteRedirectLocation="/new.html")
    assert moved(visit("/docs/a%0D%0Ab?c=d")) == (301, f"http://{bucket}.web.test/a%0D%0Ab?c=d")
    assert moved(visit("/gone/x")) == (301, f"http://{bucket}.web.test/error.html")
    assert moved(visit("/private")) == (307, "https://other.test/#!/private")
    assert moved(visit("/old.html")) == (301, "/new.html")
    assert moved(visit("/")) == (200, None)


def test_a_bucket_that_is_named_like_a_domain_is_served_there(nodes: Nodes, s3: Any) -> None:
    name, everything = "www.example.org", {"RedirectAllRequestsTo": {"HostName": "example.org"}}
    s3.create_bucket(Bucket=name)
    for wrong in ({}, INDEX | everything, {"IndexDocument": {"Suffix": "a/b"}}):
        with refused("InvalidArgument"):
            s3.put_bucket_website(Bucket=name, WebsiteConfiguration=wrong)
    s3.put_bucket_website(Bucket=name, WebsiteConfiguration=everything)
    s3.put_bucket_cors(
        Bucket=name, CORSConfiguration={"CORSRules": [{"AllowedMethods": ["GET"], "AllowedOrigins": ["*"]}]}
    )
    reply = nodes.ask("n1", "GET", "/a", headers={"Host": f"{name}:80", "Origin": "http://other.test"})
    assert moved(reply) == (301, "http://example.org/a") and reply.headers["access-control-allow-origin"] == "*"


def test_where_requesters_pay_other_accounts_must_agree(nodes: Nodes, visit: Visit, s3: Any, bucket: str) -> None:
    bob, page = nodes.client(key="AKIABOB"), {"Bucket": bucket, "Key": "index.html"}
    s3.put_bucket_request_payment(Bucket=bucket, RequestPaymentConfiguration={"Payer": "Requester"})
    with refused("AccessDenied"):
        bob.get_object(**page)
    assert bob.head_object(**page, RequestPayer="requester")["RequestCharged"] == "requester"
    assert "RequestCharged" not in s3.head_object(**page) and visit("/").status == 403
    bob.create_bucket(Bucket=(own := f"bob-{bucket}"[:63]))
    with refused("AccessDenied"):
        bob.copy_object(Bucket=own, Key="k", CopySource=page)
    assert bob.copy_object(Bucket=own, Key="k", CopySource=page, RequestPayer="requester")["RequestCharged"]
