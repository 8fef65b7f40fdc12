"""Has a bucket's origin copy bodies, so that they do not cross the link. Spec: Staging.tla.

The bytes go into a staged upload first, where no later change of the source affects them. A copy of an uncached source
is then written without a body, as a *pending copy*. Whoever finds that head completes the upload before going on, or
undoes the write if the upload is lost (`shipper.py`); so does its writer, before the client is answered. Undoing must
lose nothing, so this is only for a key that has neither a register nor an object.
"""

import asyncio
import re
from collections.abc import Sequence
from contextlib import aclosing, suppress
from typing import Final

from msgspec.structs import replace

from impl.archive.interface import ArchiveEntry
from impl.errors import AmberioError, ChecksumMismatch, NoQuorum, OriginConflict
from impl.model import INLINE_BODY_BYTES_MAX, Head, Stored
from impl.node.cache.lookup import OPTIONAL_S, Lookup
from impl.node.cache.staging.records import StagedUpload
from impl.node.cache.staging.stager import Stager
from impl.node.cache.staging.streams import Streams, receipt, token_of
from impl.node.cache.tier import OriginTier
from impl.node.context import NodeContext
from impl.node.interface import CopiedPart, NewObject, SourceRange
from impl.node.parts.uploads import Uploads

_MD5: Final = re.compile("[0-9a-f]{32}")


class Copies:
    """See `impl.node.interface.Copying`."""

    def __init__(
        self, context: NodeContext, streams: Streams, stager: Stager, lookup: Lookup, uploads: Uploads
    ) -> None:
        self._locate = context.topology.locate
        self._random = context.random
        self._streams = streams
        self._stager = stager
        self._lookup = lookup
        self._uploads = uploads

    async def copy(self, new: NewObject, source: SourceRange) -> Stored | None:
        with suppress(AmberioError, TimeoutError):
            tier = await self._common_origin(new.path, source)
            if tier is None or await self._is_cached(source) or not await self._is_new(tier, new.path):
                return None
            there = await self._object_of(tier, source)
            upload = there and await self._streams.upload_of(tier, new, token_of(self._random.token()), is_copy=True)
            if there and upload and (whole := await self._stager.copy(tier, upload, there)):
                return await self._pending(whole, Stored(None, (), there.size_bytes, source.head.etag or ""))
        return None

    async def copy_part(self, new: NewObject, upload_id: str, number: int, source: SourceRange) -> CopiedPart | None:
        with suppress(AmberioError, TimeoutError):
            tier = await self._common_origin(new.path, source)
            if tier is None or (there := await self._object_of(tier, source)) is None:
                return None
            if upload := await self._streams.upload_of(tier, new, token_of(upload_id), is_copy=True):
                sent = await tier.archive.copy_part(tier.key_of(new.path), upload.id, there, number, source.span)
                needs_body = await self._is_cached(source) or not await self._is_new(tier, new.path)
                return CopiedPart(sent.etag, receipt(upload, sent), needs_body or not _MD5.fullmatch(sent.etag))
        return None

    async def assemble(self, path: str, upload_id: str, parts: Sequence[tuple[int, Head]], etag: str) -> Stored | None:
        upload = await self._streams.assembled(path, upload_id, parts)
        if upload is None or not upload.is_whole:
            return None
        return await self._pending(upload, Stored(None, (), sum(part.size_bytes for part in upload.parts), etag))

    async def _pending(self, upload: StagedUpload, stored: Stored) -> Stored | None:
        """Copying takes time, so the key is checked again; and once more by the write itself."""
        tier = await self._streams.target(upload.path)
        is_new = tier and tier.id == upload.origin and await self._is_new(tier, upload.path)
        if not is_new or await self._streams.next_generation(upload.path) != upload.generation:
            return None
        sealed = await self._streams.sealed(upload, stored)
        return replace(sealed, pending_generation=upload.generation) if sealed.staged else None

    async def _common_origin(self, path: str, source: SourceRange) -> OriginTier | None:
        tier = await self._streams.target(path) if source.head.size_bytes > INLINE_BODY_BYTES_MAX else None
        return tier if tier and tier.bucket and tier.id == source.head.origin else None

    async def _object_of(self, tier: OriginTier, source: SourceRange) -> ArchiveEntry | None:
        async with asyncio.timeout(OPTIONAL_S):  # a copy of what is cached must go on in an outage
            return await self._stager.object_of(tier, source.path, source.head)

    async def _is_new(self, tier: OriginTier, path: str) -> bool:
        try:
            found = await self._lookup.try_to_find(tier, path)
        except OriginConflict:
            return False
        return found is not None and found[0] is None

    async def _is_cached(self, source: SourceRange) -> bool:
        """Does a replica have the first byte? Bodies are evicted as a whole."""
        first = self._uploads.read(*self._locate(source.path), source.head, source.span.start, source.span.start + 1)
        try:
            async with aclosing(first):
                return await anext(first, None) is not None
        except (ChecksumMismatch, NoQuorum):
            return False
