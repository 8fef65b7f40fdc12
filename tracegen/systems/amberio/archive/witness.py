"""Compares the writes that reached the archive with those that the nodes' traces claim to have sent.

Each write must have the condition that its `Ship` event claims. A deletion must not remove anything newer than itself,
unless the bytes were the same as those that the node had seen. And each `Doubt`, which reports that the archive has
lost what was on record, must be explained by a late write; otherwise the record or the archive was wrong.
An object that the archive took must name its `Ship`, and one that a trace calls `Shipped` must have been taken.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

import msgspec

from tracegen.archive.face import Change
from tracegen.systems.amberio.archive.judge import Keys

_SENT: Final = re.compile(rb'^.*"event": ?"(?:Ship|Shipped|Look|Doubt|Settle)".*$', re.MULTILINE)


class ArchiveEvent(msgspec.Struct, frozen=True, kw_only=True):
    """A trace event about the archive, with the fields that are needed here."""

    node: str
    incarnation: int
    seq: int
    event: str
    path: str
    cause: tuple[str, ...] = ()
    generation: int = 0
    deleted: bool = False
    condition: str = ""
    condition_etag: str | None = None
    was_archived: int = 0
    waited_ms: int = 0
    time_ms: int = 0

    @property
    def id(self) -> str:
        return f"{self.node}.{self.incarnation}.{self.seq}"


def archive_events(traces: Path) -> list[ArchiveEvent]:
    """All archive events in the traces of a run."""
    decode = msgspec.json.Decoder(ArchiveEvent).decode
    return [decode(line[0]) for file in sorted(traces.glob("*.ndjson")) for line in _SENT.finditer(file.read_bytes())]


def accusations(writes: Sequence[Change], events: Sequence[ArchiveEvent], keys: Keys) -> list[str]:
    """One line for each contradiction. `writes` are in order of arrival; keys outside `keys` are ignored."""
    ships: defaultdict[str, list[ArchiveEvent]] = defaultdict(list)
    deletions: defaultdict[str, set[int]] = defaultdict(set)
    doubts: defaultdict[str, list[ArchiveEvent]] = defaultdict(list)
    for each in events:
        if each.event == "Ship":
            ships[each.path].append(each)
        elif each.event == "Doubt" and each.path.startswith(keys.paths):
            doubts[each.path].append(each)
        elif each.deleted:
            deletions[each.path].add(each.generation)
    arrived: defaultdict[str, list[Change]] = defaultdict(list)
    for write in writes:
        if write.key.startswith(keys.prefix + keys.paths):
            arrived[write.key.removeprefix(keys.prefix)].append(write)
    lines = list(_never_taken(writes, [each for each in events if each.path.startswith(keys.paths)]))
    for path, own in sorted(arrived.items()):
        sent = {ship.id: ship for ship in ships[path]}
        lines += filter(None, (_is_as_sent(path, write, sent) for write in own))
    for path in sorted(arrived.keys() | doubts.keys()):
        done = list(_done(arrived[path], ships[path]))
        lines += (f"the archive went back: {path} {step}" for step in _removed_newer(done))
        for doubt in doubts[path]:
            if not _is_explained(doubt.was_archived, done, doubt.was_archived in deletions[path]):
                lines.append(
                    f"{doubt.id} doubts that the archive has generation {doubt.was_archived} of {path}, and no older "
                    "write came late there: what was on record never was true"
                )
    return lines


def settled_early(events: Sequence[ArchiveEvent], request_life_s: float) -> list[str]:
    """One line for each `Settle` that cannot have waited as long as it claims. The nodes' clocks must be right.

    Older requests may be sent until a generation is first looked at, and stay alive for `request_life_s`.
    """
    first_ms: dict[tuple[str, int], int] = {}
    lines = []
    for each in sorted(events, key=lambda each: each.time_ms):
        waited_ms = each.time_ms - first_ms.setdefault((each.path, each.generation), each.time_ms)
        if each.event == "Settle" and waited_ms + 1 < 1000 * request_life_s:  # times are rounded down
            lines.append(
                f"{each.id} settles generation {each.generation} of {each.path} after {waited_ms} ms, "
                f"and an older request may arrive for {request_life_s:g} s"
            )
        elif each.event == "Settle" and waited_ms + 1 < each.waited_ms:
            lines.append(f"{each.id} claims to have waited {each.waited_ms} ms, and at most {waited_ms} have passed")
    return lines


def _is_as_sent(path: str, write: Change, sent: Mapping[str, ArchiveEvent]) -> str:
    """What is wrong with a write; "" if a node's trace has sent exactly this."""
    if write.ship and write.ship not in sent:
        return f"{path}: the archive was sent {write.ship}, which no trace has as a Ship of it"
    if not write.is_delete and not write.is_refused:  # the last request of a refused upload has no metadata
        if not write.ship:
            return f"{path}: the archive took a write that names no Ship"
        if write.generation != (claim := sent[write.ship].generation):
            return f"{path}: the archive took generation {write.generation} from {write.ship}, which says {claim}"
    claimed = (
        [sent[write.ship]] if write.ship else [ship for ship in sent.values() if ship.deleted or not write.is_delete]
    )
    asked = write.condition, write.condition_etag
    if any((ship.condition, ship.condition_etag) == asked for ship in claimed):
        return ""
    what = "a deletion" if write.is_delete else "a write"
    claims = ", ".join(f"{ship.id} says {_condition_text(ship.condition, ship.condition_etag)}" for ship in claimed)
    return f"{path}: {what} arrived with the condition {_condition_text(*asked)}; {claims or 'no trace has sent one'}"


