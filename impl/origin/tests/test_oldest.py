"""A node finds its oldest queued write with few reads, however the rows move while it reads them."""

import asyncio
from collections.abc import Callable, Iterator
from itertools import product
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from impl.base.model import Ballot, Head, Order, Quarantine, Rank, Register, Unshipped
from impl.config.limits import AdvancedSettings
from impl.origin.exclusive.shipping.order.oldest import Oldest, OldestWrite
from impl.protocol.order import position

PAGE = 4


def queued(stamp: int, rank: Rank = Rank.NEW_KEY) -> Register:
    head = Head(1, False, "e", 0, "", 0, b"", (), (), origin="origin", order=Order(stamp, stamp, 0, rank, None))
    return Register(Ballot(1, "n1"), Ballot(1, "n1"), head)


class Store:
    """The registers and the queries of a node. The next of `moves` is made durable after each query."""

    def __init__(self, rows: dict[str, Register]) -> None:
        self.rows, self.reads = rows, 0
        self.moves: Iterator[tuple[str, Register]] = iter(())
        self.registers = self.queries = self
        self.backlog, self.changing = Mock(registers=1, quarantined=1), list
        context = Mock(store=self, settings=Mock(advanced=AdvancedSettings(job_page_rows=PAGE)))
        context.topology.locate.return_value = 0, Mock()
        self.oldest = OldestWrite(context, "b", Rank.NEW_KEY, with_quarantined=True)

    def change(self, path: str, register: Register) -> None:
        self.rows[path] = register
        self.oldest.note(path, register)

    def find(self) -> Oldest | None:
        """Return the first result that is not only a lower bound."""
        while (found := asyncio.run(self.oldest.find())) is not None and not found.path:
            pass
        return found

    async def inspect(self, path: str, see: Callable[[Register], None]) -> None:
        self.reads += 1
        see(self.rows[path])

    async def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        keys = sorted((position(row), path) for path, row in self.rows.items() if row.waits_for_origin)
        self._move()
        return [Unshipped(*key, 0, 0) for key in keys if key > after][:limit]

    async def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        found = [(path, row.quarantined) for path, row in sorted(self.rows.items()) if row.quarantined and path > after]
        self._move()
        return found[:limit]

    def _move(self) -> None:
        if move := next(self.moves, None):
            self.change(*move)


STATES = {"late": queued(50), "early": queued(1), "refused": replace(queued(50), quarantined=Quarantine("denied", 0))}


@pytest.mark.parametrize("states", list(product(STATES, repeat=4)), ids="-".join)
def test_a_write_is_found_however_it_moves_between_the_queries(states: tuple[str, ...]) -> None:
    store = Store({"b/it": STATES[states[0]]} | {f"b/{at}": queued(at, Rank.REMOVAL) for at in range(2, 2 + 2 * PAGE)})
    store.moves = (("b/it", STATES[state]) for state in states[1:])
    assert (found := store.find()) is not None and found.path == "b/it"


def test_a_backlog_is_followed_to_its_end_with_a_few_reads_for_each_row() -> None:
    rows = {f"b/{at}": queued(at, Rank.NEW_KEY if at % 100 == 0 else Rank.REMOVAL) for at in range(1000)}
    store, stamps = Store(rows | {"other/a": queued(0)}), []
    while found := store.find():
        stamps.append(found.stamp)
        store.change(found.path, replace(store.rows[found.path], archived=1))
    assert stamps == list(range(0, 1000, 100))
    assert store.reads < 1.5 * len(rows)


def test_a_call_that_stops_early_reports_no_more_than_it_has_read() -> None:
    store = Store({f"b/{at}": queued(at, Rank.NEW_KEY if at == 500 else Rank.REMOVAL) for at in range(1000)})
    assert (found := asyncio.run(store.oldest.find())) is not None and 0 < found.stamp < 500
