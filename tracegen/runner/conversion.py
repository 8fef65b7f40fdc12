"""Converts the logs of a recorded run into events, with the plug-in's method `event`.

The logs are the record, and the events are derived from them anew at each check. The event of line 17 of `logs/n1.log`
is in line 17 of `traces/n1.ndjson`, so the place that a verdict names also leads to the raw line.
"""

import copy
from collections.abc import Iterator
from pathlib import Path

import msgspec

from checker.support.untrusted import replace_file
from checker.trace import manifest as manifests
from tracegen.core.errors import HarnessError
from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Node, System
from tracegen.runner.report import RecordedNode, RunReport, read_report


def recorded_nodes(system: System) -> dict[str, RecordedNode]:
    """Return what `convert_logs` must know of the nodes later, or {} if the plug-in converts no logs."""
    return {
        name: RecordedNode(node.number, dict(node.listen), dict(node.advertised), dict(node.routes))
        for name, node in system.cluster.items()
        if system.converts_logs
    }


def keep_own_traces(report: RunReport, run_paths: RunPaths) -> None:
    """Rename each file that a node has written under the name of its converted log, which would replace the file."""
    for name in report.cluster:
        if (file := _events_file(run_paths, name)).exists():
            file.rename(file.with_suffix(".own.ndjson"))


def convert_logs(system: System, run_paths: RunPaths) -> list[str]:
    """Replace each node's file of converted events, and return notes for the verdict.

    Raises:
        HarnessError: A log or a file of events is not inside the run.
        CannotCheck: The manifest is invalid.
    """
    if not system.converts_logs:
        return []
    system = copy.copy(system)  # one plug-in may check several runs
    system.cluster = {
        name: Node(
            name,
            **msgspec.structs.asdict(node),
            data=run_paths.disks.absolute() / name,
            home=run_paths.home(name).absolute(),
            log=run_paths.log(name).absolute(),
            traces=run_paths.traces.absolute(),
        )
        for name, node in read_report(run_paths).cluster.items()
    }
    if not system.cluster:
        return ["the logs were not converted again, because the run has not recorded its nodes for the method `event`"]
    no_event = b"\n" if manifests.read(system.folder / str(system.manifest)).log else b""  # traces have no blank line
    for node in (node for node in system.cluster.values() if node.log.exists()):
        file = _events_file(run_paths, node.name)
        if not node.log.is_file() or not all(_is_inside(run_paths, each) for each in (node.log, file)):
            raise HarnessError(f"{node.log} or {file} is not a regular file inside the run")
        if events := b"".join(_event_lines(system, node, no_event)).rstrip():
            file.parent.mkdir(exist_ok=True)  # archives drop empty folders
            replace_file(file, events + b"\n")
        else:
            file.unlink(missing_ok=True)
    return []


def _event_lines(system: System, node: Node, no_event: bytes) -> Iterator[bytes]:
    """Yield a line for each complete line of a node's log: its event as JSON, or `no_event` if it has none."""
    with node.log.open(encoding="utf-8", errors="surrogateescape") as log:
        for line in log:
            if line.endswith("\n"):  # a kill may cut the last line short
                event = system.event(node, line[:-1])
                yield no_event if event is None else msgspec.json.encode(event) + b"\n"


def _events_file(run_paths: RunPaths, node: str) -> Path:
    return run_paths.traces / f"{node}.ndjson"


def _is_inside(run_paths: RunPaths, path: Path) -> bool:
    return path.resolve().is_relative_to(run_paths.root.resolve())
