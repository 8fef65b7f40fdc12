"""Copies and restores the directory that is a node's disk. Blocking; for use in threads."""

import filecmp
import shutil
from pathlib import Path


def copy_directory(directory: Path, to: Path) -> None:
    """Copy the directory, replacing any earlier copy."""
    shutil.rmtree(to, ignore_errors=True)
    shutil.copytree(directory, to, symlinks=True)


def empty(directory: Path) -> int:
    """Empty a directory, which may be a mount point. Returns the number of files removed."""
    lost = sum(1 for file in directory.rglob("*") if file.is_file())
    for entry in directory.iterdir():
        if entry.is_dir():
            shutil.rmtree(entry)
        else:
            entry.unlink()
    return lost


def put_back(copy: Path, directory: Path) -> int:
    """Restore a directory from its copy. Returns how many files differed, or were only on one side."""
    before = {file.relative_to(directory) for file in directory.rglob("*") if file.is_file()}
    after = {file.relative_to(copy) for file in copy.rglob("*") if file.is_file()}
    changed = sum(not filecmp.cmp(directory / file, copy / file, shallow=False) for file in before & after)
    empty(directory)
    shutil.copytree(copy, directory, symlinks=True, dirs_exist_ok=True)
    return changed + len(before ^ after)
