"""Checks what an archive held, given the history of its objects and the answers that clients got. Pure.

The rules follow from the documented archive modes alone: nothing here knows how nodes ship.
"""

from bisect import bisect_right
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final

from checker.history.amberio.archive import ArchiveEvent, ArchiveKeys
from checker.history.amberio.operations import ObjectOperation
from tracegen.core.cluster import Change, Held
from tracegen.systems.amberio.scenario import ArchiveShape

AT_ONCE_US: Final = 10
"""Times this close may be equal: the history has whole microseconds."""
FOREVER_US: Final = 1 << 62
DELETES: Final = ("delete", "mark")


@dataclass(frozen=True)
class Current:
    """What clients can read at a path now; `sha256` is None if it is deleted."""

    generation: int
    sha256: str | None
    size_bytes: int = 0


def compare(
    current: Mapping[str, Current],
    held: Mapping[str, Held],
    shape: ArchiveShape,
    keys: ArchiveKeys,
    tagged: Collection[str] = (),
) -> list[str]:
    """One line per difference between what clients can read and what the archive holds, once all is shipped.

    New tags of an imported object are not shipped, so those of the paths in `tagged` may be at any generation.
    """
    lines = []
    for path, head in sorted(current.items()):
        there = held.get(keys.prefix + path)
        if shape.holds and path in tagged and there is not None and there.generation is None:
            head = replace(head, generation=1)
        wrong = _difference(head, there, shape.mode_of(path), may_be_older=shape.holds > 0)
        if wrong:
            lines.append(f"{path} {wrong}")
    known = {keys.prefix + path for path in current}
    for key in sorted(held.keys() - known):
        if shape.holds and held[key].generation is None and shape.mode_of(key.removeprefix(keys.prefix)) == "none":
            continue
        what = (
            "clients find nothing there, nor that it was deleted"
            if key.startswith(keys.prefix + keys.paths)
            else "no node has such a key"
        )
        lines.append(f"the archive holds {key}: {what}")
    return lines


def _difference(head: Current, held: Held | None, mode: str, *, may_be_older: bool) -> str:
    """What is wrong with an object; "" if nothing. `may_be_older`: it may have been there before the cluster."""
    is_older = may_be_older and held is not None and held.generation is None
    if mode == "none":
        return (
            "" if held is None or is_older else f"has mode none, and the archive holds its generation {held.generation}"
        )
    if head.sha256 is None:
        gone = f"was deleted as generation {head.generation}"
        return "" if held is None else f"{gone}, and the archive holds its generation {held.generation}"
    if held is None:
        return f"is at generation {head.generation}, and the archive does not hold it"
    if held.generation is None and not (is_older and head.generation == 1):
        return "is in the archive without its generation among the metadata"
    if (held.generation or 0) > head.generation:
        return f"is at generation {head.generation}, and the archive is ahead: {held.generation}"
    if (held.sha256, held.size_bytes) != (head.sha256, head.size_bytes):
        return (
            f"is at generation {head.generation} with {head.size_bytes} bytes, "
            f"and the archive holds other bytes: {held.size_bytes} of generation {held.generation}"
        )
    return ""


class Past:
    """The history of each object in an archive, in order."""

    def __init__(self, changes: Iterable[Change], prefix: str, zero_s: float) -> None:
        """`zero_s` is the start of the run's clock, on the clock of the changes."""
        self._of: defaultdict[str, list[Change]] = defaultdict(list)
        self._zero_s = zero_s
        for change in changes:
            if change.is_refused:
                continue
            self._of[change.key.removeprefix(prefix)].append(change)

    def steps_back(self) -> list[str]:
        """One line for each object that was replaced by an older one although a precondition could have prevented it.

        S3's preconditions cannot stop a late write in two cases: a newer object existed but has been deleted, or the
        current object has the same bytes as an earlier one. The final audit checks that such a write does not last.
        """
        lines = []
        for path, changes in sorted(self._of.items()):
            lines += [f"the archive went back: {path} {step}" for step in _steps_back(changes)]
        return lines

    def newest(self, path: str, at_us: int) -> int:
        """The highest generation of the path that the archive had held by then."""
        return max((change.generation or 0 for change in self._until(path, at_us)), default=0)

    def kept(self, path: str, from_us: int, to_us: int) -> int:
        """The newest generation that it held during this period; 0 if it held none at some moment."""
        before = self._until(path, from_us - 2 * AT_ONCE_US)
        seen = [*before[-1:], *self._until(path, to_us)[len(before) :]]
        if not before or not all(change.is_there for change in seen):
            return 0
        return max(change.generation or 0 for change in seen)

    def _until(self, path: str, at_us: int) -> Sequence[Change]:
        changes = self._of.get(path, [])
        return changes[: bisect_right(changes, self._zero_s + (at_us + AT_ONCE_US) / 1e6, key=lambda each: each.at_s)]


