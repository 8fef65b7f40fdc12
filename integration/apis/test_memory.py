"""A node's memory is bounded, whatever the size of the object that passes through it."""

from collections.abc import Iterator

import pytest

from integration.support.cluster import PEAK_MIB, Nodes, blob, peak_mib, running

pytestmark = pytest.mark.deep

PIECE = bytes(range(256)) * 4096
SIZE_BYTES = 512 * 1024 * 1024


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("memory"), 3)) as nodes:
        yield nodes


def test_half_a_gib_through_three_nodes_leaves_each_below_200_mib(nodes: Nodes) -> None:
    # ci/bench/memory.py does the same with a whole GiB; the peak is reached within the first hundred MiB
    pieces = (PIECE for _ in range(SIZE_BYTES // len(PIECE)))
    put = nodes.ask("n1", "PUT", blob("large"), pieces, {"Content-Length": str(SIZE_BYTES)}, timeout_s=120)
    assert put.status == 201 and put.json["size_bytes"] == SIZE_BYTES
    received = nodes.measure("n2", blob("large"), timeout_s=120)
    assert received == SIZE_BYTES
    assert {node: peak_mib(nodes.pid(node)) < PEAK_MIB for node in nodes.names} == dict.fromkeys(nodes.names, True)
