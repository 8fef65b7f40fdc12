"""Compares the writes that reached the origin with those that the nodes' traces claim to have sent.

The origin's *record* is the file origin.ndjson, which logs each write that arrived. The rules are:

- Each write has the condition that its `Ship` event claims.
- A deletion removes nothing newer than itself, unless the bytes were the same as those that the node had seen.
- Each `Invalidate`, which reports that the origin has lost a shipped generation, is explained by a late write.
  Otherwise the node's belief or the origin was wrong.
- An object that the origin accepted names its `Ship`, or the `Stage` whose upload a `Ship` completed.
- An object that a trace calls `Shipped` was accepted by the origin.
- An object of another writer is replaced only if a trace has admitted it (`Admit`).

The record also decides whether a shipment is the first of its register, and whether an evicted body has returned. The
traces alone cannot, because they have the ETags of heads, which differ from the origin's after encryption or an upload.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from itertools import islice, pairwise
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck
from checker.trace.load import run_events

RECORD: Final = "origin.ndjson"
LINES_MAX: Final = 20
_RESERVED: Final = "/.amberio"
"""The substring that marks internal keys, such as records of versions and the test of an attachment."""
_KINDS: Final = (
    "Stage",
    "Ship",
    "Shipped",
    "Probe",
    "Invalidate",
    "Finalize",
    "Admit",
    "Confirm",
    "Evict",
    "Collect",
    "Propose",
)
_EVICTS_REGISTER: Final = "evict-"
"""The beginning of the write id with which a node evicts the register of an object."""


class OriginKeys(msgspec.Struct, frozen=True):
    """The mapping from the cluster's paths to keys at the origin, as run.json describes it.

    Attributes:
        prefix: The text that precedes the path in each key.
        paths: The prefix of the paths that are checked.
        modes: The origin's mode, such as "write_through", by path prefix. The longest matching prefix applies.
    """

    prefix: str
    paths: str
    modes: dict[str, str] = {}

    def mode_of(self, path: str) -> str | None:
        return self.modes.get(max(filter(path.startswith, self.modes), key=len, default=""))


class Arrival(msgspec.Struct, frozen=True):
    """A write that reached the origin, as logged in origin.ndjson. `etag` is None if it left no object."""

    key: str
    generation: int | None
    etag: str | None
    condition: str = "none"
    condition_etag: str | None = None
    ship: str = ""
    is_delete: bool = False
    is_refused: bool = False
    is_foreign: bool = False


class OriginEvent(msgspec.Struct, frozen=True, kw_only=True):
    """A trace event about the origin, with the fields that are needed here."""

    node: str
    incarnation: int
    seq: int
    event: str
    path: str
    cause: tuple[str, ...] = ()
    generation: int = 0
    deleted: bool = False
    etag: str | None = None
    condition: str = ""
    condition_etag: str | None = None
    was_archived: int = 0
    waited_ms: int = 0
    time_ms: int = 0
    by: str = ""
    is_finalized: bool = False
    has_returned: bool = False
    was_generation: int = 0
    write_id: str | None = None

    @property
    def id(self) -> str:
        return f"{self.node}.{self.incarnation}.{self.seq}"


def check(run: Path, keys: OriginKeys) -> list[str]:
    """Return up to `LINES_MAX` contradictions between a run's traces and the writes that its origin logged.

    Raises:
        CannotCheck: The origin's record or a trace cannot be read.
    """
    try:
        writes = msgspec.json.Decoder(Arrival).decode_lines((run / RECORD).read_bytes())
    except (OSError, msgspec.MsgspecError, UnicodeDecodeError) as error:
        raise CannotCheck(f"{run / RECORD}: {error}; run.json says that the run has this record") from error
    return list(islice(contradictions(writes, origin_events(run / "traces"), keys), LINES_MAX))


def origin_events(traces: Path) -> list[OriginEvent]:
    """Read the events about shipping and eviction from a directory of traces."""
    events = run_events(traces, _KINDS, OriginEvent)
    return [each for each in events if each.event != "Propose" or (each.write_id or "").startswith(_EVICTS_REGISTER)]


def contradictions(writes: Sequence[Arrival], events: Sequence[OriginEvent], keys: OriginKeys) -> Iterator[str]:
    """Yield a message for each contradiction between the writes at the origin and the nodes' events.

    `writes` must be in order of arrival. Keys that `keys` does not cover are ignored.
    """
    ships: defaultdict[str, list[OriginEvent]] = defaultdict(list)
    deletions: defaultdict[str, set[int]] = defaultdict(set)
    invalidations: defaultdict[str, list[OriginEvent]] = defaultdict(list)
    by_path: defaultdict[str, list[OriginEvent]] = defaultdict(list)
    for each in events:
        by_path[each.path].append(each)
        if each.event == "Ship":
            ships[each.path].append(each)
        elif each.event == "Invalidate" and each.path.startswith(keys.paths):
            invalidations[each.path].append(each)
        elif each.event == "Probe" and each.deleted:
            deletions[each.path].add(each.generation)
    arrived: defaultdict[str, list[Arrival]] = defaultdict(list)
    for write in writes:
        if write.key.startswith(keys.prefix + keys.paths) and _RESERVED not in write.key:
            arrived[write.key.removeprefix(keys.prefix)].append(write)
    stages = {each.id for each in events if each.event == "Stage"}
    yield from _never_taken(writes, [each for each in events if each.path.startswith(keys.paths)], stages)
    admitted = {(each.path, each.etag) for each in events if each.event == "Admit"}
    for path, own in sorted(arrived.items()):
        sent = [(_name_in_label(ship, stages), ship) for ship in ships[path]]
        yield from filter(None, (_is_as_sent(path, write, sent) for write in own if not write.is_foreign))
        yield from _destroyed(path, own, admitted)
        yield from _false_lineage(own, by_path[path])
    for path in sorted(arrived.keys() | invalidations.keys()):
        done = list(_done(arrived[path], ships[path]))
        original = _original_etag(arrived[path])
        yield from (f"the origin went back: {path} {step}" for step in _removed_newer(done, original))
        for invalidation in invalidations[path]:
            if not _is_explained(invalidation.was_archived, done, invalidation.was_archived in deletions[path]):
                yield (
                    f"{invalidation.id} invalidates generation {invalidation.was_archived} of {path}, but no older "
                    "write reached the origin late: the record was never true"
                )


def _name_in_label(ship: OriginEvent, stages: set[str]) -> str:
    """Return the event id that a shipped object's metadata must name: its `Stage`, if any, or else its `Ship`.

    Several `Ship` events may try to complete the upload of one `Stage`.
    """
    return next(iter(stages.intersection(ship.cause)), ship.id)


def _is_as_sent(path: str, write: Arrival, sent: Sequence[tuple[str, OriginEvent]]) -> str:
    """Return a message if no `Ship` event matches a write that reached the origin, and otherwise "".

    `sent` has the path's `Ship` events, each preceded by the event id that its object must name.
    """
    named = [ship for name, ship in sent if name == write.ship]
    if write.ship and not named:
        return f"{path}: the origin was sent {write.ship}, which no trace has as a Ship of it"
    if not write.is_delete and not write.is_refused:  # the last request of a refused upload has no metadata
        if not write.ship:
            return f"{path}: the origin took a write that names no Ship"
        if others := {ship.generation for ship in named} - {write.generation}:
            return f"{path}: the origin took generation {write.generation} from {write.ship}, which says {min(others)}"
    claimed = named or [ship for _, ship in sent if ship.deleted or not write.is_delete]
    asked = write.condition, write.condition_etag
    if any((ship.condition, ship.condition_etag) == asked for ship in claimed):
        return ""
    what = "a deletion" if write.is_delete else "a write"
    claims = ", ".join(f"{ship.id} says {_condition_text(ship.condition, ship.condition_etag)}" for ship in claimed)
    return f"{path}: {what} arrived with the condition {_condition_text(*asked)}; {claims or 'no trace has sent one'}"


def _destroyed(path: str, writes: Sequence[Arrival], admitted: set[tuple[str, str | None]]) -> Iterator[str]:
    for before, after in pairwise(write for write in writes if not write.is_refused):
        is_theirs = before.is_foreign and before.etag and not before.generation
        if is_theirs and not after.is_foreign and (path, before.etag) not in admitted:
            yield f"{path}: a node has destroyed the object {before.etag} of another writer, which none had admitted"


def _false_lineage(writes: Sequence[Arrival], events: Sequence[OriginEvent]) -> Iterator[str]:
    """Yield a message for each event of one path that denies an earlier write which the origin accepted.

    A node may err on the safe side: it need not recognise a first shipment, or that bytes are new.
    """
    taken = {each.generation: each.etag for each in writes if each.generation and each.ship and not each.is_refused}
    tombstones = {each.generation for each in events if each.deleted}
    taken |= {each.generation: None for each in events if each.event == "Shipped" and each.generation in tombstones}
    ends = {each.was_generation for each in events if each.event == "Collect"}
    ends |= tombstones & {each.generation for each in events if each.event in ("Evict", "Propose")}
    for event in events:
        claims_first = event.event == "Confirm" and event.is_finalized and event.by != "learned"
        claims_new = event.event == "Evict" and not event.has_returned and taken.get(event.generation)
        if not (claims_first or claims_new):
            continue
        began = max((end for end in ends if end < event.generation), default=0)
        earlier = [taken[each] for each in sorted(taken) if began < each < event.generation]
        subject = f"{event.path}: {event.id} says that generation {event.generation}"
        if claims_first and earlier:
            yield f"{subject} is the first shipment of its register, but the origin took {len(earlier)} before it"
        if claims_new and any(old == taken[event.generation] != new for old, new in pairwise(earlier)):
            yield f"{subject} has bytes that have not returned, but the origin had them before, and others in between"


def _never_taken(writes: Sequence[Arrival], events: Sequence[OriginEvent], stages: set[str]) -> Iterator[str]:
    """Yield a message for each `Shipped` event of an object that the origin has no record of accepting.

    Without this rule, a record that lacks writes would contradict nothing. Deletions are exempt, because they do not
    name their `Ship`.
    """
    taken = {write.ship for write in writes if not write.is_refused}
    puts = (each for each in events if each.event == "Ship" and not each.deleted)
    untaken = {each.id for each in puts if _name_in_label(each, stages) not in taken}
    for each in events:
        if each.event == "Shipped" and untaken.intersection(each.cause):
            yield f"{each.path}: {each.id} says that the origin took {each.cause[0]}, but it has no record of that"


def _condition_text(condition: str, etag: str | None) -> str:
    return f"{condition} {etag}" if etag else condition


Done = tuple[int, str | None]
"""The generation of a write, and the object's etag after it; None if there is no object."""


