"""Cleans up after a run whose harness has died, whatever the cause: a separate process that reads from a pipe.

The harness holds the other end. `python -m tracegen.backends.docker.reaper RUN` waits for the end of its input, and
then removes the run, unless the harness has reported that this is done.
"""

import subprocess
import sys
import time
from typing import Final

from tracegen.core.errors import HarnessError

DONE: Final = b"done"
ENDS_S: Final = 10.0
ATTEMPTS: Final = 60
AGAIN_S: Final = 1.0


class Reaper:
    """Starts and stops the process, from the harness."""

    def __init__(self, run: str) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tracegen.backends.docker.reaper", run],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # Ctrl-C must reach only the harness
        )

    def let_go(self) -> None:
        """Everything is removed: stop the process."""
        try:
            self._process.communicate(DONE, timeout=ENDS_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def main() -> None:
    """Wait until the harness ends, and remove what its run has left."""
    (run,) = sys.argv[1:]
    if sys.stdin.buffer.read() == DONE:
        return
    from tracegen.backends.docker.engine import connect, remove

    for _ in range(ATTEMPTS):
        try:
            return remove(connect(), run)
        except HarnessError:  # a busy engine times out, or is still removing something
            time.sleep(AGAIN_S)


if __name__ == "__main__":
    main()
