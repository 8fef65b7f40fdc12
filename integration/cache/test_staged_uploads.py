"""Large writes and copies of an exclusive bucket, counted at its origin: each byte crosses the link at most once."""

import random
import time
from collections.abc import Iterator
from operator import methodcaller
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

import pytest

from impl.config.schema import KIB, MIB
from integration.support import encrypting
from integration.support.attached import Attached, attached, refusal, unattached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Fault, Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.gate

BODY = random.Random(1).randbytes(9 * MIB)
"""Two parts."""
XML_BYTES = 8 * KIB


def cluster(root: Path, count: int, lifetime_s: int = 900) -> Nodes:
    rules = {"lifecycle_every_s": 1, "lifecycle_day_s": 1}
    more = encrypting.settings(rules=rules) | {"archive": {"request_lifetime_s": lifetime_s}}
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


@pytest.mark.parametrize("is_overtaken", [False, True])
def test_a_put_reaches_the_origin_while_it_arrives(nodes: Nodes, moto: Moto, is_overtaken: bool) -> None:
    def pieces() -> Iterator[bytes]:
        yield BODY[:-1]
        wait_until(lambda: times_sent(moto, 1))
        assert bucket.origin.get("k") == b"old"
        if is_overtaken:
            bucket.clients[1].put("k", b"in between")
        yield BODY[-1:]

    (bucket := unattached(nodes, moto)).origin.put("k", b"old")
    bucket.admin("PUT origin", **bucket.settings(), mode="write_through")
    moto.reset()
    url = bucket.clients[0].s3.generate_presigned_url(
        "put_object", {"Bucket": bucket.name, "Key": "k", "ContentType": "text/csv"}
    )
    urlopen(
        Request(url, pieces(), {"Content-Length": str(len(BODY)), "Content-Type": "text/csv"}, method="PUT")
    ).close()
    assert moto.received_bytes < (2 if is_overtaken else 1) * len(BODY) + XML_BYTES
    assert bucket.origin.get("k") == BODY and not has_uploads(bucket)
    assert bucket.origin.head_object(Key="k")["ContentType"] == "text/csv"
    bucket.clients[2].put("k", b"the cluster knows its own object")


@pytest.mark.parametrize("wrong", [{"IfMatch": '"other"'}, {"ChecksumCRC32": "AAAAAA=="}])
def test_a_refused_put_leaves_nothing_at_the_origin(nodes: Nodes, moto: Moto, wrong: dict[str, str]) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    refusal(bucket.clients[0].put, "k", BODY, **wrong)
    assert bucket.origin.listed() == [] and not has_uploads(bucket)


@pytest.mark.parametrize("mode", ["write_through", "write_back"])
def test_an_upload_has_the_clients_parts_and_etag_at_the_origin(nodes: Nodes, moto: Moto, mode: str) -> None:
    bucket = attached(nodes, moto, mode=mode)
    completion = upload_parts(bucket, (2, b"replaced"), (1, BODY[: 5 * MIB]), (2, BODY[5 * MIB :]))
    assert (moto.received_bytes > len(BODY)) == (mode == "write_through")
    etag = bucket.clients[1].complete_multipart_upload(**completion)["ETag"]
    wait_until(bucket.origin.listed)
    assert (bucket.origin.head_object(Key="k")["ETag"], bucket.origin.get("k")) == (etag, BODY)
    assert mode == "write_back" or moto.received_bytes < len(BODY) + XML_BYTES


@pytest.mark.deep
@pytest.mark.parametrize("mode", encrypting.ENCRYPTED)
@pytest.mark.parametrize("sizes_mib", [(9,), (14,), (5, 1), (5, 5)], ids=str)
def test_an_encrypted_write_streams_and_its_object_is_enough_to_read_it(
    nodes: Nodes, moto: Moto, mode: str, sizes_mib: tuple[int, ...]
) -> None:
    """One size is a PUT. The envelope becomes a part of its own, or the end of a short last one."""

    def is_first_part_sent_before_the_write(request: dict[str, Any]) -> None:
        if "partNumber=1" in request["QUERY_STRING"]:
            early.append(bucket.clients[1].listed() == [])

    bucket, early = attached(nodes, moto, mode="write_through"), list[bool]()
    s3, at = bucket.clients[0].s3, {"Bucket": bucket.name, "Key": "k"}
    parts = {2 * at + 1: encrypting.content(size * MIB + at) for at, size in enumerate(sizes_mib)}
    body = b"".join(parts.values())
    moto.reset()
    moto.trouble = is_first_part_sent_before_the_write
    if len(parts) == 1:
        etag = s3.put_object(**at, Body=body, **encrypting.WRITING[mode])["ETag"]
    else:
        etag = encrypting.upload(s3, at, mode, parts)["ETag"]
    assert early == [True] and len(body) < moto.received_bytes < 1.01 * len(body)
    assert body[:100] not in (bucket.origin.get("k") or body) and not has_uploads(bucket)
    kinds = nodes.request(f"GET /_admin/v1/durability/object?path={bucket.name}/k").json["kinds"]
    assert [kind for kind, of in kinds.items() if of["damaged"] or of["unchecked"]] == []
    bucket.origin.copy_object(Key="copy", CopySource=f"{bucket.origin.bucket}/k")
    bucket.evict_all()
    for key in ("k", "copy"):
        assert encrypting.read(s3, at | {"Key": key}, mode, IfMatch=etag) == body
    bucket.clients[2].put("k", b"the cluster knows its own object")


