"""Listings that skip tombstones are correct for any state of the replicas, whichever replicas respond."""

import asyncio
from types import SimpleNamespace
from typing import Any, Final, cast

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.errors import PeerError
from impl.base.model import NO_BALLOT, Ballot, Head, Register, ReplicaSet, Rows
from impl.cluster.peers import Peers
from impl.cluster.wire import Scan
from impl.config.limits import ADVANCED_DEFAULTS
from impl.node.coordinator.lister import Lister
from impl.node.coordinator.reader import Reader
from impl.node.replica.deletions import DeletionAgreement
from impl.node.tests.rig import context_of, seen_by

NODES: Final = ("n1", "n2", "n3")
GROUP: Final = ReplicaSet(NODES, 2)
NEVER: Final = Register()


def register(round: int, is_live: bool) -> Register:
    """Return the register of a replica that accepted an object or a tombstone in the given round."""
    head = Head(round, not is_live, "e" if is_live else None, 0, "text/plain", 0, None, (), ())
    return Register(Ballot(round, "n1"), Ballot(round, "n1"), head)


class Path(msgspec.Struct, frozen=True):
    """The registers of one path on three nodes, and the allowed answers to whether the object exists.

    `may_be_live` has both True and False while a write that changes the answer is pending.
    """

    held: tuple[Register, Register, Register]
    may_be_live: frozenset[bool]


@st.composite
def paths(draw: st.DrawFn) -> Path:
    """Draw a path whose chosen state is on two replicas. The third has the same, an older, a newer or no state.

    Alternatively, one of the two has since accepted a state that is not chosen yet, and the third has nothing.
    """
    chosen, other = register(5, draw(st.booleans())), register(draw(st.sampled_from((3, 7))), draw(st.booleans()))
    held = draw(st.permutations((chosen, chosen, draw(st.sampled_from((chosen, other, NEVER))))))
    if draw(st.booleans()):
        held = draw(st.permutations((chosen, register(7, draw(st.booleans())), NEVER)))
    newest = max(held, key=lambda each: each.accepted)
    may_be_live = {not state.is_tombstone for state in (chosen, newest)}
    return Path((held[0], held[1], held[2]), frozenset(may_be_live))


class Store:
    """One node's registers for a few paths, named by their index; `agreed` are those that lists may skip."""

    behind: frozenset[int] = frozenset()

    def __init__(self, of: list[Path], number: int) -> None:
        self.rows = {f"{at:04}": path.held[number] for at, path in enumerate(of) if path.held[number].accepted}
        self.agreed: set[str] = set()

    async def scan(
        self, prefix: str, after: str | None, limit: int, with_older: bool, with_tombstones: bool, with_heads: bool
    ) -> Rows:
        """Scan as scans.py does."""
        left = [row for row in sorted(self.rows.items()) if row[0] > (after or "") and row[0] not in self.agreed]
        found = [row for row in left if with_tombstones or not row[1].is_tombstone]
        has_more, found = len(found) >= limit, found[:limit]
        found = found if with_heads else [(path, Register(row.accepted, row.accepted)) for path, row in found]
        deletions = [(path, row.accepted) for path, row in left if row.is_tombstone and not with_tombstones]
        return Rows(found, has_more, [row for row in deletions if not has_more or row[0] <= found[-1][0]])

    async def at(self, paths: list[str]) -> Rows:
        return Rows([(path, self.rows[path]) for path in paths if path in self.rows], has_more=False)

    async def lacking(self, deletions: list[tuple[str, Ballot]]) -> list[str]:
        has = {path: row.accepted for path, row in self.rows.items() if row.is_tombstone}
        return [path for path, ballot in deletions if has.get(path) != ballot]

    async def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        fresh = ((path, row.accepted) for path, row in sorted(self.rows.items()) if row.is_tombstone and path > after)
        return [row for row in fresh if row[0] not in self.agreed][:limit]

    async def agree_on_deletions(self, agreed: list[tuple[str, Ballot]]) -> None:
        self.agreed |= {path for path, _ in agreed}


