"""The checker's errors. Each of them means "could not check" (exit code 2), never "refused"."""

import re
import traceback
from typing import Final

_OUR_PACKAGES: Final = ("checker", "tracegen", "impl")


class CannotCheck(Exception):
    """An error that prevents a verdict, such as malformed input or a missing tool. Commands exit with code 2.

    The message is shown to the user, and says what was wrong, the value that was seen, and what to do.
    """


class Incompatible(CannotCheck):
    """A run needs another release or other specs than those at hand. Nothing in the run may be changed."""


def unexpected(error: BaseException) -> str:
    """Return the message for an unexpected exception: its type, text and source line, and a request to report it.

    If the cause is that Amberio was installed without a dependency, the message says what to install instead.
    """
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    if advice := missing_dependency(error):
        return advice
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return (
        f"{type(error).__name__}: {error} ({frame.filename}:{frame.lineno})\n"
        "Unless the input or a plug-in is at fault, this is a bug in Amberio; please report it."
    )


def missing_dependency(error: BaseException) -> str:
    """Return what to install if Amberio's own code has missed a module in a partial installation, and otherwise ""."""
    if not isinstance(error, ModuleNotFoundError) or (error.name or "").partition(".")[0] in _OUR_PACKAGES:
        return ""
    *_, (frame, _line) = traceback.walk_tb(error.__traceback__)
    if frame.f_globals.get("__name__", "").partition(".")[0] not in _OUR_PACKAGES or not _is_partial_installation():
        return ""
    return (
        f"this needs {error.name}, which is missing; install Amberio with all its dependencies, "
        "by `pip install .` in its clone or `pip install` of its wheel"
    )


def _is_partial_installation() -> bool:
    """Return whether a package that Amberio requires on every platform is not installed."""
    from importlib import metadata  # slow to import, and every command imports this module

    required = (line for each in metadata.distributions(name="amberio") for line in each.requires or ())
    names = (re.split(r"[^\w.-]", line)[0] for line in required if ";" not in line)
    return any(not list(metadata.distributions(name=name)) for name in names)
