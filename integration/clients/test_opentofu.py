"""OpenTofu with Terraform's AWS provider creates, reads, updates and destroys every property of a bucket, and IAM."""

import shutil
from pathlib import Path

import pytest

from integration.support.bucket_properties import node_with_targets
from integration.support.clients import ROOT, keys_of, run
from integration.support.cluster import running
from integration.support.packages import from_conda_forge

PROVIDER = "terraform-provider-aws"


@pytest.mark.clients
@pytest.mark.deep  # the provider has 1.3 GB, and waits minutes
@pytest.mark.parametrize("job", ["bucket", "iam"])
def test_no_plan_finds_anything_to_change_after_it_was_applied(job: str, tmp_path: Path) -> None:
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
