"""A node learns from pings which other nodes are alive."""

import msgspec
import pytest

from impl.cluster.liveness import Liveness
from impl.cluster.wire import NodeFacts, Pulse, Sender, encode
from impl.protocol.liveness import SUSPECT_S, UNREACHED_S, VOUCH_S, Rumour

NAMES = ("n1", "n2", "n3")


class ByHand:
    """A clock that the test moves."""

    def __init__(self) -> None:
        self.now_s = 100.0

    def now_ms(self) -> int:
        return int(self.now_s * 1000)

    def monotonic_s(self) -> float:
        return self.now_s

    async def sleep(self, seconds: float) -> None:
        raise AssertionError("nothing here sleeps")


def of(node: str, clock: ByHand, incarnation: int = 1) -> Liveness:
    return Liveness(Sender(node, incarnation), [name for name in NAMES if name != node], clock)


def test_a_draining_node_is_chosen_last_among_live_nodes() -> None:
    clock = ByHand()
    own, other = of("n1", clock), of("n2", clock)
    news = []
    own.subscribe(lambda: news.append(own.pulse()))
    other.receive(own.pulse())
    assert other.first_live(("n3", "n1", "n2")) == "n1" == own.first_live(("n3", "n1", "n2"))
    own.draining = own.draining = True
    assert len(news) == 1, "others are notified at once, and once"
    other.receive(news[0])
    assert other.first_live(("n3", "n1", "n2")) == "n2" and other.status("n1").status == "draining"
    assert other.by_preference(("n3", "n1", "n2")) == ("n2", "n3", "n1")
    assert own.first_live(("n3", "n1")) == "n1" and own.first_live(("n3",)) is None, "rather than nobody"
    own.draining = False
    other.receive(news[1])
    assert other.first_live(("n3", "n1", "n2")) == "n1"


def test_a_node_with_a_failed_disk_leaves_background_work_to_others_unless_they_drain() -> None:
    clock = ByHand()
    own, other = Liveness(Sender("n1", 1), NAMES[1:], clock, has_failed_disk=lambda: True), of("n2", clock)
    other.receive(own.pulse())
    own.tick()
    other.receive(own.pulse())
    own.receive(other.pulse())
    assert own.first_live(NAMES) == other.first_live(NAMES) == "n2"
    other.draining = True
    assert other.first_live(NAMES) == "n1"


def test_a_node_takes_background_work_again_once_its_failed_disk_is_replaced() -> None:
    clock, is_failed = ByHand(), iter((True, False))
    own, other = Liveness(Sender("n1", 1), NAMES[1:], clock, has_failed_disk=is_failed.__next__), of("n2", clock)
    for expected in ("n2", "n1"):
        own.tick()
        other.receive(own.pulse())
        assert other.first_live(NAMES) == expected


def test_a_node_that_is_reported_down_refutes_it_at_once() -> None:
    clock = ByHand()
    own, other = of("n1", clock), of("n2", clock)
    news = []
    own.subscribe(lambda: news.append(own.pulse()))
    other.receive(own.pulse())
    clock.now_s += UNREACHED_S
    assert [probe.node for probe in other.tick()] == [], "there is nobody else to ask"
    clock.now_s += VOUCH_S
    other.tick()
    assert other.status("n1").status == "suspect" and not other.is_alive("n1")
    clock.now_s += SUSPECT_S
    other.tick()
    assert other.status("n1").status == "down"
    own.receive(other.pulse())
    other.receive(news[0])
    assert other.is_alive("n1")


def test_pings_and_rumours_of_unknown_nodes_are_ignored() -> None:
    own = of("n1", ByHand())
    own.receive(encode(Pulse(Sender("n9", 7), [Rumour("n9", (7, 1), 0), Rumour("n8", (1, 1), 0)], {}, 0, NodeFacts())))
    assert not own.is_alive("n9") and own.status("n9").incarnation is None and b"n9" not in own.pulse()
    with pytest.raises(msgspec.DecodeError):
        own.receive(b"no pulse")
