"""The interfaces of a node's storage, one for each kind of user.

| face | what it offers | who uses it |
|---|---|---|
| `Registers` | the register of one path: read it, take a step | acceptor, coordinator |
| `Lists` | pages of paths, and which deletions are chosen | lists |
| `ReplicaState` | all of that, and what other replicas compare and take over | replica, healing |
| `ArchiveQueue` | registers that the archive lacks, refuses, or may have lost | archivist |
| `ImportedParts` | which parts cache a body that only the archive has | read-through |
| `Maintenance` | which parts are in use, and whether rows and pages have rotted | garbage collection, scrubbing |
| `DiskGenerationRecord` | which life the node is in, and what it lost with an earlier one | start, rejoining |
| `Health` | which disks are in service | healing, operators |
| `Store` | all of the above, from start to close | `impl/node/startup` |

`store.py` implements `Store` for one disk, `disks.py` for several. `tests/test_conformance.py` states what every
implementation must do. Unless stated otherwise, a method raises DiskFailed if the disk of its slot is out of service,
and one that writes also DiskFull, Overloaded and InternalError.
"""

import asyncio
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from typing import Protocol

from prometheus_client.registry import Collector

from impl.model import AcceptedPage, Ballot, Head, Quarantine, Register, Rows, Unshipped
from impl.protocol import events
from impl.storage.backlog import Backlog
from impl.storage.slotlets import Slotlet
from impl.storage.steps import Committed, Decide, Done, Found, Recover, T
from impl.storage.walks import Checked, WithParts
from impl.trace import Tracer


class Registers(Protocol):
    """The register of one path at a time. Nothing is visible before it is durable."""

    @property
    def behind(self) -> frozenset[int]:
        """The slots that were lost with a disk and have not caught up: this node does not vote there."""
        ...

    def cached(self, path: str) -> Register | None:
        """The published register, if it is in memory."""
        ...

    def is_changing(self, path: str) -> bool:
        """Is a step of this path decided, and not yet published?"""
        ...

    async def read(self, path: str) -> Register:
        """The published register (UNPROMISED if nothing was ever promised), noted in the trace.

        Raises RegisterLost if its row has rotted, until it is recovered.
        """
        ...

    def read_then(self, path: str, found: Found) -> None:
        """Call `found` with the published register or an error, now or later; the trace does not note it."""
        ...

    async def apply(self, path: str, slot: int, decide: Decide, recover: Recover | None = None) -> Committed:
        """Take a step, decided on the newest state, and wait until it is durable together with its event.

        Raises RegisterLost if the register is lost, and `recover` is missing or does not recover it.
        """
        ...

    def apply_then(self, path: str, slot: int, decide: Decide, done: Done, recover: Recover | None = None) -> None:
        """Take a step; `done` is called once, when it is durable or has failed. See `apply`."""
        ...

    def report_lost(self, on_lost: Callable[[str], None]) -> None:
        """Call `on_lost` with each path whose row has rotted: those found so far, and later ones."""
        ...


class Lists(Protocol):
    """Pages of paths in byte order, as of the last commit; steps in flight are not waited for."""

    @property
    def behind(self) -> frozenset[int]:
        """See `Registers`. While there are any, pages are incomplete."""
        ...

    async def scan(
        self,
        prefix: str,
        after: str | None,
        limit: int,
        with_older: bool = False,
        with_tombstones: bool = True,
        with_heads: bool = True,
    ) -> Rows:
        """Registers without bodies, of paths that start with `prefix` and follow `after`.

        Without `with_tombstones`, only the ballots of those deletions are included that may not be on a write quorum.
        Registers may then lack all but the accepted ballot and head; without `with_heads`, the head, too.
        """
        ...

    async def scan_objects(self, prefix: str, after: str | None, limit: int, *, with_heads: bool) -> Rows:
        """A `scan` without older versions and tombstones, whose rows may be packed, and whose heads abridged."""
        ...

    async def at(self, paths: Sequence[str]) -> Rows:
        """The registers of those paths that have one, without bodies; for tombstones only the ballots."""
        ...

    async def fresh_deletions(self, after: str, limit: int) -> list[tuple[str, Ballot]]:
        """The next tombstones and delete markers that are not known to be on a write quorum, with their ballots."""
        ...

    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        """The paths of those deletions that are not accepted here at these ballots."""
        ...

    async def agree_on_deletions(self, agreed: Sequence[tuple[str, Ballot]]) -> None:
        """Record that these are on a write quorum, so that `scan` skips them until the path accepts something new."""
        ...


