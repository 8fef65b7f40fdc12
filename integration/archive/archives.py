"""Every kind of archive, opened in the same way for the tests in this folder."""

import asyncio
import itertools
import os
import random
import tempfile
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

from impl.base.environment import RealClock, RealDisk, RealRandom
from impl.base.errors import ArchiveUnavailable
from impl.config.tiers import S3ArchiveSettings
from impl.origin.bucket.directory import DirectoryBucket, open_directory
from impl.origin.bucket.interface import Archive, ArchiveCondition
from impl.origin.bucket.remote import RemoteArchive
from impl.origin.bucket.retries import ArchiveLimits
from impl.origin.bucket.s3 import S3Bucket, open_s3
from impl.origin.bucket.tree import ArchiveTree, ObjectMetadata
from integration.support.cluster import Nodes
from integration.support.moto_server import Moto
from integration.support.presets import KEYS
from tracegen.backends.sim.loop import SimLoop
from tracegen.systems.amberio.sim.archive import BucketFaults, SimBucket
from tracegen.systems.amberio.sim.environment import SimClock, SimRandom

Result = TypeVar("Result")
PART_BYTES = 64
LIMITS = ArchiveLimits(part_bytes=PART_BYTES)
PERSISTENT = ArchiveLimits(part_bytes=PART_BYTES, attempts_max=3, retry_budget=10_000, failures_max=100, attempt_s=5)
IMPATIENT = replace(PERSISTENT, backoff_s=0.0, failures_max=1_000_000)
TROUBLE = BucketFaults(throttle=0.1, fail=0.1, lose=0.15, slow_s=0.2)
MEMORY = Path("/dev/shm")
QUICK = MEMORY if os.access(MEMORY, os.W_OK) else None

_buckets = itertools.count(1)


@dataclass(frozen=True)
class Opened:
    """An archive, and how to run its coroutines.

    `is_troubled`: it may raise ArchiveUnavailable and ArchiveThrottled. `can_replace_parts_if_match`: moto ignores
    If-Match when an upload is completed; S3 does not. `can_have_any_key`: moto fails on keys that XML cannot represent.
    """

    archive: Archive
    run: Callable[[Coroutine[Any, Any, Result]], Result]
    is_troubled: bool = False
    can_replace_parts_if_match: bool = True
    can_have_any_key: bool = True


@contextmanager
def in_directory() -> Iterator[Opened]:
    with tempfile.TemporaryDirectory(dir=QUICK) as root, asyncio.Runner() as runner:
        archive = runner.run(open_directory(Path(root), RealClock(), RealRandom(), LIMITS))
        yield Opened(archive, runner.run)
        runner.run(archive.close())


class Forgetful(ArchiveTree):
    """Every other write is executed, but its answer is lost: the archive repeats it."""

    def __init__(self, root: Path) -> None:
        super().__init__(root, RealDisk(), RealRandom())
        self._writes = 0

    def commit(self, about: ObjectMetadata, condition: ArchiveCondition) -> None:
        super().commit(about, condition)
        self._forget()

    def delete(self, key: str, if_match: str | None) -> None:
        super().delete(key, if_match)
        self._forget()

    def _forget(self) -> None:
        self._writes += 1
        if self._writes % 2:
            raise ArchiveUnavailable("the answer is lost")


@contextmanager
def in_forgetful_directory() -> Iterator[Opened]:
    with tempfile.TemporaryDirectory(dir=QUICK) as root, asyncio.Runner() as runner:
        tree = Forgetful(Path(root))
        tree.open()
        bucket = DirectoryBucket(tree, ThreadPoolExecutor(1), RealClock())
        archive = RemoteArchive(bucket, IMPATIENT, RealClock(), RealRandom())
        yield Opened(archive, runner.run, is_troubled=True)
        runner.run(archive.close())


@contextmanager
def simulated(faults: BucketFaults | None = None, limits: ArchiveLimits = LIMITS, seed: int = 0) -> Iterator[Opened]:
    loop = SimLoop()
    bucket = SimBucket(loop, random.Random(seed))
    archive = RemoteArchive(bucket.access("n1"), limits, SimClock(loop), SimRandom(random.Random(seed)))
    asyncio.set_event_loop(loop)
    try:
        if faults is not None:
            bucket.faults = faults
        yield Opened(archive, loop.run_until_complete, is_troubled=faults is not None)
        assert not loop.errors
    finally:
        asyncio.set_event_loop(None)
        loop.let_go()


@contextmanager
def in_s3(moto: Moto, limits: ArchiveLimits = LIMITS) -> Iterator[Opened]:
    with asyncio.Runner() as runner:
        archive = runner.run(open_moto(moto, limits))
        yield Opened(archive, runner.run, can_replace_parts_if_match=False, can_have_any_key=False)
        runner.run(archive.close())


@contextmanager
def in_own_server(nodes: Nodes) -> Iterator[Opened]:
    """A bucket of another Amberio cluster, which takes every key that S3 allows."""
    name = f"bucket-{next(_buckets)}"
    nodes.client().create_bucket(Bucket=name)
    settings = S3ArchiveSettings(
        name,
        endpoint_url=f"http://127.0.0.1:{nodes.ports['n1']}",
        access_key_id="AKIAALICE",
        secret_access_key=KEYS["AKIAALICE"],
        read_s=30,
    )
    with asyncio.Runner() as runner:
        archive = runner.run(
            open_s3(settings, RealClock(), RealRandom(), ArchiveLimits())
        )  # no part is below 5 MiB there
        yield Opened(archive, runner.run)
        runner.run(archive.close())


async def open_moto(moto: Moto, limits: ArchiveLimits = LIMITS) -> RemoteArchive:
    """Open an archive in a new bucket."""
    name = f"bucket-{next(_buckets)}"
    await asyncio.to_thread(moto.client.create_bucket, Bucket=name)
    return await open_s3(s3_settings(moto, name), RealClock(), RealRandom(), limits)


def bucket_of(archive: RemoteArchive) -> str:
    """The name of an archive's bucket."""
    bucket = archive._bucket
    assert isinstance(bucket, S3Bucket)
    return bucket._name


def s3_settings(moto: Moto, bucket: str) -> S3ArchiveSettings:
    return S3ArchiveSettings(bucket, endpoint_url=moto.url, access_key_id="key", secret_access_key="secret", read_s=30)


KINDS = ("directory", "forgetful directory", "simulated", "troubled", "s3")


@contextmanager
def opened(kind: str, moto: Moto) -> Iterator[Opened]:
    """An empty archive of this kind."""
    with ExitStack() as stack:
        match kind:
            case "directory":
                yield stack.enter_context(in_directory())
            case "forgetful directory":
                yield stack.enter_context(in_forgetful_directory())
            case "simulated":
                yield stack.enter_context(simulated())
            case "troubled":
                yield stack.enter_context(simulated(TROUBLE, PERSISTENT))
            case "s3":
                yield stack.enter_context(in_s3(moto))
