"""Fetches the fewest shards that yield the wanted ones, avoiding holders that are down, slow or missing a shard.

The shards are first requested where they are expected. If one is not there, all nodes are asked what they have, because
after a membership change a shard need not be where a writer would put it today.

A reader may need only a range of each wanted shard. Decoding needs whole shards, so as soon as any other shard is
requested, those of which only a range was fetched are requested again.
"""

import asyncio
from collections.abc import Collection, Coroutine, Iterable, Mapping
from typing import Any, Final

from impl.base.errors import AmberioError, ChecksumMismatch, NeverWritten, NoQuorum
from impl.base.model import PartRef
from impl.bodies import codec, shard
from impl.bodies.shard import Piece
from impl.node.erasure.calls import FindShards, FoundShards, StripeQuery
from impl.node.erasure.holders import Holders
from impl.protocol.striping import Copy, sources

HEDGE_S: Final = 0.25
"""The time without any response after which other shards are requested in place of those still awaited."""


class Gathering:
    """A single attempt to fetch enough shards of a stripe from the nodes that hold them.

    `expected` has the (node, shard index) pairs to try first. `spans` has the offsets that are needed of each wanted
    shard, by default all. After `run`, `was_hedged` is true if extra shards were requested because a node was slow, and
    `has_missed` is true if a node lacked its shard.
    """

    def __init__(
        self, holders: Holders, slot: int, stripe: PartRef, expected: Iterable[Copy], spans: Mapping[int, range] = {}
    ) -> None:
        self._holders = holders
        self._slot = slot
        self._stripe = stripe
        self._code = shard.code_of(stripe)
        self._untried = dict.fromkeys(expected)
        self._tried: set[Copy] = set()
        self._whole = range(codec.shard_bytes(self._code, stripe.size_bytes))
        self._spans = spans
        self._is_decoding = False
        self._got: dict[int, tuple[Copy, Piece]] = {}  # whole shards
        self._cut: dict[int, tuple[Copy, Piece]] = {}  # the needed range of each shard
        self._pending: dict[asyncio.Task[None], int | None] = {}  # the shard that each fetches; None if it searches
        self._slow: set[asyncio.Task[None]] = set()
        self._has_searched = False
        self._failures: list[AmberioError] = []
        self.was_hedged = False
        self.has_missed = False

    async def run(self, wanted: Collection[int]) -> dict[Copy, Piece]:
        """Fetch the shards with the wanted indexes, or enough other shards to rebuild them.

        Returns:
            Pieces by (node, shard index), in the order of the indexes. If they have exactly the wanted indexes, they
            are the ranges in `spans`. Otherwise they are whole shards, which the caller must decode.

        Raises:
            ChecksumMismatch: Too few shards exist, so the stripe is lost.
            NoQuorum: Too few shards were fetched, but a node that failed to respond may have more.
        """
        try:
            while not self._cut.keys() >= set(wanted):
                if (chosen := sources(self._code, wanted, self._got)) is not None:
                    return dict(self._got[index] for index in sorted(chosen))
                self._ask_more(wanted)
                if not self._pending:
                    raise self._failure()
                await self._await_response()
        finally:
            for task in self._pending:
                task.cancel()
        return dict(self._cut[index] for index in sorted(wanted))

    def _ask_more(self, wanted: Collection[int]) -> None:
        awaited = {index for task, index in self._pending.items() if task not in self._slow}
        prompt = self._got.keys() | {index for index in awaited if index is not None}
        likely = prompt | {index for node, index in self._untried if self._holders.is_up(node)}
        possible = (
            likely | {index for _, index in self._untried} | {at for at in self._pending.values() if at is not None}
        )
        chosen = sources(self._code, wanted, likely)
        if not self._has_searched and (self.has_missed or chosen is None):
            self._search()
            awaited.add(None)
        if None in awaited:  # what is missing may yet be found, which is cheaper than decoding
            chosen = likely.intersection(wanted)
        asked = chosen if chosen is not None else possible
        self._is_decoding |= not asked.issubset(wanted)
        for index in sorted(asked - prompt - (set() if self._is_decoding else self._cut.keys())):
            if copies := [copy for copy in self._untried if copy[1] == index]:
                self.was_hedged |= bool(self._slow)
                self._begin(self._fetch(self._take(copies)), index)

    def _take(self, copies: list[Copy]) -> Copy:
        copy = max(copies, key=lambda copy: self._holders.is_up(copy[0]))
        del self._untried[copy]
        self._tried.add(copy)
        return copy

    def _search(self) -> None:
        self._has_searched = True
        for node in self._holders.nodes:
            task = self._begin(self._find(node), None)
            if not self._holders.is_up(node):
                self._slow.add(task)

    def _begin(self, work: Coroutine[Any, Any, None], index: int | None) -> asyncio.Task[None]:
        task = asyncio.get_running_loop().create_task(work)
        self._pending[task] = index
        return task

    async def _await_response(self) -> None:
        is_all_slow = self._slow.issuperset(self._pending)
        await asyncio.wait(self._pending, timeout=None if is_all_slow else HEDGE_S, return_when=asyncio.FIRST_COMPLETED)
        done = [task for task in self._pending if task.done()]
        if not done:
            self._slow.update(self._pending)
        for task in done:
            del self._pending[task]
            task.result()

    async def _fetch(self, copy: Copy) -> None:
        index = copy[1]
        needed = self._spans.get(index, self._whole)
        span = self._whole if self._is_decoding else needed
        try:
            piece = await self._holders.get(copy, self._slot, self._stripe, span)
        except NeverWritten:
            self.has_missed = True
        except AmberioError as error:
            self._failures.append(error)
        else:
            if span == self._whole:
                self._got[index] = copy, piece
                piece = piece._replace(content=piece.content[needed.start : needed.stop])
            else:
                self._untried[copy] = None  # its whole shard may yet be needed
            self._cut[index] = copy, piece

    async def _find(self, node: str) -> None:
        try:
            (found,) = await self._holders.ask(
                node, FindShards([StripeQuery(self._slot, self._stripe)]), list[FoundShards]
            )
        except AmberioError as error:
            self._failures.append(error)
        else:
            self._untried.update({(node, at): None for at in found.indexes if (node, at) not in self._tried})

    def _failure(self) -> AmberioError:
        few = f"only the shards {sorted(self._cut)} of part {self._stripe.digest} ({self._code}) could be fetched"
        return (
            NoQuorum(f"{few}: {self._failures[0]}")
            if self._failures
            else ChecksumMismatch(f"{few}, and no node has more")
        )


def by_index(pieces: Mapping[Copy, Piece]) -> dict[int, Piece]:
    """Return a result of `Gathering.run` by shard index alone."""
    return {index: piece for (_, index), piece in pieces.items()}
