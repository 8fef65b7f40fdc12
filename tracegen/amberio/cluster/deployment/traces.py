"""Divides the traces of a run into parts, each of which must be a behaviour of the spec.

A behaviour begins with empty disks. An action for which the spec has no step, such as the loss of a register's only
copy, *ends* the current part: the events so far are kept and checked, and later ones are not. A new part *begins* when
all disks are again in a state that a trace explains, because they are empty or come from a backup of a stopped cluster.

The last part stays in the run's directory. The others become runs of their own, in `earlier/1`, `earlier/2` and so on.
"""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

from checker.run.provenance.copies import write_run_file
from checker.run.run_file import EARLIER
from tracegen.amberio import MANIFEST_NAME, MEMBERSHIP_MANIFEST_NAME
from tracegen.core.run_paths import RunPaths


class TracePart(NamedTuple):
    """A separately checked part of a run's traces: the files' contents by name, and the cluster's initial members."""

    files: Mapping[str, bytes]
    founders: Sequence[str]


class Traces:
    """The traces of one run, divided into parts wherever a test does something for which the spec has no step.

    `founders` are the cluster's initial members. `flush` must write the nodes' buffered events to their files.
    """

    def __init__(self, run_paths: RunPaths, founders: Sequence[str], flush: Callable[[], None]) -> None:
        self.founders = founders
        self._run_paths = run_paths
        self._flush = flush
        self._is_ended = False
        self._parts: list[TracePart] = []

    def current(self) -> TracePart | None:
        """Return a snapshot of the trace files of the current part, or None if it has ended and no other has begun."""
        return None if self._is_ended else self._read()

    def end(self) -> None:
        """Save the current part of the traces for checking, and ignore later events until `begin` is called.

        A part without an event on any object path is dropped.
        """
        part, self._is_ended = self.current(), True
        if part and any(b'"path":' in content for content in part.files.values()):
            self._parts.append(part)

    def begin(self, start: TracePart | None = None) -> None:
        """End the current part, and begin one that is empty or continues `start`. All nodes must be stopped."""
        self.end()
        _replace_files(self._run_paths, start.files if start else {})
        self._is_ended = False

    def finish(self, history_checked_by: str) -> dict[str, Any]:
        """Write all parts of the traces into the run's directory. The nodes must have stopped.

        The last part replaces the run's own traces, and the others go below `earlier/`. `history_checked_by` is
        recorded for each part, and says what has checked the clients' operations in place of the checker.

        Returns:
            The fields of `run.json` that describe the last part.
        """
        self.end()
        *earlier, last = self._parts or [self._read()]
        common = {"history_checked_by": history_checked_by}
        for number, part in enumerate(earlier, start=1):
            paths = RunPaths(self._run_paths.root / EARLIER / str(number))
            paths.traces.mkdir(parents=True)
            write_run_file(paths.root, common | _write(paths, part))
        return common | _write(self._run_paths, last)

    def _read(self) -> TracePart:
        self._flush()
        return TracePart(
            {file.name: file.read_bytes() for file in self._run_paths.traces.glob("*.ndjson")}, self.founders
        )


def _write(run_paths: RunPaths, part: TracePart) -> dict[str, Any]:
    """Write the trace files of one part, and return its fields of `run.json`.

    If the membership never changed, the traces of spare nodes are omitted, because the spec then takes every node with
    a trace for a member.
    """
    if any(b'"event":"Enter"' in content for content in part.files.values()):
        _replace_files(run_paths, part.files)
        return {"manifest": MEMBERSHIP_MANIFEST_NAME}
    _replace_files(run_paths, {name: each for name, each in part.files.items() if name.split(".")[0] in part.founders})
    return {"manifest": MANIFEST_NAME, "nodes": part.founders}


def _replace_files(run_paths: RunPaths, files: Mapping[str, bytes]) -> None:
    """Make `files` the run's only traces. Existing files keep their owner, so a node in a container can write them."""
    for file in list(run_paths.traces.glob("*.ndjson")):
        if file.name not in files:
            file.unlink()
    for name, content in files.items():
        (run_paths.traces / name).write_bytes(content)
