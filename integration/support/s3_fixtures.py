"""Clusters for the S3 tests: one node, one that sends everything through Tornado, and three; and common fixtures."""

import itertools
import random
from collections.abc import Callable
from typing import Any

import pytest

from integration.support.s3_cluster import S3Nodes

SHAPES = {"one": (1, ()), "one-tornado": (1, ("--http-server=tornado",)), "three": (3, ())}
LARGE = random.Random(1).randbytes(9 * 1024 * 1024 + 17)


# "three" runs on httptools too, so the gate has both servers and both sizes without "one".
@pytest.fixture(
    scope="module",
    params=[pytest.param("one", marks=pytest.mark.deep), pytest.param("one-tornado", marks=pytest.mark.gate), "three"],
)
def nodes(request: pytest.FixtureRequest, shared_cluster: Callable[..., S3Nodes]) -> S3Nodes:
    count, options = SHAPES[request.param]
    return shared_cluster(count, *options)


@pytest.fixture
def s3(nodes: S3Nodes) -> Any:
    return nodes.client()


unique = itertools.count(1)


@pytest.fixture
def bucket(s3: Any) -> str:
    name = f"bucket-{next(unique)}"
    s3.create_bucket(Bucket=name)
    return name


def everywhere(nodes: S3Nodes) -> list[Any]:
    """A client for each node."""
    return [nodes.client(node) for node in nodes.names]
