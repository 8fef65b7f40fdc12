"""The checker's errors. Each of them means "could not check" (exit code 2), never "refused"."""

import traceback


class CannotCheck(Exception):
    """An error that prevents a verdict, such as malformed input or a missing tool. Commands exit with code 2.

    The message is shown to the user, and says what was wrong, the value that was seen, and what to do.
    """


class Incompatible(CannotCheck):
    """A run needs another release or other specs than those at hand. Nothing in the run may be changed."""


def unexpected(error: BaseException) -> str:
    """Return the message for an unexpected exception: its type, text and source line, and a request to report it."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return (
        f"{type(error).__name__}: {error} ({frame.filename}:{frame.lineno})\n"
        "Unless the input or a plug-in is at fault, this is a bug in Amberio; please report it."
    )
