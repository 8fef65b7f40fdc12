"""Conformance tests of paged queries and listings, for every implementation of `impl/storage/store.py`."""

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from hypothesis import given, settings
from hypothesis import strategies as st

from impl.base.model import (
    NO_BALLOT,
    NOTHING_AFTER,
    Ballot,
    PartRef,
    Quarantine,
    Register,
    Unshipped,
)
from impl.protocol.acceptor import AcceptorStep, on_accept
from impl.protocol.messages import Accept
from impl.storage.listing import without_body
from impl.storage.steps import Decide
from impl.storage.store import Store
from impl.storage.tests.engines import SLOTS, OpenStore, every_engine, play, scratch, slot
from impl.storage.tests.rig import accepting, head, preparing

PAGES_MAX: Final = 1000
AT: Final = Ballot(3, "n1")
PART: Final = PartRef("d" * 64, 100_000)
WHOLE: Final = head(3, b"body")
PREFIX: Final = "a"
REFUSED: Final = Quarantine("access denied", 1)
KINDS: Final = {
    "promised": Register(AT),
    "accepted": Register(AT, AT, WHOLE),
    "with parts": Register(AT, AT, msgspec.structs.replace(WHOLE, body=None, parts=(PART,))),
    "deleted": Register(AT, AT, head(3, None, deleted=True)),
    "archived": Register(AT, AT, WHOLE, archived=3),
    "finalized": Register(AT, AT, WHOLE, archived=3, is_finalized=True),
    "written since": Register(AT, AT, WHOLE, archived=2, is_finalized=True),
    "refused": Register(AT, AT, WHOLE, quarantined=REFUSED),
}


def unbodied(register: Register) -> Register:
    return register if register.head is None else msgspec.structs.replace(register, head=without_body(register.head))


def expected(registers: dict[str, Register]) -> dict[str, list[object]]:
    """Return the expected rows of each paged query over these registers, by the query's name."""
    rows = sorted(registers.items(), key=lambda row: row[0].encode())
    waiting = [(path, register) for path, register in rows if register.waits_for_origin]
    return {
        "scan": [(path, unbodied(register)) for path, register in rows],
        "scan of a prefix": [(path, unbodied(register)) for path, register in rows if path.startswith(PREFIX)],
        "accepted": [(path, register.accepted) for path, register in rows if register.accepted],
        "known": [path for path, _ in rows],
        "with parts": [(path, slot(path)) for path, register in rows if register.head and register.head.parts],
        "tombstones": [(path, unbodied(register)) for path, register in rows if register.is_tombstone],
        "fresh deletions": [(path, register.accepted) for path, register in rows if register.is_tombstone],
        "unshipped": [
            Unshipped(WHOLE.updated_at_ms, path, slot(path), reg.head.size_bytes) for path, reg in waiting if reg.head
        ],
        "unfinalized": [(path, reg.archived) for path, reg in rows if reg.archived and not reg.is_finalized],
        "quarantined": [(path, register.quarantined) for path, register in rows if register.quarantined],
    }


async def paged(store: Store, limit: int) -> dict[str, list[object]]:
    """Read all pages of each query, and return the rows by the query's name."""
    found: dict[str, list[object]] = {name: [] for name in expected({})}
    everywhere = range(SLOTS)

    async def follow(name: str, turn: Callable[[str], Awaitable[tuple[list[object], str | None]]]) -> None:
        after: str | None = ""
        for _ in range(PAGES_MAX):
            assert after is not None
            page, after = await turn(after)
            found[name] += page
            if after is None:
                return
        raise AssertionError(f"{name} does not end")

    async def scan(after: str, prefix: str = "") -> tuple[list[object], str | None]:
        rows = await store.queries.scan(prefix, after or None, limit)
        return list(rows.registers), rows.end if rows.has_more else None

    async def accepted(after: str) -> tuple[list[object], str | None]:
        page = await store.queries.accepted_page(everywhere, after, limit)
        return list(page.ballots), page.next_after

    async def known(after: str) -> tuple[list[object], str | None]:
        paths, end = await store.queries.known_page(everywhere, after, limit)
        return list(paths), end

    async def with_parts(after: str) -> tuple[list[object], str | None]:
        page = await store.queries.registers_with_parts(after, limit)
        return [(path, slot) for path, slot, _ in page.registers], page.next_after

    async def tombstones(after: str) -> tuple[list[object], str | None]:
        page = await store.queries.tombstones(after, limit)
        return [(row.path, row.register) for row in sorted(page.intact, key=lambda row: row.path)], page.next_after

    await follow("tombstones", tombstones)
    await follow("scan", scan)
    await follow("scan of a prefix", partial(scan, prefix=PREFIX))
    await follow("accepted", accepted)
    await follow("known", known)
    await follow("with parts", with_parts)
    for name, query in (
        ("fresh deletions", store.queries.fresh_deletions),
        ("unfinalized", store.queries.unfinalized),
        ("quarantined", store.queries.quarantined),
    ):
        last = ""
        while page := await query(last, limit):
            found[name] += page
            last = page[-1][0]
    oldest = NOTHING_AFTER
    while waiting := await store.queries.unshipped(oldest, limit):
        found["unshipped"] += waiting
        oldest = waiting[-1].stamp, waiting[-1].path
    return found


