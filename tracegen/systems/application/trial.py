"""A trial: one execution of a schedule, from an empty bucket.

The application is set up and makes the stage's earlier writes. The subject and the rival then run under the schedule's
faults. When those have ended, other clients read the state, write once more, run the maintenance, and read again.
checks.py examines the result. Time decides only when a client stops waiting for another, and when a call is stuck.
"""

import asyncio
import io
import itertools
import shutil
import ssl
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, Literal, NamedTuple, TypeVar

from checker.systems.bucket.log import LIFECYCLE, BucketLog, Execute, Invoke, Signal
from checker.systems.bucket.log import Reply as StoreReply
from tracegen.backends.s3.messages import BUCKET
from tracegen.core.certificates import authority, signed
from tracegen.core.history import RunClock
from tracegen.systems.application.clients import LOG_FILE, Application, Bucket, Client, shared_directory
from tracegen.systems.application.injection import POLL_S, Injector
from tracegen.systems.application.lane import Lane
from tracegen.systems.application.models import ApplicationModel, Call, Reply
from tracegen.systems.application.naming import Sent
from tracegen.systems.application.schedule import (
    CREATION,
    READ,
    REMOVE,
    RIVAL,
    SET_UP,
    WRITE,
    Schedule,
    Steps,
)
from tracegen.systems.application.stages import LAST_OBSERVER, MAINTAINER, OBSERVER, SECOND_OBSERVER, SUCCESSOR

T = TypeVar("T")
CREATOR: Final = "setup"
PREDECESSOR: Final = "predecessor"
"""The client that makes the earlier writes of a stage, unless the subject does."""
CONTENDER: Final = "contender"
"""The client that tries to take a lock while the rival holds it."""
WITNESS: Final = "witness"
"""The client that reads a register after a definite error, before the next write hides what the failed one did."""
RECOVER: Final = "recover"
EXIT_S: Final = 5.0
"""The time for which a client's threads may run after its last call. After that, the client counts as killed."""
WINDOW_SHARE: Final = 1 / 3
"""The time for which a window stays open at most, as a fraction of the description's `timeout_s`."""
MARGIN: Final = 3
"""The factor by which a declared time must be exceeded before that is reported. A busy machine causes less delay."""
POLLS_MIN: Final = 4
"""The number of equal requests in one call, beyond twice the usual number, from which a client counts as blocked."""
OUTPUT_BYTES_MAX: Final = 16 * 1024


class CallRecord(NamedTuple):
    """A call of the description that has ended.

    Attributes:
        repeats: The highest number of equal requests that the call has sent.
        is_stuck: Whether the call was killed, because it had not ended long after the last fault.
    """

    client: str
    call: Call
    reply: Reply
    invoke_us: int
    return_us: int
    repeats: int = 0
    is_stuck: bool = False

    @property
    def is_ok(self) -> bool:
        return self.reply.outcome == "ok"


