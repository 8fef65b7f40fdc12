"""Load generators. S3 requests for wrk are signed before the clock starts, so the client is not the bottleneck."""

import asyncio
import http.client
import os
import re
import shutil
import subprocess
import tempfile
import time
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, field
from pathlib import Path

from integration.support.cluster import BLOBS
from tracegen.clients.signatures import AccessKey, sign_request

KEY_ID = "GK" + "0123456789ab" * 2
SECRET = "0123456789abcdef" * 4
"""The secret access key that every benchmarked store gets, in the format that Garage requires."""
REGION = "us-east-1"

_SCRIPT = """
local heads, at, body = {}, 0
function init(args)
  for head in io.open(args[1]):read("*a"):gmatch(".-\\r\\n\\r\\n") do heads[#heads + 1] = head end
  body = io.open(args[2]):read("*a")
end
function request()
  at = at + 1
  -- no two parts of large bodies are alike, or stores that deduplicate would write nothing
  if #body > 65536 then
    local pieces = {heads[at % #heads + 1]}
    for first = 1, #body, 524288 do
      pieces[#pieces + 1] = string.format("%016d", at)
      pieces[#pieces + 1] = body:sub(first + 16, first + 524287)
    end
    return table.concat(pieces)
  end
  return heads[at % #heads + 1] .. (#body > 0 and string.format("%016d", at) .. body:sub(17) or "")
end
function done(summary, latency)
  local errors = summary.errors
  io.write(string.format("RESULT %d %d %d %d %d\\n", summary.requests, summary.duration,
    latency:percentile(50), latency:percentile(99),
    errors.connect + errors.read + errors.write + errors.status + errors.timeout))
end
"""


@dataclass(frozen=True)
class Load:
    """A description of S3 requests with one method and body size, which cycle through the URL paths in `targets`."""

    method: str
    targets: Sequence[str]
    body_bytes: int = 0
    connections: int = 16
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Measured:
    """The result of a load test: the request count and rate, latency percentiles, and the failure count."""

    requests: int
    per_s: float
    p50_ms: float
    p99_ms: float
    errors: int


def wrk(host: str, load: Load, seconds: int) -> Measured:
    """Put the server at `host:port` under load with wrk for `seconds`, and return the measurements.

    wrk runs one thread, which leaves the other cores to the server.

    Raises:
        SystemExit: wrk is not installed, or printed no result.
    """
    if shutil.which("wrk") is None:
        raise SystemExit("bench: wrk is not installed; install it (Debian: apt-get install wrk) and try again")
    with tempfile.TemporaryDirectory() as directory:
        script, heads, body = (Path(directory) / name for name in ("load.lua", "heads", "body"))
        script.write_text(_SCRIPT)
        heads.write_bytes(b"".join(_head(host, load, target) for target in load.targets))
        body.write_bytes(os.urandom(load.body_bytes))
        command = ["wrk", "-t1", f"-c{load.connections}", f"-d{seconds}s", "--timeout", "30s", "-s", str(script)]
        out = subprocess.check_output([*command, f"http://{host}", "--", str(heads), str(body)], text=True)
    found = re.search(r"RESULT (\d+) (\d+) (\d+) (\d+) (\d+)", out)
    if found is None:
        raise SystemExit(f"bench: wrk printed no result:\n{out}")
    requests, micros, p50, p99, errors = map(int, found.groups())
    return Measured(requests, requests / (micros / 1e6), p50 / 1000, p99 / 1000, errors)


def send_once(host: str, load: Load) -> Measured:
    """Send exactly one request to each of the load's targets, and return the measurements.

    This client is slower than wrk, which cannot send a fixed set of requests. `load.headers` are not sent.

    Raises:
        SystemExit: A response had a status of 300 or above.
    """

    bodies = {target: os.urandom(load.body_bytes) for target in load.targets}

    def send(targets: Sequence[str]) -> list[float]:
        times_ms = []
        with closing(http.client.HTTPConnection(host, timeout=60)) as connection:
            for target in targets:
                began_s = time.perf_counter()
                connection.request(load.method, target, bodies[target], signed(host, load.method, target))
                response = connection.getresponse()
                text = response.read()
                if response.status >= 300:
                    raise SystemExit(f"bench: {load.method} {host}{target} got {response.status}: {text[:300]!r}")
                times_ms.append(1000 * (time.perf_counter() - began_s))
        return times_ms

    began_s = time.perf_counter()
    with ThreadPoolExecutor(load.connections) as threads:
        shares = [load.targets[first :: load.connections] for first in range(load.connections)]
        times_ms = sorted(each for share in threads.map(send, shares) for each in share)
    count = len(times_ms)
    return Measured(
        count, count / (time.perf_counter() - began_s), times_ms[count // 2], times_ms[count * 99 // 100], 0
    )


async def native_client(port: int, requests: Iterable[tuple[str, bytes]]) -> None:
    """Send (path, body) requests to the native API on one connection, as a GET if the body is empty, else a PUT.

    Raises:
        SystemExit: A PUT failed. The status of a GET is ignored.
    """
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    with closing(writer):
        for path, body in requests:
            line = f"{'PUT' if body else 'GET'} {BLOBS}/{path} HTTP/1.1"
            writer.write(f"{line}\r\nHost: bench\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body)
            response = await reader.readuntil(b"\r\n\r\n")
            if body and not response.startswith(b"HTTP/1.1 20"):
                raise SystemExit(f"bench: PUT got {response.decode()}")
            await reader.readexactly(int(re.findall(rb"(?i)content-length: *(\d+)", response)[0]))


def put_blobs(ports: Sequence[int], prefix: str, numbers: Iterable[int], body_bytes: int) -> float:
    """Write an object `prefix/NUMBER` for each number through the native API, and return the elapsed seconds.

    Each entry of `ports` gets one concurrent connection, so a port may be repeated.
    """
    requests = ((f"{prefix}/{number}", bytes(body_bytes)) for number in numbers)

    async def write() -> None:
        await asyncio.gather(*(native_client(port, requests) for port in ports))

    began_s = time.perf_counter()
    asyncio.run(write())
    return time.perf_counter() - began_s


def signed(host: str, method: str, target: str) -> dict[str, str]:
    """Return the headers that sign a request with the benchmarks' key, using SigV4 with an unsigned payload."""
    return sign_request(AccessKey(KEY_ID, SECRET), method, target, {"host": host}, time.time(), region=REGION)[1]


def _head(host: str, load: Load, target: str) -> bytes:
    headers = signed(host, load.method, target) | load.headers
    if load.body_bytes:
        headers |= {"content-length": str(load.body_bytes), "content-type": "application/octet-stream"}
    return "\r\n".join((f"{load.method} {target} HTTP/1.1", *map(": ".join, headers.items()), "\r\n")).encode()
