"""Quarantined heads are retried independently of each other."""

import asyncio
from unittest.mock import AsyncMock, Mock, call

import pytest

from impl.base.model import Quarantine, ReplicaSet
from impl.node.tests.rig import context_of, seen_by
from impl.origin.exclusive.shipping.refusals import OriginQuarantine


def test_a_head_that_hits_a_bug_does_not_keep_later_ones_from_being_retried() -> None:
    why = Quarantine("an unexpected error", 0, False)
    store = Mock(queries=Mock(quarantined=AsyncMock(side_effect=[[("a", why), ("b", why)], []])))
    shipper = Mock(ship=AsyncMock(side_effect=[ValueError("a bug"), None]))
    topology, liveness = seen_by("n1", ReplicaSet(("n1",), 1)), Mock(first_live=lambda _: "n1")
    asyncio.run(
        OriginQuarantine(
            context_of(topology=topology, store=store, peers=Mock(), liveness=liveness, clock=Mock()), Mock(), shipper
        ).retry_due()
    )
    assert shipper.ship.mock_calls == [call("a", True), call("b", True)]


@pytest.mark.parametrize(("first", "is_dropped"), [("n1", True), ("n2", False)])
def test_a_head_that_this_node_must_not_send_is_looked_up_in_the_origin(first: str, is_dropped: bool) -> None:
    store = Mock(queries=Mock(quarantined=AsyncMock(side_effect=[[("a", Quarantine("denied", 0, is_dropped))], []])))
    topology, liveness = seen_by("n1", ReplicaSet(("n1", "n2"), 2)), Mock(first_live=lambda _: first)
    context = context_of(topology=topology, store=store, peers=Mock(), liveness=liveness, clock=Mock())
    asyncio.run(OriginQuarantine(context, Mock(), shipper := AsyncMock()).retry_due())
    shipper.ship.assert_called_once_with("a", False)
