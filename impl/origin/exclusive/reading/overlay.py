"""Lists the registers together with the objects of their origins that have none. Spec: Answer of Lookup.tla.

The origins are listed first, and then the registers with their tombstones. A path with a register is listed as that
says. For any other, the origin's entry counts like the response to a lookup. It may be used for half of the origin's
`list_lifetime_s`, counted from the start of its listing. ListObjects may read the index in place of an origin
(known.py), and then lists the registers first.

A list with the delimiter `/` passes it on to the origin, and then handles each folder like one path. A folder exists if
it has a live register. If it has no register at all, the origin's common prefix counts like an entry. If it has only
tombstones, they may hide all of the origin's objects, so that folder is listed key by key.

An entry need not have the ETag and size that clients have seen, so some are looked up (opaque.py).
"""

import asyncio
import math
import re
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Final

from msgspec.structs import replace

from impl.base import concurrency
from impl.base.errors import InvalidArgument, ObjectArchived, ObjectRefused, OriginUnavailable
from impl.base.model import (
    BUCKETS_START,
    SYSTEM_START,
    Head,
    PathError,
    is_version,
    normalise_path,
    object_of,
    versions_prefix,
    with_attribute,
)
from impl.base.request_scope import unless_client_leaves
from impl.base.requester import current_read
from impl.base.summary import STORAGE_CLASS
from impl.config.tiers import KEY_BYTES_MAX
from impl.node.context import NodeContext
from impl.node.coordinator.lister import PAGE_BYTES_MAX, Lister, is_listed, listed_bytes
from impl.node.interface import Listing
from impl.node.store import ListQuery
from impl.origin.definition.origin import origin_of
from impl.origin.exclusive.reading.known import EvictedEntry, FolderEntry, OriginRange, path_start, ttl_s
from impl.origin.exclusive.reading.lookup import Lookup, decides
from impl.origin.exclusive.reading.opaque import Opacities, Opacity
from impl.origin.exclusive.reading.trace import Asked, LookupTrace
from impl.origin.exclusive.resolver import Resolver
from impl.origin.exclusive.tier import OriginTier
from impl.origin.remote.bucket.interface import DEFAULT_OPTIONS, PAGE_MAX, ListOptions, OriginEntry
from impl.origin.remote.client.listing import REQUESTS_PER_PAGE_MAX
from impl.protocol.cache import ListStart, PageQuery
from impl.protocol.key_ranges import END

LIST_S: Final = 30.0
"""The timeout for one response to a list, including all retries. AWS's clients give up after a minute."""
_IN_BUCKET: Final = re.compile(r"[a-z0-9][a-z0-9.-]{1,61}[a-z0-9]/.", re.DOTALL)
_AFTER_RESERVED: Final = "~"
"""A name that sorts after the name of every reserved folder."""

Entries = dict[str, tuple[OriginTier, OriginEntry]]
_Range = tuple[Listing, Entries, str | None]
"""Some registers, the origins' entries that no register overrides, and the path up to which both are complete.

That path is None at the end of the list.
"""


