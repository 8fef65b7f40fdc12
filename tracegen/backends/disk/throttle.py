"""Limits that make a FUSE disk slow or full. The harness and the disk's process share them in memory."""

import ctypes
import errno
import mmap
import os
import random
import time
from pathlib import Path


class Throttle(ctypes.Structure):
    """The delay and the space limit of a FUSE disk, with counts of the operations that they have affected.

    The harness sets the limits, and the disk's process updates the counts. The class implements `FillableDisk` and
    `SlowableDisk` of `faults.disk`.
    """

    _fields_ = (
        ("delay_s", ctypes.c_double),
        ("jitter_s", ctypes.c_double),
        ("free_bytes", ctypes.c_int64),
        ("slowed", ctypes.c_int64),
        ("refusals", ctypes.c_int64),
        ("delays_only_syncs", ctypes.c_bool),
        ("is_limited", ctypes.c_bool),
    )

    def leave_free_space(self, free_bytes: int | None) -> None:
        self.free_bytes = free_bytes or 0
        self.is_limited = free_bytes is not None

    def refused(self) -> int:
        return int(self.refusals)

    def before_write(self, size_bytes: int) -> None:
        """Charge a write against the free space, and delay it if the disk's writes are slow.

        Overwriting needs space too, as on a copy-on-write file system.

        Raises:
            OSError: The write does not fit (ENOSPC).
        """
        if self.is_limited:
            if size_bytes > self.free_bytes:
                self.refusals += 1
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
            self.free_bytes -= size_bytes
        if not self.delays_only_syncs:
            self.wait()

    def wait(self) -> None:
        """Sleep for the configured delay plus random jitter, and count the operation. Do nothing without a delay."""
        if self.delay_s:
            self.slowed += 1
            time.sleep(self.delay_s + random.uniform(0, self.jitter_s))


def throttle_of(backing_store: Path) -> Throttle:
    """Return the throttle of the disk whose files are in this directory. All processes share its memory."""
    with backing_store.with_name(backing_store.name + ".throttle").open("a+b") as file:
        file.truncate(ctypes.sizeof(Throttle))
        return Throttle.from_buffer(mmap.mmap(file.fileno(), 0))
