"""Real clients fill three containers. These are destroyed with their disks, two new ones recover from moto, and each
client checks its own data.

A workload is a generator: it writes to the first site, receives the second one, and checks that.
"""

import json
from collections.abc import Generator, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pytest
from pyiceberg.catalog import Catalog, load_catalog

from integration.deploy.containers import Containers
from integration.support import moto_server
from integration.support.attached import BucketClient, refusal
from integration.support.clients import keys_of, plant, run, tree
from integration.support.cluster import Nodes, running
from integration.support.lost_site import ORIGIN_KEY, RECOVERABLE, Successor
from integration.support.packages import from_conda_forge, need

KEY, SECRET = "AKIAROOT", "AKIAROOT-secret"
ENVIRONMENT = keys_of(AWS_ACCESS_KEY_ID=KEY, AWS_SECRET_ACCESS_KEY=SECRET, RESTIC_PASSWORD="password")
PRESET = RECOVERABLE.plus(volumes={"anonymous": ["nbd"]})
STATE = """
terraform {
  backend "s3" {
    bucket                      = "tofu"
    key                         = "state"
    use_lockfile                = true
    use_path_style              = true
    skip_credentials_validation = true
    skip_requesting_account_id  = true
  }
}
variable "revision" {}
resource "terraform_data" "counter" { input = var.revision }
"""

Workload = Generator[None, Nodes, None]


@dataclass
class NewContainers(Containers, Successor):
    """A cluster in containers that is started by `amberio recover`."""


def bucket(site: Nodes, name: str) -> BucketClient:
    return BucketClient(site.client(key=KEY), name)


def versions(site: Nodes, name: str) -> list[dict[str, object]]:
    pages = site.client(key=KEY).get_paginator("list_object_versions").paginate(Bucket=name)
    return list(pages.search("[Versions, DeleteMarkers][]"))


