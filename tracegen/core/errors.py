"""Errors of the harness itself. Each message gives the cause, the value seen, and what to do."""

from collections.abc import Iterator
from contextlib import contextmanager


class HarnessError(Exception):
    """The run could not be carried out (exit code 2): a bad scenario, a port in use, a node that does not start."""


class HitByAnotherFault(HarnessError):
    """Another fault ended the node while it was restarting after this one. That fault will start it again."""


class ScenarioError(HarnessError):
    """A scenario file is invalid; the text has one line per error."""


class NotSent(Exception):
    """The request certainly never reached the node: there was no connection, or no time left before the first byte."""


class Lost(Exception):
    """The request was sent, but no answer came. Its outcome is unknown, and the node may still carry it out later."""


@contextmanager
def importing(extra: str, scenario: str) -> Iterator[None]:
    """Turns a failed import into a HarnessError that names the extra which the scenario needs."""
    try:
        yield
    except ModuleNotFoundError as error:
        raise HarnessError(f"{scenario} needs {error.name}, which is missing; pip install 'amberio[{extra}]'") from None
