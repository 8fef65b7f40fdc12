"""The event loop that tests of timeouts run on."""

import asyncio
import sys
import time
from pathlib import Path

import pytest

from impl.tests.waiting import run_in_idle_time


def test_a_stall_of_the_process_expires_no_timeout() -> None:
    async def stall() -> None:
        async with asyncio.timeout(0.02):
            time.sleep(0.05)  # noqa: ASYNC251
            await asyncio.sleep(0.01)

    run_in_idle_time(stall())


@pytest.mark.skipif(not Path("/proc/thread-self/children").exists(), reason="the kernel does not list child processes")
def test_a_busy_child_process_expires_no_timeout() -> None:
    async def compute() -> None:
        program = "import time\nwhile time.process_time() < 0.2: pass\nprint()"
        child = await asyncio.create_subprocess_exec(sys.executable, "-Suc", program, stdout=asyncio.subprocess.PIPE)
        assert child.stdout is not None
        await asyncio.wait_for(child.stdout.readline(), 0.1)
        await child.communicate()

    run_in_idle_time(compute())
