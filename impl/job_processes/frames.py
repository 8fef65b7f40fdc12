"""The messages between a node and a worker: a length, then a pickle. Both sides run the same code as the same user."""

import io
import pickle
import struct
from collections.abc import Awaitable, Callable
from typing import Any, Final, NamedTuple

from impl.base.errors import AmberioError

LENGTH: Final = struct.Struct("<Q")


class Start(NamedTuple):
    """To the worker: run this job, and exit if it takes longer than `timeout_s`."""

    job: Callable[[Any], Awaitable[object]]
    timeout_s: float


class HostCall(NamedTuple):
    """To the node: call a method of the job's host, and reply with its Result."""

    method: str
    arguments: tuple[object, ...]


class Result(NamedTuple):
    """The end of a job or of a HostCall. With `exits`, the worker takes no further job."""

    value: Any = None
    error: AmberioError | None = None
    exits: bool = False

    def unwrap(self) -> Any:
        """Return the value, or raise the error."""
        if self.error is not None:
            raise self.error
        return self.value


def encode(message: Start | HostCall | Result) -> bytes:
    """The frame of a message."""
    frame = io.BytesIO()
    frame.seek(LENGTH.size)
    _Pickler(frame).dump(message)
    LENGTH.pack_into(frame.getbuffer(), 0, frame.tell() - LENGTH.size)
    return frame.getvalue()


def pickled(value: object) -> bytes:
    """Like `pickle.dumps`, but right for our errors, too."""
    out = io.BytesIO()
    _Pickler(out).dump(value)
    return out.getvalue()


class _Pickler(pickle.Pickler):
    def reducer_override(self, value: Any) -> Any:
        """By default an error is rebuilt by its constructor, which may need other arguments than its `args`."""
        return (_error, (type(value), value.args), vars(value)) if isinstance(value, AmberioError) else NotImplemented


def _error(kind: type[AmberioError], arguments: tuple[object, ...]) -> AmberioError:
    return kind.__new__(kind, *arguments)
