"""Checks of a run that the spec cannot make: convergence, discarded disks, tombstones, and clients' waiting times.

Convergence means that soon after all faults are healed, all replicas of a path hold the same head (the path's metadata
record) together with its body. The heads are read from the nodes' traces during the run, which is reliable because a
replica commits an event together with its state. Bodies are looked for on the nodes' disks, if those are directories of
the run.
"""

import asyncio
import re
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

import msgspec

from checker.history import Fault
from checker.systems.amberio.operations import ObjectOperation
from checker.trace.slots import in_slots

SLOT_HASH: Final = "xxh3_64"
HASH_TAG: Final = "^/n/(.*)/@version/"
CONVERGES_S: Final = 30.0
"""The time, on the run's clock, within which replicas must agree after all faults are healed.

This is several times the interval at which a node looks for writes that it has missed.
"""
POLL_S: Final = 0.1
SHOWN_MAX: Final = 5
IN_HEAD_BYTES_MAX: Final = 64 * 1024
"""The size of the largest body that is stored inside its metadata record.

A larger body is a single file named by its SHA-256, if it was sent in one piece of up to `PIECE_BYTES_MAX`.
"""
PIECE_BYTES_MAX: Final = 8 * 1024 * 1024

HOLDS: Final = frozenset(("Accept", "Claim", "Adopt", "Copy", "Rejoin", "Restart"))
"""The kinds of trace event after which a replica stores the head that the event describes."""
LETS_GO: Final = frozenset(("Collect", "Drop"))
NAMES_REPLICAS: Final = frozenset(("Claim", "Prepare", "Read"))
LOSES: Final = "Lose"
ENTERS: Final = "Enter"

_OF_INTEREST: Final = re.compile(
    rb'^.*"event":"(?:%s)".*\n' % "|".join(sorted({*HOLDS, *LETS_GO, *NAMES_REPLICAS, LOSES, ENTERS})).encode(),
    re.MULTILINE,
)
Content = tuple[int, str | None, tuple[int, ...]]
"""A replica's state of a path: generation, ETag and versions. An unwritten or fully deleted path has `NOTHING`."""
NOTHING: Final[Content] = (0, None, ())
TAKES_DISKS: Final = frozenset(("disk_lost", "disk_restored", "disk_error", "corrupt_rows"))
"""The kinds of fault after which a node may have lost the data on its disk."""
ENDS_PROCESSES: Final = frozenset(("kill", "restart", "power_cut"))
"""The kinds of fault that end a node's process, and so destroy all its data if its engine is `memory`."""
_LOSES: Final = re.compile(rb'"event": ?"Lose"')
ROUNDING_S: Final = 0.002
"""The tolerance for comparing times from traces, which are rounded to whole milliseconds."""
_TOMBSTONE_EVENTS: Final = re.compile(rb'^.*"event":"(?:Propose|Collect)".*\n', re.MULTILINE)
_DURABLE: Final = re.compile(rb'^.*"commit":.*"path":.*\n', re.MULTILINE)
LINES_MAX: Final = 5


class _Line(msgspec.Struct, gc=False):
    event: str
    path: str = ""
    generation: int = 0
    etag: str | None = None
    versions: tuple[int, ...] = ()
    replicas: tuple[str, ...] = ()
    slots: tuple[int, ...] | None = None
    total_slots: int = 0
    epoch: int = 0
    source: tuple[str, ...] = ()


