"""Clusters that origin to a moto bucket, and what any S3 client sees in it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from botocore.exceptions import ClientError

from integration.support.cluster import Nodes, wait_until
from integration.support.moto_server import Moto


@dataclass
class TieredNodes(Nodes):
    """A cluster that ships to a moto bucket."""

    endpoint: str = ""
    bucket: str = ""
    archive: Mapping[str, object] = field(default_factory=dict)

    def sections(self) -> dict[str, object]:
        keys = {"access_key_id": "key", "secret_access_key": "secret"}
        s3 = {"bucket": self.bucket, "endpoint": self.endpoint, "allow_http": True, "credentials": keys}
        return {"archive": {"archive_type": "s3", "s3": s3, **self.archive}, "s3": {"anonymous": True}}

    def pending(self, node: str) -> int:
        return int(self.ask(node, "GET", "/_/api/v1/archive").json["pending"])


def tiered(moto: Moto, root: Path, count: int, **archive: object) -> TieredNodes:
    bucket = f"origin-{root.name.lower().replace('_', '-')}"[:60]
    moto.client.create_bucket(Bucket=bucket)
    return TieredNodes(root, count, endpoint=moto.url, bucket=bucket, archive=archive)


def at_origin(moto: Moto, nodes: TieredNodes, path: str) -> Any:
    """What any S3 client reads in the origin: the body, its type and metadata; None if there is nothing."""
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
