"""What real earlier releases have shipped to an S3 origin opens, and nothing newer can pass for it.

The releases are taken from the git history. The fixtures cannot show this, because their origins are directories.
"""

import json
import random
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import pytest

from impl.origin.remote.bucket import labels
from impl.services.recovery.layout import MANIFEST
from integration.support import moto_server
from integration.support.attached import Attached, BucketClient, attached, refusal
from integration.support.cluster import Nodes, running, wait_until
from integration.support.lost_site import ORIGIN_KEY, RECOVERABLE, Successor
from integration.support.moto_server import Moto
from integration.support.names import unique_name
from integration.upgrade.mixed import Mixed
from tracegen.amberio.cluster.upgrades import unpacked

pytestmark = pytest.mark.gate

PRESET: Final = RECOVERABLE.plus(recovery={"lease_s": 1}, s3={"part_bytes_min": 1})
BODY: Final = random.Random(1).randbytes(100_000)
ENCRYPTED: Final = {"ServerSideEncryption": "AES256"}
KEYS: Final = ("public", "secret", "parts", "secret-parts", "copy")
REVISIONS: Final = [
    "6a8c72c2",
    *(pytest.param(each, marks=pytest.mark.deep) for each in ("5e121704", "66f85f9b", "2ea47b6b")),
]


@pytest.fixture(scope="module")
def moto() -> Iterator[Moto]:
    with moto_server.running() as server:
        yield server


def is_public(client: BucketClient, key: str) -> bool:
    return "AllUsers" in json.dumps(client.get_object_acl(Key=key)["Grants"])


def wait_for_the_next_second() -> None:
    """Let the origin's clock move on, because it counts whole seconds."""
    time.sleep(1 - time.time() % 1)


def write_objects(client: BucketClient) -> None:
    """Write the first four `KEYS`. Early releases sent the parts of an upload to the origin while they arrived."""
    client.delete_public_access_block()
    client.put("public", BODY, ACL="public-read")
    client.put("secret", BODY, **ENCRYPTED)
    for key, options in (("parts", {}), ("secret-parts", ENCRYPTED)):
        upload = {"Key": key, "UploadId": client.create_multipart_upload(Key=key, **options)["UploadId"]}
        part = {"PartNumber": 1, "ETag": client.upload_part(**upload, PartNumber=1, Body=BODY)["ETag"]}
        client.complete_multipart_upload(**upload, MultipartUpload={"Parts": [part]})


def filled(nodes: Nodes, moto: Moto) -> Attached:
    bucket = attached(nodes, moto, mode="write_through")
    write_objects(client := bucket.clients[0])
    bucket.evict_all()  # so that the origin makes the copy, if the release lets it
    client.copy_object(Key="copy", CopySource=f"{bucket.name}/parts")
    assert nodes.amberio("cluster", "checkpoint").code == 0
    return bucket


def forge(origin: BucketClient) -> None:
    """Copy an encrypted and a public object to other keys, with labels that look as old as possible."""
    for key in ("secret", "public"):
        found: dict[str, Any] = origin.get_object(Key=key)
        omitted = labels.KEY, labels.NUMBER, labels.SIGNATURE
        metadata = {name: value for name, value in found["Metadata"].items() if name not in omitted}
        origin.put(f"forged-{key}", found["Body"].read(), Metadata=metadata)


def assert_only_the_genuine_objects_open(client: BucketClient) -> None:
    assert {key: client.get(key) == BODY for key in KEYS} == dict.fromkeys(KEYS, True)
    assert is_public(client, "public") and not is_public(client, "forged-public")
    assert refusal(client.get, "forged-secret") == (502, "BadEnvelope")


def successor(root: Path, moto: Moto, origin: BucketClient, **fields: Any) -> Successor:
    return Successor(root, 1, preset=PRESET, origin=f"s3://{origin.bucket}", endpoint=moto.url, **fields)


