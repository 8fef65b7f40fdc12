"""What S3 demands of a bucket's rules beyond their schema, with S3's error codes. Pure.

Each function returns the document as it is to be stored.
"""

from typing import Final

from impl.api.s3.wire.errors import InvalidRetentionPeriod, MalformedXML
from impl.rules.object_lock import ObjectLockConfiguration

RETENTION_DAYS_MAX: Final = 36_500


def object_lock(document: ObjectLockConfiguration) -> ObjectLockConfiguration:
    """Raises MalformedXML, InvalidRetentionPeriod."""
    if document.rule is not None:
        default = document.rule.default_retention
        if (default.days is None) == (default.years is None):
            raise MalformedXML("A default retention has either Days or Years.")
        if not 0 < (default.days or 365 * (default.years or 0)) <= RETENTION_DAYS_MAX:
            raise InvalidRetentionPeriod()
    return document