async def fill(store: Store, registers: dict[str, Register]) -> None:
    async def put(path: str, register: Register) -> None:
        await store.registers.apply(path, slot(path), lambda _: AcceptorStep(register, True, None))

    await asyncio.gather(*(put(path, register) for path, register in registers.items()))


@every_engine
@settings(max_examples=25, deadline=None)
@given(
    kinds=st.dictionaries(st.text("ab/é", min_size=1, max_size=4), st.sampled_from(sorted(KINDS)), max_size=20),
    limit=st.integers(1, 7),
)
def test_each_paged_query_returns_its_rows_once_and_in_order(
    engine: OpenStore, kinds: dict[str, str], limit: int
) -> None:
    registers = {path: KINDS[kind] for path, kind in kinds.items()}

    async def scenario(store: Store) -> None:
        await fill(store, registers)
        wanted = expected(registers)
        assert await paged(store, limit) == wanted
        backlog = store.registers.backlog
        assert (backlog.registers, backlog.quarantined) == (len(wanted["unshipped"]), len(wanted["quarantined"]))
        assert set(store.registers.digests.all()) == {
            slot(path) for path, register in registers.items() if register.accepted
        }

    with scratch() as directory:
        play(engine, directory, scenario)


def deleting(path: str, round: int) -> Decide:
    deleted = head(round, None, deleted=True)
    return partial(on_accept, request=Accept(path, Ballot(round, "n1"), deleted, NO_BALLOT))


async def listed(store: Store) -> tuple[list[str], list[str]]:
    """Scan a store, and return the live paths and the paths whose deletions are not known to be chosen."""
    rows = await store.queries.scan("", None, 100, with_tombstones=False)
    return [path for path, _ in rows.registers], [path for path, _ in rows.deletions]


@every_engine
def test_scans_skip_only_agreed_deletions_and_only_until_the_path_is_written_again(
    engine: OpenStore, tmp_path: Path
) -> None:
    async def agree(store: Store) -> None:
        for path in ("a", "b", "c"):
            await store.registers.apply(path, slot(path), accepting(path, 1))
        await store.registers.apply("b", slot("b"), deleting("b", 2))
        assert await listed(store) == (["a", "c"], ["b"])
        assert await store.queries.fresh_deletions("", 10) == [("b", Ballot(2, "n1"))]
        asked = [("a", Ballot(1, "n1")), ("b", Ballot(1, "n1")), ("b", Ballot(2, "n1")), ("d", NO_BALLOT)]
        assert sorted(await store.queries.lacking(asked)) == ["a", "b", "d"]
        await store.queries.agree_on_deletions([("b", Ballot(1, "n1")), ("a", Ballot(1, "n1"))])
        assert await listed(store) == (["a", "c"], ["b"]), "that was about what was there before"
        await store.queries.agree_on_deletions([("b", Ballot(2, "n1"))])
        assert await listed(store) == (["a", "c"], []) and await store.queries.fresh_deletions("", 10) == []
        await store.registers.apply("b", slot("b"), preparing("b", 5))
        assert await listed(store) == (["a", "c"], []), "a promise changes nothing of what is accepted"
        assert len((await store.queries.scan("", None, 100)).registers) == 3

    async def write_again(store: Store) -> None:
        assert await listed(store) == (["a", "c"], [])
        await store.registers.apply("b", slot("b"), deleting("b", 6))
        assert await listed(store) == (["a", "c"], ["b"])
        await store.registers.apply("b", slot("b"), accepting("b", 7))
        assert await listed(store) == (["a", "b", "c"], [])

    play(engine, tmp_path, agree, write_again)
