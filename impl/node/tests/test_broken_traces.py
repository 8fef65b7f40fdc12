"""A starting node deletes traces that no longer match the state of its disks, and logs the reason."""

from pathlib import Path
from unittest.mock import Mock

import pytest

from impl.node.startup import opening
from impl.tracing.segments import trace_file


@pytest.mark.parametrize(
    ("is_restored", "incarnation", "earlier_events", "reason"),
    [
        pytest.param(False, 2, [], "", id="restart"),
        pytest.param(False, 100, [], "", id="new disk generation"),
        pytest.param(True, 2, [], "", id="second start after a restore"),
        pytest.param(True, 100, [], "the cluster was restored", id="restore"),
        pytest.param(False, 2, [b"event"], "a disk has returned with earlier events", id="returned disk"),
    ],
)
def test_only_a_broken_trace_is_deleted_and_the_reason_is_logged(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_restored: bool,
    incarnation: int,
    earlier_events: list[bytes],
    reason: str,
) -> None:
    own, other = trace_file(tmp_path, "n1", 1), trace_file(tmp_path, "n2", 1)
    own.touch()
    other.touch()
    records = Mock(is_restored=is_restored, incarnation=incarnation, last_incarnation=1)
    records.earlier_events.return_value = [(0, 1, earlier_events)]
    monkeypatch.setattr(opening, "log", log := Mock())
    opening._discard_broken_trace(tmp_path, "n1", Mock(records=records))
    assert set(tmp_path.iterdir()) == ({other} if reason else {own, other})
    assert [call.kwargs["reason"] for call in log.warning.call_args_list] == ([reason] if reason else [])
