"""Wheels of this tree, or of an earlier revision. A build writes into its source, so it is made from a copy."""

import os
import shutil
import sys
from pathlib import Path

from integration.support.clients import run
from integration.support.packages import ROOT


def tracked() -> list[Path]:
    """The files that are in the repository, or would be added to it."""
    names = run("git", "ls-files", "--cached", "--others", "--exclude-standard", cwd=ROOT, env=os.environ).splitlines()
    return [Path(name) for name in names if (ROOT / name).exists()]


def copy_of_tree(folder: Path) -> Path:
    """Copy those files into a folder, and return that."""
    for name in tracked():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, folder / name)
    return folder


def copy_of_revision(folder: Path, revision: str) -> Path:
    """The same for the files of a commit."""
    folder.mkdir()
    run("git", "archive", "--output", archive := folder / "source.tar", revision, cwd=ROOT, env=os.environ)
    shutil.unpack_archive(archive, folder)
    return folder


def build_wheel(source: Path) -> Path:
    """Build the source archive and from that the wheel, as `make dist` does, in `source`/dist."""
    run(ROOT / "ci/uv", "build", "--no-build-isolation", "--python", sys.executable, cwd=source, env=os.environ)
    (built,) = source.glob("dist/*.whl")
    return built
