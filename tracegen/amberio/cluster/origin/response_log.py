"""Logs what the origin answers to nodes, for checker/systems/amberio/claims.py. Simulator and proxy both use it."""

from collections.abc import Mapping
from pathlib import Path
from typing import Final
from urllib.parse import unquote

import msgspec

from checker.systems.amberio.claims import RESPONSES, LoggedResponse
from tracegen.amberio.cluster.origin.metadata import GENERATION
from tracegen.core.cluster import Response

EXCHANGE: Final = "x-amberio-exchange"
FENCE_KEY: Final = ".amberio/site/fence"
CHUNKS: Final = ".amberio/site/chunks/"


class ResponseLog:
    """A log of the origin's responses to nodes, with which the checker verifies what their traces claim.

    Record only responses of the origin itself, and never one that a fault has made up.
    """

    def __init__(self) -> None:
        self._lines = bytearray()

    def record(self, node: str, key: str, request_headers: Mapping[str, str], response: Response) -> None:
        """Log a response of the origin if it shows whether `key` exists: a success with an ETag, a 204 or a 404.

        Responses are ignored if their request lacks the header `x-amberio-exchange`, which links it to the node's
        trace. Requests for the checkpoint's chunks need no such link, because a chunk's key identifies its content.
        """
        etag = response.headers.get(b"etag", b"").decode("latin-1").strip('"')
        is_present, is_missing = etag and response.status in (200, 206), response.status in (204, 404)
        if key and (EXCHANGE in request_headers or CHUNKS in key) and (is_present or is_missing):
            label = response.headers.get(f"x-amz-meta-{GENERATION}".encode(), b"")
            exchange, generation = unquote(request_headers.get(EXCHANGE, "")), int(label) if label.isdigit() else 0
            condition = request_headers.get("if-match", "").strip('"') or request_headers.get("if-none-match")
            fence = response.body.decode("latin-1") if is_present and key.endswith(FENCE_KEY) else ""
            line = LoggedResponse(node, exchange, key, etag if is_present else None, generation, condition, fence)
            self._lines += msgspec.json.encode(line) + b"\n"

    def write(self, run: Path) -> None:
        """Write the log into the directory of a run."""
        (run / RESPONSES).write_bytes(self._lines)