def locked_backup(site: Nodes, home: Path) -> Workload:
    def restic(*words: str) -> None:
        run("restic", "--no-cache", f"--repo=s3:{site.url()}/restic", *words, env=ENVIRONMENT, cwd=home)

    planted, rule = plant(home / "tree", 100), {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    (s3 := bucket(site, "restic")).create_bucket(ObjectLockEnabledForBucket=True)
    s3.put_object_lock_configuration(ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
    restic("init")
    restic("backup", "tree")
    locked, hidden = s3.head_object(Key="config"), s3.delete_object(Key="config")
    site = yield
    s3 = bucket(site, "restic")
    assert refusal(s3.delete_object, Key="config", VersionId=locked["VersionId"]) == (403, "AccessDenied")
    s3.delete_object(Key="config", VersionId=hidden["VersionId"])
    restic("check", "--read-data")
    restic("restore", "latest", "--target=restored")
    assert tree(home / "restored/tree") == planted


def locked_state(site: Nodes, home: Path, cycles: int) -> Workload:
    def tofu(*words: str) -> None:
        environment = ENVIRONMENT | {"AWS_ENDPOINT_URL_S3": site.url(), "HOME": str(home)}
        run(from_conda_forge("tofu", "opentofu"), *words, "-no-color", env=environment, cwd=home)

    (home / "main.tf").write_text(STATE)
    (s3 := bucket(site, "tofu")).create_bucket()
    s3.put_bucket_versioning(VersioningConfiguration={"Status": "Enabled"})
    tofu("init")
    for revision in range(1, cycles + 1):
        tofu("apply", "-auto-approve", f"-var=revision={revision}")
    before = versions(site, "tofu")
    assert sum(each["Key"] == "state.tflock" for each in before) >= 2 * cycles
    site = yield
    tofu("plan", "-detailed-exitcode", "-lock=false", f"-var=revision={cycles}")
    patient = site.client(key=KEY, retries={"total_max_attempts": 30})  # a list of versions waits for their import
    patient.list_object_versions(Bucket="tofu", MaxKeys=1)
    assert versions(site, "tofu") == before
    oldest = [each for each in before if each["Key"] == "state"][-1]
    assert json.loads(bucket(site, "tofu").get("state", VersionId=oldest["VersionId"]) or b"")["serial"] == 1
    tofu("apply", "-auto-approve", "-var=revision=0")


def encrypted_bucket(site: Nodes, cloud: BucketClient) -> Workload:
    rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
    (s3 := bucket(site, "secrets")).create_bucket()
    s3.put_bucket_encryption(ServerSideEncryptionConfiguration=rules)
    bodies = {str(count): b"plaintext " * count for count in (0, 1, 1_000_000)}
    etags = {key: s3.put(key, body) for key, body in bodies.items()}
    assert not any(b"plaintext" in (cloud.get(f"secrets/{key}") or b"plaintext") for key in bodies)
    s3 = bucket((yield), "secrets")
    assert {key: s3.get(key, IfMatch=etags[key], ChecksumMode="ENABLED") for key in s3.listed()} == bodies
    assert s3.put_object(Key="new", Body=b"")["ServerSideEncryption"] == "AES256"


def iceberg_table(site: Nodes) -> Workload:
    def catalog() -> Catalog:
        oauth = {"credential": f"{KEY}:{SECRET}", "oauth2-server-uri": f"{site.url()}/iceberg/v1/oauth/tokens"}
        keys = {"s3.access-key-id": KEY, "s3.secret-access-key": SECRET, "s3.endpoint": site.url()}
        return load_catalog("site", uri=f"{site.url()}/iceberg", warehouse="lake", **oauth, **keys)

    bucket(site, "lake").create_bucket()
    catalog().create_namespace("db")
    table = catalog().create_table("db.t", pa.table({"id": [0]}).schema)
    for number in range(3):
        table.append(pa.table({"id": [number]}))
    site = yield
    (table := catalog().load_table("db.t")).append(pa.table({"id": [3]}))
    for count, snapshot in enumerate(table.snapshots(), 1):
        assert sorted(table.scan(snapshot_id=snapshot.snapshot_id).to_arrow()["id"].to_pylist()) == list(range(count))
    assert count == 4


def file_system(site: Nodes, home: Path) -> Workload:
    planted = plant(home / "files", 50)
    run("mke2fs", "-t", "ext4", "-d", home / "files", home / "image", "32M")
    site.json("volumes", "create", "ext4", "32M")
    run("nbdcopy", "--flush", home / "image", f"nbd://127.0.0.1:{site.listener_ports['n1', 'nbd']}/ext4")
    assert site.request("POST /_admin/v1/recovery/checkpoint").status == 200
    site = yield
    run("nbdcopy", f"nbd://127.0.0.1:{site.listener_ports['n2', 'nbd']}/ext4", home / "back")
    run("e2fsck", "-fn", home / "back")
    (home / "dumped").mkdir()
    run("debugfs", "-R", f"rdump / {home}/dumped", home / "back")
    assert tree(home / "dumped") == planted


@pytest.fixture
def cloud() -> Iterator[BucketClient]:
    with moto_server.running() as moto:
        (origin := BucketClient(moto.client, "cloud")).create_bucket()
        yield origin


@pytest.mark.containers
def test_each_client_finds_its_data_after_all_disks_are_destroyed(
    cloud: BucketClient, tmp_path: Path, is_small: bool
) -> None:
    need("restic", "mke2fs=e2fsprogs", "nbdcopy=libnbd-bin")
    common = {"environment": ORIGIN_KEY, "preset": PRESET, "listeners": ("nbd",)}
    endpoint = cloud.s3.meta.endpoint_url
    place = {"bucket": "cloud", "endpoint": endpoint, "allow_http": True}
    archive = {"archive_type": "s3", "mode": "write_through", "s3": place}
    with running(Containers(tmp_path / "old", 3, more={"archive": archive}, **common)) as old:
        workloads = (
            file_system(old, tmp_path),  # first: the others must do without its checkpoint
            locked_backup(old, tmp_path),
            locked_state(old, tmp_path, cycles=6 if is_small else 1010),
            encrypted_bucket(old, cloud),
            iceberg_table(old),
        )
        for workload in workloads:
            next(workload)
    with running(NewContainers(tmp_path / "new", 2, origin="s3://cloud", endpoint=endpoint, **common)) as new:
        for workload in workloads:
            with suppress(StopIteration):
                workload.send(new)
