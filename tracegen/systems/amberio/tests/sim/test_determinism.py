"""The same seed gives the same run: every byte of traces and history, even in an interpreter with another hash seed."""

import hashlib
import os
import subprocess
import sys
from pathlib import Path
from typing import Final

import pytest

from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio.generator.base import draw
from tracegen.systems.amberio.generator.extensions import GLITCH_SEEDS as GLITCHES
from tracegen.systems.amberio.generator.extensions import draw_with_glitches
from tracegen.systems.amberio.sim.session import simulate

pytestmark = pytest.mark.gate

QUICK: Final = ((1, 2),)
DEEP: Final = ((3, 20), (21, 35), (GLITCHES[1], GLITCHES[6]))


def digest(root: Path) -> str:
    """A digest of everything that a run's clients and nodes recorded."""
    files = sorted([*(root / "traces").iterdir(), root / "history.ndjson", root / "faults.ndjson"])
    text = hashlib.sha256()
    for file in files:
        text.update(file.name.encode() + b"\0" + file.read_bytes() + b"\0")
    return text.hexdigest()


def digests(first: int, last: int, room: Path) -> list[str]:
    """The digests of some seeds."""
    found = []
    for seed in range(first, last + 1):
        root = room / str(seed)
        simulate((draw_with_glitches if seed in GLITCHES else draw)(seed), seed, RunPaths(root))
        found.append(digest(root))
    return found


def digests_of_another(first: int, last: int, room: Path, hash_seed: str) -> list[str]:
    """The same digests, from a separate interpreter."""
    code = f"from tracegen.systems.amberio.tests.sim import {Path(__file__).stem} as t; from pathlib import Path; "
    code += f"print(*t.digests({first}, {last}, Path({str(room)!r})))"
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    return subprocess.run(
        [sys.executable, "-c", code], env=environment, check=True, capture_output=True, text=True
    ).stdout.split()


@pytest.mark.parametrize(("first", "last"), [*QUICK, *(pytest.param(*seeds, marks=pytest.mark.deep) for seeds in DEEP)])
def test_a_seed_makes_the_same_run_again(first: int, last: int, tmp_path: Path, is_small: bool) -> None:
    last = first if is_small else last
    once = digests(first, last, tmp_path / "once")
    assert len(set(once)) == len(once)
    assert digests(first, last, tmp_path / "again") == once
    assert digests_of_another(first, last, tmp_path / "other", "4711") == once