def _never_taken(writes: Sequence[Change], events: Sequence[ArchiveEvent]) -> Iterator[str]:
    """Without this, a record that lacks writes would contradict nothing. Deletions do not name their `Ship`."""
    untaken = {each.id for each in events if each.event == "Ship" and not each.deleted}
    untaken -= {write.ship for write in writes if not write.is_refused}
    for each in events:
        if each.event == "Shipped" and untaken.intersection(each.cause):
            yield f"{each.path}: {each.id} says that the archive took {each.cause[0]}, but it has no record of that"


def _condition_text(condition: str, etag: str | None) -> str:
    return f"{condition} {etag}" if etag else condition


Done = tuple[int, str | None]
"""The generation of a write, and the object's etag after it; None if there is no object."""


def _done(writes: Sequence[Change], ships: Sequence[ArchiveEvent]) -> Iterator[Done]:
    """The writes that changed the object. A deletion has no event id: it is taken for the newest with its condition."""
    for write in writes:
        if write.is_refused:
            continue
        generation = write.generation or 0
        if write.is_delete:
            asked = [ship.generation for ship in ships if ship.deleted and ship.condition_etag == write.condition_etag]
            generation = max(asked, default=0)
        yield generation, write.etag


def _removed_newer(done: Sequence[Done]) -> Iterator[str]:
    was, etag = 0, None
    seen: set[tuple[int, str | None]] = set()
    for generation, now in done:
        is_older = now is None and etag is not None and 0 < generation < was
        if is_older and not any(earlier < generation and each == etag for earlier, each in seen):
            yield f"was at generation {was}, and then the deletion of generation {generation} removed it"
        was, etag = generation, now
        seen.add((was, etag))


def _is_explained(archived: int, done: Sequence[Done], is_deletion: bool) -> bool:
    """Did an older write arrive while the archive held what was on record or newer, or did a newer deletion?"""
    held = is_deletion  # a deletion counts as held where nothing ever was
    for generation, etag in done:
        if held and generation < archived:
            return True
        if etag is None and generation > archived:
            return True  # a node that has not learned of the deletion yet finds nothing
        held = generation >= archived or (is_deletion and etag is None)
    return False
