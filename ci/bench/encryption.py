"""The CPU time that one node spends on a PUT and a GET, without encryption and with SSE-S3, in alternating rounds."""

import http.client
import itertools
import os
import tempfile
from collections import defaultdict
from pathlib import Path
from urllib.parse import urlsplit

from ci.bench.cluster import amberio

REQUESTS = {4 * 1024: 500, 32 * 1024**2: 2}
"""How many requests a round has, by the size of the object in bytes."""
ROUNDS = 3
MODES = {"plain": {}, "encrypted": {"x-amz-server-side-encryption": "AES256"}}


def main() -> None:
    """Print a line for each size and method."""
    spent_ms: dict[tuple[int, str, str], float] = defaultdict(float)
    with tempfile.TemporaryDirectory() as directory, amberio(1, Path(directory), more="s3: {anonymous: true}") as node:
        connection = http.client.HTTPConnection(urlsplit(node.base).netloc, timeout=120)

        def ask(method: str, target: str, body: bytes | None, headers: dict[str, str]) -> None:
            connection.request(method, target, body, headers)
            response = connection.getresponse()
            content = response.read()
            assert response.status == 200, content

        ask("PUT", "/bench", b"", {})
        for size_bytes, _, mode, method in itertools.product(REQUESTS, range(ROUNDS), MODES, ("PUT", "GET")):
            before_s, count = node.cpu_s(), REQUESTS[size_bytes]
            for number in range(count):
                body, headers = (os.urandom(size_bytes), MODES[mode]) if method == "PUT" else (None, {})
                ask(method, f"/bench/{mode}/{number}", body, headers)
            spent_ms[size_bytes, method, mode] += (node.cpu_s() - before_s) * 1000 / count / ROUNDS
    for size_bytes, method in itertools.product(REQUESTS, ("PUT", "GET")):
        plain, encrypted = (spent_ms[size_bytes, method, mode] for mode in MODES)
        print(f"{method} {size_bytes:>10,} bytes: {plain:7.2f} ms, SSE {encrypted:7.2f} ms ({encrypted / plain:.2f} x)")
