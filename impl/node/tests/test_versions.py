"""A head with an index behaves as one that holds all its versions, however flushes, loads and reads interleave."""

import asyncio
import random
from contextlib import suppress
from typing import cast

import msgspec
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.base.errors import NoQuorum, OutcomeUnknown
from impl.base.model import NULL_VERSION, VERSION_ID_MAX, VERSIONS_START, WHOLE_OBJECT, Head, Version, present, vacant
from impl.config.limits import AdvancedSettings
from impl.node.interface import Listing, Node
from impl.node.store import Confirm
from impl.node.versions.flusher import Flusher
from impl.node.versions.reading import head_with, load_for, register_of, resuming_position, versions_of
from impl.protocol.change import Result, apply, lacks_version
from impl.protocol.operations import Amend, Change, Delete, Mark, Put, Write
from impl.protocol.versions import without_body

PATH = "bucket/key"


class Registers:
    """Linearizable registers that randomly stall, fail and collect tombstones.

    `plain` is the model: the head of each generation, with all its versions inline.
    """

    def __init__(self, seed: int, versions_max: int, failure_rate: float = 0.0) -> None:
        self.rng = random.Random(seed)
        self.advanced = AdvancedSettings(head_versions_max=versions_max, list_page_paths=3)
        self.node = cast(Node, self)
        self.failure_rate = failure_rate
        self.heads: dict[str, Head | None] = {}
        self.plain: list[Head | None] = [None]
        self.written_bytes = 0

    async def head(self, path: str) -> Head | None:
        await self._stall()
        head = present(self.heads.get(path))
        await self._stall()
        return head

    async def list(self, prefix: str, limit: int, after: str, include_deleted: bool) -> Listing:
        await self._stall()
        live = [(path, head) for path, head in sorted(self.heads.items()) if head and not head.deleted]
        found = [item for item in live if item[0].startswith(prefix) and item[0] > after]
        await self._stall()
        return Listing(found[:limit], found[limit - 1][0] if len(found) > limit else None)

    async def propose(self, path: str, change: Change, confirm: Confirm | None) -> Result:
        await self._stall()
        if (found := self.heads.get(path)) and found.is_vacant and confirm:
            await confirm()
        if self.rng.random() < self.failure_rate or self.heads.get(path) != found:
            raise NoQuorum("lost")
        result = self._apply(path, change)
        if path != PATH and result.head and not result.head.version_ids and self.rng.random() < 0.5:
            self.heads[path] = vacant(result.head.generation)
        if self.rng.random() < self.failure_rate:
            raise OutcomeUnknown("lost")
        return result

    async def change(self, change: Write) -> None:
        expected = change
        while lacks_version(change, self.heads.get(PATH)):
            change = replace(change, load=await load_for(self.node, PATH, change))
        result, plain = self._apply(PATH, change), apply(expected, self.plain[-1])
        assert (result.outcome, result.applied) == (plain.outcome, plain.applied)
        assert _shown(result.head) == _shown(plain.head)
        if plain.outcome == "applied":
            self.plain.append(plain.head)
        await Flusher(self.node, self.propose).after_write(PATH, result.head)

    async def step(self, name: str) -> None:
        ids = self.plain[-1].version_ids if self.plain[-1] else ()
        version = self.rng.choice((*ids[-2:], *ids[:2], NULL_VERSION, self.rng.randrange(len(self.plain) + 2)))
        match self.rng.choice(("put", "put", "put", "mark", "delete", "delete", "whole", "amend", "read", "flush")):
            case "put":
                await self.change(Put(name, etag=name, body=name.encode(), versioned=self.rng.random() < 0.8))
            case "mark":
                await self.change(Mark(name, versioned=self.rng.random() < 0.8))
            case "delete":
                await self.change(Delete(name, version=version))
            case "whole":
                await self.change(Delete(name, version=WHOLE_OBJECT))
            case "amend":
                await self.change(Amend(name, version=version, attributes=(("tag", name),)))
            case "read" if head := await head_with(self.node, PATH, version):
                assert _shown(head.at(version)) == _shown(cast(Head, self.plain[head.generation]).at(version))
            case "flush" if head := await self.head(PATH):
                with suppress(NoQuorum, OutcomeUnknown):
                    await Flusher(self.node, self.propose).flush(PATH, head, everything=True)

    def _apply(self, path: str, change: Change) -> Result:
        result = apply(change, self.heads.get(path))
        self.heads[path] = result.head
        self.written_bytes += len(msgspec.msgpack.encode(result.head))
        return result

    async def _stall(self) -> None:
        for _ in range(self.rng.choices((0, 1, 100), (20, 10, 1))[0]):
            await asyncio.sleep(0)


