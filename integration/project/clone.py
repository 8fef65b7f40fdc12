"""The repository's documents, and a directory in which their commands run as in a fresh clone."""

import subprocess
import sys
from fnmatch import fnmatch
from pathlib import Path

from integration.support.packages import ROOT

OF_OTHERS = {".git", ".venv", ".venv-clients", ".mypy_cache", ".pytest_cache", ".ruff_cache", "build", "runs"}


def files(*patterns: str) -> list[Path]:
    """Return the project's own files whose names match one of the patterns. This works without Git."""
    places = [place for place in ROOT.iterdir() if place.name not in OF_OTHERS]
    everything = (file for place in places for file in (place.rglob("*") if place.is_dir() else (place,)))
    return sorted(file for file in everything if any(fnmatch(file.name, pattern) for pattern in patterns))


DOCUMENTS = files("*.md")


class Clone:
    """A directory that imitates a fresh clone after `make setup`, through symbolic links into this checkout."""

    def __init__(self, place: Path) -> None:
        self.place = place
        for entry in ROOT.iterdir():
            if entry.name not in ("runs", ".git", ".venv"):
                (place / entry.name).symlink_to(entry)
        (place / ".venv").symlink_to(sys.prefix)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a shell command in the clone, and return its exit code and captured output, even if it fails."""
        return subprocess.run(command, shell=True, cwd=self.place, capture_output=True, text=True, check=False)
