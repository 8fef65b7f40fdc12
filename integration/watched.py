"""A cluster with everything that has metrics, whose upkeep runs often, and a workload that touches most of it."""

import json
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from impl.metrics import Family
from impl.tests.moved import moved
from integration.grpc_client import PATIENCE_S, GrpcNodes, credentials

PART_BYTES = 100_000
ROOT_KEY = {"access_key_id": "AKIAROOT", "secret": "root-secret", "token": "root-token-0123456789", "root": True}


@dataclass
class WatchedNodes(GrpcNodes):
    """Nodes with two disks each. They archive all paths except those below `local/`."""

    @property
    def archive(self) -> Path:
        return self.root / "archive"

    def sections(self) -> dict[str, object]:
        self.archive.mkdir(exist_ok=True)
        archive = {
            "archive_type": "directory",
            "directory": {"path": str(self.archive)},
            "mode": "write_back",
            "rules": [{"prefix": "local/", "mode": "none"}],
            "request_life_s": 2,
            "evict_above_bytes": 1,
        }
        often = ("every_s", "parts_every_s", "tombstones_every_s", "tombstone_grace_s")
        healing = dict.fromkeys(often, 0.5) | {"parts_grace_s": 3, "scrub_bytes_per_s": 4 * PART_BYTES}
        sections, keys = super().sections(), self.root / "keys-with-root.yaml"
        if not keys.exists():
            keys.touch(0o600)
            keys.write_text(
                json.dumps({"keys": [*json.loads((self.root / "keys.yaml").read_bytes())["keys"], ROOT_KEY]})
            )
        sections["s3"]["credentials_file"] = str(keys)
        return {**sections, "archive": archive, "healing": healing}

    def node_disks(self, node: str) -> list[dict[str, object]]:
        return [{"path": str(self.disk(node) / name)} for name in ("a", "b")]

    def work(self) -> None:
        """A few requests by S3 and gRPC, of which one fails."""
        client, keys = self.grpc(), credentials("AKIAALICE")
        client.call("CreateBucket", bucket={"name": "bucket"})
        client.call("PutObject", "bucket/large", data=os.urandom(PART_BYTES))
        for method, key, expected in (("GET", "large", 200), ("GET", "missing", 404), ("POST", "new?uploads", 200)):
            assert self.ask("n2", method, f"/bucket/{key}", b"", keys).status == expected

    def use_a_volume(self) -> None:
        """Create a volume, unless it exists, and discard its sector."""
        path, root = "/_admin/v1/volumes/disk", {"Authorization": f"Bearer {ROOT_KEY['token']}"}
        self.ask("n1", "PUT", path, b'{"size_bytes": 512}', root)
        assert self.ask("n1", "POST", f"{path}/delta", b'{"pieces": [{"start": 0, "end": 512}]}', root).status == 200

    def assert_moved(self, *families: Family, by: Callable[[], object] = lambda: None) -> None:
        """Repeat `by` until each family has had a value other than 0 on a running node."""
        still, end_s = {family.name for family in families}, time.monotonic() + PATIENCE_S
        while still:
            assert time.monotonic() < end_s, f"still 0: {sorted(still)}"
            by()
            time.sleep(0.2)
            still = still.difference(*(moved(self.scrape(node)) for node in self._processes))


def watched(root: Path) -> WatchedNodes:
    """Three nodes. Few slots make a pass of the upkeep short."""
    return WatchedNodes(root, 3, replication={"total_slots": 16}, limits={"cache_bytes": 4096})
