"""Trace events are numbered without gaps, match the schema, are recovered after a kill, and never vanish silently."""

import json
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, get_args

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec import inspect

from impl.base.model import UNPROMISED, Ballot, Register
from impl.protocol import events
from impl.storage.tests.rig import head
from impl.tests.schema import faults
from impl.tracing import tracer as trace
from impl.tracing.segments import delete_before, segments_of, trace_file
from impl.tracing.tracer import FileTrace, complete

NODE, NOW_MS = "n1", 1_700_000_000_000


def values_of(kind: inspect.Type) -> st.SearchStrategy[Any]:
    """Return a strategy for the values that an event's definition allows for a type."""
    match kind:
        case inspect.Metadata():
            return values_of(kind.type)
        case inspect.IntType():
            return st.integers(kind.ge or 0, 2**40)
        case inspect.BoolType():
            return st.booleans()
        case inspect.StrType(pattern=None):  # paths, etags, write ids: anything at all
            return st.text(min_size=1)
        case inspect.StrType():
            return st.builds("{}.{}.{}".format, st.sampled_from(("n1", "n 2")), st.integers(1, 9), st.integers(1, 99))
        case inspect.LiteralType():
            return st.sampled_from(kind.values)
        case inspect.NoneType():
            return st.none()
        case inspect.UnionType():
            return st.one_of(*map(values_of, kind.types))
        case inspect.VarTupleType():
            items = values_of(kind.item_type)
            return st.lists(items, min_size=kind.min_length or 0, max_size=4, unique=True).map(tuple)
        case inspect.TupleType():
            return st.tuples(*map(values_of, kind.item_types))
        case inspect.StructType():
            return st.builds(kind.cls, **{field.name: values_of(field.type) for field in kind.fields})
    raise AssertionError(kind)


any_event = st.one_of(*map(values_of, inspect.multi_type_info(get_args(events.TraceEvent))))


def tag(event: events.TraceEvent) -> str:
    return str(event.__struct_config__.tag)


def opened(directory: Path, incarnation: int = 1) -> FileTrace:
    tracer = FileTrace(directory, NODE, incarnation, lambda: NOW_MS, lambda number, disk: None)
    tracer.start("c1", ("n1", "n2"), 1)
    return tracer


def lines_of(directory: Path, incarnation: int = 1) -> list[dict[str, Any]]:
    return [json.loads(line) for line in trace_file(directory, NODE, incarnation).read_bytes().splitlines()]


@settings(max_examples=60, deadline=None)
@given(st.lists(st.tuples(any_event, st.booleans()), max_size=20), st.booleans())
def test_every_line_is_valid_and_numbered_without_a_hole(emitted: list[tuple[Any, bool]], is_stopped: bool) -> None:
    with tempfile.TemporaryDirectory() as directory:
        tracer, commits, ids = opened(Path(directory)), 0, []
        for event, flush in emitted:
            if event.is_durable:
                commits += 1
                ids.append(tracer.emit_durable(msgspec.json.encode(event), commits))
            else:
                ids.append(tracer.emit(event))
            if flush:
                tracer.flush()
        if is_stopped:
            tracer.close()
        else:
            tracer.flush()
        lines = lines_of(Path(directory))
        assert [fault for line in lines for fault in faults(line)] == []
        assert [line["seq"] for line in lines] == list(range(1, len(lines) + 1))
        assert [f"{line['node']}.{line['incarnation']}.{line['seq']}" for line in lines[1:][: len(ids)]] == ids
        assert [line["event"] for line in lines] == (
            ["Start", *(tag(event) for event, _ in emitted), *(["Stop"] if is_stopped else [])]
        )
        assert [line["commit"] for line in lines if "commit" in line] == list(range(1, commits + 1))


def test_the_stored_state_is_traced_once_per_path_and_only_after_a_restart(tmp_path: Path) -> None:
    found = Register(Ballot(9, "n2"), Ballot(3, "n1"), head(3))
    for incarnation in (1, 2):
        tracer = opened(tmp_path, incarnation)
        for _ in range(2):
            tracer.touch("a", found)
            tracer.touch("b", UNPROMISED)
        tracer.close()
    assert [line["event"] for line in lines_of(tmp_path, 1)] == ["Start", "Stop"]
    _, a, b, _ = lines_of(tmp_path, 2)
    assert (a["event"], a["path"], a["promised"], a["accepted"]) == ("Restart", "a", [9, "n2"], [3, "n1"])
    assert (a["generation"], a["etag"], a["deleted"]) == (3, "etag3", False)
    assert (b["path"], b["promised"], b["accepted"], b["generation"], b["etag"]) == ("b", None, None, 0, None)
    assert not [fault for line in (a, b) for fault in faults(line)]


