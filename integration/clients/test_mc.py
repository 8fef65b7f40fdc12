"""MinIO's command `mc` mirrors trees, and moves large encrypted objects under a policy that demands encryption."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import os
import unicodedata
from collections.abc import Iterator
from pathlib import Path

import pytest

from impl.access.tests.policies import S3, deny, document
from integration.support import presets
from integration.support.clients import (
    KEY_ID,
    SIZES,
    ClusterUnderTest,
    alter,
    assert_same,
    attempt,
    bucket,  # noqa: F401
    keys_of,
    large_file,
    md5_of,
    on_one_node,
    place,  # noqa: F401
    plant,
    recipe,
    run,
    size_bytes,
    started,  # noqa: F401
    tree,
)
from integration.support.cluster import Nodes, running
from integration.support.encrypting import CUSTOMER_KEY, READING, mode_of
from integration.support.packages import from_conda_forge
from integration.support.presets import KEYS

pytestmark = [pytest.mark.clients, pytest.mark.deep]
OPTIONS = {
    "sse-s3": ("--enc-s3", "node/sse-s3"),
    "sse-kms": ("--enc-kms", "node/sse-kms=payroll"),
    "sse-c": ("--enc-c", f"node/sse-c={CUSTOMER_KEY.hex()}"),
}
SSE = "s3:x-amz-server-side-encryption"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(started := Nodes(tmp_path_factory.mktemp("mc"), 1, preset=presets.ENCRYPTING)):
        yield started


def environment_for(url: str, home: Path) -> dict[str, str]:
    """Return an environment in which `mc` knows the URL as the alias `node`."""
    return {"HOME": str(home), "MC_HOST_node": url.replace("//", f"//{KEY_ID}:{KEYS[KEY_ID]}@")}


def test_a_tree_is_mirrored_up_and_down(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    def mc(url: str, *words: str) -> str:
        return run(from_conda_forge("mc", "minio-client"), *words, env=environment_for(url, tmp_path), cwd=tmp_path)

    planted, there = plant(tmp_path / "up", SIZES.files), f"node/{bucket}"
    # mc compares names in NFC, but S3 sorts their bytes: after a name in NFD, `--remove` would delete wanted objects.
    for name in [name for name in planted if not unicodedata.is_normalized("NFC", name)]:
        (tmp_path / "up" / name).unlink()
        del planted[name]
    total = size_bytes(tmp_path / "up")
    with place.midway(bucket, planted, total // 2) as url, place.figure("mc", "tree up", total, len(planted)):
        mc(url, "mirror", "up", there)
    place.holds(bucket, planted)
    alter(tmp_path / "up", planted)
    mc(place.urls[0], "mirror", "--overwrite", "--remove", "up", there)
    place.holds(bucket, planted)
    with place.midway(bucket, planted, total // 2) as url, place.figure("mc", "tree down", total, len(planted)):
        mc(url, "mirror", there, "down")
    assert_same(tree(tmp_path / "down"), planted)
    mc(place.urls[0], "version", "enable", there)
    mc(place.urls[0], "rm", "--recursive", "--force", there)
    place.holds(bucket, {})
    mc(place.urls[0], "undo", "--recursive", "--force", there)
    place.holds(bucket, planted)


@on_one_node
def test_the_example_in_the_manual_works(place: ClusterUnderTest, bucket: str, tmp_path: Path) -> None:
    path = f"{Path(from_conda_forge('mc', 'minio-client')).parent}:{os.defpath}"
    environment = keys_of(ENDPOINT=place.urls[0], PATH=path, HOME=str(tmp_path))
    assert run("bash", "-ec", recipe("mc", bucket=bucket), env=environment).endswith("hello\n")


@pytest.mark.parametrize("mode", OPTIONS)
def test_70_mb_are_encrypted_in_parts(nodes: Nodes, mode: str, tmp_path: Path) -> None:
    mc, s3, md5 = from_conda_forge("mc", "minio-client"), nodes.client(), large_file(tmp_path / "up", 70_000_000)
    environment = environment_for(s3.meta.endpoint_url, tmp_path)
    unencrypted = {"Null": {SSE: True, f"{SSE}-customer-algorithm": True}}
    s3.create_bucket(Bucket=mode)
    policy = document(deny("s3:PutObject", f"{S3}{mode}/*", Principal="*", Condition=unencrypted))
    s3.put_bucket_policy(Bucket=mode, Policy=policy)
    assert attempt(mc, "cp", "up", f"node/{mode}/plain", env=environment, cwd=tmp_path).returncode != 0
    for source, target in (("up", f"node/{mode}/a"), (f"node/{mode}/a", f"node/{mode}/b"), (f"node/{mode}/b", "down")):
        run(mc, "cp", *OPTIONS[mode], source, target, env=environment, cwd=tmp_path)
    heads = [s3.head_object(Bucket=mode, Key=key, **READING[mode]) for key in "ab"]
    assert [mode_of(head) for head in heads] == [mode, mode]
    assert "-" in heads[0]["ETag"] and md5_of(tmp_path / "down") == md5
