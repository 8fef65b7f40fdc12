"""Starts real S3 stores, fills their buckets, and attaches these to a cluster."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

from botocore.credentials import Credentials
from botocore.exceptions import ClientError

from integration.support import moto_server, other_stores
from integration.support.attached import Attached, BucketClient
from integration.support.cluster import Nodes, boto_client, wait_until
from integration.support.names import unique_name

KEY_ID, SECRET = "GK" + "0a" * 12, "1b" * 32


@contextmanager
def running_store(name: str, home: Path) -> Iterator[Any]:
    """Run "moto" or a store of `other_stores` in the directory `home`, and yield a boto3 client of it."""
    with ExitStack() as started:
        if name == "moto":
            url = started.enter_context(moto_server.running()).url
        else:
            port = started.enter_context(getattr(other_stores, name)(home, KEY_ID, SECRET))
            url = f"http://127.0.0.1:{port[0] if name == 'seaweedfs' else port}"
        yield boto_client("s3", url, Credentials(KEY_ID, SECRET))


def filled(store: Any, keys: list[str]) -> BucketClient:
    """Return a new bucket of the store with objects below `site/`, whose bodies are their keys without that prefix."""
    (origin := BucketClient(store, unique_name("cloud-"))).create_bucket()

    def is_written(key: str) -> bool:
        with suppress(ClientError):  # SeaweedFS answers 500 until it has created the bucket's volumes.
            return bool(origin.put(f"site/{key}", key.encode()))
        return False

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda key: wait_until(lambda: is_written(key)), keys))
    return origin


def attach(nodes: Nodes, origin: BucketClient, mode: str = "shared") -> Attached:
    bucket = Attached(nodes, unique_name("edge-"), origin)
    bucket.admin(
        "PUT origin", **bucket.settings("site/") | {"access_key_id": KEY_ID, "secret_access_key": SECRET, "mode": mode}
    )
    return bucket


def names(client: BucketClient, operation: str = "list_objects_v2", **query: object) -> list[str]:
    found = []
    for page in client.s3.get_paginator(operation).paginate(Bucket=client.bucket, **query):
        folders = (each["Prefix"] for each in page.get("CommonPrefixes", ()))
        found += sorted((*(each["Key"] for each in page.get("Contents", ())), *folders))
    return found
