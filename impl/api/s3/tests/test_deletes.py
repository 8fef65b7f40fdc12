"""Conditional deletes and DeleteObjects: every combination of conditions, for a single key and in a batch."""

import hashlib
from collections.abc import Awaitable, Callable
from email.utils import formatdate
from itertools import product

import pytest

from impl.api.s3.tests.rig import BUCKET, Reply, S3Rig, run
from impl.api.tests.double import NOW_MS, NodeDouble
from impl.base.model import NULL_VERSION
from impl.node.interface import Written
from impl.protocol.operations import Condition

KEY = f"{BUCKET}/k"
ETAG = hashlib.md5(b"body").hexdigest()
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
FOUND = ("object", "never written", "deleted")
Delete = Callable[[S3Rig, str | None, int | None, int | None], Awaitable[Reply]]
CONDITIONS = tuple(product((None, "*", ETAG, "0" * 32), (None, 4, 5), (None, NOW_MS // 1000, NOW_MS // 1000 + 1)))


def expected(found: str, etag: str | None, size_bytes: int | None, modified_at_s: int | None) -> str | None:
    """Return S3's error code for a conditional delete, or None if the delete succeeds."""
    if found != "object":
        return None if etag is None else "NoSuchKey"
    holds = etag in (None, "*", ETAG) and size_bytes in (None, 4) and modified_at_s in (None, NOW_MS // 1000)
    return None if holds else "PreconditionFailed"


async def delete_one(rig: S3Rig, etag: str | None, size_bytes: int | None, modified_at_s: int | None) -> Reply:
    headers = {"amz-sdk-invocation-id": "one"}
    if etag is not None:
        headers["if-match"] = etag if etag == "*" else f'"{etag}"'
    if size_bytes is not None:
        headers["x-amz-if-match-size"] = str(size_bytes)
    if modified_at_s is not None:
        headers["x-amz-if-match-last-modified-time"] = formatdate(modified_at_s, usegmt=True)
    return await rig.request("DELETE", KEY, headers=headers)


async def delete_in_a_batch(rig: S3Rig, etag: str | None, size_bytes: int | None, modified_at_s: int | None) -> Reply:
    members = {"Key": "k", "ETag": etag, "Size": size_bytes}
    members["LastModifiedTime"] = None if modified_at_s is None else formatdate(modified_at_s, usegmt=True)
    elements = "".join(f"<{name}>{value}</{name}>" for name, value in members.items() if value is not None)
    document = f"<Delete><Object>{elements}</Object><Object><Key>other</Key></Object></Delete>".encode()
    response = await rig.request("POST", BUCKET, "delete", document, {"amz-sdk-invocation-id": "many"})
    assert response.status == 200 and b"<Deleted><Key>other</Key>" in response.body
    return response


@pytest.mark.parametrize("found", FOUND)
@pytest.mark.parametrize("versioned", [False, True], ids=["plain", "versioned"])
@pytest.mark.parametrize("delete", [delete_one, delete_in_a_batch])
def test_a_delete_is_done_if_and_only_if_all_its_conditions_hold(delete: Delete, versioned: bool, found: str) -> None:
    async def steps(rig: S3Rig) -> None:
        if versioned:
            await rig.request("PUT", BUCKET, "versioning", VERSIONING)
        for conditions in CONDITIONS:
            rig.node.heads.pop("the-bucket/k", None)
            if found != "never written":
                await rig.request("PUT", KEY, body=b"body")
            if found == "deleted":
                await rig.request("DELETE", KEY)
            response = await delete(rig, *conditions)
            wrong = expected(found, *conditions)
            assert (response.text("Code") if response.body else None) == wrong, conditions
            head = rig.node.heads.get("the-bucket/k")
            assert (head is None or head.deleted) == (found != "object" or wrong is None), conditions
            if wrong is None:  # a retry after a lost response
                assert (await delete(rig, *conditions)).status == response.status
                assert rig.node.heads.get("the-bucket/k") == head

    run(steps)


class Breaks(NodeDouble):
    """A node on which one key cannot be deleted because of an unexpected error."""

    async def delete(
        self,
        path: str,
        *,
        condition: Condition,
        write_id: str | None,
        version: int = NULL_VERSION,
        bypass: bool = False,
    ) -> Written:
        if path.endswith("/broken"):
            raise ZeroDivisionError
        return await super().delete(path, condition=condition, write_id=write_id, version=version)


def test_each_member_of_a_batch_has_its_own_outcome() -> None:
    members = {"fine": None, "broken": "InternalError", "absent": "NoSuchKey", "x" * 1025: "KeyTooLongError"}
    document = "".join(f"<Object><Key>{key}</Key></Object>" for key in members)
    document = document.replace("<Key>absent</Key>", "<Key>absent</Key><ETag>e</ETag>")

    async def steps(rig: S3Rig) -> None:
        response = await rig.request("POST", BUCKET, "delete", f"<Delete>{document}</Delete>".encode())
        assert response.status == 200
        for key, code in members.items():
            entry = f"<Error><Key>{key}</Key><Code>{code}</Code>" if code else f"<Deleted><Key>{key}</Key>"
            assert entry.encode() in response.body

    run(steps, Breaks())


@pytest.mark.parametrize("name", ["if-match", "x-amz-if-match-size", "x-amz-if-match-last-modified-time"])
def test_a_delete_of_a_version_takes_no_condition(name: str) -> None:
    async def steps(rig: S3Rig) -> None:
        await rig.request("PUT", KEY, body=b"body")
        value = formatdate(0, usegmt=True) if name.endswith("time") else "1"
        assert (await rig.request("DELETE", KEY, "versionId=null", headers={name: value})).error == "NotImplemented"
        assert not rig.node.heads["the-bucket/k"].deleted

    run(steps)


@pytest.mark.parametrize(
    ("name", "value"),
    [("x-amz-if-match-size", "-1"), ("x-amz-if-match-last-modified-time", "soon"), ("if-none-match", "*")],
)
def test_a_condition_that_cannot_be_kept_is_refused(name: str, value: str) -> None:
    async def steps(rig: S3Rig) -> None:
        assert (await rig.request("DELETE", KEY, headers={name: value})).status in (400, 501)

    run(steps)
