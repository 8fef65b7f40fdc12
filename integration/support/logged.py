"""Real nodes with a log-authoritative tier."""

import json
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from integration.support import presets
from integration.support.cluster import Nodes, wait_until
from integration.support.presets import Preset
from integration.support.registries import etcd_server

BRISK = {"ship_every_s": 0.05, "lease_s": 1, "trim_after_s": 0.1, "fanout": 3, "hot_bytes": 100_000}
"""Log settings under which entries are shipped, trimmed, compacted and purged within a test of a few seconds."""


@dataclass
class Logged(Nodes):
    """A test cluster in which the buckets `logged` and `other` are in the log tier, so a log orders their writes.

    `settings` are merged into the configuration section `log`, and `wal` is the section `storage.wal`.
    """

    preset: Preset = presets.CLOSED

    settings: Mapping[str, object] = field(default_factory=dict)
    wal: Mapping[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        log = {"backend": "file", "directory": str(self.root / "log"), "buckets": ["logged", "other"], **BRISK}
        return {"log": log | dict(self.settings), "storage": {"wal": dict(self.wal)}}

    def client(self, node: str = "n1", account: str = "root", **headers: object) -> Any:
        """Return a boto3 S3 client without retries that sends each keyword argument as an `x-amberio-NAME` header."""
        key = f"AKIA{account.upper()}"
        client = super().client(node, key)

        def add(request: Any, **_: object) -> None:
            for name, value in headers.items():
                request.headers[f"x-amberio-{name.replace('_', '-')}"] = str(value)

        client.meta.events.register("before-sign.s3", add)
        return client

    def status(self, at: str = "n1") -> Any:
        """Return the log's status at a node, as the decoded JSON behind `amberio log status`."""
        return self.request("GET /_admin/v1/log", at=at).json

    def await_shipped(self, at: str = "n1") -> None:
        """Wait until every log entry has been shipped to the origin and trimmed from the log."""
        wait_until(lambda: (status := self.status(at)).get("last", -1) == status.get("trimmed"))

    def write_run(self) -> None:
        """Write a `run.json` into the cluster's directory, so that `checker verify` can check its `log.ndjson`."""
        (self.root / "run.json").write_text(
            json.dumps({"manifest": "spec/logtiering/manifest.toml", "traces_only": True})
        )


@contextmanager
def log_in_etcd(directory: Path) -> Iterator[dict[str, object]]:
    """Run an etcd server, and yield the value of `Logged.settings` that keeps the log in that server."""
    with etcd_server(directory) as etcd:
        yield {"backend": "etcd", "etcd": {"endpoints": list(etcd.endpoints), "maintain": True}}


def seq_of(response: Any) -> int:
    """Return the log sequence number in the `x-amberio-seq` header of a boto3 response."""
    return int(response["ResponseMetadata"]["HTTPHeaders"]["x-amberio-seq"])


def contents(client: Any, bucket: str = "logged") -> dict[str, bytes]:
    """Return the bodies of all objects in a bucket, by key.

    The bucket is listed in small pages, and the listing must be sorted and free of duplicates.
    """
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=bucket, PaginationConfig={"PageSize": 7})
    keys = [each["Key"] for page in pages for each in page.get("Contents", ())]
    assert keys == sorted(set(keys))
    return {key: client.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}
