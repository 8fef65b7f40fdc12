"""The commands for identities, as docs/operate/security.md uses them, on a real node."""

import json
import re
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from botocore.exceptions import ClientError

from integration.support.amberio_command import amberio
from integration.support.cluster import running
from integration.support.iam_cluster import Caller, IamNodes
from integration.support.manual import sections
from integration.support.s3_fixtures import outcome

pytestmark = pytest.mark.gate
EXAMPLE = sections("docs/operate/security.md")["give-somebody-a-key"]


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[IamNodes]:
    with running(cluster := IamNodes(tmp_path_factory.mktemp("iam"), 1)):
        yield cluster


def run(caller: Caller, line: str, code: int = 0) -> Any:
    key, secret = caller.keys["AccessKeyId"], caller.keys["SecretAccessKey"]
    ended = amberio(caller.nodes.ports["n1"], *shlex.split(line), key=key, secret=secret)
    assert ended.code == code, ended
    return ended.json if "--json" in line else ended.out + ended.err


def test_a_user_is_set_up_explained_and_removed_as_the_manual_says(
    nodes: IamNodes, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    operator, (policy,) = nodes.operator, re.findall("(?s)```json(.*?)```", EXAMPLE)
    Path("home.json").write_text(policy)
    operator.s3.create_bucket(Bucket="homes")
    lines = re.findall("(?m)^amberio (.*)", EXAMPLE)
    ann = Caller(nodes, [run(operator, f"{line} --json") for line in lines][-1])
    ann.s3.put_object(Bucket="homes", Key="ann/notes")
    assert ann.s3.list_objects_v2(Bucket="homes", Prefix="ann/")["KeyCount"] == 1
    with pytest.raises(ClientError, match="AccessDenied"):
        ann.s3.list_objects_v2(Bucket="homes")
    with pytest.raises(ClientError) as denied:
        ann.s3.put_object(Bucket="homes", Key="bob/notes")
    assert "no identity-based policy allows it" in run(operator, f"iam explain '{denied.value}'")
    assert "statement 2 of policy home allows" in run(operator, "iam simulate s3:PutObject homes/ann/x --user ann")
    run(operator, "iam simulate s3:PutObject homes/bob/notes --user ann --context aws:SourceIp=192.0.2.7", 1)

    run(operator, "iam roles create auditor --trust-user ann")
    run(operator, "iam policies attach AmazonS3ReadOnlyAccess --role auditor")
    Caller(nodes, run(ann, "iam roles assume auditor --minutes 30 --json")).s3.get_bucket_acl(Bucket="homes")
    for _ in range(6):
        run(operator, "iam policies put home home.json")
    assert run(operator, "iam policies show home --json") == json.loads(policy)
    for kind, name, part in (("users", "ann", "staff"), ("groups", "staff", "home"), ("roles", "auditor", "ReadOnly")):
        assert name in run(operator, f"iam {kind} list") and part in run(operator, f"iam {kind} show {name}")
        assert "DeleteConflict" in run(operator, f"iam {kind} delete {name}", 2)
        run(operator, f"iam {kind} delete {name} --force")
    run(operator, "iam policies delete home")
    assert "home" not in run(operator, "iam policies list")
    assert "InvalidClientTokenId" in run(ann, "iam whoami", 2)


def test_an_operator_manages_a_tenant_and_its_keys(nodes: IamNodes) -> None:
    operator = nodes.operator
    acme = Caller(nodes, run(operator, "iam tenants create acme --json")["AccessKey"])
    key = acme.keys["AccessKeyId"]
    assert key in run(acme, "iam keys list") and "acme" in run(operator, "iam tenants list")
    assert "export AWS_SECRET_ACCESS_KEY=" in run(operator, "iam keys create --tenant acme")
    for line, works in (
        ("iam tenants suspend acme", False),
        ("iam tenants resume acme", True),
        (f"iam keys disable {key} --tenant acme", False),
        (f"iam keys enable {key} --tenant acme", True),
        (f"iam keys delete {key} --tenant acme", False),
    ):
        run(operator, line)
        assert (outcome(acme.s3.list_buckets) == "ok") == works, line
    run(operator, "iam tenants delete acme")
    assert run(operator, "iam tenants list --json") == []
