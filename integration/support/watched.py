"""A test cluster with every feature that has metrics, and workloads that exercise most of those features.

Background maintenance runs frequently, so that its metrics change during a test.
"""

import json
import random
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from impl.access.auth.verifier import SAMPLE_EVERY
from impl.base.metrics import Family
from impl.tests.moved import moved
from integration.support import presets
from integration.support.grpc_client import TIMEOUT_S, GrpcNodes, credentials
from integration.support.presets import KEYS, Preset

PART_BYTES = 100_000
ROOT_KEY = {"access_key_id": "AKIAROOT", "secret": "root-secret", "token": presets.token("AKIAROOT"), "root": True}
_PRESET = Preset((*presets.GRPC.keys, ROOT_KEY), presets.GRPC.sections)


@dataclass
class WatchedNodes(GrpcNodes):
    """A cluster for tests of metrics, with two disks on each node and frequent background maintenance.

    All paths except those under `local/` are written back to an origin in the directory `archive`.
    """

    preset: Preset = _PRESET
    disk_names: tuple[str, ...] = ("a", "b")

    @property
    def archive(self) -> Path:
        return self.root / "archive"

    def sections(self) -> dict[str, object]:
        self.archive.mkdir(exist_ok=True)
        archive = {
            "archive_type": "directory",
            "directory": {"path": str(self.archive)},
            "mode": "write_back",
            "rules": [{"prefix": "local/", "mode": "none"}],
            "request_lifetime_s": 2,
            "evict": True,
        }
        often = ("every_s", "parts_every_s", "tombstones_every_s", "tombstone_grace_s")
        healing = dict.fromkeys(often, 0.5) | {"parts_grace_s": 3, "scrub_bytes_per_s": 4 * PART_BYTES}
        return {"archive": archive, "cache": {"size_bytes": PART_BYTES // 5}, "healing": healing}

    def work(self) -> None:
        """Send a few gRPC and S3 requests, which create the object `bucket/large` and include one failing GET."""
        client, keys = self.grpc(), credentials("AKIAALICE")
        client.call("CreateBucket", bucket={"name": "bucket"})
        client.call("PutObject", "bucket/large", data=random.randbytes(PART_BYTES))
        for method, key, expected in (("GET", "large", 200), ("GET", "missing", 404), ("POST", "new?uploads", 200)):
            assert self.ask("n2", method, f"/bucket/{key}", b"", keys).status == expected

    def allow_rules(self) -> None:
        """Configure frequent lifecycle passes, and a replication target that points at this same cluster.

        Call this before the nodes start.
        """
        key = {"access_key_id": "AKIAALICE", "secret_access_key": KEYS["AKIAALICE"], "accounts": ["*"]}
        target = {"name": "self", "kind": "s3", "url": f"http://127.0.0.1:{self.ports['n2']}", "allow_http": True}
        self.s3 = {"rules": {"lifecycle_every_s": 1, "targets": [target | key]}}

    def set_rules(self) -> None:
        """Create the bucket `source`, and replicate it to a new bucket `replicas` whose objects expire immediately."""
        s3, on = self.client(), {"Status": "Enabled", "Prefix": ""}
        for bucket in ("source", "replicas"):
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=True)
        copying = {
            "Role": "arn:aws:iam:::role/self",
            "Rules": [on | {"Destination": {"Bucket": "arn:aws:s3:::replicas"}}],
        }
        s3.put_bucket_replication(Bucket="source", ReplicationConfiguration=copying)
        expiring = {"Rules": [on | {"Expiration": {"Date": "2020-01-01T00:00:00Z"}}]}
        s3.put_bucket_lifecycle_configuration(Bucket="replicas", LifecycleConfiguration=expiring)

    def upload_in_parts(self, bucket: str) -> None:
        """Begin an upload at one node, and complete it at another."""
        s3, upload = self.client(), {"Bucket": bucket, "Key": "in-parts"}
        upload["UploadId"] = self.client("n3").create_multipart_upload(**upload)["UploadId"]
        etag = s3.upload_part(**upload, PartNumber=1, Body=bytes(PART_BYTES))["ETag"]
        s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})

    def authenticate(self) -> None:
        """Send an IAM call, a request that is denied, and enough signed requests for one to be sampled for timing."""
        assert self.ask("n1", "POST", "/", b"Action=ListUsers", credentials("AKIAALICE")).status == 200
        assert self.ask("n1", "GET", "/bucket").status == 403
        s3 = self.client()
        for _ in range(SAMPLE_EVERY):
            s3.head_bucket(Bucket="bucket")

    def attach_a_cache(self) -> None:
        """Attach a bucket named `cached`, read-only, to the cluster's own bucket `bucket`, and pin an empty prefix.

        Call this method before any write, because unshipped objects leave no space for a pin in the small cache.
        """
        self.grpc().call("CreateBucket", bucket={"name": "bucket"})
        key = {"access_key_id": "AKIAALICE", "secret_access_key": KEYS["AKIAALICE"]}
        origin = {
            "url": "s3://bucket",
            "endpoint_url": f"http://127.0.0.1:{self.ports['n2']}",
            "is_read_only": True,
            **key,
        }
        root = {"Authorization": f"Bearer {ROOT_KEY['token']}"}
        for method, path, body in (("PUT", "origin", origin), ("POST", "cache/pin", {"prefix": "empty/"})):
            reply = self.ask("n1", method, f"/_admin/v1/buckets/cached/{path}", json.dumps(body).encode(), root)
            assert reply.status == 200, reply.body

    def use_the_cache(self) -> None:
        """Read the object that `work` has written through the bucket of `attach_a_cache`."""
        root = {"Authorization": f"Bearer {ROOT_KEY['token']}"}
        assert self.ask("n1", "GET", "/cached/large", b"", root).status == 200

    def use_a_volume(self) -> None:
        """Create a block volume of one sector unless it exists, and discard that sector."""
        path, root = "/_admin/v1/volumes/disk", {"Authorization": f"Bearer {ROOT_KEY['token']}"}
        self.ask("n1", "PUT", path, b'{"size_bytes": 512}', root)
        assert self.ask("n1", "POST", f"{path}/delta", b'{"pieces": [{"start": 0, "end": 512}]}', root).status == 200

    def use_tables(self) -> None:
        """Commit to an Iceberg table, and send a request that Delta Sharing refuses. Call `work` first."""
        table = b'{"name": "t", "schema": {"type": "struct", "fields": []}}'
        commit = b'{"updates": [{"action": "set-properties", "updates": {"a": "b"}}]}'
        for url, body in (("", b'{"namespace": ["n"]}'), ("/n/tables", table), ("/n/tables/t", commit)):
            self.ask("n1", "POST", f"/iceberg/v1/bucket/namespaces{url}", body, credentials("AKIAALICE"))
        assert self.ask("n1", "GET", "/delta-sharing/v1/shares").status == 401

    def assert_moved(self, *families: Family, by: Callable[[], object] = lambda: None) -> None:
        """Call `by` repeatedly until each metric family has been nonzero on some node, or fail after a timeout."""
        still, end_s = {family.name for family in families}, time.monotonic() + TIMEOUT_S
        while still:
            assert time.monotonic() < end_s, f"still 0: {sorted(still)}"
            by()
            time.sleep(0.2)
            still = still.difference(*(moved(self.scrape(node)) for node in self.processes))


def watched(root: Path) -> WatchedNodes:
    """Return an unstarted three-node cluster for tests of metrics, with few slots to keep maintenance passes short."""
    return WatchedNodes(root, 3, replication={"total_slots": 16}, limits={"cache_bytes": 4096})
