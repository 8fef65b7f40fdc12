"""Requests every URL that a node serves without the right to it: none reveals anything.

The routes come from the server's own tables, so that new ones are covered automatically.
"""

import hashlib
import json
import re
from collections.abc import Iterator
from itertools import product
from urllib.parse import urlencode

import pytest

from integration.support import presets
from integration.support.cluster import Nodes, running
from integration.support.operations import BUCKET, KEY, routing_headers, served
from integration.support.packages import ROOT

pytestmark = pytest.mark.gate

OPEN = set(product(("GET", "HEAD"), ("/_/api/v1/healthz", "/_health", "/_ready")))
"""Requests that need no credentials."""
OF_ANY_KEY = {("GET", "/_admin/v1/identity"), ("GET", "/"), ("PUT", f"/{BUCKET}")}
"""The requests that any valid key may make: get its identity, list its buckets, and create a bucket.

The bucket here already exists, and has another owner.
"""
FORM = ("POST", f"/{BUCKET}")
"""The route of form uploads. Their credentials are in the body, so integration/s3/test_forms.py covers them."""


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("closed"), 1, preset=presets.CLOSED)) as started:
        assert started.ask_as("alice", "PUT", f"/{BUCKET}").status == 200
        assert started.ask_as("alice", "PUT", f"/{BUCKET}/{KEY}", b"meow").status == 200
        yield started


def with_query(target: str, more: dict[str, str]) -> str:
    """Return the URL with more query parameters, which a presigned URL uses in place of headers."""
    return f"{target}{'&' if '?' in target else '?'}{urlencode(more)}"


def test_the_reference_lists_exactly_the_native_and_internal_routes() -> None:
    page = (ROOT / "docs/reference/apis.md").read_text(encoding="utf-8").replace("{path}`", f"{BUCKET}/{KEY}`")
    listed = set(re.findall(r"`([A-Z]+) (/[^`?]+)", re.sub(r"\{\w+\}", "1", page)))
    assert listed == {each for each in served() if each[1].startswith(("/_/api/", "/_metrics", "/internal/"))}


@pytest.mark.deep
@pytest.mark.parametrize("who", ["nobody", "bob"])
def test_every_protected_route_refuses_an_unauthorized_caller(nodes: Nodes, who: str) -> None:
    requests = list(dict.fromkeys(served()))
    assert len(requests) > 60 and ("GET", f"/_/api/v1/blobs/{BUCKET}/{KEY}") in requests
    for method, target in requests:
        reply = nodes.ask_as(who, method, target, b"" if method in ("PUT", "POST") else None, routing_headers(target))
        if (method, target) in OPEN or (who == "bob" and (method, target) in OF_ANY_KEY):
            assert reply.status in (200, 409), (method, target, reply)
        else:
            assert reply.status == (400 if (method, target) == FORM else 403), (method, target, reply)
        assert b"meow" not in reply.body
    assert nodes.ask_as("alice", "GET", f"/{BUCKET}/{KEY}").body == b"meow"


def test_a_nodes_files_are_accessible_only_to_its_own_user(nodes: Nodes) -> None:
    assert nodes.ask_as("root", "PUT", "/_/api/v1/blobs/large", bytes(100_000)).status == 201
    written = [*nodes.disk("n1").rglob("*"), *(nodes.root / "archive").rglob("*")]
    assert len(written) > 5
    assert [path for path in (nodes.disk("n1"), *written) if path.exists() and path.stat().st_mode & 0o077] == []


def test_resources_outside_buckets_need_a_root_key(nodes: Nodes) -> None:
    for target in ("blobs/no-bucket/a", "blobs/alone", f"blobs?prefix={BUCKET}", "blobs", "nodes", "archive/index"):
        path = f"/_/api/v1/{target}"
        assert [nodes.ask_as(who, "GET", path).status for who in ("alice", "bob", "nobody")] == [403] * 3
        assert nodes.ask_as("root", "GET", path).status in (200, 404)
    assert nodes.ask_as("root", "GET", "/_metrics").status == 200


