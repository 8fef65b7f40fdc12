"""Asks an origin about a key, with one request that also brings the first bytes that the reader wants. Spec: Ask."""

from collections.abc import Mapping
from typing import Final

from impl.base.errors import AttachmentConflict, NegativeResponse, OriginUnavailable, Overloaded
from impl.base.shares import Holder, Shares
from impl.origin.bucket.labels import ENCRYPTED
from impl.origin.client.client import OriginClient
from impl.origin.client.requests import OriginRequest
from impl.origin.client.responses import OriginResponse
from impl.origin.definition import Origin
from impl.origin.pages.blocks import Blocks
from impl.origin.pages.calls import Body, Found, Key, Wanted
from impl.origin.pages.pages import Pages
from impl.origin.validation import USER, valid_headers
from impl.protocol.cache import Description

CHECKSUM_START: Final = "x-amz-checksum-"
ARRIVING_BYTES_MAX: Final = 128 * 1024 * 1024
"""The maximum total size of the bodies that misses receive at once. Beyond it, readers fetch their pages in turn."""
MISSES_MAX: Final = 2048
"""The maximum number of misses in progress, shared fairly among origins. A miss goes on if its readers leave."""
_OF_OBJECTS: Final = (
    *("cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"),
    *("last-modified", "x-amz-meta-", "x-amz-version-id", "x-amz-delete-marker", "x-amz-storage-class"),
    *("x-amz-website-redirect-location", "x-amz-tagging-count", "x-amz-object-lock-", "x-amz-server-side-encryption"),
    *("x-amz-expiration", "x-amz-restore", "x-amz-replication-status", "x-amz-archive-status", CHECKSUM_START),
)
_WITH_CHECKSUM: Final = {"x-amz-checksum-mode": "ENABLED"}


def object_headers(headers: Mapping[str, str]) -> tuple[tuple[str, str], ...]:
    """Return the valid headers that describe an object, other than its ETag and size."""
    return valid_headers(pair for pair in headers.items() if pair[0].startswith(_OF_OBJECTS))


def refuse_ciphertext(origin: Origin, response: OriginResponse) -> None:
    """Close a response and raise AttachmentConflict if an Amberio site has encrypted its object."""
    if USER + ENCRYPTED in response.headers and not origin.accepts_other_site:
        response.close()
        raise AttachmentConflict(
            "an Amberio site has encrypted this object; read it there, or run `amberio recover` if that site is lost"
        )


def body_of(key: Key, description: Description) -> Body:
    """Return the `Body` that identifies the described version of an object in the page cache."""
    return Body(key.bucket, key.origin_id, key.key, description.etag or "", description.size_bytes)


class Misses:
    """The component that asks shared origins about keys without a fresh cache entry, and caches their first bytes."""

    def __init__(self, node_id: str, blocks: Blocks, pages: Pages) -> None:
        self._node_id = node_id
        self._blocks = blocks
        self._pages = pages
        self._arriving: dict[OriginResponse, int] = {}
        self._in_progress = Shares()

    async def ask(self, client: OriginClient, key: Key, wanted: Wanted | None, hint: Description | None) -> Found:
        """Ask the origin what it has under a key now, and cache the first `wanted` bytes with the same request.

        The result for a missing key has the ETag None. `hint` is the key's earlier description, or None. If it shows a
        large object, a HEAD is sent. If-None-Match would not do, because metadata can change under the same ETag.

        Raises:
            OriginUnavailable, NegativeResponse: The origin has failed, or has refused the request.
            Overloaded: The origin has used up its share of MISSES_MAX.
        """
        holder = Holder(origin=key.origin_id)
        if not self._in_progress.may_take(holder, MISSES_MAX):
            raise Overloaded("too many lookups wait for this bucket's origin; slow down")
        self._in_progress.add(holder, 1)
        try:
            return await self._ask(client, key, wanted, hint)
        finally:
            self._in_progress.add(holder, -1)

    async def _ask(self, client: OriginClient, key: Key, wanted: Wanted | None, hint: Description | None) -> Found:
        is_cached = hint is not None and hint.size_bytes > self._pages.page_bytes
        span = None if wanted is None or is_cached else self._first_range(wanted)
        headers = _WITH_CHECKSUM | ({"range": f"bytes={span}"} if span else {})
        try:
            response = await client.open(OriginRequest("GET" if span else "HEAD", key.key, headers=headers))
        except NegativeResponse as refusal:
            if refusal.reply.code == "NoSuchKey":
                return Found(Description(None, 0, object_headers(dict(refusal.reply.headers))))
            if refusal.reply.status == 416 and span:
                return await self._ask(client, key, None, None)
            raise
        refuse_ciphertext(client.origin, response)
        description = _described(response)
        if span is None:
            response.close()
            return Found(description)
        return Found(description, await self._keep(body_of(key, description), response))

    def _first_range(self, wanted: Wanted) -> str | None:
        """Return the HTTP range that a miss fetches, such as `0-65535`: whole pages, of at most about one block.

        Returns None if the wanted bytes are better fetched by several nodes.
        """
        page_bytes, block_bytes = self._pages.page_bytes, self._pages.block_bytes
        if wanted.start < 0:  # where pages begin depends on the size
            return f"-{page_bytes - wanted.start - 1}" if -wanted.start <= block_bytes else None
        start = wanted.start - wanted.start % page_bytes
        stop = None if wanted.stop is None else wanted.stop + -wanted.stop % page_bytes
        if stop is not None and stop - start <= block_bytes:
            return f"{start}-{stop - 1}"
        return f"{start}-{block_bytes - 1}" if start < block_bytes else None

    async def _keep(self, body: Body, response: OriginResponse) -> bytes | None:
        """Cache the body of a response if possible. Return it if it is a whole small object, and otherwise None."""
        span, page_bytes, block_bytes = response.extent()[0], self._pages.page_bytes, self._pages.block_bytes
        ignores_ranges = len(span) > block_bytes + page_bytes
        if ignores_ranges or (len(span) > page_bytes and sum(self._arriving.values()) >= ARRIVING_BYTES_MAX):
            response.close()
            return None
        self._arriving[response] = len(span)
        is_ours = span.stop <= block_bytes and self._pages.nodes_for(body, 0)[0] == self._node_id
        if is_ours and len(span) > page_bytes and span.start % page_bytes == 0:
            self._blocks.adopt(body, span, response.pieces()).add_done_callback(lambda _: self._arriving.pop(response))
            return None
        try:
            content = await response.read_all()
            await self._pages.put(body, span.start, content)
        except OriginUnavailable:
            return None  # the reader fetches its pages
        finally:
            del self._arriving[response]
        return content if len(content) == body.size_bytes <= page_bytes else None


def _described(response: OriginResponse) -> Description:
    span, size_bytes = response.extent()
    headers = object_headers(response.headers)
    if len(span) < size_bytes:  # a checksum would be that of a part
        headers = tuple(pair for pair in headers if not pair[0].startswith(CHECKSUM_START))
    is_partial = response.status == 206 and not any(name.startswith(CHECKSUM_START) for name, _ in headers)
    return Description(response.etag, size_bytes, headers, is_partial)