def _done(writes: Sequence[Arrival], ships: Sequence[OriginEvent]) -> Iterator[Done]:
    """Yield (generation, resulting ETag) for each write that the origin accepted.

    A deletion carries no event id, so it gets the newest generation among the shipped deletions with its condition.
    """
    for write in writes:
        if write.is_refused:
            continue
        generation = write.generation or 0
        if write.is_delete:
            asked = [ship.generation for ship in ships if ship.deleted and ship.condition_etag == write.condition_etag]
            generation = max(asked, default=0)
        yield generation, write.etag


def _original_etag(writes: Sequence[Arrival]) -> str | None:
    """Return the ETag of the object from before the cluster, or None if there is no evidence of one.

    That object has no line in the record, but the first write that the origin took names it in its condition.
    """
    return next((write.condition_etag for write in writes if not write.is_refused), None)


def _removed_newer(done: Sequence[Done], original_etag: str | None) -> Iterator[str]:
    was, etag = 0, original_etag
    seen = {(was, etag)}
    for generation, now in done:
        is_older = now is None and etag is not None and 0 < generation < was
        if is_older and not any(earlier < generation and each == etag for earlier, each in seen):
            yield f"was at generation {was}, and then the deletion of generation {generation} removed it"
        was, etag = generation, now
        seen.add((was, etag))


def _is_explained(archived: int, done: Sequence[Done], is_deletion: bool) -> bool:
    """Return whether the origin's writes explain why a node no longer found the generation `archived` there.

    Either an older write arrived while the origin held that generation or a newer one, or a newer deletion arrived.
    `is_deletion` says whether `archived` is itself a deletion.
    """
    held = is_deletion  # a deletion counts as held where nothing ever was
    for generation, etag in done:
        if held and generation < archived:
            return True
        if etag is None and generation > archived:
            return True  # a node that has not learned of the deletion yet finds nothing
        held = generation >= archived
    return False
