"""Locked backups survive an attacker who has the owner's key: restic, and Veeam's way with boto3."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import base64
import hashlib
import os
import random
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from integration.support.clients import (  # noqa: F401
    JOB_S,
    KEY_ID,
    SIZES,
    ClusterUnderTest,
    on_three_nodes,
    place,
    plant,
    size_bytes,
    started,
    tree,
)
from integration.support.packages import need
from integration.support.presets import KEYS

pytestmark = [pytest.mark.clients, pytest.mark.deep, on_three_nodes]


def named(s3: Any, bucket: str, kind: str) -> list[dict[str, str]]:
    """Return the key and version id of each entry of a bucket. `kind` is "Versions" or "DeleteMarkers"."""
    pages = s3.get_paginator("list_object_versions").paginate(Bucket=bucket)
    return [{"Key": each["Key"], "VersionId": each["VersionId"]} for page in pages for each in page.get(kind, ())]


def attack(s3: Any, bucket: str) -> None:
    """Try to remove every version, and then hide all objects behind delete markers."""
    versions = named(s3, bucket, "Versions")
    response = s3.delete_objects(Bucket=bucket, Delete={"Objects": versions}, BypassGovernanceRetention=True)
    assert {error["Code"] for error in response["Errors"]} == {"AccessDenied"}
    s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": version["Key"]} for version in versions]})
    assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0


def restic(url: str, *words: str, cwd: Path) -> None:
    keys = {"AWS_ACCESS_KEY_ID": KEY_ID, "AWS_SECRET_ACCESS_KEY": KEYS[KEY_ID], "RESTIC_PASSWORD": "password"}
    command = ["restic", "--no-cache", "--repo", f"s3:{url}/restic", *words]
    done = subprocess.run(command, cwd=cwd, env=os.environ | keys, capture_output=True, timeout=JOB_S, check=False)
    assert done.returncode == 0, done.stderr


def test_restic_restores_once_the_attackers_delete_markers_are_removed(place: ClusterUnderTest, tmp_path: Path) -> None:
    need("restic")
    planted, s3 = plant(tmp_path / "tree", SIZES.files), place.client()
    s3.create_bucket(Bucket="restic", ObjectLockEnabledForBucket=True)
    default = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}}
    s3.put_object_lock_configuration(Bucket="restic", ObjectLockConfiguration=default)
    restic(place.urls[0], "init", cwd=tmp_path)
    with place.midway("restic", ["config"], size_bytes(tmp_path / "tree") // 2) as url:
        restic(url, "backup", "tree", cwd=tmp_path)
    s3 = place.client()
    own = named(s3, "restic", "DeleteMarkers")
    attack(s3, "restic")
    others = [marker for marker in named(s3, "restic", "DeleteMarkers") if marker not in own]
    s3.delete_objects(Bucket="restic", Delete={"Objects": others})
    restic(place.urls[0], "check", "--read-data", cwd=tmp_path)
    restic(place.urls[0], "restore", "latest", "--target", "restored", cwd=tmp_path)
    assert tree(tmp_path / "restored/tree") == planted


def test_blocks_that_are_locked_one_by_one_and_extended_are_read_by_their_versions(place: ClusterUnderTest) -> None:
    """As Veeam does: no default retention, a lock with each block, and a longer one when a later backup reuses it."""
    s3, until = place.client(), datetime.now(UTC).replace(microsecond=0) + timedelta(10)
    s3.create_bucket(Bucket="blocks", ObjectLockEnabledForBucket=True)
    assert s3.get_bucket_versioning(Bucket="blocks")["Status"] == "Enabled"
    assert s3.get_object_lock_configuration(Bucket="blocks")["ObjectLockConfiguration"] == {
        "ObjectLockEnabled": "Enabled"
    }
    index = {}
    for number in range(12):
        body, block = random.randbytes(256 * 1024), {"Bucket": "blocks", "Key": f"Backup/Blocks/{number}.blk"}
        md5 = base64.b64encode(hashlib.md5(body).digest()).decode()
        made = s3.put_object(
            **block, Body=body, ContentMD5=md5, ObjectLockMode="COMPLIANCE", ObjectLockRetainUntilDate=until
        )
        index[body] = block | {"VersionId": made["VersionId"]}
    place.kill("n1")
    s3, extended = place.client(), until + timedelta(10)
    for block in index.values():
        s3.put_object_retention(**block, Retention={"Mode": "COMPLIANCE", "RetainUntilDate": extended})
        s3.put_object(Bucket="blocks", Key=block["Key"], Body=b"ransom note")
    attack(s3, "blocks")
    for body, block in index.items():
        found = s3.get_object(**block)
        assert (found["Body"].read(), found["ObjectLockRetainUntilDate"]) == (body, extended)
