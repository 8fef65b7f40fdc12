"""A healthy node that the others consider lost, by mistake or malice, is readmitted, and nothing is lost."""

import asyncio
import time
from collections.abc import Iterator
from contextlib import suppress

import pytest

from impl.base.errors import PeerError
from impl.cluster.handshake import NodeIdentity
from impl.cluster.peers import Peers
from impl.cluster.secret import Secret
from impl.cluster.tests.rig import KnownDouble, endpoint_of
from impl.config.agreed import agreed_values
from impl.server.config_file import load
from integration.support.cluster import SECRET, Nodes, running
from integration.support.disks import wait_until_caught_up

pytestmark = pytest.mark.gate

HEALTH = "/_/api/v1/healthz"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Nodes]:
    with running(Nodes(tmp_path_factory.mktemp("excluded"), 3)) as started:
        yield started


async def exclude(nodes: Nodes, node: str, cluster_id: str) -> None:
    """Do what anyone who knows the secret could do: tell all other nodes that this one has lost its disk.

    If the node itself dials one of them meanwhile, that closes this connection, and the caller must try again.
    """
    identity = NodeIdentity(node, 1, cluster_id.partition("-")[0], agreed_values(load(nodes.config(node), {})))
    for other in nodes.names:
        if other == node:
            continue
        endpoint = endpoint_of(identity, (other,), KnownDouble(2), Secret(SECRET))
        peers = Peers(endpoint, {other: ("127.0.0.1", nodes.ports[other])})
        peers.open()
        with suppress(PeerError, TimeoutError):
            async with asyncio.timeout(2):
                while peers.link_to(other) is None:  # noqa: ASYNC110 - what is waited for has no event
                    await asyncio.sleep(0.01)
                await peers.fence_disk(other, 2, "", None, 5.0)
        await peers.close()


def is_excluded(nodes: Nodes, node: str) -> bool:
    """Return whether a node reports within a second that its peers have excluded it.

    At first, the node knows only that they have closed their links.
    """
    end_s = time.monotonic() + 1
    while time.monotonic() < end_s:
        health = nodes.ask(node, "GET", HEALTH)
        if health.status == 503 and f"restart {node}".encode() in health.body:
            return True
        time.sleep(0.05)
    return False


@pytest.mark.deep
def test_an_excluded_node_is_taken_back_by_a_restart(nodes: Nodes) -> None:
    bodies = {f"kept/{number}": b"x" * size for number, size in enumerate((10, 100_000))}
    for path, body in bodies.items():
        assert nodes.put("n3", path, body).status == 201
    cluster_id = nodes.ask("n1", "GET", HEALTH).json["cluster_id"]
    end_s = time.monotonic() + 30
    while not is_excluded(nodes, "n3"):
        assert time.monotonic() < end_s, nodes.ask("n3", "GET", HEALTH)
        asyncio.run(exclude(nodes, "n3", cluster_id))
    nodes.stop("n3")
    nodes.start("n3")  # returns once it reaches the others
    wait_until_caught_up(nodes, "n3")
    assert nodes.ask("n3", "GET", HEALTH).status == 200
    nodes.stop("n1")  # so n3 must vote
    for path, body in bodies.items():
        assert nodes.get("n3", path).body == body
    assert nodes.put("n3", "after", b"y").status == 201
