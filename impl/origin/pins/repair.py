"""Decides what a pin lacks in one survey, and supplies it: from other nodes if possible, and else from the origin."""

import asyncio
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from typing import Final

from impl.base.errors import AmberioError, NotReady, ReplacedMeanwhile
from impl.origin.cache.calls.common import Key
from impl.origin.cache.calls.pins import HoldBlock, PinReport, ReleaseBlocks
from impl.origin.cache.calls.transport import PinCalls
from impl.origin.cache.disk.file import held_size_bytes
from impl.origin.definition.origin import is_hidden
from impl.origin.pins.sources import CurrentObject, Source
from impl.origin.pins.supplies import Supplies
from impl.origin.pins.survey import Copies, Placement, Survey

REFUSALS_MAX: Final = 10_000
NOT_FETCHED: Final = "not fetched yet"
NOT_COPIED: Final = "not copied to enough nodes yet"
REPLACED: Final = "replaced at the origin; the old version is kept until the new one is fetched"
DISPUTED: Final = "not known to all replicas of the index, so the origin must be asked again"


@dataclass
class Lack:
    """A key that keeps a pin from being ready.

    Attributes:
        found: The key's object, or None if only the key's entry in the index is lacking.
        reason: The explanation for the operator.
        is_blocked: Whether trying again is useless until something changes.
        is_local: Whether the cluster may be able to supply it without the origin.
        is_successor: Whether `found` is a new version that the index does not have yet (`Source.refresh`).
        has_failed: Whether `reason` is the error of an attempt.
        supplied: The number of blocks that the attempt has copied.
    """

    key: str
    found: CurrentObject | None
    reason: str
    is_blocked: bool = False
    is_local: bool = False
    is_successor: bool = False
    has_failed: bool = False
    supplied: int = 0


