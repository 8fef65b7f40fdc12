"""The cluster that most tests of block volumes share. A test that stops a node must start it again."""

from collections.abc import Iterator

import pytest

from integration.block.nodes import BlockNodes
from integration.support.cluster import running
from integration.support.packages import need


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BlockNodes]:
    need("qemu-img=qemu-utils", "nbdinfo=libnbd-bin", "iscsi-ls=libiscsi-bin")
    with running(cluster := BlockNodes(tmp_path_factory.mktemp("volumes"), 3)):
        yield cluster
