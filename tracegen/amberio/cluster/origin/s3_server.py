"""An S3 server for the nodes of a run: `python -m tracegen.amberio.cluster.origin.s3_server HOST PORT BUCKET LOG`.

It wraps moto, which keeps objects in memory, and adds two guarantees of S3 that moto lacks: writes are atomic, also
when they are concurrent, and preconditions are enforced. Each change to an object is written to LOG as a line
(`OriginChange`) before it is acknowledged.
"""

import logging
import sys
import threading
import time
from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Any, BinaryIO, Final
from urllib.parse import parse_qs

import msgspec
from moto.core.models import DEFAULT_ACCOUNT_ID
from moto.moto_server.werkzeug_app import DomainDispatcherApplication, MotoRequestHandler, create_backend_app
from moto.s3.models import s3_backends
from werkzeug.serving import make_server

from tracegen.amberio.cluster.origin.metadata import GENERATION, SHIP
from tracegen.core.cluster import OriginChange

_VARIABLE: Final = "HTTP_X_AMZ_META_{}"
"""The format of the name of the WSGI variable that holds a user metadata header."""
_FAILED: Final = "<?xml version='1.0' encoding='UTF-8'?><Error><Code>{}</Code><Message>{}</Message></Error>"


class OriginBucket:
    """A WSGI application that serves an S3 bucket with moto, one request at a time, and logs each change to `log`."""

    def __init__(self, bucket: str, log: BinaryIO) -> None:
        self._bucket = bucket
        self._log = log
        self._lock = threading.Lock()
        self._moto = DomainDispatcherApplication(create_backend_app)
        self._objects: Any = s3_backends[DEFAULT_ACCOUNT_ID]["aws"].create_bucket(bucket, "us-east-1").keys

    def __call__(self, environ: dict[str, Any], start_response: Any) -> Iterable[bytes]:
        if environ["REQUEST_METHOD"] in ("GET", "HEAD"):
            with self._lock:  # nobody sees a change before it is logged
                return list(self._moto(environ, start_response))
        # WSGI decodes the bytes of a path as Latin-1
        path = environ["PATH_INFO"].encode("latin-1").decode("utf-8", "backslashreplace")
        key = path.removeprefix(f"/{self._bucket}/")
        with self._lock:
            before = self._objects.get(key)
            wrong = self._failed_precondition(environ, before)
            if wrong:
                status, code = wrong
                environ["wsgi.input"].read(int(environ.get("CONTENT_LENGTH") or 0))
                self._log_change(key, None, environ, is_refused=True)
                start_response(status, [("Content-Type", "application/xml")])
                return [_FAILED.format(code, "a precondition does not hold").encode()]
            statuses: list[str] = []

            def begin(status: str, *about: Any) -> Any:
                statuses.append(status)
                return start_response(status, *about)

            is_batch = "delete" in parse_qs(environ["QUERY_STRING"], keep_blank_values=True)
            deletable = list(self._objects) if is_batch else []
            response = list(self._moto(environ, begin))
            for deleted in (each for each in deletable if each not in self._objects):
                self._log_change(deleted, None, environ | {"REQUEST_METHOD": "DELETE"})
            after = self._objects.get(key)
            if after is not before:
                self._log_change(key, after, environ)
            elif statuses and statuses[0].startswith("412"):
                self._log_change(key, None, environ, is_refused=True)
            return response

    def _failed_precondition(self, environ: dict[str, Any], found: Any) -> tuple[str, str] | None:
        """Return the status and error code if the precondition of a CompleteMultipartUpload fails, or else None.

        moto does not check the preconditions of this operation.
        """
        if environ["REQUEST_METHOD"] != "POST" or "uploadId" not in parse_qs(environ["QUERY_STRING"]):
            return None
        if_match = environ.get("HTTP_IF_MATCH")
        if if_match is not None and found is None:
            return "404 NOT FOUND", "NoSuchKey"
        if if_match is not None and if_match.strip('"') != found.etag.strip('"'):
            return "412 PRECONDITION FAILED", "PreconditionFailed"
        if environ.get("HTTP_IF_NONE_MATCH") == "*" and found is not None:
            return "412 PRECONDITION FAILED", "PreconditionFailed"
        return None

    def _log_change(self, key: str, found: Any, environ: dict[str, Any], *, is_refused: bool = False) -> None:
        about = {} if found is None else found.metadata
        # in a multipart upload, the object has metadata that its last request lacks
        generation, ship = (
            str(about.get(f"x-amz-meta-{name}") or environ.get(_VARIABLE.format(name.upper().replace("-", "_")), ""))
            for name in (GENERATION, SHIP)
        )
        if_match = environ.get("HTTP_IF_MATCH")
        change = OriginChange(
            time.monotonic(),  # this clock is the machine's, so the harness reads the same one
            key,
            int(generation) if generation.isdigit() else None,
            None if found is None else str(found.etag).strip('"'),
            condition="etag_is" if if_match else "absent" if environ.get("HTTP_IF_NONE_MATCH") == "*" else "none",
            condition_etag=if_match.strip('"') if if_match else None,
            ship=ship,
            is_delete=environ["REQUEST_METHOD"] == "DELETE",
            is_refused=is_refused,
            sent_at_s=_sent_at_s(environ.get("HTTP_X_AMZ_DATE", "")),
            modified_s=0 if found is None else int(found.last_modified.replace(tzinfo=UTC).timestamp()),
        )
        self._log.write(msgspec.json.encode(change) + b"\n")


def _sent_at_s(signed: str) -> float:
    """Convert a request's `x-amz-date` to the monotonic clock of the change log. Return 0 if it is invalid."""
    try:
        at = datetime.strptime(signed, "%Y%m%dT%H%M%SZ").replace(tzinfo=UTC)
    except ValueError:
        return 0.0
    return time.monotonic() - (datetime.now(UTC) - at).total_seconds()


def main() -> None:
    """Run the S3 server with the arguments HOST PORT BUCKET LOG until the process is killed."""
    host, port, bucket, log = sys.argv[1:]
    logging.getLogger("werkzeug").setLevel(logging.CRITICAL)
    with open(log, "ab", buffering=0) as file:
        origin = OriginBucket(bucket, file)
        make_server(host, int(port), origin, threaded=True, request_handler=MotoRequestHandler).serve_forever()


if __name__ == "__main__":
    main()
