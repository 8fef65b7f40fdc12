"""High-water marks, which distinguish a disk from an old copy of it. Blocking; for threads only.

A disk's *high-water mark* is a number that rises with what is written there, at most once in a short while
(impl/cluster/marks.py). The other nodes record the highest mark that they have seen of each disk. A disk that comes
back with a lower one is an old copy, restored from a backup or a snapshot: it has forgotten what it promised and
accepted since.

The mark rises in the transaction of a commit, and is reported before any vote that rests on that commit. So a crash
never makes a disk look old, and the vote's receiver knows the mark. On an empty disk it begins above those of all
earlier lives (lives.py). A disk is named by its node and its number there: `n2/1`.
"""

from collections.abc import Mapping
from typing import Final

import apsw

from impl.storage import database

OWN: Final = "mark"
OF_OTHERS: Final = "mark/"


def own_mark(connection: apsw.Connection) -> int:
    """The high-water mark of this disk."""
    return database.get_number(connection, OWN)


def known_marks(connection: apsw.Connection) -> dict[str, int]:
    """The last known marks of other nodes' disks."""
    rows = connection.execute("SELECT key, value FROM node WHERE key GLOB ?", (f"{OF_OTHERS}*",))
    return {key.removeprefix(OF_OTHERS): value for key, value in rows}


def forget_marks(connection: apsw.Connection, own: int) -> None:
    """Set this disk's mark, and forget those of other nodes; within the caller's transaction."""
    connection.execute("DELETE FROM node WHERE key GLOB ?", (f"{OF_OTHERS}*",))
    database.set_number(connection, OWN, own)


def keep_marks(connection: apsw.Connection, own: int, known: Mapping[str, int]) -> None:
    """Raise this disk's mark to `own`, and record those of other nodes; within the caller's transaction."""
    if own > own_mark(connection):
        database.set_number(connection, OWN, own)
    for disk, mark in known.items():
        database.set_number(connection, f"{OF_OTHERS}{disk}", mark)
