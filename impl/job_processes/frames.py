"""The messages between a node and a worker: a length, then a pickle. Both sides run the same code as the same user."""

import io
import pickle
import struct
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from impl.base.errors import AmberioError

LENGTH: Final = struct.Struct("<Q")


class Start(NamedTuple):
    """The node's order to a worker to run a job, and to exit if the job takes longer than `timeout_s`."""

    job: Callable[[Any], Awaitable[object]]
    timeout_s: float


class HostCall(NamedTuple):
    """A worker's request that the node call a method of the job's host object, and reply with a `Result`."""

    method: str
    arguments: tuple[object, ...]


class Result(NamedTuple):
    """The value or error with which a job or a `HostCall` ended. If `exits` is true, the worker takes no more jobs."""

    value: Any = None
    error: AmberioError | None = None
    exits: bool = False

    def unwrap(self) -> Any:
        """Return the value, or raise the error."""
        if self.error is not None:
            raise self.error
        return self.value


def encode(message: Start | HostCall | Result) -> bytes:
    """Return a message as a frame: an 8-byte length, followed by the pickled message."""
    frame = io.BytesIO()
    frame.seek(LENGTH.size)
    _Pickler(frame).dump(message)
    LENGTH.pack_into(frame.getbuffer(), 0, frame.tell() - LENGTH.size)
    return frame.getvalue()


def pickled(value: object) -> bytes:
    """Pickle a value like `pickle.dumps`, but also support AmberioErrors whose constructors take other arguments."""
    out = io.BytesIO()
    _Pickler(out).dump(value)
    return out.getvalue()


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        """Pickle an AmberioError so that it is rebuilt without its constructor, which may not accept its `args`."""
        return (_error, (type(value), value.args), vars(value)) if isinstance(value, AmberioError) else NotImplemented


def _error(kind: type[AmberioError], arguments: tuple[object, ...]) -> AmberioError:
    return kind.__new__(kind, *arguments)
