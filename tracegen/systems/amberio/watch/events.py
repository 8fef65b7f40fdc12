"""The events of a run's traces as structs. Their format is in spec/trace.schema.json.

Only for the fast checks: everything is held in memory, and unreadable traces are an error. It shares no code with the
server, so that a bug cannot hide in both.
"""

from functools import reduce
from operator import or_
from pathlib import Path
from typing import Any, Final, Literal

import msgspec

from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.codes import Shape

Ballot = tuple[int, str] | None


class Line(msgspec.Struct, tag_field="event", gc=False, kw_only=True):
    """The fields of every line."""

    node: str
    incarnation: int
    seq: int

    @property
    def id(self) -> str:
        return f"{self.node}.{self.incarnation}.{self.seq}"


class Start(Line, tag=True, gc=False, kw_only=True):
    nodes: tuple[str, ...]
    schema: Literal[1] = 1


class Stop(Line, tag=True, gc=False, kw_only=True):
    pass


class Guard(Line, tag=True, gc=False, kw_only=True):
    """A decision of object lock, which is no step of the register. `guards.py` judges it."""

    path: str
    removes: bool
    mode: str
    until_ms: int
    quorum_time_ms: int
    bypass: bool
    is_allowed: bool
    was_mode: str
    was_until_ms: int
    was_held: bool


class Scan(Line, tag=True, gc=False, kw_only=True):
    """A replica's answer to a list. It is checked by `checker/history/amberio/scans.py`, for simulated runs, too."""


class List(Line, tag=True, gc=False, kw_only=True):
    """A page of a listing. It is checked against the clients' histories, not by the rules of registers."""


class OfStripe(Line, gc=False, kw_only=True):
    """An event of a stripe, with the fields of all their kinds; `stripes.py` judges them."""

    stripe: str
    task: tuple[str, int, int]
    cause: tuple[str, ...]
    index: int = -1
    indexes: tuple[int, ...] = ()
    code: Shape = Shape(1, 0, 0)
    counted: tuple[tuple[str, int], ...] = ()
    sources: tuple[tuple[str, int], ...] = ()
    target: tuple[tuple[str, int], ...] = ()
    replicas: tuple[str, ...] = ()
    nodes: int = 0

    @property
    def shards(self) -> tuple[int, ...]:
        return self.indexes if self.index < 0 else (self.index,)


_OF_STRIPES: Final = [
    msgspec.defstruct(kind, [], bases=(OfStripe,), tag=True, gc=False)
    for kind in (
        *("StoreShard", "FindShards", "VerifyShards", "StoreStripe", "PinStripe", "AdmitStripe", "UnpinStripe"),
        *("NameStripe", "RebuildShards", "MarkShard", "DenyStripe", "CollectShard", "RetireShard"),
    )
]


class Event(Line, gc=False, kw_only=True):
    """An event of one path."""

    path: str
    cause: tuple[str, ...]


class Restart(Event, tag=True, gc=False, kw_only=True):
    promised: Ballot
    accepted: Ballot
    generation: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    archived: int
    finalized: bool


class Prepare(Event, tag=True, gc=False, kw_only=True):
    ballot: Ballot
    replicas: tuple[str, ...]
    preferred: str
    write_quorum: int


class Found(Event, gc=False, kw_only=True):
    """The state that an acceptor reports to have found."""

    was_promised: Ballot
    was_accepted: Ballot
    was_generation: int


class Promise(Found, tag=True, gc=False, kw_only=True):
    ballot: Ballot


class Accept(Found, tag=True, gc=False, kw_only=True):
    ballot: Ballot
    next: Ballot
    generation: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    write_id: str | None


class Adopt(Found, tag=True, gc=False, kw_only=True):
    read: str
    ballot: Ballot
    generation: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    write_id: str | None


class Collect(Found, tag=True, gc=False, kw_only=True):
    read: str
    counted: tuple[str, ...]
    was_archived: int
    was_finalized: bool
    is_tiered: bool


class Floor(Event, tag=True, gc=False, kw_only=True):
    ballot: Ballot
    generation: int


class OfAllPaths(Line, gc=False, kw_only=True):
    """An event of all paths, or of all paths in these slots."""

    cause: tuple[str, ...]
    slots: tuple[int, ...] | None
    total_slots: int
    path: str = ""


class Lose(OfAllPaths, tag=True, gc=False, kw_only=True):
    pass


class FenceDisk(OfAllPaths, tag=True, gc=False, kw_only=True):
    of: str


class Gather(OfAllPaths, tag=True, gc=False, kw_only=True):
    read: str
    counted: tuple[str, ...]


class Notify(OfAllPaths, tag=True, gc=False, kw_only=True):
    read: str


class Back(OfAllPaths, tag=True, gc=False, kw_only=True):
    read: str
    counted: tuple[str, ...]


class Enter(OfAllPaths, tag=True, gc=False, kw_only=True):
    epoch: int
    move: int
    founders: tuple[str, ...]
    serving: tuple[str, ...]
    first: str
    source: tuple[str, ...]
    source_quorum: int
    target: tuple[str, ...]
    target_quorum: int


class Receive(OfAllPaths, tag=True, gc=False, kw_only=True):
    move: int


