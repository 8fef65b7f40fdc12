"""Lists an S3 origin as ordinary clients do: from the start of a prefix, and by the origin's own continuation tokens.

Only such a *listing* shows which keys do not exist. Stores get `start-after` wrong, and few of their clients notice.

Our callers still ask for "the page after this name", because they merge lists, and resume them on other nodes. A node
therefore keeps *cursors*: the tokens of its recent listings, each with the name that it had reached. A page continues
from the nearest cursor before it, or else from the start. Losing a cursor costs requests, but never a name.

A store may list in another order than S3. For example, SeaweedFS lists `a/1` before `a.txt`. Names then wait in the
cursor until no smaller name can follow, which may be only at the end of the listing.

A continued page may be as old as its listing, because MinIO's tokens refer to a snapshot. index/rechecks.py corrects
such a page before it is shown or cached.
"""

import asyncio
import math
from bisect import bisect_right
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from operator import itemgetter
from typing import Final, NamedTuple

from impl.base.environment import Clock
from impl.base.errors import NegativeResponse, OriginUnavailable
from impl.base.requester import list_age_s
from impl.origin.client.listing import (
    NAMES_MAX,
    REQUESTS_PER_PAGE_MAX,
    ListedObject,
    ListResponse,
    SendList,
    request_names,
)
from impl.origin.definition import Origin
from impl.protocol.key_ranges import END

CURSORS_MAX: Final = 256
WAITING_MAX: Final = 50_000
"""The number of names that all cursors of an origin may hold. Larger names are dropped, and listed again later."""
PASSED_MAX: Final = 4000
"""The number of names from which a listing counts as long.

A long listing may be continued beyond the TTL (see `Cursors.page`). If a node reads this many names without reaching
the requested page, it may ask for that page with `start-after` instead.
"""
LONG_WALKS_MAX: Final = 2
"""The number of pages of one origin that may read more than PASSED_MAX names at the same time."""
TOKEN_S: Final = 3600.0
SNAPSHOT_S: Final = 120.0
"""The lifetime of a cursor that may refer to a snapshot. MinIO abandons an unused snapshot after three minutes."""

Name = tuple[str, ListedObject | None]
"""A key with its object, or a common prefix with None."""


class Scope(NamedTuple):
    """What a listing covers. `prefix` includes the origin's own, and `is_grouped` stands for the delimiter "/"."""

    origin: Origin
    prefix: str
    is_grouped: bool = False


class ListedPage(NamedTuple):
    """A page of names in byte order.

    Attributes:
        next_after: The last name if more may follow, and otherwise None.
        age_s: The time since the page's listing began, or None if the listing began for this page.
        proves_absence: False if the page was requested with `start-after`.
    """

    names: dict[str, ListedObject | None]
    next_after: str | None
    age_s: float | None
    proves_absence: bool


