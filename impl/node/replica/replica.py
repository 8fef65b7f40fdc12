"""The node as a replica: answers coordinators from its own disk.

A step is durable, and its event is flushed, before its response is sent. The rules are in `impl/protocol/acceptor.py`.
A head that refers to parts is accepted once these are here (`part_pinning.py`); meanwhile it does not block other
requests.
"""

import asyncio
from collections.abc import Callable, Collection, Mapping, Sequence
from functools import partial

import msgspec
import structlog

from impl.base.background import Job
from impl.base.errors import AmberioError, DiskFull, NeverWritten, NotReady, Overloaded, as_ours
from impl.base.model import AcceptedPage, Ballot, Head, Register, Rows, slot_of
from impl.cluster import wire
from impl.node.context import NodeContext
from impl.node.replica.grants import Grants
from impl.node.replica.part_pinning import RECHECKS, PartPinning, names_parts
from impl.protocol import events
from impl.protocol.acceptor import on_accept, on_prepare, on_read
from impl.protocol.garbage import may_have_accepted
from impl.protocol.messages import (
    LEASED,
    Accept,
    Archived,
    Failure,
    Prepare,
    Read,
    Refusal,
    Refused,
    Reply,
    Request,
    State,
)
from impl.protocol.tiering import on_confirm, on_quarantine
from impl.storage.digests import digest_of
from impl.storage.listing import ballots_of, without_body
from impl.storage.queries import Queries
from impl.storage.steps import Committed
from impl.tracing.tracer import Tracer

log = structlog.get_logger(__name__)
Respond = Callable[[Reply], None]


