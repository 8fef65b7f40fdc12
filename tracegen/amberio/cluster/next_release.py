"""A made-up next release, which lets the harness test rolling upgrades before a real one exists.

The next release is the current code with one more cluster version, whose formats are the same under higher numbers. It
therefore tests the mechanism of an upgrade, and not the conversion of any data.
"""

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from impl.protocol.upgrade import NEWEST, VERSIONS, Formats
from impl.storage.sqlite.migrate import ONLINE_STEPS

CURRENT: Final = NEWEST
NEXT: Final = CURRENT + 1
_NOW: Final = VERSIONS[CURRENT]
FORMATS: Final = Formats("99.0.0", f"{_NOW.link_protocol}-next", _NOW.sqlite_format + 1, _NOW.keyvalue_format + 1)
"""The formats of the cluster version `NEXT`."""


def make_next(directory: Path) -> None:
    """Turn the copy of the package `impl` in `directory` into the next release, for real nodes."""
    additions = {
        "impl/protocol/upgrade.py": f"VERSIONS[{NEXT}] = {FORMATS!r}\nNEWEST = {NEXT}\n",
        "impl/storage/sqlite/migrate.py": f"ONLINE_STEPS[{FORMATS.sqlite_format}] = lambda connection: None\n",
    }
    for name, addition in additions.items():
        with (directory / name).open("a") as source:
            source.write(addition)


@contextmanager
def as_next_release() -> Iterator[None]:
    """Return a context in which the server's code in this process is the next release, for simulated nodes.

    Such contexts cannot be nested. Default values of settings stay those of the current release.
    """
    versions, steps = VERSIONS, ONLINE_STEPS
    assert isinstance(versions, dict) and isinstance(steps, dict) and NEXT not in versions
    versions[NEXT], steps[FORMATS.sqlite_format] = FORMATS, lambda connection: None
    _set_newest(NEXT)
    try:
        yield
    finally:
        del versions[NEXT], steps[FORMATS.sqlite_format]
        _set_newest(CURRENT)


def _set_newest(version: int) -> None:
    """Set `NEWEST` in impl/protocol/upgrade.py, and in each module of the server that has imported the name."""
    for name, module in list(sys.modules.items()):
        if name.startswith("impl.") and "NEWEST" in vars(module):
            vars(module)["NEWEST"] = version