@dataclass(frozen=True)
class _Cursor:
    """The state of a listing, from which its names in the range (`after`, `until`] can still be produced.

    Attributes:
        prefix: The prefix of the requests.
        began_s: The time before the listing's first request.
        read_s: The time of its latest response.
        token: The token for the next request: "" at the start, and None at the end.
        waiting: The names of that range that have been read, in byte order.
        greatest: The greatest name that has been read.
        count: The number of names that have been read.
        is_ordered: As `Origin.lists_in_order`, but False once this listing has shown another order.
    """

    prefix: str
    began_s: float
    read_s: float
    is_ordered: bool | None
    token: str | None = ""
    after: str = ""
    until: str = END
    waiting: tuple[Name, ...] = ()
    greatest: str = ""
    count: int = 0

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
        return replace(self, after=max(self.after, passed[-1][0]), waiting=self.waiting[len(passed) :])

    def advanced(self, response: ListResponse, prefix: str, now_s: float) -> "_Cursor":
        """Return the cursor after the next response, of whose names only those with `prefix` are kept."""
        new = {key: each for key, each in response.names.items() if key.startswith(prefix) and key <= self.until}
        is_in_order = response.is_sorted and min(response.names, default=END) >= self.greatest
        return replace(
            self,
            read_s=now_s,
            token=response.token,
            waiting=tuple(sorted((dict(self.waiting) | new).items())),
            greatest=max((self.greatest, *response.names)),
            count=self.count + len(response.names),
            is_ordered=self.is_ordered if is_in_order else False,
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

    async def page(
        self,
        send: SendList,
        scope: Scope,
        after: str,
        limit: int,
        max_age_s: float,
        *,
        lifetime_s: float = math.inf,
        may_jump: bool = False,
    ) -> ListedPage:
        """Return up to `limit` names after a name, or the first ones if `after` is "". Only a last page is empty.

        Args:
            max_age_s: The age at which a listing that may be a snapshot is begun again. A listing that has read
                PASSED_MAX names may be older by the time since the client began its list (`list_age_s`), because a
                long list would otherwise never end.
            lifetime_s: The age at which such a listing is begun again in any case.
            may_jump: Whether the caller can do without proof of absence. At an origin that `lists_like_s3`, a position
                far from all cursors is then reached with `start-after`.

        Raises:
            OriginError: A request has failed, or the page needs more than REQUESTS_PER_PAGE_MAX. Unless the page is the
                first, another call continues where this one has stopped.
        """
        may_jump = may_jump and scope.origin.lists_like_s3
        if (cursor := self._nearest(scope, after)) and cursor.count >= PASSED_MAX:
            max_age_s += list_age_s(self._clock.now_ms())
        oldest_s = self._clock.monotonic_s() - min(max_age_s, lifetime_s)
        if cursor and (scope.origin.lists_like_s3 or cursor.began_s > oldest_s):
            try:
                return await self._walk(send, scope, cursor, after, limit, may_jump)
            except NegativeResponse as refusal:
                if refusal.reply.status != 400:  # This status is what an expired token gets.
                    raise
                self._forget(scope, cursor)
        page = await self._walk(send, scope, self._begin(scope, scope.prefix), after, limit, may_jump)
        return page._replace(age_s=None)

    def clear(self) -> None:
        """Forget all cursors, so that no later page continues a snapshot from before now."""
        self._kept.clear()

    async def _walk(
        self, send: SendList, scope: Scope, cursor: _Cursor, after: str, limit: int, may_jump: bool
    ) -> ListedPage:
        """Follow a listing's tokens until the page is complete."""
        # Some stores end a listing early if its pages are small, so they get the size that ordinary clients use.
        size = max(limit, 2) * (1 if cursor.after == after else 2) if scope.origin.lists_like_s3 else NAMES_MAX
        cursor, read, is_long = cursor.past(after), 0, False
        async with AsyncExitStack() as held:
            for _ in range(REQUESTS_PER_PAGE_MAX):
                if cursor.token is None or len(cursor.up_to(cursor.complete_to)) >= limit:
                    return self._page_of(scope, cursor, limit)
                if read >= PASSED_MAX and may_jump and cursor.greatest < after:
                    return await _jump(send, scope, after, limit)
                if read >= PASSED_MAX and not is_long:
                    await held.enter_async_context(self._long_walks)
                    is_long = True
                response = await request_names(
                    send, cursor.prefix, min(size, NAMES_MAX), is_grouped=scope.is_grouped, token=cursor.token
                )
                read, size = read + len(response.names), min(8 * size, NAMES_MAX)
                if _would_end_early(cursor, response):
                    cursor = self._begin(scope, cursor.prefix[:-1])
                    continue
                start = cursor.after
                cursor = cursor.advanced(response, scope.prefix, self._clock.monotonic_s()).past(after).bounded()
                self._keep(scope, cursor.past(cursor.complete_to), start)
        raise OriginUnavailable(f"{REQUESTS_PER_PAGE_MAX} responses of the origin have not filled one page")

    def _page_of(self, scope: Scope, cursor: _Cursor, limit: int) -> ListedPage:
        names = cursor.up_to(cursor.complete_to)
        is_last = cursor.complete_to == END and len(names) <= limit
        if is_last and not scope.origin.lists_like_s3:
            self._forget(scope, cursor)  # A client that polls the end of a list must not get the same snapshot again.
        elif not scope.origin.lists_like_s3:
            self._keep(scope, cursor, cursor.after)  # The store was asked for more names than this page takes.
        age_s = self._clock.monotonic_s() - cursor.began_s
        return ListedPage(dict(names[:limit]), None if is_last else names[:limit][-1][0], age_s, proves_absence=True)

    def _begin(self, scope: Scope, prefix: str) -> _Cursor:
        now_s = self._clock.monotonic_s()
        return _Cursor(prefix, now_s, now_s, scope.origin.lists_like_s3 or scope.origin.lists_in_order)

    def _nearest(self, scope: Scope, after: str) -> _Cursor | None:
        """Return the cursor from which to continue. A first page has none, so that each list begins afresh."""
        oldest_s = self._clock.monotonic_s() - (TOKEN_S if scope.origin.lists_like_s3 else SNAPSHOT_S)
        self._kept = [(of, each) for of, each in self._kept if each.read_s > oldest_s]
        usable = (each for of, each in self._kept if after and each.after <= after < each.until and of == scope)
        return max(usable, key=lambda each: each.after, default=None)

    def _keep(self, scope: Scope, cursor: _Cursor, start: str) -> None:
        """Keep a cursor that has advanced from the name `start`, in place of the cursors that it has overtaken."""

        def is_overtaken(old: _Cursor) -> bool:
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
    return ListedPage(dict(names), None if is_last else names[-1][0], None, proves_absence=False)


def _would_end_early(cursor: _Cursor, response: ListResponse) -> bool:
    """Return whether a listing has to begin again with a shorter prefix.

    If SeaweedFS is asked for the prefix `a`, and a response ends inside the folder `a/`, its token leads only to the
    end of that folder. `ab` would then count as absent.
    """
    prefix, is_first_of_several = cursor.prefix, cursor.token == "" and response.token is not None
    if cursor.is_ordered or not is_first_of_several or prefix[-1:] in ("", "/"):
        return False
    return any(name.startswith(f"{prefix}/") for name in response.names)