@pytest.mark.deep
def test_every_operation_on_a_bucket_refuses_a_request_that_expects_another_owner(nodes: Nodes) -> None:
    named = {"alice": 200, hashlib.sha256(b"alice").hexdigest(): 200, "bob": 403, "111122223333": 403}
    read = (
        f"/{BUCKET}/{KEY}", f"/_/api/v1/blobs/{BUCKET}/{KEY}", f"/_/api/v1/blobs?prefix={BUCKET}/",
        f"/_/api/v1/archive/index?prefix={BUCKET}/", f"/_/iceberg/v1/{BUCKET}/namespaces",
    )  # fmt: skip
    for owner, status in named.items():
        for who, target in product(("alice", "root"), read):
            expectation = {"x-amz-expected-bucket-owner": owner}
            assert nodes.ask_as(who, "GET", target, headers=expectation).status == status, (who, target, owner)
            assert nodes.ask_as(who, "GET", with_query(target, expectation)).status == status, (who, target, owner)
        copied = {"x-amz-copy-source": f"/{BUCKET}/{KEY}", "x-amz-source-expected-bucket-owner": owner}
        assert nodes.ask_as("alice", "PUT", f"/{BUCKET}/copy", b"", copied).status == status
    expectation = {"x-amz-expected-bucket-owner": "bob"}
    for method, target in served():
        if (method, target) != FORM:
            body = b"" if method in ("PUT", "POST") else None
            reply = nodes.ask_as("root", method, target, body, expectation | routing_headers(target))
            assert reply.status == 403, (method, target, reply)
            reply = nodes.ask_as("root", method, with_query(target, expectation), body, routing_headers(target))
            assert reply.status == 403, (method, target, reply)
    assert nodes.ask_as("alice", "GET", f"/{BUCKET}/{KEY}").body == b"meow"


def test_an_owner_is_called_by_the_accounts_name_and_never_by_a_key(nodes: Nodes) -> None:
    assert nodes.ask_as("alice", "POST", f"/{BUCKET}/large?uploads", b"").status == 200
    for target in (
        "/",
        f"/{BUCKET}?acl",
        f"/{BUCKET}/{KEY}?acl",
        f"/{BUCKET}",
        f"/{BUCKET}?versions",
        f"/{BUCKET}?uploads",
    ):
        listing = nodes.ask_as("alice", "GET", target).body
        assert b"<DisplayName>alice</DisplayName>" in listing and b"AKIA" not in listing, target


def test_a_caller_without_list_permission_cannot_tell_that_a_key_is_missing(nodes: Nodes) -> None:
    objects = f"arn:aws:s3:::{BUCKET}/*"
    allow = {"Effect": "Allow", "Principal": {"AWS": "bob"}, "Action": "s3:GetObject*", "Resource": objects}
    assert nodes.ask_as("alice", "PUT", f"/{BUCKET}/gone", b"x").status == 200
    assert nodes.ask_as("alice", "DELETE", f"/{BUCKET}/gone").status == 204
    assert nodes.ask_as("alice", "PUT", f"/{BUCKET}?policy", json.dumps({"Statement": allow}).encode()).status == 204
    try:
        assert nodes.ask_as("bob", "HEAD", f"/{BUCKET}/{KEY}").status == 200
        for key in ("missing", "gone", f"{KEY}?versionId=99"):
            for method, query in (("GET", ""), ("HEAD", ""), ("GET", "tagging"), ("GET", "acl"), ("GET", "attributes")):
                target = f"/{BUCKET}/{key}" + (f"{'&' if '?' in key else '?'}{query}" if query else "")
                headers = {"x-amz-object-attributes": "ETag"} if query == "attributes" else {}
                assert nodes.ask_as("bob", method, target, headers=headers).status == 403, (method, target)
                assert nodes.ask_as("alice", method, target, headers=headers).status in (400, 404)
    finally:
        assert nodes.ask_as("alice", "DELETE", f"/{BUCKET}?policy").status == 204
