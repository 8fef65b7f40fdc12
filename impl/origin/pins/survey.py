"""Finds out what the cluster has of a range of keys, and what a pin lacks there. Nothing here asks the origin."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from impl.base.errors import NotReady
from impl.origin.cache.calls.common import Key
from impl.origin.cache.calls.pins import Holdings, Inspect
from impl.origin.cache.calls.transport import PinCalls
from impl.origin.cache.disk.file import Extent, held_size_bytes
from impl.origin.cache.pages.blocks import stored_version
from impl.origin.pins.sources import CurrentObject, Source
from impl.origin.pins.trace import PinTrace
from impl.protocol.cache import PARTITIONS, Term, partition_of, ranked
from impl.protocol.key_ranges import KeyRange, is_within, only, union
from impl.protocol.pins import Agreement, agreement

Copies = dict[range, Sequence[str]]
"""Some blocks of one body, as ranges of bytes, each with some nodes."""


class Placement(NamedTuple):
    """The rule for which of some `nodes` hold each block: the first `copies` in the order in which readers try them."""

    origin_id: str
    nodes: tuple[str, ...]
    copies: int
    block_bytes: int

    def of(self, found: CurrentObject) -> Copies:
        """Return the nodes that should hold each block of an object."""
        starts = range(0, found.held_bytes, self.block_bytes)
        return {range(at, min(at + self.block_bytes, found.held_bytes)): self.holders(found.key, at) for at in starts}

    def holders(self, key: str, start: int) -> Sequence[str]:
        """Return the nodes that should hold the block that begins at an offset."""
        return ranked(partition_of(self.origin_id, key, start // self.block_bytes), self.nodes)[: self.copies]

    def space_for(self, found: CurrentObject) -> Counter[str]:
        """Return the bytes that each node needs to hold its blocks of an object.

        The holders repeat after PARTITIONS blocks, so this is quick for any size that an origin may claim.
        """
        (whole, rest_bytes), key, needed = divmod(found.held_bytes, self.block_bytes), found.key, Counter[str]()
        for number in range(min(whole, PARTITIONS)):
            size_bytes = len(range(number, whole, PARTITIONS)) * held_size_bytes(key, self.block_bytes)
            needed.update(dict.fromkeys(self.holders(key, number * self.block_bytes), size_bytes))
        if rest_bytes:
            needed.update(dict.fromkeys(self.holders(key, whole * self.block_bytes), held_size_bytes(key, rest_bytes)))
        return needed


def covered_bytes(spans: Iterable[range]) -> int:
    """Return the number of bytes that are in at least one of some ranges."""
    total_bytes = end = 0
    for span in sorted(spans, key=lambda each: each.start):
        total_bytes += max(span.stop - max(span.start, end), 0)
        end = max(end, span.stop)
    return total_bytes


@dataclass(frozen=True)
class Survey:
    """What some nodes have of a range of keys.

    Attributes:
        index: What the replicas of the index agree on.
        extents: The cached bytes of each key, each with its node.
        age_s: The age of the oldest entry.
        unheld: The keys for whose entries a node has no space, each with such a node.
    """

    keys: KeyRange
    index: Agreement
    objects: Sequence[CurrentObject]
    extents: Mapping[str, Sequence[tuple[str, Extent]]]
    age_s: float
    unheld: Mapping[str, str]
    page_bytes: int

    def extents_of(self, found: CurrentObject) -> list[tuple[str, Extent]]:
        """Return the extents of an object's body. If the body's name is not known, return all those of its key."""
        version = found.body and stored_version(found.body, self.page_bytes)
        return [(node, each) for node, each in self.extents.get(found.key, ()) if version in (None, each.version)]

    def spans_of(self, found: CurrentObject) -> list[range]:
        """Return the ranges of an object's body that any node has, whether or not they are held. They may overlap."""
        extents = self.extents_of(found) if found.body else ()
        return [range(each.start, each.start + each.length) for _, each in extents]

    def unfetched_bytes(self, found: CurrentObject) -> int:
        """Return the size of those bytes of an object that only the origin has."""
        return 0 if found.is_written else max(found.held_bytes - covered_bytes(self.spans_of(found)), 0)

    def held_bytes(self, found: CurrentObject) -> int:
        """Return the size of those blocks of an object of which at least one copy is held."""
        return sum({each.start: each.length for _, each in self.extents_of(found) if each.is_held}.values())

    def lacking(self, found: CurrentObject, placement: Placement) -> Copies:
        """Return the copies of an object's blocks that should be held, and are not."""
        held = {(node, each.start) for node, each in self.extents_of(found) if each.is_held}
        wanted = placement.of(found).items()
        return {span: left for span, nodes in wanted if (left := [n for n in nodes if (n, span.start) not in held])}

    def lacking_bytes(self, found: CurrentObject, placement: Placement) -> Counter[str]:
        """Return the space that each node needs for its `lacking` copies. Nodes that lack nothing are left out."""
        needed = placement.space_for(found)
        for node, each in self.extents_of(found):
            if each.is_held and node in placement.holders(found.key, each.start):
                needed[node] -= held_size_bytes(found.key, each.length)
        return +needed

    def surplus(self, placement: Placement, successors: Mapping[str, CurrentObject]) -> dict[str, list[Extent]]:
        """Return, by node, the held blocks that neither a current object nor its successor needs (spec: Release)."""
        objects, surplus = {each.key: each for each in self.objects}, defaultdict[str, list[Extent]](list)
        for key, extents in self.extents.items():
            if key in objects or not is_within(key, self.index.unknown):
                needed = set(self._needed(objects[key], placement)) if key in objects else set()
                needed.update(self._needed(successors[key], placement) if key in successors else ())
                for node, extent in extents:
                    if extent.is_held and (node, extent) not in needed:
                        surplus[node].append(extent)
        return surplus

    def _needed(self, found: CurrentObject, placement: Placement) -> Iterator[tuple[str, Extent]]:
        """Yield the extents that are in their place, or from which a lacking copy can be made."""
        if found.body is None:
            yield from self.extents_of(found) if found.needs_lookup else ()
            return
        held = {(node, each.start) for node, each in self.extents_of(found) if each.is_held}
        for node, extent in self.extents_of(found):
            holders = placement.holders(found.key, extent.start)
            if node in holders or any((holder, extent.start) not in held for holder in holders):
                yield node, extent


