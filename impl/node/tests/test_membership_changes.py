"""The errors of a request to change the membership."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from impl.base.errors import NotReady
from impl.node.membership.changes import Changes, PaceChange
from impl.protocol.membership import Membership


def test_the_first_change_can_be_retried_after_a_node_has_not_responded() -> None:
    node, register, calls = Mock(), AsyncMock(), AsyncMock()
    node.members.return_value = [Mock(node_id="n1", status="healthy")]
    register.read.return_value = Membership(epoch=0, members=(), factor=1, write_quorum=1, placement=Mock())
    calls.ask_all.side_effect = [{}, {"n1": Mock()}]
    changes, pause = Changes(node, Mock(), register, calls), PaceChange(is_paused=True)
    with pytest.raises(NotReady, match="n1 did not confirm"):
        asyncio.run(changes.set_pace(pause))
    assert asyncio.run(changes.set_pace(pause)).epoch == 1
