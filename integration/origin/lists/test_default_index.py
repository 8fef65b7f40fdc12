"""The default origin is listed through the index, and no S3 list imports the objects of an origin."""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any, TypeVar
from unittest.mock import AsyncMock, Mock, patch

import pytest

from impl.base.errors import NotReady
from impl.config import recovery
from impl.origin.cache.index import terms
from impl.origin.exclusive.eviction.rows import RowEvictor
from impl.origin.exclusive.reading.index_settings import IndexSettings
from impl.origin.exclusive.reading.known import KnownKeys
from impl.origin.exclusive.reading.overlay import Overlay
from impl.origin.exclusive.recovery import discovery
from integration.simulation.scripted import simulated
from tracegen.amberio.cluster.origin.s3 import location
from tracegen.amberio.cluster.scripting import completion, texts
from tracegen.amberio.scenarios.scenario import KEY_PREFIX, OriginShape
from tracegen.amberio.targets.incidents.origin import ONE
from tracegen.amberio.targets.incidents.site import A_WHILE_S, IncidentSite
from tracegen.core.cluster import ExistingObject

pytestmark = pytest.mark.gate

KEYS = ["a", "b", "folder/c", "folder/d"]
OBJECTS, VERSIONS = "list-type=2", "versions"
FORGETTING_S = 30.0
"""A time in which a shipment is finalized, and its register is evicted or its tombstone is collected."""
EVICTING = {"archive": {"evict": True}, "cache": {"size_bytes": 2**16}, "advanced": {"cache_metadata_bytes_min": 1}}

T = TypeVar("T")


def play(home: Path, script: Callable[[IncidentSite], Awaitable[T]], mode: str = "write_through") -> T:
    """Return the result of a script on one node, whose default origin has had `KEYS` in `photos` from the start."""

    async def main(site: IncidentSite) -> T:
        hold(site, *KEYS)
        await asyncio.sleep(1)
        await site.operator.reconfigure({"init_scan": {"enabled": True}})
        await asyncio.sleep(A_WHILE_S)
        return await script(site)

    return simulated(main, home, replace(ONE, tombstone_grace_s=2.0), OriginShape("s3", mode, request_lifetime_s=3))


def hold(site: IncidentSite, *keys: str) -> None:
    site.origin.hold([ExistingObject(f"{KEY_PREFIX}photos/{key}", b"body", "text/plain") for key in keys])


async def listed(site: IncidentSite, query: str = OBJECTS, field: str = "Key", bucket: str = "photos") -> list[str]:
    return texts(await site.client.must(200, "GET", f"/{bucket}?{query}"), field)


async def cost(site: IncidentSite, query: str, bucket: str = "photos") -> tuple[list[str], Counter[str], float]:
    """Return the keys of a list, its requests to the origin, and its updates of registers."""
    site.origin.requests.clear()
    steps = site.deployment.metric("steps_total")
    keys = await listed(site, query, bucket=bucket)
    return keys, +site.origin.requests, site.deployment.metric("steps_total") - steps


def has_register(site: IncidentSite, path: str) -> bool:
    return bool(site.deployment.rows("n1").get(path))


async def term(site: IncidentSite) -> int:
    head = await site.deployment.runtime("n1").node.head(terms.PATH)
    return head.generation if head else 0


async def evict_registers(site: IncidentSite, path: str) -> None:
    """Write so much metadata to another bucket that the register of a path is evicted."""
    await asyncio.sleep(FORGETTING_S)
    for number in range(24):
        await site.client.must(201, "PUT", f"other/{number}", b"")
    await asyncio.sleep(FORGETTING_S)
    assert not has_register(site, path)


