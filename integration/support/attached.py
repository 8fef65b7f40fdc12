"""Test buckets whose origin (external storage) is a bucket in Moto, with clients for both buckets."""

import json
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from botocore.exceptions import ClientError

from impl.origin.definition.origin import SITE_START
from integration.support.cluster import Nodes, Reply, wait_until
from integration.support.moto_server import Moto
from integration.support.names import unique_name

ORIGIN_SECRET = "the-secret-of-the-origin"


@dataclass
class BucketClient:
    """A boto3 client whose calls go to one bucket, such as `client.head_object(Key="k")`."""

    s3: Any
    bucket: str
    around_put: Callable[[], AbstractContextManager[object]] = nullcontext

    def __getattr__(self, operation: str) -> Any:
        return lambda **given: getattr(self.s3, operation)(Bucket=self.bucket, **given)

    def put(self, key: str, body: bytes = b"", **given: object) -> str:
        """Write an object and return its ETag. Keyword arguments are passed to boto3's `put_object`."""
        with self.around_put():
            return str(self.put_object(Key=key, Body=body, **given)["ETag"])

    def get(self, key: str, **given: object) -> bytes | None:
        """Return an object's body, or None if the key does not exist. Other failures raise `ClientError`."""
        try:
            return bytes(self.get_object(Key=key, **given)["Body"].read())
        except ClientError as error:
            if error.response["Error"]["Code"] != "NoSuchKey":
                raise
            return None

    def listed(self, **given: object) -> list[str]:
        """Return the keys from all pages of a listing, without some of Amberio's bookkeeping objects.

        The omitted objects exist only at an origin: the fence, the checkpoint, deletion notes and records of labels.
        """
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket, **given)
        keys = [item["Key"] for page in pages for item in page.get("Contents", ())]
        folders = SITE_START, ".amberio/deleted/", ".amberio/labels/"
        return [key for key in keys if not any(folder in key for folder in folders)]


@dataclass
class Attached:
    """A bucket of a test cluster, together with a client that reaches the bucket's origin directly.

    The cluster must have the preset `ADMINISTERED`.
    """

    nodes: Nodes
    name: str
    origin: BucketClient
    moto: Moto | None = None
    is_shared: bool = False

    @cached_property
    def clients(self) -> list[BucketClient]:
        """The bucket's clients, one for each node, all with the root key."""
        return [
            BucketClient(self.nodes.client(node, "AKIAROOT"), self.name, self._awaiting_head)
            for node in self.nodes.names
        ]

    def ask(self, line: str, by: str = "root", **fields: object) -> Reply:
        """Send an admin API request about this bucket as the account `by`, and return the reply.

        `line` is a method and a path relative to the bucket, such as `POST cache/evict`. `fields` form the JSON body.
        """
        method, path = line.split()
        body = json.dumps(fields).encode() if fields else None
        return self.nodes.request(f"{method} /_admin/v1/buckets/{self.name}/{path}", body, by)

    def admin(self, line: str, **fields: Any) -> Any:
        """Send an admin API request as `ask` does, assert that its status is 200, and return the decoded JSON."""
        reply = self.ask(line, **fields)
        assert reply.status == 200, reply
        if line in ("PUT origin", "DELETE origin"):
            self.is_shared = line == "PUT origin" and fields.get("mode", "shared") == "shared"
        return reply.json

    def pin(self, prefix: str) -> None:
        """Pin a prefix, and wait until all pins of the bucket are ready."""
        self.admin("POST cache/pin", prefix=prefix)
        wait_until(lambda: all(each["is_ready"] for each in self.admin("GET cache")["pins"]))

    def index(self) -> list[Any]:
        """Return this bucket's entries in the archive index of every node, up to 1,000 for each node.

        The entries show which byte ranges of an object are still on the node. The origin must be in an exclusive mode.
        """
        line = f"GET /_/api/v1/archive/index?prefix={self.name}/&limit=1000"
        return [item for node in self.nodes.names for item in self.nodes.request(line, at=node).json["items"]]

    def evict_all(self) -> None:
        """Evict repeatedly until the bodies written through the cluster are stored only at the origin.

        The wait times out if any of these bodies is empty.
        """

        def is_evicted() -> bool:
            self.admin("POST cache/evict", prefix="")
            return all(item["ranges"] and not any(part["is_here"] for part in item["ranges"]) for item in self.index())

        wait_until(is_evicted)

    def evict_versions(self) -> None:
        """Evict repeatedly until the bucket has no cached bytes, including those of older versions.

        Use this instead of `evict_all` for a versioned bucket, because that method checks only current versions.
        """
        wait_until(lambda: self.admin("POST cache/evict", prefix="") and not self.admin("GET cache")["cached_bytes"])

    def settings(self, prefix: str = "") -> dict[str, Any]:
        """Return the body of the `PUT origin` request that attaches this bucket to `prefix` at its origin."""
        return {
            "url": f"s3://{self.origin.bucket}/{prefix}",
            "endpoint_url": self.origin.s3.meta.endpoint_url,
            "access_key_id": "key",
            "secret_access_key": ORIGIN_SECRET,
            "ttl_s": 3600,
            "accepts_ignored_conditions": True,  # moto ignores If-Match when it completes an upload
        }

    @contextmanager
    def _awaiting_head(self) -> Iterator[None]:
        """Make `BucketClient.put` wait for the HEAD that follows a shared PUT, so that tests can count requests."""
        moto, before = self.moto, self.moto.answered_heads if self.moto else 0
        yield
        if moto and self.is_shared:
            wait_until(lambda: moto.answered_heads > before, every_s=0.005)


def unattached(nodes: Nodes, moto: Moto) -> Attached:
    """Create a bucket in Moto and pair it with an unused bucket name, without changing the cluster."""
    name = unique_name("edge-")
    origin = BucketClient(moto.client, name.replace("edge", "cloud"))
    origin.create_bucket()
    return Attached(nodes, name, origin, moto)


def attached(nodes: Nodes, moto: Moto, prefix: str = "", **settings: object) -> Attached:
    """Create a bucket in Moto, attach a new bucket of the cluster to it, and reset Moto's request counters.

    `prefix` is the key prefix at the origin. `settings` override the defaults of `Attached.settings`. The cluster
    does not remember that the origin is empty, so the test may still put objects there.
    """
    bucket = unattached(nodes, moto)
    bucket.admin("PUT origin", **bucket.settings(prefix) | settings)
    if settings.get("mode", "shared") != "shared":
        bucket.admin("POST cache/invalidate", prefix="")
    moto.reset()
    return bucket


def refusal(call: Any, *arguments: object, **given: object) -> tuple[int, str]:
    """Make a boto3 call, assert that the server refuses it, and return the HTTP status and the S3 error code."""
    try:
        result = call(*arguments, **given)
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"], error.response["Error"]["Code"]
    raise AssertionError(f"it was not refused: {result!r:.200}")


def cache_bytes(nodes: Nodes, node: str = "n1") -> int:
    """Return the total size of the files in which a node caches pages and metadata from origins."""
    size_bytes = 0
    for file in (*nodes.disk(node).glob("cache-*"), *nodes.disk(node).glob("cache-*/*/*")):
        with suppress(FileNotFoundError):
            size_bytes += file.stat().st_size
    return size_bytes
