"""Lists an S3 origin as ordinary clients do: from the start of a prefix, and by the origin's own continuation tokens.

Only such a *listing* shows which keys do not exist. Stores get `start-after` wrong, and few of their clients notice.

Our callers still ask for "the page after this name", because they merge lists. A node therefore keeps *cursors*: the
tokens of its recent listings, each with the name that it had reached. Each page also comes with a *bookmark*, from
which any node can make the cursor again. Losing both costs requests, but never a name.

A store may list in another order than S3. For example, SeaweedFS lists `a/1` before `a.txt`. Names then wait in the
cursor until no smaller name can follow, which may be only at the end of the listing.

A page is as old as its listing, because a token may refer to a snapshot, as MinIO's do. The caller says which listings
are young enough to be continued.
"""

import asyncio
import math
from bisect import bisect_right
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from operator import itemgetter
from typing import Final, NamedTuple

import msgspec

from impl.base.environment import Clock
from impl.base.errors import NegativeResponse, OriginUnavailable
from impl.base.requester import list_age_s
from impl.origin.definition.origin import Origin
from impl.origin.remote.client.listing import (
    NAMES_MAX,
    REQUESTS_PER_PAGE_MAX,
    ListedObject,
    ListResponse,
    SendList,
    request_names,
)
from impl.protocol.cache import ListStart
from impl.protocol.key_ranges import END

CURSORS_MAX: Final = 256
WAITING_MAX: Final = 50_000
"""The number of names that all cursors of an origin may hold. Larger names are dropped, and listed again later."""
LONG_WALKS_MAX: Final = 2
"""The number of pages of one origin that may read more than a full response at the same time."""
TOKEN_S: Final = 3600.0
SNAPSHOT_S: Final = 120.0
"""The lifetime of a cursor that may refer to a snapshot. MinIO abandons an unused snapshot after three minutes."""

Name = tuple[str, ListedObject | None]
"""A key with its object, or a common prefix with None."""


class Scope(NamedTuple):
    """What a listing covers. `prefix` includes the origin's own, and `is_grouped` stands for the delimiter "/".

    `is_private` is true if only the holder of a bookmark may continue the listing.
    """

    origin: Origin
    prefix: str
    is_grouped: bool = False
    is_private: bool = False


class Bookmark(msgspec.Struct, frozen=True, array_like=True):
    """A place in a listing, from which any node can list the names after `greatest`.

    Attributes:
        start: The index's notes from before the listing, or None if there is no listing yet.
        began_ms: The time before the listing's first request.
        read_ms: The time of its latest response.
        greatest: The greatest name that was read before the origin gave out `token`.
        cut: The number of characters by which the prefix of the requests is shorter than that of the scope.
    """

    start: ListStart | None = None
    began_ms: int = 0
    read_ms: int = 0
    token: str = ""
    greatest: str = ""
    cut: int = 0
    is_ordered: bool | None = None


class Reach(NamedTuple):
    """The ways in which a request may get to its page, other than by a new listing.

    Attributes:
        start: The index's notes for a new listing, or None if the page is not published.
        bookmark: The listing that the request belongs to.
        max_age_s: The age below which any other listing may be continued, or None for a private list.
        passed_max: The number of names that are read in vain before the page is requested with `start-after`. That is
            done only at an origin that `lists_like_s3`, and such a page proves no key absent.
    """

    start: ListStart | None = None
    bookmark: Bookmark | None = None
    max_age_s: float | None = None
    passed_max: float = math.inf


class ListedPage(NamedTuple):
    """A page of names in byte order.

    Attributes:
        next_after: The last name if more may follow, and otherwise None.
        age_s: The age that the page's listing had when the page was asked for.
        bookmark: The place of the next page, or None if this page was requested with `start-after`.
        passed: The number of names before the page that had to be read.
    """

    names: dict[str, ListedObject | None]
    next_after: str | None
    age_s: float = 0.0
    bookmark: Bookmark | None = None
    passed: int = 0


