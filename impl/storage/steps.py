"""A step of a register on its way from the decision, through the disk, to the response."""

import asyncio
from collections.abc import Callable
from typing import Final, TypeVar

import msgspec
import structlog

from impl.base.errors import AmberioError
from impl.base.model import Register
from impl.protocol.acceptor import Step

MORE_BYTES_MAX: Final = 128
T = TypeVar("T")
_encode = msgspec.msgpack.Encoder().encode
encode_event: Final = msgspec.json.Encoder().encode
log = structlog.get_logger(__name__)


class Committed(msgspec.Struct, frozen=True):
    """A step that is durable (or that was not taken, and changed nothing), with the id of its trace event."""

    found: Register
    register: Register
    taken: bool
    event_id: str


Decide = Callable[[Register], Step]
Recover = Callable[[int], Step]
"""Decides the step of an acceptor that has lost its register. The argument is a round above which it promised nothing.
"""
OnRead = Callable[[Register | AmberioError], None]
OnCommitted = Callable[[Committed | AmberioError], None]


def notify(callback: Callable[[T], None], reply: T) -> None:
    """Call one caller's callback. Its errors are only logged, as other callers and the next commit wait behind it."""
    try:
        callback(reply)
    except Exception:
        log.exception("the callback of a finished step failed")


def into(future: asyncio.Future[T]) -> Callable[[T], None]:
    """A callback that resolves a future, unless the future is already done or cancelled."""

    def resolve(found: T) -> None:
        if not future.done():
            future.set_result(found)

    return resolve


class PendingStep:
    """A step on its way to the disk. `encoded` is its durable event, if any, and the writer gives that its `number`.

    A step that was not taken also waits here, behind the steps that it saw: its response must not reveal a state before
    that state is durable.
    """

    __slots__ = ("decide", "done", "encoded", "found", "number", "path", "size_bytes", "slot", "step")

    def __init__(
        self, path: str, slot: int, found: Register, step: Step, done: OnCommitted, decide: Decide | None = None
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
    def may_use_reserve(self) -> bool:
        """Does the step free space, or need almost none? Then even a full disk takes it.

        These are tombstones and delete markers, and steps that leave the register about as large as it was: promises,
        the deletion of one version, the mark of a bucket that is to be deleted.
        """
        head, found = self.step.register.head, self.found.head
        if not self.step.taken or self.step.forgets or (head is not None and head.deleted):
            return True
        return found is not None and len(_encode(head)) <= len(_encode(found)) + MORE_BYTES_MAX