@dataclass(frozen=True)
class Surveyor:
    """The component that asks some nodes what they have below one prefix, and combines their responses in a `Survey`.

    One survey covers at most `limit` keys. `maintainer` is as in `Inspect`.
    """

    calls: PinCalls
    trace: PinTrace
    maintainer: str | None
    source: Source
    prefix: Key
    term: Term
    nodes: tuple[str, ...]
    limit: int
    page_bytes: int

    async def survey(self, keys: KeyRange) -> Survey:
        """Return a survey of the beginning of a range (spec: Inspect). Raises NotReady if a node does not respond."""
        call = Inspect(self.prefix, keys, self.term.number, self.limit, self.maintainer)
        reports, failures = await self.calls.ask_each(dict.fromkeys(self.nodes, call), Holdings)
        for node, reason in failures.items():
            raise NotReady(f"{node} does not answer: {reason}")
        replicas = {node: reports[node] for node in self.term.replicas if node in reports}
        entries = [each.entries for each in replicas.values()]
        keys = KeyRange(keys.start, min(each.stop for each in reports.values()))
        index = agreement(keys, entries, self.term.majority)
        objects, stop = await self.source.current(self.prefix.key, keys, index)
        if stop < keys.stop:
            index = agreement(keys := KeyRange(keys.start, stop), entries, self.term.majority)
        if self.maintainer and not self.source.origin.is_shared:
            bodies = {each.key: each.body for each in objects if not each.needs_lookup}
            unknown = union((*index.unknown, *(only(each.key) for each in objects)))
            self.trace.read_registers(self.maintainer, self.prefix.origin_id, keys, bodies, unknown)
        extents = defaultdict[str, list[tuple[str, Extent]]](list)
        for node in self.nodes:
            for extent in (each for each in reports[node].extents if each.key in keys):
                extents[extent.key].append((node, extent))
        age_s = max((each.age_s for each in replicas.values()), default=0.0)
        unheld = {key: node for node, each in replicas.items() for key in each.unheld if key in keys}
        return Survey(keys, index, objects, dict(extents), age_s, unheld, self.page_bytes)
