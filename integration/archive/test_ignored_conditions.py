"""A body leaves the disks before it is finalized only if the default origin has been seen to check conditions."""

import asyncio
from typing import Any
from unittest.mock import Mock

import pytest

from impl.base.environment import RealClock, RealRandom
from impl.config.tiers import ArchiveSettings
from impl.origin.bucket.s3 import open_s3
from impl.origin.exclusive.tier import OriginMonitor, OriginTier
from impl.protocol.lineage import PUT
from integration.archive.archives import s3_settings
from integration.support import moto_server


@pytest.mark.parametrize("is_ignored", [False, True])
def test_the_conditions_of_the_default_origin_count_once_they_are_tested(is_ignored: bool) -> None:
    def drop_condition(request: dict[str, Any]) -> None:
        if is_ignored:
            request.pop("HTTP_IF_MATCH", None)

    async def check() -> None:
        settings = ArchiveSettings(kind="s3", s3=(s3 := s3_settings(moto, f"ignored-{is_ignored:d}")), evict=True)
        moto.client.create_bucket(Bucket=s3.bucket)
        archive = await open_s3(s3, RealClock(), RealRandom())
        tier = OriginTier("id", archive, settings, OriginMonitor(archive, settings, Mock(), was_there=True))
        assert not tier.checks_conditions({PUT})
        await tier.monitor.run_pass()
        assert tier.checks_conditions({PUT}) != is_ignored
        assert (await archive.list()).objects == ()
        await archive.close()

    with moto_server.running() as moto:
        moto.trouble = drop_condition
        asyncio.run(check())
