"""A toy key-value store, which stands in for your system. The primary keeps each key in a file; the others forward.

    python server.py HOST:PORT DIRECTORY PRIMARY READS

PRIMARY is the primary's HOST:PORT, or `self`. If READS is `cached`, a node that cannot reach the primary answers with
the value that it last read: a bug for the harness to find.
"""

import os
import sys
import threading
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer

FORWARD_S = 0.5
Response = tuple[int, bytes]


class Server(ThreadingTCPServer):
    """A node of the toy key-value store, which either is the primary or forwards requests to the primary."""

    allow_reuse_address = True
    request_queue_size = 128

    def __init__(self, address: str, directory: str, primary: str, reads: str) -> None:
        host, port = address.split(":")
        super().__init__((host, int(port)), Handler)
        self.directory, self.primary, self.reads = Path(directory), primary, reads
        self.lock = threading.Lock()
        self.cache: dict[str, Response] = {}

    def store(self, key: str, value: bytes | None) -> Response:
        """Write a key's value durably, or read the key if `value` is None. Return the HTTP status and body."""
        file = self.directory / key.encode().hex()
        with self.lock:
            if value is None:
                return (200, file.read_bytes()) if file.exists() else (404, b"")
            new = file.with_suffix(".new")
            try:
                new.write_bytes(value)
                sync(new)
            except OSError:
                return 507, b"the disk is full"
            new.replace(file)
            sync(self.directory)
            os.write(1, b"stored %s at %s\n" % (value, key.encode()))
            return 200, b""

    def forward(self, key: str, value: bytes | None) -> Response:
        """Forward a write, or a read if `value` is None, to the primary. Return the HTTP status and body.

        The status is 504 if the primary does not answer, except that `cached` reads then return the last value read.
        """
        try:
            with closing(HTTPConnection(self.primary, timeout=FORWARD_S)) as connection:
                connection.request("GET" if value is None else "PUT", key, value)
                response = connection.getresponse()
                result = response.status, response.read()
        except (OSError, HTTPException):
            if value is None and self.reads == "cached":
                return self.cache.get(key, (404, b""))
            return 504, b"the primary does not answer"
        if value is None:
            self.cache[key] = result
        return result


class Handler(BaseHTTPRequestHandler):
    """The HTTP handler of the toy store, which serves GET /health, GET /KEY and PUT /KEY."""

    server: Server
    wbufsize = -1  # one write for each response, so that a kill cannot cut it short

    def do_GET(self) -> None:
        self._serve(None)

    def do_PUT(self) -> None:
        if value := self.rfile.read(int(self.headers["content-length"])):  # empty if the sender has died
            self._serve(value)

    def log_request(self, code: int | str = "", size: int | str = "") -> None:
        pass

    def _serve(self, value: bytes | None) -> None:
        act = self.server.store if self.server.primary == "self" else self.server.forward
        status, body = (200, b"") if self.path == "/health" else act(self.path, value)
        self.send_response(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


def sync(path: Path) -> None:
    """Make a file's content, or a directory's names, durable."""
    descriptor = os.open(path, os.O_RDONLY)
    os.fsync(descriptor)
    os.close(descriptor)


if __name__ == "__main__":
    sync(Path(sys.argv[2]))  # the last process may have died between a rename and its sync
    Server(*sys.argv[1:]).serve_forever()