def promise(number: int) -> events.Promise:
    return events.Promise(
        path=f"p{number}", ballot=Ballot(number, NODE), was_promised=None, was_accepted=None, was_generation=0
    )


def durable_events(count: int) -> list[tuple[int, bytes]]:
    """Return `count` durable events as the database stores them: (number, encoded event)."""
    return [(number, msgspec.json.encode(promise(number))) for number in range(1, count + 1)]


@settings(max_examples=60, deadline=None)
@given(st.integers(0, 6), st.integers(0, 6), st.integers(0, 6), st.integers(0, 150))
def test_a_killed_incarnations_trace_is_completed_from_the_database(
    written: int, more: int, pruned: int, torn_bytes: int
) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        tracer, durable = opened(directory), durable_events(written + more)
        for number, encoded in durable[:written]:
            tracer.emit_durable(encoded, number)
        tracer.flush()
        whole = trace_file(directory, NODE, 1).read_bytes()
        last_line_bytes = len(whole.splitlines(keepends=True)[-1])
        torn_bytes = min(torn_bytes, last_line_bytes) if written else 0
        trace_file(directory, NODE, 1).write_bytes(whole[: len(whole) - torn_bytes])
        in_file = written - (1 if torn_bytes else 0)
        added = complete(directory, NODE, 1, durable[min(pruned, in_file) :])
        assert added == written + more - in_file
        lines = lines_of(directory)
        assert [line.get("commit") for line in lines] == [None, *range(1, written + more + 1)]
        assert [line["seq"] for line in lines] == list(range(1, len(lines) + 1))
        assert not [fault for line in lines for fault in faults(line)]
        assert complete(directory, NODE, 1, durable) == 0, "completing it twice adds nothing"


