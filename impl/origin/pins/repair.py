"""Decides what a pin lacks in one survey, and supplies it: from other nodes if possible, and else from the origin."""

import asyncio
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from impl.base.concurrency import CONCURRENCY, each
from impl.base.errors import AmberioError, NotReady
from impl.origin.definition import is_reserved
from impl.origin.disk.file import held_size_bytes
from impl.origin.pages.calls import HoldBlock, Key, PinCalls, PinReport, ReleaseBlocks
from impl.origin.pins.sources import CurrentObject, Source
from impl.origin.pins.survey import Placement, Survey

REFUSALS_MAX: Final = 10_000
NOT_FETCHED: Final = "not fetched yet"
NOT_COPIED: Final = "not copied to enough nodes yet"
DISPUTED: Final = "not known to all replicas of the index, so the origin must be asked again"


@dataclass
class Lack:
    """A key that keeps a pin from being ready.

    Attributes:
        found: The key's object, or None if only the key's entry in the index is lacking.
        reason: The explanation for the operator.
        is_blocked: Whether trying again is useless until something changes.
        is_local: Whether the cluster may be able to supply it without the origin.
        has_failed: Whether `reason` is the error of an attempt.
    """

    key: str
    found: CurrentObject | None
    reason: str
    is_blocked: bool = False
    is_local: bool = False
    has_failed: bool = False


@dataclass
class Repair:
    """The work of one round of a pin's maintainer.

    Attributes:
        reports: The response of each node to this round's poll.
        free_bytes: The space that the pin has left on each node that responds.
        refusals: For each key that the origin has refused since the last comparison, its object and the reason.
        turns: The limit on concurrent lookups and blocks.
        until_s: The time, on the event loop's clock, after which no further request is begun.
        supplied: The number of blocks that have been copied.
    """

    calls: PinCalls
    source: Source
    placement: Placement
    pin: Key
    reports: Mapping[str, PinReport]
    free_bytes: dict[str, int]
    refusals: dict[str, tuple[CurrentObject | None, str]]
    turns: asyncio.Semaphore
    until_s: float = math.inf
    supplied: int = 0

    @property
    def is_over(self) -> bool:
        """Whether the time for this round's requests has passed."""
        return asyncio.get_running_loop().time() >= self.until_s

    async def release(self, survey: Survey) -> None:
        """Make the nodes release their surplus blocks (spec: Release). Raises NotReady if a node fails."""
        surplus = survey.surplus(self.placement)
        calls = {node: ReleaseBlocks(self.pin, self.reports[node].poll, blocks) for node, blocks in surplus.items()}
        for node, reason in (await self.calls.ask_each(calls, type(None)))[1].items():
            raise NotReady(f"{node} has not released its surplus blocks: {reason}")
        for node, blocks in surplus.items():
            self.free_bytes[node] += sum(held_size_bytes(block.key, block.length) for block in blocks)

    def lacks(self, survey: Survey) -> tuple[list[Lack], dict[str, int]]:
        """Return the keys that lack something, and for each full node the least free space that would help.

        An object is begun only if all of it fits. The space goes to the first objects.
        """
        lacks = {key: Lack(key, None, DISPUTED) for key in single_keys(survey, self.source)}
        free_bytes, wanted_bytes = dict(self.free_bytes), dict[str, int]()
        for found in survey.objects:
            needed = survey.lacking_bytes(found, self.placement)
            if not (needed or found.needs_lookup or found.key in survey.unheld):
                continue
            full = {node: size for node, size in needed.items() if size > free_bytes.get(node, size)}
            if found.key in survey.unheld:
                full.setdefault(survey.unheld[found.key], 1)
            if full:
                wanted_bytes |= {node: min(size, wanted_bytes.get(node, size)) for node, size in full.items()}
                lack = Lack(found.key, found, f"no space on {min(full)}", is_blocked=True)
            elif not found.needs_lookup and needed.keys().isdisjoint(free_bytes):
                lack = Lack(found.key, found, f"a copy belongs on {min(needed)}, which is silent", is_blocked=True)
            else:
                is_written = found.head is not None and not found.head.is_imported
                is_local = not found.needs_lookup and (is_written or bool(survey.extents_of(found)))
                lack = Lack(found.key, found, NOT_COPIED if is_local else NOT_FETCHED, is_local=is_local)
                if not self.refusal_of(lack):
                    free_bytes = {node: size - needed[node] for node, size in free_bytes.items()}
            if not (lack.is_blocked and found.key in lacks):
                lacks[found.key] = lack
        for lack in lacks.values():
            if reason := self.refusal_of(lack):
                lack.reason, lack.is_blocked = reason, True
        return list(lacks.values()), wanted_bytes

    async def supply(self, survey: Survey, lacks: list[Lack], concurrency: int) -> None:
        """Try to fetch or copy what these keys lack. If that fails for a key, its `Lack` records the error."""
        waiting = iter(sorted(lacks, key=lambda lack: not lack.is_local))

        async def work() -> None:
            while not self.is_over and (lack := next(waiting, None)):
                try:
                    await self._supply(survey, lack)
                except AmberioError as error:
                    lack.reason, lack.is_blocked, lack.has_failed = str(error), error.status != 503, True
                    if lack.is_blocked and len(self.refusals) < REFUSALS_MAX:
                        self.refusals[lack.key] = lack.found, lack.reason

        await asyncio.gather(*(work() for _ in lacks[:concurrency]))

    def refusal_of(self, lack: Lack) -> str:
        """Return the reason with which the origin has refused a key since the last comparison, or ""."""
        found, reason = self.refusals.get(lack.key, (None, ""))
        return reason if found == lack.found else ""

    async def _supply(self, survey: Survey, lack: Lack) -> None:
        found = lack.found
        if found is None:
            async with self.turns:
                await self.source.refresh(lack.key)
        elif found.needs_lookup:
            async with self.turns:
                found = await self.source.look_up(found)
        if found is None or found.body is None:
            return
        needed = survey.lacking_bytes(found, self.placement)
        if any(size > self.free_bytes.get(node, size) for node, size in needed.items()):
            return  # The lookup has shown a larger object.
        lacking = list(survey.lacking(found, self.placement).items())
        for first in range(0, len(lacking), CONCURRENCY):
            if first and self.is_over:
                return
            await each(partial(self._copy, found), lacking[first : first + CONCURRENCY])

    async def _copy(self, found: CurrentObject, block: tuple[range, Sequence[str]]) -> None:
        """Read a block, and have some nodes hold it (spec: Gain). Silent nodes are skipped."""
        span, nodes = block[0], [node for node in block[1] if node in self.free_bytes]
        if not nodes:
            return
        assert found.body is not None
        async with self.turns:
            call = HoldBlock(found.body, span.start, await self.source.read(found, span))
            refusals, failures = await self.calls.ask_each(dict.fromkeys(nodes, call), str)
        for node in nodes:
            self.free_bytes[node] -= held_size_bytes(found.key, len(span))
        for node, reason in (refusals | failures).items():
            if reason:
                raise NotReady(f"{node} cannot hold it: {reason}")
        self.supplied += 1


def single_keys(survey: Survey, source: Source) -> list[str]:
    """Return the disputed keys about which the origin can be asked one by one. The others need a list."""
    return [keys.start for keys in survey.index.disputed if keys.is_one_key and is_addressable(source, keys.start)]


def is_addressable(source: Source, key: str) -> bool:
    """Return whether a client could name a key. No request is sent for any other."""
    return bool(key) and not is_reserved(key) and not source.origin.may_mistake(key)