@pytest.mark.parametrize("lost", ["part", "upload"])
def test_what_the_origin_lacks_of_an_upload_is_sent_from_the_disks(nodes: Nodes, moto: Moto, lost: str) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    moto.trouble = second_part_fails
    completion = upload_parts(bucket, (1, BODY[: 5 * MIB]), (2, BODY[5 * MIB :]))
    moto.reset()
    if lost == "upload":
        (staged,) = bucket.origin.list_multipart_uploads()["Uploads"]
        moto.trouble = lambda request: "no-upload" if staged["UploadId"] in request["QUERY_STRING"] else None
    bucket.clients[2].complete_multipart_upload(**completion)
    assert bucket.origin.get("k") == BODY and times_sent(moto, 1) == (lost == "upload")


@pytest.mark.parametrize("by", ["client", "lifecycle"])
def test_an_aborted_upload_is_aborted_at_the_origin(nodes: Nodes, moto: Moto, by: str) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    upload_id = upload_parts(bucket, (1, b"part"))["UploadId"]
    assert has_uploads(bucket)
    if by == "client":
        bucket.clients[1].abort_multipart_upload(Key="k", UploadId=upload_id)
    else:
        rule = {"Status": "Enabled", "Filter": {}, "AbortIncompleteMultipartUpload": {"DaysAfterInitiation": 1}}
        bucket.clients[1].put_bucket_lifecycle_configuration(LifecycleConfiguration={"Rules": [rule]})
        wait_until(lambda: "Uploads" not in bucket.clients[1].list_multipart_uploads())
    assert not has_uploads(bucket)


def test_the_upload_of_a_write_that_fails_at_the_last_moment_is_aborted(tmp_path: Path, moto: Moto) -> None:
    def make_read_only(request: dict[str, Any]) -> None:
        if "partNumber=1" in request["QUERY_STRING"]:
            bucket.admin("POST origin", is_read_only=True)

    with running(cluster(tmp_path, 1, lifetime_s=6)) as own:
        bucket = attached(own, moto, mode="write_through")
        moto.trouble = make_read_only
        assert refusal(bucket.clients[0].put, "k", BODY)[0] == 403
        wait_until(lambda: not has_uploads(bucket))


@pytest.mark.deep
def test_after_a_crash_shipments_resume_however_slow_and_outdated_ones_are_aborted(tmp_path: Path, moto: Moto) -> None:
    def is_interrupted(key: str) -> bool:
        """Has a second shipment begun? Each begins with a probe."""
        own = [line.split()[0] for line in moto.seen if f"/{key}?" in line]
        return "PUT" in own and "HEAD" in own[own.index("PUT") :]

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
        wait_until(lambda: not has_uploads(bucket))
        assert bucket.origin.listed() == ["kept"] and bucket.origin.get("kept") == BODY and times_sent(moto, 1) == 2