@dataclass
class Repair:
    """The work of one round of a pin's maintainer.

    Attributes:
        reports: The response of each node to this round's poll.
        free_bytes: The space that the pin has left on each node that responds.
        refusals: For each key that the origin has refused since the last comparison, its object and the reason.
        successors: The new version of each key whose old version is kept for now.
        supplies: The fetches and copies that are under way, also from earlier rounds.
        until_s: The time, on the event loop's clock, after which no further key is begun.
    """

    calls: PinCalls
    source: Source
    placement: Placement
    pin: Key
    reports: Mapping[str, PinReport]
    free_bytes: dict[str, int]
    refusals: dict[str, tuple[CurrentObject | None, str]]
    successors: dict[str, CurrentObject]
    supplies: Supplies[Lack]
    until_s: float = math.inf

    @property
    def is_over(self) -> bool:
        """Whether the time for this round's requests has passed."""
        return asyncio.get_running_loop().time() >= self.until_s

    async def release(self, survey: Survey) -> None:
        """Make the nodes release their surplus blocks (spec: Release). Raises NotReady if a node fails."""
        surplus = survey.surplus(self.placement, self.successors)
        calls = {node: ReleaseBlocks(self.pin, self.reports[node].poll, blocks) for node, blocks in surplus.items()}
        for node, reason in (await self.calls.ask_each(calls, type(None)))[1].items():
            raise NotReady(f"{node} has not released its surplus blocks: {reason}")
        for node, blocks in surplus.items():
            self.free_bytes[node] += sum(held_size_bytes(block.key, block.length) for block in blocks)

    def lacks(self, survey: Survey) -> tuple[list[Lack], dict[str, int]]:
        """Return the keys that lack something, and for each full node the least free space that would help.

        An object is begun only if all of it fits. The space goes to the first objects. A new version that does not fit
        beside its old one waits while another object's replacement will free space, and otherwise displaces it.
        """
        lacks = {key: Lack(key, None, DISPUTED) for key in single_keys(survey, self.source)}
        promised, wanted_bytes, is_replacing = self.supplies.promised_bytes(survey.keys), dict[str, int](), False
        free_bytes = {node: size - promised[node] for node, size in self.free_bytes.items()}
        for found in (self.successors.get(each.key, each) for each in survey.objects):
            needed, is_successor = survey.lacking_bytes(found, self.placement), found.key in self.successors
            if not (needed or found.needs_lookup or found.key in survey.unheld or is_successor):
                continue
            full = {node: size for node, size in needed.items() if size > free_bytes.get(node, size)}
            if found.key in survey.unheld:
                full.setdefault(survey.unheld[found.key], 1)
            if is_successor and not (full and is_replacing):
                lack = Lack(found.key, found, REPLACED, is_successor=True)
                if not self.refusal_of(lack):
                    free_bytes, is_replacing = {node: size - needed[node] for node, size in free_bytes.items()}, True
            elif full:
                wanted_bytes |= {node: min(size, wanted_bytes.get(node, size)) for node, size in full.items()}
                lack = Lack(found.key, found, f"no space on {min(full)}", is_blocked=True)
            elif not found.needs_lookup and needed.keys().isdisjoint(free_bytes):
                lack = Lack(found.key, found, f"a copy belongs on {min(needed)}, which is silent", is_blocked=True)
            else:
                is_local = not found.needs_lookup and (found.is_written or bool(survey.extents_of(found)))
                reason = NOT_COPIED if is_local and not survey.unfetched_bytes(found) else NOT_FETCHED
                lack = Lack(found.key, found, reason, is_local=is_local)
                if not self.refusal_of(lack):
                    free_bytes = {node: size - needed[node] for node, size in free_bytes.items()}
            if not (lack.is_blocked and found.key in lacks):
                lacks[found.key] = lack
        for lack in lacks.values():
            if reason := self.refusal_of(lack):
                lack.reason, lack.is_blocked = reason, True
        return list(lacks.values()), wanted_bytes

    async def supply(self, survey: Survey, lacks: list[Lack]) -> None:
        """Begin to fetch or copy what these keys lack, as far as `supplies` has room before the round is over."""
        for lack in sorted(lacks, key=lambda lack: not lack.is_local):
            if lack.key not in self.supplies:
                if not await self.supplies.has_room(self.until_s, is_local=lack.is_local):
                    return
                needed = survey.lacking_bytes(lack.found, self.placement) if lack.found else Counter[str]()
                await self.supplies.begin(lack.key, needed, partial(self._attempt, survey, lack, needed))

    def refusal_of(self, lack: Lack) -> str:
        """Return the reason with which the origin has refused a key since the last comparison, or ""."""
        found, reason = self.refusals.get(lack.key, (None, ""))
        return reason if found == lack.found else ""

    async def _attempt(self, survey: Survey, lack: Lack, needed: Counter[str]) -> Lack:
        """Supply what a key lacks, and return its `Lack`, which then records any error."""
        try:
            await self._supply(survey, lack, needed)
        except AmberioError as error:
            lack.reason, lack.is_blocked, lack.has_failed = str(error), error.status != 503, True
            if isinstance(error, ReplacedMeanwhile):
                self.successors.pop(lack.key, None)
            if lack.is_blocked and len(self.refusals) < REFUSALS_MAX:
                self.refusals[lack.key] = lack.found, lack.reason
        return lack

    async def _supply(self, survey: Survey, lack: Lack, needed: Counter[str]) -> None:
        found, turns = lack.found, self.supplies.turns
        if found is None:
            async with turns:
                await self.source.refresh(lack.key)
        elif found.needs_lookup:
            async with turns:
                found = await self.source.look_up(found, with_body=not survey.extents_of(found))
        if found is None or found.body is None:
            return
        lacking_bytes = survey.lacking_bytes(found, self.placement)  # The lookup may have shown a larger object.
        if all(size <= self.free_bytes.get(node, size) for node, size in lacking_bytes.items()):
            await self._copy_all(lack, found, survey.lacking(found, self.placement), needed)
        if lack.is_successor:
            async with turns:
                await self.source.refresh(lack.key, found.body)
            self.successors.pop(lack.key, None)

    async def _copy_all(self, lack: Lack, found: CurrentObject, copies: Copies, needed: Counter[str]) -> None:
        """Copy blocks, each as soon as it has a turn, until one fails. Silent nodes are skipped."""
        turns, errors = self.supplies.turns, list[AmberioError]()

        async def copy(span: range, nodes: Sequence[str]) -> None:
            try:
                await self._copy(found, span, nodes)
            except AmberioError as error:
                errors.append(error)
            else:
                lack.supplied += 1
                needed.subtract(dict.fromkeys(nodes, held_size_bytes(found.key, len(span))))

        async with asyncio.TaskGroup() as group:
            for span, holders in copies.items():
                if not errors and (nodes := [node for node in holders if node in self.free_bytes]):
                    await turns.take()
                    group.create_task(copy(span, nodes)).add_done_callback(lambda _: turns.give_back())
        if errors:
            raise errors[0]

    async def _copy(self, found: CurrentObject, span: range, nodes: Sequence[str]) -> None:
        """Read a block, and have some nodes hold it (spec: Gain)."""
        assert found.body is not None
        call = HoldBlock(found.body, span.start, await self.source.read(found, span))
        refusals, failures = await self.calls.ask_each(dict.fromkeys(nodes, call), str)
        for node in nodes:
            self.free_bytes[node] -= held_size_bytes(found.key, len(span))
        for node, reason in (refusals | failures).items():
            if reason:
                raise NotReady(f"{node} cannot hold it: {reason}")


def single_keys(survey: Survey, source: Source) -> list[str]:
    """Return the disputed keys about which the origin can be asked one by one. The others need a list."""
    return [keys.start for keys in survey.index.disputed if keys.is_one_key and is_addressable(source, keys.start)]


def is_addressable(source: Source, key: str) -> bool:
    """Return whether a client could name a key. No request is sent for any other."""
    return bool(key) and not is_hidden(key) and not source.origin.may_mistake(key)
