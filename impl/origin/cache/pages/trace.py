"""Writes the events of spec/cache/Pages.tla. spec/cache/pages.toml maps them to its actions."""

from collections.abc import Iterator
from itertools import groupby
from typing import Final

import msgspec
import xxhash

from impl.base.model import is_version
from impl.origin.cache.calls.common import Body
from impl.protocol import origin_events as events
from impl.tracing.tracer import Tracer

REGION_BYTES: Final = 16 * 1024 * 1024
"""The size of the regions of an object that are replayed separately, which bounds the size of TLC's states."""


class PageTrace:
    """The writer of a node's trace events for Pages.tla.

    In each method, `content` consists of whole pages that begin at the offset `start`.
    """

    def __init__(self, tracer: Tracer, node_id: str, page_bytes: int) -> None:
        self._tracer = tracer
        self._node_id = node_id
        self._page_bytes = page_bytes

    @property
    def is_on(self) -> bool:
        """Whether events are written."""
        return self._tracer.is_complete

    def fetched(self, body: Body, start: int, content: bytes | memoryview, exchange: str = "") -> None:
        """Emit Fetch events for pages that enter the cache. Call this before they are stored or served.

        The events are flushed, because the pages may outlive this process. `exchange` is the id of the request to the
        origin that brought them, or "".
        """
        if not self.is_on:
            return
        for region, places in self._by_region(body, start, content):
            fetch = events.Fetch(
                region=region,
                version=body.version,
                places=places,
                exchange="" if is_version(body.path) else exchange,
                origin_key=body.key,
                is_labelled=body.is_labelled,
                label=body.etag if body.digest else msgspec.UNSET,
            )
            self._tracer.emit(fetch)
        self._tracer.flush()

    def sent(self, body: Body, start: int, content: bytes) -> None:
        """Emit Send events for the pages, beginning at the offset `start`, from which a reader is served."""
        if self.is_on:
            for region, places in self._by_region(body, start, content):
                self._tracer.emit(events.Send(region=region, version=body.version, places=places))

    def _by_region(self, body: Body, start: int, content: bytes | memoryview) -> Iterator[tuple[str, tuple[str, ...]]]:
        view, size = memoryview(content), self._page_bytes
        for number, offsets in groupby(range(0, len(view), size), lambda at: (start + at) // REGION_BYTES):
            places = tuple(f"{start + at}:{xxhash.xxh32_hexdigest(view[at : at + size])}" for at in offsets)
            yield f"region {number} of {body.key} at {body.origin_id} on {self._node_id}", places
