"""Nodes exchange the watermarks of their disks, and use them to detect a disk that was rolled back."""

import asyncio
from collections.abc import Mapping

from hypothesis import given
from hypothesis import strategies as st

from impl.base.environment import RealClock
from impl.base.model import ReplicaSet
from impl.cluster.liveness import Liveness
from impl.cluster.watermarks import RISE_EVERY_S, WatermarkPacer, Watermarks, rolled_back_disks
from impl.cluster.wire import Sender
from impl.protocol.rejoining import may_count


class Kept:
    """A double of a node's stored watermarks: `own` for its two disks, and `known` for those of other nodes."""

    restored_at = 0

    def __init__(self, **known: int) -> None:
        self.own: dict[int, int] = {1: 5, 2: 7}
        self.known: Mapping[str, int] = {name.replace("_", "/"): watermark for name, watermark in known.items()}

    async def persist(self, known: Mapping[str, int]) -> None:
        self.known = dict(known)


class Clock(RealClock):
    """A clock whose monotonic time changes only when the test sets `now_s`."""

    now_s = 0.0

    def monotonic_s(self) -> float:
        return self.now_s


def watermarks_of(node: str, others: tuple[str, ...], kept: Kept | None = None) -> Watermarks:
    return Watermarks(node, others, kept or Kept(), lambda nodes: True, lambda disks: None)


def test_watermarks_spread_from_one_node_through_another_to_a_third() -> None:
    first, second = watermarks_of("n1", ("n2", "n3")), watermarks_of("n2", ("n1", "n3"))
    second.merge("n1", first.all())
    assert watermarks_of("n3", ("n1", "n2")).of("n1") == {}
    third = watermarks_of("n3", ("n1", "n2"))
    third.merge("n2", second.all())
    assert third.of("n1") == {"n1/1": 5, "n1/2": 7}


@given(st.lists(st.integers(0, 9), max_size=5))
def test_the_known_watermark_of_a_disk_never_falls_and_is_persisted(marks_seen: list[int]) -> None:
    kept = Kept(n2_1=4)
    watermarks = watermarks_of("n1", ("n2",), kept)
    for watermark in marks_seen:
        watermarks.merge("n2", {"n2/1": watermark, "stranger/1": 9})
    asyncio.run(watermarks.keep())
    assert kept.known == {"n2/1": max(4, *marks_seen)} if marks_seen else {"n2/1": 4}


def test_a_disk_was_rolled_back_exactly_if_another_node_has_seen_a_higher_watermark() -> None:
    assert rolled_back_disks("n1", Kept(), {"n1/1": 5, "n1/2": 8, "n2/1": 99}) == {2}
    assert rolled_back_disks("n1", Kept(), {"n11/1": 9}) == frozenset()


def test_no_watermark_rises_before_enough_other_nodes_could_have_reported_a_rolled_back_disk() -> None:
    group = ReplicaSet(("n1", "n2", "n3"), 2)
    found: list[object] = []
    watermarks = Watermarks("n1", ("n2", "n3"), Kept(), lambda nodes: may_count([group], "n1", nodes), found.append)
    pacer = WatermarkPacer(watermarks, Clock(), lambda: None)
    assert not pacer.is_due(1)
    watermarks.merge("n2", {"n1/1": 6})
    assert (found, pacer.is_due(1), watermarks.is_confirmed) == ([{1}], False, False)
    watermarks.merge("n3", {"n1/1": 5})
    assert (len(found), pacer.is_due(1), watermarks.is_confirmed) == (1, True, True)


def test_the_report_of_a_rise_does_not_grow_with_the_cluster_and_confirms_no_disk() -> None:
    def report(count: int) -> bytes:
        others = tuple(f"n{number}" for number in range(2, count + 1))
        watermarks = watermarks_of("n1", others, Kept(**{f"{node}_1": 9 for node in others}))
        return Liveness(Sender("n1", 1), others, Clock(), watermarks).own_watermarks()

    assert report(16) == report(3)
    watermarks = Watermarks("n2", ("n1",), Kept(), bool, lambda disks: None)
    Liveness(Sender("n2", 1), ("n1",), Clock(), watermarks).receive_watermarks(report(3))
    assert (watermarks.of("n1"), watermarks.is_confirmed) == ({"n1/1": 5, "n1/2": 7}, False)


def test_a_raised_watermark_is_reported_at_once_and_the_next_rise_is_delayed() -> None:
    clock, reported = Clock(), []
    watermarks = watermarks_of("n1", ("n2",))
    pacer = WatermarkPacer(watermarks, clock, lambda: reported.append(watermarks.all()))
    clock.now_s = 1.0
    pacer.has_risen(1)
    assert reported == [{"n1/1": 5, "n1/2": 7}]
    assert (pacer.is_due(1), pacer.is_due(2)) == (False, True)
    clock.now_s += RISE_EVERY_S
    assert pacer.is_due(1)
