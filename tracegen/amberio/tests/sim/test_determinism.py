"""The same seed gives the same run: every byte of traces and history, even in an interpreter with another hash seed."""

import hashlib
import os
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tracegen.amberio.targets.simulator import simulate
from tracegen.amberio.targets.table import TARGETS
from tracegen.core.run_paths import RunPaths

pytestmark = pytest.mark.gate

QUICK: Final = (("cluster:faults", 1, 2),)
DEEP: Final = (("cluster:faults", 3, 20), ("cluster:faults", 21, 35), ("cluster:glitches", 4_000_001, 4_000_006))


def digest(root: Path) -> str:
    """Return the SHA-256 of a run's traces and history."""
    files = sorted([*(root / "traces").iterdir(), root / "history.ndjson"])
    text = hashlib.sha256()
    for file in files:
        text.update(file.name.encode() + b"\0" + file.read_bytes() + b"\0")
    return text.hexdigest()


def digests(target: str, first: int, last: int, directory: Path) -> list[str]:
    """Simulate the seeds from `first` to `last` inclusive, and return the digest of each run."""
    found, generator = [], TARGETS[target].generator
    assert generator is not None
    for seed in range(first, last + 1):
        root = directory / str(seed)
        simulate(generator(seed), seed, RunPaths(root))
        found.append(digest(root))
    return found


def digests_of_another(target: str, first: int, last: int, directory: Path, hash_seed: str) -> list[str]:
    """Return the result of `digests` from a separate interpreter with the given PYTHONHASHSEED."""
    code = f"from tracegen.amberio.tests.sim import {Path(__file__).stem} as t; from pathlib import Path; "
    code += f"print(*t.digests({target!r}, {first}, {last}, Path({str(directory)!r})))"
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    return subprocess.run(
        [sys.executable, "-c", code], env=environment, check=True, capture_output=True, text=True
    ).stdout.split()


@pytest.mark.parametrize(
    ("target", "first", "last"), [*QUICK, *(pytest.param(*seeds, marks=pytest.mark.deep) for seeds in DEEP)]
)
def test_a_seed_makes_the_same_run_again(target: str, first: int, last: int, tmp_path: Path, is_small: bool) -> None:
    last = first if is_small else last
    once = digests(target, first, last, tmp_path / "once")
    assert len(set(once)) == len(once)
    assert digests(target, first, last, tmp_path / "again") == once
    assert digests_of_another(target, first, last, tmp_path / "other", "4711") == once