def test_lists_of_the_default_origin_import_nothing_and_a_repeated_one_is_cached(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        await listed(site, f"{OBJECTS}&prefix=z")  # The first use of the index writes its term and settings.
        assert await cost(site, OBJECTS) == (KEYS, {"list_objects": 1}, 0)
        assert await cost(site, OBJECTS) == (KEYS, {}, 0)
        assert await cost(site, f"{OBJECTS}&start-after=a&max-keys=2") == (KEYS[1:3], {}, 0)
        assert await cost(site, f"{OBJECTS}&delimiter=/") == (KEYS[:2], {}, 0)
        assert await cost(site, VERSIONS) == (KEYS, {"list_objects": 1}, 0)

    play(tmp_path, script)


def test_a_list_of_versions_imports_nothing_from_an_attached_origin(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> None:
        site.origin.hold([ExistingObject(f"own/{key}", b"body", "text/plain") for key in KEYS])
        await site.operator.attach("own", **location("own/"), mode="write_back")
        await site.operator.await_transfer("own")
        assert await cost(site, VERSIONS, "own") == (KEYS, {"list_objects": 1}, 0)
        await site.client.must(200, "HEAD", "/own/a")
        for field in ("VersionId", "IsLatest", "ETag", "Size", "StorageClass"):
            imported, *others = await listed(site, VERSIONS, field, "own")
            assert others == [imported] * 3

    play(tmp_path, script)


def test_a_key_that_a_list_of_versions_has_shown_is_no_longer_missing(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await listed(site)
        hold(site, "new")
        assert await listed(site, VERSIONS) == [*KEYS, "new"]
        return await listed(site)

    assert play(tmp_path, script) == [*KEYS, "new"]


def test_a_missing_key_is_looked_up_once_for_the_cluster_and_a_list_alone_does_not_prove_it(tmp_path: Path) -> None:
    async def requests_of_a_miss(site: IncidentSite) -> int:
        await site.operator.reconfigure({})
        await asyncio.sleep(2)
        site.origin.requests.clear()
        await site.client.must(404, "GET", "/photos/missing")
        return site.origin.requests["get_object"]

    async def script(site: IncidentSite) -> list[int]:
        await listed(site)
        return [await requests_of_a_miss(site), await requests_of_a_miss(site)]

    assert play(tmp_path, script) == [1, 0]


def test_the_index_learns_of_writes_and_deletes_before_their_registers_are_forgotten(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.operator.reconfigure(EVICTING)
        await listed(site)
        await site.client.must(204, "DELETE", "/photos/a")
        await site.client.must(200, "PUT", "/photos/new", b"new")
        await evict_registers(site, "photos/new")
        assert not has_register(site, "photos/a")
        site.origin.faults.outage = "refuses"
        await site.client.must(404, "GET", "/photos/a")
        return await listed(site)

    assert play(tmp_path, script) == [*KEYS[1:], "new"]


@pytest.mark.parametrize(("owner", "read"), [(KnownKeys, "page"), (Overlay, "_registers")])
def test_a_register_may_be_forgotten_after_either_read_of_a_list(owner: type, read: str, tmp_path: Path) -> None:
    original = getattr(owner, read)

    async def read_and_pause(*arguments: object) -> object:
        result = await original(*arguments)
        await asyncio.sleep(FORGETTING_S)
        return result

    async def script(site: IncidentSite) -> list[str]:
        await listed(site)
        await site.client.must(204, "DELETE", "/photos/a")
        site.client.timeout_s = 10 * FORGETTING_S
        with patch.object(owner, read, read_and_pause):
            keys = await listed(site)
        assert not has_register(site, "photos/a")
        return keys

    assert play(tmp_path, script) == KEYS[1:]


@pytest.mark.parametrize("failing", ["overrule", "run"])
def test_changed_settings_end_the_term_whichever_step_fails_at_first(failing: str) -> None:
    register, done = Mock(etag="of other settings"), list[str]()

    async def step(name: str, *arguments: Any) -> None:
        if name == failing and not failures:
            failures.append(name)
            raise NotReady("no quorum")
        done.append(name)
        register.etag = arguments[1].etag if name == "run" else register.etag

    failures: list[str] = []
    index = Mock(term=AsyncMock(), overrule=partial(step, "overrule"))
    reader, coordinator = Mock(head=AsyncMock(return_value=register)), Mock(run=partial(step, "run"))
    settings = IndexSettings(Mock(), None, index, reader, coordinator)
    with pytest.raises(NotReady):
        asyncio.run(settings.confirm())
    asyncio.run(settings.confirm())
    assert set(done) == {"overrule", "run"}


def test_the_index_learns_of_a_delete_that_was_not_shipped(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await listed(site)
        await site.client.must(204, "DELETE", "/photos/a")
        del site.origin.fake_bucket.objects[f"{KEY_PREFIX}photos/a"]
        await asyncio.sleep(FORGETTING_S)
        assert not has_register(site, "photos/a")
        return await listed(site)

    assert play(tmp_path, script, mode="none") == KEYS[1:]


def test_only_a_change_of_the_settings_ends_the_term(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.client.must(200, "PUT", "/photos/gone", b"body")
        await listed(site)
        await site.operator.reconfigure({})
        assert (await listed(site), await term(site)) == ([*KEYS, "gone"], 1)
        await site.operator.reconfigure({"init_scan": {"enabled": False}})
        await site.client.must(204, "DELETE", "/photos/gone")
        await asyncio.sleep(FORGETTING_S)
        assert not has_register(site, "photos/gone")
        await site.operator.reconfigure({"init_scan": {"enabled": True}})
        return await listed(site)

    assert play(tmp_path, script) == KEYS


def test_a_deleted_object_does_not_return_when_its_bucket_returns_to_the_default_origin(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> list[str]:
        await site.client.create("back")
        await site.client.must(200, "PUT", "/back/gone", b"body")
        await listed(site, bucket="back")
        await site.client.must(204, "DELETE", "/back/gone")
        await site.operator.attach("back", **location("own/"), mode="shared")
        await asyncio.sleep(FORGETTING_S)
        assert not has_register(site, "back/gone")
        await site.operator.call("admin:DetachOrigin", bucket="back")
        return await listed(site, bucket="back")

    assert play(tmp_path, script) == []


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_an_evicted_object_is_listed_as_it_was_written(is_upgraded: bool, tmp_path: Path) -> None:
    """A small multipart upload is shipped in one PUT, so the origin lists another ETag."""

    async def script(site: IncidentSite) -> None:
        await site.operator.reconfigure(EVICTING)
        (upload,) = texts(await site.client.must(200, "POST", "/photos/parts?uploads"), "UploadId")
        part = await site.client.must(200, "PUT", f"/photos/parts?uploadId={upload}&partNumber=1", b"part")
        parts = completion([(1, part.headers[b"etag"].decode())])
        await site.client.must(200, "POST", f"/photos/parts?uploadId={upload}", parts.encode())
        before = await listed(site, field="ETag")
        await evict_registers(site, "photos/parts")
        assert await listed(site, VERSIONS, "ETag") == before

    with ExitStack() as earlier_release:
        if is_upgraded:
            earlier_release.enter_context(patch.object(discovery, "RECORDS_OPAQUE", "discovered"))
            earlier_release.enter_context(patch.object(RowEvictor, "_record_opaque_entry"))
        play(tmp_path, script)


def test_a_recovered_site_does_not_list_what_other_writers_have_in_its_default_origin(tmp_path: Path) -> None:
    async def script(site: IncidentSite) -> tuple[list[str], ...]:
        hold(site, *KEYS)
        await site.operator.reconfigure({"recovery": {"enabled": True}})
        await site.client.create("photos")
        await site.client.must(200, "PUT", "/photos/ours", b"body")
        await site.operator.call("admin:SaveCheckpoint")
        await site.deployment.lose_site()
        await site.operator.recover_site("")
        await site.operator.await_health("n1")
        await site.operator.reconfigure({"site": {"recovered_ms": 1}})
        return await listed(site), await listed(site), await listed(site, VERSIONS)

    with patch.object(recovery, "CLOCK_SKEW_MS_MAX", 0):  # Their times do not suggest that a predecessor wrote them.
        assert simulated(script, tmp_path, ONE, OriginShape("s3", "write_through")) == (["ours"],) * 3
