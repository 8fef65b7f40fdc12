"""A new node responds to every request from the moment at which it opens its ports."""

import socket
from contextlib import closing, suppress
from pathlib import Path

import pytest

from integration.support.cluster import HEALTH, WAIT_S, Nodes, wait_until

pytestmark = pytest.mark.deep


def start_waiting(nodes: Nodes) -> None:
    """Start n1, and return once it waits for n2."""

    def is_waiting() -> bool:
        with suppress(ConnectionError):
            return nodes.ask("n1", "GET", HEALTH).status == 503
        return False

    nodes.launch("n1")
    wait_until(is_waiting)


def test_a_request_that_arrives_while_the_bootstrap_ends_gets_a_response(tmp_path: Path) -> None:
    with closing(Nodes(tmp_path, 2)) as nodes:
        start_waiting(nodes)
        with socket.create_connection(("127.0.0.1", nodes.ports["n1"]), WAIT_S) as connection:
            connection.sendall(f"GET {HEALTH} HTTP/1.1\r\nHost: n1\r\n".encode())
            nodes.start("n2")
            wait_until(lambda: nodes.ask("n1", "GET", HEALTH).status == 200)
            connection.sendall(b"\r\n")
            response = connection.makefile("rb").read()
    assert response.startswith(b"HTTP/1.1 503") and b"Connection: close" in response


def test_no_connection_is_refused_while_the_bootstrap_ends(tmp_path: Path) -> None:
    with closing(Nodes(tmp_path, 2)) as nodes:
        start_waiting(nodes)
        nodes.launch("n2")
        wait_until(lambda: nodes.ask("n1", "GET", HEALTH).status == 200, every_s=0.001)
