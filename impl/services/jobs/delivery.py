"""The messages that jobs send to notification and replication targets, and the interface that sends them.

The simulator supplies its own implementation of `DeliveryClient`.
"""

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
    """A request body that can be read repeatedly: each call of `pieces` starts a new stream of all its bytes."""

    size_bytes: int
    pieces: Callable[[], AsyncGenerator[bytes | memoryview, None]]

    @classmethod
    def of(cls, whole: bytes) -> "Body":
        """Return a `Body` for bytes that are already in memory."""

        async def pieces() -> AsyncGenerator[bytes | memoryview, None]:
            yield whole

        return cls(len(whole), pieces)


class Reply(NamedTuple):
    """The response of an S3 store; header names are in lower case."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class DeliveryClient(Protocol):
    """The interface that sends notifications and replication requests to the operator's targets.

    Each method must finish in a bounded time, and raises `TargetUnavailable` if it fails. After that error, the caller
    must assume that the message may have arrived, or may still arrive.
    """

    async def notify(self, target: TargetSettings, message: bytes) -> None:
        """Send one line of JSON to a target, and return once its webhook has accepted it or its file is synced."""

    async def request(
        self, target: TargetSettings, method: str, url: str, headers: Mapping[str, str], body: Body
    ) -> Reply:
        """Sign and send a request to a target S3 store, and return the response, whatever its status.

        `url` consists only of the path and the query, percent-encoded.
        """


def message(path: str, entry: OutboxEntry, delivery: Delivery, region: str) -> bytes:
    """Return the JSON of the S3 event notification for a confirmed change.

    The format is that of "Event message structure" in the Amazon S3 User Guide. The field `sequencer` orders the events
    of one key. It begins with the time, because generations can repeat after a restore or a rebuild.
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
