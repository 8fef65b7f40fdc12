"""A cluster of processes whose membership changes, and clients that notice any wrong or missing answer."""

import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import count
from threading import Event

from integration.support.administered import Administered
from integration.support.cluster import SECRET
from tracegen.backends.spawning import free_ports


@dataclass
class Changing(Administered):
    """Nodes beyond `count` have no configuration file: they `join` through `seed`."""

    seed: str = "n1"

    def sections(self) -> dict[str, object]:
        return {"s3": super().sections()["s3"]}

    def command(self, node: str) -> list[str]:
        if node in self.names:
            return super().command(node)
        self.environment = {"AMBERIO_SECRET": SECRET}
        url = f"cluster://{self.address(self.seed)}"
        return [sys.executable, "-m", "impl.server", "join", url, "--node", node, "--data", str(self.disk(node))]

    def address(self, node: str) -> str:
        """Where a node listens, or will."""
        if node not in self.ports:
            (self.ports[node],) = free_ports(1)
        return f"127.0.0.1:{self.ports[node]}"

    def settle(self, at: str = "n1") -> None:
        """Wait until all slots have moved."""
        ended = self.amberio("members", "wait", "--timeout", 300, at=at)
        assert ended.code == 0, self.amberio("members", "status", at=at)


@contextmanager
def under_load(nodes: Changing, at: Sequence[str], think_s: float = 0.1) -> Iterator[list[float]]:
    """Write at the first node and read at the last; none may fail or be stale. Yields the seconds of each pair."""
    is_over, took_s = Event(), list[float]()

    def work() -> None:
        for number in count():
            path, body, began_s = f"load/{number % 8}", b"%4096d" % number, time.monotonic()
            written = nodes.put(at[0], path, body)
            assert written.status in (200, 201), written
            assert nodes.get(at[-1], path).body == body
            took_s.append(time.monotonic() - began_s)
            if is_over.wait(think_s):
                return

    with ThreadPoolExecutor(1) as threads:
        working = threads.submit(work)
        try:
            yield took_s
        finally:
            is_over.set()
        working.result()
