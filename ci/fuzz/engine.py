"""The two ways to feed inputs to a fuzz target: guided by coverage with atheris, or at random without it.

An input that takes longer than `SLOWEST_S` counts as a hang, and fails like a crash.
"""

import importlib.util
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from random import Random
from typing import Final, NoReturn

import msgspec

from ci.fuzz.mutate import INPUT_BYTES_MAX, inputs

SLOWEST_S: Final = 5
"""The time limit for one input, beyond which the target counts as hanging.

The limit is generous because the machine may be busy. A linear parser needs a thousandth of it for the largest input.
"""
_DONE: Final = re.compile(r"Done (\d+) runs in")
_COVERED: Final = re.compile(r"cov: (\d+)")


class Hang(Exception):
    """A fuzz target took longer than `SLOWEST_S` on one input."""


class Fed(msgspec.Struct, frozen=True):
    """The result of fuzzing one target.

    Attributes:
        inputs: The number of inputs that were fed.
        understood: The number of inputs that the parser accepted, or None if they were not counted.
        edges: The number of branches of our code that the inputs covered, or None without atheris.
        crash: The exception and the input that raised it, or None if nothing crashed.
    """

    inputs: int
    seconds: float
    understood: int | None = None
    edges: int | None = None
    crash: str | None = None


def at_random(read: Callable[[bytes], bool], seeds: tuple[bytes, ...], count: int, seed: int) -> Fed:
    """Feed `count` inputs to a fuzz target, stopping at the first crash or hang, and return the result.

    Args:
        read: The target, which returns whether it accepted an input. Any exception counts as a crash.
        seeds: The example inputs, which are fed first and then mutated at random.
        seed: The seed of the random generator. The same seed gives the same inputs.
    """
    began_s = time.monotonic()
    understood = 0
    earlier = signal.signal(signal.SIGALRM, _hang)
    try:
        for number, fuzzed in enumerate(inputs(seeds, Random(seed))):
            if number == count:
                break
            signal.setitimer(signal.ITIMER_REAL, SLOWEST_S)
            try:
                understood += read(fuzzed)
            except Exception as error:
                return Fed(number + 1, time.monotonic() - began_s, understood, crash=f"{error!r} for {fuzzed!r}")
    finally:
        signal.setitimer(signal.ITIMER_REAL, 0)
        signal.signal(signal.SIGALRM, earlier)
    return Fed(count, time.monotonic() - began_s, understood)


def _hang(*_: object) -> NoReturn:
    raise Hang(f"it took more than {SLOWEST_S} s")


def has_atheris() -> bool:
    return importlib.util.find_spec("atheris") is not None


def by_coverage(target: str, seeds: tuple[bytes, ...], count: int, seed: int) -> Fed:
    """Feed `count` coverage-guided inputs to the named fuzz target with atheris, and return the result.

    `seeds` are the initial inputs, and `seed` seeds the random generator. The target runs in a separate process,
    because libFuzzer terminates the process that it runs in.
    """
    began_s = time.monotonic()
    with tempfile.TemporaryDirectory() as directory:
        corpus = Path(directory) / "corpus"
        corpus.mkdir()
        for at, fuzzed in enumerate(seeds):
            (corpus / str(at)).write_bytes(fuzzed)
        options = [f"-runs={count}", f"-seed={seed}", f"-timeout={SLOWEST_S}", f"-max_len={INPUT_BYTES_MAX}"]
        command = [sys.executable, "-m", "ci.fuzz.guided", target, str(corpus), *options]
        ended = subprocess.run([*command, f"-artifact_prefix={directory}/"], capture_output=True, text=True)
        output = ended.stdout + ended.stderr
        done, covered = _DONE.search(output), _COVERED.findall(output)
        seconds = time.monotonic() - began_s
        edges = int(covered[-1]) if covered else None
        if ended.returncode == 0 and done:
            return Fed(int(done[1]), seconds, edges=edges)
        inputs_that_failed = [path.read_bytes() for path in Path(directory).iterdir() if path.is_file()]
        return Fed(0, seconds, edges=edges, crash=f"{inputs_that_failed}: {output[-3000:]}")
