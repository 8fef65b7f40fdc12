"""Mounts a recording disk: run this module in its own process, with the arguments DIRECTORY MOUNTPOINT FILE.

At the end of its input it unmounts the disk, writes the recorded operations to FILE, and ends. The workload marks its
progress by setting an extended attribute, which is recorded in order with all other calls and changes nothing. Another
attribute makes a sync fail.
"""

import sys
import threading
from pathlib import Path

import msgspec

from tracegen.backends.disk.passthrough import Passthrough, serve, unmount
from tracegen.systems.amberio.sim.recorder import FAIL_SYNC, MARK, DiskRecorder


class Recording(Passthrough):
    """A Passthrough that also handles the two attributes."""

    def __init__(self, recorder: DiskRecorder) -> None:
        super().__init__(recorder)
        self._recorder = recorder

    def setxattr(self, path: str, name: str, value: bytes, options: int, position: int = 0) -> int:
        if name == MARK:
            self._recorder.mark(int(value))
        elif name == FAIL_SYNC:
            self._recorder.fail_sync(int(value))
        return 0


def main() -> None:
    """Serve until the input ends."""
    directory, mountpoint, file = map(Path, sys.argv[1:])
    recorder = DiskRecorder(directory)
    threading.Thread(target=_finish, args=(recorder, file, mountpoint), daemon=True).start()
    serve(Recording(recorder), mountpoint)


def _finish(recorder: DiskRecorder, file: Path, mountpoint: Path) -> None:
    """Save first: as long as anything holds the mount, `serve` does not return, and this process may be killed."""
    sys.stdin.read()
    file.write_bytes(msgspec.msgpack.encode(recorder.operations))
    unmount(mountpoint)


if __name__ == "__main__":
    main()
