"""Turns the logs of a run's nodes into events, and has `checker verify` judge them against the system's spec."""

from pathlib import Path
from typing import Final

import msgspec

from tracegen.core.run_paths import RunPaths
from tracegen.core.system import Node, System
from tracegen.runner.checking import Checked, verify
from tracegen.systems.calling import call

FOLDER: Final = "spec"
"""Below the run: the checker's view of it, with the traces only, and its verdict and report."""


async def judge_events(system: System, run_paths: RunPaths) -> Checked:
    """Judge what the nodes have traced or logged. They must have stopped. Raises HarnessError."""
    assert system.manifest is not None
    for node in system.cluster.values():
        await call(extract_events, system, node)
    view = RunPaths(run_paths.root / FOLDER)
    view.root.mkdir()
    view.traces.symlink_to(Path("..") / run_paths.traces.name)
    for file in run_paths.traces.iterdir():  # a manifest with `[log]` looks for its files here
        (view.root / file.name).symlink_to(file.relative_to(run_paths.root))
    manifest = str(system.folder / system.manifest)
    described = {"id": run_paths.root.name, "manifest": manifest, "traces_only": True}
    view.run.write_bytes(msgspec.json.encode(described))
    return await verify(view, "--manifest", manifest)


def extract_events(system: System, node: Node) -> None:
    """Write the events in a node's log, if there are any, to a trace of its own."""
    if not node.log.exists():
        return
    with node.log.open(encoding="utf-8", errors="replace") as log:
        found = (system.event(node, line[:-1]) for line in log if line.endswith("\n"))  # a kill may cut the last short
        lines = [msgspec.json.encode(event) + b"\n" for event in found if event is not None]
    if lines:
        with (node.traces / f"{node.name}.ndjson").open("ab") as trace:
            trace.writelines(lines)
