"""The durability ledger, which reads and verifies all copies to find out how many losses each object survives.

A copy counts if its node is a replica and not dead, its row has the right checksums and is no older than the newest row
found, and each part of each version matches its digest. An evicted or imported body may lack its parts, provided that
its copy at the origin was just read and verified. An object survives the loss of more disks than nodes if a node has
several of its shards, or keeps copies on several disks.

For an erasure-coded body, every shard is read instead. Such an object survives only the losses that both its head and
its weakest stripe survive.

A pass that *repairs* sends an object again if a responding replica should keep it but has no good copy, and rebuilds
missing shards. It also fetches from the origin what no replica has, and ships what the origin lacks.

The pass for a move checks only the replicas of the moving slots. A *full* pass also reads shards, the origin, and the
parts of uploads.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from typing import Final, Literal

import msgspec
from msgspec.structs import replace

from impl.base.errors import AmberioError, ChecksumMismatch, NoQuorum, Overloaded
from impl.base.model import PartRef, ReplicaSet, replicated, slot_of
from impl.bodies.shard import code_of
from impl.node.context import NodeContext
from impl.node.erasure.calls import LocateShards
from impl.node.erasure.holders import copies_in
from impl.node.maintenance.striping import Striping
from impl.node.membership.calls import (
    CheckPart,
    CheckRows,
    CountCopies,
    DiskCopies,
    MoveCalls,
    RowCopies,
    RowCopy,
    outcomes,
)
from impl.node.membership.kinds import KINDS, DataKind, KindTotals, TotalsByKind, kind_of
from impl.node.membership.throttle import Throttle
from impl.node.register_store import RequestHandlers
from impl.node.store import ExternalCopies
from impl.protocol import striping
from impl.protocol.disks import copies_for

IN_FLIGHT_S: Final = 0.2
"""The time that a write gets to reach its last replica, before that copy counts as missing."""
EXAMPLES_MAX: Final = 20
CHECKS_MAX: Final = 5
"""The maximum number of checks of an object that seems damaged, but changes during each check."""
_CHANGING: Final = "it changes faster than its copies can be verified; try again"


class Survives(msgspec.Struct, frozen=True, omit_defaults=True):
    """The numbers of nodes, racks and disks that can be lost without losing an object.

    For example, an object with copies on three nodes has a `nodes` of 2. The value -1 means that no copy is left.
    `disks` is null if it equals `nodes`.
    """

    nodes: int
    racks: int
    disks: int | None = None

    @property
    def of_disks(self) -> int:
        return self.nodes if self.disks is None else self.disks

    def with_disks(self, disks: int) -> "Survives":
        return replace(self, disks=None if disks == self.nodes else disks)


class StripeHealth(msgspec.Struct, frozen=True):
    """The condition of the weakest erasure-coded stripe of an object.

    Of the stripe's `width` shards, `verified` are intact, and those are on the nodes in `holders`. `spare` is the
    number of intact shards minus the number of data shards. `survives` is the minimum over all stripes of the object.
    """

    code: str
    width: int
    verified: int
    spare: int
    holders: tuple[str, ...]
    survives: Survives


class OriginCopy(msgspec.Struct, frozen=True):
    """The result of checking an object's copy at its origin.

    `reason` explains a state other than "verified". `is_needed` is true if no node has the body.
    """

    state: Literal["verified", "damaged", "unchecked"]
    reason: str = ""
    is_needed: bool = False


class LedgerEntry(msgspec.Struct, frozen=True):
    """The result of verifying the copies of one object.

    `verified` lists the replicas that have an intact copy, and `missing` lists the others. While a slot moves, its old
    and new replicas are both included. `shards` describes an erasure-coded body, and `origin` the copy at an origin.
    `disks` counts the copies on the disks of a node that is the only replica, and keeps more than one copy.
    """

    path: str
    slot: int
    verified: tuple[str, ...]
    missing: tuple[str, ...]
    shards: StripeHealth | None = None
    origin: OriginCopy | None = None
    disks: DiskCopies | None = None

    @property
    def lacks_shards(self) -> bool:
        return self.shards is not None and self.shards.verified < self.shards.width


class Durability(msgspec.Struct):
    """The running totals of a pass that verifies the copies of all objects.

    The pass has finished if `ended_ms` is not 0, and has failed if `trouble` has an error message.

    `short` counts the objects that have fewer than `factor` copies, lack a shard, or have a damaged copy at their
    origin. `lost` counts those among them that have no readable copy, and `coded` counts the erasure-coded objects.
    `slots` gives, for each slot with objects, the losses that all of them survive. `kinds` has totals for each kind of
    data that the pass covers, and `examples` has the most endangered objects.
    """

    began_ms: int = 0
    ended_ms: int = 0
    factor: int = 0
    repairs: bool = False
    objects: int = 0
    coded: int = 0
    short: int = 0
    lost: int = 0
    kinds: TotalsByKind = {}
    slots: dict[int, Survives] = {}
    examples: list[LedgerEntry] = []
    trouble: str = ""


ExtraCheck = Callable[[TotalsByKind], Awaitable[None]]
"""A function that verifies data outside the registers, and adds its counts to the given totals."""


class Ledger:
    """Reads and verifies the copies of objects on all nodes, and can repair those that are missing.

    `latest` holds the totals of the most recent pass that this node has started.
    """

    def __init__(
        self,
        context: NodeContext,
        requests: RequestHandlers,
        calls: MoveCalls,
        throttle: Throttle,
        stripes: Striping,
        external: ExternalCopies,
    ) -> None:
        self._context = context
        self._external = external
        self._epochs = context.epochs
        self._requests = requests
        self._calls = calls
        self._throttle = throttle
        self._holders = stripes.holders
        self._repair = stripes.repair
        self._clock = context.clock
        self.latest = Durability()

    def survives(self, entry: LedgerEntry) -> Survives:
        """Return how many nodes, racks and disks can be lost without losing the object of an entry."""
        racks = {member.rack for member in self._epochs.current.members if member.node in entry.verified}
        of_head = Survives(len(entry.verified) - 1, len(racks) - 1)
        if entry.disks is not None and entry.verified:
            of_head = of_head.with_disks(entry.disks.intact - 1)
        return of_head if entry.shards is None else least_of((of_head, entry.shards.survives))

    async def count(self, checks: Sequence[ExtraCheck]) -> None:
        """Verify all objects, then run the extra checks, and add the results to `latest` as they arrive.

        An AmberioError ends the pass, and is stored in `latest.trouble` instead of being raised.
        """
        found = self.latest
        found.kinds = {kind: KindTotals() for kind in KINDS if kind not in ("log", "keys")}
        try:
            await self._import_all(found.kinds["origin"])
            slots = range(len(self._epochs.current.groups))
            async for entries, _ in self.pages(slots, is_full=True, repairs=found.repairs):
                for entry in entries:
                    self._add(found, entry)
            for check in checks:
                await check(found.kinds)
        except AmberioError as error:
            found.trouble = str(error)
        else:
            found.ended_ms = self._clock.now_ms()

    async def _import_all(self, totals: KindTotals) -> None:
        """Give a register to each object that is only at an origin, so that the pass verifies that object, too."""
        try:
            await self._external.import_all()
        except AmberioError as error:
            totals.add(is_unchecked=True, note=f"the objects that are only at an origin: {error}")

    async def of_path(self, path: str) -> LedgerEntry | None:
        """Verify all copies of one object, and return the result, or None if there is no such object.

        Raises:
            NoQuorum: Too few replicas responded.
            Overloaded: The object changes faster than its copies can be verified.
        """
        # Single rows may come from memory, but a page is read from the disks, and its corrupt rows are handled.
        await self._calls.ask_all(self._locate(path)[1].nodes, CheckRows(_just_before(path)), RowCopies)
        responses = await self._ask(CheckRows(only=(path,)), [self._locate(path)[0]])
        entries, changing = await self._entries([path], responses, is_full=True, repairs=False)
        if changing:
            raise Overloaded(f"{path}: {_CHANGING}")
        return next(iter(entries), None)

    async def pages(
        self, slots: Collection[int], after: str | None = "", *, is_full: bool = False, repairs: bool
    ) -> AsyncIterator[tuple[list[LedgerEntry], str]]:
        """Verify the objects of some slots, and yield each page of entries with the path after which it began.

        In a full pass, an object that changes too often to be verified has no entry, and is counted as unchecked in
        `latest`.

        Args:
            after: The path after which to begin, or "" for all paths.
            is_full: If true, also verify shards, copies at origins, and the parts of uploads.
            repairs: If true, try to restore missing copies before reporting them.

        Raises:
            NoQuorum: Too few replicas of one of the slots responded.
        """
        while after is not None:
            async with self._throttle.batch():
                responses = await self._ask(CheckRows(after), slots)
            until = min((each.until for each in responses.values() if each.until is not None), default=None)
            known = (path for each in responses.values() for path in (*each.copies, *each.corrupt))
            listed = {path for path in known if until is None or path <= until}
            paths = sorted(path for path in listed if self._locate(path)[0] in slots)
            entries, changing = await self._entries(paths, responses, is_full=is_full, repairs=repairs)
            for path in changing:
                self.latest.kinds[kind_of(path)].add(is_unchecked=True, note=f"{path}: {_CHANGING}")
            yield entries, after
            after = until

    def _locate(self, path: str) -> tuple[int, ReplicaSet]:
        groups = self._epochs.current.groups
        slot = slot_of(path, len(groups))
        return slot, groups[slot]

    async def _ask(self, call: CheckRows, slots: Collection[int]) -> dict[str, RowCopies]:
        membership = self._epochs.current
        responses = await self._calls.ask_all(membership.serving, call, RowCopies)
        unknown = (slot for group, of in membership.slots_of.items() if not group.is_quorum(responses) for slot in of)
        if any(slot in slots for slot in unknown):
            silent = ", ".join(node for node in membership.present if node not in responses)
            raise NoQuorum(f"without {silent}, it is unknown which objects there are")
        return responses

    async def _entries(
        self, paths: list[str], responses: Mapping[str, RowCopies], *, is_full: bool, repairs: bool
    ) -> tuple[list[LedgerEntry], list[str]]:
        """Return the entries of these paths, whose rows are in `responses`, and the paths that change too often.

        A full pass may reach an object long after it has read the row, when the body has been replaced or evicted.
        A corrupt row may also have been rewritten. The pass therefore reports damage only if the row is still the same
        afterwards, and otherwise checks the new row.
        """
        if not is_full:
            return await self._checked(paths, responses, is_full=False, repairs=repairs), []
        confirmed: list[LedgerEntry] = []
        for attempt in range(CHECKS_MAX):
            # A repair changes the row itself, so only the first check repairs.
            entries = await self._checked(paths, responses, is_full=True, repairs=repairs and not attempt)
            paths, responses = await self._outdated(entries, responses)
            confirmed += (entry for entry in entries if entry.path not in paths)
            if not paths:
                break
        return confirmed, paths

    async def _outdated(
        self, entries: list[LedgerEntry], before: Mapping[str, RowCopies]
    ) -> tuple[list[str], Mapping[str, RowCopies]]:
        """Return the paths of damaged entries whose rows have changed since `before`, and the rows as they are now.

        A silent replica is not checked again, because no concurrent write can explain it.
        """
        damaged = (each.path for each in entries if tally({}, each, lacks_replicas=bool(before.keys() & each.missing)))
        slots = {path: self._locate(path)[0] for path in damaged}
        now = await self._ask(CheckRows(only=tuple(slots)), set(slots.values())) if slots else {}
        return [path for path in slots if self._newest(path, now) != self._newest(path, before)], now

    def _newest(self, path: str, responses: Mapping[str, RowCopies]) -> dict[str, RowCopy]:
        """Return the rows of a path that have accepted the highest ballot, by node."""
        copies = self._copies(path, responses)
        highest = max((copy.accepted for copy in copies.values()), default=None)
        return {node: copy for node, copy in copies.items() if highest and copy.accepted == highest}

    async def _checked(
        self, paths: list[str], responses: Mapping[str, RowCopies], *, is_full: bool, repairs: bool
    ) -> list[LedgerEntry]:
        found = {path: self._copies(path, responses) for path in paths}
        newest = {path: max(of.values(), key=lambda copy: copy.accepted) for path, of in found.items() if of}
        entries = {
            path: await self._entry(path, copy, found[path]) for path, copy in newest.items() if not copy.is_tombstone
        }
        late = [path for path, entry in entries.items() if responses.keys() & entry.missing]
        entries |= await self._again(late, newest, responses)
        if repairs:
            resent = [path for path in late if await self._resend(entries[path], responses)]
            entries |= await self._again(resent, newest, responses)
        for path, entry in entries.items() if is_full else ():
            entries[path] = await self._completed(entry, newest[path], found[path], repairs)
        return [*entries.values(), *await self._lost([path for path in paths if not found[path]], responses)]

    async def _completed(
        self, entry: LedgerEntry, newest: RowCopy, copies: Mapping[str, RowCopy], repairs: bool
    ) -> LedgerEntry:
        """Return an entry extended by the checks of uploaded parts, the origin, shards, and copies on disks."""
        slot, parts = newest.uploaded or (entry.slot, newest.parts)
        if newest.uploaded and replicated(parts):
            body = await self._uploaded(entry.path, slot, replicated(parts), repairs)
            entry = min(entry, body, key=lambda each: len(each.verified))
        ballots = {node: copy.accepted for node, copy in copies.items()}
        archived = max(copy.archived for copy in copies.values() if copy.accepted == newest.accepted)
        if archived or newest.is_imported:
            entry = await self._with_origin(entry, archived, repairs)
        elif current := tuple(node for node in entry.missing if ballots.get(node) == newest.accepted):
            entry = await self._with_evicted_body(entry, current)
        if stripes := [ref for ref in dict.fromkeys(parts) if ref.code is not None]:
            entry = replace(entry, shards=await self._shards(slot, stripes, repairs))
            if repairs and archived and self.survives(entry).nodes < 0:
                await self._spread(entry.path, lambda ref: ref.code is not None)
                entry = replace(entry, shards=await self._shards(slot, stripes, repairs))
        return await self._with_disks(entry, slot, replicated(parts))

    async def _with_disks(self, entry: LedgerEntry, slot: int, parts: Sequence[PartRef]) -> LedgerEntry:
        codes, factor = self._context.settings.bodies.codes.values(), self._epochs.current.factor
        if len(entry.verified) != 1 or copies_for(factor, codes) == 1:
            return entry
        digests = {entry.slot: (), slot: tuple(ref.digest for ref in parts)}
        counts = [await self._calls.ask(entry.verified[0], CountCopies(*each), DiskCopies) for each in digests.items()]
        return replace(entry, disks=min(counts, key=lambda count: count.intact))

    async def _uploaded(self, path: str, slot: int, parts: Sequence[PartRef], repairs: bool) -> LedgerEntry:
        group = self._epochs.current.groups[slot]
        if (verified := await self._holding(group.nodes, slot, parts)) != group.nodes:
            for ref in parts if repairs else ():
                with suppress(AmberioError):  # the next check of its copies shows the result
                    await self._requests.uploads.spread_again(slot, group, ref, None)
            await self._clock.sleep(IN_FLIGHT_S)
            verified = await self._holding(group.nodes, slot, parts)
        return LedgerEntry(path, slot, verified, tuple(node for node in group.nodes if node not in verified))

    async def _with_origin(self, entry: LedgerEntry, generation: int, repairs: bool) -> LedgerEntry:
        """Verify an object's copy at its origin, and return the entry with the result.

        Unless that copy is intact, only replicas that hold the whole body remain verified.
        """
        origin = await self._at_origin(entry.path, generation)
        # the rows again: the path may have been written, or its parts evicted, since they were read
        responses = await self._calls.ask_all(entry.verified, CheckRows(only=(entry.path,)), RowCopies)
        copies = self._copies(entry.path, responses)
        whole: tuple[str, ...] = ()
        for node in (node for node, copy in copies.items() if not copy.is_imported):
            whole += await self._holding([node], entry.slot, copies[node].evictable)
        if repairs and whole and origin is not None and origin.state == "damaged":
            with suppress(AmberioError):  # it is reported as it was
                origin = await self._at_origin(entry.path, await self._external.replace_copy(entry.path))
        if origin is not None:
            # The tombstone of a register that was just evicted lacks nothing, but it does not have the body either.
            is_needed = all(copies[node].is_tombstone for node in whole)
            entry = replace(entry, origin=replace(origin, is_needed=is_needed))
            if origin.state == "verified":
                return entry
        lacking = tuple(node for node in entry.verified if node not in whole)
        return replace(entry, verified=whole, missing=entry.missing + lacking)

    async def _with_evicted_body(self, entry: LedgerEntry, without_body: tuple[str, ...]) -> LedgerEntry:
        """Count the replicas that lack only the body of an unshipped head, if the origin has that body.

        This is the normal state after the tags of an evicted object have changed, until the change is shipped.
        """
        try:
            if not await self._external.has_amended_body(entry.path):
                return entry
        except AmberioError as error:
            return replace(entry, origin=OriginCopy("unchecked", str(error), is_needed=not entry.verified))
        return replace(
            entry,
            verified=entry.verified + without_body,
            missing=tuple(node for node in entry.missing if node not in without_body),
            origin=OriginCopy("verified", is_needed=not entry.verified),
        )

    async def _at_origin(self, path: str, generation: int) -> OriginCopy | None:
        """Verify the origin's copy of a generation, and return its state, or None if the path has changed."""
        try:
            if not await self._external.verify(path, generation):
                return None
        except AmberioError as error:
            return OriginCopy("damaged" if isinstance(error, ChecksumMismatch) else "unchecked", str(error))
        return OriginCopy("verified")

    async def _holding(self, nodes: Sequence[str], slot: int, parts: Sequence[PartRef]) -> tuple[str, ...]:
        is_whole, _ = await outcomes({node: self._has_parts(node, slot, parts) for node in nodes})
        await self._throttle.spend(sum(ref.size_bytes for ref in parts))
        return tuple(node for node in nodes if is_whole.get(node))

    async def _lost(self, without_copies: list[str], responses: Mapping[str, RowCopies]) -> list[LedgerEntry]:
        """Return an entry for each of these paths that has a corrupt row, unless a read shows that it is no object.

        A replica without a row proves nothing by itself: it may have collected a deletion, or have missed a write.
        """
        lost = []
        for path in without_copies:
            slot, group = self._locate(path)
            are_corrupt = [path in responses[node].corrupt for node in group.nodes if node in responses]
            if any(are_corrupt) and (all(are_corrupt) or await self._may_exist(path)):
                lost.append(LedgerEntry(path, slot, (), group.nodes))
        return lost

    async def _may_exist(self, path: str) -> bool:
        """Return False if a quorum says that a path has no version."""
        try:
            head = await self._requests.reader.head(path)
        except AmberioError:
            return True
        return head is not None and bool(head.bodies)

    async def _again(
        self, paths: list[str], newest: Mapping[str, RowCopy], nodes: Collection[str]
    ) -> dict[str, LedgerEntry]:
        if not paths:
            return {}
        await self._clock.sleep(IN_FLIGHT_S)
        responses = await self._calls.ask_all(nodes, CheckRows(only=tuple(paths)), RowCopies)
        return {path: await self._entry(path, newest[path], self._copies(path, responses)) for path in paths}

    async def _resend(self, entry: LedgerEntry, responding: Collection[str]) -> bool:
        """Send an object to its replicas again if a responding one lacks it, and return whether that was tried.

        A write may have missed that replica, or a part may be corrupt.
        """
        group = self._locate(entry.path)[1]
        if not any(node in responding and node in entry.missing for node in group.target.nodes):
            return False
        await self._spread(entry.path, lambda ref: ref.code is None)
        return True

    async def _spread(self, path: str, is_wanted: Callable[[PartRef], bool]) -> None:
        """Send a path's head to all its replicas, and store again the parts that `is_wanted` selects."""
        head = None
        with suppress(AmberioError):  # the next check of its copies shows the result
            head = (await self._requests.reader.chosen_again(path)).head
        if head is None:
            return
        source = self._external.source(path, head)
        for ref in (ref for body in head.bodies for ref in body.parts if is_wanted(ref)):
            with suppress(AmberioError):  # a part that is lost must not keep the others from being repaired
                await self._requests.uploads.spread_again(*self._locate(path), ref, source)
                await self._throttle.spend(ref.size_bytes)

    async def _shards(self, slot: int, stripes: Sequence[PartRef], repairs: bool) -> StripeHealth:
        racks = {member.node: member.rack for member in self._epochs.current.members}
        domains: tuple[Callable[[str], str], ...] = (str, racks.__getitem__)
        found = []
        for stripe in stripes:
            code = code_of(stripe)
            copies = await self._verified(slot, stripe)
            if repairs and len({index for _, index in copies}) < code.width:
                await self._repair(slot, stripe)
                copies = await self._verified(slot, stripe)
            verified = len({index for _, index in copies})
            # in a thread, as wide codes with local groups take long
            losses = [await asyncio.to_thread(striping.survives, code, copies, of) for of in domains]
            holders = tuple(sorted({node for node, _ in copies}))
            on_disks = await self._on_disks(slot, stripe, copies)
            survives = Survives(*losses).with_disks(await asyncio.to_thread(striping.survives, code, on_disks))
            found.append(StripeHealth(str(code), code.width, verified, verified - code.k, holders, survives))
        return _weakest(found)

    async def _on_disks(self, slot: int, stripe: PartRef, copies: Collection[striping.Copy]) -> list[striping.Copy]:
        """Return the (node, index) pairs with "node/disk" in place of each node. A silent node counts as one disk."""
        counts = Counter(node for node, _ in copies)
        several = [node for node in counts if counts[node] > 1]
        disks = await self._holders.ask_all(several, LocateShards(slot, stripe), dict[int, int])
        return [(f"{node}/{disks.get(node, {}).get(index)}", index) for node, index in copies]

    async def _verified(self, slot: int, stripe: PartRef) -> Collection[striping.Copy]:
        async with self._throttle.batch():
            copies = copies_in(await self._holders.survey(slot, stripe, verifies=True))
        await self._throttle.spend(stripe.size_bytes)
        return copies

    def _copies(self, path: str, responses: Mapping[str, RowCopies]) -> dict[str, RowCopy]:
        replicas = self._locate(path)[1].nodes
        return {node: of.copies[path] for node, of in responses.items() if node in replicas and path in of.copies}

    async def _entry(self, path: str, newest: RowCopy, copies: Mapping[str, RowCopy]) -> LedgerEntry:
        slot, group = self._locate(path)
        current = {node: copy for node, copy in copies.items() if copy.accepted >= newest.accepted}
        checks = {node: self._has_parts(node, slot, copy.parts) for node, copy in current.items() if copy.parts}
        is_whole: Mapping[str, bool] = {}
        if checks:
            async with self._throttle.batch():
                is_whole, _ = await outcomes(checks)
        await self._throttle.spend(newest.inline_bytes + sum(ref.size_bytes for ref in replicated(newest.parts)))
        verified = tuple(node for node, copy in current.items() if not copy.parts or is_whole.get(node))
        return LedgerEntry(path, slot, verified, tuple(node for node in group.nodes if node not in verified))

    async def _has_parts(self, node: str, slot: int, parts: Sequence[PartRef]) -> bool:
        for ref in replicated(parts):
            if not await self._calls.ask(node, CheckPart(slot, ref.digest), bool):
                return False
        return True

    def _add(self, found: Durability, entry: LedgerEntry) -> None:
        survives = self.survives(entry)
        found.slots[entry.slot] = least_of((found.slots.get(entry.slot, survives), survives))
        found.objects += 1
        found.coded += entry.shards is not None
        if tally(found.kinds, entry, lacks_replicas=len(entry.verified) < found.factor):
            found.short += 1
            found.lost += survives.nodes < 0 and (entry.origin is None or entry.origin.state == "damaged")
            found.examples = sorted([*found.examples, entry], key=lambda each: self.survives(each).nodes)[:EXAMPLES_MAX]


