"""The layout of a run directory, which is defined only here."""

import itertools
from dataclasses import dataclass
from pathlib import Path
from typing import Final

LOG_LINES: Final = 12
LINE_CHARACTERS: Final = 500

IN_MEMORY: Final = Path("/dev/shm") if Path("/dev/shm").is_dir() else None
"""Where to put temporary directories that are written a lot."""


@dataclass(frozen=True)
class RunPaths:
    """The files of one run."""

    root: Path

    @property
    def traces(self) -> Path:
        return self.root / "traces"

    @property
    def disks(self) -> Path:
        return self.root / "disks"

    @property
    def backing_stores(self) -> Path:
        """The durable content of disks that can lose power; they are mounted below `disks`."""
        return self.root / "backing_stores"

    @property
    def copies(self) -> Path:
        """Copies of nodes' disks, to be restored later."""
        return self.root / "copies"

    @property
    def run(self) -> Path:
        return self.root / "run.json"

    @property
    def scenario(self) -> Path:
        """The scenario and seed of the run, also if the scenario was drawn."""
        return self.root / "scenario.toml"

    @property
    def changes(self) -> Path:
        """The mutants' changes to the nodes' source, if there were any (`mutants/`)."""
        return self.root / "changes.json"

    @property
    def history(self) -> Path:
        return self.root / "history.ndjson"

    @property
    def log_sizes(self) -> Path:
        """How the nodes' logs grew over time (`tracegen/runner/logs.py`)."""
        return self.root / "log_sizes.json"

    @property
    def origin(self) -> Path:
        """The origin, if it is a directory on this machine."""
        return self.root / "origin"

    @property
    def origin_changes(self) -> Path:
        """The history of an S3 origin's objects, in order (`tracegen/core/cluster.py`)."""
        return self.root / "origin.ndjson"

    @property
    def cache_trace(self) -> Path:
        """The events of all nodes' caches, in order."""
        return self.root / "cache.ndjson"

    @property
    def verdict(self) -> Path:
        return self.root / "verdict.json"

    @property
    def html(self) -> Path:
        return self.root / "report.html"

    @property
    def shrunk(self) -> Path:
        """The result of shrinking the run: a smaller scenario that fails in the same way."""
        return self.root / "shrunk.toml"

    def home(self, node: str) -> Path:
        """A node's working directory, with its configuration."""
        return self.root / "config" / node

    def log(self, node: str) -> Path:
        return self.root / "logs" / f"{node}.log"

    def make(self) -> None:
        for directory in ("traces", "disks", "config", "logs"):
            (self.root / directory).mkdir(parents=True, exist_ok=True)


def new_run(runs: Path, name: str) -> RunPaths:
    """A new run directory: `name`, or `name` with the first free number."""
    candidates = (runs / (name if number == 1 else f"{name}-{number}") for number in itertools.count(1))
    return RunPaths(next(candidate for candidate in candidates if not candidate.exists()))


def last_lines(log: Path) -> str:
    """The last lines of a log, indented, to append to a message."""
    try:
        lines = log.read_text(encoding="utf-8", errors="replace").splitlines()
    except OSError:
        return ""
    return "".join(f"\n    {line[:LINE_CHARACTERS]}" for line in lines[-LOG_LINES:])
