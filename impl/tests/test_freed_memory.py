"""Reference cycles are collected when resident memory grows, however few objects they have."""

import asyncio
from unittest.mock import Mock

import pytest

from impl.host import freed_memory
from impl.host.freed_memory import PEAK_BYTES, FreedMemory


def test_garbage_is_collected_once_for_each_growth_of_memory(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(freed_memory, "resident_bytes", resident := Mock(return_value=0))
    monkeypatch.setattr(freed_memory, "gc", collector := Mock())
    monkeypatch.setattr(freed_memory, "reuse_freed_memory", Mock())
    job = FreedMemory(Mock())
    for peaks, collections in ((0.9, 0), (1, 1), (1.9, 1), (2, 2), (0.5, 2), (1.5, 3)):
        resident.return_value = int(peaks * PEAK_BYTES)
        asyncio.run(job.free_cycles())
        assert collector.collect.call_count == collections, peaks
