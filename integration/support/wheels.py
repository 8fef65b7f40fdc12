"""Functions that build wheels of the working tree or of an earlier revision.

A build writes into its source directory, so wheels are built from a copy.
"""

import os
import shutil
import sys
from pathlib import Path

from integration.support.clients import run
from integration.support.packages import ROOT


def tracked() -> list[Path]:
    """Return the relative paths of the working tree's files that Git tracks, or would add as they are not ignored."""
    names = run("git", "ls-files", "--cached", "--others", "--exclude-standard", cwd=ROOT, env=os.environ).splitlines()
    return [Path(name) for name in names if (ROOT / name).exists()]


def copy_of_tree(folder: Path) -> Path:
    """Copy the working tree into `folder`, without the files that Git ignores, and return `folder`."""
    for name in tracked():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name)
    return folder


def copy_of_revision(folder: Path, revision: str) -> Path:
    """Create `folder`, extract the files of a Git revision into it, and return it."""
    folder.mkdir()
    run("git", "archive", "--output", archive := folder / "source.tar", revision, cwd=ROOT, env=os.environ)
    shutil.unpack_archive(archive, folder)
    return folder


def build_wheel(source: Path) -> Path:
    """Build a source archive and from it a wheel in `source/dist`, as `make dist` does, and return the wheel's path."""
    run(ROOT / "ci/uv", "build", "--no-build-isolation", "--python", sys.executable, cwd=source, env=os.environ)
    (built,) = source.glob("dist/*.whl")
    return built
