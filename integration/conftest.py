"""Clusters that the test modules of one process share."""

from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import cache

import pytest

from integration.support.cluster import running
from integration.support.s3_cluster import S3Nodes, cluster


@pytest.fixture(scope="session")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., S3Nodes]]:
    """Returns the cluster with this many nodes and these options, which starts on first use.

    Its tests must use buckets of their own, and must not stop or reconfigure a node.
    """
    with ExitStack() as started:

        @cache
        def shared(count: int, *options: str) -> S3Nodes:
            nodes = cluster(tmp_path_factory.mktemp("shared"), count, *options)
            started.enter_context(running(nodes))
            return nodes

        yield shared