@dataclass
class Trial:
    """The record of one execution of a schedule.

    Attributes:
        calls: All calls, including those of the set-up.
        stage_us: The time at which the subject's steps began, or None if a call before them has failed.
        under_faults: The calls of the subject, the rival and the contender.
        inspections: The calls of `read` and of the views, for each time at which the idle state was read.
        next_write: The last call of the last client that tried to write after the faults. It is None if a call got
            stuck or a read failed before, or if the set-up has neither succeeded nor could be repeated.
        maintenance: The last call of the last client that tried to run the maintenance after the faults.
        outputs: The end of each client's output, by name, if it is not empty.
        has_fired: Whether every injection took effect.
        has_killed_waiter: Whether a blocked client was killed, so that `recover` could run.
        has_shared_files: Whether the clients have left files in their shared directory.
        was_rival_blocked: Whether a window closed before the rival had ended.
        application_us: The time during which a call was running, without `store_us`.
        store_us: The time that clients waited for the store.
        total_us: The trial's duration, including the emptying of the bucket.
    """

    number: int
    schedule: Schedule
    log: BucketLog
    calls: list[CallRecord] = field(default_factory=list)
    stage_us: int | None = None
    under_faults: list[CallRecord] = field(default_factory=list)
    inspections: list[list[CallRecord]] = field(default_factory=list)
    next_write: CallRecord | None = None
    maintenance: CallRecord | None = None
    outputs: dict[str, str] = field(default_factory=dict)
    has_fired: bool = False
    has_killed_waiter: bool = False
    has_shared_files: bool = False
    was_rival_blocked: bool = False
    application_us: int = 0
    store_us: int = 0
    total_us: int = 0

    @property
    def is_checked(self) -> bool:
        """Whether the trial got as far as any check. It has not if `set_up` failed and could not be repeated."""
        return bool(self.next_write or self.inspections or any(each.is_stuck for each in self.calls))

    @property
    def is_covered(self) -> bool:
        """Whether every injection took effect, and the result was checked."""
        return self.has_fired and self.is_checked

    def sent(self, model: ApplicationModel) -> list[Sent]:
        """Return the clients' requests since the stage began. A request belongs to its client's latest call."""
        start_us, found = self.stage_us or 0, []
        replies = {event.call: event.reply for event in self.log.events if isinstance(event, Execute)}
        for event in self.log.events:
            if isinstance(event, Invoke) and event.time_us >= start_us and event.client != LIFECYCLE:
                own = (each for each in self.calls if each.client == event.client)
                if begun := [each.call.function for each in own if start_us <= each.invoke_us <= event.time_us]:
                    writes, reply = begun.count(model.write_function), replies.get(event.call, StoreReply(0))
                    found.append(Sent(event, begun[-1], model.step_of(begun[-1]), writes, reply))
        return found


class TrialRunner:
    """The executor of an application's schedules, which may run concurrently in different lanes.

    `directory` gets the clients' files.
    """

    def __init__(self, application: Application, clock: RunClock, directory: Path) -> None:
        self.application = application
        self.clock = clock
        self.directory = directory
        self.usual_repeats = 0
        self.tls: ssl.SSLContext | None = None
        self.ca_file = ""
        if application.description.declared.https:
            self.tls, self.ca_file = _throwaway_tls(directory)
        self._numbers = itertools.count()
        self._executions: set[_Execution] = set()

    @property
    def sleeping(self) -> int:
        """The number of trials that use no processor time, because they wait for a lease, a retry or a lock."""
        return sum(each.is_sleeping for each in self._executions)

    async def run(self, schedule: Schedule, lane: Lane, *, is_isolated: bool = False) -> Trial:
        """Execute a schedule. If `is_isolated` is true, the clients share no imported libraries.

        Raises:
            HarnessError: The store has failed, or the description has a bug.
        """
        start_us = self.clock.now_us()
        await _uninterrupted(lane.empty())
        execution = _Execution(self, next(self._numbers), schedule, lane, is_isolated)
        self._executions.add(execution)
        try:
            if await execution.prepare():
                await execution.under_faults()
                await execution.after_faults()
        finally:
            self._executions.remove(execution)
            await _uninterrupted(execution.end_clients())
            execution.collect_files()
        trial = execution.trial
        trial.total_us, trial.store_us = self.clock.now_us() - start_us, execution.bucket_recorder.store_us
        trial.application_us = max(0, _busy_us(trial.calls) - trial.store_us)
        if not schedule.injections:
            self.usual_repeats = max(self.usual_repeats, *(each.repeats for each in trial.calls))
        return trial


class _RunningCall(NamedTuple):
    earlier_requests: int
    start_s: float