def _shown(head: Head | None) -> Version | None:
    return without_body(head.current) if head and head.current else None


@given(st.integers(), st.integers(1, 4), st.sampled_from((0.0, 0.1)))
def test_concurrent_changes_and_reads_see_the_versions_of_a_plain_head(seed: int, most: int, failures: float) -> None:
    store = Registers(seed, most, failures)

    async def client(name: int) -> None:
        for number in range(40):
            await store.step(f"{name}-{number}")

    async def run() -> None:
        await asyncio.gather(*map(client, range(4)))
        expected, store.failure_rate = cast(Head, store.plain[-1]).versions[::-1], 0.0
        before = cast(Head, store.heads[PATH])
        after = cast(Head, await Flusher(store.node, store.propose).flush(PATH, before, everything=True))
        for head in (before, after):
            listed = [without_body(version) async for version in versions_of(store.node, PATH, head)]
            assert listed == list(map(without_body, expected))
        for version in expected:
            register = await register_of(store.node, PATH, replace(after, version=version.id))
            assert register.body == (version.body or b"")
        registers = [head for path, head in store.heads.items() if path.startswith(VERSIONS_START)]
        assert sum(bool(head and not head.deleted) for head in registers) == len(expected), "none is left behind"

    asyncio.run(run())


@given(st.lists(st.booleans(), min_size=1, max_size=9), st.sets(st.integers(1, 9)), st.sampled_from((1, 3, 99)))
def test_deleting_versions_while_listing_them_skips_no_version(
    versioned: list[bool], doomed: set[int], most: int
) -> None:
    store = Registers(0, most)

    async def run() -> None:
        for number, is_versioned in enumerate(versioned):
            await store.change(Put(str(number), etag="e", versioned=is_versioned))
        expected, listed = cast(Head, store.plain[-1]).version_ids[::-1], list[int]()
        while head := store.heads[PATH]:
            below = await resuming_position(store.node, PATH, head, listed[-1]) if listed else VERSION_ID_MAX
            if not (rest := [version.id async for version in versions_of(store.node, PATH, head, below)]):
                break
            listed.append(rest[0])
            if rest[0] in doomed:
                await store.change(Delete(f"delete {rest[0]}", version=rest[0]))
        assert tuple(dict.fromkeys(listed)) == expected
        assert list(filter(None, listed)) == list(filter(None, expected))

    asyncio.run(run())


def test_a_write_costs_no_more_after_many_versions() -> None:
    store = Registers(0, 8)

    async def bytes_of(numbers: range) -> int:
        store.written_bytes = 0
        for number in numbers:
            await store.change(Put(f"{number:9}", etag="e" * 32, versioned=True))
        return store.written_bytes

    _, early, _, late = (asyncio.run(bytes_of(range(*span))) for span in ((16,), (16, 48), (48, 1200), (1200, 1232)))
    assert late < 1.2 * early


def test_a_head_that_holds_all_its_versions_is_shortened_by_the_next_write() -> None:
    store = Registers(0, 8)
    for number in range(300):
        store.plain.append(apply(Put(str(number), etag="e", versioned=number != 7), store.plain[-1]).head)
    store.heads[PATH] = store.plain[-1]

    async def ids_after_a_write() -> list[int]:
        await store.change(Mark("last", versioned=True))
        return [version.id async for version in versions_of(store.node, PATH, cast(Head, store.heads[PATH]))]

    assert asyncio.run(ids_after_a_write()) == [*range(301, 8, -1), NULL_VERSION, *range(7, 0, -1)]
    assert not cast(Head, store.heads[PATH]).older
