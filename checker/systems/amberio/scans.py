"""Checks what each replica answered to lists, by its trace, against what it had accepted at that moment.

The node that a client asks merges a page from the responses of the replicas, and so makes up for most replicas that
leave something out. So clients may notice nothing, until they depend on just those replicas. For the same reason, a
node that lost registers must not answer before it has caught up.

The event of a response has a digest of the paths in it, and the number of the last durable event on each disk that it
includes. The replica's own durable events up to there say what the digest must be. The section `history_options.scans`
of the manifest names these events.

The event of a page names the responses that it was merged from. What all of them agree on must be on it, with the
exception in `_left_out`. Other paths may be: that depends on what was found when the replicas were asked for them.
"""

from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from functools import cache, partial, reduce
from itertools import groupby
from operator import attrgetter, xor
from pathlib import Path
from typing import NamedTuple, cast

import msgspec

from checker.systems.amberio.traced import ScanEvents
from checker.trace.load import select_events, trace_files
from checker.trace.slots import HASHES, HashName, in_slots
from checker.verdict import Anomaly

Stamp = tuple[int, str]
"""The identifier of an accepted value, unique within its path. In Amberio it is a pair (round, node)."""
Place = tuple[int, int]
"""A position in a node's traces: the number of the trace file, and the event's `seq` in that file."""


class _Line(msgspec.Struct, gc=False):
    """The fields that this module reads from trace events of any kind.

    A replica's step accepts a value with the stamp in `accepted`, or with that in `stamp` if `accepted` is None. The
    manifest names the trace field from which `stamp` is read.
    """

    event: str
    seq: int
    commit: int = 0
    disk: int = 1
    path: str = ""
    stamp: Stamp | None = None
    accepted: Stamp | None = None
    deleted: bool = False
    versions: tuple[int, ...] = ()
    slots: tuple[int, ...] | None = None
    total_slots: int = 1
    prefix: str = ""
    after: str | None = None
    until: str | None = None
    with_markers: bool = False
    as_of: tuple[tuple[int, int], ...] = ()
    count: int = 0
    digest: int = 0
    cause: tuple[str, ...] = ()
    next_after: str | None = None
    items: tuple[tuple[str, int, str | None, bool, tuple[int, ...]], ...] = ()


class _Row(NamedTuple):
    """The value that a replica last accepted for a path.

    Attributes:
        stamp: The value's identifier, or None for a tombstone.
        digest: The row's contribution to the digest of a response.
        place: The position of the accepting step in the replica's traces.
    """

    path: str
    stamp: Stamp | None
    digest: int
    is_marker: bool
    place: Place


class _Merged(NamedTuple):
    """A replica's response to a list, with the stamp of each object that it must have contained, by path."""

    node: str
    response: _Line
    objects: Mapping[str, Stamp]


class _Disk:
    """The rows that a replica has accepted on one disk. A path that has moved may have a later row elsewhere."""

    def __init__(self, hash_name: HashName) -> None:
        self._hash_name = hash_name
        self._paths: list[str] = []
        self._rows: dict[str, _Row] = {}

    def accept(self, path: str, stamp: Stamp | None, place: Place, *, is_marker: bool) -> None:
        """Record the latest accepted value of a path. `stamp` is None for a tombstone or for no value."""
        if path not in self._rows:
            insort(self._paths, path)
        digest = HASHES[self._hash_name](f"{stamp[0]} {stamp[1]} {path}".encode()) if stamp else 0
        self._rows[path] = _Row(path, stamp, digest, is_marker, place)

    def forget(self, lost: Callable[[Collection[_Row]], set[str]]) -> None:
        """Remove the rows whose paths `lost` returns."""
        if gone := lost(self._rows.values()):
            self._rows = {path: row for path, row in self._rows.items() if path not in gone}
            self._paths = sorted(self._rows)

    def shown(self, scan: _Line) -> Iterator[_Row]:
        """Yield the rows whose paths lie in the range of a replica's response to a list, in order."""
        first = bisect_left(self._paths, scan.prefix)
        if scan.after is not None:
            first = max(first, bisect_right(self._paths, scan.after))
        end = len(self._paths) if scan.until is None else bisect_right(self._paths, scan.until)
        for path in self._paths[first:end]:
            if not path.startswith(scan.prefix):
                return
            yield self._rows[path]


