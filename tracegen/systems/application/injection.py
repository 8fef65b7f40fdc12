"""Injects the faults of one schedule into the requests that arrive at the proxy."""

import asyncio
from collections.abc import Mapping
from functools import partial
from typing import Final, Literal, Protocol

from tracegen.backends.origin_responses import s3_error
from tracegen.core.cluster import Response
from tracegen.core.history import RunClock
from tracegen.systems.application.faults import FAULTS
from tracegen.systems.application.lane import Lane
from tracegen.systems.application.messages import batch_delete, delete_result, empty_page, reply_of
from tracegen.systems.application.proxy import Exchange, Proxy
from tracegen.systems.application.schedule import RIVAL, Injection, Schedule, Steps

POLL_S: Final = 0.05
_TOKEN: Final = "continuation-token"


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


class Injector:
    """The handler of a schedule's requests, with its proxy. `fired` has the injections that have taken effect.

    `timeout_s` is the time for which a response is withheld in the hope that its client times out.
    """

    def __init__(
        self, schedule: Schedule, lane: Lane, clock: RunClock, control: ClientControl, timeout_s: float
    ) -> None:
        self.proxy = Proxy(str(schedule), lane, clock, self._handle)
        self.fired: set[Injection] = set()
        self._injections = schedule.injections
        self._control = control
        self._timeout_s = timeout_s
        self._late: dict[Injection, Exchange] = {}
        self._late_windows: list[Steps] = []
        self._positions: dict[str, Mapping[str, str]] = {}
        """The query parameters that say where a list continues, by the token of an empty page."""

    async def run_late_windows(self) -> None:
        """Run the windows of late requests. Call this when the subject has ended."""
        for window in self._late_windows:
            await self._control.run_window(window)

    async def finish(self) -> None:
        """Apply the late requests that are still on their way, and inject nothing from now on."""
        self._injections = ()
        for injection in list(self._late):
            await self._land(injection, is_as_planned=injection.lands_after is None)

    async def _handle(self, exchange: Exchange) -> None:
        invokes, query = self.proxy.invokes, dict(exchange.message.query)
        if (position := self._positions.get(query.pop(_TOKEN, ""))) is not None:
            exchange.message = exchange.message._replace(query={**query, **position})
        due = [each for each in self._late if each.lands_after and each.lands_after.is_last_of(invokes)]
        injection = next((each for each in self._injections if each.request.is_last_of(invokes)), None)
        if injection and FAULTS[injection.fault].applies(exchange.request):
            response = await self._inject(injection, exchange)
        else:
            response = await self.proxy.execute(exchange)
        for each in due:
            await self._land(each, is_as_planned=True)
        if response:
            await exchange.respond(response)

    async def _land(self, injection: Injection, *, is_as_planned: bool) -> None:
        exchange = self._late.pop(injection)
        exchange.fault = injection.fault
        await self.proxy.execute(exchange)
        if not is_as_planned:
            self.fired.discard(injection)

    async def _inject(self, injection: Injection, exchange: Exchange) -> Response | None:
        """Disturb a request, and return the response that is still to be sent, if any."""
        fault, control, response = FAULTS[injection.fault], self._control, None
        if fault.is_applied or fault.effect in ("short", "partial"):
            send = {"short": _list_half, "partial": _delete_half}.get(fault.effect)
            response = await self.proxy.execute(exchange, partial(send, exchange) if send else None)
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
            case "error":
                await exchange.respond(s3_error(fault.error.status, fault.error.code, "Try again."), is_error=True)
            case "reset":
                exchange.disconnect("reset")
            case "timeout":
                for _ in range(int(self._timeout_s / POLL_S)):
                    if not exchange.is_connected:
                        return response
                    await asyncio.sleep(POLL_S)
                self.fired.discard(injection)
                exchange.disconnect("reset")
            case "truncate":
                assert response is not None
                await exchange.truncate(response)
            case "empty":
                token, query = f"after-empty-page-{exchange.call}", exchange.message.query
                self._positions[token] = {name: query[name] for name in (_TOKEN, "start-after") if name in query}
                return empty_page(exchange.request, token)
            case "conflict":
                since = self.proxy.invokes[exchange.call :]
                if any(each.client == RIVAL and exchange.request.key in each.request.written_keys for each in since):
                    return s3_error(409, "ConditionalRequestConflict", "A conflicting operation occurred.")
                self.fired.discard(injection)
                exchange.fault = "hold"
                return await self.proxy.execute(exchange)
            case _:
                return response or await self.proxy.execute(exchange)
        return None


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


async def _list_half(exchange: Exchange, lane: Lane) -> Response:
    message, request = exchange.message, exchange.request
    whole = await lane.execute(message)
    reply = reply_of(request, whole)
    if not (half := (len(reply.entries) + len(reply.prefixes)) // 2):
        return whole
    page = await lane.execute(message._replace(query={**message.query, "max-keys": str(half)}))
    return Response(
        page.status, page.headers, page.body.replace(b"<MaxKeys>%d<" % half, b"<MaxKeys>%d<" % request.limit)
    )


async def _delete_half(exchange: Exchange, lane: Lane) -> Response:
    keys = tuple(dict.fromkeys(exchange.request.keys))
    failed = keys[: (len(keys) + 1) // 2]
    if others := keys[len(failed) :]:
        response = await lane.execute(batch_delete(others))
        if not (reply := reply_of(exchange.request, response)).is_ok:
            return response
        failed += reply.failed
    return delete_result(exchange.message, keys, failed)
