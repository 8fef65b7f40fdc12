"""A bucket that has left the default origin for one of its own, and has come back, is recovered as it was last."""

from pathlib import Path

import pytest

from integration.support import moto_server
from integration.support.attached import Attached, BucketClient, unattached
from integration.support.cluster import Nodes, running, wait_until
from integration.support.lost_site import ORIGIN_KEY, RECOVERABLE, Successor

pytestmark = pytest.mark.deep

KEYS = ("deleted", "hidden", "kept", "rewritten", "thinned")


@pytest.mark.parametrize("forgets", [False, True])
def test_objects_deleted_while_a_bucket_was_attached_stay_deleted(tmp_path: Path, forgets: bool) -> None:
    with moto_server.running() as moto:
        archive = BucketClient(moto.client, f"origin-{forgets:d}")
        archive.create_bucket()
        s3 = {"bucket": archive.bucket, "region": "us-east-1", "endpoint": moto.url, "allow_http": True}
        section = {"archive_type": "s3", "s3": s3, "mode": "write_through", "request_lifetime_s": 4}
        preset = RECOVERABLE.plus(archive=section, advanced={"job_page_rows": 4})
        if forgets:
            preset = preset.plus(healing={"tombstone_grace_s": 0.1, "tombstones_every_s": 0.5})
        with running(Nodes(tmp_path / "old", 1, preset=preset, environment=ORIGIN_KEY)) as old:
            buckets = plain, versioned, left = [unattached(old, moto) for _ in range(3)]
            for bucket in buckets:
                _fill(bucket.clients[0], is_versioned=bucket is versioned)
                archive.put(f"{bucket.name}/foreign")
                bucket.admin("PUT origin", **bucket.settings(), mode="write_through")
            for bucket in buckets:
                _delete_some(bucket)
            if forgets:
                wait_until(lambda: not any(old.record("n1", f"{each.name}/rewritten") for each in buckets), every_s=0.2)
                old.kill("n1")  # a coordinator remembers its last heads
                old.start("n1")
            for bucket in buckets:
                bucket.clients[0].put("rewritten", b"new")
                bucket.admin(f"DELETE origin?objects={'leave' if bucket is left else 'fetch'}")
            wait_until(lambda: all(each.ask("GET cache").status == 409 for each in buckets), every_s=0.2)
            before = {each.name: _versions(each.clients[0]) for each in buckets}
            assert [len(each) for each in before.values()] == [2, 7, 0]
            wait_until(lambda: old.amberio("cluster", "checkpoint").code == 0)
        with running(Successor(tmp_path / "new", 1, origin=f"s3://{archive.bucket}", endpoint=moto.url)) as new:
            assert {name: _versions(BucketClient(new.client(key="AKIAROOT"), name)) for name in before} == before
        assert archive.listed(Prefix=plain.name) == [f"{plain.name}/{key}" for key in ("foreign", "kept", "rewritten")]
        assert archive.get(f"{versioned.name}/hidden") is None
        assert left.origin.listed() == ["kept", "rewritten"]


def _fill(client: BucketClient, *, is_versioned: bool) -> None:
    client.create_bucket()
    for key in KEYS:
        client.put(key, b"first")
    if is_versioned:
        client.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
        for key in KEYS:
            client.put(key, b"second")


def _delete_some(bucket: Attached) -> None:
    wait_until(lambda: not bucket.admin("GET cache").get("transfer"), every_s=0.2)
    client = bucket.clients[0]
    client.delete_object(Key="hidden")
    for key, version, _ in _versions(client):
        if key in ("deleted", "rewritten") or (key, version) == ("thinned", "null"):
            client.delete_object(Key=key, VersionId=version)


def _versions(client: BucketClient) -> list[tuple[str, str, str]]:
    listed = client.list_object_versions()
    entries = (*listed.get("Versions", ()), *listed.get("DeleteMarkers", ()))
    return [(each["Key"], each["VersionId"], each.get("ETag", "")) for each in entries]
