"""Explains the absence of an optional library that the configuration needs."""

from collections.abc import Iterator
from contextlib import contextmanager

from impl.base.errors import ConfigError


@contextmanager
def importing(extra: str) -> Iterator[None]:
    """Turns the failed import of a configured, optional feature into a ConfigError that says what to install."""
    try:
        yield
    except ModuleNotFoundError as error:
        raise ConfigError(f"{extra} needs {error.name}, which is missing; pip install 'amberio[{extra}]'") from None
