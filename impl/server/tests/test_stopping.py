"""The steps in which a node stops, and the signal that starts each."""

import signal

import pytest

from impl.server.process import StopSignals


@pytest.mark.parametrize(
    ("signals", "begun"),
    [
        ([signal.SIGTERM], ["leave"]),
        ([signal.SIGTERM, signal.SIGTERM], ["leave", "close"]),
        ([signal.SIGTERM] * 4, ["leave", "close", "cut"]),
        ([signal.SIGINT], ["leave", "close"]),
        ([signal.SIGTERM, signal.SIGINT], ["leave", "close"]),
        ([signal.SIGINT, signal.SIGINT], ["leave", "close", "cut"]),
    ],
)
def test_each_signal_begins_the_next_step_and_ctrl_c_skips_the_lame_duck(
    signals: list[signal.Signals], begun: list[str]
) -> None:
    stop = StopSignals()
    for number in signals:
        stop.receive(number)
    assert [step for step in ("leave", "close", "cut") if getattr(stop, step).is_set()] == begun
