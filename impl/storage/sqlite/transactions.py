"""Transactions that pass on the error which has ended them."""

from collections.abc import Iterator
from contextlib import contextmanager

import apsw


@contextmanager
def transaction(connection: apsw.Connection) -> Iterator[None]:
    """One snapshot for reads, and one commit for writes; within a transaction, it is part of that.

    On a corrupt page or a full disk, SQLite rolls back by itself. APSW's `with connection` then fails to do so again,
    and raises that error in place of the one which says what to do.
    """
    if connection.in_transaction:
        yield
        return
    connection.execute("BEGIN")
    try:
        yield
        connection.execute("COMMIT")
    finally:
        if connection.in_transaction:
            connection.execute("ROLLBACK")
