"""The layout of a run directory, which is defined only here."""

import itertools
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Final

LOG_LINES: Final = 12
LINE_CHARACTERS: Final = 500

IN_MEMORY: Final = Path("/dev/shm") if Path("/dev/shm").is_dir() else None
"""The in-memory parent for temporary directories that are written often, or None if the machine has none."""


@dataclass(frozen=True)
class RunPaths:
    """The paths of the files and subdirectories in one run's directory, `root`. They need not exist yet."""

    root: Path

    @property
    def traces(self) -> Path:
        return self.root / "traces"

    @property
    def homes(self) -> Path:
        return self.root / "config"

    @property
    def logs(self) -> Path:
        return self.root / "logs"

    @property
    def disks(self) -> Path:
        return self.root / "disks"

    @property
    def backing_stores(self) -> Path:
        """The directory with the durable content of disks that can lose power. They are mounted below `disks`."""
        return self.root / "backing_stores"

    @property
    def copies(self) -> Path:
        """The directory for the snapshots of nodes' disks that faults restore later."""
        return self.root / "copies"

    @property
    def run(self) -> Path:
        return self.root / "run.json"

    @property
    def scenario(self) -> Path:
        """The file with the run's scenario and seed, which is written even for a randomly drawn scenario."""
        return self.root / "scenario.toml"

    @property
    def changes(self) -> Path:
        """The file with the deliberate changes that mutants made to the nodes' source, if any."""
        return self.root / "changes.json"

    @property
    def history(self) -> Path:
        return self.root / "history.ndjson"

    @property
    def log_sizes(self) -> Path:
        """The file with the sizes of the nodes' logs over time (`tracegen/runner/logs.py`)."""
        return self.root / "log_sizes.json"

    @property
    def origin(self) -> Path:
        """The directory that serves as the origin, if the run's origin is a directory on this machine."""
        return self.root / "origin"

    @property
    def origin_changes(self) -> Path:
        """The file with the writes that reached an S3 origin, one `OriginChange` on each line, in order."""
        return self.root / "origin.ndjson"

    @property
    def cache_trace(self) -> Path:
        """The file with the events of all nodes' caches, in order."""
        return self.root / "cache.ndjson"

    @property
    def verdict(self) -> Path:
        return self.root / "verdict.json"

    @property
    def html(self) -> Path:
        return self.root / "report.html"

    @property
    def shrunk(self) -> Path:
        """The file that shrinking writes: a smaller scenario that fails in the same way as this run."""
        return self.root / "shrunk.toml"

    def home(self, node: str) -> Path:
        """Return a node's working directory, which holds its configuration."""
        return self.homes / node

    def log(self, node: str) -> Path:
        return self.logs / f"{node}.log"

    def make(self) -> None:
        """Create the run's directory with its subdirectories for traces, disks, configuration and logs."""
        for directory in (self.traces, self.disks, self.homes, self.logs):
            directory.mkdir(parents=True, exist_ok=True)

    def delete_data(self) -> None:
        """Delete the nodes' data directories and their copies, which no check reads. The nodes must have stopped."""
        for directory in (self.disks, self.backing_stores, self.copies):
            shutil.rmtree(directory, ignore_errors=True)


def new_run(runs: Path, name: str) -> RunPaths:
    """Return the paths of the first unused directory in `runs` among `name`, `name-2`, `name-3` and so on.

    The directory is not created.
    """
    candidates = (runs / (name if number == 1 else f"{name}-{number}") for number in itertools.count(1))
    return RunPaths(next(candidate for candidate in candidates if not candidate.exists()))


def last_lines(log: Path) -> str:
    """Return the end of a log as indented lines to append to a message, or "" if the log cannot be read."""
    try:
        lines = log.read_text(encoding="utf-8", errors="backslashreplace").splitlines()
    except OSError:
        return ""
    return "".join(f"\n    {line[:LINE_CHARACTERS]}" for line in lines[-LOG_LINES:])