class Replicas:
    """Nodes with their registers for these paths. Only the `responding` ones reply, the scan of the `slow` one last.

    `messages` has the kinds of the messages between nodes, and `read` the paths that had to be read.
    """

    def __init__(self, of: list[Path], responding: set[str], slow: str = "") -> None:
        self.stores: dict[str, Any] = {node: Store(of, number) for number, node in enumerate(NODES)}
        self.responding = responding
        self.messages: list[str] = []
        self.read: list[str] = []
        self._slow = slow

    async def scan(self, node: str, request: Scan, timeout_s: float) -> Rows:
        self.messages.append("scan")
        for _ in range(20 if node == self._slow else 0):
            await asyncio.sleep(0)
        rows: Rows = await self._store(node).scan(*msgspec.structs.astuple(request)[:6])
        return rows

    async def at(self, node: str, paths: list[str], timeout_s: float) -> Rows:
        self.messages.append("at")
        rows: Rows = await self._store(node).at(paths)
        return rows

    async def lacking(self, node: str, deletions: list[tuple[str, Ballot]], timeout_s: float) -> list[str]:
        self.messages.append("have")
        lacking: list[str] = await self._store(node).lacking(deletions)
        return lacking

    def report_chosen(self, node: str, deletions: list[tuple[str, Ballot]]) -> None:
        """Ignore the report, because the test decides which nodes mark deletions as agreed."""

    async def head(self, path: str) -> Head | None:
        """Simulate a quorum read: record the path, and return the newest head among the responding nodes."""
        self.read.append(path)
        newest = max(
            (self.stores[node].rows.get(path, NEVER) for node in self.responding), key=lambda row: row.accepted
        )
        return newest.head if newest.accepted != NO_BALLOT else None

    def _store(self, node: str) -> Any:
        if node not in self.responding:
            raise PeerError(f"{node} is away")
        return self.stores[node]


def listed(replicas: Replicas, marking: set[str], is_hasty: bool = False) -> set[str]:
    """Return the paths that the first responding node lists, after the nodes in `marking` ran `mark_deletions`."""

    async def scenario() -> set[str]:
        for node in sorted(marking):
            await mark_deletions(replicas, node, is_hasty)
        replicas.messages.clear()
        return await all_pages(replicas, min(replicas.responding))

    return asyncio.run(scenario())


async def mark_deletions(replicas: Replicas, node: str, is_hasty: bool) -> None:
    """Mark a node's chosen tombstones as agreed, so that its listings skip them.

    If `is_hasty` is true, all its tombstones are marked, without asking the other replicas.
    """
    store, peers = replicas.stores[node], cast(Peers, replicas)
    clock: Any = SimpleNamespace(sleep=lambda _: asyncio.sleep(0))
    agreement = DeletionAgreement(context_of(topology=seen_by(node, GROUP), queries=store, peers=peers, clock=clock))
    if is_hasty:
        await store.agree_on_deletions(await store.fresh_deletions("", 100))
    await agreement.run_pass()


async def all_pages(replicas: Replicas, node: str) -> set[str]:
    """Return all paths that a node lists, in pages of two."""
    store, reader, peers = replicas.stores[node], cast(Reader, replicas), cast(Peers, replicas)
    lister = Lister(context_of(topology=seen_by(node, GROUP), queries=store, peers=peers), reader)
    found, after = set(), None
    while True:
        page = await lister.page("", 2, after, include_deleted=False)
        found |= {path for path, _ in page.items}
        after = page.next_after
        if after is None:
            return found


some_nodes = st.sets(st.sampled_from(NODES))


@settings(max_examples=200, deadline=None)
@given(st.lists(paths(), max_size=8), some_nodes, st.sampled_from((*({*NODES} - {node} for node in NODES), {*NODES})))
def test_a_list_that_skips_tombstones_shows_the_chosen_state(
    of: list[Path], marking: set[str], responding: set[str]
) -> None:
    found = listed(Replicas(of, responding), marking)
    for at, path in enumerate(of):
        assert (f"{at:04}" in found) in path.may_be_live


