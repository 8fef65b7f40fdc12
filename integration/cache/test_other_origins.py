"""Stores that verify signatures and checksums, as origins: MinIO, SeaweedFS, and another Amberio."""

import io
import random
import tarfile
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Any

import msgspec
import pytest
from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from impl.config.schema import MIB
from impl.origin.definition.origin import Origin
from integration.support.attached import ORIGIN_SECRET, Attached, BucketClient, refusal
from integration.support.cluster import Nodes, boto_client, running
from integration.support.other_stores import minio, seaweedfs
from integration.support.presets import ADMINISTERED, Preset

pytestmark = [pytest.mark.clients, pytest.mark.deep]
BODY = random.Random(6).randbytes(17 * MIB)


@pytest.fixture(scope="module", params=["minio", "seaweedfs", "amberio"])
def port(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[int]:
    home = tmp_path_factory.mktemp(request.param)
    if request.param == "minio":
        with minio(home, "key", ORIGIN_SECRET) as port:
            yield port
    elif request.param == "seaweedfs":
        with seaweedfs(home, "key", ORIGIN_SECRET) as (port, _):
            yield port
    else:
        with running(Nodes(home, 1, preset=Preset(({"access_key_id": "key", "secret": ORIGIN_SECRET},)))) as node:
            yield node.ports["n1"]


@pytest.fixture(scope="module")
def nodes(port: int, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    """Yield a new cluster for each origin, because a cluster must not outlive the origin that has its checkpoint."""
    with running(Nodes(tmp_path_factory.mktemp("nodes"), 3, preset=ADMINISTERED)) as cluster:
        yield cluster
        assert [name for name in cluster.names if "Traceback" in cluster.log(name)] == []


@pytest.fixture(scope="module", params=["shared", "write_through"])
def bucket(request: pytest.FixtureRequest, nodes: Nodes, port: int) -> Attached:
    return attached_to(nodes, port, f"{request.param.replace('_', '-')}-{port}", request.param)


def attached_to(nodes: Nodes, port: int, name: str, mode: str) -> Attached:
    origin = BucketClient(boto_client("s3", f"http://127.0.0.1:{port}", Credentials("key", ORIGIN_SECRET)), name)
    origin.create_bucket()
    bucket = Attached(nodes, name, origin)
    assert bucket.ask("PUT origin", **bucket.settings("p") | {"secret_access_key": "wrong"}).status == 400
    bucket.admin("PUT origin", **bucket.settings("p"), mode=mode)
    bucket.admin("POST cache/invalidate", prefix="")  # The tests still put objects at the origin.
    return bucket


@pytest.mark.parametrize("size_bytes", [0, 100, MIB + 1, len(BODY)])
def test_objects_pass_in_both_directions(bucket: Attached, size_bytes: int) -> None:
    def with_trailer(params: dict[str, Any], **_: object) -> None:
        """Send the checksum in a trailer, as boto3 does over TLS."""
        params["context"]["checksum"]["request_algorithm"]["in"] = "trailer"

    body, folder, client = BODY[:size_bytes], f"{size_bytes} +ü/", bucket.clients[1]
    writer = bucket.nodes.client("n1", "AKIAROOT")
    for operation in ("PutObject", "UploadPart"):
        writer.meta.events.register(f"before-call.s3.{operation}", with_trailer)
    writer.upload_fileobj(io.BytesIO(body), bucket.name, f"{folder}ours", {"Metadata": {"a": "b"}})
    bucket.origin.put(f"p/{folder}theirs", body)
    client.copy_object(Key=f"{folder}copy", CopySource={"Bucket": bucket.name, "Key": f"{folder}theirs"})
    client.copy(Key=f"{folder}managed", CopySource={"Bucket": bucket.name, "Key": f"{folder}theirs"})
    keys = [folder + name for name in ("copy", "managed", "ours", "theirs")]
    assert client.listed(Prefix=folder, PaginationConfig={"PageSize": 2}) == keys
    assert all(client.get(key) == bucket.origin.get(f"p/{key}") == body for key in keys)
    assert bucket.origin.head_object(Key=f"p/{folder}ours")["Metadata"]["a"] == "b"
    client.delete_objects(Delete={"Objects": [{"Key": key} for key in keys]})
    assert [client.get(key) for key in keys] == [bucket.origin.get(f"p/{key}") for key in keys] == [None] * 4


def test_a_part_that_is_copied_from_elsewhere_has_the_checksum_of_its_upload(bucket: Attached) -> None:
    client, local = bucket.clients[0], BucketClient(bucket.clients[0].s3, f"local-{bucket.name}")
    local.create_bucket()
    local.put("source", BODY[:MIB])
    upload = {"Key": "sum", "UploadId": client.create_multipart_upload(Key="sum", ChecksumAlgorithm="SHA1")["UploadId"]}
    part = client.upload_part_copy(**upload, PartNumber=1, CopySource=f"{local.bucket}/source")["CopyPartResult"]
    del part["LastModified"]
    client.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part | {"PartNumber": 1}]})
    assert bucket.origin.get("p/sum") == BODY[:MIB]


