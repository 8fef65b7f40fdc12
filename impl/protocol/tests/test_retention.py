"""No sequence of changes removes a locked version, and a minority of wrong clocks cannot shift the quorum time."""

from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from impl.base.model import Head
from impl.protocol.change import apply
from impl.protocol.operations import Amend, Delete, Mark, Put, Write
from impl.protocol.retention import Clearance, ObjectLock, lock_of, quorum_time, with_lock

times = st.integers(1, 4)
locks = st.builds(
    ObjectLock, st.sampled_from([None, "GOVERNANCE", "COMPLIANCE"]), times, st.sampled_from([None, "ON", "OFF"])
)
attributes = locks.map(lambda lock: with_lock((), lock))
clearances = st.builds(Clearance, times, st.booleans())
changes = st.one_of(
    st.builds(Put, etag=st.uuids().map(str), attributes=attributes, versioned=st.booleans(), clearance=clearances),
    st.builds(Mark, attributes=attributes, versioned=st.booleans(), clearance=clearances),
    st.builds(Delete, version=st.integers(0, 2), clearance=clearances),
    st.builds(Amend, version=st.integers(0, 2), attributes=attributes, clearance=clearances),
)


@given(st.lists(changes, min_size=8, max_size=12))
def test_a_locked_version_cannot_be_removed_and_its_retention_cannot_be_weakened(sequence: list[Write]) -> None:
    head: Head | None = None
    for number, change in enumerate(sequence):  # its time identifies a version
        before, head = head, apply(replace(change, updated_at_ms=number), head).head
        left = {version.updated_at_ms: lock_of(version.attributes) for version in head.versions} if head else {}
        for version in before.versions if before else ():
            lock = lock_of(version.attributes)
            assert lock.hold != "ON" or version.updated_at_ms in left
            binding = ["COMPLIANCE"] if change.clearance.bypass else ["COMPLIANCE", "GOVERNANCE"]
            if lock.mode in binding and change.clearance.time_ms < lock.until_ms:
                assert (
                    left[version.updated_at_ms].mode == lock.mode
                    and left[version.updated_at_ms].until_ms >= lock.until_ms
                )


@given(st.integers(1, 7), st.data())
def test_wrong_and_silent_clocks_neither_end_a_period_early_nor_start_it_early(nodes: int, data: st.DataObject) -> None:
    wrong = data.draw(st.lists(st.integers(1, 999), max_size=nodes // 2))
    own, *others = data.draw(st.permutations([*wrong, *[500] * (nodes - len(wrong))]))
    heard = others[data.draw(st.integers(0, len(others))) :]
    time = quorum_time(own, heard, nodes)
    assert (time.earliest_ms > 0) == (2 * (1 + len(heard)) > nodes)
    assert time.earliest_ms == 0 or time.earliest_ms <= 500 <= time.latest_ms
