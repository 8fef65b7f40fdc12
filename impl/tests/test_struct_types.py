"""Threads that use a struct for the first time do not kill their process."""

import subprocess
import sys

import pytest

RACE = """
import sys, threading
import msgspec
from impl.base.struct_types import resolve_all
from impl.storage.keyvalue.records import pack, unpack

sys.setswitchinterval(1e-6)
for _ in range(300):
    Inner = msgspec.defstruct("Inner", [("a", "int", 1), ("b", "tuple[int, ...]", ())], frozen=True)
    Outer = msgspec.defstruct("Outer", [("x", Inner, Inner()), ("y", int, 2)])
    resolve_all()
    barrier, results = threading.Barrier(4), []

    def use():
        barrier.wait()
        results.append({use})

    threads = [threading.Thread(target=use) for _ in range(barrier.parties)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert results == [Outer(Inner(5))] * len(threads)
"""


@pytest.mark.deep
@pytest.mark.parametrize(
    "use",
    ["""msgspec.json.decode('{"x": {"a": 5}}', type=Outer)""", "unpack('k', pack('k', Outer(Inner(5))), Outer)[0]"],
    ids=["decoding", "records"],
)
def test_threads_can_begin_to_use_a_struct_at_the_same_time(use: str) -> None:
    ended = subprocess.run([sys.executable, "-c", RACE.format(use=use)], capture_output=True, text=True, check=False)
    assert (ended.returncode, ended.stderr) == (0, "")
