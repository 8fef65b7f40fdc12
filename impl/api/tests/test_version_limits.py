"""However often clients write and delete an object, it has a bounded number of versions; a retry needs no space."""

import asyncio

import pytest

from impl.api.native.inputs import BLOBS
from impl.api.tests.both_apis import ROOT, BothApis
from impl.services.objects import versions

MOST = 3
VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
IN_A_BUCKET = "the-bucket/k"
APIS = {
    "S3": (f"/{IN_A_BUCKET}", "", IN_A_BUCKET),
    "native in a bucket": (BLOBS + IN_A_BUCKET, "", IN_A_BUCKET),
    "native": (f"{BLOBS}k", "versioned=true", "k"),
}
"""By API: the URL of an object, the query that makes a version of each write, and the object's path."""


@pytest.mark.parametrize("api", APIS)
def test_an_object_with_all_versions_it_may_have_can_be_deleted_and_markers_do_not_pile_up(
    monkeypatch: pytest.MonkeyPatch, api: str
) -> None:
    monkeypatch.setattr(versions, "VERSIONS_MAX", MOST)
    url, query, path = APIS[api]
    apis = BothApis()

    async def ask(method: str, write: str, body: bytes = b"") -> bool:
        """Was this write taken? `write` identifies it, so that asking again is a retry."""
        headers = {"amz-sdk-invocation-id": write}
        reply = await apis.reply(ROOT, method, url, query, body, write_id=write, headers=headers)
        assert reply.status < 300 or (reply.status == 400 and b"delete some of them" in reply.body), reply
        return reply.status < 300

    async def steps() -> None:
        assert await apis.request(ROOT, "PUT", "/the-bucket") == 200
        assert await apis.request(ROOT, "PUT", "/the-bucket", "versioning", VERSIONING) == 200
        for number in range(MOST):
            assert await ask("PUT", f"put {number}", b"%d" % number)
        assert not await ask("PUT", "one too many", b"x")
        assert await ask("PUT", f"put {MOST - 1}", b"%d" % (MOST - 1)), "a retry"
        assert await ask("DELETE", "delete")
        assert await ask("DELETE", "delete"), "a retry"
        assert not await ask("DELETE", "delete again")
        assert len(apis.node.heads[path].versions) == MOST + 1

    asyncio.run(steps())
