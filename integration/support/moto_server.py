"""moto's S3 on a real socket, in threads of the test process, with faults that tests can inject."""

import io
import logging
import socket
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any, Literal
from urllib.parse import unquote

import boto3.session
import moto.s3.models
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, MotoRequestHandler, create_backend_app
from werkzeug.serving import make_server

from impl.origin.definition.origin import SITE_START
from integration.support.cluster import WAIT_S

Fault = Literal["throttle", "fail", "lose", "refuse", "cut", "damage", "unsaid", "no-upload", "conflict", "deny"]
"""A fault that the Moto server can inject into one request.

- `throttle`: Respond with 503 SlowDown.
- `fail`: Respond with 500 InternalError.
- `lose`: Execute the request, and close the connection without a response.
- `refuse`: Respond with 403 InvalidAccessKeyId.
- `cut`: Close the connection without executing the request.
- `damage`: Flip one bit of the response's body.
- `unsaid`: Respond with status 200 and an InternalError in the body, as S3 may when it completes an upload.
- `no-upload`: Respond with 404 NoSuchUpload, which Moto itself reports as a 500.
- `conflict`: Respond with 412 PreconditionFailed, whatever the condition.
- `deny`: Respond with 403 AccessDenied.
"""

XML = "<?xml version='1.0' encoding='UTF-8'?><Error><Code>{code}</Code><Message>as the test wants</Message></Error>"
RESPONSES = {
    "throttle": (503, "SlowDown"),
    "fail": (500, "InternalError"),
    "refuse": (403, "InvalidAccessKeyId"),
    "deny": (403, "AccessDenied"),
    "no-upload": (404, "NoSuchUpload"),
    "conflict": (412, "PreconditionFailed"),
}


class Moto:
    """A running Moto S3 server that records requests and injects faults. Its writes are atomic, as in S3.

    Attributes:
        client: A boto3 client of this server.
        trouble: A function that gets each request's WSGI environment, and returns the `Fault` to inject or None.
        hold_s: The delay before each request is handled.
        seen: The requests so far, each as "METHOD path?query".
        most: The highest number of requests that were in progress at once.
        received_bytes, sent_bytes: The total sizes of the request bodies and of the response bodies.
    """

    def __init__(self, port: int = 0) -> None:
        logging.getLogger("werkzeug").setLevel(logging.CRITICAL)
        self.trouble: Callable[[dict[str, Any]], Fault | None] = lambda _: None
        self.hold_s = 0.0
        self.seen: list[str] = []
        self.seen_of_site: list[str] = []
        """The requests for a cluster's fence and checkpoints, which `seen` and the other counters leave out."""
        self.most = self.received_bytes = self.sent_bytes = 0
        self.answered_heads = 0
        """The number of HEADs that have ended since the server's start."""
        self._writing = threading.Lock()
        self._now = 0
        self._lock = threading.Lock()
        self._application = DomainDispatcherApplication(create_backend_app)
        self._server = make_server("127.0.0.1", port, self, threaded=True, request_handler=MotoRequestHandler)
        self.url = f"http://127.0.0.1:{self._server.server_port}"
        self._thread = threading.Thread(target=self._server.serve_forever, name="moto", daemon=True)
        self._thread.start()
        self.client = boto3.session.Session().client(
            "s3", "us-east-1", endpoint_url=self.url, aws_access_key_id="key", aws_secret_access_key="secret"
        )

    def close(self) -> None:
        self._server.shutdown()
        self._thread.join()
        self._server.server_close()

    def reset(self) -> None:
        """Stop injecting faults and delays, and clear the recorded requests and counters. Stored objects remain."""
        self.trouble = lambda _: None
        self.hold_s = 0.0
        self.seen, self.seen_of_site = [], []
        self.most = self.received_bytes = self.sent_bytes = 0

    def __call__(self, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        if "HTTP_X_AMZ_TARGET" in environ:  # SQS is not counted, and its long polls must not hold the lock
            return list(self._application(environ, start_response))
        request = f"{environ['REQUEST_METHOD']} {environ['PATH_INFO']}?{environ['QUERY_STRING']}"
        if SITE_START in unquote(request):
            self.seen_of_site.append(request)
            response = list(self._respond(environ, start_response))
            return [] if environ["REQUEST_METHOD"] == "HEAD" else response
        with self._lock:
            self.seen.append(request)
            self.received_bytes += int(environ.get("CONTENT_LENGTH") or 0)
            self._now += 1
            self.most = max(self.most, self._now)
        try:
            if self.hold_s:
                time.sleep(self.hold_s)
            response = list(self._respond(environ, start_response))
            if environ["REQUEST_METHOD"] == "HEAD":
                return []
            with self._lock:
                self.sent_bytes += sum(map(len, response))
            return response
        finally:
            with self._lock:
                self._now -= 1
                self.answered_heads += environ["REQUEST_METHOD"] == "HEAD"

    def _moto(self, environ: dict[str, Any], start_response: Any) -> list[bytes]:
        if size_bytes := int(environ.get("CONTENT_LENGTH") or 0):  # a slow client must not hold the lock
            environ["wsgi.input"] = io.BytesIO(environ["wsgi.input"].read(size_bytes))
        with self._writing:
            return list(self._application(environ, start_response))

    def _respond(self, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        fault = self.trouble(environ)
        if fault in RESPONSES:
            status, code = RESPONSES[fault]
            environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
            start_response(f"{status} {code}", [("Content-Type", "application/xml"), ("Retry-After", "0")])
            return [XML.format(code=code).encode()]
        if fault == "cut":
            _cut(environ)
            return []
        if fault == "lose":
            response = list(self._moto(environ, lambda *_: lambda _: None))
            _cut(environ)
            return response[:0]
        if fault == "unsaid":
            start_response("200 OK", [("Content-Type", "application/xml")])
            return [XML.format(code="InternalError").encode()]
        response = list(self._moto(environ, start_response))
        if fault == "damage":
            return [bytes([response[0][0] ^ 1]) + response[0][1:], *response[1:]]
        return response


def _cut(environ: dict[str, Any]) -> None:
    environ["werkzeug.socket"].shutdown(socket.SHUT_RDWR)


@contextmanager
def running(port: int = 0) -> Iterator[Moto]:
    """Run a Moto S3 server during a `with` block, with the minimum size of an upload's part lowered to one byte.

    If `port` is 0, the server listens on any free port.
    """
    smallest, moto.s3.models.S3_UPLOAD_PART_MIN_SIZE = moto.s3.models.S3_UPLOAD_PART_MIN_SIZE, 1
    server = Moto(port)
    try:
        yield server
    finally:
        server.close()
        moto.s3.models.S3_UPLOAD_PART_MIN_SIZE = smallest


@contextmanager
def stalled(moto: Moto) -> Iterator[None]:
    """Reset the Moto server, and make it hold all requests until the `with` block ends."""
    ended = threading.Event()
    moto.reset()
    moto.trouble = lambda _: None if ended.wait(2 * WAIT_S) else "cut"
    try:
        yield
    finally:
        ended.set()


def in_xml(key: str) -> str:
    """Return the key with "-" in place of each character that XML or Moto cannot handle, although S3 can."""
    return key.translate(dict.fromkeys((*range(0x09), *range(0x0A, 0x20), 0xFFFE, 0xFFFF), "-"))
