"""One bucket cannot take the event loop, the memory for access logs, or the links between nodes for itself."""

import asyncio
from collections import Counter
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from impl.api.s3.tests.rig import BUCKET, S3Rig, run
from impl.api.s3.tests.test_lifecycle import DAILY, configure, keep_versions, left_on
from impl.base.errors import KeyUnavailable
from impl.services.buckets.service import write_bucket
from impl.services.jobs import access_logs
from impl.services.rules import elements
from impl.services.rules.access_logs import LoggingEnabled
from impl.services.rules.bucket import Bucket, Documents, EncryptionRule, Quota


async def logging_to_itself(rig: S3Rig, name: str, **documents: Any) -> None:
    bucket = Bucket(name, 0, name, "us-east-1", documents=Documents(logging=LoggingEnabled(name), **documents))
    await write_bucket(rig.node, replace(bucket, creation_id=name), name)


async def logs_after(rig: S3Rig, name: str, requests: int) -> int:
    """Send requests to a bucket, flush the access log after each, and return the number of log objects."""
    for _ in range(requests):
        await rig.request("HEAD", f"/{name}")
        await rig.services.access_logs.close()
    return sum(path.startswith(f"{name}/") for path in rig.node.heads)


def test_access_logs_stay_within_the_quota() -> None:
    async def steps(rig: S3Rig) -> None:
        await logging_to_itself(rig, "small", quota=Quota(objects_max=3))
        assert await logs_after(rig, "small", 6) == 3

    run(steps)


def test_logs_that_cannot_be_written_leave_space_for_those_of_other_accounts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access_logs, "BUFFER_BYTES_MAX", 2000)

    async def steps(rig: S3Rig) -> None:
        await logging_to_itself(rig, "stuck", encryption=EncryptionRule("AES256"))
        monkeypatch.setattr(rig.services.keys, "seal", AsyncMock(side_effect=KeyUnavailable("no master key")))
        await logging_to_itself(rig, "other")
        assert (await logs_after(rig, "stuck", 15), await logs_after(rig, "other", 1)) == (0, 1)

    run(steps)


def test_many_rules_on_many_versions_are_checked_a_few_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    counts: Counter[str] = Counter()

    def count_calls(owner: object, name: str) -> None:
        def counted(*arguments: Any, **named: Any) -> Any:
            counts[name] += 1
            return function(*arguments, **named)

        function = getattr(owner, name)
        monkeypatch.setattr(owner, name, counted)

    async def steps(rig: S3Rig) -> None:
        await keep_versions(rig)
        for _ in range(50):
            await rig.request("PUT", f"{BUCKET}/k", headers={"x-amz-tagging": "a=b"})
        await configure(rig, *({"Filter": {"Tag": {"Key": "a", "Value": str(at)}}, **DAILY} for at in range(300)))
        count_calls(elements.Rule, "selects")
        count_calls(elements, "parse_qsl")
        counting = asyncio.create_task(left_on(rig, 9))
        while not counting.done():
            await asyncio.sleep(0)
            assert counts.pop("selects", 0) < 5000
        assert counts["parse_qsl"] == 50

    run(steps)
