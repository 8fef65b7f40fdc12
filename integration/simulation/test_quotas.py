"""The nodes of a cluster together admit exactly what fits into a bucket's quota."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from impl.base.errors import NoQuorum, OutcomeUnknown
from impl.base.model import QUOTAS_START
from impl.node.interface import Written
from impl.services.objects.quota_shares import Share
from impl.services.objects.quotas import Quotas
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.client.retrying import AS_ROOT
from tracegen.amberio.cluster.scripting import until
from tracegen.amberio.targets.incidents.origin import THREE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite

pytestmark = pytest.mark.gate

NODES = ("n1", "n2", "n3")


def on_three_nodes(script: Callable[[IncidentSite], Awaitable[None]], home: Path, quota: str) -> None:
    async def prepared(site: IncidentSite) -> None:
        await site.client.create("data")
        await site.client.must(200, "PUT", f"/_admin/v1/buckets/data/quota?{quota}", **AS_ROOT)
        await script(site)

    simulated(prepared, home, THREE)


async def put(site: IncidentSite, node: str, key: object, size_bytes: int) -> int:
    return (await site.client.ask("PUT", f"/data/{node}-{key}", bytes(size_bytes), at=node)).status


@pytest.mark.deep
@pytest.mark.parametrize("quota", ["bytes_max=2000", "objects_max=20"])
def test_concurrent_writes_through_all_nodes_fill_a_quota_and_never_exceed_it(quota: str, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        statuses = await asyncio.gather(*(put(site, node, key, 100) for key in range(15) for node in NODES))
        assert Counter(statuses) == {200: 20, 403: 25}

    on_three_nodes(script, tmp_path, quota)


@pytest.mark.deep
@pytest.mark.parametrize("is_killed", [False, True], ids=["idle", "killed"])
def test_one_object_can_take_all_that_is_free_although_another_node_has_claimed_a_part(
    is_killed: bool, tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> None:
        assert [await put(site, "n1", key, 100) for key in range(10)] == [200] * 10
        if is_killed:
            await site.cluster.kill("n1")
        assert [await put(site, "n2", key, size) for key, size in enumerate((9001, 9000, 1))] == [403, 200, 403]

    on_three_nodes(script, tmp_path, "bytes_max=10000")


@pytest.mark.deep
def test_a_node_that_has_lost_its_claim_does_not_commit_what_it_had_reserved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    reserve, stalled = Quotas.reserve, list[asyncio.Event]()

    async def stall_once(*arguments: Any, **named: Any) -> None:
        await reserve(*arguments, **named)
        if not stalled:
            stalled.append(asyncio.Event())
            await stalled[0].wait()

    async def script(site: IncidentSite) -> None:
        monkeypatch.setattr(Quotas, "reserve", stall_once)
        monkeypatch.setattr(Share, "_keep_renewing", lambda _: None)
        late = asyncio.create_task(put(site, "n1", "late", 100_000))
        await until("the write is reserved", lambda: stalled)
        assert await put(site, "n2", "k", 100_000) == 200
        stalled[0].set()
        assert await late == 403

    on_three_nodes(script, tmp_path, "bytes_max=150000")


async def overtaken(site: IncidentSite, target: str, meanwhile: Callable[[], Awaitable[None]], **headers: str) -> int:
    """Put 100 bytes through n1, run `meanwhile` just before that node commits them, and return the status."""
    node, pending = site.deployment.runtime("n1").node, [meanwhile]
    write = node.write

    async def stall_once(path: str, *arguments: Any, **named: Any) -> Written:
        if pending and path == "data/k":
            await pending.pop()()
        return await write(path, *arguments, **named)

    with patch.object(node, "write", stall_once):
        status = (await site.client.ask("PUT", target, b"n" * 100, at="n1", **headers)).status
    assert not pending
    return status


@pytest.mark.deep
@pytest.mark.parametrize(
    ("quota", "target", "headers"),
    [
        ("bytes_max=100", "/data/k", {}),
        ("objects_max=1", "/data/k", {}),
        ("bytes_max=100", "/data/k", {"if_none_match": "*"}),
        ("bytes_max=100", "data/k", {}),
    ],
    ids=["bytes", "objects", "conditional", "native"],
)
def test_an_overwrite_is_refused_if_its_object_is_deleted_and_the_space_is_taken(
    quota: str, target: str, headers: dict[str, str], tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> None:
        async def take_the_space() -> None:
            await site.client.must(204, "DELETE", "/data/k", at="n2")
            assert await put(site, "n2", "other", 100) == 200

        await site.client.must(200, "PUT", "/data/k", bytes(100), at="n2")
        assert await overtaken(site, target, take_the_space, **headers) == 403
        await site.client.must(404, "GET", "/data/k")

    on_three_nodes(script, tmp_path, quota)


@pytest.mark.deep
@pytest.mark.parametrize("quota", ["bytes_max=100", "bytes_max=1000"], ids=["full", "spacious"])
@pytest.mark.parametrize("is_conditional", [False, True], ids=["plain", "conditional"])
def test_an_overwrite_that_another_has_overtaken_depends_only_on_its_own_condition(
    quota: str, is_conditional: bool, tmp_path: Path
) -> None:
    async def script(site: IncidentSite) -> None:
        async def overwrite() -> None:
            await site.client.must(200, "PUT", "/data/k", b"o" * 100, at="n2")

        first = await site.client.must(200, "PUT", "/data/k", bytes(100), at="n2")
        headers = {"if_match": first.headers[b"etag"].decode()} if is_conditional else {}
        assert await overtaken(site, "/data/k", overwrite, **headers) == (412 if is_conditional else 200)
        assert (await site.client.must(200, "GET", "/data/k")).body == (b"o" if is_conditional else b"n") * 100

    on_three_nodes(script, tmp_path, quota)


def test_a_full_bucket_accepts_concurrent_overwrites_of_one_key(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await site.client.must(200, "PUT", "/data/k", bytes(100))
        puts = (site.client.ask("PUT", "/data/k", bytes([fill]) * 100, at=node) for fill in range(4) for node in NODES)
        assert {response.status for response in await asyncio.gather(*puts)} == {200}

    on_three_nodes(script, tmp_path, "bytes_max=100")


@pytest.mark.deep
def test_a_busy_node_changes_the_tally_far_less_often_than_it_writes(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        with patch.object(Share, "_write", autospec=True, side_effect=Share._write) as writes:
            assert [await put(site, "n1", key, 100) for key in range(60)] == [200] * 60
        assert writes.call_count <= 15

    on_three_nodes(script, tmp_path, "bytes_max=1000000")


def test_a_new_quota_admits_nothing_until_the_bucket_is_measured(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        with patch.object(Quotas, "_count", side_effect=NoQuorum("the list fails")):
            assert await put(site, "n1", "k", 1) == 503
        assert await put(site, "n1", "k", 100) == 200
        await asyncio.sleep(A_WHILE_S)
        with patch.object(Quotas, "_count", side_effect=NoQuorum("the list fails")):  # n2 relies on that of n1
            assert [await put(site, "n2", size, size) for size in (51, 50)] == [403, 200]

    on_three_nodes(script, tmp_path, "bytes_max=150")


@pytest.mark.parametrize("is_applied", [False, True], ids=["lost", "applied"])
def test_a_claim_that_other_nodes_have_overtaken_is_made_again(is_applied: bool, tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        assert await put(site, "n1", "first", 100) == 200
        await asyncio.sleep(3)
        node, overtaken = site.deployment.runtime("n1").node, list[str]()
        write = node.write

        async def overtake_once(path: str, *arguments: Any, **named: Any) -> Written:
            if overtaken or not path.startswith(QUOTAS_START):
                return await write(path, *arguments, **named)
            overtaken.append(path)
            if is_applied:
                await write(path, *arguments, **named)
            raise OutcomeUnknown("the register no longer records this write")

        with patch.object(node, "write", overtake_once):
            assert [await put(site, "n1", size, size) for size in (900, 1)] == [200, 403]
        assert overtaken

    on_three_nodes(script, tmp_path, "bytes_max=1000")


def test_a_full_bucket_refuses_the_metadata_that_the_iceberg_catalog_writes(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        namespaces, table = (
            "/_/iceberg/v1/data/namespaces",
            b'{"name": "t", "schema": {"type": "struct", "fields": []}}',
        )
        await site.client.must(200, "POST", namespaces, b'{"namespace": ["n"]}', **AS_ROOT)
        response = await site.client.must(403, "POST", f"{namespaces}/n/tables", table, **AS_ROOT)
        assert b"delete objects or old versions" in response.body

    on_three_nodes(script, tmp_path, "bytes_max=10")