@dataclass(frozen=True)
class _Cursor:
    """The state of a listing, from which its names in the range (`after`, `until`] can still be produced.

    Attributes:
        prefix: The prefix of the requests.
        began_s: The time before the listing's first request.
        read_s: The time of its latest response.
        marks: The places after its responses, beginning with the last one before `after`.
        token: The token for the next request: "" at the start, and None at the end.
        waiting: The names of that range that have been read, in byte order.
        greatest: The greatest name that has been read.
        is_ordered: As `Origin.lists_in_order`, but False once this listing has shown another order.
    """

    prefix: str
    began_s: float
    read_s: float
    is_ordered: bool | None
    marks: tuple[Bookmark, ...]
    token: str | None = ""
    after: str = ""
    until: str = END
    waiting: tuple[Name, ...] = ()
    greatest: str = ""

    @property
    def start(self) -> ListStart | None:
        return self.marks[0].start

    @property
    def complete_to(self) -> str:
        """The name up to which no further response can add anything."""
        if self.token is None:
            return self.until
        if self.is_ordered is None and (slash := self.greatest.find("/", len(self.prefix))) >= 0:
            return min(self.greatest[:slash], self.until)  # If the store walks a tree, `a.txt` follows all of `a/`.
        return "" if self.is_ordered is False else min(self.greatest, self.until)

    def up_to(self, name: str) -> tuple[Name, ...]:
        return self.waiting[: bisect_right(self.waiting, name, key=itemgetter(0))]

    def past(self, name: str) -> "_Cursor":
        """Return this cursor without the waiting names up to the given one."""
        if not (passed := self.up_to(name)):
            return self
        after = max(self.after, passed[-1][0])
        return replace(self, after=after, waiting=self.waiting[len(passed) :], marks=self.marks_from(after))

    def marks_from(self, name: str) -> tuple[Bookmark, ...]:
        """Return the last mark from which all names after the given one can be listed, and the later marks."""
        return self.marks[max(bisect_right(self.marks, name, key=lambda mark: mark.greatest), 1) - 1 :]

    def advanced(self, response: ListResponse, prefix: str, now_s: float) -> "_Cursor":
        """Return the cursor after the next response, of whose names only those with `prefix` are kept."""
        new = {key: each for key, each in response.names.items() if key.startswith(prefix) and key <= self.until}
        is_in_order = response.is_sorted and min(response.names, default=END) >= self.greatest
        greatest, is_ordered = max((self.greatest, *response.names)), self.is_ordered if is_in_order else False
        mark = msgspec.structs.replace(self.marks[0], token=response.token, greatest=greatest, is_ordered=is_ordered)
        return replace(
            self,
            read_s=now_s,
            marks=(*self.marks, mark) if response.token else self.marks,
            token=response.token,
            waiting=tuple(sorted((dict(self.waiting) | new).items())),
            greatest=greatest,
            is_ordered=is_ordered,
        )

    def bounded(self) -> "_Cursor":
        if len(self.waiting) <= WAITING_MAX:
            return self
        return replace(self, waiting=self.waiting[:WAITING_MAX], until=self.waiting[WAITING_MAX - 1][0])