class Overlay:
    """The component that merges a list of the cluster's registers with the objects that only origins have."""

    def __init__(self, context: NodeContext, resolver: Resolver, lookup: Lookup, lister: Lister) -> None:
        self._settings = context.settings
        self._clock = context.clock
        self._context = context
        self._trace = LookupTrace(context)
        self._resolver = resolver
        self._lookup = lookup
        self._lister = lister
        self._opacities = Opacities(context, lister)

    async def page(
        self,
        prefix: str,
        limit: int,
        after: str | None,
        include_deleted: bool,
        with_older: bool,
        is_abridged: bool,
        *,
        uses_index: bool = False,
    ) -> Listing | None:
        """Return a page of heads as `Lister.page` does, but including the objects that only origins have.

        Returns None if no origin contributes to the prefix. The caller then lists the registers alone.

        Listed objects without a register are imported. If `is_abridged` is true, most are not: their heads have the
        generation 0, and only the properties that the origin lists.

        If `uses_index` is true, the page may lack recent objects of other writers. It must be false for a list on which
        a decision to delete something rests. Outside a GET, such a list serves to fill the index, and fails if it
        cannot. Any other abridged list of a client is published too, so that a key which it shows is no longer missing.

        Raises:
            NoQuorum, OriginError: The registers, or an origin, cannot be listed.
            InvalidArgument: An origin refuses the prefix as an invalid name.
            NotReady: The list needs versions that a recovered site is still importing.
        """
        if is_version(prefix) and prefix == versions_prefix(object_of(prefix)):
            await self._lookup.importer.import_versions(object_of(prefix))
        if not (sources := await self._sources(prefix)):
            return None
        for tier in sources if with_older else ():
            await self._lookup.importer.await_all(tier)
        list_range = partial(self._range, sources, prefix, with_older)
        if uses_index or (is_abridged and current_read()):
            list_range = partial(self._indexed_range, sources, prefix, with_older, reads_index=uses_index)
        return await self._merged(list_range, ListQuery(prefix, limit, after, include_deleted, with_older, is_abridged))

    async def grouped_page(self, prefix: str, limit: int, after: str | None) -> Listing | None:
        """Return a page for ListObjects with the delimiter `/`, in which the path of a folder represents its objects.

        Returns None unless the prefix has exactly one origin, and that origin `lists_exact_folders`. The default origin
        of a recovered site does not qualify, because all objects of a folder may be hidden or stale. The errors are
        those of `page`.
        """
        tier = self._lookup.known.tier_of(await self._resolver.route(prefix))
        if tier is None or not tier.origin.lists_exact_folders or (self._settings.site.epoch and not tier.bucket):
            return None
        query = ListQuery(prefix, limit, after, is_abridged=True)
        return await self._merged(partial(self._grouped_range, await self._sources(prefix), prefix), query)

    async def confirm_empty(self, tier: OriginTier, prefix: str) -> bool:
        """Return whether an origin has no object below a path prefix, and if so, publish that in its index.

        Call this before a bucket leaves the default origin, because the bucket's tombstones are then collected without
        that index. Raises OriginError, and the errors of the index.
        """
        if (await tier.origin_bucket.sample(tier.key_of(prefix))).objects:
            return False
        query, ask = PageQuery(tier.relative_key(prefix), "", 1), partial(list_entries, tier)
        return not (await self._lookup.known.record_page(tier, query, ask, ask, must_publish=True)).entries

    async def _merged(self, list_range: Callable[[int, str | None], Awaitable[_Range]], query: ListQuery) -> Listing:
        """Fill a page from successive ranges. `list_range` takes a number of rows, and the path to begin after."""
        _, limit, after, include_deleted, with_older, is_abridged = query
        items: list[tuple[str, Head]] = []
        scans: tuple[str, ...] = ()
        rows = min(limit + 1, PAGE_MAX)
        while True:
            own, entries, after = await list_range(rows, after)
            scans += own.scans
            heads = {path: head for path, head in own.items if is_listed(head, include_deleted, with_older)}
            paths = sorted(path for path in heads.keys() | entries.keys() if after is None or path <= after)
            if len(paths) > (wanted := limit + 1 - len(items)):
                paths, after = paths[:wanted], paths[wanted - 1]
            found = await self._heads({path: entries[path] for path in paths if path in entries}, is_abridged)
            heads |= {path: head for path, head in found.items() if is_listed(head, include_deleted, with_older)}
            items += ((path, heads[path]) for path in paths if path in heads)
            if len(items) > limit:
                return Listing(items[:limit], items[limit - 1][0], scans)
            if after is None:
                return Listing(items, None, scans)
            if len(items) >= PAGE_MAX or sum(listed_bytes(head) for _, head in items) > PAGE_BYTES_MAX:
                return Listing(items, items[-1][0], scans)
            rows = min(4 * rows, PAGE_MAX)

    async def _sources(self, prefix: str) -> list[OriginTier]:
        """Return the origins at which paths with this prefix are looked up."""
        if prefix.startswith(SYSTEM_START):
            return []
        routes = [await self._resolver.route(prefix)]
        has_more, after = "/" not in prefix and self._settings.s3.enabled, None
        while has_more:
            page = await self._lister.page(BUCKETS_START + prefix, PAGE_MAX, after, include_deleted=False)
            names = [path.removeprefix(BUCKETS_START) for path, head in page.items if origin_of(head)]
            own = [await self._resolver.route(f"{name}/") for name in names]
            routes += (route for route in own if route.lookup and route.lookup.bucket)
            has_more, after = page.next_after is not None, page.next_after
        return [tier for route in routes for tier in reversed(route.sources)]  # the last entry for a path counts

    async def _grouped_range(self, sources: list[OriginTier], prefix: str, rows: int, after: str | None) -> _Range:
        """Return the same as `_indexed_range`, but with one head or entry for each folder that has an object."""
        own, entries, end = await self._indexed_range(sources, prefix, False, rows, after, is_grouped=True)
        heads = dict(own.items)

        async def look_into(folder: str) -> None:
            """Replace a folder's tombstone with any live head. An expired entry suffices, unless it shows none."""
            entries.pop(folder, None)
            for renews in (False, True):
                inside = partial(self._indexed_range, sources, folder, False, renews=renews)
                for _, first in (await self._merged(inside, ListQuery(folder, 1, None, is_abridged=True))).items:
                    heads[folder] = first
                    return

        deleted = (path for path, head in own.items if head.deleted and (end is None or path <= end))
        await concurrency.each(look_into, [path for path in deleted if path == _folder_of(prefix, path)])
        return Listing(list(heads.items()), own.next_after), entries, end

    async def _indexed_range(
        self,
        sources: list[OriginTier],
        prefix: str,
        with_older: bool,
        rows: int,
        after: str | None,
        *,
        is_grouped: bool = False,
        renews: bool = True,
        reads_index: bool = True,
    ) -> _Range:
        """Return the same as `_range`, but from the index if possible (spec: ReadIndex of IndexedLookup.tla).

        If `renews` is false, the index is used even if its entries have expired. If `reads_index` is false, the origin
        is always asked, and its page is published.
        """
        ask_origin = partial(self._range, sources, prefix, with_older, rows, after, is_read=current_read() is not None)
        known = self._lookup.known
        tier = known.tier_of(route := await self._resolver.route(prefix))
        if tier is None or sources != [tier] or not (after or prefix).startswith(path_start(tier)):
            return await ask_origin()
        query = PageQuery(tier.relative_key(prefix), tier.relative_key(after or ""), rows, is_grouped)
        if not reads_index:
            return await ask_origin(query)
        own = await self._registers(prefix, rows, after, with_older, is_grouped)
        found, is_due = await known.page(tier, query)
        if found is None:
            return await ask_origin(query)
        if is_due and renews and (refreshed := await known.refresh(ask_origin(query))):
            return refreshed
        decided = {path for path, head in own.items if decides(route, head)}
        entries = {path: each for path, each in (await self._visible(tier, found)).items() if path not in decided}
        return own, entries, min(filter(None, (found.end, own.next_after)), default=None)

    async def _range(
        self,
        sources: list[OriginTier],
        prefix: str,
        with_older: bool,
        rows: int,
        after: str | None,
        query: PageQuery | None = None,
        *,
        is_read: bool = False,
    ) -> _Range:
        """List one page of the origins, and then one page of the registers.

        If the index's `query` for this page is given, the origin's response is published.

        `is_read` is true for a client's S3 list, which only needs the page. It may jump (`ListOptions`), and
        ignores errors of the index. Warming does neither, because the page would not be cached.
        """
        responses: list[tuple[OriginTier, Asked, float]] = []
        entries: Entries = {}
        ends: list[str] = []
        # A client that asks the nodes in turn is up to one page for each node ahead of this node's cursor.
        passed_max = (PAGE_MAX + 1) * (1 + len(self._context.topology.others)) if is_read else math.inf
        for tier in sources:
            if ends and f"{tier.bucket}/" > min(ends):
                continue
            asked, lifetime_s = self._trace.begin(), tier.list_lifetime_s(self._settings.shipping)
            # A page expires at half of the lifetime. Listings end at a third, which leaves time to read the page.
            options = ListOptions(ttl_s(tier) if query or current_read() else 0, lifetime_s / 3, passed_max)
            ask = partial(list_entries, tier, options=options)
            if query:
                ask_anew = partial(list_entries, tier, options=options._replace(lifetime_s=0))
                found = await self._lookup.known.record_page(tier, query, ask, ask_anew, must_publish=not is_read)
            else:
                found = await ask(prefix, rows, after)
            entries |= await self._visible(tier, found)
            ends += filter(None, (found.end,))
            self._trace.ask(asked, prefix, "list")
            snapshot_s = 0 if tier.origin.lists_like_s3 else found.age_s
            responses.append((tier, asked._replace(at_s=asked.at_s - snapshot_s), lifetime_s))
        own = await self._registers(prefix, rows, after, with_older, bool(query and query.is_grouped))
        read_s = self._clock.monotonic_s()
        for tier, asked, lifetime_s in responses:
            if read_s - asked.at_s >= lifetime_s / 2:
                advice = "" if tier.origin.lists_like_s3 else ", or raise archive.request_lifetime_s"
                raise OriginUnavailable(
                    f"the origin's list of {prefix!r} has taken more than {lifetime_s / 2:g} s; try again{advice}"
                )
        for path, head in own.items:
            if path in entries and decides(await self._resolver.route(path), head):
                del entries[path]
        for tier, asked, lifetime_s in responses:
            overruled = ((head, tier.id) for path, head in own.items if path in entries and entries[path][0] is tier)
            self._trace.answer(asked, prefix, read_s, overruled, lifetime_s)
        return own, entries, min(filter(None, (*ends, own.next_after)), default=None)

    async def _registers(
        self, prefix: str, rows: int, after: str | None, with_older: bool, is_grouped: bool
    ) -> Listing:
        """Return a page of the registers, including tombstones.

        If `is_grouped` is true, a folder gets the head of one of its registers: a live one if such a one was read.
        """
        if not is_grouped:
            return await self._lister.page(prefix, rows, after, True, with_older)
        heads: dict[str, Head] = {}
        folder = _folder_of(prefix, after or "")
        while len(heads) < rows:
            size = self._settings.advanced.seek_page_paths if folder else rows
            page = await self._lister.page(prefix, size, folder + END if folder else after, True)
            for path, head in page.items:
                if (name := _folder_of(prefix, path) or path) not in heads or heads[name].deleted:
                    heads[name] = head
            if (after := page.next_after) is None:
                return Listing(list(heads.items()), None)
            folder = name if (name := _folder_of(prefix, after)) in heads else ""
        return Listing(list(heads.items()), max(heads))

    async def _visible(self, tier: OriginTier, found: OriginRange) -> Entries:
        return {path: (tier, entry) for path, entry in found.entries.items() if await self._belongs(tier, path, entry)}

    async def _belongs(self, tier: OriginTier, path: str, entry: OriginEntry) -> bool:
        if not _is_addressable(path) or not self._lookup.may_have(tier, path):
            return False
        if self._settings.site.epoch and (await self._resolver.route(path)).inherited is tier:
            return self._may_be_inherited(tier, entry)
        return bool(tier.bucket) or (await self._resolver.route(path)).lookup is tier

    def _may_be_inherited(self, tier: OriginTier, entry: OriginEntry) -> bool:
        """Return whether a predecessor of this site may have shipped a listed object, judging by its time.

        Only a lookup shows the size, ETag and time that such an object had at that site.
        """
        site, since_ms = self._settings.site, tier.origin.exclusive_since_ms
        return since_ms < entry.modified_at_ms and site.may_precede(entry.modified_at_ms)

    async def _needs_lookup(self, tier: OriginTier, path: str, entry: OriginEntry, opacity: Opacity) -> bool:
        """Return whether a listed entry may differ from the object that clients should see, and so needs a lookup.

        All entries do if a site was lost during a move, because it may also have deleted objects that it had not
        written.
        """
        if isinstance(entry, EvictedEntry | FolderEntry):
            return False
        if opacity.covers(entry) or self._may_be_inherited(tier, entry):
            return True
        return bool(self._settings.site.epoch) and (await self._resolver.route(path)).inherited is not None

    async def _heads(self, entries: Entries, is_abridged: bool) -> dict[str, Head]:
        """Return the heads of these entries. A path that was deleted since it was listed may have a tombstone."""
        own = {
            tier.id: tier for tier, entry in entries.values() if is_abridged and tier.may_be_own(entry.modified_at_ms)
        }
        opacities = {
            each: await self._opacities.of(tier, await self._lookup.has_opaque_entries(tier))
            for each, tier in own.items()
        }
        heads = {
            path: _abridged(entry)
            for path, (tier, entry) in entries.items()
            if is_abridged and not await self._needs_lookup(tier, path, entry, opacities.get(tier.id, Opacity()))
        }
        left, size = [path for path in entries if path not in heads], self._settings.advanced.job_concurrency
        for first in range(0, len(left), size):
            batch = left[first : first + size]
            lookups = (self._lookup.listed(entries[path][0], path) for path in batch)
            for path, head in zip(batch, await asyncio.gather(*lookups, return_exceptions=True), strict=True):
                if isinstance(head, ObjectArchived) and is_abridged:  # Its envelope is unreadable until a restore.
                    heads[path] = _abridged(entries[path][1])
                elif isinstance(head, BaseException):
                    raise head
                elif head is not None:
                    heads[path] = replace(head, body=None)
        return heads


