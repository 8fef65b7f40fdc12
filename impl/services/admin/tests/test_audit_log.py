"""The audit log is bounded, on disk and in memory."""

import asyncio
from pathlib import Path

import pytest
from msgspec.structs import replace

from impl.base import metrics
from impl.base.environment import RealClock
from impl.services.admin import audit_log
from impl.services.admin.audit_log import AuditEvent, AuditKind, AuditLog, AuditQuery
from impl.tests.moved import assert_moved


def event(time_ms: int, kind: AuditKind) -> AuditEvent:
    return AuditEvent(time_ms=time_ms, kind=kind, node="n1", request_id="r", operation="o", resource="/", status=200)


async def times_after_a_flood(log: AuditLog) -> list[int]:
    await log.add_durably(event(0, "change"))
    for time_ms in range(1, 100):
        log.add(event(time_ms, "denial"))
    await log.add_durably(event(100, "change"))
    found = await log.find(AuditQuery())
    await log.close()
    return [each.time_ms for each in found]


def test_a_flood_of_denials_pushes_out_only_denials(tmp_path: Path) -> None:
    assert asyncio.run(times_after_a_flood(AuditLog(tmp_path, 3, RealClock()))) == [100, 99, 98, 97, 0]


def test_without_a_disk_some_events_are_buffered_and_the_others_are_counted_as_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit_log, "WAITING_MAX", 2)
    (tmp_path / "file").touch()
    log = AuditLog(tmp_path / "file", 3, RealClock())
    assert asyncio.run(times_after_a_flood(log)) == [100, 2, 1, 0] and log.trouble
    assert_moved(log, metrics.AUDIT_LOST)


@pytest.mark.parametrize("flood", [{"account": "mallory"}, {"operation": "sts_get_session_token"}], ids=str)
def test_a_flood_of_changes_displaces_only_events_of_the_same_account_and_operation(
    tmp_path: Path, flood: dict[str, str]
) -> None:
    async def times_after(*events: AuditEvent) -> list[int]:
        log = AuditLog(tmp_path, 4, RealClock())
        for each in events:
            await log.add_durably(each)
        found = await log.find(AuditQuery())
        await log.close()
        return [each.time_ms for each in found]

    asyncio.run(times_after(event(0, "change")))
    assert asyncio.run(times_after(*(replace(event(at, "change"), **flood) for at in range(1, 10)))) == [9, 8, 7, 0]
