"""Simulated disks with failing syncs: data that is readable afterwards may be lost when the power fails."""

import random

import apsw
import pytest

from tracegen.amberio.cluster.sim.vfs import SimDisk

NAME = "file"
LOST, KEPT = b"L" * 8, b"K" * 8


def opened(disk: SimDisk) -> apsw.VFSFile:
    return apsw.VFSFile(disk.vfs or "", NAME, [apsw.SQLITE_OPEN_MAIN_DB | apsw.SQLITE_OPEN_CREATE, 0])


def seen_and_left(seed: int) -> tuple[bytes, bytes]:
    """Write data whose sync fails, and return the bytes read in its place before and after a power cut.

    A later write, whose sync succeeds, must be readable both times.
    """
    disk = SimDisk(f"syncs-{seed}", random.Random(seed))
    try:
        file = opened(disk)
        file.xWrite(LOST, 0)
        while not disk.is_readable or not disk.is_failing:
            disk.is_failing = True  # until only its syncs fail
        with pytest.raises(apsw.IOError):
            file.xSync(0)
        disk.is_failing = False
        file.xWrite(KEPT, len(LOST))
        file.xSync(0)
        seen = file.xRead(16, 0)
        disk.cut_power()
        left = opened(disk).xRead(16, 0)
        assert seen[8:] == left[8:] == KEPT
        return seen[:8], left[:8]
    finally:
        disk.close()


def test_data_lost_by_a_failed_sync_may_stay_readable_until_a_power_cut() -> None:
    outcomes = {seen_and_left(seed) for seed in range(60)}
    assert {(LOST, LOST), (LOST, bytes(8)), (bytes(8), bytes(8))} <= outcomes
    assert (bytes(8), LOST) not in outcomes
