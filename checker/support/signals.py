"""The signals that end a command of `checker` or `tracegen`."""

import signal
import threading
from typing import Final, NoReturn

INTERRUPTED: Final = threading.Event()
"""Whether `interrupt` has handled a signal. Other threads must then begin no long work."""


def interrupt(*_: object) -> NoReturn:
    """Handle a signal as Python handles Ctrl-C, and set `INTERRUPTED`."""
    INTERRUPTED.set()
    raise KeyboardInterrupt


def stop_signals() -> list[signal.Signals]:
    """Return the signals on which a command should clean up and exit: SIGINT, SIGTERM and SIGHUP.

    A signal that is being ignored, as under nohup, is left out. The list is empty outside the main thread, because no
    other thread can handle signals.
    """
    if threading.current_thread() is not threading.main_thread():
        return []
    every = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    return [number for number in every if signal.getsignal(number) != signal.SIG_IGN]
