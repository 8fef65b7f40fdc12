"""The clients' history: the content of its file, and which operations overlap."""

import asyncio
from pathlib import Path

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from checker.systems.amberio.operations import ObjectOperation, read_operations
from tracegen.amberio.load.workload.recording import RECENT_WRITES, ObjectRecorder, Window
from tracegen.core.history import Recorder, RunClock


@pytest.fixture
def recorder(tmp_path: Path) -> Recorder:
    return Recorder(tmp_path / "history.ndjson", RunClock())


def operation(op: int, invoke_us: int, return_us: int | None, **more: object) -> ObjectOperation:
    outcome = "unknown" if return_us is None else "ok"
    fields = {"client": "c", "op": op, "kind": "put", "path": "k", "node": "n1", "outcome": outcome} | more
    return msgspec.convert(fields | {"invoke_us": invoke_us, "return_us": return_us}, ObjectOperation)


def test_every_operation_is_on_file_in_the_order_of_recording(recorder: Recorder, tmp_path: Path) -> None:
    recorded = [operation(at, at, at + 1, write_id=f"w{at}") for at in range(500)]
    objects = ObjectRecorder(recorder)
    for one in recorded:
        objects.record(one)
    recorder.close()
    numbered = [msgspec.structs.replace(one, after=max(one.op - 1, 0)) for one in recorded]
    assert read_operations(tmp_path) == numbered
    assert recorder.operations == recorder.writes_acknowledged == len(recorded)


def test_an_operation_overlaps_a_span_that_it_touches(recorder: Recorder) -> None:
    ObjectRecorder(recorder).record(operation(1, 100, 200))
    assert recorder.overlapping(200, 300) == recorder.overlapping(0, 100) == recorder.overlapping(120, 130) == 1
    assert recorder.overlapping(201, 300) == recorder.overlapping(0, 99) == 0


def test_an_operation_of_unknown_outcome_overlaps_until_its_client_gave_up(recorder: Recorder) -> None:
    ObjectRecorder(recorder).record(operation(1, 0, None))
    assert recorder.overlapping(0, 1) == 1
    assert recorder.overlapping(recorder.clock.now_us() + 1_000_000, recorder.clock.now_us() + 2_000_000) == 0


def test_an_unknown_write_is_not_counted_as_acknowledged(recorder: Recorder) -> None:
    ObjectRecorder(recorder).record(operation(1, 0, None, write_id="w"))
    assert (recorder.writes_acknowledged, dict(+recorder.outcomes)) == (0, {"unknown": 1})


def test_waiting_for_a_write_to_a_node_ends_with_the_next_one_there(recorder: Recorder) -> None:
    async def main() -> None:
        waiting = recorder.next_write("n1")
        recorder.write_begins("n2")
        assert not waiting.done()
        recorder.write_begins("n1")
        assert waiting.done()
        assert not recorder.next_write("n1").done()

    asyncio.run(main())


@given(st.lists(st.sampled_from(["write", "replay"]), max_size=120), st.randoms())
def test_a_write_id_is_never_sent_again_when_the_head_may_have_forgotten_it(steps: list[str], draw: object) -> None:
    window = Window()
    bounds: list[int] = []
    started = 0
    for step in steps:
        if step == "write" and not window.is_full("k"):
            bounds.append(window.begin("k"))
            started += 1
            window.resolve("k")
        elif step == "replay" and bounds:
            at = draw.randrange(len(bounds))  # type: ignore[attr-defined]
            if window.may_send_again("k", bounds[at]):
                # write `at` is still among the path's last RECENT_WRITES, as `started - 1 - at` writes followed it
                assert started - 1 - at < RECENT_WRITES
                window.hold("k", bounds[at])
    assert not window.is_full("other")


def test_an_unresolved_retry_limits_further_writes_to_its_path() -> None:
    window = Window()
    bound = window.begin("k")
    window.hold("k", bound)  # sent again, without an answer
    count = 0
    while not window.is_full("k"):
        window.begin("k")
        window.resolve("k")
        count += 1
        assert count < 100
    assert count < RECENT_WRITES
    window.release("k", bound)
    assert not window.is_full("k")
