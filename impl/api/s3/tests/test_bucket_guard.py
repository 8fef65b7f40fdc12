"""The bucket guard under any order of steps that Hypothesis generates, over linearizable registers."""

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import msgspec
from hypothesis import example, given, settings
from hypothesis import strategies as st

from impl.base.errors import OutcomeUnknown
from impl.base.model import Head, Stored
from impl.base.s3_errors import BucketNotEmpty, NoSuchBucket, OperationAborted
from impl.protocol.change import apply
from impl.protocol.operations import NO_CONDITION, Change, Condition, Delete, Put
from impl.services.buckets.guard import BucketGuard, is_marked
from impl.services.recovery.guards import NoCheckpoint
from impl.services.rules import bucket as registers
from impl.services.rules.bucket import Bucket

NAME = "the-bucket"
KNOWN = NoSuchBucket | BucketNotEmpty | OperationAborted | OutcomeUnknown
OVERWRITTEN = [6, 6, 11, 5, 6, 7, 4, 1, 1, 1, 0, 1, 6, 8, 11, 1, 2, 2, 6, 4, 2, 9, 2, 11]
"""A schedule, found by TLC, in which a write finds its bucket recreated.

Before that, another write that found no bucket has overwritten the object.
"""

BOTH_GONE = [6, 10, 2, 2, 8, 3, 0, 3, 8, 8, 3]
"""A schedule in which two writes create versions of one key, find the bucket gone, and each undo their version."""


class _Written(msgspec.Struct, frozen=True):
    outcome: str
    generation: int
    etag: str | None = None
    version: int = 0


class _Page(msgspec.Struct, frozen=True):
    items: Sequence[tuple[str, Head]]
    next_after: str | None = None


class Registers:
    """Registers in memory. Every step waits until `order` selects its client from those that are waiting."""

    def __init__(self, order: list[int]) -> None:
        self.heads: dict[str, Head] = {}
        self._order = order
        self._waiting: list[asyncio.Future[None]] = []
        self._writes = 0

    async def _turn(self) -> None:
        turn: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waiting.append(turn)
        await turn

    async def run(self, *clients: Awaitable[object]) -> list[Any]:
        """Run these clients, one step at a time, until all are done."""
        everybody = asyncio.gather(*clients, return_exceptions=True)
        await asyncio.sleep(0)
        while not everybody.done():
            if self._waiting:
                chosen = self._order.pop() if self._order else 0
                turn = self._waiting.pop(chosen % len(self._waiting))
                if not turn.cancelled():
                    turn.set_result(None)
            await asyncio.sleep(0)
        return everybody.result()

    async def awaits_import(self, prefix: str) -> bool:
        return False

    async def head(self, path: str) -> Head | None:
        await self._turn()
        return self.heads.get(path)

    async def list(self, prefix: str, limit: int, after: str | None, include_deleted: bool, with_older: bool) -> _Page:
        await self._turn()
        live = [(path, head) for path, head in sorted(self.heads.items()) if versions_of(head)]
        return _Page([item for item in live if item[0].startswith(prefix)][:limit])

    async def write(
        self,
        path: str,
        stored: Stored,
        *,
        condition: Condition,
        attributes: Any = (),
        versioned: bool = False,
        **_: Any,
    ) -> _Written:
        await self._turn()
        return self._apply(
            path, Put(None, condition, etag=stored.etag, body=b"", attributes=attributes, versioned=versioned)
        )

    async def delete(self, path: str, *, condition: Condition, write_id: str | None, version: int = 0) -> _Written:
        await self._turn()
        return self._apply(path, Delete(None, condition, version=version))

    def _apply(self, path: str, change: Change) -> _Written:
        self._writes += 1
        result = apply(msgspec.structs.replace(change, write_id=f"w{self._writes}"), self.heads.get(path))
        if result.head is not None:
            self.heads[path] = result.head
        applied = result.applied
        return _Written(result.outcome, result.head.generation if result.head else 0, None, _version(applied))


def _version(applied: Any) -> int:
    return applied.version if applied is not None else 0


def versions_of(head: Head) -> set[int]:
    """Return the ids of all versions in a head."""
    current = set() if head.deleted and not head.marker else {head.version}
    return current | {version.id for version in head.older}


async def create(node: Registers, token: str) -> None:
    bucket = Bucket(NAME, 1, "me", "here", creation_id=token)
    stored = Stored(b"", (), 0, token)
    await node.write(
        registers.path_of(NAME), stored, condition=Condition("absent"), attributes=registers.attributes(bucket)
    )


