"""The native API respects a bucket's settings too: versioning, policies, and the conditions of clients."""

import asyncio
import base64
import hashlib
import json
from collections.abc import Awaitable, Callable, Mapping

import pytest
from msgspec.structs import replace

from impl.api.http.body import BodyStream
from impl.api.native.inputs import BLOBS
from impl.api.tests.both_apis import ROOT, BothApis
from impl.services.buckets.service import write_bucket
from impl.services.rules.bucket import of_head, path_of

BUCKET = "/the-bucket"
KEY = f"{BUCKET}/k"
NATIVE = f"{BLOBS}the-bucket/k"
DOCUMENT = "<VersioningConfiguration><Status>{}</Status></VersioningConfiguration>"
WRITERS = ["alice", ROOT, "nobody"]
"""An owner, a root key, and an anonymous client of an open native API: each is authorised differently."""


def run(steps: Callable[[BothApis], Awaitable[None]], versioning: str = "", who: str = "alice") -> None:
    """Run a test scenario in which alice has a bucket with this versioning."""

    async def main() -> None:
        apis = BothApis(native_anonymous=who == "nobody")
        assert await apis.request("alice", "PUT", BUCKET) == 200
        if versioning:
            await version(apis, versioning)
        await steps(apis)

    asyncio.run(main())


async def version(apis: BothApis, status: str) -> None:
    assert await apis.request("alice", "PUT", BUCKET, "versioning", DOCUMENT.format(status).encode()) == 200


async def allow(apis: BothApis, *statements: Mapping[str, object]) -> None:
    document = json.dumps({"Statement": statements}).encode()
    assert await apis.request("alice", "DELETE", BUCKET, "publicAccessBlock") == 204
    assert await apis.request("alice", "PUT", BUCKET, "policy", document) == 204


@pytest.mark.parametrize("who", WRITERS)
@pytest.mark.parametrize("method", ["PUT", "DELETE"])
def test_where_versions_are_kept_no_native_write_destroys_one(method: str, who: str) -> None:
    async def steps(apis: BothApis) -> None:
        assert await apis.request("alice", "PUT", KEY, body=b"precious") == 200
        await version(apis, "Enabled")
        for number in range(2):
            assert await apis.request(who, method, NATIVE, body=b"other %d" % number) in (200, 201)
        assert (await apis.reply("alice", "GET", KEY, "versionId=null")).body == b"precious"
        assert len(apis.node.heads["the-bucket/k"].versions) == 3

    run(steps, who=who)


@pytest.mark.parametrize("who", WRITERS)
@pytest.mark.parametrize("versioning", ["", "Enabled", "Suspended"])
@pytest.mark.parametrize("by", ["native", "s3", "batch"])
@pytest.mark.parametrize("before", ["a native version", "an S3 object", "both"])
def test_after_an_acknowledged_delete_nothing_is_read(before: str, by: str, versioning: str, who: str) -> None:
    async def steps() -> None:
        apis = BothApis(native_anonymous=who == "nobody")
        if before != "an S3 object":  # the bucket did not exist yet, so this creates a version where none would be kept
            assert await apis.request(ROOT, "PUT", NATIVE, "versioned=true", b"old") == 201
        assert await apis.request(ROOT, "PUT", BUCKET) == 200
        bucket = of_head(BUCKET[1:], apis.node.heads[path_of(BUCKET[1:])])
        await write_bucket(apis.node, replace(bucket, owner="alice"), "given")
        if versioning:
            await version(apis, versioning)
        if before != "a native version":
            assert await apis.request("alice", "PUT", KEY, body=b"new") == 200
        for _ in range(2):
            if by == "native":
                assert await apis.request(who, "DELETE", NATIVE) == 200
            elif by == "s3":
                assert await apis.request("alice", "DELETE", KEY) == 204
            else:
                batch = b"<Delete><Object><Key>k</Key></Object></Delete>"
                assert b"<Deleted>" in (await apis.reply("alice", "POST", BUCKET, "delete", batch)).body
            assert await apis.request("alice", "GET", KEY) == 404
            assert await apis.request(who, "GET", NATIVE) == 410
        if before != "an S3 object":
            assert await apis.request("alice", "GET", KEY, "versionId=1") == 200

    asyncio.run(steps())


@pytest.mark.parametrize("method", ["PUT", "DELETE"])
@pytest.mark.parametrize("versioning", ["", "Suspended"])
def test_versions_are_refused_in_a_bucket_that_keeps_none(method: str, versioning: str) -> None:
    async def steps(apis: BothApis) -> None:
        reply = await apis.reply("alice", method, NATIVE, "versioned=true")
        assert reply.status == 400 and b"versioning" in reply.body
        assert "the-bucket/k" not in apis.node.heads

    run(steps, versioning)


@pytest.mark.parametrize("version", ["1", "01", "0001"])
def test_leading_zeros_in_a_version_id_do_not_evade_a_deny(version: str) -> None:
    async def steps(apis: BothApis) -> None:
        assert await apis.request("alice", "PUT", KEY, body=b"secret") == 200
        everything = {"Effect": "Allow", "Principal": "*", "Action": "s3:*", "Resource": "arn:aws:s3:::the-bucket/*"}
        of_version = {"Condition": {"StringEquals": {"s3:VersionId": "1"}}}
        await allow(apis, everything, everything | of_version | {"Effect": "Deny"})
        assert await apis.request("bob", "GET", NATIVE, f"version={version}") in (400, 403)

    run(steps, "Enabled")


