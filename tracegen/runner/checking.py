"""Asks the checker for a verdict on a run. The checker is a separate command, which writes verdict.json."""

import asyncio
import signal
import sys
import time
from dataclasses import dataclass
from typing import Final

from checker.errors import CannotCheck
from checker.verdict import Verdict, read_verdict
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths

ACCEPTED: Final = 0
REFUSED: Final = 1
UNCHECKED: Final = 2
TIMEOUT_S: Final = 900.0
TLC_S: Final = 600
"""How long the checker waits for each TLC: less than we wait for the checker, so that it can say so itself."""
STOP_S: Final = 10.0


@dataclass(frozen=True)
class Checked:
    """A verdict, with the checker's exit code, its output, and how long it took."""

    verdict: Verdict
    exit_code: int
    text: str
    seconds: float


async def verify(run_paths: RunPaths, *options: str) -> Checked:
    """Run the checker on a run. Raises HarnessError if it leaves no verdict at all, not even 'unchecked'."""
    start_s = time.monotonic()
    file = run_paths.verdict
    file.unlink(missing_ok=True)
    process = await asyncio.create_subprocess_exec(
        sys.executable,
        "-m",
        "checker",
        "verify",
        str(run_paths.root),
        "--timeout",
        str(TLC_S),
        *options,
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    try:
        async with asyncio.timeout(TIMEOUT_S):
            output, errors = await process.communicate()
    except TimeoutError:
        raise HarnessError(f"the checker has no verdict on {run_paths.root} after {TIMEOUT_S:g} s") from None
    finally:
        if process.returncode is None:
            process.send_signal(signal.SIGINT)  # it stops its JVMs
            try:
                async with asyncio.timeout(STOP_S):
                    await process.wait()
            except TimeoutError:
                process.kill()
                await process.wait()
    text = output.decode("utf-8", "replace")
    exit_code = process.returncode if process.returncode is not None else UNCHECKED
    try:
        verdict = read_verdict(file)
    except CannotCheck as error:
        text += errors.decode("utf-8", "replace")
        raise HarnessError(
            f"the checker left no verdict on {run_paths.root} ({error}); it said:\n{text.strip()}"
        ) from None
    return Checked(verdict, exit_code, text, time.monotonic() - start_s)
