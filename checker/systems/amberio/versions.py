"""Checks that each version exists from the generation that made it until a delete of it takes effect.

A version is named by its generation, so a response about it at a generation is a fact about an interval. The null
version has no such name: writes replace it, and it may come back, so only the traces can check it (contents.py).
"""

from bisect import bisect_right

from checker.systems.amberio.generations import NULL_VERSION, Sighting, returned_us
from checker.systems.amberio.operations import ObjectOperation
from checker.systems.amberio.order import GenerationOrder

At = dict[int, tuple[int, ObjectOperation]]
"""A mapping from version ids to (generation, operation whose response showed the version's state there)."""


def check(order: GenerationOrder) -> None:
    """Record anomalies where responses about a path's versions contradict each other or the deletes of versions."""
    alive, gone = _check_sightings(order)
    _check_gone(order, alive, gone)
    _check_current(order, alive)


def _check_sightings(order: GenerationOrder) -> tuple[At, At]:
    """Return two mappings by version: the last generation at which it existed, and the first at which it did not.

    Record an anomaly for a version that was seen before it was made, or was missing without a delete.
    """
    known = order.known
    alive: At = {version: (version, operation) for version, operation in known.made_versions.items()}
    gone: At = {}
    for version, deletes in known.version_deletes.items():
        for delete in deletes:
            # a delete answered with a lower generation came before the version was made
            if delete.generation is not None and NULL_VERSION < version <= delete.generation:
                _keep_least(gone, version, delete.generation, delete)
    for sighting in known.sightings:
        if sighting.is_there:
            if sighting.version > sighting.last:
                known.report(
                    "version-made",
                    f"{sighting.operation.id} saw version {sighting.version} at generation {sighting.last}, "
                    "before it can have been made",
                    sighting.operation,
                )
            _keep_most(alive, sighting.version, max(sighting.first, sighting.version), sighting.operation)
        elif sighting.version in known.made_versions and sighting.version <= sighting.first:
            _check_kept(order, sighting)
            _keep_least(gone, sighting.version, sighting.last, sighting.operation)
    return alive, gone


def _check_kept(order: GenerationOrder, sighting: Sighting) -> None:
    """Record an anomaly if a version was missing before any delete of its id can have taken effect."""
    if not _may_be_gone(order, sighting.version, sighting.last, sighting.operation):
        made = order.known.made_versions[sighting.version]
        order.known.report(
            "version-kept",
            f"{sighting.operation.id} ({sighting.operation.kind}) did not find version {sighting.version}, of which "
            f"{made.id} had returned, and nobody can have deleted it by then",
            sighting.operation,
            made,
        )


def _may_be_gone(order: GenerationOrder, version: int, generation: int, reader: ObjectOperation) -> bool:
    """Return whether a delete can have removed this version by the time the reader found this generation."""
    for delete in order.known.version_deletes.get(version, ()):
        if delete.generation is None and delete.invoke_us <= returned_us(reader):
            return True
        if delete.generation is not None and delete.generation <= generation:
            return True
    return False


def _check_gone(order: GenerationOrder, alive: At, gone: At) -> None:
    for version in sorted(alive.keys() & gone.keys()):
        (there, shown_to), (left, gone_for) = alive[version], gone[version]
        if there >= left:
            order.known.report(
                "version-gone",
                f"{shown_to.id} saw that version {version} is there at generation {there}, but {gone_for.id} "
                f"({gone_for.kind}) that it is gone at generation {left}",
                shown_to,
                gone_for,
            )


def _check_current(order: GenerationOrder, alive: At) -> None:
    """Record an anomaly for each read that found a version current although a newer one must have existed."""
    known = order.known
    versions = sorted(alive)
    for (number, current), reader in known.currents.items():
        if current == NULL_VERSION or (current is None and not reader.deleted):
            continue
        newer = versions[bisect_right(versions, current or 0) : bisect_right(versions, number)]
        for version in reversed(newer):
            if alive[version][0] < number and _may_be_gone(order, version, number, reader):
                continue
            witness = alive[version][1]
            known.report(
                "newest-is-current",
                f"{reader.id} saw at generation {number} that version {current or 'none'} is the current one, "
                f"but version {version}, which {witness.id} saw, must have been there",
                reader,
                witness,
            )
            break


def _keep_least(at: At, version: int, generation: int, operation: ObjectOperation) -> None:
    if version not in at or generation < at[version][0]:
        at[version] = (generation, operation)


def _keep_most(at: At, version: int, generation: int, operation: ObjectOperation) -> None:
    if version not in at or generation > at[version][0]:
        at[version] = (generation, operation)