class Copy(Found, tag=True, gc=False, kw_only=True):
    move: int
    read: str
    counted: tuple[str, ...]
    ballot: Ballot
    promised: Ballot
    generation: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    write_id: str | None


class Drop(Event, tag=True, gc=False, kw_only=True):
    pass


class Rejoin(Event, tag=True, gc=False, kw_only=True):
    ballot: Ballot
    counted: tuple[str, ...]
    accepted: Ballot
    generation: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    write_id: str | None


class Refuse(Found, tag=True, gc=False, kw_only=True):
    step: str
    ballot: Ballot


class Report(Found, tag=True, gc=False, kw_only=True):
    read: str


class Proposal(Event, gc=False, kw_only=True):
    """The common fields of Propose and Claim: the requested change, and the proposal."""

    ballot: Ballot
    next: Ballot
    operation: str
    condition: str
    condition_etag: str | None
    condition_generation: int
    write_id: str | None
    versioned: bool
    version: int
    etag: str | None
    deleted: bool
    versions: tuple[int, ...]
    generation: int
    outcome: str
    was_generation: int


class Propose(Proposal, tag=True, gc=False, kw_only=True):
    counted: tuple[str, ...]


class Claim(Proposal, tag=True, gc=False, kw_only=True):
    replicas: tuple[str, ...]
    preferred: str
    write_quorum: int
    was_promised: Ballot
    was_accepted: Ballot


class Acknowledge(Event, tag=True, gc=False, kw_only=True):
    ballot: Ballot
    counted: tuple[str, ...]
    generation: int
    outcome: str


class Read(Event, tag=True, gc=False, kw_only=True):
    read: str
    replicas: tuple[str, ...]
    preferred: str
    write_quorum: int
    counted: tuple[str, ...]
    accepted: Ballot
    generation: int


class Grant(Event, tag=True, gc=False, kw_only=True):
    holder: str


class Recall(Event, tag=True, gc=False, kw_only=True):
    released: tuple[str, ...]
    waited_ms: int


class Probe(Event, tag=True, gc=False, kw_only=True):
    accepted: Ballot
    generation: int
    deleted: bool
    found_present: bool
    found_generation: int
    found_etag: str | None


class Ship(Event, tag=True, gc=False, kw_only=True):
    generation: int
    deleted: bool
    etag: str | None
    found_present: bool
    found_generation: int
    condition: str
    condition_etag: str | None
    waited_ms: int
    request_lifetime_ms: int


class Shipped(Event, tag=True, gc=False, kw_only=True):
    generation: int


class Recorded(Event, gc=False, kw_only=True):
    """What a replica reports to have had on record about the archive."""

    was_archived: int
    was_finalized: bool


class Confirm(Recorded, tag=True, gc=False, kw_only=True):
    generation: int
    by: str
    is_finalized: bool


class Finalize(Recorded, tag=True, gc=False, kw_only=True):
    generation: int
    waited_ms: int
    request_lifetime_ms: int


class Invalidate(Recorded, tag=True, gc=False, kw_only=True):
    pass


class Evict(Recorded, tag=True, gc=False, kw_only=True):
    generation: int
    is_uploading: bool
    was_generation: int


class Respond(Event, tag=True, gc=False, kw_only=True):
    generation: int


AnyRegisterLine = (
    Restart
    | Prepare
    | Promise
    | Claim
    | Propose
    | Accept
    | Adopt
    | Collect
    | Floor
    | Lose
    | FenceDisk
    | Gather
    | Notify
    | Back
    | Rejoin
    | Refuse
    | Acknowledge
    | Report
    | Read
    | Grant
    | Recall
)
AnyLine = (
    Start
    | Stop
    | Guard
    | Scan
    | List
    | AnyRegisterLine
    | Enter
    | Receive
    | Copy
    | Drop
    | Probe
    | Ship
    | Shipped
    | Confirm
    | Finalize
    | Invalidate
    | Evict
    | Respond
)
_DECODER: Final[msgspec.json.Decoder[Any]] = msgspec.json.Decoder(reduce(or_, _OF_STRIPES, AnyLine))

Files = dict[str, list[Any]]
"""The lines of each incarnation ("n1.2") in order; the line with number seq is at index seq - 1."""


def load(traces: Path) -> Files:
    """Load a run's trace files, by node and incarnation. Ignores an incomplete last line, left by a killed process."""
    named = []
    for path in traces.glob("*.ndjson"):
        node, number = path.stem.rsplit(".", 1)
        named.append((node, int(number), path))
    files: Files = {}
    for node, incarnation, path in sorted(named):
        content = path.read_bytes()
        try:
            lines = _DECODER.decode_lines(content[: content.rfind(b"\n") + 1])
        except msgspec.DecodeError as error:
            raise HarnessError(f"{path}: {error}") from error
        for seq, line in enumerate(lines, start=1):
            if line.seq != seq:
                raise HarnessError(f"{path}:{seq}: seq is {line.seq}: the trace has a hole or a line twice")
        if Stop in map(type, lines[:-1]):
            raise HarnessError(f"{path}: has Stop before its last line")
        files[f"{node}.{incarnation}"] = lines
    return files
