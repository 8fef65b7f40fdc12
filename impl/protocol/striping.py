"""The pure rules for which shards can decode a stripe (an erasure-coded part), and how to repair a stripe.

Shards 0 to k-1 hold the data, and are followed by the local parities and then the global parities. Spec:
spec/striping/Codes.tla.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import lru_cache
from itertools import combinations
from typing import Final, NamedTuple

from impl.base.model import Code, Head, PartRef

WIDTH_MAX: Final = 20

Copy = tuple[str, int]
"""A stored copy of a shard: the id of its node, and the shard's index in the stripe."""


class StripePlan(NamedTuple):
    """The changes that put each shard of a stripe on the right node. All entries are (node id, shard index) pairs.

    Attributes:
        target: The final location of every shard.
        missing: The copies to store.
        surplus: The copies to delete afterwards.
    """

    target: tuple[Copy, ...]
    missing: tuple[Copy, ...]
    surplus: tuple[Copy, ...]


def stripes_of(head: Head | None) -> list[PartRef]:
    """Return the erasure-coded parts of all bodies in a head, without duplicates."""
    bodies = head.bodies if head is not None else ()
    return list(dict.fromkeys(ref for body in bodies for ref in body.parts if ref.code is not None))


def groups(code: Code) -> list[tuple[int, ...]]:
    """Return the shard indexes of each local group of a code: its data shards, then its parity (spec: Members).

    For example, k=4 with two local parities gives [(0, 1, 4), (2, 3, 5)]. A code without local parities gives [].
    """
    size = code.k // code.local if code.local else 0
    return [(*range(group * size, (group + 1) * size), code.k + group) for group in range(code.local)]


def tolerance(code: Code) -> int:
    """Return the number of shards that a complete stripe can lose in the worst case (spec: Tolerance)."""
    return code.m + min(code.local, 1)


def locally_repaired(code: Code, indexes: Iterable[int]) -> set[int]:
    """Return the given shard indexes, plus each that is the only one missing in its local group (spec: Repaired)."""
    known = set(indexes)
    for members in groups(code):
        if sum(index not in known for index in members) == 1:
            known.update(members)
    return known


def is_decodable(code: Code, indexes: Iterable[int]) -> bool:
    """Return whether the shards with these indexes suffice to reconstruct the whole stripe (spec: Decodable)."""
    known = locally_repaired(code, indexes)
    local = sum(code.k <= index < code.k + code.local for index in known)
    return len(known) - local + (0 < local == code.local) >= code.k


def survives(code: Code, copies: Iterable[Copy], domain: Callable[[str], str] = str, at_most: int = WIDTH_MAX) -> int:
    """Return the number of failure domains that a stripe can lose in the worst case, or -1 if it is already lost.

    Spec: Survives.

    Args:
        copies: The stored shards, as (node id, shard index) pairs.
        domain: Returns the failure domain of a node, such as its rack. By default each node is its own domain.
        at_most: The limit of the result, at which the search stops.
    """
    held: dict[str, set[int]] = defaultdict(set)
    for node, index in copies:
        held[domain(node)].add(index)
    return _survives(code, tuple(sorted(tuple(sorted(indexes)) for indexes in held.values())), at_most)


def is_durable(code: Code, copies: Iterable[Copy], domain: Callable[[str], str] = str) -> bool:
    """Return whether enough shards of a stripe are stored to acknowledge its write (spec: IsDurable).

    The stripe must survive the loss of any one failure domain, which takes at least k + 1 shards if each domain has
    one. A code without parity only needs to be decodable. `domain` maps a node id to its failure domain.
    """
    return survives(code, copies, domain, at_most=1) >= min(tolerance(code), 1)


def sources(code: Code, wanted: Collection[int], available: Collection[int]) -> set[int] | None:
    """Return a small set of available shard indexes from which the wanted shards can be obtained, or None.

    The function prefers the wanted shards themselves, then their local groups, and then enough shards to decode the
    stripe. None means that the available shards do not suffice (spec: CanRebuild).
    """
    chosen = {index for index in wanted if index in available}
    for members in groups(code):
        if any(index in wanted and index not in available for index in members):
            chosen.update(index for index in members if index in available)
    if locally_repaired(code, chosen).issuperset(wanted):
        return chosen
    for index in sorted(available):
        if not is_decodable(code, chosen) and index not in locally_repaired(code, chosen):
            chosen.add(index)
    return chosen if is_decodable(code, chosen) else None


def plan(code: Code, homes: Sequence[str], copies: Collection[Copy]) -> StripePlan:
    """Return the fewest shards to store, and the copies to delete, so that each entry of `homes` has its own shard.

    A shard that is already on one of these nodes stays there whatever its index, so changing one home moves one shard.
    If the stripe cannot be decoded, the remaining shards are copied to their homes, and nothing is deleted.

    Args:
        homes: The ids of the nodes that should hold the stripe, with one entry for each shard.
        copies: The stored shards, as (node id, shard index) pairs.
    """
    seat_of = _matching(homes, copies)
    for index in range(code.width):  # where a writer would put it, if that position is free
        if index not in seat_of and index not in seat_of.values():
            seat_of[index] = index
    free = (seat for seat in range(code.width) if seat not in seat_of.values())
    for index in range(code.width):
        if index not in seat_of:
            seat_of[index] = next(free)
    target = tuple((homes[seat_of[index]], index) for index in range(code.width))
    missing = tuple(copy for copy in target if copy not in copies)
    left = {index for _, index in copies}
    if not is_decodable(code, left):
        return StripePlan(target, tuple(copy for copy in missing if copy[1] in left), ())
    return StripePlan(target, missing, tuple(sorted(copy for copy in copies if copy not in target)))


def _matching(homes: Sequence[str], copies: Collection[Copy]) -> dict[int, int]:
    """Map as many shard indexes as possible to a position in `homes` that already has the shard (Kuhn's algorithm)."""
    seat_of = {index: index for index, node in enumerate(homes) if (node, index) in copies}

    def fill(seat: int, tried: set[int]) -> bool:
        for index in range(len(homes)):
            if index not in tried and (homes[seat], index) in copies:
                tried.add(index)
                if index not in seat_of or fill(seat_of[index], tried):
                    seat_of[index] = seat
                    return True
        return False

    for seat in range(len(homes)):
        if seat not in seat_of.values():
            fill(seat, set())
    return seat_of


@lru_cache(maxsize=4096)
def _survives(code: Code, domains: tuple[tuple[int, ...], ...], at_most: int) -> int:
    is_plain = not code.local and sum(map(len, domains)) == len(set().union(*domains))
    largest_first = sorted(domains, key=len, reverse=True)
    for losses in range(min(len(domains), at_most) + 1):
        # without local groups and second copies, the largest domains are the worst to lose
        kept = [largest_first[losses:]] if is_plain else combinations(domains, len(domains) - losses)
        if not all(is_decodable(code, set().union(*each)) for each in kept):
            return losses - 1
    return at_most
