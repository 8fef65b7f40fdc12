"""Large writes and copies of an exclusive bucket. Each is stored in the cluster, and then shipped from there."""

import random
import time
from collections.abc import Iterator
from operator import methodcaller
from pathlib import Path
from typing import Any

import pytest

from impl.config.schema import KIB, MIB
from integration.support import encrypting
from integration.support.attached import Attached, attached, refusal
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Fault, Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.deep

BODY = random.Random(1).randbytes(9 * MIB)
"""A body that is large enough for two parts."""
XML_BYTES = 8 * KIB


def cluster(root: Path, count: int, lifetime_s: int = 900) -> Nodes:
    more = encrypting.settings() | {"archive": {"request_lifetime_s": lifetime_s}}
    return Nodes(root, count, preset=ADMINISTERED, more=more, replication={"total_slots": 16})


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(cluster(tmp_path_factory.mktemp("nodes"), 3)) as started:
        yield started
        assert [name for name in started.names if "Traceback" in started.log(name)] == []


def times_sent(moto: Moto, number: int) -> int:
    return sum(f"partNumber={number}" in line for line in moto.seen)


def has_uploads(bucket: Attached) -> bool:
    return "Uploads" in bucket.origin.list_multipart_uploads()


def second_part_fails(request: dict[str, Any]) -> Fault | None:
    return "throttle" if "partNumber=2" in request["QUERY_STRING"] else None


def upload_parts(bucket: Attached, *parts: tuple[int, bytes]) -> dict[str, Any]:
    """Upload parts of `k`, each through another node; returns the arguments that complete it."""
    upload = {"Key": "k", "UploadId": bucket.clients[0].create_multipart_upload(Key="k")["UploadId"]}
    etags = {
        number: client.upload_part(PartNumber=number, Body=body, **upload)["ETag"]
        for client, (number, body) in zip(bucket.clients, parts, strict=False)
    }
    return upload | {"MultipartUpload": {"Parts": [{"PartNumber": at, "ETag": etags[at]} for at in sorted(etags)]}}


@pytest.mark.parametrize("wrong", [{"IfMatch": '"other"'}, {"ChecksumCRC32": "AAAAAA=="}])
def test_a_refused_put_leaves_nothing_at_the_origin(nodes: Nodes, moto: Moto, wrong: dict[str, str]) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    refusal(bucket.clients[0].put, "k", BODY, **wrong)
    assert bucket.origin.listed() == [] and not has_uploads(bucket)


@pytest.mark.parametrize("mode", ["write_through", "write_back"])
def test_an_upload_has_the_clients_parts_and_etag_at_the_origin(nodes: Nodes, moto: Moto, mode: str) -> None:
    bucket = attached(nodes, moto, mode=mode)
    completion = upload_parts(bucket, (2, b"replaced"), (1, BODY[: 5 * MIB]), (2, BODY[5 * MIB :]))
    assert not has_uploads(bucket)
    etag = bucket.clients[1].complete_multipart_upload(**completion)["ETag"]
    wait_until(bucket.origin.listed)
    assert (bucket.origin.head_object(Key="k")["ETag"], bucket.origin.get("k")) == (etag, BODY)
    assert mode == "write_back" or moto.received_bytes < len(BODY) + XML_BYTES


@pytest.mark.parametrize("mode", encrypting.ENCRYPTED)
@pytest.mark.parametrize("sizes_mib", [(9,), (14,), (5, 1), (5, 5)], ids=str)
def test_an_encrypted_upload_is_sent_once_and_its_object_is_enough_to_read_it(
    nodes: Nodes, moto: Moto, mode: str, sizes_mib: tuple[int, ...]
) -> None:
    """A case with a single size uses PutObject. The others use a multipart upload."""
    bucket = attached(nodes, moto, mode="write_through")
    s3, at = bucket.clients[0].s3, {"Bucket": bucket.name, "Key": "k"}
    parts = {2 * at + 1: encrypting.content(size * MIB + at) for at, size in enumerate(sizes_mib)}
    body = b"".join(parts.values())
    moto.reset()
    if len(parts) == 1:
        etag = s3.put_object(**at, Body=body, **encrypting.WRITING[mode])["ETag"]
    else:
        etag = encrypting.upload(s3, at, mode, parts)["ETag"]
    assert len(body) < moto.received_bytes < 1.01 * len(body)
    assert body[:100] not in (bucket.origin.get("k") or body) and not has_uploads(bucket)
    kinds = nodes.request(f"GET /_admin/v1/durability/object?path={bucket.name}/k").json["kinds"]
    assert [kind for kind, of in kinds.items() if of["damaged"] or of["unchecked"]] == []
    bucket.evict_all()
    assert encrypting.read(s3, at, mode, IfMatch=etag) == body
    shipped = bucket.origin.get_object(Key="k")
    bucket.clients[2].put("k", b"the cluster knows its own object")
    nodes.json("origin", "detach", bucket.name, "--objects", "abandon")
    bucket.clients[0].delete_object(Key="k")
    bucket.origin.put("other/k", shipped["Body"].read(), Metadata=shipped["Metadata"])
    bucket.admin("PUT origin", **bucket.settings("other/"), mode="write_through")
    assert encrypting.read(s3, at, mode, IfMatch=etag) == body


