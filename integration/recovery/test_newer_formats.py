"""Whatever a later release has stored is refused with a message that says so, and stays as it is."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import apsw
import pytest

from impl.origin.cache.disk import file as cache_file
from impl.origin.remote.bucket import fence, labels
from impl.services.encryption import envelope
from impl.services.recovery import layout
from integration.support import moto_server
from integration.support.attached import Attached, attached, refusal
from integration.support.cluster import Nodes, read_files, running
from integration.support.lost_site import ORIGIN_KEY, RECOVERABLE, Successor
from integration.support.moto_server import Moto

pytestmark = pytest.mark.deep


@pytest.fixture(scope="module")
def moto() -> Iterator[Moto]:
    with moto_server.running() as server:
        yield server


@pytest.fixture
def bucket(moto: Moto, tmp_path: Path) -> Iterator[Attached]:
    with running(Nodes(tmp_path / "site", 1, preset=RECOVERABLE)) as nodes:
        yield attached(nodes, moto, mode="write_through")


def test_an_object_with_a_newer_label_is_neither_served_nor_replaced(bucket: Attached) -> None:
    client = bucket.clients[0]
    client.put("ours", b"ours")
    metadata = bucket.origin.head_object(Key="ours")["Metadata"]
    assert metadata[labels.NUMBER] == str(labels.FORMAT)
    for key in ("ours", "theirs"):
        bucket.origin.put(key, b"ours", Metadata=metadata | {labels.NUMBER: str(labels.FORMAT + 1)})
    assert refusal(client.get, "theirs") == (502, "NewerFormat")
    assert b"has format" in bucket.nodes.request(f"PUT /{bucket.name}/ours", b"again").body
    assert client.listed() == ["ours", "theirs"]
    assert bucket.origin.get("ours") == b"ours"


def test_a_newer_envelope_is_not_called_damaged(bucket: Attached) -> None:
    bucket.clients[0].put("ours", b"ours", ServerSideEncryption="AES256")
    found = bucket.origin.get_object(Key="ours")
    now, later = (b'"format":%d' % number for number in (envelope.FORMAT, envelope.FORMAT + 1))
    bucket.origin.put("theirs", found["Body"].read().replace(now, later), Metadata=found["Metadata"])
    assert refusal(bucket.clients[0].get, "theirs") == (502, "NewerFormat")


@pytest.mark.parametrize(("key", "number"), [(layout.MANIFEST, layout.FORMAT), (fence.FENCE_KEY, fence.FORMAT)])
def test_a_newer_checkpoint_or_fence_is_neither_replaced_nor_recovered(
    key: str, number: int, bucket: Attached, moto: Moto, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    nodes = bucket.nodes
    assert nodes.amberio("cluster", "checkpoint").code == 0
    assert json.loads(bucket.origin.get(key) or b"")["format"] == number
    nodes.stop("n1")
    bucket.origin.put(key, later := json.dumps({"format": number + 1, "site": ["of another type"]}).encode())
    nodes.start("n1")
    assert nodes.request("POST /", b"Action=CreateUser&UserName=carol").status == 424
    saved = nodes.amberio("cluster", "checkpoint")
    for name, value in ORIGIN_KEY.items():
        monkeypatch.setenv(name, value)
    recovered = Successor(tmp_path / "next", 1, origin=f"s3://{bucket.origin.bucket}", endpoint=moto.url).attempt()
    for ended in (saved, recovered):
        assert ended.code and f"has format {number + 1}" in str(ended)
    assert bucket.origin.get(key) == later


def test_a_node_does_not_start_on_a_newer_cache(bucket: Attached) -> None:
    nodes = bucket.nodes
    bucket.origin.put("theirs", bytes(100_000))
    assert bucket.clients[0].get("theirs")
    nodes.kill("n1")
    (file,) = nodes.disk("n1").glob("cache-*.db")
    assert int.from_bytes(file.read_bytes()[60:64]) == cache_file.FORMAT
    with closing(apsw.Connection(str(file))) as connection:
        connection.pragma("user_version", cache_file.FORMAT + 1)
    before = read_files(nodes.disk("n1"), "cache-*")
    with pytest.raises(AssertionError, match=f"has format {cache_file.FORMAT + 1}"):
        nodes.start("n1")
    assert read_files(nodes.disk("n1"), "cache-*") == before
