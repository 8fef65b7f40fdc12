"""A rolling restart behind a load balancer that only does health checks: clients notice nothing.

Clients send each request once, on persistent connections, to a node whose last health check was good.
"""

import os
import signal
from pathlib import Path

import pytest

from integration.support.cluster import Nodes, running, wait_until
from integration.support.load import Client, LoadBalancer, repeating

pytestmark = pytest.mark.deep

CLIENTS = 4


def test_a_rolling_restart_behind_health_checks_loses_no_request(tmp_path: Path) -> None:
    with running(Nodes(tmp_path, 3, waits_for_peers=False, limits={"lame_duck_s": 600})) as nodes:
        balancer = LoadBalancer(nodes)
        clients = [Client(nodes, balancer, name) for name in range(CLIENTS)]

        def wait_for_rounds(count: int) -> None:
            before = [client.rounds for client in clients]
            wait_until(lambda: all(now.rounds >= was + count for now, was in zip(clients, before, strict=True)))

        with repeating(balancer.check, *(client.write_and_read for client in clients)):
            for node in nodes.names:
                wait_for_rounds(10)
                os.kill(nodes.pid(node), signal.SIGTERM)
                wait_until(lambda node=node: node not in balancer.healthy)
                wait_for_rounds(2)  # requests that were on their way to this node are answered
                assert nodes.stop(node) == 0, "the second signal ends the lame duck"
                nodes.start(node)
                wait_until(lambda node=node: node in balancer.healthy)
            wait_for_rounds(10)
        assert [failure for client in clients for failure in client.failures] == []