class Health(Protocol):
    """Which disks are in service."""

    def is_serving(self, slot: int) -> bool:
        """Is the disk of this slot in service?"""
        ...

    @property
    def health(self) -> Mapping[int, bool]:
        """Whether each disk is in service, by disk number."""
        ...


class Digests(Protocol):
    def all(self) -> Mapping[int, int]:
        """The digest of each slot in which something is accepted; raises NotReady while they are being computed."""
        ...


class ReplicaState(Registers, Lists, Health, Protocol):
    """Everything that this node holds as a replica, for other replicas to compare and take over."""

    @property
    def digests(self) -> Digests: ...

    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        """The ballots accepted in these slots, among the next `limit` registers after a path, in byte order."""
        ...

    async def known_page(self, slots: Collection[int], after: str | None, limit: int) -> tuple[list[str], str | None]:
        """The paths in these slots that have a register, among the next `limit`; and where to continue, or None."""
        ...

    def floors(self, slots: Collection[int]) -> list[tuple[int, Register]]:
        """The floor of each of these slots that has one: what is known of a path that has no row there."""
        ...

    async def slotlets(self, slot: int, prefix_len: int) -> list[Slotlet]:
        """Digests of a slot's heads, grouped by the first `prefix_len` hex digits of xxh3_64 of the path; in order."""
        ...

    async def heads(self, slot: int, prefixes: Sequence[str]) -> list[tuple[str, Head]]:
        """The heads of a slot whose path's hash begins with one of `prefixes`."""
        ...

    async def tombstones(self, after: str, limit: int) -> Checked:
        """The next `limit` tombstones after a path, as of the last commit. Corrupt ones are repaired."""
        ...


class ArchiveQueue(Registers, Protocol):
    """What is still to be done for the archive. The registers themselves are the queue, and as durable as they are."""

    @property
    def backlog(self) -> Backlog:
        """Totals of what waits to be shipped."""
        ...

    async def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        """The next registers that wait to be shipped, oldest write first; `after` is a time and a path."""
        ...

    async def unfinalized(self, after: str, limit: int) -> list[tuple[str, int]]:
        """The next paths whose archived generation is not finalized, each with that generation."""
        ...

    async def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        """The next paths whose heads the archive refuses, each with the reason."""
        ...


class ImportedParts(Protocol):
    """The parts that cache the body of an imported object, whose head names none."""

    async def imported_part(self, path: str, etag: str, part: int) -> str | None:
        """The digest of a part of an imported body, if it was read before."""
        ...

    async def keep_imported_part(self, path: str, etag: str, part: int, digest: str) -> None:
        """Store the digest of a part of an imported body."""
        ...


class Counters(Protocol):
    """Small numbers that outlive the process."""

    async def recall(self, key: str) -> int:
        """A number that was stored with `remember`; 0 if there is none."""
        ...

    async def remember(self, key: str, value: int) -> None:
        """Store a number durably."""
        ...


class Maintenance(Counters, Health, Protocol):
    """What background tasks read to find unused parts, and bytes that have rotted."""

    async def look(self, path: str, see: Callable[[Register], T]) -> T:
        """Apply `see` to the published register while it is the newest; a caller that awaits `read` resumes later.

        Raises whatever `see` raises.
        """
        ...

    async def registers_with_parts(self, after: str, limit: int) -> WithParts:
        """Registers whose head names parts, among the next `limit` after a path, and the rows that have rotted there.

        Disks out of service are left out.
        """
        ...

    async def imported_among(self, digests: Collection[str]) -> list[tuple[str, str]]:
        """Which of these digests were kept with `keep_imported_part`, each with its path."""
        ...

    async def await_steps(self) -> None:
        """Wait until all steps that were begun so far are durable, or have failed."""
        ...

    async def check_page(self, after: str, limit: int) -> Checked:
        """Verify the rows of the next `limit` registers after a path, and repair what has rotted."""
        ...

    async def check_file(self, first: int, count: int) -> int:
        """Verify `count` pages of the database, and repair it if one has rotted; returns how many there were."""
        ...


