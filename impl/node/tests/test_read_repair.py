"""Read repair is bounded."""

import asyncio
from unittest.mock import Mock

from impl.base import metrics
from impl.base.model import Ballot
from impl.config.limits import ADVANCED_DEFAULTS
from impl.node.maintenance.read_repair import ReadRepair
from impl.node.tests.rig import context_of
from impl.tests.moved import assert_moved, moved


def test_a_notice_beyond_the_limit_is_dropped_and_counted() -> None:
    async def scenario() -> None:
        repair = ReadRepair(context_of(topology=Mock(node_id="n1"), peers=Mock()), Mock(), is_enabled=True)
        for number in range(ADVANCED_DEFAULTS.read_repairs_max + 1):
            assert metrics.READ_REPAIR_DROPPED.name not in moved(repair)
            repair.is_behind("n2", f"path-{number}", "n1", Ballot(1, "n1"))
        assert_moved(repair, metrics.READ_REPAIR_DROPPED)
        await repair.close()

    asyncio.run(scenario())
