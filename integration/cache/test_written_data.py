"""Bodies that are written through a shared bucket stay cached. Blocks are small here, so that bodies have many."""

import io
import os
import random
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any

import psutil
import pytest

from impl.config.schema import KIB, MIB
from integration.support.attached import Attached, attached, refusal
from integration.support.cluster import Nodes, running, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED

pytestmark = pytest.mark.deep
PAGE_BYTES = 16 * KIB
BLOCK_BYTES = 16 * PAGE_BYTES
SETTINGS: dict[str, Any] = {
    "advanced": {"cache_page_bytes": PAGE_BYTES, "cache_block_pages": 16},
    "s3": {"customer_keys_without_tls": True},
}
BODY = random.Random(1).randbytes(5 * BLOCK_BYTES + 123)
drawn = random.Random(2).randbytes


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("nodes"), 3, preset=ADMINISTERED, more=SETTINGS)) as cluster:
        yield cluster
        assert [name for name in cluster.names if "Traceback" in cluster.log(name)] == []


class Upload:
    """A multipart upload of the key `k`, whose parts go through different nodes."""

    def __init__(self, bucket: Attached) -> None:
        self.clients = bucket.clients
        self.name = {"Key": "k", "UploadId": self.clients[0].create_multipart_upload(Key="k")["UploadId"]}

    def send(self, number: int, body: bytes) -> str:
        return str(
            self.clients[number % len(self.clients)].upload_part(**self.name, PartNumber=number, Body=body)["ETag"]
        )

    def complete(self, etags: Mapping[int, str]) -> None:
        parts = [{"PartNumber": number, "ETag": etags[number]} for number in sorted(etags)]
        self.clients[0].complete_multipart_upload(**self.name, MultipartUpload={"Parts": parts})


def fetched_bytes(bucket: Attached, moto: Moto, expected: bytes, key: str = "k", **given: object) -> int:
    """Read an object, compare its bytes, and return how many bytes the origin has sent meanwhile."""
    moto.reset()
    assert bucket.clients[-1].get(key, **given) == expected
    return moto.sent_bytes


def used_bytes(bucket: Attached) -> int:
    return sum(report["used_bytes"] for report in bucket.admin("GET cache")["nodes"].values())


@pytest.mark.parametrize("size_bytes", [BLOCK_BYTES, BLOCK_BYTES + 1, 2 * BLOCK_BYTES, len(BODY)])
def test_a_put_of_any_size_is_cached_once(nodes: Nodes, moto: Moto, size_bytes: int) -> None:
    before = used_bytes(bucket := attached(nodes, moto))
    bucket.clients[0].put("k", BODY[:size_bytes])
    assert used_bytes(bucket) - before < 1.5 * size_bytes, "measured first, because a read may leave a copy"
    assert fetched_bytes(bucket, moto, BODY[:size_bytes]) == 0


def test_an_upload_is_cached_as_the_parts_that_its_completion_names(nodes: Nodes, moto: Moto) -> None:
    before = used_bytes(bucket := attached(nodes, moto))
    upload, parts = Upload(bucket), {9: drawn(70_001), 2: drawn(BLOCK_BYTES + 7), 4: drawn(5), 1: drawn(300), 6: BODY}
    upload.send(6, drawn(len(BODY)))  # is replaced
    upload.send(3, BODY)  # is left out
    upload.complete({number: upload.send(number, body) for number, body in parts.items()})
    whole = b"".join(parts[number] for number in sorted(parts))
    assert fetched_bytes(bucket, moto, whole) == 0
    wait_until(lambda: used_bytes(bucket) - before < 1.3 * len(whole))


@pytest.mark.parametrize("part_bytes", [8 * MIB, 8_000_000])
def test_an_upload_is_written_to_the_cache_once_and_not_read_back(moto: Moto, tmp_path: Path, part_bytes: int) -> None:
    def moved_bytes() -> tuple[int, int]:
        counters = [psutil.Process(cluster.pid(name)).io_counters() for name in cluster.names]
        return sum(each.read_chars for each in counters), sum(each.write_bytes for each in counters)

    with running(Nodes(tmp_path, 3, preset=ADMINISTERED)) as cluster:
        bucket, parts = attached(cluster, moto), [*map(drawn, (part_bytes,) * 3 + (3 * MIB + 5,))]
        first = Upload(bucket)  # makes each node create its cache, and import what a write needs
        first.complete({number: first.send(number, BODY) for number in (1, 2, 3)})
        upload, before = Upload(bucket), moved_bytes()
        upload.complete({number: upload.send(number, part) for number, part in enumerate(parts, 1)})
        read, written = ((now - then) / sum(map(len, parts)) for now, then in zip(moved_bytes(), before, strict=True))
        assert read < 0.5 and written < 1.5
        assert fetched_bytes(bucket, moto, b"".join(parts)) == 0