@pytest.mark.parametrize("size_bytes", [100_000, len(BODY)])
def test_a_copy_of_a_cached_object_transfers_none_of_it(nodes: Nodes, moto: Moto, size_bytes: int) -> None:
    bucket = attached(nodes, moto, mode="write_through")
    bucket.clients[0].put("a +é", body := BODY[:size_bytes])
    moto.reset()
    bucket.clients[1].copy_object(Key="copy", CopySource={"Bucket": bucket.name, "Key": "a +é"})
    assert moto.sent_bytes + moto.received_bytes < XML_BYTES
    assert bucket.origin.get("copy") == body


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
def test_renaming_an_uncached_object_transfers_none_of_it(nodes: Nodes, moto: Moto, state: str, mode: str) -> None:
    bucket = with_source(nodes, moto, state, mode)
    etag = bucket.clients[0].head_object(Key="a")["ETag"]
    for client, old, new in zip(bucket.clients, "ab", "bc", strict=False):
        client.copy_object(Key=new, CopySource=f"{bucket.name}/{old}")
        client.delete_object(Key=old)
    assert moto.sent_bytes + moto.received_bytes < XML_BYTES
    found = bucket.clients[2].get_object(Key="c")
    assert (found["ETag"], found["Metadata"], found["Body"].read()) == (etag, {"note": "kept"}, BODY[:100_000])
    assert bucket.origin.head_object(Key="c")["Metadata"]["note"] == "kept"
    wait_until(lambda: bucket.origin.listed() == ["c"])


@pytest.mark.parametrize("state", ["cached", "imported", "evicted"])
def test_a_managed_copy_in_parts_transfers_none_of_it(nodes: Nodes, moto: Moto, state: str) -> None:
    bucket = with_source(nodes, moto, state, body=BODY)
    bucket.clients[1].copy(CopySource={"Bucket": bucket.name, "Key": "a"}, Key="b")
    bucket.clients[1].delete_object(Key="a")
    wait_until(lambda: any(line.startswith("POST") and "uploadId" in line for line in moto.seen))
    assert moto.sent_bytes + moto.received_bytes < XML_BYTES
    assert bucket.clients[2].get("b") == BODY
    wait_until(lambda: bucket.origin.get("b") == BODY)


OLD = b"old" * 30_000
ABOUT_OLD = {"Metadata": {"was": "old"}, "Tagging": "a=b", "ContentType": "text/csv", "ChecksumAlgorithm": "SHA256"}


def with_destination(nodes: Nodes, moto: Moto, state: str, mode: str = "write_back", body: bytes = BODY) -> Attached:
    """A bucket with the imported object `a`, and `b` in this state."""
    (bucket := unattached(nodes, moto)).origin.put("a", body)
    if state == "imported":
        bucket.origin.put("b", OLD, **ABOUT_OLD)
    bucket.admin("PUT origin", **bucket.settings(), mode=mode)
    if state == "copied":
        bucket.clients[0].copy_object(Key="b", CopySource=f"{bucket.name}/a")
    elif state != "imported":
        encryption = {"ServerSideEncryption": "AES256"} if state == "encrypted" else {}
        bucket.clients[0].put("b", b"small" if state == "inline" else OLD, **ABOUT_OLD, **encryption)
        wait_until(lambda: "b" in bucket.origin.listed())
    if state == "deleted":
        bucket.clients[0].delete_object(Key="b")
    moto.reset()
    return bucket


@pytest.mark.deep
@pytest.mark.parametrize("mode", ["write_through", "write_back"])
@pytest.mark.parametrize("state", ["written", "imported", "copied", "deleted"])
def test_a_copy_onto_a_used_key_transfers_none_of_it(nodes: Nodes, moto: Moto, state: str, mode: str) -> None:
    bucket = with_destination(nodes, moto, state, mode)
    if mode == "write_back":
        bucket.clients[1].copy(CopySource={"Bucket": bucket.name, "Key": "a"}, Key="b")
    else:
        bucket.clients[1].copy_object(Key="b", CopySource=f"{bucket.name}/a")
    assert moto.sent_bytes + moto.received_bytes < XML_BYTES
    assert bucket.clients[2].get("b") == bucket.origin.get("b") == BODY and not has_uploads(bucket)
    bucket.clients[0].put("b", b"next")
    wait_until(lambda: bucket.origin.get("b") == b"next")


def test_a_copy_onto_itself_transfers_none_of_it(nodes: Nodes, moto: Moto) -> None:
    bucket = with_source(nodes, moto, "evicted")
    for client, note in zip(bucket.clients, "123", strict=True):
        client.copy_object(Key="a", CopySource=f"{bucket.name}/a", MetadataDirective="REPLACE", Metadata={"note": note})
    assert moto.sent_bytes + moto.received_bytes < 3 * XML_BYTES
    assert bucket.origin.head_object(Key="a")["Metadata"]["note"] == "3"
    assert bucket.clients[0].get("a") == BODY[:100_000]