@cache
def _view(stamp_field: str) -> type[_Line]:
    stamp = ("stamp", Stamp | None, msgspec.field(name=stamp_field, default=None))
    line = msgspec.defstruct("Line", [stamp], bases=(_Line,), gc=False)
    return cast(type[_Line], line)


def check(run: Path, scans: ScanEvents, page: str | None = None, internal: str | None = None) -> Iterator[Anomaly]:
    """Yield the anomalies in the replicas' responses to lists, and in the pages that were merged from them.

    A response must have exactly what the replica had accepted ("scanned"). A page must have every path on which its
    responses agree ("merged").

    Args:
        run: The run's directory.
        scans: The names of the replicas' events.
        page: The name of a page's event, or None to check no pages.
        internal: The prefix of the internal paths, which pages omit.

    Raises:
        CannotCheck: The traces cannot be read.
    """
    view = _view(scans.stamp)
    pages: list[tuple[str, _Line]] = []
    merged: dict[str, _Merged] = {}
    deleted: defaultdict[str, list[Stamp]] = defaultdict(list)
    names = (scans.response, scans.lose, scans.back, *scans.steps, *([page] if page else []))
    for node, own in groupby(trace_files(run / "traces"), key=lambda file: file.node):
        disks: defaultdict[int, _Disk] = defaultdict(lambda: _Disk(scans.hash))
        for number, file in enumerate(each.path for each in own):
            lines = list(select_events(file, names, view))
            back = _returns(lines, scans)
            for line in lines:
                if line.deleted and (stamp := line.accepted or line.stamp):
                    deleted[line.path].append(stamp)
            pages += [(node, line) for line in lines if line.event == page]
            for response, found in _in_order(number, lines, disks, scans):
                shown = {row.path: row.digest for row in found}
                objects = {row.path: row.stamp for row in found if row.stamp and not row.is_marker}
                merged[f"{file.stem}.{response.seq}"] = _Merged(node, response, objects)
                as_of = dict(response.as_of)
                is_early = any(as_of.get(disk, commit) < commit for seq, disk, commit in back if seq < response.seq)
                wrong = "before it had caught up with what it lost" if is_early else _difference(response, shown)
                if wrong and not _is_cut_off(response, file.read_bytes()):
                    subject = f"{node} answered a list with {response.count} paths ({file.stem}.{response.seq})"
                    yield Anomaly("scanned", f"{subject}, {wrong}", key=response.prefix)
    for node, line in pages:
        responses = [merged[cause] for cause in line.cause if cause in merged]
        missing = _left_out(line, responses, internal, node, deleted)
        if missing is not None:
            wrong = f"{node} left {missing} out of a page, though all responses that it was merged from agreed on it"
            yield Anomaly("merged", wrong, key=missing)


def _left_out(
    page: _Line, responses: Sequence[_Merged], internal: str | None, node: str, deleted: Mapping[str, Sequence[Stamp]]
) -> str | None:
    """Return the first path that a node's page omits although all responses that cover it agree on it, or None.

    A later deletion excuses the omission if none of the responses is the node's own, because the node may then have to
    ask for the heads again. `deleted` has the stamps of each path's deletions.
    """
    listed = {item[0] for item in page.items if item[1]}
    for path in sorted({path for each in responses for path in each.objects} - listed):
        is_on_page = (page.after is None or path > page.after) and (page.next_after is None or path <= page.next_after)
        if not is_on_page or (internal and path.startswith(internal)):
            continue
        covering = [each for each in responses if _covers(each.response, path)]
        stamps = {each.objects.get(path) for each in covering}
        if len(stamps) != 1 or (stamp := stamps.pop()) is None:
            continue
        if any(each.node == node for each in covering) or all(at < stamp for at in deleted.get(path, ())):
            return path
    return None


