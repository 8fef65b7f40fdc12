"""Makes concurrent changes and reads of single registers, and checks the store's guarantees about their order."""

import asyncio
import random
from functools import partial
from typing import Final, Literal

from msgspec.structs import replace

from impl.base.errors import AmberioError, InternalError, InvalidArgument
from impl.base.model import (
    NO_BALLOT,
    UNPROMISED,
    Applied,
    Ballot,
    PartRef,
    Quarantine,
    Register,
    Version,
    head_of,
    present,
    vacant,
)
from impl.protocol import events
from impl.protocol.acceptor import AcceptorStep
from impl.storage.listing import unpacked
from impl.storage.steps import Committed, encode_event
from tracegen.amberio.targets.subsystems.store.machine import StoreProcess
from tracegen.amberio.targets.subsystems.store.model import PATHS, FloorModel, PendingStep
from tracegen.amberio.targets.subsystems.store.watermarks import WatermarkCalls

# -- how a step can change a register; the store knows no rules, so these need not be the protocol's

StepKind = Literal[
    "put", "version", "marker", "delete", "absent", "promise", "origin", "quarantined", "forget", "refuse"
]
KINDS: Final[dict[StepKind, int]] = {
    "put": 6,
    "version": 3,
    "marker": 2,
    "delete": 3,
    "absent": 1,
    "promise": 2,
    "origin": 3,
    "quarantined": 1,
    "forget": 4,
    "refuse": 2,
}
"""The relative weight with which each kind of step is drawn."""
BODY_BYTES: Final = (0, 10, 10, 3000, 9000)
TYPE_BYTES: Final = (0,) * 20 + (5000, 9000)
"""The lengths to which content types are padded. A few are long, because lists read long heads differently."""
OLDER_MAX: Final = 4


def changed(kind: StepKind, found: Register, ballot: Ballot, rng: random.Random) -> Register | None:
    """Return the register that a step of the given kind makes of `found`, or None if the step does not apply to it."""
    has_head = bool(found.accepted) and present(found.head) is not None
    match kind:
        case "put" | "version" | "marker" | "delete":
            return _written(kind, found, ballot, rng)
        case "absent" if not has_head:
            return Register(ballot, ballot, found.head)
        case "promise":
            return replace(found, promised=ballot)
        case "origin" if has_head:
            return replace(found, archived=found.generation, is_finalized=found.archived == found.generation)
        case "quarantined" if has_head:
            return replace(found, quarantined=Quarantine("refused", ballot.round))
        case "forget" if found.is_tombstone:
            return Register(found.promised, NO_BALLOT, vacant(found.generation))
    return None


def _written(kind: StepKind, found: Register, ballot: Ballot, rng: random.Random) -> Register:
    generation = 1 + (found.head.generation if found.head else 0)
    versions = found.head.versions[-OLDER_MAX:] if found.head and kind in ("version", "marker") else ()
    at_ms = ballot.round // 4  # so that some are equal
    etag, size_bytes = (f"etag-{ballot.round}", rng.choice(BODY_BYTES)) if kind in ("put", "version") else (None, 0)
    parts = (PartRef(rng.randbytes(32).hex(), size_bytes),) if etag and rng.random() < 0.3 else ()
    body = rng.randbytes(size_bytes) if etag and not parts else None
    if kind != "delete":
        older = tuple(replace(version, body=None) for version in versions)
        version_id = 0 if kind == "put" else generation
        content_type = "text/plain".ljust(rng.choice(TYPE_BYTES), "n")
        versions = (*older, Version(version_id, not etag, etag, size_bytes, content_type, at_ms, body, parts, ()))
    applied = Applied(f"w{ballot.round}", generation, etag, size_bytes, not etag)
    head = replace(head_of(generation, versions, (applied,), at_ms), origin="o" if ballot.round % 3 else "")
    return Register(ballot, ballot, head, found.archived, found.is_finalized)


# -- the calls


