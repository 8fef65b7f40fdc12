"""A node reports a path that the origin lacks, however the path moves between the queue and the quarantine."""

import asyncio
from collections.abc import Callable, Iterable
from itertools import product
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from impl.base.model import Ballot, Head, Quarantine, Register, Unshipped
from impl.node.tests.rig import context_of
from impl.origin.exclusive.backlog import Backlogs
from impl.origin.pages.calls import Barrier, BarrierState, ListBacklog, NodeBacklog

PATH = "bucket/a"
QUEUED = Register(Ballot(1, "n1"), Ballot(1, "n1"), Head(2, True, None, 0, "", 0, None, (), (), origin="origin"))
REFUSED = replace(QUEUED, quarantined=Quarantine("denied", 0, False))


class MovingDeletion:
    """The registers and queries of a store with one path, which takes the next of `states` after each query."""

    backlog = Mock(registers=0, quarantined=0)

    def __init__(self, states: Iterable[Register]) -> None:
        self._states = iter(states)
        self._register = next(self._states)
        self._followers: list[Callable[[str, Register, Register], None]] = []
        self.follow = self._followers.append

    async def read(self, path: str) -> Register:
        return self._register

    async def unshipped(self, after: tuple[int, str], limit: int) -> list[Unshipped]:
        return [Unshipped(0, PATH, 0, 0)] if self._query().waits_for_origin else []

    async def quarantined(self, after: str, limit: int) -> list[tuple[str, Quarantine]]:
        why = self._query().quarantined
        return [(PATH, why)] if why and after < PATH else []

    def _query(self) -> Register:
        found, self._register = self._register, next(self._states, self._register)
        for follower in self._followers:
            follower(PATH, found, self._register)
        return found


@pytest.mark.parametrize("call", [Barrier("token", "", ("",)), Barrier("", "bucket", ()), ListBacklog()])
def test_a_path_that_moves_between_queue_and_quarantine_is_never_missed(call: Barrier | ListBacklog) -> None:
    for states in product((QUEUED, REFUSED), repeat=4):
        moving = MovingDeletion(states)
        store = Mock(registers=moving, queries=moving)
        backlogs = Backlogs(context_of(store=store, topology=Mock(), peers=Mock(), slots_behind=lambda: 0))
        assert asyncio.run(backlogs.respond(call)) not in (BarrierState(True, "", 0, 0), NodeBacklog({}, {}, 0, 0))
