"""A read-only S3 bucket of small objects that are computed on demand, so that its size costs nothing.

Run it as `python -m ci.bench.cache.generated_origin PORT KEYS`. It checks no signatures, and its lists are flat.
"""

import hashlib
import sys
from bisect import bisect_left, bisect_right
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final
from urllib.parse import parse_qsl, urlsplit

BODY: Final = bytes(1000)
LARGE_KEY, LARGE_BODY = "large", bytes(200_000)
"""An object that no list shows, and that is too large for a node to keep in memory."""
FOLDER_KEYS: Final = 100
_NO_SUCH_KEY: Final = b"<Error><Code>NoSuchKey</Code></Error>"
_LISTED: Final = (
    "<Contents><Key>{}</Key><LastModified>2026-01-01T00:00:00.000Z</LastModified><ETag>&quot;{}&quot;</ETag>"
    f"<Size>{len(BODY)}</Size><StorageClass>STANDARD</StorageClass></Contents>"
)


def key_of(number: int) -> str:
    """Return the key of an object. Each hundred thousand keys share their first two characters."""
    return f"{number // FOLDER_KEYS:05}/{number:08}.jpg"


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    numbers = range(0)

    def do_GET(self) -> None:
        target = urlsplit(self.path)
        key = target.path.removeprefix("/").partition("/")[2]
        body = LARGE_BODY if key == LARGE_KEY else BODY if key else self._page(dict(parse_qsl(target.query)))
        status, body = (404, _NO_SUCH_KEY) if key.startswith(".") else (200, body)
        self.send_response(status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", f'"{_etag(key)}"')
        self.send_header("Last-Modified", "Thu, 01 Jan 2026 00:00:00 GMT")
        self.end_headers()
        self.wfile.write(body if self.command == "GET" else b"")

    do_HEAD = do_GET

    def log_message(self, *_: object) -> None:
        pass

    def _page(self, query: dict[str, str]) -> bytes:
        prefix, after = query.get("prefix", ""), query.get("continuation-token") or query.get("start-after", "")
        position = partial(bisect_left, self.numbers, key=key_of)
        first, end = max(position(prefix), bisect_right(self.numbers, after, key=key_of)), position(prefix + "~")
        keys = [*map(key_of, range(first, min(first + int(query.get("max-keys", 1000)), end)))]
        token = f"<NextContinuationToken>{keys[-1]}</NextContinuationToken>" if first + len(keys) < end else ""
        objects = "".join(_LISTED.format(key, _etag(key)) for key in keys)
        is_truncated = f"<IsTruncated>{str(bool(token)).lower()}</IsTruncated>"
        return f"<ListBucketResult>{is_truncated}{token}{objects}</ListBucketResult>".encode()


def _etag(key: str) -> str:
    return hashlib.md5(key.encode(), usedforsecurity=False).hexdigest()


if __name__ == "__main__":
    _Handler.numbers = range(int(sys.argv[2]))
    ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), _Handler).serve_forever()
