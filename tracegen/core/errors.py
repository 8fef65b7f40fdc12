"""Errors of the harness itself. Each message gives the cause, the value seen, and what to do, but never a password."""

from collections.abc import Iterator
from contextlib import contextmanager


class HarnessError(Exception):
    """The run could not be executed (exit code 2): a bad scenario, a port in use, a node that does not start."""


class HitByAnotherFault(HarnessError):
    """Another fault ended the node while it was restarting after this one. That fault will start it again."""


class NotReady(HarnessError):
    """A node has exited during its start, or was not ready in time."""


class NotRecovered(HarnessError):
    """A system that served before its faults does not serve after them. The run ends early, and is refused.

    `since_us` is the last time, on the run's clock, at which the failing part of the system was seen to serve.
    """

    def __init__(self, message: str, since_us: int = 0) -> None:
        super().__init__(message)
        self.since_us = since_us


class RunAborted(HarnessError):
    """A run ended early, after its load had begun. Its directory is complete, and says that it is not adequate."""


class NoEffect(HarnessError):
    """A fault did not take effect. A plug-in's own fault raises this, with the reason as its message."""


class ScenarioError(HarnessError):
    """A scenario file is invalid; the text has one line per error."""


class NotSent(Exception):
    """The request certainly never reached the node: there was no connection, or no time left before the first byte."""


class Lost(Exception):
    """The request was sent, but no response came. Its outcome is unknown, and the node may still execute it later."""


@contextmanager
def importing(extra: str, scenario: str) -> Iterator[None]:
    """Turn a `ModuleNotFoundError` inside the context into a `HarnessError` that says what to install.

    Args:
        extra: The optional dependency group that has the module, as in `pip install 'amberio[extra]'`.
        scenario: The name of whatever needs the module, for the message.
    """
    try:
        yield
    except ModuleNotFoundError as error:
        raise HarnessError(f"{scenario} needs {error.name}, which is missing; pip install 'amberio[{extra}]'") from None