class Rising(Protocol):
    """Decides when the high-water marks of a node's disks rise."""

    def is_due(self, disk: int) -> bool:
        """Should the next commit on this disk raise its mark?"""
        ...

    def has_risen(self, disk: int) -> None:
        """Handle a mark that has risen durably, before anything that rests on the same commit is answered."""
        ...


class DiskGenerationRecord(Counters, Protocol):
    """Which life the node is in (disk_generations.py), how far its disks had come (marks.py), and what it lost."""

    incarnation: int
    """The number of this start; no other start of the node has it."""
    disk_generation: int
    """0 on a node that does not know its life yet."""
    disk_generations: Mapping[str, int]
    """The latest known life of each other node."""

    @property
    def is_initialised(self) -> bool:
        """Does every disk know the node's life?"""
        ...

    def is_lost(self, slot: int) -> bool:
        """Is the node's data of this slot missing here? For a node that does not know its life yet."""
        ...

    def initialise(self, disk_generation: int, behind: Collection[int]) -> None:
        """Begin this life durably, with the slots in `behind` marked as lost; before `begin`. Raises DiskFull."""
        ...

    @property
    def is_restored(self) -> bool:
        """Did the node begin this life with old copies of its disks, as the whole cluster did?"""
        ...

    def be_restored(self, disk_generation: int) -> None:
        """Begin this life durably with what is on the disks; before `begin`. Raises DiskFull."""
        ...

    async def learn(self, node: str, disk_generation: int) -> None:
        """Record durably that another node has reached this life."""
        ...

    @property
    def marks(self) -> Mapping[int, int]:
        """The high-water mark of each disk, by disk number."""
        ...

    @property
    def known_marks(self) -> Mapping[str, int]:
        """The recorded marks of other nodes' disks."""
        ...

    def raise_marks(self, rising: Rising) -> None:
        """From now on, raise the mark of a disk with its next commit whenever `rising` says that it is due."""
        ...

    async def keep_marks(self, known: Mapping[str, int]) -> None:
        """Record the marks of other nodes' disks durably, and raise those of own disks with commits since they rose."""
        ...

    def leave(self, disks: Collection[int], reason: str) -> None:
        """Take these disks out of service, as what they hold cannot be relied on."""
        ...

    @property
    def behind(self) -> frozenset[int]:
        """See `Registers`."""
        ...

    async def caught_up(self, floors: Mapping[int, Register], back: events.Back) -> None:
        """Mark these slots as caught up. Each floor covers what the slot may have promised for any of its paths.

        `back` is the trace event for it, committed in the same transaction.
        """
        ...

    async def reserve_rounds(self, count: int) -> int:
        """The first of `count` ballot rounds that were never handed out before, durably."""
        ...


class Store(ReplicaState, ArchiveQueue, ImportedParts, Maintenance, DiskGenerationRecord, Protocol):
    """All that a node keeps in its databases. Call its methods on the event loop's thread.

    In this order: `initialise` in a node's first start; `events_left`, to complete the last trace; `begin`; `start`;
    then everything else; `close` or `abandon`.
    """

    counted: int
    """The highest incarnation that a disk has recorded."""

    def events_left(self) -> Iterator[tuple[int, list[tuple[int, bytes]]]]:
        """The numbered events that the last incarnation committed and may not have traced, for each disk."""
        ...

    def begin(self) -> None:
        """Record this start, and delete the events of the last one, whose trace is complete by now. Raises DiskFull.

        Both in one transaction: after a kill at any time, the events on a disk are those of the last start that it
        recorded.
        """
        ...

    def start(self, loop: asyncio.AbstractEventLoop, tracer: Tracer) -> None:
        """Start serving."""
        ...

    async def raise_floors(self, floors: Mapping[int, Register]) -> None:
        """Raise the floors of slots that move here, durably; steps that were decided without them are done by then."""
        ...

    def prune_events(self, number: int, disk: int = 1) -> None:
        """The trace has all events of this disk up to this number: the next commit deletes them."""
        ...

    async def close(self) -> None:
        """Finish what is queued, then close the databases."""
        ...

    def abandon(self) -> None:
        """Close the databases as they are, as a kill would; for a simulator."""
        ...

    @property
    def failed(self) -> asyncio.Event:
        """Set once no disk is in service."""
        ...

    @property
    def metrics(self) -> Collector: ...
