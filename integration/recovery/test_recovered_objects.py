"""Tests of recovery beyond the generated action `LoseSite`: streamed bodies, import costs, and damaged records."""

import io
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from integration.support import moto_server
from integration.support.attached import Attached, BucketClient, attached, refusal
from integration.support.cluster import Nodes, running, wait_until
from integration.support.lost_site import RECOVERABLE, Successor
from integration.support.moto_server import Moto

pytestmark = pytest.mark.gate
LARGE = random.randbytes(9 << 20)


@pytest.fixture
def moto() -> Iterator[Moto]:
    with moto_server.running() as origin:
        yield origin


@pytest.fixture
def old(tmp_path: Path, moto: Moto) -> Iterator[Attached]:
    with running(Nodes(tmp_path / "old", 1, preset=RECOVERABLE)) as nodes:
        yield attached(nodes, moto, mode="write_through")


@pytest.fixture
def new(old: Attached, tmp_path: Path, moto: Moto) -> Successor:
    return Successor(tmp_path / "new", 1, origin=old.settings()["url"], endpoint=moto.url)


def described(client: BucketClient) -> list[Any]:
    found = client.list_objects_v2()["Contents"]
    for key in [each["Key"] for each in found]:
        found.append(client.head_object(Key=key, ChecksumMode="ENABLED"))
        found.append(client.get_object_attributes(Key=key, ObjectAttributes=["ObjectParts", "Checksum"]))
    return [each | {"ResponseMetadata": None} for each in found]


def reserved(bucket: Attached, folder: str) -> list[str]:
    return [each["Key"] for each in bucket.origin.list_objects_v2(Prefix=f".amberio/{folder}/").get("Contents", ())]


@pytest.mark.deep
def test_multipart_objects_and_long_metadata_are_recovered_despite_a_damaged_old_version(
    old: Attached, new: Successor
) -> None:
    client = old.clients[0]
    client.upload_fileobj(Fileobj=io.BytesIO(LARGE), Key="parts")
    for body in (b"first", b"second"):
        client.put("metadata", body, Metadata={"long": "x" * 2000})
    assert len(reserved(old, "labels")) == 1
    client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    ids = [client.put_object(Key="k", Body=b"%d" % number)["VersionId"] for number in range(20)]
    before = described(client)
    old.nodes.close()
    old.origin.put(oldest := reserved(old, "versions")[-1], b"damaged")  # so the import cannot end
    with running(new):
        client = Attached(new, old.name, old.origin).clients[0]
        assert described(client) == before
        assert client.get("k", VersionId=ids[1]) == b"1"
        assert refusal(client.get, "k", VersionId=ids[0])[0] == 502
        wait_until(lambda: oldest in str(new.request("GET /_admin/v1/cluster").json["problems"]))


@pytest.mark.deep
def test_a_lost_body_is_found_by_a_dry_run_and_repaired_from_the_disks(old: Attached, new: Successor) -> None:
    client = old.clients[0]
    client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    for body in (LARGE[:100_000], *[b"newer"] * 20):
        client.put("k", body)
    old.origin.delete_object(Key=reserved(old, "bodies")[0])
    old.origin.put(reserved(old, "versions")[1], b"damaged")
    problems = str(new.attempt("--dry-run", "--json").json["problems"])
    assert "is damaged" in problems and "has no body" in problems
    old.admin("POST cache/evict", prefix="")
    assert old.nodes.request("POST /_admin/v1/nodes/n1/durability", b'{"repairs": true}').status == 200
    wait_until(lambda: old.nodes.request("GET /_admin/v1/nodes/n1/durability").json["ended_ms"])
    assert new.attempt("--dry-run", "--json").json["problems"] == []
    assert [old.origin.get(key) for key in reserved(old, "displaced")] == [b"damaged"]


def test_a_dry_run_finds_the_damaged_record_of_an_ordinary_object(old: Attached, new: Successor) -> None:
    old.clients[0].put("k", b"", Metadata={"long": "x" * 2000})
    assert new.attempt("--dry-run").code == 0
    old.origin.put(label := reserved(old, "labels")[0], b"damaged")
    assert label in str(new.attempt("--dry-run", "--json").json["problems"])
