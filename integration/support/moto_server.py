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

from impl.origin.definition import SITE_START
from integration.support.cluster import WAIT_S

Fault = Literal["throttle", "fail", "lose", "refuse", "cut", "damage", "unsaid", "no-upload", "conflict", "deny"]
"""What happens to a request: 503 SlowDown; 500; executed, but the connection cut; 403; the connection cut before
anything; one bit of the answer's body flipped; a 200 with a 500 in its body, as S3 may answer when it completes an
upload; 404 NoSuchUpload, for which moto has a 500; 412, whatever the condition; 403 AccessDenied."""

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
    """The server, and a `client` of its own. `trouble` decides the fate of each request, given its WSGI environment.

    `hold_s` delays each request in the server; `seen` lists the requests that arrived, and `most` is the highest number
    in progress at once. `received_bytes` and `sent_bytes` count bodies. Writes are atomic, as in S3.
    """

    def __init__(self) -> None:
        self.trouble: Callable[[dict[str, Any]], Fault | None] = lambda _: None
        self.hold_s = 0.0
        self.seen: list[str] = []
        self.seen_of_site: list[str] = []
        """The requests for fences and checkpoints, which count nowhere else."""
        self.most = self.received_bytes = self.sent_bytes = 0
        self._writing = threading.Lock()
        self._now = 0
        self._lock = threading.Lock()
        self._application = DomainDispatcherApplication(create_backend_app)
        self._server = make_server("127.0.0.1", 0, self, threaded=True, request_handler=MotoRequestHandler)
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
        """Remove all faults, and forget the requests seen."""
        self.trouble = lambda _: None
        self.hold_s = 0.0
        self.seen, self.seen_of_site = [], []
        self.most = self.received_bytes = self.sent_bytes = 0

    def __call__(self, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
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
def running() -> Iterator[Moto]:
    """Run a server for the duration of the `with` statement; parts of uploads may be small."""
    logging.getLogger("werkzeug").setLevel(logging.CRITICAL)
    smallest, moto.s3.models.S3_UPLOAD_PART_MIN_SIZE = moto.s3.models.S3_UPLOAD_PART_MIN_SIZE, 1
    server = Moto()
    try:
        yield server
    finally:
        server.close()
        moto.s3.models.S3_UPLOAD_PART_MIN_SIZE = smallest


@contextmanager
def stalled(moto: Moto) -> Iterator[None]:
    """The origin answers only after the block."""
    ended = threading.Event()
    moto.reset()
    moto.trouble = lambda _: None if ended.wait(2 * WAIT_S) else "cut"
    try:
        yield
    finally:
        ended.set()


def in_xml(key: str) -> str:
    """The key without characters that XML cannot represent, or that moto cannot find. S3 supports them all."""
    return key.translate(dict.fromkeys((*range(0x09), *range(0x0A, 0x20), 0xFFFE, 0xFFFF), "-"))
