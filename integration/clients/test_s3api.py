"""`aws s3api` calls every operation that docs/reference/s3.md lists."""

import json
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from impl.api.s3.operations import OPERATIONS
from integration.support import presets
from integration.support.bucket_properties import BUCKET, LOGS, PROPERTIES, Property, node_with_targets
from integration.support.clients import ROOT, keys_of, run, tool
from integration.support.cluster import Nodes, running
from integration.support.manual import sections

pytestmark = [pytest.mark.clients, pytest.mark.deep]


class S3Api:
    """Runs commands on BUCKET, and remembers which. A command must fail exactly if an `error` is named."""

    def __init__(self, process: "subprocess.Popen[str]") -> None:
        self._process = process
        self.called: set[str] = set()

    def __call__(self, command: str, *words: str, error: str = "", **options: Any) -> Any:
        assert self._process.stdin and self._process.stdout
        self.called.add(command)
        for name, value in ({"bucket": BUCKET} | options).items():
            if value is not None:
                words += (f"--{name.replace('_', '-')}", value if isinstance(value, str) else json.dumps(value))
        print(json.dumps(["s3api", command, *words]), file=self._process.stdin, flush=True)
        code, out, err = json.loads(self._process.stdout.readline())
        assert f"({error})" in err if error else code == 0, (command, words, out, err)
        return json.loads(out or "{}")


@pytest.fixture
def aws(tmp_path: Path) -> Iterator[S3Api]:
    command = [tool("python"), ROOT / "integration/clients/jobs/awscli_jobs.py"]
    with running(node_with_targets(tmp_path)) as nodes:
        environment = keys_of(AWS_ENDPOINT_URL=f"http://127.0.0.1:{nodes.ports['n1']}", HOME=str(tmp_path))
        pipe = subprocess.PIPE
        with subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True, env=environment, cwd=tmp_path) as process:
            yield S3Api(process)


def test_every_operation_works(aws: S3Api, tmp_path: Path) -> None:
    (tmp_path / "up").write_text("a,1\nb,2\n")
    use_buckets(aws)
    manage_properties(aws)
    use_an_object(aws, tmp_path / "down")
    upload_in_parts(aws)
    lock_and_delete(aws)
    offered = {row.metric.removeprefix("s3_").replace("_", "-") for row in OPERATIONS if row.place[1] != "control"}
    assert offered - aws.called == {"post-object"}, "which is for browsers"


def use_buckets(aws: S3Api) -> None:
    for name in (BUCKET, LOGS):
        aws("create-bucket", bucket=name)
    assert aws("list-buckets", bucket=None, page_size=1, query="Buckets[].Name") == [BUCKET, LOGS]
    assert aws("head-bucket")["BucketRegion"] == "us-east-1"
    assert aws("get-bucket-location") == {"LocationConstraint": None}
    assert aws("get-bucket-abac") == {"AbacStatus": {"Status": "Disabled"}}
    aws("delete-public-access-block")
    for acl, grants in (("public-read", 2), ("private", 1)):
        aws("put-bucket-acl", acl=acl)
        assert len(aws("get-bucket-acl")["Grants"]) == grants
    for kind in ("analytics", "intelligent-tiering", "inventory", "metrics"):
        assert aws(f"list-bucket-{kind}-configurations") == {"IsTruncated": False}
        for verb in ("get", "delete"):
            aws(f"{verb}-bucket-{kind}-configuration", id="a", error="NoSuchConfiguration")


def manage_properties(aws: S3Api) -> None:
    """Put, read and remove each bucket property as Terraform does, and assert that none disturbs another."""

    def check(each: Property, value: Any) -> None:
        found = aws(f"get-{each.name}")
        found.pop("TransitionDefaultMinimumObjectSize", None)
        assert found == value or list(found.values()) == [value], (each.name, found)

    for each in PROPERTIES:
        aws(f"put-{each.name}", **{each.option: each.value(1)})
        check(each, each.value(1))
        aws(f"put-{each.name}", **{each.option: each.value(2)})
    assert aws("get-bucket-policy-status") == {"PolicyStatus": {"IsPublic": False}}
    for each in PROPERTIES:
        check(each, each.value(2))
        if each.absent:
            aws(each.delete)
            aws(f"get-{each.name}", error=each.absent)
        elif each.off is not None:
            aws(f"put-{each.name}", **{each.option: each.off})
            check(each, each.off)


