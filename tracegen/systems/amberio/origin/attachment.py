"""Attaches a bucket to the run's S3 through the admin API, on any backend."""

from typing import Final

import msgspec

from tracegen.core.cluster import Cluster
from tracegen.core.errors import HarnessError
from tracegen.systems.amberio.node_config import OPERATOR_TOKEN
from tracegen.systems.amberio.origin.s3 import BUCKET
from tracegen.systems.amberio.scripting import TIMEOUT_S, send_once

ENDPOINT: Final = "http://127.0.0.1:9"
"""Nothing listens there. Each node has its own route to the origin, as its HTTP proxy."""


async def attach(cluster: Cluster, bucket: str, prefix: str, **settings: object) -> None:
    """Attach `bucket` to the keys below `prefix`, with further `settings` of the admin API. Raises HarnessError."""
    body = msgspec.json.encode({"url": f"s3://{BUCKET}/{prefix}", "endpoint_url": ENDPOINT, **settings})
    target, headers = f"/_admin/v1/buckets/{bucket}/origin", {"authorization": f"Bearer {OPERATOR_TOKEN}"}
    response = await send_once(cluster, cluster.nodes[0], "PUT", target, body, headers, TIMEOUT_S)
    if response is None or response.status != 200:
        raise HarnessError(f"{bucket} cannot be attached: {response}")
