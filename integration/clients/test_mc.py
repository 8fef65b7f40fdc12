"""MinIO's command `mc` uploads, copies and downloads large encrypted objects under a policy that demands encryption."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from impl.access.tests.policies import S3, deny, document
from integration.support import presets
from integration.support.clients import KEY_ID, attempt, large_file, md5_of, run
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


@pytest.mark.parametrize("mode", OPTIONS)
def test_70_mb_are_encrypted_in_parts(nodes: Nodes, mode: str, tmp_path: Path) -> None:
    mc, s3, md5 = from_conda_forge("mc", "minio-client"), nodes.client(), large_file(tmp_path / "up", 70_000_000)
    url = s3.meta.endpoint_url.replace("//", f"//{KEY_ID}:{KEYS[KEY_ID]}@")
    environment = {"HOME": str(tmp_path), "MC_HOST_node": url}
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
