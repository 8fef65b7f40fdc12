"""OpenTofu keeps its state in a bucket. With Terraform's AWS provider, it manages a bucket's properties, and IAM."""

# ruff: noqa: F811 - fixtures are imported, and asked for by name

import json
import shutil
from pathlib import Path

import pytest

from integration.support.bucket_properties import node_with_targets
from integration.support.clients import (
    ROOT,
    ClusterUnderTest,
    bucket,  # noqa: F401
    keys_of,
    listed,
    place,  # noqa: F401
    recipe,
    run,
    started,  # noqa: F401
)
from integration.support.cluster import running
from integration.support.packages import from_conda_forge

pytestmark = [pytest.mark.clients, pytest.mark.deep]
PROVIDER = "terraform-provider-aws"
RESOURCES = """
resource "terraform_data" "each" {
  count = 20
  input = "resource ${count.index}"
}

resource "terraform_data" "rival" {
  depends_on = [terraform_data.each]
  provisioner "local-exec" {
    command = "$TOFU plan -no-color 2> rival.log || true"
  }
}
"""
"""An OpenTofu configuration whose last resource starts a second OpenTofu while the first holds the state lock."""


def test_the_state_is_locked_during_an_apply_and_found_through_every_node(
    place: ClusterUnderTest, bucket: str, tmp_path: Path
) -> None:
    tofu = from_conda_forge("tofu", "opentofu")
    environment = keys_of(HOME=str(tmp_path), TOFU=tofu)

    def at(url: str, *words: str) -> str:
        (tmp_path / "main.tf").write_text(recipe("OpenTofu", url, bucket) + RESOURCES)
        shutil.rmtree(tmp_path / ".terraform", ignore_errors=True)
        run(tofu, "init", env=environment, cwd=tmp_path)
        return run(tofu, *words, env=environment, cwd=tmp_path)

    with place.midway(bucket, ["terraform.tfstate.tflock"], 12_000) as url:
        at(url, "apply", "-auto-approve")
    assert "Error acquiring the state lock" in (tmp_path / "rival.log").read_text()
    assert listed(place.client(), bucket) == {"terraform.tfstate"}
    place.revive()
    for url in place.urls:
        at(url, "plan", "-detailed-exitcode")
    at(place.urls[-1], "destroy", "-auto-approve")
    assert json.loads(at(place.urls[0], "state", "pull"))["resources"] == []


@pytest.mark.parametrize("job", ["bucket", "iam"])
def test_no_plan_finds_anything_to_change_after_it_was_applied(job: str, tmp_path: Path) -> None:
    """This test is expensive: the AWS provider takes 1.3 GB, and waits for minutes."""
    tofu, provider = (
        from_conda_forge("tofu", "opentofu"),
        from_conda_forge(PROVIDER, pattern=f"plugins/**/{PROVIDER}_*"),
    )
    local = f'provider_installation {{ dev_overrides {{ "hashicorp/aws" = "{Path(provider).parent}" }} }}'
    (tmp_path / ".tofurc").write_text(local)
    shutil.copy(ROOT / f"integration/clients/jobs/{job}.tf", tmp_path)
    nodes = node_with_targets(tmp_path)
    with running(nodes):
        s3 = nodes.client()
        # S3 Control is at ACCOUNT.amberio.test. With the node as the proxy, no such name has to be in the DNS.
        endpoint = {"AWS_ENDPOINT_URL": "http://amberio.test", "HTTP_PROXY": s3.meta.endpoint_url}
        environment = keys_of(**endpoint, HOME=str(tmp_path), AWS_MAX_ATTEMPTS="2")
        for command, revision in (("apply", 1), ("plan", 1), ("apply", 2), ("plan", 2), ("destroy", 2)):
            option = "-detailed-exitcode" if command == "plan" else "-auto-approve"
            run(tofu, command, option, "-no-color", f"-var=revision={revision}", env=environment, cwd=tmp_path)
        assert s3.list_buckets()["Buckets"] == []
