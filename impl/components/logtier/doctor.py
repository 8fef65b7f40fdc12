"""The check of the ordered log by `amberio doctor`."""

import asyncio
from contextlib import ExitStack
from typing import Final

from impl.api.admin.examination import Finding
from impl.api.admin.findings import Check
from impl.base.environment import RealClock
from impl.base.errors import AmberioError
from impl.components.logtier.cold.reader import ColdTier
from impl.components.logtier.opening import open_log
from impl.components.logtier.settings import LogSettings
from impl.config.settings import Settings
from impl.origin.remote.connector import open_default_origin
from impl.tracing.tracer import SharedTrace

LOG: Final = Check("log")


async def check_log(settings: Settings) -> list[Finding]:
    """Check for `amberio doctor` that the log in etcd or Redis responds, is not behind the origin, and is not full."""
    own = settings.of(LogSettings)
    hwm = await _last_shipped(settings)  # before the log, which must not end below it
    try:
        log = open_log(settings, ExitStack(), RealClock())
        try:
            marks = (await log.fetch(0, 1)).marks
        finally:
            await log.close()
    except AmberioError as error:
        return list(LOG.of_error(error, "start it, or check the section log"))
    if marks.last < hwm:
        text = f"the log in {own.backend} ends at {marks.last}, but the origin at {hwm}"
        return [LOG("error", text, "check that all nodes have the same log; if it is lost, see amberio log reseed")]
    text = f"{own.backend} answers, and holds {marks.size_bytes} of {own.bytes_max} bytes"
    if marks.size_bytes >= own.bytes_max:
        return [LOG("error", text, "find out why the origin lags (amberio log status), or raise log.bytes_max")]
    return [LOG("ok", text)]


async def _last_shipped(settings: Settings) -> int:
    """Return the last sequence number at the origin, or 0 if the origin fails, which another check reports."""
    own = settings.of(LogSettings)
    try:
        async with open_default_origin(settings) as (origin_bucket, prefix), asyncio.timeout(own.timeout_s):
            return (await ColdTier(origin_bucket, prefix + own.prefix, SharedTrace()).refresh())[0].hwm
    except (AmberioError, TimeoutError):
        return 0