def _steps_back(changes: Sequence[Change]) -> Iterator[str]:
    seen: set[tuple[int, str | None]] = set()  # generations, with the etags of their bytes
    for before, after in pairwise(changes):
        was, now = before.generation or 0, after.generation or 0
        seen.add((was, before.etag))
        is_older = before.is_there and after.is_there and now < was
        if is_older and not any(earlier < now and etag == before.etag for earlier, etag in seen):
            yield f"was at generation {was}, and then at {now}"


def finalized_early(events: Sequence[ArchiveEvent], request_lifetime_s: float) -> list[str]:
    """One line for each `Finalize` that cannot have waited as long as it claims. The nodes' clocks must be right.

    Older requests may be sent until a generation is first looked at, and stay alive for `request_lifetime_s`.
    """
    first_ms: dict[tuple[str, int], int] = {}
    lines = []
    for each in sorted(events, key=lambda each: each.time_ms):
        waited_ms = each.time_ms - first_ms.setdefault((each.path, each.generation), each.time_ms)
        if each.event == "Finalize" and waited_ms + 1 < 1000 * request_lifetime_s:  # times are rounded down
            lines.append(
                f"{each.id} settles generation {each.generation} of {each.path} after {waited_ms} ms, "
                f"and an older request may arrive for {request_lifetime_s:g} s"
            )
        elif each.event == "Finalize" and waited_ms + 1 < each.waited_ms:
            lines.append(f"{each.id} claims to have waited {each.waited_ms} ms, and at most {waited_ms} have passed")
    return lines


def acknowledged_too_early(operations: Sequence[ObjectOperation], past: Past, shape: ArchiveShape) -> list[str]:
    """One line for each write_through write that was acknowledged before the archive had it, or after it lost it.

    There are exceptions. A write need not have reached the archive if a concurrent deletion overtook it, or, when a
    retry is acknowledged, a later one. A deleted object may reappear for a while because of a late write.
    """
    deleted: defaultdict[str, list[tuple[int, int, int]]] = defaultdict(list)
    made: Counter[tuple[str, int | None]] = Counter()
    for operation in operations:
        if operation.kind in DELETES and operation.outcome != "failed":
            made[operation.path, operation.generation] += 1
            # without an answer, it may still take effect at any time
            over_us = FOREVER_US if operation.return_us is None else operation.return_us
            deleted[operation.path].append((operation.invoke_us, over_us, operation.generation or 0))
    lines = []
    for operation in operations:
        if operation.outcome != "ok" or operation.return_us is None or operation.generation is None:
            continue
        if shape.mode_of(operation.path) != "write_through" or not operation.node:
            continue
        path, generation, at_us = operation.path, operation.generation, operation.return_us
        reply = f"{operation.client}/{operation.op} was told at {at_us / 1e6:.3f} s that {path} is"
        if operation.kind in ("put", "copy"):
            newest = past.newest(path, at_us)
            is_overtaken = any(
                began <= at_us and (over >= operation.invoke_us or of > generation) for began, over, of in deleted[path]
            )
            if newest < generation and not is_overtaken:
                lines.append(f"{reply} at generation {generation}, and the archive had only had {newest}")
        elif operation.kind in DELETES and operation.of_version is None and operation.deleted:
            if made[path, None] or made[path, generation] > 1:
                continue  # it may have found the path already deleted, and written nothing
            held = past.kept(path, operation.invoke_us, at_us)
            if 0 < held < generation:
                lines.append(f"{reply} deleted as generation {generation}, and the archive still held {held}")
    return lines