def test_a_list_reads_a_path_whose_deletion_is_not_chosen_yet() -> None:
    """The object was acknowledged, and a read that misses the one replica with the tombstone would find it alive."""
    pending = Path((register(5, True), register(7, False), NEVER), frozenset({True, False}))
    for is_hasty, read in ((False, ["0000"]), (True, [])):
        replicas = Replicas([pending], {"n2", "n3"})
        assert listed(replicas, {"n2"}, is_hasty) == set()
        assert replicas.read == read, "a read has the deletion chosen before a client hears of it"


DELETED: Final = Path((register(7, False),) * 3, frozenset({False}))
STALE_AT_N3: Final = Path((register(7, False), register(7, False), register(5, True)), frozenset({False}))


@settings(max_examples=20, deadline=None)
@given(st.integers(1, 300), some_nodes)
def test_a_list_sends_no_message_for_each_path_that_was_just_deleted(count: int, marking: set[str]) -> None:
    """If only some replicas know yet that the deletions are chosen, the others are asked about all of them at once."""
    replicas = Replicas([DELETED] * count, {*NODES})
    assert listed(replicas, marking) == set()
    assert (replicas.read, replicas.messages[:2]) == ([], ["scan", "scan"])
    assert len(replicas.messages) <= (2 if len(marking) in (0, 3) else 4)


def test_a_replica_that_missed_many_deletions_costs_no_read_of_each() -> None:
    replicas = Replicas([STALE_AT_N3] * (2 * ADVANCED_DEFAULTS.list_page_paths), {*NODES}, slow="n2")
    assert listed(replicas, set()) == set()
    assert len(replicas.read) <= ADVANCED_DEFAULTS.read_concurrency and len(replicas.messages) < 50


def test_all_chosen_deletions_are_reported_to_replicas_at_once() -> None:
    reports: list[tuple[str, int]] = []
    peers: Any = SimpleNamespace(report_chosen=lambda node, deletions: reports.append((node, len(deletions))))
    clock: Any = SimpleNamespace(sleep=lambda _: asyncio.sleep(0))

    async def scenario() -> set[str]:
        store: Any = Store([DELETED] * 3, 0)
        agreement = DeletionAgreement(
            context_of(topology=seen_by("n1", GROUP), queries=store, peers=peers, clock=clock)
        )
        for path, row in store.rows.items():
            agreement.chosen(path, row.accepted)
        await agreement.until_chosen()
        await agreement.send()
        left: set[str] = {*store.rows} - store.agreed
        return left

    assert asyncio.run(scenario()) == set()
    assert reports == [("n2", 3), ("n3", 3)]


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_deletion_is_not_marked_because_of_a_reply_from_before_a_disk_was_lost(is_lost: bool) -> None:
    async def lacking(node: str, deletions: list[tuple[str, Ballot]], timeout_s: float) -> list[str]:
        if is_lost:
            agreement._fence.advance()
        return []

    store: Any = Store([DELETED], 0)
    peers: Any = SimpleNamespace(lacking=lacking, report_chosen=lambda node, deletions: None)
    clock: Any = SimpleNamespace(sleep=lambda _: asyncio.sleep(0))
    agreement = DeletionAgreement(context_of(topology=seen_by("n1", GROUP), queries=store, peers=peers, clock=clock))
    asyncio.run(agreement.run_pass())
    assert bool(store.agreed) != is_lost


def test_a_deletion_on_a_node_that_has_lost_the_slot_does_not_count() -> None:
    """The deletion reached only n1 and n0 while the slot moved between them, so n2 and n3 still have the object."""
    live, deleted = register(5, is_live=True), register(7, is_live=False)
    replicas = Replicas([Path((deleted, live, live), frozenset({True}))], {"n0", *NODES})
    replicas.stores["n0"] = replicas.stores["n1"]
    topology = seen_by("n1", GROUP)
    topology.epoch, topology.nodes = 3, ["n0", *NODES]
    reader, peers = cast(Reader, replicas), cast(Peers, replicas)
    lister = Lister(context_of(topology=topology, queries=replicas.stores["n1"], peers=peers), reader)
    page = asyncio.run(lister.page("", 10, None, include_deleted=False))
    assert page.items or replicas.read, "it is left out, though nothing has had the deletion chosen"
