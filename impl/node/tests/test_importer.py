"""The import resumes where it stopped, whatever the archive does meanwhile, and overwrites nothing."""

import asyncio
from collections.abc import Callable
from typing import Any, Final, cast
from unittest.mock import Mock

from impl.archive.interface import Archive, ArchivedObject, ArchiveEntry, ArchivePage
from impl.archive.tests.rig import Clock
from impl.config.tiers import ArchiveSettings, ScanSettings
from impl.errors import ArchiveUnavailable, NotInArchive
from impl.model import NO_BALLOT, Head, ReplicaSet
from impl.node.cache.importer import PROGRESS_PATH, Importer, ImportProgress, OnBucket, no_bucket
from impl.node.cache.tier import ArchiveTier
from impl.node.coordinator.coordinator import Chosen
from impl.node.tests.rig import context_of, seen_by
from impl.protocol.change import Change, Condition, apply

WAIT_S: Final = 20.0
KEYS: Final = tuple(f"bucket/{number:02}" for number in range(25))
PAGE_SIZE: Final = 10


class Cluster:
    """Registers in a dict; changes are applied as if chosen by a quorum."""

    def __init__(self) -> None:
        self.heads: dict[str, Head] = {}

    async def head(self, path: str) -> Head | None:
        return self.heads.get(path)

    async def run(self, path: str, change: Change) -> Chosen:
        found = self.heads.get(path)
        result = apply(change, found)
        if result.head is not None:
            self.heads[path] = result.head
        return Chosen(result, result.outcome, found, 1, NO_BALLOT, "")

    def first_live(self, nodes: tuple[str, ...]) -> str:
        return nodes[0]


class Bucket:
    """The archive's objects from before the cluster; `before` is called with each request, and may raise."""

    def __init__(self, before: Callable[[str], None] = lambda _: None) -> None:
        self._before = before

    async def list(self, prefix: str, token: str | None, limit: int) -> ArchivePage:
        self._before("list")
        first = int(token or 0)
        last = min(first + limit, len(KEYS))
        listed = tuple(ArchiveEntry(key, 1, f"etag of {key}", 0) for key in KEYS[first:last])
        return ArchivePage(listed, str(last) if last < len(KEYS) else None)

    async def head(self, key: str) -> ArchivedObject:
        self._before(key)
        if key not in KEYS:
            raise NotInArchive(key)
        return ArchivedObject(key, 1, f"etag of {key}", 0, "text/plain", {}, None)


def importer_of(cluster: Cluster, tier: ArchiveTier, page_size: int, on_bucket: OnBucket = no_bucket) -> Importer:
    """An importer into these registers."""
    of_cluster: Any = cluster
    return Importer(
        context_of(topology=seen_by("n1", ReplicaSet(("n1",), 1)), liveness=of_cluster, clock=Clock()),
        tier,
        of_cluster,
        of_cluster,
        scan=ScanSettings(enabled=True, page_size=page_size),
        on_bucket=on_bucket,
    )


async def imported(cluster: Cluster, bucket: Bucket) -> Importer:
    """Run an importer to its end, and close it."""
    tier = ArchiveTier("o", cast(Archive, bucket), ArchiveSettings(kind="s3", mode="write_back"), Mock())
    importer = importer_of(cluster, tier, PAGE_SIZE)
    importer.start()
    try:
        async with asyncio.timeout(WAIT_S):
            while not importer.progress.is_done:  # noqa: ASYNC110
                await asyncio.sleep(0)
    finally:
        await importer.close()
    return importer


def test_every_object_becomes_a_head_but_where_something_was_written_already() -> None:
    cluster = Cluster()
    change = Change("put", "w", Condition(), "ours", 3, "text/plain", 0, b"new")
    asyncio.run(cluster.run(KEYS[7], change))
    importer = asyncio.run(imported(cluster, Bucket()))
    assert cluster.heads.keys() == {*KEYS, PROGRESS_PATH}
    assert {path for path, head in cluster.heads.items() if head.is_imported} == set(KEYS) - {KEYS[7]}
    assert cluster.heads[KEYS[7]].etag == "ours" and importer.progress.imported == len(KEYS)


def test_an_archive_that_fails_in_the_midst_of_a_page_only_delays_the_import() -> None:
    failing = ["list", KEYS[3], KEYS[4], KEYS[3], KEYS[24]]

    def fail(asked: str) -> None:
        if asked in failing:
            failing.remove(asked)
            raise ArchiveUnavailable("for a while")

    cluster = Cluster()
    asyncio.run(imported(cluster, Bucket(fail)))
    assert not failing and cluster.heads.keys() == {*KEYS, PROGRESS_PATH}


def test_an_error_that_nobody_expects_only_delays_the_import_too() -> None:
    failing = [KEYS[3]]

    def fail(asked: str) -> None:
        if asked in failing:
            failing.remove(asked)
            raise ZeroDivisionError("a bug")

    cluster = Cluster()
    asyncio.run(imported(cluster, Bucket(fail)))
    assert cluster.heads.keys() == {*KEYS, PROGRESS_PATH}


def test_a_node_goes_on_from_the_page_that_another_came_to() -> None:
    cluster, asked = Cluster(), list[str]()

    def stop(key: str) -> None:
        asked.append(key)
        if key == KEYS[14]:
            raise ArchiveUnavailable("for good")

    async def scenario() -> None:
        first = asyncio.ensure_future(imported(cluster, Bucket(stop)))
        while KEYS[14] not in asked:  # noqa: ASYNC110
            await asyncio.sleep(0)
        first.cancel()
        await asyncio.wait((first,))
        asked.clear()
        await imported(cluster, Bucket(asked.append))

    asyncio.run(scenario())
    assert not set(KEYS[:PAGE_SIZE]) & set(asked), "what is done is not looked at again"
    assert cluster.heads.keys() == {*KEYS, PROGRESS_PATH}


def test_an_object_that_is_deleted_while_it_is_looked_for_is_deleted_and_not_unheard_of() -> None:
    cluster = Cluster()

    def delete(key: str) -> None:
        tombstone = apply(Change("delete", "d"), apply(Change("put", "w", etag="e", body=b""), None).head).head
        assert tombstone is not None
        cluster.heads[key] = tombstone
        raise NotInArchive(key)

    tier = ArchiveTier("o", cast(Archive, Bucket(delete)), ArchiveSettings(kind="s3", mode="write_back"), Mock())
    head = asyncio.run(importer_of(cluster, tier, PAGE_SIZE).head_or_import(KEYS[0]))
    assert head is not None and head.deleted


def test_an_object_is_found_if_the_import_ends_while_its_head_is_read() -> None:
    class Overtaken(Cluster):
        async def head(self, path: str) -> Head | None:
            importer.progress = ImportProgress(is_done=True)
            return await super().head(path)

    tier = ArchiveTier("o", cast(Archive, Bucket()), ArchiveSettings(kind="s3", mode="write_back"), Mock())
    importer = importer_of(Overtaken(), tier, PAGE_SIZE)
    assert asyncio.run(importer.head_or_import(KEYS[0])) is not None


def test_a_prefix_of_the_archive_is_taken_until_the_import_is_done() -> None:
    """Or a tenant could create a bucket over objects that have yet to arrive."""
    tier = ArchiveTier("o", cast(Archive, Bucket()), ArchiveSettings(kind="s3", mode="write_back"), Mock())
    importers = importer_of(Cluster(), tier, PAGE_SIZE), asyncio.run(imported(Cluster(), Bucket()))
    assert [asyncio.run(importer.may_import(KEYS[0])) for importer in importers] == [True, False]
