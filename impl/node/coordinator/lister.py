"""Lists paths: asks every node for its part of the range in one round trip, and merges the responses path by path.

A path is listed as a quorum of its replicas reports it. If they disagree, an ordinary quorum read decides. A list
therefore shows every write that was acknowledged before the list began. The page that the client gets is traced by
`RegisterStore.trace_list`.

A node that holds every slot reads the heads from its own disk, and asks the other nodes only for ballots, because a
ballot identifies one head. A digest of the page would be shorter, but one concurrent write would invalidate it for all
paths. Instead, the ballots stay packed as the engine read them, and are decoded only if their bytes differ
(`Lister.objects`). For the lists of S3, every node reads summaries instead of heads (impl/base/summary.py).

In a larger cluster, no two nodes have the same rows. Each node sends one line for each object, with its summary and its
ballot, and equal lines are counted without being decoded. Only the paths that lack a quorum of equal lines are merged
one by one.

A bucket may have many more deleted paths than objects, so an index skips the deletions that are known to be on a write
quorum (`deletions.py`). For other deletions, replicas report only the ballots. A deletion that a quorum reports with
the same ballot is chosen. If a replica omits a path that others report, it has either a deletion or nothing there, and
is asked which. If no node reports a path, only a deletion can have been chosen, because any chosen object is on one of
the nodes that responded (spec/register/Lists.tla).
"""

import asyncio
from bisect import bisect_right
from collections import Counter
from collections.abc import Collection, Container, Iterable
from itertools import chain
from math import ceil, sqrt
from operator import attrgetter
from typing import Final

import msgspec

from impl.base.errors import AmberioError, NoQuorum
from impl.base.model import SYSTEM_START, Ballot, Head, Register, ReplicaSet, Rows, present
from impl.base.summary import Summary, summary_of
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.node.coordinator.reader import Reader
from impl.node.interface import Listing, ObjectListing
from impl.node.replica.replica import refuse_if_behind, respond_to_scan
from impl.protocol.messages import State
from impl.protocol.proposer import read_tally
from impl.storage.listing import decode_lines, registers_of, summaries, summary_lines, unpacked
from impl.storage.register_cache import content_bytes

_SYSTEM_END = SYSTEM_START + "\U0010ffff"
"""A string that sorts directly after all system paths, so that a list can skip them."""
OWN_DISK_S: Final = 0.5
"""The time to wait for this node's own heads once a quorum of other nodes has responded to a scan."""
PAGE_BYTES_MAX: Final = 4 * 1024 * 1024
"""The total size of heads above which a page ends early. A single head can have megabytes."""
DEVIATIONS: Final = 4
"""The margin, in standard deviations, by which a node is asked for more than its expected share of a page."""


def is_listed(head: Head, include_deleted: bool, with_older: bool) -> bool:
    """Return whether a list with these options of `Lister.page` shows a path that has this head."""
    return include_deleted or not head.deleted or (with_older and bool(head.version_ids))


def listed_bytes(head: Head) -> int:
    """Return an estimate of the memory that a head and its versions take in a page of a list."""
    return sum(map(content_bytes, head.versions))


def summarised(page: Listing) -> ObjectListing:
    """Return a page with each head reduced to the summary that S3 lists show. No path in it may be deleted."""
    return ObjectListing([summary_of(path, head) for path, head in page.items], page.next_after, page.scans)


class _Page(msgspec.Struct, frozen=True):
    """A scan request, and the rows that one node returned for it."""

    scan: wire.Scan
    rows: Rows


class _Response(msgspec.Struct, frozen=True):
    """The decoded rows that one node has reported for a range of paths.

    Attributes:
        registers: The registers, by path. A scan leaves this empty if the node was not asked for heads.
        deletions: The path and the ballot of each reported deletion, which need not be chosen.
        until: The last path in UTF-8 if the node may have more rows, otherwise None.
        is_complete: If true, the node has no row for an unreported path. Otherwise it may have a deletion there.
        event: The id of the node's Scan event, or "" without tracing.
        ballots: The accepted ballot of each reported path, even if `registers` lacks the path.
    """

    registers: dict[str, Register]
    deletions: list[tuple[str, Ballot]]
    until: bytes | None
    is_complete: bool
    event: str = ""
    ballots: dict[str, Ballot] = {}


