"""Determines which disks of a node may be restored from a copy: the server does not promise to detect a recent one.

It uses the write times in the traces, independently of the marks by which nodes detect old copies
(impl/storage/marks.py).
"""

from collections.abc import Collection
from pathlib import Path
from typing import Final

import msgspec

YOUNG_MS: Final = 100
"""If a copy lacks only writes from this long before the node ended, that may go undetected (docs/operate/backup.md)."""
FORGOTTEN_MS: Final = 2_000
"""A node may forget how far the disks of others had come, as it learned that this long before its own end."""


class _Durable(msgspec.Struct, gc=False):
    time_ms: int
    commit: int = 0
    disk: int = 1


def old_for_certain(traces: Path, node: str, copied_ms: int, ended_ms: int, other_ends_ms: Collection[int]) -> set[int]:
    """The numbers of the disks that were written to after the copy, when all other nodes could learn and keep that.

    `other_ends_ms` are the times at which any of those was killed or stopped.
    """

    def is_known(time_ms: int) -> bool:
        return time_ms < ended_ms - YOUNG_MS and not any(
            end_ms - FORGOTTEN_MS < time_ms <= end_ms for end_ms in other_ends_ms
        )

    decode = msgspec.json.Decoder(_Durable).decode
    lines = (
        decode(line)
        for file in traces.glob(f"{node}.*.ndjson")
        for line in file.read_bytes().splitlines()
        if b'"commit":' in line
    )
    return {line.disk for line in lines if line.commit and copied_ms < line.time_ms and is_known(line.time_ms)}
