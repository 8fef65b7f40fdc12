"""Locates the directory in which the checker caches what it has downloaded or computed."""

import atexit
import os
import shutil
import tempfile
from functools import cache
from pathlib import Path
from typing import Final

VARIABLE: Final = "AMBERIO_CACHE_DIR"


def user_cache() -> Path:
    """Return the checker's cache directory, which need not exist or be writable.

    The directory is $AMBERIO_CACHE_DIR, or else `amberio` in $XDG_CACHE_HOME or ~/.cache. A user without a home
    directory gets a temporary one.
    """
    if named := os.environ.get(VARIABLE):
        return Path(named).resolve()
    try:
        return Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache").resolve() / "amberio"
    except RuntimeError:  # a user without a home directory
        return process_cache()


@cache
def process_cache() -> Path:
    """Return a temporary directory that is created on the first call, and deleted when this process exits."""
    folder = tempfile.mkdtemp(prefix="tlc-")
    atexit.register(shutil.rmtree, folder, ignore_errors=True)
    return Path(folder)
