"""Whatever someone else does to an object at an exclusive origin, no client gets a 500, and their object stays."""

import random
from collections.abc import Callable
from contextlib import nullcontext
from itertools import product

import pytest
from botocore.exceptions import ClientError

from integration.support.attached import BucketClient, attached, unattached
from integration.support.cluster import Nodes, wait_until
from integration.support.moto_server import Moto

pytestmark = pytest.mark.deep

OURS, THEIRS = (random.Random(seed).randbytes(100_000) for seed in (1, 2))
TAGS = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"


def edit(origin: BucketClient, key: str, body: bytes) -> None:
    """Overwrite an object at the origin but keep its metadata, as some tools do."""
    origin.put(key, body, Metadata=origin.head_object(Key=key)["Metadata"])


CHANGES: dict[str, Callable[[BucketClient, str], object]] = {
    "deleted": lambda origin, key: origin.delete_object(Key=key),
    "replaced": lambda origin, key: origin.put(key, THEIRS),
    "edited": lambda origin, key: edit(origin, key, THEIRS[:500]),
    "edited-in-place": lambda origin, key: edit(origin, key, THEIRS[: origin.head_object(Key=key)["ContentLength"]]),
}
REQUESTS: dict[str, tuple[str, bytes | None, dict[str, str]]] = {
    "get": ("GET /{}", None, {}),
    "range": ("GET /{}", None, {"Range": "bytes=1-9"}),
    "tag": ("PUT /{}?tagging", TAGS, {}),
    "copy": ("PUT /{}-copy", b"", {"x-amz-copy-source": "{}"}),
    "put": ("PUT /{}", b"next", {}),
    "delete": ("DELETE /{}", None, {}),
    "restore": ("POST /_admin/v1/origins/restore?path={}", b"", {}),
    "take-theirs": ("POST /_admin/v1/origins/quarantine?decision=take-theirs&path={}", b"", {}),
}


@pytest.mark.parametrize("size_bytes", [1000, len(OURS)])
@pytest.mark.parametrize("writer", ["cluster", "origin"])
def test_a_changed_object_that_is_not_cached_is_a_conflict(
    nodes: Nodes, moto: Moto, writer: str, size_bytes: int
) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    cases = {f"{change}.{request}": (change, request) for change, request in product(CHANGES, REQUESTS)}
    for key in cases:
        (bucket.origin if writer == "origin" else bucket.clients[0]).put(
            key, key.encode() + OURS[len(key) : size_bytes]
        )
        bucket.clients[0].head_object(Key=key)
    if writer == "cluster":
        bucket.evict_all()
    wrong = {}
    for key, (change, request) in cases.items():
        CHANGES[change](bucket.origin, key)
        theirs, path = bucket.origin.get(key), f"{bucket.name}/{key}"
        line, body, headers = REQUESTS[request]
        reply = nodes.request(line.format(path), body, **{name: its.format(path) for name, its in headers.items()})
        is_done = request == "take-theirs" or (theirs is None and request in ("put", "delete"))
        if reply.status not in ((200, 204) if is_done else (404,) if theirs is None else (409,)):
            wrong[key] = f"{reply.status} {reply.body[:200]!r}"
        elif theirs is not None and bucket.origin.get(key) != theirs:
            wrong[key] = "their object is destroyed"
        elif nodes.request(f"GET /{path}").status >= 500:
            wrong[key] = "a later read fails"
        elif request == "take-theirs" and bucket.clients[1].get(key) != theirs:
            wrong[key] = "their object is not served"
    assert wrong == {}
    wait_until(lambda: "cannot be shipped" in nodes.amberio("cluster", "status").err)


