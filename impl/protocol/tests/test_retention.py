"""No sequence of changes gets a locked version out of a head, and no minority of clocks moves the time."""

from hypothesis import given
from hypothesis import strategies as st

from impl.model import Head
from impl.protocol.change import Change, apply
from impl.protocol.retention import Clearance, ObjectLock, lock_of, quorum_time, with_lock

times = st.integers(1, 4)
locks = st.builds(
    ObjectLock, st.sampled_from([None, "GOVERNANCE", "COMPLIANCE"]), times, st.sampled_from([None, "ON", "OFF"])
)
changes = st.builds(
    Change,
    operation=st.sampled_from(["put", "mark", "delete", "amend"]),
    etag=st.uuids().map(str),
    attributes=locks.map(lambda lock: with_lock((), lock)),
    versioned=st.booleans(),
    version=st.integers(0, 2),
    clearance=st.builds(Clearance, times, st.booleans()),
)


@given(st.lists(changes, min_size=8, max_size=12))
def test_a_version_stays_as_long_as_its_lock_says(sequence: list[Change]) -> None:
    head: Head | None = None
    for change in sequence:
        before, head = head, apply(change, head).head
        left = {version.etag: lock_of(version.attributes) for version in head.versions} if head else {}
        for version in before.versions if before else ():
            lock = lock_of(version.attributes)
            assert lock.hold != "ON" or version.etag in left
            binding = ["COMPLIANCE"] if change.clearance.bypass else ["COMPLIANCE", "GOVERNANCE"]
            if lock.mode in binding and change.clearance.time_ms < lock.until_ms:
                assert left[version.etag].mode == lock.mode and left[version.etag].until_ms >= lock.until_ms


@given(st.integers(1, 7), st.data())
def test_wrong_and_silent_clocks_neither_end_a_period_early_nor_start_it_early(nodes: int, data: st.DataObject) -> None:
    wrong = data.draw(st.lists(st.integers(1, 999), max_size=nodes // 2))
    own, *others = data.draw(st.permutations([*wrong, *[500] * (nodes - len(wrong))]))
    heard = others[data.draw(st.integers(0, len(others))) :]
    time = quorum_time(own, heard, nodes)
    assert (time.earliest_ms > 0) == (2 * (1 + len(heard)) > nodes)
    assert time.earliest_ms == 0 or time.earliest_ms <= 500 <= time.latest_ms
