"""The audit log survives a kill, is bounded on disk and in memory, and shows where it has dropped events."""

import asyncio
import shutil
import threading
from pathlib import Path
from typing import get_args
from unittest.mock import patch

import apsw
import pytest
from msgspec.structs import replace

from impl.base import metrics
from impl.base.environment import RealClock
from impl.base.errors import NotReady
from impl.services.admin import audit_log
from impl.services.admin.audit_log import ATTEMPTED, GAP, AuditEvent, AuditKind, AuditLog, AuditQuery, _Database
from impl.tests.moved import assert_moved


@pytest.fixture(autouse=True)
def _patient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Keep a slow machine from being taken for a hanging disk."""
    monkeypatch.setattr(audit_log, "WAIT_S", 600.0)


def event(time_ms: int, kind: AuditKind) -> AuditEvent:
    return AuditEvent(time_ms=time_ms, kind=kind, node="n1", request_id="r", operation="o", resource="/", status=200)


async def times_in(log: AuditLog, search: str = "") -> list[int]:
    """Close a log, and return the times of its events. Those of gaps are negative."""
    found = await log.find(AuditQuery(search=search))
    await log.close()
    return [-each.time_ms if each.operation == GAP else each.time_ms for each in found]


async def times_after_a_flood(log: AuditLog) -> list[int]:
    await log.add([event(0, "change")])
    await asyncio.gather(*(log.add([event(time_ms, "denial")]) for time_ms in range(1, 100)))
    await log.add([event(100, "change")])
    return await times_in(log)


def test_a_flood_of_denials_pushes_out_only_denials(tmp_path: Path) -> None:
    assert asyncio.run(times_after_a_flood(AuditLog(tmp_path, 3, RealClock(), "n1"))) == [100, 99, 98, 97, -96, 0]


def test_the_attempts_of_refused_requests_displace_no_change(tmp_path: Path) -> None:
    async def refuse(log: AuditLog, time_ms: int) -> None:
        attempt = replace(event(time_ms, "change"), status=ATTEMPTED, operation=f"o{time_ms}")
        await log.add([attempt])
        await log.add([], attempt)

    async def script() -> list[int]:
        log = AuditLog(tmp_path, 3, RealClock(), "n1")
        await log.add([event(time_ms, "change") for time_ms in (1, 2, 3)])
        await asyncio.gather(*(refuse(log, time_ms) for time_ms in range(10, 20)))
        await log.add([event(20, "change")])
        return await times_in(log)

    assert asyncio.run(script()) == [20, 3, 2, -1]


def test_without_a_disk_some_events_are_buffered_and_the_others_are_counted_as_lost(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(audit_log, "WAITING_MAX", 2)
    (tmp_path / "file").touch()
    log = AuditLog(tmp_path / "file", 3, RealClock(), "n1")
    assert asyncio.run(times_after_a_flood(log)) == [100, -99, 2, 1, 0] and log.trouble
    assert_moved(log, metrics.AUDIT_LOST)


@pytest.mark.parametrize("flood", [{"account": "mallory"}, {"operation": "sts_get_session_token"}], ids=str)
def test_a_flood_of_changes_displaces_only_events_of_the_same_account_and_operation(
    tmp_path: Path, flood: dict[str, str]
) -> None:
    async def times_after(*events: AuditEvent) -> list[int]:
        log = AuditLog(tmp_path, 4, RealClock(), "n1")
        for each in events:
            await log.add([each])
        return await times_in(log)

    asyncio.run(times_after(event(0, "change")))
    events = (replace(event(at, "change"), **flood) for at in range(1, 10))
    assert asyncio.run(times_after(*events)) == [9, 8, 7, -6, 0]
    assert asyncio.run(times_in(AuditLog(tmp_path, 4, RealClock(), "n1"), search="in no event")) == [-6]


def after_a_kill(directory: Path) -> AuditLog:
    """Return the log that a node would find if it were killed now."""
    return AuditLog(Path(shutil.copytree(directory, directory.with_name("killed"))), 100, RealClock(), "n1")


def test_concurrent_events_of_all_kinds_share_a_transaction_and_survive_a_kill(tmp_path: Path) -> None:
    async def scenario() -> None:
        log = AuditLog(tmp_path / "audit", 100, RealClock(), "n1")
        with patch.object(_Database, "write", autospec=True, side_effect=_Database.write) as writes:
            await asyncio.gather(*(log.add([event(at, kind)]) for at, kind in enumerate(get_args(AuditKind))))
        assert (writes.call_count, await times_in(after_a_kill(tmp_path / "audit"))) == (1, [2, 1, 0])
        await log.close()

    asyncio.run(scenario())


def test_only_attempts_without_an_outcome_survive_a_kill_as_attempts(tmp_path: Path) -> None:
    async def scenario() -> None:
        log = AuditLog(tmp_path / "audit", 4, RealClock(), "n1")
        attempts = [replace(event(at, "change"), status=ATTEMPTED) for at in range(4)]
        await log.add(attempts)
        for attempt, outcome in zip(attempts, ([event(0, "change")], [event(1, "denial")], []), strict=False):
            await log.add(outcome, attempt)
        killed = after_a_kill(tmp_path / "audit")
        assert await killed.find(AuditQuery()) == [attempts[3], event(1, "denial"), event(0, "change")]
        await asyncio.gather(killed.close(), log.close())

    asyncio.run(scenario())


def test_events_that_waited_for_a_full_disk_leave_a_gap_after_a_kill(tmp_path: Path) -> None:
    async def scenario() -> None:
        log = AuditLog(tmp_path / "audit", 100, RealClock(), "n1")
        await log.add([event(1, "change")])
        with patch.object(_Database, "insert", side_effect=apsw.FullError):
            await log.add([event(2, "denial")])
        killed = after_a_kill(tmp_path / "audit")
        assert [each.operation for each in await killed.find(AuditQuery(kind="denial"))] == [GAP]
        await asyncio.gather(killed.close(), log.close())
        assert await times_in(AuditLog(tmp_path / "audit", 100, RealClock(), "n1")) == [2, 1]

    asyncio.run(scenario())


def test_a_hanging_disk_delays_only_the_first_request(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        log, is_back = AuditLog(tmp_path, 100, RealClock(), "n1"), threading.Event()
        with patch.object(_Database, "write", side_effect=lambda *_: is_back.wait()):
            monkeypatch.setattr(audit_log, "WAIT_S", 0.01)
            await log.add([event(1, "denial")])
            with pytest.raises(StopIteration):  # It returns without yielding to the event loop.
                log.add([event(2, "change")]).send(None)
            is_back.set()
        await log.flush()
        assert 2 in await times_in(log)

    asyncio.run(scenario())


def test_a_closed_log_refuses_to_move_so_that_its_disk_is_not_taken_for_drained(tmp_path: Path) -> None:
    async def scenario() -> None:
        log = AuditLog(tmp_path / "a", 3, RealClock(), "n1")
        await log.close()
        await log.move_to(tmp_path / "b", [tmp_path / "a"])

    with pytest.raises(NotReady, match="stopping"):
        asyncio.run(scenario())