class ReplicaHeads:
    """The head (metadata record) that each replica stores for each path, reconstructed from the nodes' traces.

    `traces` is the directory of the trace files. Call `read_on` to bring the state up to date.
    """

    def __init__(self, traces: Path) -> None:
        self._traces = traces
        self._offsets: dict[str, int] = {}
        self._decode = msgspec.json.Decoder(_Line).decode
        self._held: defaultdict[str, dict[str, Content]] = defaultdict(dict)
        self._replicas: dict[str, tuple[str, ...]] = {}
        self._epochs: defaultdict[int, dict[tuple[int, ...] | None, _Line]] = defaultdict(dict)

    def read_on(self) -> None:
        """Read and apply the complete trace lines that nodes have written since the previous call."""
        files = []
        for file in self._traces.glob("*.ndjson"):
            node, _, incarnation = file.stem.rpartition(".")
            files.append((node, int(incarnation), file))
        for node, _, file in sorted(files):
            with file.open("rb") as opened:
                opened.seek(self._offsets.get(file.name, 0))
                text = opened.read()
            text = text[: text.rfind(b"\n") + 1]
            self._offsets[file.name] = self._offsets.get(file.name, 0) + len(text)
            for line in _OF_INTEREST.finditer(text):
                self._take(node, self._decode(line[0]))

    def _take(self, node: str, line: _Line) -> None:
        held = self._held[node]
        if line.event in HOLDS:
            is_there = line.generation and line.versions
            held[line.path] = (line.generation, line.etag, line.versions) if is_there else NOTHING
        elif line.event in LETS_GO:
            held[line.path] = NOTHING
        elif line.event == LOSES:
            for path in in_slots(held, line.slots, line.total_slots, SLOT_HASH, HASH_TAG):
                del held[path]
        elif line.event == ENTERS:
            self._epochs[line.epoch][line.slots] = line
        if line.event in NAMES_REPLICAS:
            self._replicas[line.path] = line.replicas

    def differences(self) -> list[str]:
        """Return a message for each path whose replicas disagree, according to the traces read so far."""
        found = []
        for entered in self._epochs[max(self._epochs, default=0)].values():
            self._replicas |= dict.fromkeys(
                in_slots(self._replicas, entered.slots, entered.total_slots, SLOT_HASH, HASH_TAG), entered.source
            )
        for path, replicas in sorted(self._replicas.items()):
            holds = {node: self._held[node].get(path, NOTHING) for node in replicas}
            if len(set(holds.values())) > 1:
                generations = ", ".join(f"{node} has generation {content[0]}" for node, content in holds.items())
                found.append(f"{path}: {generations}")
        return found

    def lacking(self, operations: Iterable[ObjectOperation], disks: Path) -> list[str]:
        """Return a message for each replica that stores an object's metadata but lacks the file of its body.

        Only bodies that a successful put in `operations` stored as a single file are looked for. `disks` contains a
        directory for each node. Nodes without files there, such as simulated nodes, are skipped.
        """
        bodies = {
            (each.path, each.generation): each.sha256
            for each in operations
            if each.kind == "put" and each.outcome == "ok" and not each.parts
            if each.node  # An object that the origin had from the start is imported without its body.
            if IN_HEAD_BYTES_MAX < (each.size_bytes or 0) <= PIECE_BYTES_MAX
        }
        found = []
        in_shards = {file.name.partition(".")[0] for file in disks.glob("**/shards/*")}  # the final reads check these
        for node, own in sorted(self._held.items()):
            files = {file.name for file in (disks / node).rglob("*") if file.is_file()}
            for path, (generation, _, _) in sorted(own.items()) if files else ():
                digest = bodies.get((path, generation))
                if digest is not None and digest not in files and digest not in in_shards:
                    found.append(f"{node} holds generation {generation} of {path} without its body {digest[:12]}")
        return found


async def await_convergence(held: ReplicaHeads, flush: Callable[[], None]) -> list[str]:
    """Wait for up to `CONVERGES_S` until the replicas of every path agree, according to the nodes' traces.

    `flush` must write the nodes' buffered trace events to their files.

    Returns:
        An empty list if the replicas agree, and otherwise one message that describes the first differences.
    """
    clock = asyncio.get_running_loop().time
    end_s = clock() + CONVERGES_S
    flush()
    held.read_on()
    while (apart := held.differences()) and clock() < end_s:
        await asyncio.sleep(POLL_S)
        flush()
        held.read_on()
    if not apart:
        return []
    more = f", and {len(apart) - SHOWN_MAX} more" if len(apart) > SHOWN_MAX else ""
    return [
        f"replicas of {len(apart)} paths differ {CONVERGES_S:g} s after all faults are healed: "
        + "; ".join(apart[:SHOWN_MAX])
        + more
    ]


def discarded(traces: Path, injections: Sequence[Fault], engine: str = "sqlite") -> list[str]:
    """Return a message for each node that discarded its disk's data although no injected fault had damaged it.

    The protocol always allows a node to discard its data (`Lose`), so checking the traces against the spec cannot show
    this. If the storage `engine` is "memory", faults that end the process count as damage too.
    """
    taking = TAKES_DISKS | ENDS_PROCESSES if engine == "memory" else TAKES_DISKS
    hit = {node for injection in injections if injection.kind in taking for node in injection.nodes}
    gave_up = {file.stem.rpartition(".")[0] for file in traces.glob("*.ndjson") if _LOSES.search(file.read_bytes())}
    return [f"{node} discarded its disk's data, though no fault had damaged it" for node in sorted(gave_up - hit)]