@pytest.mark.parametrize("revision", REVISIONS)
def test_shipped_objects_stay_whole_through_an_upgrade_and_a_later_recovery(
    revision: str, moto: Moto, tmp_path: Path
) -> None:
    with running(Mixed(tmp_path / "old", 1, preset=PRESET, releases={"n1": unpacked(revision)})) as nodes:
        bucket = filled(nodes, moto)
        client, saved = bucket.clients[0], bucket.origin.get(MANIFEST)
        wait_for_the_next_second()
        nodes.restart("n1", None)
        forge(bucket.origin)
        assert_only_the_genuine_objects_open(client)
        assert nodes.amberio("durability", f"{bucket.name}/secret-parts").code == 0

        for key in ("secret", "secret-parts"):  # This ships the old envelopes again, after the upgrade.
            client.put_object_tagging(Key=key, Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        client.put("parts", BODY)  # The cluster must recognise the object that it replaces as its own.
        assert nodes.amberio("cluster", "checkpoint").code == 0 and bucket.origin.get(MANIFEST) != saved

    with running(successor(tmp_path / "new", moto, bucket.origin)) as nodes:
        assert_only_the_genuine_objects_open(BucketClient(nodes.client("n1", "AKIAROOT"), bucket.name))


@pytest.mark.deep
@pytest.mark.parametrize("revision", REVISIONS)
def test_shipped_objects_are_whole_after_a_recovery_from_the_old_checkpoint(
    revision: str, moto: Moto, tmp_path: Path
) -> None:
    with running(Mixed(tmp_path / "old", 1, preset=PRESET, releases={"n1": unpacked(revision)})) as nodes:
        bucket = filled(nodes, moto)
    with running(successor(tmp_path / "new", moto, bucket.origin)) as nodes:
        wait_until(lambda: nodes.request(f"HEAD /{bucket.name}").status == 200)
        forge(bucket.origin)
        assert_only_the_genuine_objects_open(BucketClient(nodes.client("n1", "AKIAROOT"), bucket.name))


@pytest.mark.deep
def test_an_upgrade_does_not_give_effect_to_an_acl_that_a_signing_release_has_ignored(
    moto: Moto, tmp_path: Path
) -> None:
    with running(Mixed(tmp_path, 1, preset=PRESET, releases={"n1": unpacked("2ea47b6b")})) as nodes:
        bucket = filled(nodes, moto)
        forge(bucket.origin)
        wait_for_the_next_second()
        nodes.restart("n1", None)
        assert not is_public(bucket.clients[0], "forged-public")


@pytest.mark.deep
def test_a_copy_of_an_upgraded_sites_origin_is_recovered_only_if_the_operator_trusts_it(
    moto: Moto, tmp_path: Path
) -> None:
    origin, copy = (BucketClient(moto.client, unique_name("cloud-")) for _ in range(2))
    origin.create_bucket(), copy.create_bucket()
    place = {"bucket": origin.bucket, "endpoint": moto.url, "allow_http": True}
    archive = {"archive_type": "s3", "mode": "write_through", "s3": place}
    old = {"n1": unpacked("6a8c72c2")}
    with running(
        Mixed(tmp_path / "old", 1, preset=PRESET, more={"archive": archive}, environment=ORIGIN_KEY, releases=old)
    ) as nodes:
        (client := BucketClient(nodes.client("n1", "AKIAROOT"), "photos")).create_bucket()
        write_objects(client)
        wait_for_the_next_second()
        nodes.restart("n1", None)
        assert nodes.amberio("cluster", "checkpoint").code == 0
    for each in origin.list_objects_v2()["Contents"]:
        copy.copy_object(Key=each["Key"], CopySource=f"{origin.bucket}/{each['Key']}")

    with pytest.MonkeyPatch.context() as patch:
        for name, value in ORIGIN_KEY.items():
            patch.setenv(name, value)
        assert successor(tmp_path / "first", moto, origin).attempt("--dry-run").code == 0
        refused = successor(tmp_path / "second", moto, copy).attempt()
    assert refused.code == 2 and "--trust-unsigned" in str(refused)
    with running(successor(tmp_path / "third", moto, copy, options=("--trust-unsigned",))) as nodes:
        client = BucketClient(nodes.client("n1", "AKIAROOT"), "photos")
        assert client.get("secret") == BODY and is_public(client, "public")
