"""Which parts are garbage, as no head refers to them (impl/node/maintenance/garbage_collector.py). Pure.

A node keeps the parts that heads in its own registers refer to, including older versions, and those of any upload that
is neither completed nor aborted. It need not know what others have accepted: nobody relies on this node's copy of a
part unless this node has accepted a head that refers to it (impl/node/replica/part_pinning.py).
"""

from collections.abc import Iterable, Iterator, Mapping

from impl.model import Head, PartRef, Version


def named_by(head: Head) -> Iterator[Version]:
    """The versions of a head that have parts."""
    for version in head.versions:
        if version.parts:
            yield version


def named_by_uploads(registers: Iterable[Head]) -> set[PartRef]:
    """The parts that unfinished uploads refer to; their registers do not name a slot, so these hold for all slots."""
    return {ref for head in registers for version in head.versions for ref in version.parts}


def grace_is_over(
    unused_since_s: Mapping[tuple[int, str], float], now_s: float, grace_s: float
) -> list[tuple[int, str]]:
    """The parts that have been unused for at least `grace_s` without interruption, sorted.

    `grace_s` is above 0, so a part that is seen unused for the first time has to wait for a later pass.
    """
    return sorted(part for part, since_s in unused_since_s.items() if now_s - since_s >= grace_s)
