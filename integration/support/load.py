"""Background clients that notice any wrong or missing response, and a load balancer for them."""

import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from itertools import count
from threading import Event

import urllib3

from integration.support.cluster import HEALTH, Nodes, blob

BODY = b"x" * 2000


@contextmanager
def under_load(nodes: Nodes, at: Sequence[str], think_s: float = 0.1) -> Iterator[list[float]]:
    """Keep writing at the first node of `at` and reading back at the last, during a `with` block.

    A failed request or a stale read raises an error when the block ends. `think_s` is the pause after each read.

    Yields:
        A growing list with the duration of each write and its read, in seconds.
    """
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


class LoadBalancer:
    """A stand-in for a load balancer's health checks. Each call of `check` updates the set of `healthy` nodes."""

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
    """A client that writes and reads objects at healthy nodes, and records errors in `failures` without retrying."""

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
    """Call each of the functions `steps` in a loop, each in its own thread, until the `with` block ends."""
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
