"""A simulated store that one node lists through its cursors."""

import asyncio
import math
from collections.abc import Iterable, Iterator, Mapping
from itertools import cycle
from urllib.parse import urlencode

from impl.base.environment import RealClock
from impl.base.errors import OriginRefused, OriginReply
from impl.origin.definition.origin import Location, Origin
from impl.origin.remote.bucket.interface import ALWAYS, ObjectLabel
from impl.origin.remote.client.cursors import Bookmark, Cursors, ListedPage, Reach, Scope
from impl.origin.remote.client.transport import HttpRequest
from impl.protocol.cache import ListStart
from tracegen.amberio.cluster.sim.fake_bucket import FakeBucket
from tracegen.amberio.cluster.sim.transport import respond


class Store:
    """A simulated store, with one node's cursors. `queries` has the requests that the store has received."""

    def __init__(self, flaw: str, keys: Iterable[str], *, is_tested: bool = True) -> None:
        order = flaw != "lists_a_tree" if is_tested else None
        self._origin = Origin("id", Location("b", "", "http://s"), merges_slashes=flaw != "none", lists_in_order=order)
        self._flaw, self._bucket, self._cursors = flaw, FakeBucket(lambda: 0), Cursors(RealClock())
        self.queries: list[Mapping[str, str]] = []
        self.refuses_next, self.max_age_s = False, 3600
        for key in keys:
            self.put(key)

    def put(self, key: str) -> None:
        self._bucket.put_object(key, b"", ObjectLabel("text/plain", {}), ALWAYS)

    def page(
        self, after: str, limit: int, prefix: str = "", is_grouped: bool = False, passed_max: float = math.inf
    ) -> ListedPage:
        scope = Scope(self._origin, prefix, is_grouped)
        reach = Reach(max_age_s=self.max_age_s, passed_max=passed_max)
        return asyncio.run(self._cursors.page(self._send, scope, after, limit, reach))

    def pages(self, name: str, limit: int) -> Iterator[list[str]]:
        """Yield the pages of a list with bookmarks. Each is requested only when it is taken."""
        after, bookmark = "", Bookmark()
        while True:
            reach = Reach(ListStart(name, ()), bookmark)
            page = asyncio.run(self._cursors.page(self._send, Scope(self._origin, ""), after, limit, reach))
            yield [*page.names]
            if page.next_after is None:
                return
            assert page.bookmark
            after, bookmark = page.next_after, page.bookmark

    def names_through(self, nodes: int, limit: int, prefix: str = "", is_grouped: bool = False) -> list[str]:
        """Return a whole list whose pages come from several nodes in turn, which share nothing but the bookmark."""
        found, after, bookmark = list[str](), "", Bookmark()
        scope = Scope(self._origin, prefix, is_grouped)
        for node in cycle([Cursors(RealClock()) for _ in range(nodes)]):
            page = asyncio.run(node.page(self._send, scope, after, limit, Reach(ListStart(after, ()), bookmark)))
            found += page.names
            if page.next_after is None:
                break
            assert page.bookmark
            after, bookmark = page.next_after, page.bookmark
        return found

    def names(self, after: str | None, limit: int, prefix: str = "", is_grouped: bool = False) -> list[str]:
        found: list[str] = []
        while after is not None:
            names, after, *_ = self.page(after, limit, prefix, is_grouped)
            assert len(names) <= limit
            found += names
        return found

    async def _send(self, query: Mapping[str, str]) -> bytes:
        self.queries.append(query)
        if self.refuses_next:
            self.refuses_next = False
            raise OriginRefused("the token has expired", OriginReply(status=400))
        return respond(self._bucket, HttpRequest("GET", f"/b?{urlencode(query)}", {}, b""), b"", self._flaw).body
