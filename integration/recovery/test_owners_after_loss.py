"""A recovery gives no account an object that it could not read at the lost site."""

from pathlib import Path

import pytest

from integration.support import moto_server
from integration.support.attached import BucketClient
from integration.support.cluster import Nodes, running, wait_until
from integration.support.lost_site import ORIGIN_KEY, RECOVERABLE, Successor

pytestmark = pytest.mark.gate


@pytest.mark.deep
def test_a_bucket_gets_neither_a_former_owners_objects_nor_foreign_ones(tmp_path: Path) -> None:
    with moto_server.running() as moto:
        origin = BucketClient(moto.client, "with-two-owners")
        origin.create_bucket()
        for key in ("read", "written"):
            origin.put(f"foreign/{key}", b"secret")
        s3 = {"bucket": origin.bucket, "region": "us-east-1", "endpoint": moto.url, "allow_http": True}
        preset = RECOVERABLE.plus(archive={"archive_type": "s3", "s3": s3, "mode": "write_back"})
        with running(Nodes(tmp_path / "old", 1, preset=preset, environment=ORIGIN_KEY)) as old:
            for name in ("shipped", "behind"):
                assert [old.request(f"PUT /{path}", by="alice").status for path in (name, f"{name}/k")] == [200, 200]
            wait_until(lambda: len(origin.listed()) == 4, every_s=0.2)
            moto.trouble = lambda environ: "fail" if environ["PATH_INFO"].endswith("behind/k") else None
            for name in ("shipped", "behind"):
                assert [old.request(f"DELETE /{path}", by="alice").status for path in (f"{name}/k", name)] == [204, 204]
                assert old.request(f"PUT /{name}", by="bob").status == 200 or name == "behind"
            assert old.request("PUT /foreign", by="bob").status == 200
            wait_until(lambda: old.amberio("cluster", "checkpoint").code == 0)
        moto.reset()
        with running(Successor(tmp_path / "new", 1, origin=f"s3://{origin.bucket}", endpoint=moto.url)) as new:
            new.request("PUT /behind", by="bob")
            paths = ("shipped/k", "behind/k", "foreign/read")
            assert [path for path in paths if new.request(f"GET /{path}", by="bob").status not in (403, 404)] == []
            assert BucketClient(new.client(key="AKIABOB"), "foreign").listed() == []
            new.request("PUT /foreign/written", b"his", by="bob")
            wait_until(lambda: not new.shipping()["pending"], every_s=0.2)
            assert origin.get("foreign/written") == b"secret"


@pytest.mark.deep
def test_each_version_comes_back_with_its_signed_lock(tmp_path: Path) -> None:
    with moto_server.running() as moto:
        moto.client.create_bucket(Bucket="with-locks")
        s3 = {"bucket": "with-locks", "region": "us-east-1", "endpoint": moto.url, "allow_http": True}
        preset = RECOVERABLE.plus(archive={"archive_type": "s3", "s3": s3, "mode": "write_through"})
        with running(Nodes(tmp_path / "old", 1, preset=preset, environment=ORIGIN_KEY)) as old:
            client = BucketClient(old.client(key="AKIABOB"), "locked")
            client.create_bucket(ObjectLockEnabledForBucket=True)
            bodies = b"", bytes(100_000), b"small"
            ids = [client.put_object(Key="k", Body=body)["VersionId"] for body in bodies]
            for version in ids:
                client.put_object_legal_hold(Key="k", VersionId=version, LegalHold={"Status": "ON"})
            wait_until(lambda: old.amberio("cluster", "checkpoint").code == 0)
        with running(Successor(tmp_path / "new", 1, origin="s3://with-locks", endpoint=moto.url)) as new:
            client = BucketClient(new.client(key="AKIABOB"), "locked")
            for version, body in zip(ids, bodies, strict=True):
                found = client.get_object(Key="k", VersionId=version)
                assert (found["Body"].read(), found["ObjectLockLegalHoldStatus"]) == (body, "ON")