class _Execution:
    """The clients of a trial in progress. This class implements `ClientControl`."""

    def __init__(self, runner: TrialRunner, number: int, schedule: Schedule, lane: Lane, is_isolated: bool) -> None:
        self._runner = runner
        self._description = runner.application.description
        self._declared = self._description.declared
        self._model = self._description.model
        self._stage = schedule.stage
        self._injector = Injector(schedule, lane, runner.clock, self, self._declared)
        self.bucket_recorder = self._injector.recorder
        self.trial = Trial(number, schedule, self.bucket_recorder.log)
        self._directory = runner.directory / str(number)
        self._is_isolated = is_isolated
        self._values = itertools.count(1)
        self._clients: dict[str, Client] = {}
        self._set_up_files: Path | None = None
        self._running: dict[str, _RunningCall] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._rival_turn = asyncio.Lock()
        self._rival_finish: Sequence[Call] = ()
        self._is_rival_held = False
        self._has_faults = False
        self._has_dead_client = False
        self._faults_ended_s = 0.0
        self._awaits_lease = False

    @property
    def is_sleeping(self) -> bool:
        is_blocked = bool(self._running) and all(map(self._is_blocked, self._running))
        return self._awaits_lease or self._injector.is_stalling or is_blocked

    async def prepare(self) -> bool:
        """Bring the application to the schedule's stage, and return whether every call has succeeded."""
        if self._stage == CREATION:
            return True
        if self._description.has_set_up and not await self._set_up():
            return False
        writes = [call for _ in range(self._stage.earlier_writes) for call in self._next_write()]
        if writes:
            await self._call_all(self._stage.client if self._stage.is_own else PREDECESSOR, writes)
        if self._stage.is_maintained and all(each.is_ok for each in self.trial.calls):
            await self._call_all(PREDECESSOR, list(map(Call, self._description.maintenance)))
        if not self._stage.is_own:
            await self._finish_clients()
        return all(each.is_ok for each in self.trial.calls)

    async def under_faults(self) -> None:
        trial, subject, earlier_calls = self.trial, self._stage.client, len(self.trial.calls)
        self._has_faults, trial.stage_us = True, self._runner.clock.now_us()
        self._injector.begin()
        await self._await_end(subject, self._start(self._take_steps(subject, self._stage.steps)))
        await self._finish(subject)  # a program may send requests while it exits
        await _uninterrupted(self._injector.end_call(subject))
        await self._injector.run_late_windows()
        for task in self._tasks:
            await self._await_end(RIVAL, task)
        if self._rival_finish:  # the rival holds the lock, so nobody else may get it now
            contender = self._start(self._take_steps(CONTENDER, (WRITE,)))
            await self._await_window(lambda: self._is_polling(CONTENDER), contender)
            await self._finish_rival()
            await self._await_end(CONTENDER, contender)
        await self._finish_clients()
        await _uninterrupted(self._injector.finish())
        trial.has_fired = self._injector.fired == set(trial.schedule.injections)
        trial.under_faults = trial.calls[earlier_calls:]

    async def after_faults(self) -> None:
        trial = self.trial
        if any(each.is_stuck for each in trial.calls):
            return
        if self._needs_recovery:
            await self._call("operator", Call(RECOVER))
            await self._finish_clients()
        self._faults_ended_s = time.monotonic()
        await self._await_leases(1)
        if self._stage == CREATION and not await self._complete_set_up():
            return
        if not await self._inspect(OBSERVER):
            return
        trial.next_write = (await self._call_twice(SUCCESSOR, self._next_write))[-1]
        await self._inspect(SECOND_OBSERVER)
        if self._description.maintenance and trial.next_write.is_ok:
            tasks = list(map(Call, self._description.maintenance))
            trial.maintenance = (await self._call_twice(MAINTAINER, lambda: tasks))[-1]
            await self._inspect(LAST_OBSERVER)

    def collect_files(self) -> None:
        """Copy the end of the clients' output into the trial, and delete their directories."""
        for name in self._clients:
            with suppress(FileNotFoundError), (self._directory / name / LOG_FILE).open("rb") as log:
                log.seek(max(0, log.seek(0, io.SEEK_END) - OUTPUT_BYTES_MAX))
                if output := log.read().decode(errors="backslashreplace").strip():
                    self.trial.outputs[name] = output
        self.trial.has_shared_files = any(shared_directory(self._directory / CREATOR).glob("*"))
        shutil.rmtree(self._directory, ignore_errors=True)

    async def end_clients(self) -> None:
        """Kill all clients, and wait until the store is idle."""
        self._has_faults = False
        for task in self._tasks:
            task.cancel()
        for client in self._clients.values():
            client.kill()
        await self.bucket_recorder.drain()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if self.bucket_recorder.failure:
            raise self.bucket_recorder.failure

    async def run_window(self, steps: Steps, *, waits_for_expiry: bool = False) -> None:
        if not (steps and self._has_faults):
            return

        async def in_turn() -> None:
            async with self._rival_turn:
                await self._take_steps(RIVAL, steps)

        if waits_for_expiry:
            await asyncio.sleep(self._declared.lease_s)
        if self._has_faults:
            rival = self._start(in_turn())
            await self._await_window(
                lambda: self._is_rival_held or (self._is_polling(RIVAL) and not waits_for_expiry), rival
            )
            self.trial.was_rival_blocked |= not (rival.done() or self._is_rival_held)

    async def hold_rival(self) -> None:
        self._is_rival_held = True
        await self._await_window(lambda: self._is_polling(self._stage.client), self._tasks[0])
        self._is_rival_held = False

    def signal(self, client: str, effect: Literal["killed", "paused", "resumed"], fault: str = "") -> None:
        process = self._clients[client]
        if process.is_alive:
            {"killed": process.kill, "paused": process.pause, "resumed": process.resume}[effect]()
            self.bucket_recorder.record(Signal(client, effect, fault=fault))
            self._has_dead_client |= effect == "killed"

    def _start(self, work: Coroutine[None, None, None]) -> asyncio.Task[None]:
        self._tasks.append(asyncio.create_task(work))
        return self._tasks[-1]

    async def _await_window(self, is_blocked: Callable[[], bool], task: asyncio.Task[None]) -> None:
        """Wait until a client's task has ended or is blocked, but no longer than a window lasts."""
        for _ in range(int(WINDOW_SHARE * self._description.timeout_s / POLL_S)):
            if task.done() or is_blocked():
                break
            await asyncio.wait([task], timeout=POLL_S)

    async def _await_end(self, client: str, task: asyncio.Task[None]) -> None:
        """Wait until a client's task has ended, and keep the client from waiting for a lock that nobody releases."""
        while not task.done():
            await asyncio.wait([task], timeout=POLL_S)
            if self._is_blocked(client) and self._rival_finish and client != RIVAL:
                await self._finish_rival()
            elif self._is_blocked(client) and self._may_await_recovery(client):
                self.signal(client, "killed")
                self.trial.has_killed_waiter = True
        task.result()

    async def _await_leases(self, count: int) -> None:
        """Wait until `count` times the description's `lease_s` has passed since the faults ended."""
        if self.trial.schedule.injections and self._declared.lease_s:
            self._awaits_lease = True
            await asyncio.sleep(self._faults_ended_s + count * self._declared.lease_s - time.monotonic())
            self._awaits_lease = False

    async def _finish_clients(self) -> None:
        """Let all clients end in an orderly way, and wait until the store is idle."""
        for name in list(self._clients):
            await self._finish(name)
        await self.end_clients()

    async def _finish(self, name: str) -> None:
        """Let an idle client end as a program does."""
        if self._clients[name].is_alive and (done := await self._in_time(name, self._clients[name].finish(), EXIT_S)):
            done.result()

    def _may_await_recovery(self, client: str) -> bool:
        """Return whether a client may be waiting for a lock that an earlier call has left, and only `recover` frees."""
        has_met_fault = self._injector.last_failed.get(client, 0) > self._running[client].earlier_requests
        return self._needs_recovery and (self._has_dead_client or not has_met_fault)

    @property
    def _needs_recovery(self) -> bool:
        """Whether `recover` is due. A client that is cut off from the bucket can no more clean up than a dead one."""
        return self._description.has_recover and (self._has_dead_client or bool(self._injector.last_failed))

    @property
    def _has_state(self) -> bool:
        """Whether a write has been acknowledged."""
        return any(each.is_ok and each.call.function == self._model.write_function for each in self.trial.calls)

    async def _set_up(self) -> bool:
        record = await self._call(CREATOR, Call(SET_UP))
        await self._finish_clients()
        self._set_up_files = self._directory / CREATOR
        return record.is_ok

    async def _complete_set_up(self) -> bool:
        """Return whether a set-up has succeeded. If the faults have prevented that, a new client tries it again."""
        for each in sorted(self.trial.under_faults, key=lambda each: each.client == RIVAL):
            if each.call.function == SET_UP and each.is_ok:
                self._set_up_files = self._directory / each.client
                return True
        return await self._set_up()

    def _next_write(self) -> Sequence[Call]:
        return self._model.write(next(self._values))

    async def _take_steps(self, client: str, steps: Steps) -> None:
        """Take steps in order. The subject takes a failed step once more, as a user would, with the same handle."""
        may_repeat = client == self._stage.client and self._stage != CREATION and bool(self.trial.schedule.injections)
        for step in steps:
            last = await self._take_step(client, step)
            if step == SET_UP and not (last and last.is_ok):
                return
            if may_repeat and last and not last.is_ok and last.call not in self._model.rival_finish:
                may_hide = last.reply.outcome == "failed" and self._declared.model == "register"
                if may_hide and self._has_state and not self._needs_recovery:  # or the read might wait for a lock
                    await self._call(WITNESS, Call(READ))
                await self._take_step(client, step)

    async def _take_step(self, client: str, step: str) -> CallRecord | None:
        """Take a step unless the client is dead or holds the lock, and return the step's last call."""
        if (client in self._clients and not self._clients[client].is_alive) or (client == RIVAL and self._rival_finish):
            return None
        if step == REMOVE:
            return await self._call(client, Call(REMOVE, 2 if client == RIVAL else 1))
        if step != WRITE:
            return await self._call(client, Call(step))
        if client != RIVAL:
            return (await self._call_all(client, self._next_write()))[-1]
        last = (await self._call_all(client, self._model.rival_write(next(self._values))))[-1]
        self._rival_finish = self._model.rival_finish if last.is_ok else ()
        return last

    async def _finish_rival(self) -> None:
        async with self._rival_turn:
            calls, self._rival_finish = self._rival_finish, ()
            await self._call_all(RIVAL, calls)

    async def _inspect(self, client: str) -> bool:
        """Call `read` and the views in a new client, and return false if one of them fails.

        Nothing is called until a write has been acknowledged, because the state may not exist before that.
        """
        if not (self._model.has_read and self._has_state):
            return True
        calls = [Call(name) for name in (READ, *self._description.views)]
        self.trial.inspections.append(await self._call_twice(client, lambda: calls))
        return self.trial.inspections[-1][-1].is_ok

    async def _call_twice(self, client: str, calls: Callable[[], Sequence[Call]]) -> list[CallRecord]:
        """Make calls in a new client, and if one fails, in a second. Return the records of the last client.

        The first client may only have repaired something, or a lease may have been slow to expire.
        """
        records = await self._call_all(client, calls())
        is_final = records[-1].is_ok or not self._clients[client].is_alive
        await self._finish_clients()
        if not is_final:
            await self._await_leases(MARGIN)
            records = await self._call_all(f"{client}-again", calls())
            await self._finish_clients()
        return records

    async def _call_all(self, client: str, calls: Sequence[Call]) -> list[CallRecord]:
        """Make calls in order until one does not succeed, and return those that were made."""
        records = []
        for call in calls:
            records.append(await self._call(client, call))
            if not records[-1].is_ok:
                break
        return records

    async def _call(self, name: str, call: Call) -> CallRecord:
        runner = self._runner
        if name not in self._clients:
            bucket = Bucket(await self.bucket_recorder.listen(name, runner.tls), BUCKET, runner.ca_file)
            self._clients[name] = await runner.application.client(
                name, bucket, self._directory / name, self._set_up_files, is_isolated=self._is_isolated
            )
        self._running[name] = _RunningCall(len(self.bucket_recorder.invokes), time.monotonic())
        invoke_us, limit_s = runner.clock.now_us(), MARGIN * (self._declared.timeout_s + self._declared.lease_s)
        reply, is_stuck = Reply("unknown", error="the client was killed"), False
        try:
            if done := await self._in_time(name, self._clients[name].call(*call), limit_s):
                reply = done.result()
            else:
                doing, is_stuck = "repeating a request" if self._is_polling(name) else "running", True
                reply = Reply("unknown", error=f"still {doing} when the bucket had been healthy for {limit_s:g} s")
        finally:  # a cancelled call may have had an effect too
            record = CallRecord(name, call, reply, invoke_us, runner.clock.now_us(), self._repeats(name), is_stuck)
            self.trial.calls.append(record)
            self._has_dead_client |= not self._clients[name].is_alive
            del self._running[name]
        await _uninterrupted(self._injector.end_call(name))
        return record

    async def _in_time(self, name: str, work: Coroutine[Any, Any, T], limit_s: float) -> asyncio.Task[T] | None:
        """Return the finished task of a client's work. After `limit_s` without a fault, kill it and return None."""
        task, start_s = asyncio.create_task(work), time.monotonic()
        try:
            while not task.done() and (left_s := limit_s - min(time.monotonic() - start_s, self._injector.calm_s)) > 0:
                await asyncio.wait([task], timeout=left_s)
            return task if task.done() else None
        finally:
            if task.cancel():
                self.signal(name, "killed")

    def _undisturbed_s(self, client: str) -> float:
        """Return the time for which a client's call has run since the last fault."""
        call = self._running.get(client)
        return min(time.monotonic() - call.start_s, self._injector.calm_s) if call else 0.0

    def _repeats(self, client: str) -> int:
        """Return the highest number of equal requests in a client's call. Retries during a lasting fault are normal."""
        if client not in self._running:
            return 0
        start = max(self._running[client].earlier_requests, self._injector.last_failed.get(client, 0))
        requests = (each.request for each in self.bucket_recorder.invokes[start:] if each.client == client)
        return max(Counter((r.operation, r.key, r.range, r.token, r.part) for r in requests).values(), default=0)

    def _is_polling(self, client: str) -> bool:
        return self._repeats(client) >= 2 * self._runner.usual_repeats + POLLS_MIN

    def _is_blocked(self, client: str) -> bool:
        is_overdue = self._undisturbed_s(client) > self._declared.timeout_s + self._declared.lease_s
        return is_overdue or self._is_polling(client)


def _throwaway_tls(directory: Path) -> tuple[ssl.SSLContext, str]:
    """Return the context of a server at 127.0.0.1, and the file of the new authority that vouches for it."""
    issuer = authority(directory, "tracegen-authority")
    files = signed(directory, "bucket", issuer, ["127.0.0.1"])
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files["certificate_file"], files["key_file"])
    return context, str(issuer.certificate_file)


async def _uninterrupted(work: Awaitable[None]) -> None:
    """Finish work at the store even if the trial is cancelled. An abandoned write could land in the next trial."""
    task = asyncio.ensure_future(work)
    try:
        await asyncio.shield(task)
    except asyncio.CancelledError:
        await task
        raise


def _busy_us(calls: Sequence[CallRecord]) -> int:
    """Return the time during which at least one of the calls was running."""
    busy_us = until_us = 0
    for each in sorted(calls, key=lambda each: each.invoke_us):
        busy_us += max(0, each.return_us - max(each.invoke_us, until_us))
        until_us = max(until_us, each.return_us)
    return busy_us
