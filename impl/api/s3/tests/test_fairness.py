"""One bucket cannot take the event loop, the memory for access logs, or the links between nodes for itself."""

import asyncio
from collections import Counter
from typing import Any
from unittest.mock import AsyncMock

import pytest
from msgspec.structs import replace

from impl.api.s3.tests.botocore_rig import serialised
from impl.api.s3.tests.rig import BUCKET, S3Rig, run
from impl.api.s3.tests.test_lifecycle import DAILY, configure, keep_versions, left_on
from impl.errors import KeyUnavailable
from impl.services.buckets.service import write_bucket
from impl.services.jobs import access_logs
from impl.services.rules import elements
from impl.services.rules.access_logs import LoggingEnabled
from impl.services.rules.bucket import Bucket, Documents, EncryptionRule, Quota


async def logging_to_itself(face: S3Rig, name: str, **documents: Any) -> None:
    bucket = Bucket(name, 0, name, "us-east-1", documents=Documents(logging=LoggingEnabled(name), **documents))
    await write_bucket(face.node, replace(bucket, creation_id=name), name)


async def logs_after(face: S3Rig, name: str, requests: int) -> int:
    """How many logs a bucket has after so many requests, each followed by a flush."""
    for _ in range(requests):
        await face.request("HEAD", f"/{name}")
        await face.services.access_logs.close()
    return sum(path.startswith(f"{name}/") for path in face.node.heads)


def test_access_logs_stay_within_the_quota() -> None:
    async def story(face: S3Rig) -> None:
        await logging_to_itself(face, "small", quota=Quota(objects_max=3))
        assert await logs_after(face, "small", 6) == 3

    run(story)


def test_logs_that_cannot_be_written_leave_room_for_those_of_other_accounts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(access_logs, "BUFFER_BYTES_MAX", 2000)

    async def story(face: S3Rig) -> None:
        await logging_to_itself(face, "stuck", encryption=EncryptionRule("AES256"))
        monkeypatch.setattr(face.services.keys, "seal", AsyncMock(side_effect=KeyUnavailable("no master key")))
        await logging_to_itself(face, "other")
        assert (await logs_after(face, "stuck", 15), await logs_after(face, "other", 1)) == (0, 1)

    run(story)


def test_many_rules_on_many_versions_are_judged_a_few_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    counts: Counter[str] = Counter()

    def count_calls(owner: object, name: str) -> None:
        def counted(*arguments: Any, **named: Any) -> Any:
            counts[name] += 1
            return function(*arguments, **named)

        function = getattr(owner, name)
        monkeypatch.setattr(owner, name, counted)

    async def story(face: S3Rig) -> None:
        await keep_versions(face)
        for _ in range(50):
            await face.request("PUT", f"{BUCKET}/k", headers={"x-amz-tagging": "a=b"})
        await configure(face, *({"Filter": {"Tag": {"Key": "a", "Value": str(at)}}, **DAILY} for at in range(300)))
        count_calls(elements.Rule, "selects")
        count_calls(elements, "parse_qsl")
        judging = asyncio.create_task(left_on(face, 9))
        while not judging.done():
            await asyncio.sleep(0)
            assert counts.pop("selects", 0) < 5000
        assert counts["parse_qsl"] == 50

    run(story)


def test_the_metadata_of_all_versions_of_a_key_is_bounded() -> None:
    async def story(face: S3Rig) -> None:
        await keep_versions(face)
        key, headers = f"{BUCKET}/k", {"cache-control": "x" * 8000}
        statuses = [(await face.request("PUT", key, headers=headers)).status for _ in range(550)]
        assert (statuses[400], statuses[-1]) == (200, 400)
        tags = serialised("PutObjectTagging", Bucket="b", Key="k", Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
        assert (await face.request("PUT", key, "tagging", tags)).status == 400
        assert [(await face.request("DELETE", key, query)).status for query in ("tagging", "")] == [204, 204]

    run(story)
