"""Runs the workloads of `log_engine.py` on the log tier's real files, and recovers from real files after each crash.

`log_engine.py` tries many more crashes, on files in memory. This tests what those stand in for: each workload must
leave the same bytes in both, and what `RealFiles` has synced must be durable.
"""

import os
from contextlib import closing
from pathlib import Path
from random import Random
from typing import Final

from impl.storage.log.files import RealFiles
from tracegen.systems.amberio.sim.memory_files import MemoryFiles
from tracegen.systems.amberio.sim.recorder import MARK
from tracegen.systems.amberio.targets.crash.log_engine import FAILURES, Subject

DIRECTORY: Final = "hot"
"""Which the files create themselves."""


class _MarkedFiles(RealFiles):
    """Files on a recording disk."""

    def __init__(self, mountpoint: Path) -> None:
        super().__init__(mountpoint / DIRECTORY)
        self._mountpoint = mountpoint
        self.answer(0)

    def answer(self, count: int) -> None:
        os.setxattr(self._mountpoint, MARK, str(count).encode())


def work(subject: Subject, mountpoint: Path, seed: int) -> tuple[list[object], list[str]]:
    """Run a workload on a recording disk. Returns what a recovery may find after each step, and what is wrong now."""
    in_memory = MemoryFiles()
    try:
        expected = subject.work(in_memory, Random(seed))
        with closing(_MarkedFiles(mountpoint)) as files:
            subject.work(files, Random(seed))
    except FAILURES as error:
        return [], [f"the {subject.name} fails without a power cut: {error!r}"]
    real = {file.name: file.read_bytes() for file in (mountpoint / DIRECTORY).iterdir()}
    meant = {name: in_memory.read(name, 0, in_memory.size_bytes(name)) for name in in_memory.names()}
    other = sorted(name for name in real.keys() | meant.keys() if real.get(name) != meant.get(name))
    return expected, [f"the {subject.name} leaves other files than in memory: {other}"] if other else []


def faults(subject: Subject, directory: Path, expected: list[object]) -> list[str]:
    """What is wrong with the recovery from the disk in this directory, which must find one of the `expected` states."""
    try:
        with closing(RealFiles(directory / DIRECTORY)) as files:
            found = subject.recover(files)
    except FAILURES as error:
        return [f"the {subject.name} does not recover: {error!r}"]
    return [] if found in expected else [f"the {subject.name} has lost or mixed up commits"]