def test_a_copy_first_ships_the_object_that_it_replaces(nodes: Nodes, moto: Moto) -> None:
    def refuses_b(request: dict[str, Any]) -> Fault | None:
        is_put = request["REQUEST_METHOD"] == "PUT" and request["PATH_INFO"].endswith("/b")
        return "throttle" if is_put and not request["QUERY_STRING"] and not times_sent(moto, 1) else None

    bucket = with_destination(nodes, moto, "written")
    moto.trouble = lambda request: "no-upload" if is_completion(request) else refuses_b(request)
    bucket.clients[0].put("b", b"dirty")
    assert interrupted_copy(bucket) == 503
    assert moto.sent_bytes < XML_BYTES and bucket.clients[1].get("b") == b"dirty"


@pytest.mark.parametrize("between", ["delete_object", "put_object"])
def test_a_copy_keeps_its_body_while_a_late_request_could_destroy_it(nodes: Nodes, moto: Moto, between: str) -> None:
    bucket = with_destination(nodes, moto, "copied", "write_through")
    (request := methodcaller(between, Key="b"))(bucket.clients[0])
    bucket.clients[1].copy_object(Key="b", CopySource=f"{bucket.name}/a")
    request(bucket.origin)  # a duplicate, whose If-Match holds again
    assert bucket.clients[2].get("b") == BODY


def test_a_copy_onto_an_encrypted_object_fetches_its_source(nodes: Nodes, moto: Moto) -> None:
    bucket = with_destination(nodes, moto, "encrypted")
    bucket.clients[1].copy_object(Key="b", CopySource=f"{bucket.name}/a")
    assert moto.sent_bytes >= len(BODY) and bucket.clients[2].get("b") == BODY


def test_the_same_bytes_are_copied_again_once_their_deletion_is_finalized(tmp_path: Path, moto: Moto) -> None:
    with running(cluster(tmp_path, 1, lifetime_s=6)) as own:
        bucket = with_destination(own, moto, "copied", "write_through")
        bucket.clients[0].delete_object(Key="b")
        wait_until(lambda: any(item["is_finalized"] for item in bucket.index()))
        bucket.clients[0].copy_object(Key="b", CopySource=f"{bucket.name}/a")
        assert moto.sent_bytes < XML_BYTES and bucket.origin.get("b") == BODY


def test_a_copy_checks_the_clients_conditions_on_its_destination(nodes: Nodes, moto: Moto) -> None:
    bucket = with_destination(nodes, moto, "written")
    client, copy = bucket.clients[1], {"Key": "b", "CopySource": f"{bucket.name}/a"}
    assert refusal(client.copy_object, **copy, IfNoneMatch="*")[0] == 412
    assert refusal(client.copy_object, **copy, IfMatch='"other"')[0] == 412
    assert not has_uploads(bucket)
    client.copy_object(**copy, IfMatch=client.head_object(Key="b")["ETag"])
    assert moto.sent_bytes < 3 * XML_BYTES and bucket.origin.get("b") == BODY


def interrupted_copy(bucket: Attached) -> int:
    """The status of one attempt to copy `a` to `b`."""
    return bucket.nodes.request(f"PUT /{bucket.name}/b", b"", **{"x-amz-copy-source": f"{bucket.name}/a"}).status


def as_clients_see(bucket: Attached) -> object:
    client = bucket.clients[2]
    if (body := client.get("b")) is None:
        return client.listed()
    about = client.head_object(Key="b", ChecksumMode="ENABLED") | {"ResponseMetadata": None}
    return body, about, client.get_object_tagging(Key="b")["TagSet"], client.list_objects_v2()["Contents"]


@pytest.mark.deep
@pytest.mark.parametrize("state", ["written", "inline", "imported", "copied", "deleted"])
def test_a_lost_copy_brings_back_what_it_has_replaced(nodes: Nodes, moto: Moto, state: str) -> None:
    bucket = with_destination(nodes, moto, state)
    before = as_clients_see(bucket)
    moto.trouble = lambda request: "throttle" if is_completion(request) else None
    assert interrupted_copy(bucket) == 503
    moto.trouble = lambda request: "no-upload" if is_completion(request) else None
    assert as_clients_see(bucket) == before and not has_uploads(bucket)
    moto.reset()
    bucket.clients[0].put("b", b"next")
    wait_until(lambda: bucket.origin.get("b") == b"next")


