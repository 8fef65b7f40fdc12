"""Checks copies, and lists that report no generations: what they show must have existed during the request."""

from collections.abc import Iterable, Mapping, Sequence

from checker.systems.amberio.generations import NULL_VERSION, Content, Generation, PathHistory, Sighting
from checker.systems.amberio.operations import ListedVersion, ObjectOperation
from checker.systems.amberio.order import GenerationOrder
from checker.systems.amberio.preconditions import is_live

Orders = Mapping[str, GenerationOrder]


def paths_in(lists: Iterable[ObjectOperation]) -> set[str]:
    """Return every path that appears in these S3 lists of objects or versions."""
    found: set[str] = set()
    for each in lists:
        found.update(path for path, _ in each.listed or ())
        found.update(version.path for version in each.versions or ())
    return found


def check(checked: Orders, lists: Sequence[ObjectOperation], existing: Mapping[str, str | None]) -> None:
    """Check each list against every path under its prefix, and record anomalies in that path's history.

    `checked` has the order of generations of each path. A list of versions is only recorded here, for `versions.check`.
    `existing` has the ETag of each object that the origin had before the run, which is listed without a generation.
    """
    for operation in lists:
        if operation.listed is not None:
            _check_objects(checked, operation, dict(operation.listed), existing)
        elif operation.versions is not None:
            by_path: dict[str, list[ListedVersion]] = {}
            for version in operation.versions:
                by_path.setdefault(version.path, []).append(version)
            for path, order in checked.items():
                if path.startswith(operation.path):
                    _see_versions(order, operation, by_path.get(path, []))


def _check_objects(
    checked: Orders, operation: ObjectOperation, etags: Mapping[str, str], existing: Mapping[str, str | None]
) -> None:
    for path, order in checked.items():
        if not path.startswith(operation.path):
            continue
        etag = etags.get(path)

        def shows(number: int, generation: Generation, etag: str | None = etag, path: str = path) -> bool:
            if number == 0 and path in existing:
                return etag == existing[path]
            live = is_live(number, generation)
            if etag is None:
                return live is not True
            return live is not False and generation.etag in (None, etag)

        if not order.may_have_found(operation, shows):
            what = "not there" if etag is None else f"there with etag {etag}"
            order.known.report(
                "listed-rightly",
                f"{operation.id} (list) reported that the path is {what}, which was never true during the request",
                operation,
            )


def _see_versions(order: GenerationOrder, operation: ObjectOperation, listed: Sequence[ListedVersion]) -> None:
    known = order.known
    first, last = order.numbers[order.window(operation)[0]], order.newest_in(operation)
    there = {version.version for version in listed}
    for version in listed:
        if version.version != NULL_VERSION:
            _see(known, Sighting(version.version, True, first, last, operation), version)
    for version_id in known.made_versions.keys() - there:
        known.sightings.append(Sighting(version_id, False, first, last, operation))


def _see(known: PathHistory, sighting: Sighting, version: ListedVersion) -> None:
    known.sightings.append(sighting)
    known.made_versions.setdefault(version.version, sighting.operation)
    known.show(version.version, Content(version.deleted, version.etag), sighting.operation)


def check_copies(checked: Orders, copies: Sequence[ObjectOperation]) -> None:
    """Record an anomaly for each successful copy whose content its source did not have during the request.

    If the source was uploaded in parts, the copy may have another ETag, but must have the same bytes.
    """
    for copy in copies:
        assert copy.generation is not None and copy.source is not None
        made = checked[copy.path].known.generations[copy.generation]

        def is_source(number: int, generation: Generation, made: Generation = made) -> bool:
            has_etag = made.etag is None or generation.etag in (None, made.etag) or "-" in (generation.etag or "")
            has_bytes = made.sha256 is None or generation.sha256 in (None, made.sha256)
            has_size = made.size_bytes is None or generation.size_bytes in (None, made.size_bytes)
            return is_live(number, generation) is not False and has_etag and has_bytes and has_size

        if copy.source_version:
            source = checked[copy.source]
            first, last = source.numbers[source.window(copy)[0]], source.newest_in(copy)
            source.known.sightings.append(Sighting(copy.source_version, True, first, last, copy))
            has_source = copy.source_version not in source.known.generations or is_source(
                copy.source_version, source.known.generations[copy.source_version]
            )
        else:
            # the null version, if named, was current at some time, but no response shows when
            has_source = copy.source_version is not None or checked[copy.source].may_have_found(copy, is_source)
        if not has_source:
            checked[copy.path].known.report(
                "copied-rightly",
                f"{copy.id} (copy) made generation {copy.generation} with etag {made.etag}, {made.size_bytes} bytes "
                f"and sha256 {made.sha256}, which {copy.source} never had during the request",
                copy,
            )
