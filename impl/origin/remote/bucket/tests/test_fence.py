"""The error for an unreadable fence mentions permissions only if the origin denied access."""

import asyncio
from unittest.mock import AsyncMock, Mock

import pytest

from impl.base.errors import OriginRefused, OriginUnusable
from impl.origin.remote.bucket import fence
from impl.origin.remote.bucket.tests.rig import Clock
from impl.origin.remote.client.link import OriginLink
from impl.tracing.tracer import NoTrace


@pytest.mark.parametrize(
    ("status", "code"), [(400, "InvalidRequest"), (403, "AccessDenied"), (403, "InvalidAccessKeyId")]
)
def test_only_a_denied_read_of_the_fence_names_the_permissions(
    monkeypatch: pytest.MonkeyPatch, status: int, code: str
) -> None:
    error = OriginRefused("refused")
    error.reply = Mock(status=status, code=code)
    bucket = Mock(get=AsyncMock(side_effect=error))
    records = Mock(counter=AsyncMock(return_value=0))
    inspection = fence.Inspection(records, "key", lambda: 10, OriginLink(Clock()), lambda: True, "n1", AsyncMock())
    unread = fence.OriginFence(bucket, "", AsyncMock(), Clock(), lease_s=1, inspection=inspection, tracer=NoTrace())
    monkeypatch.setattr(fence, "log", log := Mock())
    with pytest.raises(OriginUnusable):
        asyncio.run(unread.admit())
    for text in (unread.read_failure, log.warning.call_args.kwargs["reason"]):
        assert ("s3:GetObject" in text) == ("s3:ListBucket" in text) == (code == "AccessDenied")
