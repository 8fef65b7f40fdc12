"""Buckets that are attached to a bucket in moto, with clients for both."""

import json
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import Any

from botocore.exceptions import ClientError

from impl.origin.definition import SITE_START
from integration.support.cluster import Nodes, Reply, wait_until
from integration.support.moto_server import Moto
from integration.support.names import unique_name

ORIGIN_SECRET = "the-secret-of-the-origin"


@dataclass
class BucketClient:
    """A boto3 client whose calls go to one bucket, such as `client.head_object(Key="k")`."""

    s3: Any
    bucket: str

    def __getattr__(self, operation: str) -> Any:
        return lambda **given: getattr(self.s3, operation)(Bucket=self.bucket, **given)

    def put(self, key: str, body: bytes = b"", **given: object) -> str:
        """Returns the ETag."""
        return str(self.put_object(Key=key, Body=body, **given)["ETag"])

    def get(self, key: str, **given: object) -> bytes | None:
        """None if there is no such key."""
        try:
            return bytes(self.get_object(Key=key, **given)["Body"].read())
        except ClientError as error:
            if error.response["Error"]["Code"] != "NoSuchKey":
                raise
            return None

    def listed(self, **given: object) -> list[str]:
        """All keys; at an origin, without its fence, checkpoint and deletion notes, and the records of labels."""
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket, **given)
        keys = [item["Key"] for page in pages for item in page.get("Contents", ())]
        folders = SITE_START, ".amberio/deleted/", ".amberio/labels/"
        return [key for key in keys if not any(folder in key for folder in folders)]


@dataclass
class Attached:
    """The bucket `name` of a cluster with the preset ADMINISTERED, and a direct client of its origin."""

    nodes: Nodes
    name: str
    origin: BucketClient

    @cached_property
    def clients(self) -> list[BucketClient]:
        """One for each node, with the root key."""
        return [BucketClient(self.nodes.client(node, "AKIAROOT"), self.name) for node in self.nodes.names]

    def ask(self, line: str, by: str = "root", **fields: object) -> Reply:
        """A request to the admin API about the bucket, such as `POST cache/evict`."""
        method, path = line.split()
        body = json.dumps(fields).encode() if fields else None
        return self.nodes.request(f"{method} /_admin/v1/buckets/{self.name}/{path}", body, by)

    def admin(self, line: str, **fields: Any) -> Any:
        """The result of such a request, which must succeed."""
        reply = self.ask(line, **fields)
        assert reply.status == 200, reply
        return reply.json

    def index(self) -> list[Any]:
        """The records of all nodes about the objects of an exclusive bucket."""
        line = f"GET /_/api/v1/archive/index?prefix={self.name}/&limit=1000"
        return [item for node in self.nodes.names for item in self.nodes.request(line, at=node).json["items"]]

    def evict_all(self) -> None:
        """Returns once only the origin has the bodies that were written here, of which none may be empty."""

        def is_evicted() -> bool:
            self.admin("POST cache/evict", prefix="")
            return all(item["ranges"] and not any(part["is_here"] for part in item["ranges"]) for item in self.index())

        wait_until(is_evicted)

    def evict_versions(self) -> None:
        """The same for a bucket with versions, of which that index shows only the current ones."""
        wait_until(lambda: self.admin("POST cache/evict", prefix="") and not self.admin("GET cache")["cached_bytes"])

    def settings(self, prefix: str = "") -> dict[str, Any]:
        """What attaches it."""
        return {
            "url": f"s3://{self.origin.bucket}/{prefix}",
            "endpoint_url": self.origin.s3.meta.endpoint_url,
            "access_key_id": "key",
            "secret_access_key": ORIGIN_SECRET,
            "ttl_s": 3600,
            "accepts_ignored_conditions": True,  # moto ignores If-Match when it completes an upload
        }


def unattached(nodes: Nodes, moto: Moto) -> Attached:
    """A new bucket in moto, and an unused name in the cluster."""
    name = unique_name("edge-")
    origin = BucketClient(moto.client, name.replace("edge", "cloud"))
    origin.create_bucket()
    return Attached(nodes, name, origin)


def attached(nodes: Nodes, moto: Moto, prefix: str = "", **settings: object) -> Attached:
    """The same, attached; moto's counters start after that."""
    bucket = unattached(nodes, moto)
    bucket.admin("PUT origin", **bucket.settings(prefix) | settings)
    moto.reset()
    return bucket


def refusal(call: Any, *arguments: object, **given: object) -> tuple[int, str]:
    """The status and code of a call that must fail."""
    try:
        result = call(*arguments, **given)
    except ClientError as error:
        return error.response["ResponseMetadata"]["HTTPStatusCode"], error.response["Error"]["Code"]
    raise AssertionError(f"it was not refused: {result!r:.200}")


def cache_bytes(nodes: Nodes, node: str = "n1") -> int:
    """The size of the files with a node's pages and entries."""
    size_bytes = 0
    for file in (*nodes.disk(node).glob("cache-*"), *nodes.disk(node).glob("cache-*/*/*")):
        with suppress(FileNotFoundError):
            size_bytes += file.stat().st_size
    return size_bytes