class Lister:
    """Lists the paths of the whole cluster, by merging the rows of a quorum of each slot's replicas."""

    def __init__(self, context: NodeContext, reader: Reader) -> None:
        self.advanced = context.settings.advanced
        self._node_id = context.topology.node_id
        self._topology = context.topology
        self._locate = context.topology.locate
        self._queries = context.store.queries
        self._peers = context.peers
        self._tracer = context.tracer
        self._reader = reader
        self._timing = context.timing
        self._fence = context.fence
        self.follow()

    def follow(self) -> None:
        """Recompute which nodes and quorums a list needs. Call this after each change of the membership."""
        topology = self._topology
        self._nodes = tuple(topology.nodes)
        self._replica_sets = set(topology.groups)
        is_moving = any(group.sides for group in self._replica_sets)
        self._holds_all = len(topology.slots) == len(topology.groups) and not is_moving
        # so many replicas are both a read and a write quorum of any path
        self._quorum = max(group.both_quorums() for group in self._replica_sets)
        everywhere = {node for node in self._nodes if all(node in group.nodes for group in self._replica_sets)}
        self._has_only_own = everywhere if topology.epoch else set(self._nodes)
        sides = (side for group in self._replica_sets for side in group.sides or (group,))
        self._any_may_miss = min(len(side.nodes) - side.both_quorums() for side in sides)
        held = Counter(node for group in topology.groups for node in group.nodes)
        self._shares = {node: held[node] / len(topology.groups) for node in self._nodes}

    async def page(
        self, prefix: str, limit: int, after: str | None, include_deleted: bool, with_older: bool = False
    ) -> Listing:
        """Return up to `limit` paths with their heads, in the order of the paths' UTF-8 bytes.

        The page reflects every write that was acknowledged before the call. A page with large heads may end early, so
        only a `next_after` of None marks the end of the list.

        Args:
            prefix: The prefix of the paths. System paths are included only if the prefix is that of a system path.
            after: The path after which the page begins, or None for the first page.
            include_deleted: If true, deleted paths are included.
            with_older: If true, each head includes its older versions, and deleted paths are included if they have
                versions. Such a page can be large, so use a small limit.

        Raises:
            NoQuorum: Too few replicas of some slot responded.
        """
        return await self._merge(wire.Scan(prefix, after, limit + 1, with_older, include_deleted))

    async def objects(self, prefix: str, limit: int, after: str | None) -> ObjectListing:
        """Return the summaries of up to `limit` objects whose paths start with `prefix` and sort after `after`.

        Deleted paths and older versions are left out. The guarantees are those of `page`, but this method is faster
        where replicas have the same ballots. Raises NoQuorum if too few replicas of some slot respond.
        """
        scan = wire.Scan(
            prefix, after, limit + 1, False, with_tombstones=False, may_pack=True, with_ballots=self._holds_all
        )
        epoch = self._fence.epoch
        pages = await self._scan(scan, by_share=True)
        items = None
        if prefix and epoch == self._fence.epoch:  # without a prefix, the responses have system paths
            items = self._packed_alike(pages) if self._holds_all else await self._counted(pages, limit + 1)
        if items is None or epoch != self._fence.epoch:
            return summarised(await self._merge(scan, (epoch, pages)))
        scans = tuple(page.rows.event for page in pages.values() if page.rows.event)
        return ObjectListing(items[:limit], items[limit - 1].path if len(items) > limit else None, scans)

    def _packed_alike(self, pages: dict[str, _Page]) -> list[Summary] | None:
        """Return this node's summaries if all responses have the same packed ballots, else None (spec: MayList)."""
        own = pages[self._node_id].rows.packed if self._node_id in pages else None
        if own is None or len(pages) < self._quorum or not pages.keys() <= self._has_only_own:
            return None
        others = (page.rows.packed for page in pages.values())
        return summaries(own) if all(each and each.ballots == own.ballots for each in others) else None

    async def _counted(self, pages: dict[str, _Page], count: int) -> list[Summary] | None:
        """Merge the pages of nodes by counting equal summary lines, and return the objects in path order.

        The result has at least the first `count` objects, or all objects if there are fewer. It is None if the
        responses do not reach that far.
        """
        shown = {node: summary_lines(page.rows) for node, page in pages.items()}
        votes = Counter(chain.from_iterable(shown.values()))
        objects = decode_lines(votes)
        if not pages.keys() <= self._has_only_own:
            holders = {line: self._locate(each.path)[1].nodes for line, each in objects.items()}
            votes = Counter(line for node, lines in shown.items() for line in lines if node in holders[line])
        agreed = {each.path: each for line, each in objects.items() if votes[line] >= self._quorum}  # spec: MayList
        ends = [page.rows.end for page in pages.values() if page.rows.has_more]
        until = min(ends + sorted(agreed)[count - 1 : count], default=None)
        within = objects if until is None else {line: each for line, each in objects.items() if each.path <= until}
        disputed = {line for line, each in within.items() if each.path not in agreed}
        responses = {
            node: self._response_of(node, _rest_of(page, disputed.intersection(shown[node]), agreed))
            for node, page in pages.items()
        }
        resolved = await self._heads(responses, None if until is None else until.encode())
        items = [each for path, each in agreed.items() if until is None or path <= until]
        items += (summary_of(path, head) for path, head in resolved if head is not None and not head.deleted)
        return sorted(items, key=attrgetter("path")) if until is None or len(items) >= count else None

    async def _merge(self, scan: wire.Scan, first: tuple[int, dict[str, _Page]] | None = None) -> Listing:
        """Scan and merge repeatedly, and return a page of up to `scan.limit - 1` paths.

        If the caller has already run the scan, `first` is the fence epoch in which it did so, and the pages by node.
        """
        prefix, after, limit = scan.prefix, scan.after, scan.limit - 1
        with_older, include_deleted = scan.with_older, scan.with_tombstones
        with_system = prefix.startswith(SYSTEM_START)
        items: list[tuple[str, Head]] = []
        scans: tuple[str, ...] = ()
        scan_limit, begin = limit + 1, after
        while True:
            scan = msgspec.structs.replace(scan, after=after, limit=scan_limit)
            epoch, pages = first or (self._fence.epoch, await self._scan(scan, by_share=after == begin))
            responses, first = {node: self._response_of(node, page) for node, page in pages.items()}, None
            merged = tuple(response.event for response in responses.values() if response.event)
            scan_limit = max(scan_limit, min(4 * scan_limit, self.advanced.list_page_paths))
            horizon = min(
                (response.until for response in responses.values() if response.until is not None), default=None
            )
            resolved = await self._heads(responses, horizon, without_system=not prefix)
            if epoch != self._fence.epoch:
                continue
            scans += merged
            for path, head in resolved:
                if head is not None and is_listed(head, include_deleted, with_older):
                    items.append((path, head))
            if len(items) > limit:
                return Listing(items[:limit], items[limit - 1][0], scans)
            if horizon is None:
                return Listing(items, None, scans)
            if sum(listed_bytes(head) for _, head in items) > PAGE_BYTES_MAX:
                return Listing(items, items[-1][0], scans)
            after = horizon.decode()
            if not with_system and after.startswith(SYSTEM_START):
                after = max(after, _SYSTEM_END, key=str.encode)  # never back

    async def _heads(
        self, responses: dict[str, _Response], horizon: bytes | None, *, without_system: bool = False
    ) -> list[tuple[str, Head | None]]:
        """Return the reported paths up to `horizon` with their heads, in order, omitting agreed deletions."""
        deleted = await self._take_deletions(responses, horizon)
        # dictionaries keep the order, which makes sorting cheap; that of code points is that of UTF-8 bytes
        reported = dict.fromkeys(chain.from_iterable((*each.ballots, *each.registers) for each in responses.values()))
        paths = sorted(reported.keys() - deleted if deleted else reported)
        if horizon is not None:
            paths = paths[: bisect_right(paths, horizon.decode())]
        if without_system:
            paths = [path for path in paths if not path.startswith(SYSTEM_START)]
        return await self._resolve(paths, responses)

    async def has_here(self, prefix: str) -> bool:
        """Return whether this node's own disks have a path that starts with `prefix`. No other node is asked."""
        rows = await self._queries.scan(prefix, None, 1, with_tombstones=False)
        return bool(rows.registers)

    async def _scan(self, scan: wire.Scan, *, by_share: bool) -> dict[str, _Page]:
        """Send a scan to all nodes, and return their pages once they include both quorums of every slot.

        If `by_share` is true, each node is asked only for its likely share of the page. That estimate is too low for a
        node that still has rows of slots that have moved away, so only the first scan of a page uses it.

        Raises NoQuorum if too few nodes respond.
        """
        brief = msgspec.structs.replace(scan, with_heads=scan.with_tombstones or not self._holds_all)
        own = asyncio.create_task(self._scan_at(self._node_id, scan, by_share))
        others = (node for node in self._nodes if node != self._node_id)
        scans = [own, *(asyncio.create_task(self._scan_at(node, brief, by_share)) for node in others)]
        responses: dict[str, _Page] = {}
        reasons: list[str] = []
        try:
            for finished in asyncio.as_completed(scans):
                node, outcome = await finished
                if isinstance(outcome, AmberioError):
                    reasons.append(f"{node}: {outcome}")
                    continue
                responses[node] = outcome
                if self._suffices(responses):
                    return (
                        responses
                        if brief.with_heads or self._node_id in responses
                        else responses | await self._late(own)
                    )
        finally:
            for task in scans:
                task.cancel()
        who = f"only {', '.join(responses)}" if responses else "none"
        raise NoQuorum(f"{who} of the nodes answered the list: {'; '.join(reasons)}")

    async def _late(self, own: asyncio.Task[tuple[str, _Page | AmberioError]]) -> dict[str, _Page]:
        """Wait briefly for this node's own scan, and return its page under this node's id.

        The result is empty if the disk fails or hangs. The merge then asks the other nodes for their heads.
        """
        await asyncio.wait((own,), timeout=OWN_DISK_S)
        response = own.result()[1] if own.done() else None
        return {self._node_id: response} if isinstance(response, _Page) else {}

    async def _scan_at(self, node: str, scan: wire.Scan, by_share: bool) -> tuple[str, _Page | AmberioError]:
        if by_share:
            scan = msgspec.structs.replace(scan, limit=_likely_most(scan.limit, self._shares.get(node, 1.0)))
        try:
            if node == self._node_id:
                rows = await respond_to_scan(self._queries, self._tracer, scan)
            else:
                rows = await self._peers.scan(node, scan, self._timing.step_s)
        except AmberioError as error:
            return node, error
        return node, _Page(scan, rows)

    def _response_of(self, node: str, page: _Page) -> _Response:
        scan, rows = page.scan, unpacked(page.rows)
        until = rows.end.encode() if rows.has_more else None
        if node not in self._has_only_own:
            rows = self._held_by(node, rows)
        ballots = {path: register.accepted for path, register in rows.registers}
        registers = dict(rows.registers) if scan.with_heads else {}
        return _Response(registers, rows.deletions, until, scan.with_tombstones, rows.event, ballots)

    def _held_by(self, node: str, rows: Rows) -> Rows:
        """Return the rows of the slots that a node still holds, omitting slots that have moved away from it."""
        registers = [row for row in rows.registers if node in self._locate(row[0])[1].nodes]
        deletions = [row for row in rows.deletions if node in self._locate(row[0])[1].nodes]
        return msgspec.structs.replace(rows, registers=registers, deletions=deletions)

    def _suffices(self, responses: dict[str, _Page]) -> bool:
        """Return whether a quorum of every replica set has responded.

        Many nodes may be missing if they share no replica set, for example a whole rack.
        """
        if sum(node not in responses for node in self._nodes) <= self._any_may_miss:
            return True  # without checking each of perhaps a thousand sets
        return all(group.is_quorum(responses) for group in self._replica_sets)

    async def _take_deletions(self, responses: dict[str, _Response], horizon: bytes | None) -> set[str]:
        """Return the paths whose deletion is chosen, because a quorum reports it with the same ballot.

        Other deletions are added to the registers of the responses, to be resolved like any disagreement. A node that
        did not report a deletion may have skipped it, and is asked whether it has that deletion.
        """
        reports = Counter(
            deletion
            for response in responses.values()
            for deletion in response.deletions
            if horizon is None or deletion[0].encode() <= horizon
        )
        uncertain = {deletion for deletion, count in reports.items() if count < self._quorum}
        if uncertain:
            missing = {node: sorted(uncertain.difference(response.deletions)) for node, response in responses.items()}
            calls = [self._having(node, deletions) for node, deletions in missing.items() if deletions]
            for having in await asyncio.gather(*calls):
                reports.update(having)
        chosen = {path for (path, _), count in reports.items() if count >= self._quorum}
        for response in responses.values():
            response.registers.update((path, Register(at, at)) for path, at in response.deletions if path not in chosen)
        return chosen

    async def _having(self, node: str, deletions: list[tuple[str, Ballot]]) -> list[tuple[str, Ballot]]:
        """Return the deletions that a node has accepted in slots that it still holds, or [] if it cannot be asked."""
        if node not in self._has_only_own:
            deletions = [row for row in deletions if node in self._locate(row[0])[1].nodes]
        try:
            if node == self._node_id:
                lacking = await self._queries.lacking(deletions)
            else:
                lacking = await self._peers.lacking(node, deletions, self._timing.step_s)
        except AmberioError:
            return []
        without = set(lacking)
        return [deletion for deletion in deletions if deletion[0] not in without]

    async def _resolve(self, paths: list[str], responses: dict[str, _Response]) -> list[tuple[str, Head | None]]:
        heads = _alike(responses.values(), self._quorum)
        unresolved = self._agree([path for path in paths if path not in heads], responses, heads)
        if unresolved:
            nodes = responses if len(unresolved) <= self.advanced.read_concurrency else self._nodes
            await self._fill_in(unresolved, responses, nodes)
            unresolved = self._agree(unresolved, responses, heads)
        for first in range(0, len(unresolved), self.advanced.read_concurrency):
            batch = unresolved[first : first + self.advanced.read_concurrency]
            heads.update(zip(batch, await asyncio.gather(*(self._reader.head(path) for path in batch)), strict=True))
        return [(path, heads[path]) for path in paths if path in heads]

    def _agree(self, paths: list[str], responses: dict[str, _Response], heads: dict[str, Head | None]) -> list[str]:
        """Add to `heads` each path on whose head a quorum agrees, and return the other paths."""
        unresolved = []
        for path in paths:
            agreed, head = _agreed(self._locate(path)[1], path, responses)
            if agreed:
                heads[path] = head
            else:
                unresolved.append(path)
        return unresolved

    async def _fill_in(self, paths: list[str], responses: dict[str, _Response], nodes: Collection[str]) -> None:
        """Ask replicas for their registers of the paths that they have not reported, and add those to `responses`.

        A node that fails contributes nothing.
        """
        for node in nodes:
            responses.setdefault(node, _Response({}, [], None, is_complete=False))
        missing: dict[str, list[str]] = {}
        for path in paths:
            for node in self._locate(path)[1].nodes:
                if node in responses and not responses[node].is_complete and path not in responses[node].registers:
                    missing.setdefault(node, []).append(path)
        pages = await asyncio.gather(*(self._at(node, paths) for node, paths in missing.items()))
        for (node, paths), rows in zip(missing.items(), pages, strict=True):
            found = dict(rows.registers)
            if not rows.has_more:
                found = {path: found.get(path, Register()) for path in paths}
            responses[node].registers.update(found)

    async def _at(self, node: str, paths: list[str]) -> Rows:
        try:
            if node == self._node_id:
                refuse_if_behind(self._queries)
                return await self._queries.at(paths)
            return await self._peers.at(node, paths, self._timing.step_s)
        except AmberioError:
            return Rows([], has_more=True)