def test_only_a_part_that_was_replaced_past_the_cache_is_fetched(nodes: Nodes, moto: Moto) -> None:
    upload, theirs = Upload(bucket := attached(nodes, moto)), drawn(50_000)
    etags = {number: upload.send(number, BODY) for number in (1, 2, 3)}
    upload.complete(etags | {2: bucket.origin.upload_part(**upload.name, PartNumber=2, Body=theirs)["ETag"]})
    assert fetched_bytes(bucket, moto, BODY + theirs + BODY) <= len(theirs) + 2 * PAGE_BYTES


def test_an_origin_that_ignores_the_etags_of_parts_causes_no_wrong_bytes(nodes: Nodes, moto: Moto) -> None:
    upload = Upload(bucket := attached(nodes, moto))
    old, new = (upload.send(1, body).strip('"') for body in (BODY[::-1], BODY))

    def use_latest_part(request: dict[str, Any]) -> None:
        if request["REQUEST_METHOD"] == "POST":
            document = request["wsgi.input"].read(int(request["CONTENT_LENGTH"]))
            request["wsgi.input"] = io.BytesIO(document.replace(old.encode(), new.encode()))

    moto.trouble = use_latest_part
    upload.complete({1: old})
    assert bucket.clients[1].get("k") == BODY


def test_bodies_with_a_customer_key_never_reach_the_disks(nodes: Nodes, moto: Moto) -> None:
    before = used_bytes(bucket := attached(nodes, moto))
    key = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
    bucket.clients[0].put("k", BODY, **key)
    bucket.clients[0].upload_part(**Upload(bucket).name, PartNumber=1, Body=BODY, **key)
    assert used_bytes(bucket) - before < 0.1 * len(BODY)


@pytest.mark.parametrize("end", ["abort", "evict"])
def test_refused_and_abandoned_writes_give_their_space_back(nodes: Nodes, moto: Moto, end: str) -> None:
    bucket = attached(nodes, moto)
    bucket.clients[0].put("k", b"old")
    before, upload = used_bytes(bucket), Upload(bucket)
    upload.send(1, BODY)
    assert used_bytes(bucket) - before > 0.9 * len(BODY)
    if end == "abort":
        bucket.clients[2].abort_multipart_upload(**upload.name)
    else:
        bucket.admin("POST cache/evict", prefix="k")
    assert refusal(bucket.clients[0].put, "k", BODY, IfNoneMatch="*")[0] == 412
    wait_until(lambda: used_bytes(bucket) - before < 0.2 * len(BODY))
    assert bucket.clients[1].get("k") == b"old"


def test_uploads_beyond_the_limit_spare_hot_data_and_leave_their_end(moto: Moto, tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 1, preset=ADMINISTERED, more={"cache": {"size_bytes": 16 * MIB}})) as node:
        bucket, huge = attached(node, moto), drawn(40 * MIB + 5)
        (client,) = bucket.clients
        bucket.admin("POST cache/pin", prefix="k")
        client.put("hot", BODY)
        assert client.get("hot") == client.get("hot")
        Upload(bucket).send(1, huge)  # is abandoned below the pin
        client.put("huge", huge)
        assert fetched_bytes(bucket, moto, huge[-MIB:], "huge", Range=f"bytes=-{MIB}") == 0
        assert fetched_bytes(bucket, moto, BODY, "hot") == 0
        assert used_bytes(bucket) <= 16 * MIB and client.get("huge") == huge


def test_blocks_on_a_fallback_node_are_found_in_an_outage(nodes: Nodes, moto: Moto) -> None:
    bucket, body = attached(nodes, moto), 5 * BODY
    bucket.origin.put("read", body)
    nodes.kill("n3")
    bucket.clients[0].put("written", body)
    assert bucket.clients[0].get("read") == bucket.clients[0].get("written") == body
    nodes.start("n3")
    for key in ("read", "written"):
        bucket.clients[2].head_object(Key=key)
    moto.trouble = lambda request: "cut" if request["REQUEST_METHOD"] == "GET" else None
    assert all(client.get(key) == body for client in bucket.clients for key in ("read", "written"))


def test_a_paused_node_does_not_fail_a_write(nodes: Nodes, moto: Moto) -> None:
    upload = Upload(bucket := attached(nodes, moto))
    os.kill(nodes.pid("n3"), signal.SIGSTOP)
    try:
        upload.complete({1: upload.send(1, 5 * BODY)})
    finally:
        os.kill(nodes.pid("n3"), signal.SIGCONT)
    assert all(client.get("k") == 5 * BODY for client in bucket.clients)