def test_completion_looks_back_past_any_number_of_volatile_events(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(trace, "TAIL_BYTES", 1000)
    durable = durable_events(3)
    tracer = opened(tmp_path)
    tracer.emit_durable(durable[0][1], 1)
    for _ in range(100):
        tracer.emit(events.Report(path="a", read="r", was_promised=None, was_accepted=None, was_generation=0))
    tracer.flush()
    assert complete(tmp_path, NODE, 1, durable) == 2
    lines = lines_of(tmp_path)
    assert [line["seq"] for line in lines] == list(range(1, 105))
    assert [line["commit"] for line in lines if "commit" in line] == [1, 2, 3]


@pytest.mark.parametrize("more", [0, 2])
def test_commits_that_outlast_a_failed_sync_go_before_the_stop(more: int, tmp_path: Path) -> None:
    tracer, durable = opened(tmp_path), durable_events(1 + more)
    tracer.emit_durable(durable[0][1], 1)
    tracer.close()
    assert complete(tmp_path, NODE, 1, durable) == more
    lines = lines_of(tmp_path)
    assert [line.get("commit") for line in lines] == [None, *range(1, more + 2), None]
    assert [line["seq"] for line in lines] == list(range(1, more + 4))
    assert lines[-1]["event"] == "Stop"


def test_an_incarnation_that_never_wrote_a_line_has_no_file(tmp_path: Path) -> None:
    assert complete(tmp_path, NODE, 1, []) == 0
    trace_file(tmp_path, NODE, 1).write_bytes(b'{"node":"n1","inc')
    assert complete(tmp_path, NODE, 1, []) == 0
    assert not list(tmp_path.iterdir())


@settings(max_examples=60, deadline=None)
@given(
    st.lists(st.tuples(st.sampled_from((1, 2, 3)), st.booleans()), max_size=25),
    st.dictionaries(st.sampled_from((1, 2, 3)), st.integers(0, 4)),
    st.integers(0, 60),
)
def test_a_trace_of_several_disks_has_each_ones_events_in_order_after_a_kill(
    tmp_path_factory: pytest.TempPathFactory,
    steps: list[tuple[int, bool]],
    unpublished: dict[int, int],
    torn_bytes: int,
) -> None:
    directory = tmp_path_factory.mktemp("disks")
    tracer = opened(directory)
    emitted: dict[int, int] = {1: 0, 2: 0, 3: 0}
    for disk, is_flushed in steps:
        emitted[disk] += 1
        tracer.emit_durable(msgspec.json.encode(promise(emitted[disk])), emitted[disk], disk)
        if is_flushed:
            tracer.emit(events.Report(path="p", read="r", was_promised=None, was_accepted=None, was_generation=0))
            tracer.flush()
    tracer.abandon()
    file = trace_file(directory, NODE, 1)
    left = file.read_bytes()
    begin = left.rfind(b"\n", 0, -1) + 1
    if torn_bytes and begin:
        file.write_bytes(left[: max(begin, len(left) - torn_bytes)])

    durable = {disk: durable_events(count + unpublished.get(disk, 0)) for disk, count in emitted.items()}
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(trace, "TAIL_BYTES", 400)
        for _ in range(2):  # a start that is killed while it does this is followed by one that does it again
            for disk, committed in durable.items():
                complete(directory, NODE, 1, committed, disk)
    lines = lines_of(directory)
    assert [line["seq"] for line in lines] == list(range(1, len(lines) + 1))
    for disk, committed in durable.items():
        commits = [line["commit"] for line in lines if "commit" in line and line.get("disk", 1) == disk]
        assert commits == list(range(1, len(committed) + 1))
    assert not [fault for line in lines for fault in faults(line)]


def test_events_are_released_for_pruning_only_after_they_are_in_the_trace_file(tmp_path: Path) -> None:
    emitted: list[int] = []

    def flushed(number: int, disk: int) -> None:
        assert disk == 1
        assert [line.get("commit") for line in lines_of(tmp_path)][1:] == list(range(1, number + 1))
        emitted.append(number)

    tracer = FileTrace(tmp_path, NODE, 1, lambda: NOW_MS, flushed)
    tracer.start("c1", ("n1",), 1)
    for number in range(1, 5):
        tracer.emit_durable(msgspec.json.encode(promise(number)), number)
        if number % 2 == 0:
            tracer.flush()
    assert emitted == [2, 4]


FULL_DISK = """
import resource, sys
from pathlib import Path
import msgspec
from impl.tests.test_trace import opened, promise
resource.setrlimit(resource.RLIMIT_FSIZE, (3000, 3000))
tracer = opened(Path(sys.argv[1]))
for number in range(1, 1000):
    tracer.emit_durable(msgspec.json.encode(promise(number)), number)
    tracer.flush()
    print(number, file=sys.stderr)
"""


def test_a_trace_that_cannot_be_written_ends_the_process_as_a_kill_would(tmp_path: Path) -> None:
    ended = subprocess.run(
        [sys.executable, "-c", FULL_DISK, str(tmp_path)], capture_output=True, text=True, check=False
    )
    out = int(ended.stderr.split()[-1])
    assert ended.returncode == 1 and out > 3
    assert "the trace cannot be written" in ended.stdout
    complete(tmp_path, NODE, 1, durable_events(out + 2))
    lines = lines_of(tmp_path)
    assert [line.get("commit") for line in lines] == [None, *range(1, out + 3)]
    assert [line["seq"] for line in lines] == list(range(1, len(lines) + 1))


def report(path: str) -> events.Report:
    return events.Report(path=path, read="r", was_promised=None, was_accepted=None, was_generation=0)


def test_a_sampled_trace_has_whole_paths_and_global_events_but_no_lists(tmp_path: Path) -> None:
    tracer = FileTrace(tmp_path, NODE, 2, lambda: NOW_MS, lambda number, disk: None, share=0.1)
    paths = [f"path {number}" for number in range(1000)]
    for path in paths:
        tracer.touch(path, UNPROMISED)
        tracer.emit(report(path))
    assert tracer.emit(events.Lose(slots=None, total_slots=1))
    assert not tracer.emit(events.List(prefix="", after=None, next_after=None, items=()))
    tracer.flush()
    traced = list(filter(tracer.traces, paths))
    assert 70 < len(traced) < 130
    assert [line["path"] for line in lines_of(tmp_path, 2)[:-1]] == [path for path in traced for _ in range(2)]


@given(flushed=st.integers(0, 5), volatile=st.integers(0, 30), is_deleted=st.booleans())
def test_a_trace_that_rotates_is_completed_even_if_its_earlier_segments_are_gone(
    flushed: int, volatile: int, is_deleted: bool
) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory, durable = Path(name), durable_events(5)
        tracer = FileTrace(directory, NODE, 1, lambda: NOW_MS, lambda number, disk: None, bytes_max=2**14)
        tracer.start("c1", ("n1", "n2"), 1)
        for number, encoded in durable[:flushed]:
            tracer.emit_durable(encoded, number)
        for _ in range(volatile):
            tracer.emit(report("a"))
            tracer.flush()
        tracer.rotate()
        tracer.abandon()
        if is_deleted:
            delete_before(directory, NODE, 1, segments_of(directory, NODE)[-1].end)
        assert complete(directory, NODE, 1, durable) == 5 - flushed
        added = segments_of(directory, NODE)[-1].file(directory).read_bytes().splitlines()
        expected = [(1 + volatile + number, number) for number in range(flushed + 1, 6)]
        assert [(line["seq"], line["commit"]) for line in map(json.loads, added)] == expected