def test_after_a_crash_shipments_resume_however_slow_and_leave_no_upload_behind(tmp_path: Path, moto: Moto) -> None:
    def is_interrupted(key: str) -> bool:
        """Return whether a second shipment of a key has begun, as shown by a probe after the first PUT."""
        own = [line.split()[0] for line in moto.seen if f"/{key}?" in line]
        return "PUT" in own and not {"HEAD", "GET"}.isdisjoint(own[own.index("PUT") :])

    with running(cluster(tmp_path, 1, lifetime_s=6)) as own:
        bucket = attached(own, moto, mode="write_back")
        moto.trouble = second_part_fails
        for key in ("kept", "deleted"):
            bucket.clients[0].put(key, BODY)
        wait_until(lambda: is_interrupted("kept") and is_interrupted("deleted"))
        bucket.clients[0].delete_object(Key="deleted")
        own.kill("n1")
        moto.trouble = lambda request: time.sleep(4) if second_part_fails(request) else None
        own.start("n1")
        wait_until(lambda: not has_uploads(bucket) and bucket.origin.listed() == ["kept"])
        assert bucket.origin.get("kept") == BODY and times_sent(moto, 1) == 2


def with_source(
    nodes: Nodes, moto: Moto, state: str, mode: str = "write_back", body: bytes = BODY[:100_000]
) -> Attached:
    """A bucket whose origin has the object `a`, which is cached, evicted or imported."""
    bucket = attached(nodes, moto, mode=mode)
    (bucket.origin if state == "imported" else bucket.clients[0]).put("a", body, Metadata={"note": "kept"})
    wait_until(lambda: all(item["is_finalized"] for item in bucket.index()) and bucket.origin.listed())
    if state == "evicted":
        bucket.evict_all()
    moto.reset()
    return bucket


def is_completion(request: dict[str, Any]) -> bool:
    return request["REQUEST_METHOD"] == "POST" and "uploadId" in request["QUERY_STRING"]


@pytest.mark.parametrize("mode", ["write_through", "write_back"])
@pytest.mark.parametrize("state", ["imported", "evicted"])
def test_renaming_an_uncached_object_keeps_its_bytes_and_metadata(
    nodes: Nodes, moto: Moto, state: str, mode: str
) -> None:
    bucket = with_source(nodes, moto, state, mode)
    etag = bucket.clients[0].head_object(Key="a")["ETag"]
    for client, old, new in zip(bucket.clients, "ab", "bc", strict=False):
        client.copy_object(Key=new, CopySource=f"{bucket.name}/{old}")
        client.delete_object(Key=old)
    found = bucket.clients[2].get_object(Key="c")
    assert (found["ETag"], found["Metadata"], found["Body"].read()) == (etag, {"note": "kept"}, BODY[:100_000])
    wait_until(lambda: bucket.origin.listed() == ["c"])
    assert bucket.origin.head_object(Key="c")["Metadata"]["note"] == "kept"


@pytest.mark.parametrize("between", ["delete_object", "put_object"])
def test_a_copy_keeps_its_body_while_a_late_request_could_destroy_it(nodes: Nodes, moto: Moto, between: str) -> None:
    bucket = with_source(nodes, moto, "imported", "write_through", BODY)
    bucket.clients[0].copy_object(Key="b", CopySource=f"{bucket.name}/a")
    (request := methodcaller(between, Key="b"))(bucket.clients[0])
    bucket.clients[1].copy_object(Key="b", CopySource=f"{bucket.name}/a")
    request(bucket.origin)  # a duplicate, whose If-Match holds again
    assert bucket.clients[2].get("b") == BODY


def test_an_upload_that_the_origin_loses_is_sent_again(nodes: Nodes, moto: Moto) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    faults: list[Fault] = ["no-upload"]
    moto.trouble = lambda request: faults.pop() if faults and is_completion(request) else None
    bucket.clients[0].put("k", BODY)
    assert not faults and bucket.origin.get("k") == BODY and not has_uploads(bucket)
