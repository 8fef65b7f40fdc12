"""Measures which lines of the honest server each scenario executes: a mutant is tried only where it can matter."""

import hashlib
import math
import sys
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from types import CodeType, FrameType
from typing import Any

import msgspec

from tracegen import scenario as scenarios
from tracegen.mutants.auto.attempts import Attempt
from tracegen.mutants.catalogue import SOURCES
from tracegen.mutants.process import call_with
from tracegen.swarm.trial import try_seed


class Reach(msgspec.Struct, frozen=True):
    """The lines that an attempt executes in each file, and its CPU seconds, about a third of them without tracing."""

    attempt: Attempt
    cpu_s: float
    lines: dict[str, frozenset[int]]


def reaches(
    files: Sequence[str],
    kept: Path,
    notify: Callable[[str], None],
    attempts: Sequence[Attempt],
    end_s: float = math.inf,
) -> list[Reach]:
    """The lines of these files that each attempt executes.

    Results for the same sources are cached in `kept`. No attempt begins after `end_s`, on the monotonic clock; those
    that are not measured by then are missing.
    """
    digest = hashlib.sha256(repr(attempts).encode())
    for file in sorted((SOURCES / "impl").rglob("*.py")):
        digest.update(file.read_bytes())
    place = kept / f"reached-{digest.hexdigest()[:12]}.json"
    known = msgspec.json.decode(place.read_bytes(), type=list[Reach]) if place.exists() else []
    missing = [attempt for attempt in attempts if attempt not in {reach.attempt for reach in known}]
    for number, attempt in enumerate(missing, 1):
        if time.monotonic() >= end_s:
            break
        notify(f"what the honest server runs of its code: attempt {number} of {len(missing)}")
        known.append(call_with((), reach_of, attempt, kept))
        kept.mkdir(parents=True, exist_ok=True)
        place.write_bytes(msgspec.json.encode(known))
    wanted = set(files)
    return [
        Reach(reach.attempt, reach.cpu_s, {file: lines for file, lines in reach.lines.items() if file in wanted})
        for reach in known
    ]


def reach_of(attempt: Attempt, keep: Path) -> Reach:
    """Run an attempt, and record which lines of `impl` it executes."""
    root = f"{SOURCES}/"
    left: dict[CodeType, set[int]] = {}

    def entered(frame: FrameType, event: str, argument: Any) -> Any:
        code = frame.f_code
        if not code.co_filename.startswith(f"{root}impl/"):
            return None
        if code not in left:
            left[code] = {line for _, _, line in code.co_lines() if line}
        if not left[code]:
            return None  # all lines have been seen
        done = left[code].discard
        done(frame.f_lineno)

        def moved(frame: FrameType, event: str, argument: Any) -> Any:
            done(frame.f_lineno)
            return moved

        return moved

    began_s = time.process_time()
    sys.settrace(entered)
    try:
        try_seed(attempt.seed, (), keep, scenario=scenarios.find(attempt.scenario))
    finally:
        sys.settrace(None)
    cpu_s = round(time.process_time() - began_s, 2)
    seen: dict[str, set[int]] = {}
    for code, never in left.items():
        lines = {line for _, _, line in code.co_lines() if line}
        seen.setdefault(code.co_filename.removeprefix(root), set()).update(lines - never)
    return Reach(attempt, cpu_s, {file: frozenset(lines) for file, lines in seen.items()})
