"""Checks what reads returned against what the traces proposed.

The history alone cannot tell what a generation holds if the response to its write was lost, nor which write made the
null version.
"""

from collections.abc import Collection, Iterator, Sequence

from checker.systems.amberio import index
from checker.systems.amberio.generations import NULL_VERSION
from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.traced import TracedEvent, TracedResponses


def check(served: TracedResponses, operations: Sequence[ObjectOperation]) -> Iterator[tuple[ObjectOperation, str]]:
    """Yield each successful read whose result was never proposed for its generation, with an explanation."""
    succeeded = [each for each in operations if each.outcome == "ok"]
    bodies = {(each.path, each.etag): each.sha256 for each in succeeded if each.sha256 and each.of_version is None}
    paths = {each.path for each in succeeded if each.of_version == NULL_VERSION}
    null_makers, has_null = _null_makers(served, paths), _has_null(served, paths)
    for read in (each for each in succeeded if each.kind == "get"):
        proposals = served.applied.get(key := (read.path, read.generation or 0), [])
        if read.of_version is None:
            yield from _check_content(read, proposals)
        elif read.of_version == NULL_VERSION and proposals:
            yield from _check_null_version(read, has_null[key], null_makers[key])
            if read.sha256 and bodies.get((read.path, read.etag)) not in (None, read.sha256):
                yield read, f"it got bytes that do not match the etag {read.etag}"


def _check_content(read: ObjectOperation, proposals: Sequence[TracedEvent]) -> Iterator[tuple[ObjectOperation, str]]:
    is_proposed = any(read.etag in (None, each.etag) and read.deleted in (None, each.deleted) for each in proposals)
    if proposals and not is_proposed:
        found = "a deletion" if read.deleted else f"the etag {read.etag}"
        yield read, f"it found {found} at generation {read.generation}, which nobody proposed"


def _check_null_version(
    read: ObjectOperation, has_null: Collection[bool], makers: Sequence[TracedEvent]
) -> Iterator[tuple[ObjectOperation, str]]:
    is_found = (read.version, read.etag) != (None, None)
    if is_found not in has_null:
        found = "a" if is_found else "no"
        yield read, f"it found {found} null version at generation {read.generation}, which nobody proposed"
    elif is_found:
        yield from _check_content(read, makers)


def _has_null(served: TracedResponses, paths: Collection[str]) -> dict[tuple[str, int], set[bool]]:
    """Return, for each (path, generation), the possible answers to whether a null version exists.

    The set has both True and False if the answer depends on which proposal was chosen. A null version that has its own
    register need not be in the head, and exists until it is deleted.
    """
    written = {path for path, _ in served.applied}
    found: dict[tuple[str, int], set[bool]] = {}
    for path, generation in sorted(key for key in served.applied if key[0] in paths):
        is_indexed = index.register_of(path, NULL_VERSION) in written
        earlier = found.get((path, generation - 1), {False, is_indexed})
        own = found[path, generation] = set()
        for each in served.applied[path, generation]:
            is_kept = is_indexed and (each.operation, each.version) != ("delete", NULL_VERSION)
            own |= {True} if NULL_VERSION in each.versions else earlier if is_kept else {False}
    return found


def _null_makers(served: TracedResponses, paths: Collection[str]) -> dict[tuple[str, int], list[TracedEvent]]:
    """Return, for each (path, generation), the proposals that may have made its null version.

    The list is empty if the null version may be older than the traces. Only one proposal was chosen for each
    generation, so earlier candidates remain until a generation in which every proposal makes a null version.
    """
    makers: dict[tuple[str, int], list[TracedEvent]] = {}
    for path, generation in sorted(key for key in served.applied if key[0] in paths):
        proposals, earlier = served.applied[path, generation], makers.get((path, generation - 1), [])
        own = [each for each in proposals if each.operation in ("put", "mark") and not each.versioned]
        makers[path, generation] = own if len(own) == len(proposals) else earlier and earlier + own
    return makers