def use_an_object(aws: S3Api, down: Path) -> None:
    etag = aws("put-object", key="k", body="up", server_side_encryption="AES256")["ETag"]
    assert aws("copy-object", key="copy", copy_source=f"{BUCKET}/k")["CopyObjectResult"]["ETag"] == etag
    assert aws("head-object", key="k")["ETag"] == aws("get-object", "down", key="k", range="bytes=4-")["ETag"] == etag
    assert down.read_text() == "b,2\n"
    formats = dict.fromkeys(("input_serialization", "output_serialization"), "CSV={}")
    aws(
        "select-object-content",
        "down",
        key="k",
        expression="SELECT SUM(_2) FROM S3Object",
        expression_type="SQL",
        **formats,
    )
    assert down.read_text() == "3\n"
    assert aws("get-object-attributes", key="k", object_attributes="ObjectSize")["ObjectSize"] == 8
    for command in ("list-objects", "list-objects-v2"):
        assert aws(command, page_size=1, query="Contents[].Key") == ["copy", "k"]
    aws("put-object-acl", key="k", acl="public-read")
    assert len(aws("get-object-acl", key="k")["Grants"]) == 2
    aws("put-object-tagging", key="k", tagging="TagSet=[{Key=a,Value=b}]")
    assert aws("get-object-tagging", key="k")["TagSet"] == [{"Key": "a", "Value": "b"}]
    aws("delete-object-tagging", key="k")
    aws("restore-object", key="k", restore_request="Days=1", error="InvalidObjectState")  # it was never transitioned


def upload_in_parts(aws: S3Api) -> None:
    ids = [aws("create-multipart-upload", key="parts", server_side_encryption="AES256")["UploadId"] for _ in range(2)]
    assert aws("list-multipart-uploads", page_size=1, query="Uploads[].UploadId") == sorted(ids)
    upload = {"key": "parts", "upload_id": ids[0]}
    aws("upload-part", **upload, part_number=1, body="up")
    aws("upload-part-copy", **upload, part_number=2, copy_source=f"{BUCKET}/k")
    parts = aws("list-parts", **upload, page_size=1, query="Parts[].{PartNumber: PartNumber, ETag: ETag}")
    assert aws("complete-multipart-upload", **upload, multipart_upload={"Parts": parts})["ETag"].endswith('-2"')
    aws("abort-multipart-upload", key="parts", upload_id=ids[1])


def lock_and_delete(aws: S3Api) -> None:
    aws("put-object-retention", key="k", retention="Mode=GOVERNANCE,RetainUntilDate=2099-01-01")
    assert aws("get-object-retention", key="k")["Retention"]["Mode"] == "GOVERNANCE"
    aws("put-object-legal-hold", key="k", legal_hold="Status=OFF")
    assert aws("get-object-legal-hold", key="k") == {"LegalHold": {"Status": "OFF"}}
    aws("delete-object", key="k", if_match="other", error="PreconditionFailed")
    aws("delete-object", key="k", expected_bucket_owner="000000000000", error="AccessDenied")
    assert aws("delete-object", key="k")["DeleteMarker"]
    versions = aws("list-object-versions", query="[Versions, DeleteMarkers][].{Key: Key, VersionId: VersionId}")
    assert len(aws("delete-objects", "--bypass-governance-retention", delete={"Objects": versions})["Deleted"]) == 4
    aws("delete-bucket")


def test_the_examples_of_the_manual_work_as_they_are_written(tmp_path: Path) -> None:
    nodes = Nodes(tmp_path, 1, preset=presets.S3, s3={"website_domains": ["web.example.org"]})
    with running(nodes):
        (s3 := nodes.client()).create_bucket(Bucket="photos")
        path = f"{Path(tool('aws')).parent}:{os.environ['PATH']}"
        shell = keys_of(ENDPOINT=s3.meta.endpoint_url, HOME=str(tmp_path), PATH=path)
        security = (ROOT / "docs/operate/security.md").read_text(encoding="utf-8")
        buckets = sections("docs/use/buckets.md")
        examples = {security: "AES256", buckets["websites"]: "hello", buckets["s3-select"]: '{"word":"hello"}'}
        for text, shown in examples.items():
            (code,) = re.findall(r"```sh\n(.*?)```", text, re.DOTALL)
            assert shown in run("bash", "-ec", code, env=shell)
