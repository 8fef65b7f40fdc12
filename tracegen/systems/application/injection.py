"""Injects the faults of one schedule into the requests that arrive at the proxy."""

import asyncio
import math
import time
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, Literal, Protocol

from checker.systems.bucket.log import Request
from tracegen.backends.s3.effects import delete_half, error_of, list_half, page_without_entries, resumed
from tracegen.backends.s3.messages import reply_of
from tracegen.core.cluster import Response
from tracegen.core.history import RunClock
from tracegen.faults.s3 import FAULTS, BucketFault
from tracegen.systems.application.description import Declaration
from tracegen.systems.application.lane import Lane
from tracegen.systems.application.recording import BucketRecorder, Exchange
from tracegen.systems.application.schedule import RIVAL, Injection, Schedule, Steps

POLL_S: Final = 0.05
WITHHELD_SHARE: Final = 4 / 3
"""The time for which a response is withheld, as a multiple of `timeout_s`. By default, boto3 waits for `timeout_s`."""
UNTHROTTLED_REPEATS: Final = 200
THROTTLE_S: Final = 0.2


class ClientControl(Protocol):
    """The interface through which faults act on the clients of a schedule."""

    async def run_window(self, steps: Steps, *, waits_for_expiry: bool = False) -> None:
        """Have the rival take these steps, and return when it has ended or is blocked.

        If `waits_for_expiry` is true, a blocked rival gets time to outlast a lease.
        """

    async def hold_rival(self) -> None:
        """Close the open window, and return when the subject has ended or is blocked."""

    def signal(self, client: str, effect: Literal["killed", "paused", "resumed"], fault: str = "") -> None:
        """Kill, pause or resume a client, and log that."""


@dataclass
class _Outage:
    """A lasting fault that has begun at `request`, with the number of attempts that it has made fail."""

    fault: BucketFault
    request: Request
    until_s: float
    attempts: int = 1

    def affects(self, request: Request) -> bool:
        is_retry = (request.operation, request.key) == (self.request.operation, self.request.key)
        return is_retry or self.fault.lasts_for == "client"