@pytest.mark.parametrize("fault", [None, "no-upload"])
def test_a_write_overtakes_a_pending_copy_onto_an_object(nodes: Nodes, moto: Moto, fault: Fault | None) -> None:
    bucket = with_destination(nodes, moto, "written", "write_through")
    moto.trouble = lambda request: "throttle" if is_completion(request) else None
    assert interrupted_copy(bucket) == 503 and moto.sent_bytes < len(BODY)
    moto.trouble = lambda request: fault if is_completion(request) else None
    bucket.clients[1].put("b", b"new")
    assert bucket.clients[2].get("b") == bucket.origin.get("b") == b"new" and not has_uploads(bucket)


@pytest.mark.parametrize("state", ["written", "imported", "deleted"])
def test_a_pending_copy_does_not_replace_a_foreign_object(nodes: Nodes, moto: Moto, state: str) -> None:
    bucket = with_destination(nodes, moto, state, "write_through")
    moto.trouble = lambda request: "throttle" if is_completion(request) else None
    assert interrupted_copy(bucket) == 503 and moto.sent_bytes < len(BODY)
    moto.reset()
    bucket.origin.put("b", b"theirs")
    assert refusal(bucket.clients[1].copy_object, Key="b", CopySource=f"{bucket.name}/a")[0] == 409
    assert bucket.origin.get("b") == b"theirs"


def copy_as_part(bucket: Attached) -> dict[str, Any]:
    """Copy 70,000 bytes of `a` into an upload of `b`; returns the arguments that complete it."""
    client = bucket.clients[0]
    upload = {"Key": "b", "UploadId": client.create_multipart_upload(Key="b")["UploadId"]}
    source = {"CopySource": f"{bucket.name}/a", "CopySourceIfMatch": client.head_object(Key="a")["ETag"]}
    part = client.upload_part_copy(PartNumber=1, CopySourceRange="bytes=5-70004", **upload, **source)["CopyPartResult"]
    return upload | {"MultipartUpload": {"Parts": [{"PartNumber": 1, "ETag": part["ETag"]}]}}


def test_the_origin_copies_nothing_beyond_the_quota(nodes: Nodes, moto: Moto) -> None:
    bucket = with_source(nodes, moto, "imported")
    bucket.admin("PUT quota", bytes_max=1000)
    assert refusal(bucket.clients[0].copy_object, Key="b", CopySource=f"{bucket.name}/a")[1] == "QuotaExceeded"
    assert refusal(copy_as_part, bucket)[1] == "QuotaExceeded"
    assert not has_uploads(bucket)


def test_a_repeated_completion_of_copied_parts_does_not_need_their_source(nodes: Nodes, moto: Moto) -> None:
    bucket = with_source(nodes, moto, "imported")
    client, completion = bucket.clients[0], copy_as_part(bucket)
    moto.trouble = lambda request: "throttle" if is_completion(request) else None
    assert refusal(client.complete_multipart_upload, **completion)[0] == 503
    moto.reset()
    client.delete_object(Key="a")
    client.complete_multipart_upload(**completion)
    assert client.get("b") == BODY[5:70_005]


def test_copied_parts_are_fetched_if_their_key_is_written_meanwhile(nodes: Nodes, moto: Moto) -> None:
    bucket = with_source(nodes, moto, "imported", "write_through")
    client, completion = bucket.clients[0], copy_as_part(bucket)
    client.put("b", b"in between")
    client.complete_multipart_upload(**completion)
    assert client.get("b") == bucket.origin.get("b") == BODY[5:70_005] and not has_uploads(bucket)


@pytest.mark.deep
@pytest.mark.parametrize(
    ("then", "expected"),
    [("nothing", BODY[:100_000]), ("lost", None), ("refused", None), ("written", b"new")],
    ids=["made", "lost", "refused", "written"],
)
def test_any_node_completes_or_undoes_an_interrupted_copy(
    nodes: Nodes, moto: Moto, then: str, expected: bytes | None
) -> None:
    def copy() -> int:
        headers = {"x-amz-copy-source": f"{bucket.name}/a", "amz-sdk-invocation-id": "7" * 32}
        return nodes.request(f"PUT /{bucket.name}/b", b"", **headers).status

    bucket = with_source(nodes, moto, "imported")
    moto.trouble = lambda request: "throttle" if is_completion(request) else None
    assert copy() == 503
    faults: dict[str, Fault] = {"lost": "no-upload", "refused": "conflict"}
    moto.trouble = lambda request: faults.get(then) if is_completion(request) else None
    if then == "written":
        bucket.clients[1].put("b", b"new")
    assert bucket.clients[2].get("b") == expected
    assert copy() == (503 if then in faults else 200)
    wait_until(lambda: bucket.origin.get("b") == expected and not has_uploads(bucket))