async def put(node: Registers, guard: BucketGuard, key: str, token: str, versioned: bool = False) -> tuple[str, int]:
    """Take the steps of PutObject, and return the path and version once the write is acknowledged."""
    head = await node.head(registers.path_of(NAME))
    if head is None or head.deleted:
        raise NoSuchBucket()
    bucket = registers.of_head(NAME, head)
    path = f"{NAME}/{key}"
    written: Any = await node.write(path, Stored(b"", (), 0, token), condition=NO_CONDITION, versioned=versioned)
    await guard.revalidate(bucket, path, written, token)
    return path, written.version


Clients = Callable[[Registers, BucketGuard], Sequence[Awaitable[object]]]


def played(order: list[int], clients: Clients) -> tuple[Registers, list[Any]]:
    async def play() -> tuple[Registers, list[Any]]:
        node = Registers(order)
        guard = BucketGuard(node, NoCheckpoint().release_name)  # type: ignore[arg-type]  # a double
        await node.run(create(node, "first"))
        return node, await node.run(*clients(node, guard))

    return asyncio.run(play())


@settings(max_examples=600, deadline=None)
@given(
    st.lists(st.integers(0, 11), max_size=80),
    st.integers(1, 4),
    st.integers(1, 2),
    st.integers(1, 2),
    st.booleans(),
    st.booleans(),
)
@example(OVERWRITTEN, 2, 1, 1, True, False)
@example(BOTH_GONE, 2, 1, 1, False, True)
def test_acknowledged_writes_and_their_bucket_survive_concurrent_bucket_deletions(
    order: list[int], writers: int, keys: int, deleters: int, again: bool, versioned: bool
) -> None:
    def clients(node: Registers, guard: BucketGuard) -> Sequence[Awaitable[object]]:
        started: list[Awaitable[object]] = [
            put(node, guard, f"k{at % keys}", f"put{at}", versioned) for at in range(writers)
        ]
        started += [guard.delete(NAME, f"delete{at}") for at in range(deleters)]
        return [*started, create(node, "second")] if again else started

    node, results = played(list(order), clients)
    for result in results:
        assert result is None or isinstance(result, tuple | KNOWN), result
    acknowledged = {result for result in results if isinstance(result, tuple)}
    there = {
        (path, version) for path, head in node.heads.items() if path.startswith(NAME) for version in versions_of(head)
    }
    in_doubt = any(isinstance(result, OutcomeUnknown) for result in results)
    assert there >= acknowledged if in_doubt else there == acknowledged
    assert not (acknowledged and node.heads[registers.path_of(NAME)].deleted)


@settings(max_examples=300, deadline=None)
@given(st.lists(st.integers(0, 11), max_size=60), st.integers(1, 2), st.booleans())
def test_a_late_delete_never_deletes_a_recreated_bucket(order: list[int], late: int, writes: bool) -> None:
    """A delete of the first bucket may arrive or resume after another client has deleted and recreated it."""

    def clients(node: Registers, guard: BucketGuard) -> Sequence[Awaitable[object]]:
        async def make_again() -> None:
            await guard.delete(NAME, "d", "first")
            await create(node, "second")

        deletes = [guard.delete(NAME, f"late{at}", "first") for at in range(late)]
        return [make_again(), *deletes, *([put(node, guard, "k", "p")] if writes else [])]

    node, results = played(list(order), clients)
    assert all(isinstance(result, KNOWN | None | tuple) for result in results), results
    bucket = node.heads[registers.path_of(NAME)]
    if results[0] is None:
        assert not bucket.deleted and registers.of_head(NAME, bucket).creation_id == "second"


def test_the_next_write_clears_the_deletion_mark_of_a_crashed_delete_bucket() -> None:
    async def play() -> None:
        node = Registers([])
        guard = BucketGuard(node, NoCheckpoint().release_name)  # type: ignore[arg-type]  # as above
        await node.run(create(node, "first"))
        deleter = asyncio.ensure_future(guard.delete(NAME, "d"))
        while not is_marked(node.heads[registers.path_of(NAME)]):
            await node.run(asyncio.sleep(0))
        deleter.cancel()
        await node.run(put(node, guard, "k", "p"))
        bucket = node.heads[registers.path_of(NAME)]
        assert not is_marked(bucket)
        assert registers.of_head(NAME, bucket).creation_id == "first"

    asyncio.run(play())


def test_deleting_a_non_empty_bucket_leaves_no_deletion_mark() -> None:
    def clients(node: Registers, guard: BucketGuard) -> Sequence[Awaitable[object]]:
        async def one_after_the_other() -> None:
            await put(node, guard, "k", "p")
            await guard.delete(NAME, "d")

        return [one_after_the_other()]

    node, results = played([], clients)
    assert isinstance(results[0], BucketNotEmpty)
    assert not is_marked(node.heads[registers.path_of(NAME)])