def tally(kinds: TotalsByKind, entry: LedgerEntry, *, lacks_replicas: bool) -> bool:
    """Add an object to the totals of each kind of data that it has, and return whether it is damaged.

    `lacks_replicas` is the caller's verdict on whether too few replicas have the object.
    """
    origin = entry.origin
    is_unknown = origin is not None and origin.state == "unchecked" and origin.is_needed
    lacks_disks = entry.disks is not None and entry.disks.intact < entry.disks.wanted
    damage: dict[DataKind, bool] = {kind_of(entry.path): (lacks_replicas or lacks_disks) and not is_unknown}
    if entry.shards is not None:
        damage["shards"] = entry.lacks_shards
    for kind, is_damaged in damage.items():
        kinds.setdefault(kind, KindTotals()).add(is_damaged=is_damaged, is_unchecked=is_unknown)
    if origin is not None:
        damage["origin"], is_unchecked = origin.state == "damaged", origin.state == "unchecked"
        note = f"{entry.path}: {origin.reason}" if is_unchecked else ""
        kinds.setdefault("origin", KindTotals()).add(is_damaged=damage["origin"], is_unchecked=is_unchecked, note=note)
    return any(damage.values())


def combined(entry: LedgerEntry, version: LedgerEntry) -> LedgerEntry:
    """Return the entry of an object, extended to one of its versions that has a register of its own.

    A replica counts only if it has both. The stripe, the origin's copy and the disks are the worse of the two.
    """
    both = (entry, version)
    stripes = [each.shards for each in both if each.shards]
    origins = [each.origin for each in both if each.origin]
    worst = min(origins, key=lambda each: ("damaged", "unchecked", "verified").index(each.state), default=None)
    return replace(
        entry,
        verified=tuple(node for node in entry.verified if node in version.verified),
        missing=tuple(dict.fromkeys(entry.missing + version.missing)),
        shards=_weakest(stripes) if stripes else None,
        origin=replace(worst, is_needed=any(each.is_needed for each in origins)) if worst else None,
        disks=min((each.disks for each in both if each.disks), key=lambda each: each.intact, default=None),
    )


def _weakest(stripes: Sequence[StripeHealth]) -> StripeHealth:
    weakest = min(stripes, key=lambda each: each.verified - each.width)
    return replace(weakest, survives=least_of([each.survives for each in stripes]))


def _just_before(path: str) -> str:
    """Return a string that sorts before a path, such that almost no other path lies between the two."""
    last = ord(path[-1]) if path else 0
    return path[:-1] if last in (0, 0xE000) else f"{path[:-1]}{chr(last - 1)}\U0010ffff"  # no surrogate


def least_of(losses: Collection[Survives]) -> Survives:
    """Return the minimum of the survivable losses, separately for nodes, racks and disks."""
    least = Survives(min(each.nodes for each in losses), min(each.racks for each in losses))
    return least.with_disks(min(each.of_disks for each in losses))