class _TombstoneEvent(msgspec.Struct, gc=False):
    event: str
    node: str
    time_ms: int
    path: str
    ballot: tuple[int, str] | None = None
    was_accepted: tuple[int, str] | None = None


def forgotten(traces: Path, node: str) -> set[str]:
    """Return the paths whose records a node has garbage-collected: their last durable event there is `Collect`."""
    decode = msgspec.json.Decoder(_TombstoneEvent).decode
    files = sorted(traces.glob(f"{node}.*.ndjson"), key=lambda file: int(file.suffixes[-2][1:]))
    last = {line.path: line.event for file in files for line in map(decode, _DURABLE.findall(file.read_bytes()))}
    return {path for path, event in last.items() if event == "Collect"}


def recorded_in_vain(traces: Path) -> Iterator[str]:
    """Yield a message for each time that a node marked a path as shipped to the origin after garbage-collecting it.

    In the traces, this is a `Confirm` directly after the path's `Collect`. Nothing would ever remove such a record.
    """
    decode = msgspec.json.Decoder(_TombstoneEvent).decode
    for file in sorted(traces.glob("*.ndjson")):
        last: dict[str, str] = {}
        for line in map(decode, _DURABLE.findall(file.read_bytes())):
            if (last.get(line.path), line.event) == ("Collect", "Confirm"):
                yield f"{line.node} had forgotten {line.path}, and recorded that it is archived"
            last[line.path] = line.event


def forgotten_early(traces: Path, grace_s: float) -> list[str]:
    """Return a message for each tombstone that a node collected less than `grace_s` after it was proposed.

    A tombstone must be kept that long, because its write ids make a retry harmless. The spec has no clocks, so this
    check compares the times in the traces, and is valid only if no clock was skewed.
    """
    if not grace_s:
        return []
    decode = msgspec.json.Decoder(_TombstoneEvent).decode
    lines = [
        decode(line)
        for file in sorted(traces.glob("*.ndjson"))
        for line in _TOMBSTONE_EVENTS.findall(file.read_bytes())
    ]
    proposed_ms = {(line.path, line.ballot): line.time_ms for line in lines if line.event == "Propose"}
    return [
        f"{line.node} forgot a tombstone of {line.path} after {age_s:g} s; the grace time is {grace_s:g} s"
        for line in lines
        if line.event == "Collect" and (line.path, line.was_accepted) in proposed_ms
        if (age_s := (line.time_ms - proposed_ms[line.path, line.was_accepted]) / 1000) < grace_s - ROUNDING_S
    ]


def noticed(operations: Sequence[ObjectOperation], injections: Sequence[Fault], wait_max_s: float) -> list[str]:
    """Return messages for up to `LINES_MAX` operations that failed or were slow at nodes that no fault had hit.

    An operation is slow if it took longer than `wait_max_s`. A status below 500, such as that of a failed precondition,
    is not a failure. A node whose only fault is a slow disk may refuse a request, but is reported if it does not
    respond at all.

    The protocol is safe either way, so only the clients' history can show these problems, and the traces cannot.
    """
    found = []
    for operation in operations:
        subject = f"{operation.client}/{operation.op}: {operation.kind} of {operation.size_bytes or 0} bytes"
        hit_by = _faults_during(operation, injections, wait_max_s)
        if hit_by == {"slow_disk"} and operation.status is None:
            found.append(f"{subject} got no answer from {operation.node}, though only its disk was slow")
        if hit_by:
            continue
        if operation.return_us is None or (operation.outcome == "failed" and (operation.status or 500) >= 500):
            found.append(f"{subject} failed at {operation.node}, which no fault had hit")
        elif (waited_s := (operation.return_us - operation.invoke_us) / 1e6 - operation.hold_s) > wait_max_s:
            found.append(f"{subject} took {waited_s:.1f} s at {operation.node}, which no fault had hit")
    return found[:LINES_MAX]


def _faults_during(operation: ObjectOperation, injections: Sequence[Fault], wait_max_s: float) -> set[str]:
    """Return the kinds of fault on an operation's nodes, except those that ended over `wait_max_s` before it began."""
    since_us = operation.invoke_us - wait_max_s * 1e6
    asked = set(operation.tried or (operation.node,))
    begun = (each for each in injections if operation.return_us is None or each.start_us <= operation.return_us)
    return {each.kind for each in begun if (each.end_us or 0) >= since_us and asked & set(each.nodes)}