async def unaddressable_paths(tier: OriginTier, after: str | None, until: str | None) -> list[str]:
    """Return the first paths in (after, until] that lists omit because their keys cannot be sent to this origin.

    The result is empty only if the origin has no such key in that range. Raises OriginError.
    """
    while True:
        found, after, *_ = await list_entries(tier, "", PAGE_MAX, after)
        paths = [path for path in found if tier.escapes(path) and (until is None or path <= until)]
        if paths or after is None or (until is not None and after >= until):
            return paths


async def list_entries(
    tier: OriginTier,
    prefix: str,
    rows: int,
    after: str | None,
    is_grouped: bool = False,
    notes: ListStart | None = None,
    *,
    options: ListOptions = DEFAULT_OPTIONS,
) -> OriginRange:
    """List up to `rows` objects at an origin, and return them by their paths in the cluster.

    Args:
        prefix: The prefix of the paths, which includes the bucket.
        after: The path after which the page begins, or None for the first page.
        is_grouped: Whether to send the delimiter `/`.
        notes: The index's notes for a new listing, or None if the page is not published.

    Raises:
        OriginError: A request has failed, or has had no response within LIST_S.
        InvalidArgument: The origin refuses the prefix.
    """
    start = path_start(tier)
    prefix = max(prefix, start, key=len)
    if after is not None and not after.startswith(prefix):
        if after > prefix:
            return OriginRange({}, None)
        after = None
    if tier.excess_bytes(prefix) > 0:
        return OriginRange({}, None)
    token = None if after is None else tier.key_of(after).encode()[:KEY_BYTES_MAX].decode(errors="ignore") or None
    options, pages = options._replace(start=notes, is_grouped=is_grouped, timeout_s=LIST_S), []
    for _ in range(REQUESTS_PER_PAGE_MAX):
        try:
            page = await unless_client_leaves(tier.origin_bucket.list(tier.key_of(prefix), token, rows, options))
        except TimeoutError:
            tier.monitor.failed(failure := OriginUnavailable(f"no response to a list within {LIST_S:g} s"))
            raise failure from None
        except ObjectRefused as error:
            raise InvalidArgument(
                f"the prefix {prefix[:200]!r} cannot be listed ({error}); use a shorter one"
            ) from error
        pages.append(page)
        listed = (*page.objects, *map(FolderEntry.of, page.folders))
        by_path = ((start + each.key.removeprefix(tier.prefix), each) for each in listed)
        found = {path: each for path, each in by_path if path > (after or start) and not tier.is_hidden(path)}
        if (token := page.next_token) is None or found:
            oldest, is_proven = max(pages, key=lambda each: each.age_s), all(each.proves_absence for each in pages)
            return OriginRange(found, None if token is None else max(found), oldest.age_s, is_proven, oldest.start)
        if token.startswith(tier.reserved_prefix):
            token = max(token, tier.reserved_prefix + _AFTER_RESERVED)
    raise OriginUnavailable(f"{REQUESTS_PER_PAGE_MAX} responses of the origin have not filled one page")


def _folder_of(prefix: str, path: str) -> str:
    """Return the folder directly below a prefix that contains a path, or "" if there is none."""
    return PageQuery(prefix, "", 0, is_grouped=True).folder_of(path)


def _abridged(entry: OriginEntry) -> Head:
    attributes = with_attribute((), STORAGE_CLASS, entry.storage_class)
    return Head(
        0, False, entry.etag, entry.size_bytes, "", entry.modified_at_ms, None, (), (), attributes, is_imported=True
    )


def _is_addressable(path: str) -> bool:
    """Can a client of S3 or of the native API name this path?"""
    try:
        return bool(_IN_BUCKET.match(path)) or normalise_path(path) == path
    except PathError:
        return False
