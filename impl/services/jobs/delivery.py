"""What jobs send to the operator's targets, and the client that sends it, which the simulator replaces."""

from collections.abc import AsyncGenerator, Callable, Mapping
from datetime import UTC, datetime
from typing import NamedTuple, Protocol
from urllib.parse import quote_plus

import msgspec

from impl.base.model import NULL_VERSION
from impl.config.apis import TargetSettings
from impl.services.objects.versions import version_text
from impl.services.outbox import Delivery, OutboxEntry


class Body(NamedTuple):
    """Bytes that can be read several times."""

    size_bytes: int
    pieces: Callable[[], AsyncGenerator[bytes | memoryview, None]]

    @classmethod
    def of(cls, whole: bytes) -> "Body":
        """A body that is in memory."""

        async def pieces() -> AsyncGenerator[bytes | memoryview, None]:
            yield whole

        return cls(len(whole), pieces)


class Reply(NamedTuple):
    """The response of an S3 store; header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class DeliveryClient(Protocol):
    """Both methods take a bounded time. After TargetUnavailable, what was sent may have arrived, or still may."""

    async def notify(self, target: TargetSettings, message: bytes) -> None:
        """Return once a webhook has accepted one line of JSON, or a file has it durably."""

    async def request(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        """Send a signed request to an S3 store. `url` is the path and the query, percent-encoded."""


def message(path: str, entry: OutboxEntry, delivery: Delivery, region: str) -> bytes:
    """The JSON for a confirmed change ("Event message structure", Amazon S3 User Guide).

    Its sequencer orders the events of a key. The time comes first in it, because generations repeat after a restore or
    a rebuild.
    """
    assert entry.applied is not None
    applied, origin = entry.applied, entry.origin
    bucket, _, key = path.partition("/")
    sequencer = f"{applied.at_ms:012X}{applied.generation:016X}"
    about: dict[str, object] = {"key": quote_plus(key, safe="/"), "sequencer": sequencer}
    if not applied.deleted:
        about |= {"size": applied.size_bytes, "eTag": applied.etag}
    if applied.version != NULL_VERSION:
        about["versionId"] = version_text(applied.version, entry.global_id)
    at = datetime.fromtimestamp(entry.time_ms // 1000, UTC)
    record = {
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": region,
        "eventTime": f"{at:%Y-%m-%dT%H:%M:%S}.{entry.time_ms % 1000:03}Z",
        "eventName": entry.event,
        "userIdentity": {"principalId": origin.account or "Anonymous"},
        "requestParameters": {"sourceIPAddress": origin.address},
        "responseElements": {"x-amz-request-id": origin.request_id, "x-amz-id-2": entry.id},
        "s3": {
            "s3SchemaVersion": "1.0",
            "configurationId": delivery.rule,
            "bucket": {"name": bucket, "ownerIdentity": {"principalId": entry.owner}, "arn": f"arn:aws:s3:::{bucket}"},
            "object": about,
        },
    }
    return msgspec.json.encode({"Records": [record]})
