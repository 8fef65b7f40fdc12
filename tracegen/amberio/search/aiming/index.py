"""The index of which runs have covered which points of the server, and the cache that keeps it between searches.

The cache only steers a search. No report relies on it, so a cache that is missing, stale or damaged costs only time.
"""

import zlib
from collections import defaultdict
from collections.abc import Container, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple, Self
from uuid import uuid4

import msgspec

from checker.support.untrusted import replace_file
from checker.tla.user_cache import user_cache
from tracegen.amberio.search.aiming.statements import statement_of
from tracegen.amberio.search.profiles import Profile

RUNS_MAX: Final = 10_000
"""The number of recent runs that the cache keeps, and beyond which an index takes only runs with a new point."""
SUFFIX: Final = ".coverage"

RunSet = int
"""A set of an index's runs, in which the bit `n` stands for the run `n`."""


class IndexedRun(NamedTuple):
    """A finished run, which `profile.case(seed)` repeats. `traits` include those that the seed has drawn."""

    profile: Profile
    seed: int
    traits: tuple[str, ...]
    cpu_s: float


class CoverageIndex:
    """The runs that have covered each point, that have each trait, and that belong to each target."""

    def __init__(self) -> None:
        self.runs: list[IndexedRun] = []
        self.covering: dict[int, RunSet] = {}
        self.with_trait = defaultdict[str, RunSet](int)
        self.of_target = defaultdict[str, RunSet](int)

    def add(self, run: IndexedRun, covered: Iterable[int]) -> None:
        """Add a run with the points that it has covered."""
        bit = 1 << len(self.runs)
        self.runs.append(run)
        self.of_target[run.profile.target] |= bit
        for trait in run.traits:
            self.with_trait[trait] |= bit
        for point in covered:
            self.covering[point] = self.covering.get(point, 0) | bit

    def save(self) -> None:
        """Add the runs to the user's cache as a file of their own, and delete the files beyond `RUNS_MAX` runs."""
        size_bytes, kept = len(self.runs) // 8 + 1, 0
        rows = {point: runs.to_bytes(size_bytes) for point, runs in self.covering.items()}
        with suppress(OSError, ValueError):
            _folder().mkdir(parents=True, exist_ok=True)
            file = _folder() / f"{len(self.runs)}-{uuid4().hex}{SUFFIX}"
            replace_file(file, zlib.compress(msgspec.msgpack.encode((self.runs, rows)), level=1))
            for each in sorted(_folder().glob(f"*{SUFFIX}"), key=lambda each: -each.stat().st_mtime):
                if kept >= RUNS_MAX:
                    each.unlink()
                kept += int(each.name.partition("-")[0])

    @classmethod
    def cached(cls, statements: Container[int]) -> Self:
        """Return an index of all readable runs in the user's cache, which knows only the statements with these ids."""
        index = cls()
        for file in sorted(_folder().glob(f"*{SUFFIX}")):
            with suppress(OSError, zlib.error, msgspec.DecodeError):
                packed = zlib.decompress(file.read_bytes())
                runs, rows = msgspec.msgpack.decode(packed, type=tuple[list[IndexedRun], dict[int, bytes]])
                for point in (each for each in rows if statement_of(each) in statements):
                    shifted = int.from_bytes(rows[point]) << len(index.runs)
                    index.covering[point] = index.covering.get(point, 0) | shifted
                for run in runs:
                    index.add(run, ())
        return index


def members(runs: RunSet) -> list[int]:
    """Return the numbers of the runs in a set."""
    return [number for number, bit in enumerate(reversed(f"{runs:b}")) if bit == "1"]


def _folder() -> Path:
    return user_cache() / "search"
