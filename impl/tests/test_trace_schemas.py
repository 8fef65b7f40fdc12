"""A node completes and keeps the traces of an earlier release, and does not touch those of a later one."""

from pathlib import Path

import pytest

from impl.base.errors import ConfigError
from impl.protocol.events import SCHEMA
from impl.tracing.segments import (
    delete_before,
    move_earlier,
    require_known_schema,
    schema_of,
    segments_of,
    trace_file,
)
from impl.tracing.tracer import FileTrace, complete

START = b'{"node":"n1","incarnation":1,"seq":1,"time_ms":5,"event":"Start","schema":%d}\n'
EARLIER = {
    "n1.1.ndjson": START % 1,
    "n1.1.ndjson.80": b"a later segment\n",
    "n1.1.rotated": b'{"seq":1,"time_ms":5,"commits":{}}',
    "n1.2.ndjson.80": b"a segment whose beginning was verified and deleted\n",
    "n1.2.rotated": b'{"seq":1,"time_ms":5,"commits":{}}',
}


def write(directory: Path, files: dict[str, bytes]) -> None:
    for name, content in files.items():
        (directory / name).write_bytes(content)


def files_in(directory: Path) -> dict[str, bytes]:
    return {file.name: file.read_bytes() for file in directory.iterdir() if file.is_file()}


def write_rotated_trace(directory: Path, incarnation: int) -> None:
    """Write a trace of this release, and delete the segment with its first line."""
    tracer = FileTrace(directory, "n1", incarnation, lambda: 5, lambda *_: None, bytes_max=2**20)
    tracer.start("cluster", ("n1",), 3)
    tracer.close()
    delete_before(directory, "n1", incarnation, 2**20)


def test_a_trace_keeps_its_schema_number_when_its_first_line_is_deleted(tmp_path: Path) -> None:
    write_rotated_trace(tmp_path, 1)
    trace = trace_file(tmp_path, "n1", 1)
    assert not trace.exists() and schema_of(trace) == SCHEMA


def test_only_the_nodes_earlier_traces_are_moved_and_they_stay_whole(tmp_path: Path) -> None:
    write_rotated_trace(tmp_path, 3)
    write(tmp_path, {"n2.1.ndjson": START % 1})
    others = files_in(tmp_path)
    write(tmp_path, EARLIER)
    assert {segment.incarnation for segment in move_earlier(tmp_path, "n1")} == {1, 2}
    assert (files_in(tmp_path), files_in(tmp_path / "n1.schema-1")) == (others, EARLIER)


@pytest.mark.parametrize("renames", range(len(EARLIER)))
def test_an_interrupted_move_is_finished_by_the_next_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, renames: int
) -> None:
    write(tmp_path, EARLIER)
    rename = Path.rename

    def rename_until_crash(file: Path, target: Path) -> Path:
        if len(files_in(target.parent)) == renames:
            raise SystemExit
        return rename(file, target)

    with monkeypatch.context() as patch, pytest.raises(SystemExit):
        patch.setattr(Path, "rename", rename_until_crash)
        move_earlier(tmp_path, "n1")
    move_earlier(tmp_path, "n1")
    assert segments_of(tmp_path, "n1") == []
    assert files_in(tmp_path / "n1.schema-1") == EARLIER


def test_the_events_in_an_earlier_database_complete_their_trace_as_they_are(tmp_path: Path) -> None:
    write(tmp_path, {"n1.1.ndjson": START % 1})
    assert complete(tmp_path, "n1", 1, [(1, b'{"event":"Claim","of":"another layout"}')]) == 1
    assert trace_file(tmp_path, "n1", 1).read_bytes().endswith(b'"commit":1,"event":"Claim","of":"another layout"}\n')


@pytest.mark.parametrize(
    "files",
    [
        {"n1.1.ndjson": START % (SCHEMA + 1)},
        {"n1.1.ndjson.80": b"later\n", "n1.1.rotated": b'{"schema":%d,"seq":"new"}' % (SCHEMA + 1)},
    ],
)
def test_a_trace_of_a_later_release_is_reported(tmp_path: Path, files: dict[str, bytes]) -> None:
    write(tmp_path, EARLIER)
    require_known_schema(tmp_path, "n1")
    write(tmp_path, files)
    if "n1.1.ndjson" not in files:
        (tmp_path / "n1.1.ndjson").unlink()
    with pytest.raises(ConfigError, match=r"n1\.1\.ndjson is from a later release"):
        require_known_schema(tmp_path, "n1")
