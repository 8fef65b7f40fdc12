"""Bursts of concurrent requests that the storage state machine sends to a store, and their responses."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Final, Literal

import msgspec
from hypothesis import strategies as st

from impl.base.errors import AmberioError, DiskFull
from impl.base.model import Register
from impl.protocol.acceptor import AcceptorStep
from impl.storage.steps import Committed
from impl.storage.store import Store
from impl.storage.tests.rig import WAIT_S, Remembering, accepting, preparing

PATHS: Final = ("a", "a/b", "a/c", "b", "é", "\U0001f600")
BODIES: Final = (None, b"", b"x", b"y" * 5000)
SLOTS: Final = 2


class BurstRequest(msgspec.Struct, frozen=True):
    """A request for one path: a read, a prepare or an accept. `body` is an index into `BODIES`."""

    path: str
    what: Literal["accept", "prepare", "read"]
    round: int
    body: int

    def decide(self, found: Register) -> AcceptorStep:
        if self.what == "accept":
            return accepting(self.path, self.round, BODIES[self.body])(found)
        return preparing(self.path, self.round)(found)


STEPS: Final = st.builds(
    BurstRequest,
    st.sampled_from((*PATHS[:2] * 3, *PATHS)),
    st.sampled_from(("accept", "accept", "prepare", "read")),
    st.integers(1, 20),
    st.integers(0, len(BODIES) - 1),
)
Response = Committed | Register | AmberioError


def slot_of(path: str) -> int:
    return PATHS.index(path) % SLOTS


class Burst:
    """A set of concurrent steps, followed by a read of each of their paths.

    Steps that fail with `DiskFull` are retried a limited number of times. `responses` has the responses in order of
    arrival, up to the power cut.
    """

    def __init__(self, asked: list[BurstRequest], store: Store, is_dead: Callable[[], bool]) -> None:
        self.asked = asked
        self.responses: list[tuple[BurstRequest, Response]] = []
        self._store = store
        self._is_dead = is_dead
        self._unanswered: set[int] = set()
        self._may_ask_again = len(asked)
        self._over = asyncio.Event()

    async def run(self, stall: AbstractContextManager[None]) -> None:
        """Submit the steps, submit the reads once all steps are queued, and wait for all responses.

        Both are submitted inside `stall`, which may block the disk so that no step is durable yet.
        """
        reads = [BurstRequest(path, "read", 0, 0) for path in sorted({step.path for step in self.asked})]
        with stall:
            for step in self.asked:
                self._ask(step)
            while self._store.registers.queued[0] < sum(step.what != "read" for step in self._open()):  # noqa: ASYNC110
                await asyncio.sleep(0)  # cold reads come back one by one, without a signal
            for step in reads:
                self._ask(step)
        while self._unanswered:
            self._over.clear()
            await asyncio.wait_for(self._over.wait(), WAIT_S)

    def _open(self) -> list[BurstRequest]:
        return [step for step in self.asked if id(step) in self._unanswered]

    def _ask(self, step: BurstRequest) -> None:
        self._unanswered.add(id(step))
        on_response = partial(self._on_response, step)
        if step.what == "read":
            self._store.registers.read_then(step.path, on_response)
        else:
            self._store.registers.apply_then(step.path, slot_of(step.path), step.decide, on_response)

    def _on_response(self, step: BurstRequest, response: Response) -> None:
        if not self._is_dead():
            self.responses.append((step, response))
        self._unanswered.discard(id(step))
        if isinstance(response, DiskFull) and self._may_ask_again:
            self._may_ask_again -= 1
            again = msgspec.structs.replace(step)
            self.asked.append(again)
            self._ask(again)
        self._over.set()


class PoweredTracer(Remembering):
    """A tracer that stops recording durable events once the simulated disk is dead."""

    def __init__(self, is_dead: Callable[[], bool]) -> None:
        super().__init__()
        self._is_dead = is_dead

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        return "" if self._is_dead() else super().emit_durable(encoded, commit, disk)
