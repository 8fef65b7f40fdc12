"""The origin sees the operator's key, so it must get no request that means more there than our policies have seen."""

import pytest

from integration.support.attached import attached
from integration.support.cluster import Nodes
from integration.support.moto_server import Moto

ELSEWHERE = "<OutputLocation><S3><BucketName>other</BucketName></S3></OutputLocation>"


@pytest.mark.deep
@pytest.mark.parametrize(
    ("line", "body", "headers"),
    [
        ("POST /k?restore", f"<RestoreRequest><Days>1</Days>{ELSEWHERE}</RestoreRequest>", {}),
        ("DELETE /k?uploadId=id/../../other", "", {}),
        ("GET /k?versionId=id%5C..%5Cother", "", {}),
        ("POST ?delete", "<Delete><Object><Key>k</Key><VersionId>id/../other</VersionId></Object></Delete>", {}),
        ("PUT /copy", "", {"x-amz-copy-source": "{}/k?versionId=id/../other"}),
        ("PUT /k", "", {"x-amz-meta-snowball-auto-extract": "true"}),
    ],
)
def test_a_request_that_could_reach_other_objects_is_not_passed_on(
    nodes: Nodes, moto: Moto, line: str, body: str, headers: dict[str, str]
) -> None:
    name = attached(nodes, moto, "p").name
    headers = {header: value.format(name) for header, value in headers.items()}
    reply = nodes.request(line.replace(" ", f" /{name}"), body.encode(), **headers)
    assert moto.seen == []
    assert b"<Error>" in reply.body and reply.status != 500
