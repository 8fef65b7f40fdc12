"""Context managers that open each kind of origin (external storage) in the same way, for this folder's tests."""

import asyncio
import itertools
import os
import random
import tempfile
from collections.abc import Callable, Coroutine, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, TypeVar

from impl.base.environment import RealClock, RealDisk, RealRandom
from impl.base.errors import OriginUnavailable
from impl.origin.definition.origin import AccessKey, Location, Origin
from impl.origin.remote.bucket.interface import OriginBucket, OriginCondition
from impl.origin.remote.bucket.remote import RemoteBucket
from impl.origin.remote.bucket.retries import OriginLimits
from impl.origin.remote.bucket.s3 import S3Bucket
from impl.origin.remote.bucket.tests.rig import in_tree, open_directory
from impl.origin.remote.bucket.tree import DirectoryTree, ObjectMetadata
from impl.origin.remote.connector import Connector
from impl.origin.remote.environment import origin_environment
from integration.support.cluster import Nodes
from integration.support.moto_server import Moto
from integration.support.presets import KEYS
from tracegen.amberio.cluster.sim.environment import SimClock
from tracegen.amberio.cluster.sim.origin import BucketFaults, SimBucket
from tracegen.amberio.cluster.sim.transport import open_bucket
from tracegen.backends.sim.loop import SimLoop

Result = TypeVar("Result")
PART_BYTES = 64
LIMITS = OriginLimits(part_bytes=PART_BYTES)
PERSISTENT = OriginLimits(part_bytes=PART_BYTES, attempts_max=3, retry_budget=10_000, attempt_s=5)
IMPATIENT = replace(PERSISTENT, backoff_s=0.0)
TROUBLE = BucketFaults(throttle=0.1, fail=0.1, lose=0.15, slow_s=0.2)
MEMORY = Path("/dev/shm")
QUICK = MEMORY if os.access(MEMORY, os.W_OK) else None

_buckets = itertools.count(1)


@dataclass(frozen=True)
class Opened:
    """An open origin for a test, with its known limitations.

    Attributes:
        run: A function that runs a coroutine to completion on the origin's event loop.
        is_troubled: Whether calls may raise `OriginUnavailable` or `OriginThrottled`.
        can_replace_parts_if_match: Whether completing a multipart upload honours If-Match. S3 does, but Moto does not.
        can_have_any_key: Whether all keys work. Moto fails on keys that XML cannot represent.
    """

    origin_bucket: OriginBucket
    run: Callable[[Coroutine[Any, Any, Result]], Result]
    is_troubled: bool = False
    can_replace_parts_if_match: bool = True
    can_have_any_key: bool = True


@contextmanager
def in_directory() -> Iterator[Opened]:
    with tempfile.TemporaryDirectory(dir=QUICK) as root, asyncio.Runner() as runner:
        origin_bucket = open_directory(Path(root), LIMITS)
        yield Opened(origin_bucket, runner.run)
        runner.run(origin_bucket.close())


class Forgetful(DirectoryTree):
    """A directory store that simulates lost responses, so that the origin's client has to repeat writes.

    Every other commit or delete is executed, and then raises `OriginUnavailable`.
    """

    def __init__(self, root: Path) -> None:
        super().__init__(root, RealDisk(), RealRandom())
        self._writes = 0

    def commit(self, about: ObjectMetadata, condition: OriginCondition) -> None:
        super().commit(about, condition)
        self._forget()

    def delete(self, key: str, if_match: str | None) -> None:
        super().delete(key, if_match)
        self._forget()

    def _forget(self) -> None:
        self._writes += 1
        if self._writes % 2:
            raise OriginUnavailable("the answer is lost")


@contextmanager
def in_forgetful_directory() -> Iterator[Opened]:
    with tempfile.TemporaryDirectory(dir=QUICK) as root, asyncio.Runner() as runner:
        tree = Forgetful(Path(root))
        tree.open()
        origin_bucket = in_tree(tree, IMPATIENT)
        yield Opened(origin_bucket, runner.run, is_troubled=True)
        runner.run(origin_bucket.close())


@contextmanager
def simulated(faults: BucketFaults | None = None, limits: OriginLimits = LIMITS, seed: int = 0) -> Iterator[Opened]:
    loop = SimLoop()
    bucket = SimBucket(loop, random.Random(seed))
    origin_bucket = open_bucket(bucket, "n1", SimClock(loop), random.Random(seed), limits)
    asyncio.set_event_loop(loop)
    try:
        if faults is not None:
            bucket.faults = faults
        yield Opened(origin_bucket, loop.run_until_complete, is_troubled=faults is not None)
        assert not loop.errors
    finally:
        asyncio.set_event_loop(None)
        loop.let_go()


@contextmanager
def in_s3(moto: Moto, limits: OriginLimits = LIMITS) -> Iterator[Opened]:
    with asyncio.Runner() as runner:
        origin_bucket = runner.run(open_moto(moto, limits))
        yield Opened(origin_bucket, runner.run, can_replace_parts_if_match=False, can_have_any_key=False)
        runner.run(origin_bucket.close())


@contextmanager
def in_own_server(nodes: Nodes) -> Iterator[Opened]:
    """Create a bucket in an Amberio cluster, and yield it as an origin that accepts every key that S3 allows."""
    name = f"bucket-{next(_buckets)}"
    nodes.client().create_bucket(Bucket=name)
    url, key = f"http://127.0.0.1:{nodes.ports['n1']}", AccessKey("AKIAALICE", KEYS["AKIAALICE"])
    with asyncio.Runner() as runner:
        origin_bucket = open_s3(url, name, OriginLimits(), key)  # no part is below 5 MiB there
        yield Opened(origin_bucket, runner.run)
        runner.run(origin_bucket.close())


async def open_moto(moto: Moto, limits: OriginLimits = LIMITS) -> RemoteBucket:
    """Create a bucket in Moto, and open it as an origin."""
    name = f"bucket-{next(_buckets)}"
    await asyncio.to_thread(moto.client.create_bucket, Bucket=name)
    return open_s3(moto.url, name, limits)


def bucket_of(origin_bucket: RemoteBucket) -> str:
    """Return the name of the S3 bucket behind an origin."""
    bucket = origin_bucket._bucket
    assert isinstance(bucket, S3Bucket)
    return bucket._location.bucket


def open_s3(endpoint: str, bucket: str, limits: OriginLimits, key: AccessKey | None = None) -> RemoteBucket:
    """Open an existing bucket at an S3 endpoint as an origin. Closing the origin also closes its connections."""
    connector = Connector(replace(origin_environment(), limits=limits), RealClock(), RealRandom())
    origin = Origin("", Location(bucket, endpoint_url=endpoint), "configuration")
    origin_bucket = connector.open(origin, key or AccessKey("key", "secret"))
    origin_bucket._bucket.close = connector.close
    return origin_bucket


KINDS = ("directory", "forgetful directory", "simulated", "troubled", "s3")


@contextmanager
def opened(kind: str, moto: Moto) -> Iterator[Opened]:
    """Yield an empty origin of one of the `KINDS`, and close it on exit."""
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