def _likely_most(paths: int, share: float) -> int:
    """Return a likely upper bound on how many out of `paths` paths are on a node with this share of the slots.

    Paths are hashed to slots, so the number is binomial. In the rare case that the node has more, the page takes
    another round trip.
    """
    mean = paths * share
    return min(paths, ceil(mean + DEVIATIONS * (sqrt(mean) + 1)))


def _rest_of(page: _Page, lines: Iterable[bytes], agreed: Container[str]) -> _Page:
    """Return a page without the paths in `agreed`. Of a packed page, only the given `lines` are kept."""
    registers = [row for row in page.rows.registers if row[0] not in agreed] + registers_of(lines)
    deletions = [row for row in page.rows.deletions if row[0] not in agreed]
    return _Page(page.scan, Rows(registers, has_more=False, deletions=deletions))


def _alike(responses: Collection[_Response], quorum: int) -> dict[str, Head | None]:
    """Return, by path, the heads of the objects that a quorum reports at one ballot (spec: MayList).

    An object is omitted if no response has its head. Counting equal ballots is enough, because only the replicas of a
    path report it. `_agreed` would find the same heads at a much higher cost.
    """
    first = max(responses, key=lambda response: len(response.registers))
    found: Iterable[tuple[str, Register]]
    if sum(each.ballots == first.ballots for each in responses) >= quorum:
        found = first.registers.items()
    else:
        votes = Counter(chain.from_iterable(response.ballots.items() for response in responses))
        rows = chain.from_iterable(response.registers.items() for response in responses)
        found = ((path, register) for path, register in rows if votes[path, register.accepted] >= quorum)
    return {path: register.head for path, register in found if register.head and not register.head.deleted}


def _agreed(group: ReplicaSet, path: str, responses: dict[str, _Response]) -> tuple[bool, Head | None]:
    tally = read_tally(group)
    for node in group.nodes:
        response = responses.get(node)
        if response is None:
            continue
        register = response.registers.get(path)
        if register is None:
            if not response.is_complete:
                continue
            register = Register()
        tally.add(node, State(register.promised, register.accepted, register.head))
    if tally.decided is None:
        return False, None
    # a deletion may be reported by its ballot only
    return True, present(next((state.head for state in tally.decided[1].values() if state.head is not None), None))