class Replica(Job):
    """The Paxos acceptor of a node, which serves prepares, accepts, reads and scans from the node's own disks."""

    def __init__(self, context: NodeContext, pinning: PartPinning, grants: Grants) -> None:
        self._advanced = context.settings.advanced
        self._context = context
        self._grants = grants
        self._is_foreign = context.topology.is_foreign
        self._store = context.store
        self._pinning = pinning
        self._accepting: dict[asyncio.Task[None], None] = {}
        self._tracer = context.tracer
        self._total_slots = len(context.topology.groups)

    def _slot_of(self, path: str) -> int:
        return slot_of(path, self._total_slots)

    def handle(self, request: Request, respond: Respond) -> None:
        """Start to execute a prepare, an accept or a read for a coordinator on this node or another.

        `respond` is called once with the reply, either immediately or later. A change is durable before it is reported.
        Errors arrive as a `Failure` reply, and are not raised.
        """
        if self._is_behind(request.path):
            respond(Failure("behind", "this node does not hold the slot, or lost its disk and has not caught up"))
            return
        if isinstance(request, Read):
            self._read(request, respond)
            return
        if isinstance(request, Accept) and (names_parts(request.path, request.head) or request.path.startswith(LEASED)):
            if len(self._accepting) >= self._advanced.accept_queue_max:
                respond(failure(Overloaded(f"{len(self._accepting)} heads are already waiting for parts; slow down")))
                return
            task = asyncio.get_running_loop().create_task(self._accept(request, respond))
            self._accepting[task] = None
            task.add_done_callback(self._accepting.pop)
            return
        slot = self._slot_of(request.path)
        if isinstance(request, Prepare):
            promise = partial(on_prepare, request=request)
            self._store.registers.apply_then(request.path, slot, promise, partial(_respond_with, respond, True))
        else:
            accept = partial(on_accept, request=request)
            self._store.registers.apply_then(request.path, slot, accept, partial(_respond_with, respond, False))

    async def _accept(self, request: Accept, respond: Respond) -> None:
        """Accept a head once its parts are here, and its read leases have ended."""
        decide, disk_generation = partial(on_accept, request=request), self._store.records.disk_generation
        try:
            if self._is_foreign(request.path):
                raise NotReady("the slot has just moved away")
            async with self._pinning.held(request.path, request.head, RECHECKS):
                if self._is_behind(request.path) or disk_generation != self._store.records.disk_generation:
                    raise NotReady("a disk was replaced while the head waited for its parts or leases")
                committed = await self._store.registers.apply(request.path, self._slot_of(request.path), decide)
        except Exception as error:  # the coordinator must get a response, whatever failed
            if not isinstance(error, AmberioError):
                log.exception("a head could not be accepted", path=request.path)
            respond(failure(as_ours(error)))
            return
        _respond_with(respond, False, committed)

    async def close(self) -> None:
        """Cancel the accept requests that still wait for parts or leases. This is as safe as a crash at that point."""
        for task in tuple(self._accepting):
            task.cancel()
        await asyncio.gather(*self._accepting, return_exceptions=True)

    async def scan(self, scan: wire.Scan) -> Rows:
        """Return this node's registers in a range of paths, without bodies.

        Raises NotReady while the node is recovering a lost disk.
        """
        return await respond_to_scan(self._store.queries, self._tracer, scan)

    async def at(self, paths: Sequence[str]) -> Rows:
        """Return this node's registers of these paths, without bodies. A tombstone has only its ballots.

        Raises NotReady while the node is recovering a lost disk.
        """
        refuse_if_behind(self._store.queries)
        return await self._store.queries.at(paths)

    def digests(self) -> Mapping[int, int]:
        """Return, by slot, a digest of what this replica has accepted, omitting slots in which it has nothing."""
        return self._store.registers.digests.all()

    async def accepted_page(self, slots: Collection[int], after: str | None, limit: int) -> AcceptedPage:
        """Return the paths and accepted ballots of up to `limit` local registers in these slots, after `after`."""
        return await self._store.queries.accepted_page(slots, after, limit)

    def archived(self, archived: Archived) -> None:
        """Record another replica's notice that a generation of a path has been shipped to its origin.

        The method does not wait for the disk. The notice is dropped if it cannot be written, or if this node does not
        serve the slot.
        """
        if self._is_behind(archived.path):
            return
        decide = partial(
            on_confirm,
            path=archived.path,
            generation=archived.generation,
            by="learned",
            cause=archived.event,
            is_finalized=archived.is_finalized,
        )
        self._store.registers.apply_then(archived.path, self._slot_of(archived.path), decide, lambda _: None)

    def refused(self, refused: Refused) -> None:
        """Record another replica's notice that the origin refuses a head, so that this node stops waiting for it.

        The method does not wait for the disk. The notice is dropped if it cannot be written, or if this node does not
        serve the slot.
        """
        if self._is_behind(refused.path):
            return
        decide = partial(on_quarantine, generation=refused.generation, why=refused.why)
        self._store.registers.apply_then(refused.path, self._slot_of(refused.path), decide, lambda _: None)

    async def chosen(self, deletions: Sequence[tuple[str, Ballot]]) -> None:
        """Record that a write quorum has accepted these (path, ballot) deletions, so that lists can skip them.

        An error of the disk is ignored.
        """
        try:
            await self._store.queries.agree_on_deletions(deletions)
        except AmberioError as error:
            log.debug("could not record chosen deletions", reason=str(error))  # the next pass finds them again

    async def lacking(self, deletions: Sequence[tuple[str, Ballot]]) -> list[str]:
        """Return the paths of those (path, ballot) deletions that this replica has not accepted at that ballot.

        Raises NotReady while the node is recovering a lost disk.
        """
        refuse_if_behind(self._store.queries)
        return await self._store.queries.lacking(deletions)

    async def known(self, request: wire.AskKnown) -> wire.KnownPage:
        """Return a page of this node's paths and floors in some slots, for a node that lost its disk (spec: Notify).

        Raises NotReady if this node has itself lost one of those slots, and has not recovered it.
        """
        if request.after is None:
            await self._context.quiesce()
        if not self._store.disks.behind.isdisjoint(request.slots):
            raise NotReady("this node lost its disk, too, and has not caught up")
        event = ""
        if request.after is None:
            cause = (request.cause,) if request.cause else ()
            event = self._tracer.emit(
                events.Notify(cause=cause, read=request.read, slots=request.lost, total_slots=self._total_slots)
            )
        paths, next_after = await self._store.queries.known_page(request.slots, request.after, request.limit)
        return wire.KnownPage(event, paths, next_after, self._store.registers.floors(request.slots))

    def _is_behind(self, path: str) -> bool:
        if self._is_foreign(path):
            return True
        behind = self._store.disks.behind
        return bool(behind) and self._slot_of(path) in behind

    def failure(self, error: AmberioError) -> Failure:
        """Return the reply that reports an error to another node."""
        return failure(error)

    def _read(self, request: Read, respond: Respond) -> None:
        register = self._store.registers.cached(request.path)
        if register is not None:
            # a step whose caller was cancelled may still be on its way to the disk
            if (
                request.holder
                and not self._store.registers.is_changing(request.path)
                and self._context.record.is_kept  # a restart recalls leases from the members of the recorded epoch
                and self._grants.grant(request.path, request.holder)
            ):
                respond = partial(_with_grant, respond)
            self._report(request, respond, register)
            return
        self._store.registers.read_then(request.path, partial(self._report, request, respond))

    def _report(self, request: Read, respond: Respond, register: Register | AmberioError) -> None:
        if isinstance(register, AmberioError):
            respond(failure(register))
            return
        event = ""
        if self._tracer.traces(request.path):
            self._tracer.touch(request.path, register)
            event = self._tracer.emit(on_read(register, request))
        head = register.head
        if head is not None and head.body is not None and not request.body:
            head = without_body(head)
        respond(_state(register, head, event))


