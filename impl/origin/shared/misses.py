"""Asks an origin about a key, with one request that also brings the first bytes that the reader wants. Spec: Ask."""

import asyncio
import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from email.utils import parsedate_to_datetime
from functools import lru_cache
from typing import Final

from msgspec.structs import replace

from impl.base.errors import AttachmentConflict, NegativeResponse, OriginUnavailable
from impl.base.summary import CHECKSUM_START, CHECKSUM_TYPE, RESTORE, STORAGE_CLASS, labels_of
from impl.origin.cache.calls.common import Body, Found, Key, Wanted
from impl.origin.cache.pages.blocks import Blocks
from impl.origin.cache.pages.pages import Pages
from impl.origin.cache.pages.ranges import Ranges
from impl.origin.definition.origin import Origin
from impl.origin.remote.bucket.labels import ENCRYPTED
from impl.origin.remote.client.admission import SMALL_BYTES, Transfer, TransferLimit
from impl.origin.remote.client.client import OriginClient
from impl.origin.remote.client.requests import OriginRequest
from impl.origin.remote.client.responses import OriginResponse
from impl.origin.remote.validation import STORED_HEADERS, USER, valid_headers
from impl.protocol.cache import Description, Headers, Observation, Presumed

ARRIVING_BYTES_MAX: Final = 128 * 1024 * 1024
"""The maximum total size of the bodies that misses receive at once. Beyond it, readers fetch their pages in turn."""
ADMISSION_S: Final = 5.0
"""The time for which a background miss waits for the link. It then sends a HEAD, and its bytes are fetched later."""
CHECKSUM_UNKNOWN: Final = "checksum-unknown=\n"
"""The label of an object that only the response to a range request has shown. A list or a HEAD replaces the labels."""
_OF_OBJECTS: Final = (
    *("cache-control", "content-disposition", "content-encoding", "content-language", "content-type", "expires"),
    *("last-modified", "x-amz-meta-", "x-amz-version-id", "x-amz-delete-marker", "x-amz-storage-class"),
    *("x-amz-website-redirect-location", "x-amz-tagging-count", "x-amz-object-lock-", "x-amz-server-side-encryption"),
    *("x-amz-expiration", RESTORE, "x-amz-replication-status", "x-amz-archive-status", CHECKSUM_START),
)
_KEPT: Final = (*STORED_HEADERS, "content-type", USER, STORAGE_CLASS)
"""The headers of a PUT that S3 returns unchanged with the object."""
_LABEL: Final = re.compile(
    rf"{STORAGE_CLASS}=\w{{1,64}}|{CHECKSUM_TYPE}=(COMPOSITE|FULL_OBJECT)|{CHECKSUM_START}(?!type)\w{{1,16}}=.*"
    rf'|{RESTORE}=ongoing-request="(true|false)"(, expiry-date="[\w ,:]{{1,40}}")?'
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


def observation_of(key: str, description: Description) -> Observation:
    """Return the observation of the origin's response to a request for one object."""
    return replace(Observation.of_keys({key: description}), source="object")


def denial_of(key: str) -> Observation:
    """Return the observation that the origin denies access to an object."""
    return replace(Observation.of_keys({key: None}), source="denial")


@lru_cache
def listed_labels(headers: Headers) -> str:
    """Return the `Description.labels` for an object with these headers, leaving out values that S3 does not have."""
    return labels_of(tuple(sorted(pair for pair in headers if _LABEL.fullmatch("=".join(pair)))))


def modified_ms(http_date: str) -> int:
    """Return the time in a header such as Last-Modified in milliseconds since 1970, or 0 if it is invalid."""
    try:
        return 1000 * int(parsedate_to_datetime(http_date).timestamp())
    except (ValueError, OverflowError):
        return 0


def presumed_after(response: OriginResponse, etag: str, size_bytes: int, sent: Mapping[str, str] | None) -> Description:
    """Return the presumed description of an object that has just been written. Its time is the Date of the response.

    `sent` has the headers of the PUT, or is None if the object's headers are unknown.
    """
    at_ms = modified_ms(response.headers.get("last-modified") or response.headers.get("date", ""))
    own = {name: value.encode().decode("latin-1") for name, value in (sent or {}).items() if name.startswith(_KEPT)}
    headers = object_headers(
        own | {name: value for name, value in response.headers.items() if name.startswith("x-amz-")}
    )
    written = Description(etag, size_bytes, at_ms, listed_labels(headers))
    return written.with_presumed(None if sent is None else headers, Presumed.TIME_AND_HEADERS)


async def describe(client: OriginClient, key: str, customer_key: Mapping[str, str] | None = None) -> Description:
    """Return what a HEAD shows of a key. Raises OriginError unless the origin describes it, or says that it is absent.

    If `customer_key` has the headers of SSE-C, the result has no headers, because they are not for other clients.
    """
    try:
        response, _ = await client.call(OriginRequest("HEAD", key, headers={**_WITH_CHECKSUM, **(customer_key or {})}))
    except NegativeResponse as refusal:
        return _absence_in(refusal)
    refuse_ciphertext(client.origin, response)
    return replace(_described(response), headers=None) if customer_key else _described(response)


@dataclass
class FirstBytes:
    """The bytes that a miss fetches: the headers that select them, their place on the link, and their cache."""

    headers: dict[str, str]
    transfer: Transfer
    blocks: Blocks
    is_adopted: bool = False
    """Whether the transfer goes on after the miss, as a fetch of `Blocks`."""


class Misses:
    """The component that asks shared origins about keys without a fresh cache entry, and caches their first bytes."""

    def __init__(self, node_id: str, ranges: Ranges, pages: Pages) -> None:
        self._node_id = node_id
        self._ranges = ranges
        self._pages = pages
        self._arriving: dict[OriginResponse, int] = {}

    @asynccontextmanager
    async def first_bytes(
        self, client: OriginClient, key: Key, wanted: Wanted | None, *, is_background: bool
    ) -> AsyncIterator[FirstBytes | None]:
        """Yield the `wanted` bytes that a miss within the block should fetch, or None if it should send a HEAD.

        A client's miss does not wait for the link, because the client needs the object's headers.
        """
        blocks = self._ranges.whole if is_background else self._blocks_for(wanted, client.link.downloads)
        if wanted is None or (found := self._first_range(key, wanted, blocks.page_bytes)) is None:
            yield None
            return
        size_bytes = wanted.stop if wanted.is_one_block and wanted.stop else found[1]
        transfer = client.link.downloads.enqueue(size_bytes, is_background=is_background)
        first = FirstBytes({} if wanted.is_one_block else {"range": f"bytes={found[0]}"}, transfer, blocks)
        try:
            with suppress(TimeoutError):
                if is_background and not transfer.admitted.is_set():
                    async with asyncio.timeout(ADMISSION_S):
                        await transfer.admitted.wait()
            yield first if transfer.admitted.is_set() or not is_background else None
        finally:
            if not first.is_adopted:
                transfer.end()

    async def ask(self, client: OriginClient, key: Key, first: FirstBytes | None) -> Found:
        """Ask the origin what it has under a key now, and cache the object's `first` bytes with the same request.

        The result for a missing key has the ETag None. If `first` is None, a HEAD is sent. Raises OriginUnavailable or
        NegativeResponse if the origin has failed, or has refused the request.
        """
        if first is None:
            return Found(await describe(client, key.key))
        headers = _WITH_CHECKSUM | first.headers
        try:
            response = await client.open(OriginRequest("GET", key.key, headers=headers))
        except NegativeResponse as refusal:
            return Found(await describe(client, key.key) if refusal.reply.status == 416 else _absence_in(refusal))
        refuse_ciphertext(client.origin, response)
        description = _described(response)
        return Found(description, await self._keep(body_of(key, description), response, first))

    def _blocks_for(self, wanted: Wanted | None, downloads: TransferLimit) -> Blocks:
        """Return the cache in whose pages a client's miss fetches the wanted bytes."""
        if wanted is not None and wanted.start < 0:  # At worst, a page begins just after the first byte.
            return self._ranges.blocks_for(range(-1, -wanted.start - 1), downloads)
        if wanted is None or wanted.stop is None:
            return self._ranges.whole
        return self._ranges.blocks_for(range(wanted.start, wanted.stop), downloads)

    def _first_range(self, key: Key, wanted: Wanted, page_bytes: int) -> tuple[str, int] | None:
        """Return the HTTP range that a miss fetches, such as `0-65535`, and its size: whole pages, of up to a block.

        Returns None if the wanted bytes are many, and another node may cache them. The miss would have to wait for all.
        """
        block_bytes = self._pages.block_bytes
        small_bytes = min(SMALL_BYTES, block_bytes)
        if wanted.start < 0:  # where pages begin depends on the size
            size_bytes = page_bytes - wanted.start - 1
            return (f"-{size_bytes}", size_bytes) if -wanted.start <= small_bytes else None
        start = wanted.start - wanted.start % page_bytes
        block_stop = start - start % block_bytes + block_bytes
        stop = block_stop if wanted.stop is None else wanted.stop + -wanted.stop % page_bytes
        if stop - start > small_bytes:
            if not self._is_ours(key, start):
                return None
            stop = min(stop, block_stop)
        return f"{start}-{stop - 1}", stop - start

    def _is_ours(self, key: Key, offset: int) -> bool:
        return self._pages.nodes_for(key, offset)[0] == self._node_id

    async def _keep(self, body: Body, response: OriginResponse, first: FirstBytes) -> bytes | None:
        """Cache the body of a response if possible. Return it if it is a whole small object, and otherwise None."""
        span, page_bytes, block_bytes = response.extent()[0], self._pages.page_bytes, self._pages.block_bytes
        blocks = self._ranges.whole if self._ranges.whole.is_aligned(body, span) else first.blocks
        is_in_block = span.start % blocks.page_bytes == 0 and span.start % block_bytes + len(span) <= block_bytes
        can_adopt = len(span) > page_bytes and is_in_block and self._is_ours(body, span.start)
        is_too_long = not can_adopt and len(span) > min(SMALL_BYTES, block_bytes) + page_bytes
        if is_too_long or (len(span) > page_bytes and sum(self._arriving.values()) >= ARRIVING_BYTES_MAX):
            response.close()
            return None
        self._arriving[response] = len(span)
        if can_adopt:
            first.is_adopted = True
            task = blocks.adopt(body, span, response.pieces(), first.transfer)
            task.add_done_callback(lambda _: self._arriving.pop(response))
            return None
        try:
            content = await response.read_all()
            skipped_bytes = -span.start % blocks.page_bytes
            await self._pages.put(body, span.start + skipped_bytes, content[skipped_bytes:])
        except OriginUnavailable:
            return None  # the reader fetches its pages
        finally:
            del self._arriving[response]
        return content if len(content) == body.size_bytes <= page_bytes else None


def _absence_in(refusal: NegativeResponse) -> Description:
    if refusal.reply.code != "NoSuchKey":
        raise refusal
    return Description(None, headers=object_headers(dict(refusal.reply.headers)))


def _described(response: OriginResponse) -> Description:
    span, size_bytes = response.extent()
    headers = object_headers(response.headers)
    if len(span) < size_bytes:  # a checksum would be that of a part
        headers = tuple(pair for pair in headers if not pair[0].startswith(CHECKSUM_START))
    is_partial = response.status == 206 and not any(name.startswith(CHECKSUM_START) for name, _ in headers)
    at_ms = modified_ms(response.headers.get("last-modified", ""))
    labels = listed_labels(headers) + (CHECKSUM_UNKNOWN if is_partial else "")
    return Description(response.etag, size_bytes, at_ms, labels, tuple(sorted(headers)), is_partial)
