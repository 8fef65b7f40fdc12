"""Composes the traces of one run from many corrupted traces of single paths, so that one TLC checks them all."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

Line = dict[str, Any]


def event_id(line: Line) -> str:
    return f"{line['node']}.{line['incarnation']}.{line['seq']}"


class ComposedRun:
    """A run that combines many independent traces, each under a path of its own."""

    def __init__(self, nodes: Sequence[str]) -> None:
        self._nodes = tuple(nodes)
        self._lines: list[Line] = []

    def add(self, path: str, lines: Sequence[Line]) -> None:
        self._lines += [line | {"path": path} for line in lines]

    def write(self, run: Path) -> Path:
        """Write the traces with new event numbers and adjusted causes. Returns their directory."""
        traces = run / "traces"
        traces.mkdir(parents=True)
        files: dict[tuple[str, int], list[Line]] = {}
        numbered: dict[tuple[str, str], str] = {}
        for line in sorted(self._lines, key=lambda line: int(line["rank"])):
            node, incarnation = line["node"], line["incarnation"]
            common = {"node": node, "incarnation": incarnation, "time_ms": 0}
            start = {"event": "Start", "schema": 3, "cluster_id": "retold", "nodes": self._nodes, "seq": 1}
            file = files.setdefault((node, incarnation), [common | start])
            file.append(line | {"seq": len(file) + 1})
            numbered[line["path"], event_id(line)] = event_id(file[-1])
        for (node, incarnation), file in files.items():
            for line in file[1:]:
                line.pop("commit", None)  # belongs to the original run
                named = [(line["path"], cause) for cause in line["cause"]]
                line["cause"] = [numbered[cause] for cause in named if cause in numbered]
                del line["rank"]
            text = "".join(json.dumps(line) + "\n" for line in file)
            (traces / f"{node}.{incarnation}.ndjson").write_text(text)
        return traces