def refuse_if_behind(queries: Queries) -> None:
    """Raise NotReady if this node has yet to recover slots of a lost disk, as its lists would be incomplete."""
    if queries.behind:
        raise NotReady(f"this node lost its disk, and has {len(queries.behind)} slots to catch up")


async def respond_to_scan(queries: Queries, tracer: Tracer, scan: wire.Scan) -> Rows:
    """Return this node's rows for a list, and trace them (Show in spec/register/Lists.tla).

    Raises NotReady while the node is recovering a lost disk.
    """
    refuse_if_behind(queries)
    if scan.may_pack:
        rows = await queries.scan_objects(
            scan.prefix, scan.after, scan.limit, with_heads=scan.with_heads, with_ballots=scan.with_ballots
        )
    else:
        rows = await queries.scan(
            scan.prefix, scan.after, scan.limit, scan.with_older, scan.with_tombstones, scan.with_heads
        )
    if tracer.is_complete and rows.as_of:
        shown = [
            (path, found.accepted)
            for path, found in rows.registers
            if found.accepted.node and not (scan.with_tombstones and found.is_tombstone)
        ]
        if rows.packed is not None:
            shown = [row for row in ballots_of(rows.packed) if row[1].node]
        event = tracer.emit(
            events.Scan(
                prefix=scan.prefix,
                after=scan.after,
                until=rows.end if rows.has_more else None,
                with_markers=scan.with_older or scan.with_tombstones,
                as_of=tuple(events.AsOf(disk, commit) for disk, commit in rows.as_of),
                count=len(shown),
                digest=digest_of(shown),
            )
        )
        return msgspec.structs.replace(rows, event=event)
    return rows


def failure(error: AmberioError) -> Failure:
    """Return the reply that reports an error to another node, with a reason code and the error's message."""
    reasons = {DiskFull: "disk_full", Overloaded: "overloaded", NotReady: "draining", NeverWritten: "not_found"}
    return Failure(reasons.get(type(error), "io_error"), str(error))


def _with_grant(respond: Respond, report: Reply) -> None:
    respond(msgspec.structs.replace(report, is_granted=True))


def _respond_with(respond: Respond, with_head: bool, committed: Committed | AmberioError) -> None:
    if isinstance(committed, AmberioError):
        respond(failure(committed))
        return
    register = committed.register
    if not committed.taken:
        respond(Refusal(register.promised, may_have_accepted(register), committed.event_id))
        return
    if with_head:
        respond(_state(register, register.head, committed.event_id))
    else:  # the coordinator knows the head that it sent
        respond(State(register.promised, register.accepted, None, committed.event_id))


def _state(register: Register, head: Head | None, event: str) -> State:
    """Return a reply with a register's ballots and shipping state, so that the receiver can take it over."""
    return State(
        register.promised,
        register.accepted,
        head,
        event,
        register.archived,
        register.is_finalized,
        register.quarantined,
    )
