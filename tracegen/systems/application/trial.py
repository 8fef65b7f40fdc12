"""A trial: one execution of a schedule, with fresh clients and a restored bucket.

The subject and the rival run under the schedule's faults. Then the faults end, and other clients read the state, write
once more, and read again. checks.py examines the result. Time decides only when a client stops waiting for another.
"""

import asyncio
import itertools
import shutil
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final, Literal, NamedTuple

from checker.bucket.log import BucketLog, Signal
from tracegen.core.history import RunClock
from tracegen.systems.application.clients import Application, Bucket, Client
from tracegen.systems.application.injection import POLL_S, Injector
from tracegen.systems.application.lane import Lane, Snapshot
from tracegen.systems.application.messages import BUCKET
from tracegen.systems.application.models import Call, Reply
from tracegen.systems.application.schedule import READ, RIVAL, WRITE, Schedule, Steps

SET_UP: Final = "setup"
INITIAL_WRITER: Final = "initial"
INITIAL_WRITES: Final = 2
"""The number of writes before the snapshot, so that there is something to lose and to compact."""
NEXT_WRITERS: Final = ("next", "next2")
"""The clients that try to write after the faults. The second is needed if the first only repairs something."""
CONTENDER: Final = "contender"
"""The client that tries to take a lock while the rival holds it."""
RECOVER: Final = "recover"
EXIT_S: Final = 5.0
"""The time for which a client's threads may run after its last call. After that, the client counts as killed."""
WINDOW_SHARE: Final = 1 / 3
"""The time for which a window stays open at most, as a fraction of the description's `timeout_s`."""
POLLS_MIN: Final = 4
"""The number of equal requests in one call, beyond twice the usual number, from which a client counts as blocked."""


class CallRecord(NamedTuple):
    """A call of the description that has ended.

    Attributes:
        repeats: The highest number of equal requests that the call has sent.
        is_slow: Whether the call ran out of time without polling the bucket, which a slow machine could explain.
    """

    client: str
    call: Call
    reply: Reply
    invoke_us: int
    return_us: int
    repeats: int = 0
    is_slow: bool = False


@dataclass
class Trial:
    """The record of one execution of a schedule.

    Attributes:
        calls: All calls, including those of the set-up.
        inspections: The calls of `read` and of the views, for each time at which the idle state was read.
        next_write: The last call of the last client that tried to write after the faults.
        has_fired: Whether every injection took effect.
        stuck_calls: The functions that ran out of time while the faults lasted.
        was_rival_blocked: Whether a window closed before the rival had ended.
        application_us: The time during which a call was running, without `store_us`.
        store_us: The time that clients waited for the store.
        total_us: The trial's duration, including the restoring of the bucket.
    """

    number: int
    schedule: Schedule
    log: BucketLog
    calls: list[CallRecord]
    inspections: list[list[CallRecord]] = field(default_factory=list)
    next_write: CallRecord | None = None
    has_fired: bool = False
    stuck_calls: list[str] = field(default_factory=list)
    was_rival_blocked: bool = False
    application_us: int = 0
    store_us: int = 0
    total_us: int = 0


@dataclass
class TrialRunner:
    """The executor of an application's schedules. Call `set_up` once, and then `run` concurrently in different lanes.

    Both methods raise HarnessError if the store fails or the description has a bug. `directory` gets the clients'
    files.
    """

    application: Application
    clock: RunClock
    directory: Path
    snapshot: Snapshot = field(default_factory=dict)
    initial_calls: Sequence[CallRecord] = ()
    usual_repeats: int = 0
    _numbers: Iterator[int] = field(default_factory=itertools.count)

    async def set_up(self, lane: Lane) -> Trial:
        """Run the description's set-up and the first writes, and keep their objects and files for all schedules."""
        async with self._execution(Schedule((SET_UP,)), lane) as execution:
            await execution.set_up()
        self.snapshot, self.initial_calls = await lane.snapshot(), execution.trial.calls
        return execution.trial

    async def run(self, schedule: Schedule, lane: Lane, *, is_isolated: bool = False) -> Trial:
        """Execute a schedule. If `is_isolated` is true, the clients share no imported libraries."""
        async with self._execution(schedule, lane) as execution:
            execution.is_isolated = is_isolated
            await execution.under_faults()
            await execution.after_faults()
            shutil.rmtree(execution.directory, ignore_errors=True)
        return execution.trial

    @asynccontextmanager
    async def _execution(self, schedule: Schedule, lane: Lane) -> AsyncIterator["_Execution"]:
        start_us = self.clock.now_us()
        await _uninterrupted(lane.restore(self.snapshot))
        execution = _Execution(self, next(self._numbers), schedule, lane)
        try:
            yield execution
        finally:
            await execution.end_clients()
        trial = execution.trial
        trial.total_us, trial.store_us = self.clock.now_us() - start_us, execution.proxy.store_us
        trial.application_us = max(0, _busy_us(trial.calls[len(self.initial_calls) :]) - trial.store_us)
        if not schedule.injections:
            self.usual_repeats = max(self.usual_repeats, *(each.repeats for each in trial.calls))


