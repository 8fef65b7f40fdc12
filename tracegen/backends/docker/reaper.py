"""A watchdog process that removes a run's Docker resources if the harness dies, whatever the cause.

`python -m tracegen.backends.docker.reaper RUN` reads from a pipe whose other end the harness holds. When the pipe
closes, it removes the run's resources, unless the harness has reported that it has cleaned up itself.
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
    """A watchdog process, started on construction, that removes a run's Docker resources if the harness dies."""

    def __init__(self, run: str) -> None:
        self._process = subprocess.Popen(
            [sys.executable, "-P", "-m", "tracegen.backends.docker.reaper", run],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,  # Ctrl-C must reach only the harness
        )

    def let_go(self) -> None:
        """Stop the watchdog without letting it remove anything. Call this after the harness's own clean-up."""
        try:
            self._process.communicate(DONE, timeout=ENDS_S)
        except subprocess.TimeoutExpired:
            self._process.kill()
            self._process.wait()


def main() -> None:
    """Wait until the harness closes the pipe, then remove the run's Docker resources unless it reported `DONE`."""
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