class RegisterCalls:
    """A generator of random changes and reads of a running store's registers, which it checks against the model.

    Attributes:
        pending: The steps that have no response yet, in the order in which they began.
        reported: The paths that the store has reported as lost.
    """

    def __init__(self, process: StoreProcess, marks: WatermarkCalls, rng: random.Random) -> None:
        self.pending: dict[PendingStep, None] = {}
        self.reported: set[str] = set()
        self._process = process
        self._store = process.store
        self._model = process.model
        self._marks = marks
        self._rng = rng
        self._busy = rng.sample(PATHS, 3)
        self._store.registers.report_lost(self.reported.add)

    def draw_path(self) -> str:
        """Return a random path. Half of the draws are among three busy paths, so that calls often overlap."""
        return self._rng.choice(self._rng.choice((PATHS, self._busy)))

    def begin(
        self, path: str | None = None, kind: StepKind | None = None, *, recovers: bool = False
    ) -> "asyncio.Future[AmberioError | None]":
        """Start a step on a register, and return a future of its error, or of None if it succeeds.

        The path and the kind are random by default. If `recovers` is true, the step may also replace a lost row.
        """
        path = path or self.draw_path()
        kind = kind or self._rng.choices(list(KINDS), list(KINDS.values()))[0]
        job, future = PendingStep(path, self._process.directory_of(path)), asyncio.get_running_loop().create_future()
        least, rises = self._model.path_floors[path], self._marks.rises[job.directory]
        self.pending[job] = None

        def done(response: Committed | AmberioError) -> None:
            self._model.expect(job in self.pending, f"a step of {path!r} is answered twice")
            self.pending.pop(job, None)
            if isinstance(response, Committed):
                self._committed(job, response, least)
                if response.taken:
                    self._marks.committed(job.directory, rises)
            else:
                self._refused(job, response)
            future.set_result(None if isinstance(response, Committed) else response)

        recover = partial(self._recover, job, kind) if recovers else None
        self._store.registers.apply_then(
            path, self._model.slot_of(path), partial(self._decide, job, kind), done, recover
        )
        return future

    async def step(self) -> None:
        await self.begin(recovers=self._rng.random() < 0.2)

    async def burst(self) -> None:
        """Run two to eight random steps at once, so that they share a commit."""
        await asyncio.gather(*(self.begin() for _ in range(self._rng.randint(2, 8))))

    async def fail_to_decide(self) -> None:
        """Submit a step whose decision function raises, and check that the error reaches only this caller."""

        def decide(found: Register) -> AcceptorStep:
            raise InvalidArgument("no step")

        path = self.draw_path()
        async with self._process.may_fail(path):
            try:
                await self._store.registers.apply(path, self._model.slot_of(path), decide)
            except InvalidArgument:
                return
            self._model.found.append(f"a step of {path!r} succeeds without a decision")

    async def read(self, path: str | None = None) -> None:
        """Read a path (by default a random one), and check that the result was current at some time during the call."""
        path, model = path or self.draw_path(), self._model
        first, least = len(model.history[path]) - 1, model.path_floors[path]
        if (cached := self._store.registers.cached(path)) is not None:
            is_right = model.is_state(path, cached, model.history[path][-1:], least)
            model.expect(is_right, f"{path!r} is cached as {cached!s:.200}")
        async with self._process.may_fail(path):
            seen = await self._store.registers.read(path)
            is_right = model.is_state(path, seen, model.history[path][first:], least)
            model.expect(is_right, f"{path!r} is read as {seen!s:.200}, after {model.history[path][first]!s:.200}")
            model.expect(path in self._process.trace.touched, f"a read of {path!r} is not noted in the trace")
            model.counts["reads"] += 1

    async def query(self) -> None:
        """Run one of the queries that lists use, and check that it shows only acknowledged steps.

        A later read could miss a step that is not acknowledged.
        """
        model, queries = self._model, self._store.queries
        firsts = {path: len(rows) - 1 for path, rows in model.history.items()}
        async with self._process.may_fail():
            if (name := self._rng.choice(("scan", "scan_objects", "at", "lacking"))) == "lacking":
                asked = {job.path: job.step.register.accepted for job in self.pending if job.step}
                lacking = await queries.lacking(list(asked.items()))
                shown = [each for each in asked.items() if each[0] not in lacking]
            else:
                scan = partial(getattr(queries, name), "", None, len(PATHS), with_heads=True)
                rows = unpacked(await (queries.at(PATHS) if name == "at" else scan()))
                shown = [*rows.deletions, *((path, row.accepted) for path, row in rows.registers)]
            for path, ballot in shown:
                answered = [row.accepted for row in model.history[path][firsts[path] :] if row]
                model.expect(not ballot or ballot in answered, f"{name} shows {path!r} at {ballot}, not at {answered}")

    async def await_steps(self) -> None:
        before = list(self.pending)
        async with self._process.may_fail():
            await self._store.registers.await_steps()
            self.expect_completed(before, "await_steps")

    def expect_completed(self, jobs: list[PendingStep], call: str) -> None:
        """Record an anomaly of the named call if any of these earlier steps is still pending on a disk in service."""
        late = [job.path for job in jobs if job in self.pending and job.directory in self._process.serving]
        self._model.expect(not late, f"{call} returns before earlier steps of {late} are answered")

    def _decide(self, job: PendingStep, kind: StepKind, found: Register) -> AcceptorStep:
        self._drop(job)  # a full disk has refused its first decision
        ballot = self._model.new_ballot()
        after = changed(kind, found, ballot, self._rng)
        event = events.Floor(path=job.path, ballot=ballot, generation=0)  # any event will do that is unique
        job.found = found
        job.step = AcceptorStep(
            after or found, after is not None, event, forgets=after is not None and kind == "forget"
        )
        if job.step.taken:
            self._model.in_doubt[encode_event(event)] = job
        if job.step.forgets:
            self._model.ask_floors({self._model.slot_of(job.path): job.step.register})
        return job.step

    def _recover(self, job: PendingStep, kind: StepKind, promised_round: int) -> AcceptorStep:
        least = self._model.rows[job.path].promised.round
        self._model.expect(promised_round >= least, f"round {least} was promised, above the bound {promised_round}")
        self._model.expect(job.path in self._model.corrupt, f"{job.path!r} is recovered, though its row is intact")
        step = self._decide(job, "refuse" if kind == "refuse" else "put", UNPROMISED)
        job.found = None
        return step

    def _committed(self, job: PendingStep, response: Committed, least: FloorModel) -> None:
        assert job.step is not None, "a step is decided before it is answered"
        step, trace = job.step, self._process.trace
        event_id = encode_event(step.event).decode() if step.taken else "volatile"
        expected = Committed(job.found or UNPROMISED, step.register, step.taken, event_id)
        self._model.expect_equal(f"the answer to a step of {job.path!r}", response, expected)
        is_noted = job.path in (trace.flushed_paths if step.taken else trace.touched)
        self._model.expect(is_noted, f"a step of {job.path!r} is done before the trace has what it found")
        self._model.commit(job, least)
        self._model.counts["steps"] += 1
        self._drop(job)

    def _refused(self, job: PendingStep, error: AmberioError) -> None:
        self._process.explain(error, job.path)
        if not isinstance(error, InternalError):
            self._drop(job)
        elif job.step is not None and job.step.taken:
            is_out = job.directory not in self._process.serving
            self._model.expect(is_out, f"a commit has failed with {error!r}, and its disk stays in service")

    def _drop(self, job: PendingStep) -> None:
        if job.step is not None:
            self._model.in_doubt.pop(encode_event(job.step.event), None)
