"""Reads and updates the index through a majority of its replicas: the coordinator's steps of spec/cache/Cache.tla.

impl/protocol/cache.py explains the protocol, and `replica.py` has the other side. To cache a page of a list:

    exchange = await index.note(origin.id, [below(query.prefix)])
    page, start = await ask_the_origin(query, exchange.start)
    await index.publish(index.continued(exchange, start, query), page.observation(query))
    await index.page(origin.id, query, Freshness(ttl_s))  # returns the page, on any node
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import aclosing
from functools import partial
from itertools import count
from typing import Any, Final, Literal, NamedTuple, TypeVar

from msgspec.structs import replace

from impl.base.environment import Random
from impl.base.errors import NotReady
from impl.origin.cache.calls.common import Found, Key
from impl.origin.cache.calls.index import AbandonWrite, Publish, Published, ReadEntry, ReadPage, Suspect, TakeNote
from impl.origin.cache.calls.transport import CacheCalls
from impl.origin.cache.index.repairs import Repairs
from impl.origin.cache.index.terms import Terms
from impl.origin.cache.index.trace import UNKNOWN, IndexTrace, age_ms, responses, states
from impl.protocol.cache import (
    NO_INSTALLER,
    Description,
    Freshness,
    ListStart,
    Note,
    Observation,
    Page,
    PageQuery,
    Scan,
    Suspicion,
    Term,
    agreed_page,
    installer_of,
    partition_of,
    presumed_by,
    shared_installer,
    write_back_of_key,
    write_back_of_page,
)
from impl.protocol.key_ranges import END, KeyRange, only, union

GROUPED_KEYS: Final = 32
"""The size of the ungrouped pages from which a grouped one is put together. The rest of a folder is skipped."""
_NO_MAJORITY: Final = "too few replicas of the cache's index answer; try again"

T = TypeVar("T")
Purpose = Literal["read", "write", "background"]
"""The reason for an exchange: a client's read or list, a client's write, or a request whose response no client sees."""


class Exchange(NamedTuple):
    """A request that is about to be sent to an origin, with each replica's note by its node id.

    `id` identifies the exchange in traces. Pass it to `in_exchange` while asking the origin. `installer`
    identifies it in entries, also if tracing is off.
    """

    id: str
    origin_id: str
    notes: Mapping[str, Note]
    may_install: bool = True
    is_background: bool = False
    installer: int = NO_INSTALLER

    def distrusted(self) -> "Exchange":
        """Return this exchange for a response that may be outdated or incomplete.

        Publishing such a response only removes the entries that it contradicts (spec: Publish without `installs`).
        """
        return self._replace(may_install=False)

    @property
    def start(self) -> ListStart:
        """What a listing that begins in this exchange must keep for its later pages."""
        return ListStart(self.id, tuple(sorted(self.notes.items())))


class Index:
    """The cluster's knowledge of the keys of all origins.

    All methods raise NoQuorum, DiskFull or NotReady if the replicas cannot be found. Those that change the index also
    raise NotReady if no majority responds.
    """

    def __init__(self, terms: Terms, calls: CacheCalls, trace: IndexTrace, random: Random) -> None:
        self._terms = terms
        self._calls = calls
        self._trace = trace
        self._numbers = count()
        self.repairs = Repairs(calls, random)

    async def term(self) -> Term:
        """Return the current term, which names the replicas."""
        return await self._terms.current()

    async def get(
        self, key: Key, freshness: Freshness, *, with_headers: bool = False, with_body: bool = False
    ) -> Found | None:
        """Return the state of a key on which a majority agrees, or None if the origin has to be asked.

        Args:
            with_headers: Whether an object counts as unknown unless its headers are known. Otherwise the result has no
                headers. Presumed headers, and what only lists have shown, count only if `freshness` accepts stale
                entries.
            with_body: Whether to include the body of a small object, if one of the replicas that are asked has it.
        """
        request, term = await self._begin(key.origin_id, [only(key.key)], freshness.max_age_s)
        if with_headers and not freshness.may_be_stale:
            freshness = Freshness(freshness.max_age_s, freshness.suspicion, needs_read=True)
        decide = partial(_agreed_state, term.majority, freshness, with_headers)
        call = ReadEntry(key, term.number, freshness, with_body, request)

        def doubt(found: Found, _: object) -> Observation | None:
            return None if found.installer else write_back_of_key(key.key, found.description)

        found = await self._read(term, partition_of(key.origin_id, key.key), call, Found | None, decide, doubt)
        if found and self._trace.is_on:
            parts = states(Observation.of_keys({key.key: found.description}).facts)
            fields = {"request": request, "is_list": not with_headers, "may_be_stale": freshness.may_be_stale}
            self._trace.emit_parts("Answer", key.origin_id, parts, **fields)
        return found

    async def page(self, origin_id: str, query: PageQuery, freshness: Freshness) -> Page | None:
        """Return a page of a list if a majority agrees on each key that it covers, and otherwise None.

        The query's limit must be positive. A full page has a `next_after` unless the rest is known to be empty.
        """
        request, term = await self._begin(origin_id, [query.keys], freshness.max_age_s)
        freshness = replace(freshness, suspicion=max(freshness.suspicion, Suspicion.HEADERS))
        call, partition = ReadPage(origin_id, query, term.number, freshness, request), partition_of(origin_id, "")
        decide = partial(agreed_page, query, majority=term.majority)
        doubt = partial(write_back_of_page, query, majority=term.majority)
        page = await self._read(term, partition, call, Scan, decide, doubt)
        if page and self._trace.is_on:
            parts = states(page.observation(query).facts, UNKNOWN)
            self._trace.emit_parts(
                "Answer", origin_id, parts, request=request, is_list=True, may_be_stale=freshness.may_be_stale
            )
        if page is None and query.is_grouped and freshness.may_be_stale:
            return await self._grouped_from_keys(origin_id, query, freshness)
        return page

    async def note(self, origin_id: str, keys: Sequence[KeyRange], purpose: Purpose = "read") -> Exchange:
        """Begin an exchange about some keys. Call this before the origin is asked.

        A write names single keys, and must end with `publish` or `abandon_write`.
        """
        request, term = await self._begin(origin_id, keys := union(keys))
        is_write = purpose == "write"
        call = TakeNote(origin_id, list(keys) if self._trace.is_on or is_write else [], term.number, request, is_write)
        notes = await self._calls.ask_most(dict.fromkeys(term.replicas, call), Note, term.majority)
        if len(notes) < term.majority:
            raise NotReady(_NO_MAJORITY)
        self._trace.emit("Dispatch", origin_id, keys, request=request)
        installer = installer_of(self._calls.node_id, next(self._numbers), notes)
        return Exchange(request, origin_id, notes, is_background=purpose == "background", installer=installer)

    async def abandon_write(self, exchange: Exchange, keys: Sequence[str]) -> None:
        """End the exchange of a write that has no response to publish. Replicas that fail are ignored."""
        calls = dict.fromkeys(exchange.notes, AbandonWrite(exchange.origin_id, list(keys)))
        await self._calls.ask_most(calls, type(None), 0)

    def continued(self, exchange: Exchange, start: ListStart, query: PageQuery) -> Exchange:
        """Return the exchange in which to publish a page of the listing that began at `start` (spec: Continue).

        Both exchanges must have noted the query's whole prefix.
        """
        if start == exchange.start:
            return exchange
        self._trace.emit("Continue", exchange.origin_id, [query.keys], request=exchange.id, first=start.request)
        return exchange._replace(notes=dict(start.notes))

    async def publish(self, exchange: Exchange, seen: Observation) -> Collection[KeyRange]:
        """Make the origin's response durable at a majority. Call this before any client learns of the response.

        Returns the single keys and folders that have become unknown, up to 1,000 for each replica. The caller may
        hand them to `repairs`.
        """
        request, origin_id, notes, may_install, is_background, installer = exchange
        keys = union(seen.facts)
        self._trace.emit_parts("Ask", origin_id, responses(seen), request=request, source=seen.source)
        term = self._routed(request, origin_id, keys, await self._terms.current())
        if is_new_term := any(note.term != term.number for note in notes.values()):
            notes = {}  # A slow reader of the old term must not find the response (spec: MayInstall).
        calls = {
            node: Publish(origin_id, notes.get(node) if may_install else None, seen, request, is_background, installer)
            for node in term.replicas
        }
        results: dict[str, Published] = {}
        async with aclosing(self._calls.responses(calls, Published)) as arriving:
            async for node, result in arriving:
                results[node] = result
                if sum(each.is_stored for each in results.values()) >= term.majority:
                    break
            else:
                if len(results) < term.majority:
                    raise NotReady(_NO_MAJORITY)
                self._routed(request, origin_id, keys, await self._terms.end(term))
        if not is_background:
            self._trace.emit("Show", origin_id, keys, request=request)
        if is_new_term or any(each.is_overtaken for each in results.values()):
            self.repairs.note_discarded()
        return dict.fromkeys(key for node, each in results.items() if node in notes for key in each.lacking)

    async def suspect(self, origin_id: str, keys: Sequence[str]) -> None:
        """Mark up to 1,000 keys as probably changed, so that the next read of each asks the origin.

        The marks are on the disks of a majority of the replicas when this method returns.
        """
        term = await self._terms.current()
        calls = dict.fromkeys(term.replicas, Suspect(origin_id, list(keys)))
        if len(await self._calls.ask_most(calls, type(None), term.majority)) < term.majority:
            raise NotReady(_NO_MAJORITY)

    async def overrule(self, nodes: Collection[str]) -> None:
        """Ensure that entries which only these nodes have are never used, by ending the term if they are a majority."""
        term = await self._terms.current()
        if sum(node in nodes for node in term.replicas) >= term.majority:
            await self._terms.end(term)

    async def _grouped_from_keys(self, origin_id: str, query: PageQuery, freshness: Freshness) -> Page | None:
        """Put a grouped page together from ungrouped ones, or return None if one of those is not known.

        Replicas that have missed different writes may name different witnesses for a folder, although a majority agrees
        on each of its keys. This costs up to one read for each folder, so it is done only in an outage.
        """
        page, last = Page({}, [], None), query.after
        while True:
            after = folder + END if (folder := query.folder_of(last)) else last
            if (keys := await self.page(origin_id, PageQuery(query.prefix, after, GROUPED_KEYS), freshness)) is None:
                return None
            page = replace(page, age_s=max(page.age_s, keys.age_s))
            for name in dict.fromkeys(query.folder_of(key) or key for key in keys.objects):
                if len(page.objects) + len(page.folders) == query.limit:
                    return replace(page, next_after=last)
                if query.folder_of(last := name):
                    page.folders.append(name)
                else:
                    page.objects[name] = keys.objects[name]
            if keys.next_after is None:
                return page

    async def _begin(self, origin_id: str, keys: Sequence[KeyRange], max_age_s: float = 0) -> tuple[str, Term]:
        if not self._trace.is_on:
            return "", await self._terms.current()
        self._trace.emit(
            "Begin", origin_id, keys, request=(request := self._trace.new_id()), max_age_ms=age_ms(max_age_s)
        )
        return request, self._routed(request, origin_id, keys, await self._terms.current())

    def _routed(self, request: str, origin_id: str, keys: Sequence[KeyRange], term: Term) -> Term:
        self._trace.emit("Route", origin_id, keys, request=request, term=term.number, replicas=term.replicas)
        return term

    async def _read(
        self,
        term: Term,
        partition: int,
        call: ReadEntry | ReadPage,
        response_type: Any,
        decide: Callable[[list[Any]], T | None],
        doubt: Callable[[T, list[Any]], Observation | None],
    ) -> T | None:
        """Ask a majority, and the other replicas if necessary, until `decide` makes a result of their responses.

        This node comes first, and then the one that has the partition's pages.

        `doubt` returns the part of a result that must be written back. The other replicas are asked before that,
        because one of them often names the same installer, and a write-back overtakes concurrent exchanges.
        """
        if term.replicas == (self._calls.node_id,):
            return decide([await self._calls.ask(self._calls.node_id, call, response_type)])
        nodes = (self._calls.node_id, *self._calls.by_preference(partition), *term.replicas)
        calls, received = {node: call for node in nodes if node in term.replicas}, []
        result, doubted = None, None
        async with aclosing(self._calls.responses(calls, response_type, term.majority, is_hedged=True)) as arriving:
            async for _, response in arriving:
                received.append(response)
                if len(received) >= term.majority and (decided := decide(received)):
                    result, doubted = decided, doubt(decided, received)
                    if doubted is None:
                        return result
        origin_id = call.key.origin_id if isinstance(call, ReadEntry) else call.origin_id
        return result if doubted and await self._write_back(call.request, origin_id, term, doubted) else None

    async def _write_back(self, request: str, origin_id: str, term: Term, answer: Observation) -> bool:
        """Publish an answer without notes, and return whether a majority has stored it (spec: WriteBack).

        A write-back installs nothing, so it starts no repairs.
        """
        self._trace.emit_parts("WriteBack", origin_id, states(answer.facts), request=request)
        calls, stored = dict.fromkeys(term.replicas, Publish(origin_id, None, answer, request)), 0
        async with aclosing(self._calls.responses(calls, Published)) as arriving:
            async for _, result in arriving:
                if (stored := stored + result.is_stored) >= term.majority:
                    return True
        return False


def _agreed_state(
    majority: int, freshness: Freshness, with_headers: bool, received: Sequence[Found | None]
) -> Found | None:
    """Return the state of a key on which a majority of the responses agree, or None (MayAnswer in Cache.tla)."""
    if with_headers:
        reports = [each for each in received if each and each.description.is_complete]
    else:
        reports = [replace(each, description=replace(each.description, headers=None)) for each in received if each]
    for report in reports:
        agreeing = [each for each in reports if each is report or each.description.implies(report.description)]
        if len(agreeing) >= majority and not report.description.presumed:
            return _found(report.description, agreeing, majority)
    presumed = presumed_by([each.description for each in reports], majority)
    if presumed and freshness.may_be_stale and (presumed.is_complete or not with_headers):
        return _found(presumed, [each for each in reports if each.description.content == presumed.content], majority)
    return None


def _found(state: Description, agreeing: Sequence[Found], majority: int) -> Found:
    body, age_s, is_only_listed = None, 0.0, True
    for each in agreeing:
        body, age_s = body or each.body or None, max(age_s, each.age_s)
        is_only_listed &= each.is_only_listed
    installer = shared_installer([each.installer for each in agreeing], majority)
    return Found(state, body, age_s, "hit", is_only_listed, installer)
