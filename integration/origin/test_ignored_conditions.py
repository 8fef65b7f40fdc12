"""A body leaves the disks before it is finalized only if the default origin has been seen to check conditions."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

from impl.origin.definition.origin import Location, Origin
from impl.origin.exclusive.tier import OriginMonitor, OriginTier
from impl.protocol.lineage import PUT
from integration.origin.buckets import open_moto
from integration.support import moto_server


@pytest.mark.parametrize("is_ignored", [False, True])
def test_the_conditions_of_the_default_origin_count_once_they_are_tested(is_ignored: bool) -> None:
    def drop_condition(request: dict[str, Any]) -> None:
        if is_ignored:
            request.pop("HTTP_IF_MATCH", None)

    async def check() -> None:
        origin_bucket, origin = await open_moto(moto), Origin("id", Location("bucket"), scope="all", is_tested=False)
        monitor = OriginMonitor(origin_bucket, origin, Mock(), origin_bucket.link, was_there=True, is_cache=True)
        tier = OriginTier(origin, "", origin_bucket, monitor, Mock())
        assert not tier.checks_conditions({PUT})
        await tier.monitor.run_pass()
        assert tier.checks_conditions({PUT}) != is_ignored
        assert (await origin_bucket.list()).objects == ()
        await origin_bucket.close()

    with moto_server.running() as moto:
        moto.trouble = drop_condition
        asyncio.run(check())