def test_cluster_metadata_copied_onto_a_foreign_object_is_not_trusted(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.clients[0].put("ours", b"ours")
    bucket.origin.put("theirs", b"else", Metadata=bucket.origin.head_object(Key="ours")["Metadata"])
    assert bucket.clients[0].get("theirs") == b"else"


@pytest.mark.parametrize("label", ["nonsense", "1 2 abc"])
def test_an_object_that_only_claims_to_be_encrypted_is_the_origins_error(nodes: Nodes, moto: Moto, label: str) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.origin.put("k", b"no envelope", Metadata={"amberio-encrypted": label})
    assert [nodes.request(f"{method} /{bucket.name}/k").status for method in ("GET", "DELETE")] == [502, 204]


def test_ciphertext_that_is_copied_at_the_origin_is_not_decrypted_under_another_name(nodes: Nodes, moto: Moto) -> None:
    ours, theirs = (attached(nodes, moto, mode="write_through") for _ in range(2))
    ours.clients[0].put("secret", b"salaries", ServerSideEncryption="AES256")
    stored = ours.origin.get_object(Key="secret")
    ciphertext = stored["Body"].read()
    for bucket, key in ((ours, "public"), (theirs, "secret")):
        bucket.origin.put(key, ciphertext, Metadata=stored["Metadata"])
        path = f"{bucket.name}/{key}"
        for reply in (
            nodes.request(f"GET /{path}"),
            nodes.request(f"GET /_/api/v1/blobs/{path}"),
            nodes.request(f"PUT /{bucket.name}/copy", x_amz_copy_source=path),
        ):
            assert (reply.status, b"encrypted for this bucket and key" in reply.body) == (502, True)
        assert nodes.request(f"DELETE /{path}").status == 204
    theirs.clients[0].copy_object(Key="copy", CopySource=f"{ours.name}/secret", ServerSideEncryption="AES256")
    assert theirs.clients[0].get("copy") == b"salaries"


@pytest.mark.parametrize(
    ("mode", "during"),
    [("write_through", ""), ("write_through", "quota"), ("write_back", "versioning"), ("write_back", "outage")],
)
def test_a_write_destroys_no_unread_object_that_has_appeared_since_attaching(
    nodes: Nodes, moto: Moto, mode: str, during: str
) -> None:
    def multipart(key: str) -> None:
        upload = {"Key": key, "UploadId": client.create_multipart_upload(Key=key)["UploadId"]}
        part = {"PartNumber": 1, "ETag": client.upload_part(**upload, PartNumber=1, Body=OURS)["ETag"]}
        client.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})

    bucket = unattached(nodes, moto)
    client = bucket.clients[0]
    writes: dict[str, Callable[[str], object]] = {
        "put": lambda key: client.put(key, OURS),
        "copy": lambda key: client.copy_object(Key=key, CopySource=f"{bucket.name}/source"),
        "multipart": multipart,
    }
    if during == "outage":
        del writes["copy"], writes["multipart"]
    bucket.origin.put("source", OURS)
    for name in writes:
        bucket.origin.put(f"{name}-before", THEIRS)
    bucket.admin("PUT origin", **bucket.settings(), mode=mode)
    if during == "quota":
        bucket.admin("PUT quota", objects_max=100)
    if during == "versioning":
        client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    for name, write in writes.items():
        for key in (f"{name}-unread", f"{name}-read"):
            bucket.origin.put(key, THEIRS)
        nodes.request(f"GET /_/api/v1/blobs?prefix={bucket.name}/{name}-read")  # imports it unread
        client.head_object(Key=f"{name}-read")
        moto.trouble = lambda _: "fail" if during == "outage" else None
        write(f"{name}-before")
        write(f"{name}-read")
        with pytest.raises(ClientError, match="OriginConflict") if mode == "write_through" else nullcontext():
            write(f"{name}-unread")
    moto.reset()
    unread = {f"{name}-unread" for name in writes}
    failed = {path.partition("/")[2]: why for path, why in bucket.admin("POST origin/flush")["failed"].items()}
    held_back = {key for key, why in failed.items() if "waits for" in why}
    assert failed.keys() - held_back == unread and (mode == "write_back" or not held_back)
    objects = [key for key in bucket.origin.listed() if not key.startswith(".amberio/")]
    assert {key for key in objects if bucket.origin.get(key) == THEIRS} - held_back == unread
    for key in sorted(unread):
        nodes.json("origin", "keep-ours", f"{bucket.name}/{key}")
    assert not bucket.admin("POST origin/flush")["failed"]
    assert {bucket.origin.get(key) for key in objects} == {OURS}


def test_an_unread_foreign_object_can_be_copied_onto_itself(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.origin.put("k", THEIRS)
    source = f"{bucket.name}/k"
    bucket.clients[0].copy_object(Key="k", CopySource=source, MetadataDirective="REPLACE", Metadata={"a": "b"})
    assert (bucket.origin.get("k"), bucket.origin.head_object(Key="k")["Metadata"]["a"]) == (THEIRS, "b")


def test_a_copy_counts_as_a_read_of_its_source_but_not_of_its_destination(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.admin("PUT quota", objects_max=100)  # A quota makes the copy look up its destination too.
    bucket.origin.put("source", OURS)
    bucket.origin.put("destination", THEIRS)
    with pytest.raises(ClientError, match="OriginConflict"):
        bucket.clients[0].copy_object(Key="destination", CopySource=f"{bucket.name}/source")
    bucket.clients[0].put("source", b"next")
    assert (bucket.origin.get("source"), bucket.origin.get("destination")) == (b"next", THEIRS)
