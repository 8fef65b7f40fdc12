"""A webhook server that records the bucket notifications that it receives."""

import json
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

TOKEN = "webhook-token"


class Webhook(HTTPServer):
    """An HTTP server that collects S3 event notifications in `records`.

    The server answers 503 while `is_down` is true, and 401 to a request without the bearer token `TOKEN`.
    """

    request_queue_size = 64

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.records: list[Any] = []
        self.is_down = False

    def target(self) -> dict[str, object]:
        """Return the entry for `s3.rules.targets` that defines this webhook as the target "hook"."""
        url = f"http://127.0.0.1:{self.server_port}/events"
        return {"name": "hook", "url": url, "allow_http": True, "token": TOKEN, "accounts": ["AKIAALICE"]}

    def of(self, bucket: str) -> list[dict[str, Any]]:
        """Return the events received for a bucket, without duplicates, in order of first arrival.

        Each item is the notification's `object` entry, with the event's name added under the key `event`.
        """
        own = [record for record in self.records if record["s3"]["bucket"]["name"] == bucket]
        events = [record["s3"]["object"] | {"event": record["eventName"]} for record in own]
        return [event for at, event in enumerate(events) if event not in events[:at]]


class _Handler(BaseHTTPRequestHandler):
    server: Webhook

    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        status = 503 if self.server.is_down else 200 if self.headers["authorization"] == f"Bearer {TOKEN}" else 401
        if status == 200:
            self.server.records += json.loads(body)["Records"]
        self.send_response(status)
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


@contextmanager
def webhook() -> Iterator[Webhook]:
    """Run a `Webhook` on a free port for the duration of a `with` block."""
    with Webhook() as server:
        threading.Thread(target=server.serve_forever, args=(0.05,), daemon=True).start()
        try:
            yield server
        finally:
            server.shutdown()
