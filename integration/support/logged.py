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
"""So that a test of some seconds is shipped, trimmed, compacted and purged."""


@dataclass
class Logged(Nodes):
    """The log decides the buckets `logged` and `other`. `settings` are added to `log`, and `wal` is `storage.wal`."""

    preset: Preset = presets.CLOSED

    settings: Mapping[str, object] = field(default_factory=dict)
    wal: Mapping[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        log = {"backend": "file", "directory": str(self.root / "log"), "buckets": ["logged", "other"], **BRISK}
        return {"log": log | dict(self.settings), "storage": {"wal": dict(self.wal)}}

    def client(self, node: str = "n1", account: str = "root", **headers: object) -> Any:
        """A boto3 client without retries, which sends `x-amberio-NAME` with each request."""
        key = f"AKIA{account.upper()}"
        client = super().client(node, key)

        def add(request: Any, **_: object) -> None:
            for name, value in headers.items():
                request.headers[f"x-amberio-{name.replace('_', '-')}"] = str(value)

        client.meta.events.register("before-sign.s3", add)
        return client

    def status(self, at: str = "n1") -> Any:
        """What `amberio log status` shows."""
        return self.request("GET /_admin/v1/log", at=at).json

    def await_shipped(self, at: str = "n1") -> None:
        """Wait until the origin has all entries, and the log none."""
        wait_until(lambda: (status := self.status(at)).get("last", -1) == status.get("trimmed"))

    def write_run(self) -> None:
        """Make the nodes' directory a run that `checker verify` can check by its `log.ndjson`."""
        (self.root / "run.json").write_text(
            json.dumps({"manifest": "spec/logtiering/manifest.toml", "traces_only": True})
        )


@contextmanager
def log_in_etcd(directory: Path) -> Iterator[dict[str, object]]:
    """Run an etcd, and yield the `settings` of nodes that have their log there."""
    with etcd_server(directory) as etcd:
        yield {"backend": "etcd", "etcd": {"endpoints": list(etcd.endpoints), "maintain": True}}


def seq_of(response: Any) -> int:
    """The sequence number in an answer to boto3."""
    return int(response["ResponseMetadata"]["HTTPHeaders"]["x-amberio-seq"])


def contents(client: Any, bucket: str = "logged") -> dict[str, bytes]:
    """All objects of a bucket, listed in small pages."""
    pages = client.get_paginator("list_objects_v2").paginate(Bucket=bucket, PaginationConfig={"PageSize": 7})
    keys = [each["Key"] for page in pages for each in page.get("Contents", ())]
    assert keys == sorted(set(keys))
    return {key: client.get_object(Bucket=bucket, Key=key)["Body"].read() for key in keys}