class _Execution:
    """The clients of a trial in progress. This class implements `ClientControl`."""

    def __init__(self, runner: TrialRunner, number: int, schedule: Schedule, lane: Lane) -> None:
        self._runner = runner
        self._description = runner.application.description
        self._model = self._description.model
        # The extra share outlasts an SDK whose time-out equals `timeout_s`, as that of boto3 does by default.
        self._injector = Injector(schedule, lane, runner.clock, self, self._description.timeout_s * (1 + WINDOW_SHARE))
        self.proxy = self._injector.proxy
        self.trial = Trial(number, schedule, self.proxy.log, list(runner.initial_calls))
        self.directory = runner.directory / str(number)
        self.is_isolated = False
        self._values = itertools.count(INITIAL_WRITES + 1 if number else 1)
        self._clients: dict[str, Client] = {}
        self._first_request: dict[str, int] = {}
        """The index in the proxy's requests at which each running call began, by client."""
        self._tasks: list[asyncio.Task[None]] = []
        self._rival_turn = asyncio.Lock()
        self._rival_finish: Sequence[Call] = ()
        self._is_rival_held = False
        self._has_faults = False
        self._needs_recovery = False

    async def set_up(self) -> None:
        writes = [call for _ in range(INITIAL_WRITES) for call in self._model.write(next(self._values))]
        if not self._description.has_set_up or (await self._call(SET_UP, Call("set_up"))).reply.outcome == "ok":
            await self._finish_clients()
            await self._call_all(INITIAL_WRITER, writes)
            await self._finish_clients()

    async def under_faults(self) -> None:
        schedule, self._has_faults = self.trial.schedule, True
        await self._await_end(schedule.client, self._start(self._take_steps(schedule.client, schedule.subject)))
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
        self.trial.has_fired = self._injector.fired == set(schedule.injections)

    async def after_faults(self) -> None:
        if self._needs_recovery:
            await self._call("operator", Call(RECOVER))
            await self._finish_clients()
        if self.trial.schedule.injections:
            await asyncio.sleep(self._description.declared.lease_s)
        await self._inspect("observer")
        for client in NEXT_WRITERS:
            last = self.trial.next_write = await self._call_all(client, self._model.write(next(self._values)))
            is_final = last.reply.outcome == "ok" or not self._clients[client].is_alive
            await self._finish_clients()
            if is_final:
                break
        await self._inspect("observer2")

    async def end_clients(self) -> None:
        """Kill all clients, and wait until the store is idle."""
        self._has_faults = False
        for task in self._tasks:
            task.cancel()
        for client in self._clients.values():
            client.kill()
        await self.proxy.drain()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        if self.proxy.failure:
            raise self.proxy.failure

    async def run_window(self, steps: Steps, *, waits_for_expiry: bool = False) -> None:
        if not (steps and self._has_faults):
            return

        async def in_turn() -> None:
            async with self._rival_turn:
                await self._take_steps(RIVAL, steps)

        if waits_for_expiry:
            await asyncio.sleep(self._description.declared.lease_s)
        if self._has_faults:
            rival = self._start(in_turn())
            await self._await_window(
                lambda: self._is_rival_held or (self._is_polling(RIVAL) and not waits_for_expiry), rival
            )
            self.trial.was_rival_blocked |= not (rival.done() or self._is_rival_held)

    async def hold_rival(self) -> None:
        self._is_rival_held = True
        await self._await_window(lambda: self._is_polling(self.trial.schedule.client), self._tasks[0])
        self._is_rival_held = False

    def signal(self, client: str, effect: Literal["killed", "paused", "resumed"], fault: str = "") -> None:
        process = self._clients[client]
        if process.is_alive:
            {"killed": process.kill, "paused": process.pause, "resumed": process.resume}[effect]()
            self.proxy.record(Signal(client, effect, fault=fault))
            self._needs_recovery |= effect == "killed" and self._description.has_recover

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
            if self._is_polling(client) and self._rival_finish and client != RIVAL:
                await self._finish_rival()
            elif self._is_polling(client) and self._needs_recovery:  # the lock is a dead client's
                self.signal(client, "killed")
        task.result()

    async def _finish_clients(self) -> None:
        """Let all clients end in an orderly way, and wait until the store is idle."""
        for name, client in list(self._clients.items()):
            try:
                if client.is_alive:
                    await asyncio.wait_for(client.finish(), EXIT_S)
            except TimeoutError:
                self.proxy.record(Signal(name, "killed"))
                self._needs_recovery |= self._description.has_recover
        await self.end_clients()

    async def _take_steps(self, client: str, steps: Steps) -> None:
        for step in steps:
            if client in self._clients and not self._clients[client].is_alive:
                return
            if step != WRITE:
                await self._call(client, Call(step))
            elif client != RIVAL:
                await self._call_all(client, self._model.write(next(self._values)))
            elif not self._rival_finish:
                last = await self._call_all(client, self._model.rival_write(next(self._values)))
                self._rival_finish = self._model.rival_finish if last.reply.outcome == "ok" else ()

    async def _finish_rival(self) -> None:
        async with self._rival_turn:
            calls, self._rival_finish = self._rival_finish, ()
            if calls:
                await self._call_all(RIVAL, calls)

    async def _inspect(self, client: str) -> None:
        if not self._model.has_read:
            return
        before = len(self.trial.calls)
        await self._call_all(client, [Call(name) for name in (READ, *self._description.views)])
        self.trial.inspections.append(self.trial.calls[before:])
        await self._finish_clients()

    async def _call_all(self, client: str, calls: Sequence[Call]) -> CallRecord:
        """Make calls in order until one does not succeed, and return the last that was made."""
        for call in calls:
            if (record := await self._call(client, call)).reply.outcome != "ok":
                break
        return record

    async def _call(self, name: str, call: Call) -> CallRecord:
        runner = self._runner
        if name not in self._clients:
            bucket = Bucket(await self.proxy.listen(name), BUCKET)
            files = runner.directory / "0" / SET_UP if self._description.has_set_up and name != SET_UP else None
            self._clients[name] = await runner.application.client(
                name, bucket, self.directory / name, files, is_isolated=self.is_isolated
            )
        # Each injection may hold a request for a window, and then for the client's own time-out.
        holds = len(self.trial.schedule.injections) if self._has_faults else 0
        timeout_s = (
            self._description.timeout_s * (1 + holds * (1 + 2 * WINDOW_SHARE))
            + holds * self._description.declared.lease_s
        )
        self._first_request[name], invoke_us, is_slow = len(self.proxy.invokes), runner.clock.now_us(), False
        try:
            async with asyncio.timeout(timeout_s):
                reply = await self._clients[name].call(*call)
        except TimeoutError:
            self.proxy.record(Signal(name, "killed"))
            self.trial.stuck_calls += [call.function] if self._has_faults else []
            is_slow = not self._is_polling(name)
            reply = Reply("unknown", error=f"still {'running' if is_slow else 'retrying'} after {timeout_s:.0f} s")
        record = CallRecord(name, call, reply, invoke_us, runner.clock.now_us(), self._repeats(name), is_slow)
        del self._first_request[name]
        self._needs_recovery |= self._description.has_recover and not self._clients[name].is_alive
        self.trial.calls.append(record)
        return record

    def _repeats(self, client: str) -> int:
        invokes = self.proxy.invokes[self._first_request.get(client, len(self.proxy.invokes)) :]
        requests = (each.request for each in invokes if each.client == client)
        return max(Counter((r.operation, r.key, r.range, r.token, r.part) for r in requests).values(), default=0)

    def _is_polling(self, client: str) -> bool:
        return self._repeats(client) >= 2 * self._runner.usual_repeats + POLLS_MIN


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
