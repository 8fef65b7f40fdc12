"""Takes real traces apart, so that tests can recombine them: one behaviour per path, many copies per run.

A `Behaviour` is what happened to one path of a real run: events in one linear extension of their causal order, with
their causes as references. Tests change copies of it. `write` makes one run directory from many copies, which `checker`
then checks like any run, in one or two JVMs. So a corpus of hundreds of corrupted traces takes only seconds.
"""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from checker.trace import manifest as manifests
from checker.trace.load import COMMON_FIELDS, load
from checker.trace.manifest import Manifest
from checker.trace.order import linear_extension
from impl.base.model import slot_of
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio import scenario as scenarios
from tracegen.systems.amberio.simulator import simulate

ROOT: Final = Path(__file__).parents[2]
SCENARIO: Final = str(Path(__file__).parent / "corpus.toml")
WITH_KILLS: Final = str(Path(__file__).parent / "corpus-with-kills.toml")
LATER: Final = 1e7  # more than the number of events in a run
SLOTS: Final = 2**31  # so many that each path has its own
BIN: Final = Path(sys.executable).parent
MANIFEST: Final[Manifest] = manifests.read(ROOT / "spec/register/manifest.toml")
OF_A_LOST_DISK: Final = frozenset(("Lose", "FenceDisk", "Gather", "Notify", "Rejoin", "Back"))
OF_LEASES: Final = frozenset(("Grant", "Recall"))
"""Only buckets have these, and most changes of them are valid, too. healing_forgeries.py breaks each rule."""
"""Events that occur only in runs that lose a disk, or a row of one."""

Fields = dict[str, Any]


@dataclass(eq=False, slots=True)
class TraceEntry:
    """One event of a behaviour. `place` orders the events of all copies, so that the files they share stay acyclic."""

    place: float
    node: str
    incarnation: int
    kind: str
    fields: Fields
    causes: list["TraceEntry"] = field(default_factory=list)
    id: str = ""
    """The event's id: in the original run, and after `write` in the run that was written."""


class Behaviour:
    """The events of one path, in the order of their places."""

    def __init__(self, path: str, entries: list[TraceEntry]) -> None:
        self.path = path
        self.entries = entries

    def __len__(self) -> int:
        return len(self.entries)

    def copy(self) -> "Behaviour":
        """A copy with its own entries."""
        copies = {
            id(old): TraceEntry(old.place, old.node, old.incarnation, old.kind, dict(old.fields), [], old.id)
            for old in self.entries
        }
        for old in self.entries:
            copies[id(old)].causes = [copies[id(cause)] for cause in old.causes]
        return Behaviour(self.path, list(copies.values()))

    def of(self, kind: str) -> list[int]:
        """The positions of the events of a kind."""
        return [number for number, entry in enumerate(self.entries) if entry.kind == kind]

    def effects(self, entry: TraceEntry) -> list[TraceEntry]:
        """The events that name this one as a cause, in order. Call this before the causes are changed."""
        return self._effects.get(id(entry), [])

    @cached_property
    def _effects(self) -> dict[int, list[TraceEntry]]:
        found: dict[int, list[TraceEntry]] = {}
        for entry in self.entries:
            for cause in entry.causes:
                found.setdefault(id(cause), []).append(entry)
        return found

    def later(self, entry: TraceEntry) -> Iterator[TraceEntry]:
        """The same node's events after this one."""
        for other in self.entries[self.entries.index(entry) + 1 :]:
            if other.node == entry.node:
                yield other

    def cut(self, after: int) -> None:
        """Drop the events after this position: a prefix of a linear extension is a trace too."""
        del self.entries[after:]

    def sort(self) -> None:
        self.entries.sort(key=lambda entry: entry.place)