def test_no_failed_condition_changes_an_object(bucket: Attached) -> None:
    client, etag = bucket.clients[0], bucket.origin.put("p/guarded", b"theirs")
    client.put("source", b"ours")
    origin = msgspec.convert(bucket.admin("GET cache")["origin"], Origin)
    # MinIO ignores If-Match if the key is missing, so a shared bucket refuses this condition.
    offers_if_match = not origin.is_shared or "PutObject If-Match" not in origin.ignored_conditions
    assert refusal(client.put, "guarded", IfNoneMatch="*")[0] == 412
    assert refusal(client.put, "guarded", IfMatch='"0"')[0] == (412 if offers_if_match else 501)
    assert refusal(client.delete_object, Key="guarded", IfMatch='"0"')[0] in (412, 501)
    assert refusal(client.copy_object, Key="guarded", CopySource=f"{bucket.name}/source", IfNoneMatch="*")[0] in (
        412,
        501,
    )
    assert client.delete_objects(Delete={"Objects": [{"Key": "guarded", "ETag": '"0"'}]})["Errors"]
    assert bucket.origin.get("p/guarded") == b"theirs"
    if offers_if_match:
        client.put("guarded", b"next", IfMatch=etag)


def test_no_request_reaches_an_object_that_it_does_not_name(bucket: Attached) -> None:
    """MinIO unpacks archives on request, and SeaweedFS makes paths of ids and keys."""
    client, others = bucket.clients[0], ("outside/k", "p/private/k")
    for key in others:
        bucket.origin.put(key, b"secret")
    with tarfile.open(fileobj=(archive := io.BytesIO()), mode="w") as packing:
        packing.addfile(tarfile.TarInfo("outside/k"))
    upload = client.create_multipart_upload(Key="k")["UploadId"]
    for attack in (
        partial(client.put, "k", archive.getvalue(), Metadata={"snowball-auto-extract": "true"}),
        partial(client.abort_multipart_upload, Key="k", UploadId=f"{upload}/../../outside"),
        partial(client.put, "private\\k"),
        partial(client.put, "..\\outside\\k"),
        partial(client.copy_object, Key="stolen", CopySource=f"{bucket.name}/private/k/"),
    ):
        with suppress(ClientError):
            attack()
    assert [bucket.origin.get(key) for key in (*others, "p/stolen")] == [b"secret", b"secret", None]


@pytest.mark.parametrize("mode", ["shared", "write_through"])
def test_an_object_that_the_origin_does_not_list_is_still_read(nodes: Nodes, port: int, mode: str) -> None:
    """MinIO lists only `a` if it has both `a` and `a/b`."""
    bucket = attached_to(nodes, port, f"hidden-{mode[:5]}-{port}", mode)
    for key in ("p/a", "p/a/b"):
        bucket.origin.put(key, b"theirs")
    bucket.clients[0].listed()
    assert bucket.clients[0].get("a/b") == b"theirs"


def test_pages_of_any_size_have_all_keys(bucket: Attached) -> None:
    """SeaweedFS lists a folder before the names that continue its own."""
    keys = {f"paged/{key}" for key in ("a/1", "a/2", "a/3", "a-1", "a.txt", "a0", "b/c/1", "b/c/2", "b/c.x", "b.x")}
    for key in keys:
        bucket.origin.put(f"p/{key}")
    for size in (1, 2, 3):
        assert set(bucket.clients[0].listed(Prefix="paged/", MaxKeys=size)) == keys


@pytest.mark.parametrize("key", ["a//b", "a/./b", "x" * 300], ids=["slashes", "dot", "long"])
def test_a_deleted_key_that_the_origin_cannot_have_holds_nothing_up(bucket: Attached, key: str) -> None:
    for call in (bucket.clients[0].put_object, bucket.clients[0].delete_object):
        with suppress(ClientError):
            call(Key=key)
    assert f"{bucket.name}/{key}" not in bucket.admin("POST origin/flush")["failed"]


def test_a_folder_marker_is_written_again_and_deleted_without_its_objects(bucket: Attached) -> None:
    """SeaweedFS turns a folder marker into a directory, which has no metadata."""
    client = bucket.clients[0]
    for key in ("folder/", "folder/", "folder/k", "folder/"):
        client.put(key)
    client.delete_object(Key="folder/")
    assert client.listed(Prefix="folder/k") == ["folder/k"] and bucket.origin.get("p/folder/k") == b""
    assert f"{bucket.name}/folder/" not in bucket.admin("POST origin/flush")["failed"]


def test_a_body_under_the_key_of_a_folder_is_shipped_or_refused(nodes: Nodes, port: int) -> None:
    """SeaweedFS acknowledges a body under the key `a/`, but stores it as `a/a`."""
    bucket = attached_to(nodes, port, f"folders-{port}", "write_through")
    client, body = bucket.clients[0], BODY[:MIB]
    bucket.origin.put("p/uncached", body)
    for key, write in (
        ("put/", partial(client.put_object, Body=body)),
        ("copied/", partial(client.copy_object, CopySource=f"{bucket.name}/uncached")),
    ):
        with suppress(ClientError):
            write(Key=key)
            assert bucket.origin.get(f"p/{key}") == body
        assert client.get(key) == body and bucket.origin.listed(Prefix=f"p/{key}") in ([], [f"p/{key}"])
        client.delete_object(Key=key)


@pytest.mark.parametrize(("operation", "limit"), [("list_objects_v2", 1), ("list_object_versions", 0)])
def test_a_tiny_page_does_not_hide_the_rest_of_its_folder(bucket: Attached, operation: str, limit: int) -> None:
    client, folder = bucket.clients[0], f"{operation}/"
    for key in (folder, f"{folder}file"):
        client.put(key)
    bucket.admin("POST cache/invalidate", prefix=folder)
    getattr(client, operation)(Prefix=folder, MaxKeys=limit)
    assert client.get(f"{folder}file") == b"" and f"{folder}file" in client.listed(Prefix=folder)
