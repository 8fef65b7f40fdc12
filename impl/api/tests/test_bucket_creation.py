"""A tenant's new bucket adopts no blob that was acknowledged to root, however their requests interleave."""

import asyncio
from itertools import combinations

from impl.api.http.body import BodyStream
from impl.api.tests.both_apis import ROOT, BothApis
from impl.tests.waiting import until

BLOB = "/_/api/v1/blobs/backups/k"


async def race(turns_of_root: tuple[int, ...]) -> tuple[int, int, bool]:
    """Interleave a native write by root with a tenant's CreateBucket, preferring root at the given step numbers.

    Returns:
        The status of the write, the status of CreateBucket, and whether the bucket existed at root's first step.
    """
    apis, waiting, existed = BothApis(), dict[object, asyncio.Event](), list[bool]()

    async def step() -> None:
        await waiting.setdefault(asyncio.current_task(), asyncio.Event()).wait()
        if asyncio.current_task() is write:
            existed.append("/b/backups" in apis.node.heads and not apis.node.heads["/b/backups"].deleted)

    vars(apis.node)["_pass"] = step
    write = asyncio.create_task(apis.request(ROOT, "PUT", BLOB, body=b"secret"))
    create = asyncio.create_task(apis.request("alice", "PUT", "/backups"))
    for turn in range(30):
        await asyncio.sleep(0)
        assert all(task.done() or task in waiting for task in (write, create))
        if waiting:
            wanted = write if turn in turns_of_root else create
            waiting.pop(wanted if wanted in waiting else next(iter(waiting))).set()
    return await write, await create, existed[0]


def test_a_write_outside_buckets_and_the_creation_of_a_bucket_over_it_never_both_succeed() -> None:
    async def outcomes() -> set[tuple[int, int, bool]]:
        return {await race(turns) for turns in combinations(range(10), 4)}

    assert asyncio.run(outcomes()) == {(201, 409, False), (503, 200, False), (201, 200, True)}


def test_a_slow_upload_does_not_land_in_a_bucket_that_was_created_meanwhile() -> None:
    async def steps() -> None:
        apis, body = BothApis(), BodyStream(None, 100, on_full=lambda _: None)
        write = asyncio.create_task(apis.request(ROOT, "PUT", BLOB, body=body))
        await until(lambda: apis.node.calls)
        assert await apis.request("alice", "PUT", "/backups") == 200
        body.feed(b"secret")
        body.feed_end()
        assert (await write, await apis.request("alice", "GET", BLOB)) == (409, 404)

    asyncio.run(steps())
