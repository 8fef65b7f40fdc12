"""The interface between a run and its archive: faults on each node's route to it, its contents and its history.

Each backend with an archive implements it: real nodes get an S3 server behind proxies, and simulated ones get
S3 in memory.
"""

import zlib
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal, Protocol

import msgspec

from tracegen.core.cluster import Crossing

Outage = Literal["refuses", "silent"]
"""What a request gets during an outage: a reset connection, or no answer at all."""


@dataclass
class WayFaults:
    """The current faults on one node's route to the archive. Shares are probabilities, drawn for each request.

    - `outage`: no request arrives, and answers to earlier requests are lost.
    - `slow_s`, `slow_jitter_s`: each request is delayed by `slow_s`, plus up to `slow_jitter_s`.
    - `throttle`: the request is refused with 503 SlowDown, and has no effect.
    - `lose`: the request is carried out, but its answer is lost. Half of these connections break, the others stay
      silent.
    - `cut`: the connection breaks in the middle of a body: half the time the request's, which is then not carried out,
      and half the time the answer's.
    - `late`: a write arrives up to `late_s` after it was sent, and others overtake it. Until then its sender gets no
      answer, or, half the time, a broken connection.
    - `refuse`: 403 AccessDenied for this share of all keys, always the same ones.
    """

    outage: Outage | None = None
    slow_s: float = 0.0
    slow_jitter_s: float = 0.0
    throttle: float = 0.0
    lose: float = 0.0
    cut: float = 0.0
    late: float = 0.0
    late_s: float = 0.0
    refuse: float = 0.0

    def refuses(self, key: str) -> bool:
        """Is access to this key denied? The answer is the same for every node and at any time."""
        return bool(key) and zlib.crc32(key.encode()) < self.refuse * 2**32


@dataclass
class Way:
    """One node's route to the archive, which the harness controls. `done` counts the effects of faults, by name."""

    faults: WayFaults = field(default_factory=WayFaults)
    done: Counter[str] = field(default_factory=Counter)


class Held(msgspec.Struct, frozen=True):
    """An object in the archive. `generation` comes from its metadata; None if there is no number."""

    size_bytes: int
    sha256: str
    generation: int | None


class Existing(msgspec.Struct, frozen=True):
    """An object that somebody else wrote into the archive before the cluster used it."""

    key: str
    body: bytes
    content_type: str


class Change(msgspec.Struct, frozen=True):
    """A line of archive.ndjson, in order of arrival: a write that created, replaced or deleted an object, or failed to.

    Objects from before the cluster have no line.

    `at_s` is the time of arrival on the clock of the run's event loop. `sent_at_s` is when it was sent, on the same
    clock; 0 if unknown. `etag` depends only on the bytes; None means that the object is gone. `condition` is the
    precondition of the request: none, absent, or etag_is with `condition_etag`. If it did not hold, `is_refused` is
    set, and nothing changed. `ship` names the event that sent the write; deletions do not carry it.
    """

    at_s: float
    key: str
    generation: int | None
    etag: str | None
    condition: str = "none"
    condition_etag: str | None = None
    ship: str = ""
    is_delete: bool = False
    is_refused: bool = False
    sent_at_s: float = 0.0

    @property
    def is_there(self) -> bool:
        return self.etag is not None


class ArchiveBehind(Protocol):
    """The archive of one run."""

    @property
    def late(self) -> int:
        """The number of requests that are held back and will still arrive."""
        ...

    def way(self, node: str) -> Way: ...

    def end_hanging_requests(self, node: str) -> None:
        """A fault is over: break the connections on which the node waits for an answer that will never come."""

    async def try_way(self, node: str, timeout_s: float) -> Crossing:
        """Send a small list request, as the node would."""
        ...

    async def contents(self) -> dict[str, Held]:
        """All objects by key, as any S3 client can read them."""
        ...

    def changes(self) -> Sequence[Change]:
        """All writes that have arrived so far, including refused ones."""
        ...
