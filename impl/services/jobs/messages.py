"""The JSON of a notification ("Event message structure", Amazon S3 User Guide). Pure."""

from urllib.parse import quote_plus

import msgspec

from impl.api.s3.wire.text import iso_time
from impl.model import NULL_VERSION
from impl.services.outbox.entries import Delivery, Entry


def message(path: str, entry: Entry, delivery: Delivery, region: str) -> bytes:
    """The message for a confirmed change. Its sequencer orders the events of a key.

    The time comes first in it, because generations repeat after a restore or a rebuild.
    """
    assert entry.applied is not None
    applied, origin = entry.applied, entry.origin
    bucket, _, key = path.partition("/")
    sequencer = f"{applied.at_ms:012X}{applied.generation:016X}"
    about: dict[str, object] = {"key": quote_plus(key, safe="/"), "sequencer": sequencer}
    if not applied.deleted:
        about |= {"size": applied.size_bytes, "eTag": applied.etag}
    if applied.version != NULL_VERSION:
        about["versionId"] = str(applied.version)
    record = {
        "eventVersion": "2.1",
        "eventSource": "aws:s3",
        "awsRegion": region,
        "eventTime": iso_time(entry.time_ms),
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
