"""Asks origins whether they still have objects, before the cluster gives up its own copies.

A record says only that an origin once had an object: someone may have replaced it since, or the configuration may name
another archive. One page of a list confirms many objects whose ETag is the MD5 of their bytes. The others take a HEAD.
"""

import asyncio
import hashlib
from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from impl.archive import labels
from impl.archive.interface import ArchiveEntry
from impl.errors import AmberioError
from impl.model import Head
from impl.node.cache.resolver import Resolver
from impl.node.cache.shipper import Shipper
from impl.node.cache.tier import ArchiveTier
from impl.protocol.tiering import holds

NOT_HELD: Final = "the archive does not have this version; have its bucket, directory or key_prefix been changed?"
LISTED_MIN: Final = 3
"""For fewer objects, a list is not worth its cost."""

Confirmed = dict[str, ArchiveEntry | str]
"""For each path, the origin's object if that has its body, or else why it must stay."""


class Confirmation:
    """Confirms for one node."""

    def __init__(self, resolver: Resolver, shipper: Shipper, concurrency: int) -> None:
        self._resolver = resolver
        self._shipper = shipper
        self._probing = asyncio.Semaphore(concurrency)

    async def confirm(self, heads: Mapping[str, Head]) -> Confirmed:
        """Confirm the current versions of these heads. An imported one has never been anywhere else."""
        confirmed: Confirmed = {}
        by_origin: defaultdict[str, dict[str, Head]] = defaultdict(dict)
        for path, head in sorted(heads.items()):
            by_origin[head.origin][path] = head
        for own in by_origin.values():
            try:
                confirmed |= await self._confirm_at_origin(own)
            except AmberioError as error:
                confirmed |= dict.fromkeys(own, str(error))
        return confirmed

    async def _confirm_at_origin(self, heads: dict[str, Head]) -> Confirmed:
        tier = await self._resolver.holding(*next(iter(heads.items())))
        confirmed: Confirmed = {}
        for path, head in heads.items():
            if not await self._resolver.may_release(path, head):
                confirmed[path] = NOT_HELD
            elif head.is_imported:
                confirmed[path] = ArchiveEntry(tier.key_of(path), head.size_bytes, head.origin_etag, head.updated_at_ms)
        confirmed |= await _listed(tier, {path: head for path, head in heads.items() if path not in confirmed})
        left = [path for path in heads if path not in confirmed]
        probed = await asyncio.gather(*(self._probe(tier, path, heads[path]) for path in left))
        return confirmed | dict(zip(left, probed, strict=True))

    async def _probe(self, tier: ArchiveTier, path: str, head: Head) -> ArchiveEntry | str:
        try:
            async with self._probing:
                seen = await self._shipper.seen(path, head)
        except AmberioError as error:
            return str(error)
        if seen.etag is None or not holds(head, seen):
            return NOT_HELD
        return ArchiveEntry(tier.key_of(path), head.stored_bytes, seen.etag, seen.modified_at_ms)


async def _listed(tier: ArchiveTier, heads: dict[str, Head]) -> Confirmed:
    """Those of the heads, which are in order, that lists confirm. It stops at a page that confirms too few."""
    confirmed: Confirmed = {}
    left = {tier.key_of(path): path for path, head in heads.items() if "-" not in (head.etag or "")}
    while len(left) >= LISTED_MIN and tier.settings.kind == "s3":
        page = await tier.archive.list(tier.settings.key_prefix, next(iter(left))[:-1] or None)
        found = {left[each.key]: each for each in page.objects if each.key in left}
        same = {path: each for path, each in found.items() if _has_body_of(heads[path], each)}
        confirmed |= same
        if len(same) < LISTED_MIN or page.next_token is None:
            break
        left = {key: path for key, path in left.items() if key > page.objects[-1].key}
    return confirmed


def _has_body_of(head: Head, entry: ArchiveEntry) -> bool:
    if head.body is not None:
        return entry.etag == hashlib.md5(head.body + labels.trailer(head), usedforsecurity=False).hexdigest()
    return (entry.etag, entry.size_bytes) == (head.etag, head.size_bytes) and not labels.trailer(head)
