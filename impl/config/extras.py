"""Explains the absence of an optional library that the configuration needs."""

from collections.abc import Iterator
from contextlib import contextmanager

from impl.base.errors import ConfigError


@contextmanager
def importing(extra: str) -> Iterator[None]:
    """Convert a missing module in a `with` block into a ConfigError that says to install `amberio[extra]`."""
    try:
        yield
    except ModuleNotFoundError as error:
        raise ConfigError(f"{extra} needs {error.name}, which is missing; pip install 'amberio[{extra}]'") from None
