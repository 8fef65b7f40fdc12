"""A program that mounts a FUSE disk and records the calls that change it.

Run this module in its own process, with the arguments DIRECTORY MOUNTPOINT FILE. When its standard input is closed, the
program writes the recorded operations to FILE, unmounts the disk, and exits.

The workload marks its progress by setting the extended attribute `MARK`, which is recorded in order with all other
calls and changes nothing. Setting `FAIL_SYNC` makes a sync fail.
"""

import sys
import threading
from pathlib import Path

import msgspec

from tracegen.amberio.cluster.sim.recorder import FAIL_SYNC, MARK, DiskRecorder
from tracegen.backends.disk.passthrough import Passthrough, serve, unmount


class Recording(Passthrough):
    """A pass-through file system that forwards the extended attributes `MARK` and `FAIL_SYNC` to its recorder."""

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
    """Mount the recording disk that the command line describes, and serve it until standard input is closed."""
    directory, mountpoint, file = map(Path, sys.argv[1:])
    recorder = DiskRecorder(directory)
    threading.Thread(target=_finish, args=(recorder, file, mountpoint), daemon=True).start()
    serve(Recording(recorder), mountpoint)


def _finish(recorder: DiskRecorder, file: Path, mountpoint: Path) -> None:
    """Wait until standard input is closed, save the recorded operations, and unmount the disk.

    Saving comes first, because `serve` does not return while anything holds the mount, and this process may then be
    killed.
    """
    sys.stdin.read()
    file.write_bytes(msgspec.msgpack.encode(recorder.operations))
    unmount(mountpoint)


if __name__ == "__main__":
    main()
