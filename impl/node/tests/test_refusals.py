"""Heads that are quarantined are tried again, each for itself."""

import asyncio
from unittest.mock import AsyncMock, Mock, call

from impl.model import Quarantine, ReplicaSet
from impl.node.cache.refusals import ArchiveQuarantine
from impl.node.tests.rig import context_of, seen_by


def test_a_head_that_hits_a_bug_does_not_keep_later_ones_from_being_retried() -> None:
    why = Quarantine("an unexpected error", 0, False)
    store = Mock(queries=Mock(quarantined=AsyncMock(side_effect=[[("a", why), ("b", why)], []])))
    shipper = Mock(ship=AsyncMock(side_effect=[ValueError("a bug"), None]))
    topology, liveness = seen_by("n1", ReplicaSet(("n1",), 1)), Mock(first_live=lambda _: "n1")
    asyncio.run(
        ArchiveQuarantine(
            context_of(topology=topology, store=store, peers=Mock(), liveness=liveness, clock=Mock()), Mock(), shipper
        ).retry_due()
    )
    assert shipper.ship.mock_calls == [call("a"), call("b")]
