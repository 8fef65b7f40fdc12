"""What the storage machine asks of a store: steps of several paths at once, and their answers."""

import asyncio
from collections.abc import Callable
from contextlib import AbstractContextManager
from functools import partial
from typing import Final, Literal

import msgspec
from hypothesis import strategies as st

from impl.base.errors import AmberioError, DiskFull
from impl.base.model import Register
from impl.protocol.acceptor import Step as AcceptorStep
from impl.storage.steps import Committed
from impl.storage.store import Store
from impl.storage.tests.rig import WAIT_S, Remembering, accepting, preparing

PATHS: Final = ("a", "a/b", "a/c", "b", "é", "\U0001f600")
BODIES: Final = (None, b"", b"x", b"y" * 5000)
SLOTS: Final = 2


class Step(msgspec.Struct, frozen=True):
    """What is asked of a path: a read, or a step of its acceptor."""

    path: str
    what: Literal["accept", "prepare", "read"]
    round: int
    body: int

    def decide(self, found: Register) -> AcceptorStep:
        if self.what == "accept":
            return accepting(self.path, self.round, BODIES[self.body])(found)
        return preparing(self.path, self.round)(found)


STEPS: Final = st.builds(
    Step,
    st.sampled_from((*PATHS[:2] * 3, *PATHS)),
    st.sampled_from(("accept", "accept", "prepare", "read")),
    st.integers(1, 20),
    st.integers(0, len(BODIES) - 1),
)
Response = Committed | Register | AmberioError


def slot_of(path: str) -> int:
    return PATHS.index(path) % SLOTS


class Burst:
    """Steps asked for at once, then a read of each of their paths; what finds no space is asked for once more.

    `answers` has the answers in the order in which they came, up to the power cut.
    """

    def __init__(self, asked: list[Step], store: Store, is_dead: Callable[[], bool]) -> None:
        self.asked = asked
        self.responses: list[tuple[Step, Response]] = []
        self._store = store
        self._is_dead = is_dead
        self._unanswered: set[int] = set()
        self._may_ask_again = len(asked)
        self._over = asyncio.Event()

    async def run(self, stall: AbstractContextManager[None]) -> None:
        """The reads are asked for when all steps are decided; while the disk stalls, if it does, none is durable."""
        reads = [Step(path, "read", 0, 0) for path in sorted({step.path for step in self.asked})]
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

    def _open(self) -> list[Step]:
        return [step for step in self.asked if id(step) in self._unanswered]

    def _ask(self, step: Step) -> None:
        self._unanswered.add(id(step))
        on_response = partial(self._on_response, step)
        if step.what == "read":
            self._store.registers.read_then(step.path, on_response)
        else:
            self._store.registers.apply_then(step.path, slot_of(step.path), step.decide, on_response)

    def _on_response(self, step: Step, response: Response) -> None:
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
    """A trace that ends when the power does."""

    def __init__(self, is_dead: Callable[[], bool]) -> None:
        super().__init__()
        self._is_dead = is_dead

    def emit_durable(self, encoded: bytes, commit: int, disk: int = 1) -> str:
        return "" if self._is_dead() else super().emit_durable(encoded, commit, disk)
