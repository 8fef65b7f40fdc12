"""Concurrent changes of one bucket or object all take effect, whichever node they go through."""

import asyncio

import pytest

from impl.api.s3.tests.rig import BUCKET, Reply, S3Rig, run
from impl.api.tests.double import NodeDouble

CONCURRENCY = 50
TAGS = b"<Tagging><TagSet><Tag><Key>k</Key><Value>%d</Value></Tag></TagSet></Tagging>"
STATEMENT = b'{"Effect":"Deny","Principal":"*","Action":"s3:GetObject","Resource":"arn:aws:s3:::the-bucket/%d"}'
POLICY = b'{"Version":"2012-10-17","Statement":[%b]}' % STATEMENT


class Slow(NodeDouble):
    """A node double that yields to other tasks before each read and write."""

    async def _pass(self) -> None:
        await asyncio.sleep(0)
        await super()._pass()


@pytest.mark.parametrize("path", [BUCKET, f"{BUCKET}/k"])
def test_changes_at_the_same_time_are_all_made(path: str) -> None:
    async def steps(first: S3Rig) -> None:
        await first.request("PUT", f"{BUCKET}/k", body=b"x")
        nodes = (first, S3Rig(first.node), S3Rig(first.node))

        def change(number: int) -> "asyncio.Task[Reply]":
            query, body = ("policy", POLICY % number) if path == BUCKET and number % 2 else ("tagging", TAGS % number)
            return asyncio.create_task(
                nodes[number % 3].request("PUT", path, query, body, {"amz-sdk-invocation-id": f"{number}"})
            )

        responses = await asyncio.gather(*map(change, range(CONCURRENCY)))
        assert {response.status for response in responses} <= {200, 204}
        register = f"/b/{path[1:]}" if path == BUCKET else path[1:]
        assert first.node.heads[register].generation == CONCURRENCY + 1

    run(steps, Slow())