@pytest.mark.parametrize(("given", "status"), [("*", 201), ('"abc"', 403), (None, 403)])
def test_only_a_write_that_replaces_nothing_satisfies_a_write_once_policy(given: str | None, status: int) -> None:
    async def steps(apis: BothApis) -> None:
        puts = {"Principal": "*", "Action": "s3:PutObject", "Resource": "arn:aws:s3:::the-bucket/*"}
        unconditional = {"Condition": {"Null": {"s3:if-none-match": "true"}}}
        await allow(apis, puts | {"Effect": "Allow"}, puts | unconditional | {"Effect": "Deny"})
        headers = {} if given is None else {"If-None-Match": given}
        assert await apis.request("bob", "PUT", NATIVE, body=b"x", headers=headers) == status

    run(steps)


@pytest.mark.parametrize("who", WRITERS)
@pytest.mark.parametrize(
    ("headers", "status"),
    [
        ({"Content-Range": "bytes 0-0/9"}, 501),
        ({"If-Unmodified-Since": "Fri, 01 Jan 2010 00:00:00 GMT"}, 501),
        ({"x-amz-checksum-crc32": "AAAAAA=="}, 501),
        ({"x-amz-copy-source": "/the-bucket/other"}, 501),
        ({"x-amz-write-offset-bytes": "1"}, 501),
        ({"x-amz-unheard-of": "1"}, 501),
        ({"x-amz-expected-bucket-owner": "mallory"}, 403),
    ],
)
def test_a_native_write_with_a_header_that_it_cannot_honour_is_refused(
    headers: dict[str, str], status: int, who: str
) -> None:
    async def steps(apis: BothApis) -> None:
        assert await apis.request("alice", "PUT", KEY, body=b"kept") == 200
        for method in ("PUT", "DELETE"):
            assert await apis.request(who, method, NATIVE, body=b"x", headers=headers) == status
        assert (await apis.reply("alice", "GET", KEY)).body == b"kept"

    run(steps, who=who)


@pytest.mark.parametrize("query", ["versionId=1", "tagging", "uploadId=1&partNumber=1", "X-Amz-Copy-Source=a%2Fb"])
def test_arguments_that_a_native_write_does_not_know_are_refused(query: str) -> None:
    async def steps(apis: BothApis) -> None:
        for method in ("PUT", "DELETE"):
            assert await apis.request("alice", method, NATIVE, query, b"x") == 400
        assert "the-bucket/k" not in apis.node.heads

    run(steps)


def test_the_native_api_checks_the_expected_bucket_owner() -> None:
    async def steps(apis: BothApis) -> None:
        for owner, status in (("alice", 201), ("bob", 403)):
            expected = {"x-amz-expected-bucket-owner": owner}
            assert await apis.request("alice", "PUT", NATIVE, body=b"x", headers=expected) == status
            assert await apis.request(ROOT, "GET", NATIVE, headers=expected) == (200 if status == 201 else 403)
            in_query = f"X-Amz-Expected-Bucket-Owner={owner}"
            assert await apis.request("alice", "PUT", NATIVE, in_query, b"x") == status
        assert (
            await apis.request(ROOT, "PUT", f"{BLOBS}nowhere/k", headers={"x-amz-expected-bucket-owner": "root"}) == 403
        )

    run(steps)


@pytest.mark.parametrize("size_bytes", [1, 100_000])
@pytest.mark.parametrize("versioning", ["", "Enabled"])
def test_a_native_body_has_the_md5_that_its_client_declares(versioning: str, size_bytes: int) -> None:
    async def steps(apis: BothApis) -> None:
        body = bytes(size_bytes)

        def sent() -> bytes | BodyStream:
            if size_bytes == 1:
                return body
            stream = BodyStream(size_bytes, 2**40, lambda _: None)
            stream.feed(body)
            stream.feed_end()
            return stream

        right = base64.b64encode(hashlib.md5(body).digest()).decode()
        wrong = base64.b64encode(bytes(16)).decode()
        for md5, status in ((wrong, 400), ("no digest", 400), (right, 201)):
            assert await apis.request("alice", "PUT", NATIVE, body=sent(), headers={"Content-MD5": md5}) == status
        assert apis.node.heads["the-bucket/k"].generation == 1

    run(steps, versioning)


def test_a_write_id_cannot_be_reused_with_another_content_type() -> None:
    async def steps(apis: BothApis) -> None:
        for media_type, status in (("text/a", 201), ("text/b", 409), ("", 409), ("text/a", 200)):
            headers = {"Content-Type": media_type}
            assert await apis.request("alice", "PUT", NATIVE, body=b"x", write_id="1", headers=headers) == status
            assert (await apis.reply("alice", "GET", NATIVE)).headers["content-type"] == "text/a"
        assert await apis.request("alice", "DELETE", NATIVE, write_id="1") == 409

    run(steps)
