"""Which shards of a stripe suffice, and which must be stored or deleted to make it whole. Pure.

Spec: spec/striping/Codes.tla. Shards 0 to k-1 are the data; then come the local parities, then the global ones.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import lru_cache
from itertools import combinations
from typing import Final, NamedTuple

from impl.base.model import Code, Head, PartRef

WIDTH_MAX: Final = 20

Copy = tuple[str, int]
"""One copy of a shard: its node, and its index in the stripe."""


class StripePlan(NamedTuple):
    """How a stripe gets to its homes: it ends as `target` once `missing` is stored, and `surplus` is deleted."""

    target: tuple[Copy, ...]
    missing: tuple[Copy, ...]
    surplus: tuple[Copy, ...]


def stripes_of(head: Head | None) -> list[PartRef]:
    """The stripes of all versions of a head, each once."""
    versions = head.versions if head is not None else ()
    return list(dict.fromkeys(ref for version in versions for ref in version.parts if ref.code is not None))


def groups(code: Code) -> list[tuple[int, ...]]:
    """The data shards of each local group, followed by their parity (spec: Members)."""
    size = code.k // code.local if code.local else 0
    return [(*range(group * size, (group + 1) * size), code.k + group) for group in range(code.local)]


def tolerance(code: Code) -> int:
    """How many shards of a whole stripe may be lost, whichever they are (spec: Tolerance)."""
    return code.m + min(code.local, 1)


def locally_repaired(code: Code, indexes: Iterable[int]) -> set[int]:
    """These shards, and each one that is the only one missing in its local group (spec: Mended)."""
    known = set(indexes)
    for members in groups(code):
        if sum(index not in known for index in members) == 1:
            known.update(members)
    return known


def is_decodable(code: Code, indexes: Iterable[int]) -> bool:
    """Can all other shards be decoded from these? (spec: Decodable)"""
    known = locally_repaired(code, indexes)
    local = sum(code.k <= index < code.k + code.local for index in known)
    return len(known) - local + (0 < local == code.local) >= code.k


def survives(code: Code, copies: Iterable[Copy], domain: Callable[[str], str] = str, at_most: int = WIDTH_MAX) -> int:
    """How many failure domains may be lost, whichever they are; -1 if the stripe cannot be decoded (spec: Survives).

    `domain` gives the domain of a node; by default each is its own.
    """
    held: dict[str, set[int]] = defaultdict(set)
    for node, index in copies:
        held[domain(node)].add(index)
    return _survives(code, tuple(sorted(tuple(sorted(indexes)) for indexes in held.values())), at_most)


def is_durable(code: Code, copies: Iterable[Copy], domain: Callable[[str], str] = str) -> bool:
    """May a write be acknowledged? With a shard in each domain, that takes k + 1 of them (spec: IsDurable)."""
    return survives(code, copies, domain, at_most=1) >= min(tolerance(code), 1)


def sources(code: Code, wanted: Collection[int], available: Collection[int]) -> set[int] | None:
    """A small set of available shards that yields the wanted ones: themselves, their local groups, or enough to decode.

    None if there are no such shards (spec: CanRebuild).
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
    """The fewest shards to store, so that each of `homes` has a different one.

    A shard that is at one of them stays, whatever its index: so a change of one home moves one shard. Of a stripe that
    cannot be decoded, what is left is copied, and nothing is deleted.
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
    """index -> position in `homes`, for as many shards as can stay where they are (Kuhn's augmenting paths)."""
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
