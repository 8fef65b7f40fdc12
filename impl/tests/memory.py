"""Counts the memory that a piece of work allocates, and the part of it that only the garbage collector frees."""

import gc
import tracemalloc
from collections.abc import Callable
from typing import NamedTuple


class Allocated(NamedTuple):
    peak_bytes: int
    garbage_bytes: int


def allocated_by(work: Callable[[], object]) -> Allocated:
    """Call a function while the garbage collector is disabled, and return what it has allocated."""
    was_enabled = gc.isenabled()
    gc.disable()
    tracemalloc.start()
    try:
        work()
        left_bytes, peak_bytes = tracemalloc.get_traced_memory()
        gc.collect(0)  # All new objects are still in the youngest generation.
        return Allocated(peak_bytes, left_bytes - tracemalloc.get_traced_memory()[0])
    finally:
        tracemalloc.stop()
        if was_enabled:
            gc.enable()