class Injector:
    """The handler of a schedule's requests, with its log. It injects nothing until `begin` is called.

    A lasting fault ends with the client's call, after the description's `fault_attempts`, or after its `timeout_s`,
    whichever comes first.

    Attributes:
        fired: The injections that have taken effect.
        last_failed: The number of the last request that a lasting fault has made fail, by client.
    """

    def __init__(
        self, schedule: Schedule, lane: Lane, clock: RunClock, control: ClientControl, declared: Declaration
    ) -> None:
        self.recorder = BucketRecorder(str(schedule), lane, clock, self._handle)
        self.fired: set[Injection] = set()
        self.last_failed: dict[str, int] = {}
        self._schedule = schedule
        self._control = control
        self._declared = declared
        self._injections: Sequence[Injection] = ()
        self._earlier_requests = 0
        self._in_progress = 0
        self._withheld = 0
        self._disturbed_s = -math.inf
        self._outages: dict[str, _Outage] = {}
        self._late: dict[Injection, Exchange] = {}
        self._late_windows: list[Steps] = []
        self._repeats = Counter[tuple[str, Request]]()

    @property
    def calm_s(self) -> float:
        """The time since a fault last held back or disturbed a request, or infinity if none has."""
        return 0.0 if self._in_progress else time.monotonic() - self._disturbed_s

    @property
    def is_stalling(self) -> bool:
        """Whether a client is probably asleep, because it waits for a withheld response or backs off from an error."""
        return bool(self._withheld) or any(each.attempts > 1 for each in self._outages.values())

    def begin(self) -> None:
        """Inject the schedule's faults from now on. The names of their requests count from here."""
        self._injections, self._earlier_requests = self._schedule.injections, len(self.recorder.invokes)

    async def end_call(self, client: str) -> None:
        """End the client's lasting fault. The late requests of a single writer land now, before the next write."""
        self._outages.pop(client, None)
        if self._declared.single_writer:
            await self._land_all()

    async def run_late_windows(self) -> None:
        """Run the windows of late requests. Call this when the subject has ended."""
        for window in self._late_windows:
            await self._control.run_window(window)

    async def finish(self) -> None:
        """Apply the late requests that are still on their way, and inject nothing from now on."""
        self._injections, self._outages = (), {}
        await self._land_all()

    async def _handle(self, exchange: Exchange) -> None:
        invokes, exchange.message = self.recorder.invokes[self._earlier_requests :], resumed(exchange.message)
        due = [each for each in self._late if each.lands_after and each.lands_after.is_last_of(invokes)]
        injection = next((each for each in self._injections if each.request.is_last_of(invokes)), None)
        if injection and FAULTS[injection.fault].applies(exchange.request):
            with self._disturbing():
                response = await self._inject(injection, exchange)
        elif outage := self._outage_at(exchange):
            outage.attempts, exchange.fault, response = outage.attempts + 1, outage.fault.name, None
            with self._disturbing():
                self._fail(outage.fault, exchange)
        else:
            await self._throttle(exchange)
            response = await self.recorder.execute(exchange)
        for each in filter(self._late.__contains__, due):
            await self._land(each, is_as_planned=True)
        if response:
            exchange.respond(response)

    @contextmanager
    def _disturbing(self) -> Iterator[None]:
        self._in_progress += 1
        try:
            yield
        finally:
            self._in_progress, self._disturbed_s = self._in_progress - 1, time.monotonic()

    def _outage_at(self, exchange: Exchange) -> _Outage | None:
        """Return the lasting fault that a request meets, if there is one."""
        outage = self._outages.get(exchange.client)
        if outage and (outage.attempts >= self._declared.fault_attempts or time.monotonic() > outage.until_s):
            del self._outages[exchange.client]
            return None
        return outage if outage and outage.affects(exchange.request) else None

    async def _throttle(self, exchange: Exchange) -> None:
        """Slow a client down that repeats a request without a pause, so that its log stays small enough for TLC."""
        self._repeats[exchange.client, exchange.request] += 1
        if self._repeats[exchange.client, exchange.request] > UNTHROTTLED_REPEATS:
            await asyncio.sleep(THROTTLE_S)

    def _fail(self, fault: BucketFault, exchange: Exchange) -> None:
        if fault.lasts_for:
            self.last_failed[exchange.client] = exchange.call
        if fault.effect == "reset":
            exchange.disconnect("reset")
        else:
            exchange.respond(error_of(fault), is_error=True)

    async def _land_all(self) -> None:
        while injection := next(iter(self._late), None):
            await self._land(injection, is_as_planned=injection.lands_after is None)

    async def _land(self, injection: Injection, *, is_as_planned: bool) -> None:
        exchange = self._late.pop(injection)
        exchange.fault = injection.fault
        await self.recorder.execute(exchange)
        if not is_as_planned:
            self.fired.discard(injection)

    async def _inject(self, injection: Injection, exchange: Exchange) -> Response | None:
        """Disturb a request, and return the response that is still to be sent, if any."""
        fault, control, response = FAULTS[injection.fault], self._control, None
        if fault.is_applied or fault.effect in ("short", "partial"):
            alter = {"short": list_half, "partial": delete_half}.get(fault.effect)
            response = await self.recorder.execute(exchange, alter)
            if not _is_alterable(injection, exchange, response):
                return response
        self.fired.add(injection)
        exchange.fault = fault.name
        match fault.effect:
            case "late":
                self._late[injection] = exchange
                self._late_windows.append(injection.window)
                exchange.disconnect("reset")
                return None
            case "kill":
                control.signal(exchange.client, "killed", fault.name)
                exchange.disconnect("killed")
                await control.run_window(injection.window)
                return None
            case "hold" if exchange.client == RIVAL:
                await control.hold_rival()
            case "pause":
                control.signal(exchange.client, "paused", fault.name)
                await control.run_window(injection.window, waits_for_expiry=True)
                control.signal(exchange.client, "resumed", fault.name)
                return response
        await control.run_window(injection.window)
        return await self._after_window(injection, exchange, response)

    async def _after_window(
        self, injection: Injection, exchange: Exchange, response: Response | None
    ) -> Response | None:
        fault = FAULTS[injection.fault]
        match fault.effect:
            case "error" | "reset":
                if fault.lasts_for:
                    until_s = time.monotonic() + self._declared.timeout_s
                    self._outages[exchange.client] = _Outage(fault, exchange.request, until_s)
                self._fail(fault, exchange)
            case "timeout":
                if await self._outwait(exchange):
                    return response
                self.fired.discard(injection)
                exchange.disconnect("reset")
            case "abort":
                if not await self.recorder.abort_upload(exchange.request, exchange.take_fault()):
                    self.fired.discard(injection)
                return await self.recorder.execute(exchange)
            case "truncate":
                assert response is not None
                exchange.truncate(response)
            case "empty":
                return page_without_entries(exchange.message, exchange.call)
            case "conflict":
                since = self.recorder.invokes[exchange.call :]
                if any(each.client == RIVAL and exchange.request.key in each.request.written_keys for each in since):
                    return error_of(fault)
                self.fired.discard(injection)
                exchange.fault = "hold"
                return await self.recorder.execute(exchange)
            case _:
                return response or await self.recorder.execute(exchange)
        return None

    async def _outwait(self, exchange: Exchange) -> bool:
        """Withhold a response, and return whether its client has given up."""
        self._withheld += 1
        for _ in range(int(WITHHELD_SHARE * self._declared.timeout_s / POLL_S)):
            if exchange.is_connected:
                await asyncio.sleep(POLL_S)
        self._withheld -= 1
        return not exchange.is_connected


def _is_alterable(injection: Injection, exchange: Exchange, response: Response) -> bool:
    """Return whether a fault can take effect, now that the store has responded."""
    reply = reply_of(exchange.request, response)
    match FAULTS[injection.fault].effect:
        case "short":
            return reply.is_truncated
        case "empty":  # the first version of ListObjects continues after the page's last key, so it needs one
            return reply.is_ok and exchange.message.query.get("list-type") == "2"
        case "truncate":
            return reply.is_ok and bool(response.body)
        case "partial":
            return bool(reply.failed)
    return True
