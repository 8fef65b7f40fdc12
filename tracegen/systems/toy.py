"""A system with one node that stores everything in files: an example for `tracegen system`.

Change `command` to start your system, and `Caller` to use it. Then run: tracegen system THIS_FILE.py
"""

import sys
import urllib.error
import urllib.request
from collections.abc import Sequence
from pathlib import Path

from tracegen.systems.face import System

SERVER = """
import http.server, pathlib, sys, urllib.parse
room = pathlib.Path(sys.argv[2])
class Handler(http.server.BaseHTTPRequestHandler):
    def log_message(self, *_): pass
    def answer(self, status, body=b""):
        self.send_response(status); self.send_header("content-length", str(len(body))); self.end_headers()
        self.wfile.write(body)
    def do_GET(self):
        file = room / urllib.parse.quote(self.path, safe="")
        self.answer(200, file.read_bytes()) if file.exists() else self.answer(404)
    def do_PUT(self):
        file = room / urllib.parse.quote(self.path, safe="")
        new = file.with_suffix(".new")
        new.write_bytes(self.rfile.read(int(self.headers["content-length"])))
        new.replace(file)
        self.answer(200)
http.server.HTTPServer(("127.0.0.1", int(sys.argv[1])), Handler).serve_forever()
"""


class Toy(System):
    """One process, which stores each key in a file."""

    nodes = ("one",)

    def command(self, node: str) -> Sequence[str | Path]:
        return [sys.executable, "-c", SERVER, str(self.room.port(node)), self.room.directory(node)]

    def client(self, node: str) -> "Caller":
        return Caller(f"http://127.0.0.1:{self.room.port(node)}")


class Caller:
    """A client. If `write` raises an exception, its outcome is unknown."""

    def __init__(self, url: str) -> None:
        self._url = url

    def read(self, key: str) -> str | None:
        try:
            with urllib.request.urlopen(f"{self._url}/{key}", timeout=1) as answer:
                return str(answer.read().decode())
        except urllib.error.HTTPError as error:
            if error.code == 404:
                return None
            raise

    def write(self, key: str, value: str) -> None:
        request = urllib.request.Request(f"{self._url}/{key}", value.encode(), method="PUT")
        urllib.request.urlopen(request, timeout=1).close()

    def close(self) -> None:
        return None
