"""The types that carry a register's step from its decision, through the commit queue, to the caller's response."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

import msgspec
import structlog

from impl.base.errors import AmberioError
from impl.base.model import Register
from impl.protocol.acceptor import AcceptorStep

MORE_BYTES_MAX: Final = 128
T = TypeVar("T")
_encode = msgspec.msgpack.Encoder().encode
encode_event: Final = msgspec.json.Encoder().encode
log = structlog.get_logger(__name__)


class Committed(msgspec.Struct, frozen=True):
    """The result of an acceptor step that is durable, or that was refused and changed nothing.

    Attributes:
        found: The register before the step.
        register: The register after the step.
        taken: False if the step was refused.
        event_id: The id of the step's trace event, or "" if there is none.
    """

    found: Register
    register: Register
    taken: bool
    event_id: str


Decide = Callable[[Register], AcceptorStep]
Recover = Callable[[int], AcceptorStep]
"""A function that decides the step for a lost register, given an upper bound on the rounds that it had promised."""
OnRead = Callable[[Register | AmberioError], None]
OnCommitted = Callable[[Committed | AmberioError], None]


def notify(callback: Callable[[T], None], reply: T) -> None:
    """Call `callback(reply)` and only log any exception, so that other callers and the next commit can proceed."""
    try:
        callback(reply)
    except Exception:
        log.exception("the callback of a finished step failed")


def into(future: asyncio.Future[T]) -> Callable[[T], None]:
    """Return a callback that sets the result of a future, unless the future is already done or cancelled."""

    def resolve(found: T) -> None:
        if not future.done():
            future.set_result(found)

    return resolve


class PendingStep:
    """A decided step that waits in a disk's commit queue.

    A refused step is also queued behind the uncommitted steps that it saw, because its response must not reveal a state
    that is not durable yet.

    Attributes:
        found: The register before the step.
        encoded: The trace event to commit with the step, as JSON, or b"" if there is none.
        number: The number of that event, which is 0 until the writer assigns it.
    """

    __slots__ = ("decide", "done", "encoded", "found", "number", "path", "size_bytes", "slot", "step")

    def __init__(
        self, path: str, slot: int, found: Register, step: AcceptorStep, done: OnCommitted, decide: Decide | None = None
    ) -> None:
        self.path = path
        self.slot = slot
        self.found = found
        self.step = step
        self.done = done
        self.decide = decide
        self.number = 0
        self.encoded = b""
        head = step.register.head
        self.size_bytes = len(head.body) if head is not None and head.body is not None else 0

    @property
    def raises_floor(self) -> bool:
        """Whether the step deletes the row and also raises its promise, which is traced as a separate Floor event."""
        return self.step.forgets and self.step.register.promised > self.found.promised

    @property
    def may_use_reserve(self) -> bool:
        """Whether the step frees space or needs almost none, and may therefore use the reserve of a full disk.

        Tombstones and delete markers qualify. So do steps that leave an existing head about as large as it was, such as
        a promise, the deletion of one version, or marking a bucket for deletion.
        """
        head, found = self.step.register.head, self.found.head
        if not self.step.taken or self.step.forgets or (head is not None and head.deleted):
            return True
        return found is not None and len(_encode(head)) <= len(_encode(found)) + MORE_BYTES_MAX