class Cursors:
    """One node's recent listings of one origin."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._kept: list[tuple[Scope, _Cursor]] = []
        self._long_walks = asyncio.Semaphore(LONG_WALKS_MAX)

    async def page(self, send: SendList, scope: Scope, after: str, limit: int, reach: Reach) -> ListedPage:
        """Return up to `limit` names after a name, or the first ones if `after` is "". Only a last page is empty.

        Raises:
            OriginError: A request has failed, or the page needs more than REQUESTS_PER_PAGE_MAX. Another call that may
                continue this listing goes on where this one has stopped.
        """
        asked_s, passed_max = self._clock.monotonic_s(), reach.passed_max if scope.origin.lists_like_s3 else math.inf
        scope = scope._replace(is_private=reach.max_age_s is None)
        if after and (cursor := self._nearest(scope, after, reach) or self._resumed(scope, after, reach.bookmark)):
            try:
                page = await self._walk(send, scope, cursor, after, limit, passed_max)
                return page._replace(age_s=max(asked_s - cursor.began_s, 0)) if page.bookmark else page
            except NegativeResponse as refusal:
                if refusal.reply.status != 400:  # This status is what an expired token gets.
                    raise
                self._forget(scope, cursor)
        now_ms, is_ordered = self._clock.now_ms(), scope.origin.lists_like_s3 or scope.origin.lists_in_order
        mark = Bookmark(reach.start, now_ms, now_ms, is_ordered=is_ordered)
        if reach.bookmark and reach.bookmark.start:  # The list stays the same, so other nodes' cursors still fit it.
            mark = msgspec.structs.replace(mark, start=reach.bookmark.start, began_ms=reach.bookmark.began_ms)
        return await self._walk(send, scope, self._at(scope, mark), after, limit, passed_max)

    def list_age_s(self) -> float:
        """Return the time since the current request's list began (see `impl.base.requester.list_age_s`)."""
        return list_age_s(self._clock.now_ms())

    def clear(self) -> None:
        """Forget all cursors, so that no later page continues a snapshot from before now."""
        self._kept.clear()

    async def _walk(
        self, send: SendList, scope: Scope, cursor: _Cursor, after: str, limit: int, passed_max: float
    ) -> ListedPage:
        """Follow a listing's tokens until the page is complete."""
        # Some stores end a listing early if its pages are small, so they get the size that ordinary clients use.
        size = max(limit, 2) * (1 if cursor.after == after else 2) if scope.origin.lists_like_s3 else NAMES_MAX
        cursor, read, passed, is_long = cursor.past(after), 0, 0, False
        async with AsyncExitStack() as held:
            for _ in range(REQUESTS_PER_PAGE_MAX):
                if cursor.token is None or len(cursor.up_to(cursor.complete_to)) >= limit:
                    return self._page_of(scope, cursor, limit)._replace(passed=passed)
                if passed >= passed_max and cursor.greatest < after:
                    return await _jump(send, scope, after, limit)
                if read > NAMES_MAX and not is_long:
                    await held.enter_async_context(self._long_walks)
                    is_long = True
                response = await request_names(
                    send, cursor.prefix, min(size, NAMES_MAX), is_grouped=scope.is_grouped, token=cursor.token
                )
                read, size = read + len(response.names), min(8 * size, NAMES_MAX)
                passed += sum(name <= after for name in response.names)
                if _would_end_early(cursor, response):
                    cursor = self._at(scope, msgspec.structs.replace(cursor.marks[0], cut=cursor.marks[0].cut + 1))
                    continue
                start = cursor.after
                cursor = cursor.advanced(response, scope.prefix, self._clock.monotonic_s()).past(after).bounded()
                self._keep(scope, cursor.past(cursor.complete_to), start)
        raise OriginUnavailable(f"{REQUESTS_PER_PAGE_MAX} responses of the origin have not filled one page")

    def _page_of(self, scope: Scope, cursor: _Cursor, limit: int) -> ListedPage:
        names = cursor.up_to(cursor.complete_to)
        is_last = cursor.complete_to == END and len(names) <= limit
        if scope.is_private and cursor.token is None:  # It has no token that could expire.
            cursor = replace(cursor, read_s=self._clock.monotonic_s())
        if is_last and not scope.origin.lists_like_s3:
            self._forget(scope, cursor)  # A client that polls the end of a list must not get the same snapshot again.
        elif not scope.origin.lists_like_s3:
            self._keep(scope, cursor, cursor.after)  # The store was asked for more names than this page takes.
        last = None if is_last else names[:limit][-1][0]
        read_ms = self._clock.now_ms() - round(1000 * (self._clock.monotonic_s() - cursor.read_s))
        mark = msgspec.structs.replace(cursor.marks_from(last or "")[0], read_ms=read_ms)
        return ListedPage(dict(names[:limit]), last, bookmark=mark)

    def _at(self, scope: Scope, mark: Bookmark) -> _Cursor:
        now_s, now_ms = self._clock.monotonic_s(), self._clock.now_ms()
        began_s, read_s = (now_s - abs(now_ms - at_ms) / 1000 for at_ms in (mark.began_ms, mark.read_ms))
        prefix = scope.prefix[: len(scope.prefix) - mark.cut]
        return _Cursor(
            prefix, began_s, read_s, mark.is_ordered, (mark,), mark.token, after=mark.greatest, greatest=mark.greatest
        )

    def _resumed(self, scope: Scope, after: str, mark: Bookmark | None) -> _Cursor | None:
        """Return the cursor at a bookmark, unless that has no token, or is beyond the page, or has expired."""
        if mark is None or not mark.token or mark.greatest > after:
            return None
        return cursor if self._is_alive(scope, cursor := self._at(scope, mark)) else None

    def _is_alive(self, scope: Scope, cursor: _Cursor) -> bool:
        return self._clock.monotonic_s() - cursor.read_s < (TOKEN_S if scope.origin.lists_like_s3 else SNAPSHOT_S)

    def _nearest(self, scope: Scope, after: str, reach: Reach) -> _Cursor | None:
        """Return the kept cursor from which to continue, if there is one that is not behind the request's bookmark."""
        oldest_s, mark = self._clock.monotonic_s() - (reach.max_age_s or 0), reach.bookmark or Bookmark()

        def is_usable(cursor: _Cursor) -> bool:
            if mark.start:
                return cursor.start == mark.start and cursor.greatest >= mark.greatest
            return cursor.began_s > oldest_s and (cursor.start is not None or reach.start is None)

        self._kept = [(of, each) for of, each in self._kept if self._is_alive(of, each)]
        near = (each for of, each in self._kept if each.after <= after < each.until and of == scope)
        return max(filter(is_usable, near), key=lambda each: each.after, default=None)

    def _keep(self, scope: Scope, cursor: _Cursor, start: str) -> None:
        """Keep a cursor that has advanced from the name `start`, in place of the cursors that it has overtaken."""

        def is_overtaken(old: _Cursor) -> bool:
            if scope.is_private:
                return old.start == cursor.start
            is_older = old.began_s < cursor.began_s and start <= old.after <= cursor.complete_to
            return is_older or old.after == cursor.after

        self._kept = [(of, each) for of, each in self._kept if not (is_overtaken(each) and of == scope)]
        if cursor.token is not None or cursor.waiting:
            self._kept.append((scope, cursor))
        del self._kept[:-CURSORS_MAX]
        while sum(len(each.waiting) for _, each in self._kept) > WAITING_MAX:
            del self._kept[next(at for at, (_, each) in enumerate(self._kept) if each.waiting)]

    def _forget(self, scope: Scope, cursor: _Cursor) -> None:
        self._kept = [(of, each) for of, each in self._kept if each.began_s != cursor.began_s or of != scope]


async def _jump(send: SendList, scope: Scope, after: str, limit: int) -> ListedPage:
    response = await request_names(send, scope.prefix, max(limit, 2), is_grouped=scope.is_grouped, after=after)
    names = sorted(response.names.items())[:limit]
    is_last = response.token is None and len(response.names) <= limit
    return ListedPage(dict(names), None if is_last else names[-1][0])


def _would_end_early(cursor: _Cursor, response: ListResponse) -> bool:
    """Return whether a listing has to begin again with a shorter prefix.

    If SeaweedFS is asked for the prefix `a`, and a response ends inside the folder `a/`, its token leads only to the
    end of that folder. `ab` would then count as absent.
    """
    prefix, is_first_of_several = cursor.prefix, cursor.token == "" and response.token is not None
    if cursor.is_ordered or not is_first_of_several or prefix[-1:] in ("", "/"):
        return False
    return any(name.startswith(f"{prefix}/") for name in response.names)