def _covers(response: _Line, path: str) -> bool:
    return (response.after is None or path > response.after) and (response.until is None or path <= response.until)


def _returns(lines: Sequence[_Line], scans: ScanEvents) -> list[tuple[int, int, int]]:
    """Return (`seq` of the loss, disk, commit number) for each time that a disk caught up after losing data.

    The `seq` is 0 if the loss happened before these lines.
    """
    returns, lost_at = [], 0
    for line in lines:
        if line.event == scans.lose:
            lost_at = line.seq
        elif line.event == scans.back:
            returns.append((lost_at, line.disk, line.commit))
    return returns


def _in_order(
    file: int, lines: Sequence[_Line], disks: defaultdict[int, _Disk], scans: ScanEvents
) -> Iterator[tuple[_Line, list[_Row]]]:
    """Apply the steps of one trace file to `disks`, and yield each list response with the rows it must have.

    Commit numbers give the order. In the trace, a response may precede steps that it includes, or follow steps that it
    does not.
    """
    responses = [line for line in lines if line.event == scans.response]
    shown: list[list[_Row]] = [[] for _ in responses]
    moments: defaultdict[int, list[tuple[int, bool, int]]] = defaultdict(list)
    for place, line in enumerate(lines):
        if line.event in scans.steps:
            moments[line.disk].append((line.commit, False, place))
    for place, response in enumerate(responses):
        for number, commit in response.as_of:
            moments[number].append((commit, True, place))
    for number, own in moments.items():
        disk = disks[number]
        for _, is_response, place in sorted(own):
            if is_response:
                shown[place] += disk.shown(responses[place])
                continue
            step = lines[place]
            stamp = (step.accepted or step.stamp) if step.versions else None
            disk.accept(step.path, stamp, (file, step.seq), is_marker=step.deleted)
    losses = [line for line in lines if line.event == scans.lose]
    for response, rows in zip(responses, shown, strict=True):
        # a disk that is not in the response was drained before it, or added after it
        others = (disk for number, disk in disks.items() if number not in dict(response.as_of))
        rows += (row for disk in others for row in disk.shown(response) if row.place < (file, response.seq))
        latest = {row.path: row for row in sorted(rows, key=attrgetter("place"))}.values()
        lost = _lost(file, [loss for loss in losses if loss.seq < response.seq], scans, latest)
        kept = (row for row in latest if row.stamp and row.path not in lost)
        yield response, [row for row in kept if response.with_markers or not row.is_marker]
    for disk in disks.values():
        disk.forget(partial(_lost, file, losses, scans))


def _lost(file: int, losses: Sequence[_Line], scans: ScanEvents, rows: Collection[_Row]) -> set[str]:
    """Return the paths of the rows that were accepted before one of these losses of their slot."""
    lost: set[str] = set()
    for loss in losses:
        earlier = [row.path for row in rows if row.place < (file, loss.seq)]
        lost.update(in_slots(earlier, loss.slots, loss.total_slots, scans.hash, scans.hash_tag))
    return lost


def _difference(response: _Line, shown: dict[str, int]) -> str:
    """Describe how a response differs from the expected rows (`shown`: digests by path), or return ""."""
    whole = reduce(xor, shown.values(), 0)
    if response.digest == whole and response.count == len(shown):
        return ""
    missing = next((path for path, digest in shown.items() if response.digest == whole ^ digest), None)
    if missing is not None and response.count == len(shown) - 1:
        return f"without {missing}, which it had accepted"
    return f"and they are not the {len(shown)} that it had accepted, or not as it had accepted them"


def _is_cut_off(response: _Line, text: bytes) -> bool:
    """Return whether the trace `text` ends before some step that the response includes.

    That happens if the node was killed and never restarted.
    """
    last: defaultdict[int, int] = defaultdict(int)
    for line in text[: text.rfind(b"\n") + 1].splitlines():
        if b'"commit":' in line:
            step = msgspec.json.decode(line, type=_Line)
            last[step.disk] = step.commit
    return any(commit > last[disk] for disk, commit in response.as_of)
