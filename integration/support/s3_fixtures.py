"""Fixtures for the S3 tests, their callers (owner, another key, anonymous), and checks of S3 errors."""

import json
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

import botocore
import botocore.config
import botocore.exceptions
import pytest

from integration.support.cluster import Nodes
from integration.support.names import unique_name

SHAPES = {"one": (1, ()), "one-tornado": (1, ("--http-server=tornado",)), "three": (3, ())}
LARGE = random.Random(1).randbytes(9 * 1024 * 1024 + 17)


# "three" runs on httptools too, so the gate has both servers and both sizes without "one".
@pytest.fixture(
    scope="module",
    params=[pytest.param("one", marks=pytest.mark.deep), pytest.param("one-tornado", marks=pytest.mark.gate), "three"],
)
def nodes(request: pytest.FixtureRequest, shared_cluster: Callable[..., Nodes]) -> Nodes:
    count, options = SHAPES[request.param]
    return shared_cluster(count, *options)


@pytest.fixture
def s3(nodes: Nodes) -> Any:
    return nodes.client()


@pytest.fixture
def bucket(s3: Any) -> str:
    name = unique_name("bucket-")
    s3.create_bucket(Bucket=name)
    return name


def everywhere(nodes: Nodes) -> list[Any]:
    """Return one boto3 S3 client for each node of the cluster."""
    return [nodes.client(node) for node in nodes.names]


@contextmanager
def refused(code: str, status: int | None = None) -> Iterator[None]:
    """Assert that the `with` block raises a boto3 error with this S3 code, and with this HTTP status if given."""
    try:
        yield
    except botocore.exceptions.ClientError as error:
        assert error.response["Error"]["Code"] == code, error.response
        if status is not None:
            assert error.response["ResponseMetadata"]["HTTPStatusCode"] == status, error.response
    else:
        raise AssertionError(f"no {code}")


def who(nodes: Nodes, name: str) -> Any:
    """Return a boto3 S3 client for the caller "owner" (Alice), "other" (Bob) or "nobody" (anonymous).

    Each caller uses a different node if the cluster has enough nodes.
    """
    node = nodes.names[("owner", "other", "nobody").index(name) % len(nodes.names)]
    match name:
        case "owner":
            return nodes.client(node)
        case "other":
            return nodes.client(node, "AKIABOB")
    return nodes.client(node, signature_version=botocore.UNSIGNED)


def outcome(act: Any, **arguments: Any) -> str:
    """Call a boto3 method with `arguments`, and return "ok" if it succeeds or the S3 error code if it fails."""
    try:
        act(**arguments)
    except botocore.exceptions.ClientError as error:
        return str(error.response["Error"]["Code"])
    return "ok"


def policy_of(bucket: str, statements: list[dict[str, Any]]) -> str:
    """Return a bucket policy as JSON. Each `Resource` in `statements` is a suffix for the bucket's ARN, like "/*"."""

    def resource(after: str) -> str:
        return f"arn:aws:s3:::{bucket}{after}"

    full = []
    for statement in statements:
        after = statement["Resource"]
        full.append(statement | {"Resource": [resource(one) for one in ([after] if isinstance(after, str) else after)]})
    return json.dumps({"Version": "2012-10-17", "Statement": full})
