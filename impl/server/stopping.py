"""How a node stops: in steps, each of which the next signal cuts short.

SIGTERM starts the lame-duck phase: the node still serves, but its health check answers 503 and every answer closes its
connection, so that load balancers and clients leave. Then the node closes its port and finishes the requests in flight,
and finally cuts the remaining connections. SIGINT comes from a person at a terminal, and skips the lame-duck phase.
"""

import asyncio
import os
import signal
from collections.abc import Callable
from typing import Final

STANDARD_INPUT: Final = 0
RESTART: Final = -1
"""Instead of an exit code: the process is to run its program again."""


class StopSignals:
    """The steps, each an event that is set when the step begins: leave service, close the port, cut connections."""

    def __init__(self) -> None:
        self.leave = asyncio.Event()
        self.close = asyncio.Event()
        self.cut = asyncio.Event()
        self.restarts = False

    def restart(self) -> None:
        """Stop as after SIGTERM, in order to start again. A signal, before or after this, still ends the process."""
        if not self.leave.is_set():
            self.restarts = True
            self.leave.set()

    def listen(self, reload: Callable[[], None] | None = None) -> None:
        """Handle SIGTERM and SIGINT with `receive`, and SIGHUP with `reload`.

        SIGHUP stops the process if it cannot reload, or if the terminal that it was started in is gone.
        """
        loop = asyncio.get_running_loop()
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, self.receive, number)
        had_terminal = os.isatty(STANDARD_INPUT)

        def hang_up() -> None:
            if reload is None or (had_terminal and not os.isatty(STANDARD_INPUT)):
                self.receive(signal.SIGINT)
            else:
                reload()

        loop.add_signal_handler(signal.SIGHUP, hang_up)

    def receive(self, number: signal.Signals) -> None:
        """Begin the next step."""
        self.restarts = False
        following = next((step for step in (self.leave, self.close, self.cut) if not step.is_set()), None)
        if following is not None:
            following.set()
        if number == signal.SIGINT:
            self.close.set()


async def first_of(*events: asyncio.Event, timeout_s: float | None = None) -> None:
    """Wait until one of the events is set, for at most `timeout_s`."""
    waiting = [asyncio.ensure_future(event.wait()) for event in events]
    await asyncio.wait(waiting, timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
    for waiter in waiting:
        waiter.cancel()
