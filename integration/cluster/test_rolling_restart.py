"""A rolling restart behind a load balancer that only does health checks: clients notice nothing.

Clients send each request once, on persistent connections, to a node whose last health check was good.
"""

import os
import signal
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
import urllib3

from integration.support.cluster import Nodes, blob, running, wait_until

pytestmark = pytest.mark.deep

CLIENTS = 4
BODY = b"x" * 2000
HEALTH = "/_/api/v1/healthz"


class Balanced(Nodes):
    """A node counts as ready once it answers its health check."""

    def _reaches_others(self, node: str) -> bool:
        return True


class LoadBalancer:
    """Checks the health of each node, over and over."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self.healthy = frozenset(nodes.names)

    def check(self) -> None:
        self.healthy = frozenset(node for node in self._nodes.names if self._is_healthy(node))

    def _is_healthy(self, node: str) -> bool:
        try:
            return self._nodes.ask(node, "GET", HEALTH).status == 200
        except OSError:
            return False


class Client:
    """Writes and reads back; never retries a request."""

    def __init__(self, nodes: Nodes, balancer: LoadBalancer, name: int) -> None:
        self._nodes = nodes
        self._balancer = balancer
        self._name = name
        self._pool = urllib3.PoolManager(retries=False, timeout=30)
        self.rounds = 0
        self.failures: list[str] = []

    def write_and_read(self) -> None:
        path = f"load/{self._name}/{self.rounds}"
        self._ask("PUT", path, 201)
        self._ask("GET", path, 200)
        self.rounds += 1

    def _ask(self, method: str, path: str, expected: int) -> None:
        choice = sorted(self._balancer.healthy)
        node = choice[(self._name + self.rounds) % len(choice)]
        url = f"http://127.0.0.1:{self._nodes.ports[node]}{blob(path)}"
        try:
            response = self._pool.request(method, url, body=BODY if method == "PUT" else None)
        except urllib3.exceptions.HTTPError as error:
            self.failures.append(f"{method} {path} at {node}: {error!r}")
            return
        if response.status != expected:
            self.failures.append(f"{method} {path} at {node}: {response.status} {response.data[:300]!r}")


@contextmanager
def repeating(*steps: object) -> Iterator[None]:
    """Repeat each step in a thread of its own."""
    over = threading.Event()

    def repeat(step: object) -> None:
        while not over.is_set():
            step()  # type: ignore[operator]

    with ExitStack() as stack:
        for step in steps:
            thread = threading.Thread(target=repeat, args=(step,))
            thread.start()
            stack.callback(thread.join)
        stack.callback(over.set)
        yield


def test_a_rolling_restart_behind_health_checks_loses_no_request(tmp_path: Path) -> None:
    with running(Balanced(tmp_path, 3, limits={"lame_duck_s": 600})) as nodes:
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
