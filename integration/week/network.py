"""The two HAProxy instances of `make week`: a load balancer for clients, and the site's uplink to the cloud."""

import signal
import socket
import subprocess
from collections.abc import Sequence
from pathlib import Path

from integration.support.cluster import wait_until

PLAIN_PORT, TLS_PORT, PEER_PORT = 8080, 8443, 7080
_DEFAULTS = """
defaults
  mode tcp
  option redispatch 1
  timeout connect 2s
  timeout client 5m
  timeout server 5m
"""


class Proxy:
    """A running HAProxy that forwards TCP connections from `host:port`, as its configuration lines `servers` direct."""

    def __init__(self, file: Path, host: str, port: int, servers: Sequence[str]) -> None:
        self._file, self._address = file, (host, port)
        file.write_text("\n  ".join((f"{_DEFAULTS}listen main", f"bind {host}:{port}", *servers)) + "\n")
        self._start()

    def _start(self) -> None:
        with self._file.with_suffix(".log").open("ab") as log:
            self._process = subprocess.Popen(["haproxy", "-f", self._file], stdout=log, stderr=log, process_group=0)
        wait_until(self._listens, f"HAProxy does not start with {self._file}")

    def _listens(self) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(self._address) == 0

    def cut(self) -> None:
        """Simulate an outage by freezing the proxy, so that connections hang instead of being refused."""
        self._process.send_signal(signal.SIGSTOP)

    def repair(self) -> None:
        """End an outage by restarting the proxy. Data that was sent during the outage is lost."""
        self.close()
        self._start()

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


def load_balancer(home: Path, host: str, port: int, nodes: Sequence[str]) -> Proxy:
    """Start a proxy that passes TLS connections through to the ready nodes among the IP addresses in `nodes`.

    The proxy notices a change of a node's readiness within a second.
    """
    checked = f"check port {PLAIN_PORT} inter 500 fall 2 rise 1"
    servers = [f"server {node} {node}:{TLS_PORT} {checked}" for node in nodes]
    return Proxy(home / "balancer.cfg", host, port, ["option httpchk GET /_ready", "timeout check 5s", *servers])


def uplink(home: Path, host: str, port: int, cloud_port: int) -> Proxy:
    """Start the proxy that is the site's only route to the cloud store, which listens locally on `cloud_port`."""
    return Proxy(home / "uplink.cfg", host, port, [f"server cloud 127.0.0.1:{cloud_port}"])
