"""Fixtures that give each module of cache tests a Moto server as the origin, and a three-node cluster."""

from collections.abc import Iterator

import pytest

from integration.support import moto_server
from integration.support.cluster import Nodes, running
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED


@pytest.fixture(scope="module")
def origin_server() -> Iterator[Moto]:
    with moto_server.running() as server:
        yield server


@pytest.fixture
def moto(origin_server: Moto) -> Moto:
    origin_server.reset()
    return origin_server


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("nodes"), 3, preset=ADMINISTERED)) as cluster:
        yield cluster
        assert [name for name in cluster.names if "Traceback" in cluster.log(name)] == []
