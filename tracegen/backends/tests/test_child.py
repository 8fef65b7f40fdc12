"""Tests of the child process in which a Dask worker's thread runs simulations: calls, crashes and clean-up."""

import asyncio
import os
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Barrier

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tracegen.backends.child import call_in_child
from tracegen.backends.spawning import spawn
from tracegen.core.errors import HarnessError

WAIT_S = 30.0


@settings(deadline=None, max_examples=50)
@given(st.recursive(st.none() | st.integers() | st.binary(max_size=200_000), st.lists))
def test_a_return_value_reaches_the_caller_unchanged(value: object) -> None:
    assert call_in_child(list, (value,)) == [value]


def test_each_thread_has_one_process_for_all_its_calls() -> None:
    together = Barrier(2)

    def two_calls(_: int) -> set[int]:
        together.wait(WAIT_S)
        return {call_in_child(os.getpid), call_in_child(os.getpid)}

    with ThreadPoolExecutor(2) as pool:
        first, second = pool.map(two_calls, range(2))
    assert len(first) == len(second) == len(first - second - {os.getpid()}) == 1


def test_an_exception_reaches_the_caller_and_the_child_survives() -> None:
    before = call_in_child(os.getpid)
    with pytest.raises(ValueError, match="invalid literal"):
        call_in_child(int, "seven")
    assert call_in_child(os.getpid) == before


@pytest.mark.parametrize(
    ("ending", "argument", "expected"), [(os._exit, 3, "with exit code 3"), (os.abort, None, "of SIGABRT")]
)
def test_the_death_of_a_child_is_reported_and_the_next_call_gets_a_new_child(
    ending: object, argument: int | None, expected: str
) -> None:
    before = call_in_child(os.getpid)
    with pytest.raises(HarnessError, match=f"a worker process died {expected}"):
        call_in_child(ending, *([] if argument is None else [argument]))  # type: ignore[arg-type]
    assert call_in_child(os.getpid) not in (before, os.getpid())


@pytest.mark.deep
def test_a_child_exits_when_its_parent_is_killed() -> None:
    program = (
        "import os, time; from tracegen.backends.child import call_in_child; "
        "print(call_in_child(os.getpid), flush=True); time.sleep(600)"
    )
    with subprocess.Popen([sys.executable, "-c", program], stdout=subprocess.PIPE) as parent:
        assert parent.stdout is not None
        child = int(parent.stdout.readline())
        assert Path(f"/proc/{child}").exists()
        parent.kill()
    end_s = time.monotonic() + WAIT_S
    while Path(f"/proc/{child}").exists():
        assert time.monotonic() < end_s
        time.sleep(0.05)


def die_beside_a_wrapped_server(log: Path) -> None:
    async def start_and_die() -> None:
        await spawn(["sh", "-c", f"sleep 600 & echo $!; sleep 0.2; kill -KILL {os.getpid()}; wait"], file)
        await asyncio.sleep(WAIT_S)

    with log.open("wb") as file:
        asyncio.run(start_and_die())


def test_the_descendants_of_a_killed_child_are_killed(tmp_path: Path) -> None:
    with pytest.raises(HarnessError, match="SIGKILL"):
        call_in_child(die_beside_a_wrapped_server, tmp_path / "log")
    end_s = time.monotonic() + WAIT_S
    while Path("/proc", (tmp_path / "log").read_text().strip(), "cwd").exists():
        assert time.monotonic() < end_s
        time.sleep(0.05)
