"""RestoreObject: brings the body of a transitioned object back to the disks for some days.

Unlike in S3, such an object can always be read, from the archive, and a restore is complete when it is answered.
"""

from typing import Final, Literal

from impl.api.http.exchange import Response
from impl.api.s3 import documents
from impl.api.s3.call import Call
from impl.api.s3.input_policy import RESTORE_QUERIES
from impl.api.s3.object.amendments import Amendments
from impl.api.s3.object.objects import Objects
from impl.model import Attributes, with_attribute
from impl.protocol.tiering import EVICT_AFTER, evict_after_ms
from impl.s3_errors import InvalidArgument, InvalidObjectState
from impl.services.buckets.service import Buckets
from impl.services.rules.elements import Element
from impl.services.rules.lifecycle import end_of_days

DAYS_MAX: Final = 36_500


class GlacierJobParameters(Element, frozen=True):
    """How fast a restore should be. All are equally fast."""

    tier: Literal["Standard", "Bulk", "Expedited"] | None = None


class RestoreRequest(GlacierJobParameters, frozen=True, kw_only=True):
    """For how many days the body stays on the disks."""

    days: int
    description: str | None = None
    glacier_job_parameters: GlacierJobParameters | None = None


class Restores:
    """The operation RestoreObject."""

    def __init__(self, buckets: Buckets, objects: Objects, amendments: Amendments) -> None:
        self._node = buckets.writers.node
        self._day_ms = buckets.writers.settings.lifecycle_day_ms
        self._objects = objects
        self._amendments = amendments

    async def restore(self, call: Call) -> Response:
        """RestoreObject: 202, or 200 if the object was restored already and only gets a new date."""
        days = (await documents.read_as(call, RestoreRequest, RESTORE_QUERIES)).days
        if not 1 <= days <= DAYS_MAX:
            raise InvalidArgument(f"Days is {days}; use 1 to {DAYS_MAX}", ArgumentName="Days")
        version, now_ms = await self._objects.head(call), self._node.quorum_time().latest_ms
        was_restored = _restored_until_ms(version.attributes) > now_ms
        head = await self._node.head(call.path)
        if head is not None and head.version == version.version:  # older versions are always on the disks
            await self._node.restore(call.path)

        def restored(attributes: Attributes) -> Attributes:
            _restored_until_ms(attributes)  # it may have been replaced meanwhile
            return with_attribute(attributes, EVICT_AFTER, str(end_of_days(now_ms, days, self._day_ms)))

        return Response(200 if was_restored else 202, await self._amendments.amended(call, days, restored))


def _restored_until_ms(attributes: Attributes) -> int:
    if (until_ms := evict_after_ms(attributes)) is None:
        raise InvalidObjectState()
    return until_ms
