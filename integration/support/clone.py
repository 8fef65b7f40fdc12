"""Runs the commands of the documents in a directory that looks like a clone, and keeps what they write."""

import subprocess
import sys
from pathlib import Path

from integration.project.test_documents import ROOT


class Clone:
    """Makes a directory look like the top directory of a clone after `make setup`."""

    def __init__(self, place: Path) -> None:
        self.place = place
        for entry in ROOT.iterdir():
            if entry.name not in ("runs", ".git", ".venv"):
                (place / entry.name).symlink_to(entry)
        (place / ".venv").symlink_to(sys.prefix)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a command line."""
        return subprocess.run(command, shell=True, cwd=self.place, capture_output=True, text=True, check=False)
