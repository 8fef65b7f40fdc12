"""The check that stored data has everything to which it refers, such as the extents of a volume or a table's files.

Only a component can read the references in its own registers, so it supplies a `Referrer` for each volume or table.
The check of durability verifies the copies of whatever exists, and this module adds what should exist but does not.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Set
from typing import Final, NamedTuple

from impl.base.errors import AmberioError
from impl.base.model import CATALOGS_START, JOURNALS_START
from impl.node.interface import ObjectNode
from impl.node.membership.kinds import DataKind, KindTotals, TotalsByKind

REFERRING: Final[dict[DataKind, str]] = {"volumes": JOURNALS_START, "tables": CATALOGS_START}
"""The kinds of data that have references, each with a path prefix that is in use if the cluster has such data."""
PASSES_MAX: Final = 5


class Gaps(NamedTuple):
    """The faults in the references of one volume or table, each as a sentence for the report.

    `missing` has the references that lead nowhere, and `unfollowed` those that the node cannot follow.
    """

    missing: Set[str] = frozenset()
    unfollowed: Set[str] = frozenset()


class Referrer(NamedTuple):
    """A volume or table, with a `description` for people, as in "the volume data".

    `follow` reads the current state anew, and follows all its references. It may raise AmberioError.
    """

    description: str
    follow: Callable[[], Awaitable[Gaps]]


Referrers = Mapping[DataKind, Callable[[], AsyncIterator[Referrer]]]
"""The functions that yield all volumes or all tables, by their kind in `REFERRING`."""


async def check_references(node: ObjectNode, referrers: Referrers, kinds: TotalsByKind) -> None:
    """Follow all references, and add each volume or table to the totals of its kind.

    Whatever is not followed counts as unchecked. That includes data whose component is not installed.
    """
    for kind, start in REFERRING.items():
        try:
            if kind in referrers:
                async for referrer in referrers[kind]():
                    await _check(referrer, kinds[kind])
            elif (await node.list(start, 1, None, False)).items:
                kinds[kind].add(is_unchecked=True, note=f"this node lacks the component that reads {kind}")
        except AmberioError as error:
            kinds[kind].add(is_unchecked=True, note=str(error))


async def _check(referrer: Referrer, totals: KindTotals) -> None:
    """Count a volume or table as damaged if two passes in a row miss the same thing.

    One pass is not enough, because a reference may be replaced, and its target collected, while the pass runs.
    """
    before: Set[str] = frozenset()
    reason = "it changes faster than its references can be followed"
    try:
        for _ in range(PASSES_MAX):
            gaps = await referrer.follow()
            if lost := gaps.missing & before:
                return totals.add(is_damaged=True, note=f"{referrer.description}: {_first_of(lost)}")
            if not (before := gaps.missing):
                if not gaps.unfollowed:
                    return totals.add()
                reason = _first_of(gaps.unfollowed)
                break
    except AmberioError as error:
        reason = str(error)
    totals.add(is_unchecked=True, note=f"{referrer.description}: {reason}")


def _first_of(sentences: Set[str]) -> str:
    return min(sentences) + (f", and {len(sentences) - 1} more" if len(sentences) > 1 else "")
