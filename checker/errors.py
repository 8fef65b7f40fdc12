"""The checker's errors. Each of them means "could not check" (exit code 2), never "refused"."""

import traceback


class CannotCheck(Exception):
    """No verdict is possible. The message is for a person: what was wrong, the value seen, what to do."""


def unexpected(error: BaseException) -> str:
    """What to tell the user about an error that the checker has no message for."""
    frame = traceback.extract_tb(error.__traceback__)[-1]
    return (
        f"{type(error).__name__}: {error} ({frame.filename}:{frame.lineno})\n"
        "Unless the input is damaged, this is a bug in the checker; please report it."
    )