def behaviours(run: Path, *, later: int = 0, first_incarnation: int = 1) -> list[Behaviour]:
    """What happened to each path of a run, shortest first.

    Copies from several runs can be combined if each run is `later` than the one before, and no incarnation is reused.
    """
    traces = load(run, MANIFEST)
    entries: dict[int, TraceEntry] = {}
    paths: dict[str, list[TraceEntry]] = {}
    for place, index in enumerate(linear_extension(traces)):
        event = traces.event(index)
        if not event.key:
            continue
        own = {name: value for name, value in event.fields.items() if name not in (MANIFEST.split_by, "commit")}
        incarnation = event.incarnation + first_incarnation - 1
        entry = TraceEntry(place + later * LATER, event.node, incarnation, event.kind, own, [], event.id)
        entry.causes = [entries[cause] for cause in traces.causes_of(index)]
        entries[index] = entry
        paths.setdefault(event.key, []).append(entry)
    return sorted((Behaviour(path, own) for path, own in paths.items()), key=lambda each: (len(each), each.path))


def write(folder: Path, copies: Iterable[tuple[str, Behaviour]], nodes: Sequence[str] = ("n1", "n2", "n3")) -> Path:
    """Write a run directory in which each copy happened to the path paired with it; entries get new ids."""
    files: dict[tuple[str, int], list[tuple[float, int, str, TraceEntry]]] = {}
    for number, (path, behaviour) in enumerate(copies):
        for entry in behaviour.entries:
            own = path + str(entry.fields.get(MANIFEST.split_by, ""))  # an event may have been moved to another path
            files.setdefault((entry.node, entry.incarnation), []).append((entry.place, number, own, entry))
    (folder / "traces").mkdir(parents=True)
    for (node, incarnation), lines in files.items():
        lines.sort(key=lambda line: line[:2])
        for seq, (_, _, _, entry) in enumerate(lines, start=2):
            entry.id = f"{node}.{incarnation}.{seq}"
    for (node, incarnation), lines in files.items():
        start = {"schema": 1, "cluster_id": "corpus", "nodes": list(nodes)}
        texts = [_line(node, incarnation, 1, "Start", start)]
        for seq, (_, _, path, entry) in enumerate(lines, start=2):
            fields = {**_about(path, entry.kind), "cause": [cause.id for cause in entry.causes], **_own(entry)}
            texts.append(_line(node, incarnation, seq, entry.kind, fields))
        texts.append(_line(node, incarnation, len(lines) + 2, "Stop", {}))
        (folder / "traces" / f"{node}.{incarnation}.ndjson").write_text("".join(texts))
    (folder / "history.ndjson").touch()
    return folder


def _about(path: str, kind: str) -> Fields:
    """The fields that make an event part of this path's behaviour, and of no other."""
    if kind in MANIFEST.kinds and MANIFEST.kinds[kind].everywhere:
        return {"slots": [slot_of(path, SLOTS)], "total_slots": SLOTS}
    return {"path": path}


def _own(entry: TraceEntry) -> Fields:
    return {name: value for name, value in entry.fields.items() if name not in COMMON_FIELDS | {MANIFEST.split_by}}


def _line(node: str, incarnation: int, seq: int, kind: str, fields: Fields) -> str:
    head = {"node": node, "incarnation": incarnation, "seq": seq, "time_ms": seq, "event": kind}
    return json.dumps({**head, **fields}, separators=(",", ":")) + "\n"


def run_of_processes(folder: Path, scenario: str, *, seed: int = 3, mutants: Sequence[str] = ()) -> Path:
    """Make a run with real processes."""
    shutil.rmtree(folder, ignore_errors=True)
    command = [str(BIN / "tracegen"), "run", scenario, "--seed", str(seed), "--out", str(folder)]
    for mutant in mutants:
        command += ["--mutant", mutant]
    done = subprocess.run(command, capture_output=True, text=True, timeout=400, cwd=ROOT)
    assert done.returncode in (0, 1), f"exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
    return folder


def run_of_simulator(folder: Path, scenario: str, *, seed: int = 3, mutants: Sequence[str] = ()) -> Path:
    """Make a run with the same server code on simulated processes, network and disks."""
    shutil.rmtree(folder, ignore_errors=True)
    run_paths = RunPaths(folder)
    run_paths.make()
    report = simulate(scenarios.find(scenario), seed, run_paths, mutants=mutants)
    assert report.adequate, report.inadequate
    return folder
