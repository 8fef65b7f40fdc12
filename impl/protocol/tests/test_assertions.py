"""A bug that would break a promise fails its step, before the step can be made durable."""

import pytest

from impl.base.model import Ballot, Register
from impl.protocol import acceptor, change
from impl.protocol.messages import State
from impl.protocol.operations import Put


def test_a_wrong_guard_does_not_get_a_head_past_a_promise(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(acceptor, "may_adopt", lambda *_: True)
    low, high = Ballot(1, "n1"), Ballot(2, "n2")
    with pytest.raises(AssertionError, match="below a promise"):
        acceptor.on_adopt(Register(high), "path", "read", State(low, low, None, ""))


def test_a_wrong_generation_is_never_proposed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(change, "_generation_after", lambda _: 2)
    with pytest.raises(AssertionError, match="next generation"):
        change.apply(Put("write", body=b""), None)
