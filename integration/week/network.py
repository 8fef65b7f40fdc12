"""Between the site and the world: a load balancer for clients, and the uplink to the cloud. Both are HAProxy."""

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
    """Forwards connections at `host:port` to the `servers`, which are lines of HAProxy's configuration."""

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
        """From now on nothing passes, and nothing is refused."""
        self._process.send_signal(signal.SIGSTOP)

    def repair(self) -> None:
        """End the outage. What was sent meanwhile is lost."""
        self.close()
        self._start()

    def close(self) -> None:
        self._process.kill()
        self._process.wait()


def load_balancer(home: Path, host: str, port: int, nodes: Sequence[str]) -> Proxy:
    """Passes TLS through to those of these addresses that are ready. It notices a change within a second."""
    checked = f"check port {PLAIN_PORT} inter 500 fall 2 rise 1"
    servers = [f"server {node} {node}:{TLS_PORT} {checked}" for node in nodes]
    return Proxy(home / "balancer.cfg", host, port, ["option httpchk GET /_ready", "timeout check 5s", *servers])


def uplink(home: Path, host: str, port: int, cloud_port: int) -> Proxy:
    """The site's only way to the cloud, which listens on this machine."""
    return Proxy(home / "uplink.cfg", host, port, [f"server cloud 127.0.0.1:{cloud_port}"])
