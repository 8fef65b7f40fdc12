"""The signals after which a command cleans up and ends."""

import signal
import threading


def stop_signals() -> list[signal.Signals]:
    """Those of Ctrl-C, `kill` and a closed terminal, unless ignored as by nohup. Only the main thread gets any."""
    if threading.current_thread() is not threading.main_thread():
        return []
    every = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)
    return [number for number in every if signal.getsignal(number) != signal.SIG_IGN]
