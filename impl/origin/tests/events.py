"""Event notifications for tests and for the fuzzer."""

import json
from urllib.parse import quote_plus

from impl.origin.definition.origin import Location

LOCATION = Location("cloud", "p/")


def event(bucket: str, *keys: str, name: str = "ObjectCreated:Put") -> bytes:
    """Return a notification in the format of S3. Its ETags and sizes are false."""
    subjects = (
        {"bucket": {"name": bucket}, "object": {"key": quote_plus(key), "eTag": "0", "size": 7}} for key in keys
    )
    return json.dumps({"Records": [{"eventName": name, "s3": subject} for subject in subjects]}).encode()


FORMATS = {
    "S3": event("cloud", "p/a ü"),
    "SNS": json.dumps({"Type": "Notification", "Message": event("cloud", "p/a ü").decode()}).encode(),
    "EventBridge": '{"source": "aws.s3", "detail": {"bucket": {"name": "cloud"}, "object": {"key": "p/a ü"}}}'.encode(),
}
"""A notification in each format, all about the key `a ü` at LOCATION."""
