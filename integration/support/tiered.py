"""Test clusters whose default origin is a bucket in Moto, and functions that read that bucket directly."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError

from integration.support.cluster import Nodes, wait_until
from integration.support.moto_server import Moto
from integration.support.presets import ADMINISTERED, Preset


@dataclass
class TieredNodes(Nodes):
    """A test cluster that copies its objects to the Moto bucket `bucket` at `endpoint`.

    `archive` holds additional settings for the configuration section of that name.
    """

    preset: Preset = ADMINISTERED
    endpoint: str = ""
    bucket: str = ""
    archive: Mapping[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        keys = {"access_key_id": "key", "secret_access_key": "secret"}
        s3 = {"bucket": self.bucket, "endpoint": self.endpoint, "allow_http": True, "credentials": keys}
        return {"archive": {"archive_type": "s3", "s3": s3, **self.archive}, "s3": {"anonymous": True}}

    def pending(self, node: str) -> int:
        return int(self.shipping(node)["pending"])


def tiered(moto: Moto, root: Path, count: int, **archive: object) -> TieredNodes:
    """Create a bucket in Moto, and return an unstarted cluster that has the bucket as its default origin."""
    bucket = f"origin-{root.name.lower().replace('_', '-')}"[:60]
    moto.client.create_bucket(Bucket=bucket)
    return TieredNodes(root, count, endpoint=moto.url, bucket=bucket, archive=archive)


def at_origin(moto: Moto, nodes: TieredNodes, path: str) -> Any:
    """Read an object directly from the origin, and return (body, content type, metadata), or None if it is absent."""
    try:
        response = moto.client.get_object(Bucket=nodes.bucket, Key=path)
    except ClientError as error:
        if error.response["Error"]["Code"] == "NoSuchKey":
            return None
        raise
    return response["Body"].read(), response["ContentType"], response["Metadata"]


def body_at_origin(moto: Moto, nodes: TieredNodes, path: str) -> bytes | None:
    found = at_origin(moto, nodes, path)
    return None if found is None else bytes(found[0])


def until_shipped(nodes: TieredNodes) -> None:
    wait_until(lambda: not any(nodes.pending(node) for node in nodes.names), "not all is shipped")
