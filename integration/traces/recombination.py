"""Functions that split real traces by path, so that tests can alter copies and recombine them into one run.

A `Behaviour` holds the events of one path of a real run, in an order that respects their causes, and with causes as
object references. Tests change copies of behaviours. `write` makes one run directory from many copies, which `checker`
then checks like any run, in one or two JVMs. A corpus of hundreds of corrupted traces therefore takes only seconds.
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
from tracegen.amberio.scenarios import scenario as scenarios
from tracegen.amberio.targets.simulator import simulate
from tracegen.core.run_paths import RunPaths

ROOT: Final = Path(__file__).parents[2]
SCENARIO: Final = str(Path(__file__).parent / "corpus.toml")
WITH_KILLS: Final = str(Path(__file__).parent / "corpus-with-kills.toml")
LATER: Final = 1e7  # more than the number of events in a run
SLOTS: Final = 2**31  # so many that each path has its own
BIN: Final = Path(sys.executable).parent
MANIFEST: Final[Manifest] = manifests.read(ROOT / "spec/register/manifest.toml")
MEMBERSHIP: Final = manifests.read(MANIFEST.path.parents[1] / "membership/manifest.toml")
OF_A_LOST_DISK: Final = frozenset(("Lose", "FenceDisk", "Gather", "Notify", "Rejoin", "Back"))
"""The kinds of events that occur only in runs in which a node loses a disk, or a row of its database."""
OF_LEASES: Final = frozenset(("Grant", "Recall"))
"""The kinds of read lease events, which the corpus of corruptions leaves out.

Only the paths of buckets have these events, and most changes to them are still valid. healing_forgeries.py breaks each
of their rules instead.
"""

Fields = dict[str, Any]


@dataclass(eq=False, slots=True)
class TraceEntry:
    """A trace event that tests can modify, with its causes as references to other entries.

    `place` is the event's sort key. It orders the events of all copies of behaviours consistently, so that writing them
    into shared trace files creates no causal cycle.
    """

    place: float
    node: str
    incarnation: int
    kind: str
    fields: Fields
    causes: list["TraceEntry"] = field(default_factory=list)
    id: str = ""
    """The event's id in the original run, which `write` replaces with its id in the new run."""


class Behaviour:
    """The trace events of one path from all nodes, sorted by `place`, which puts causes before their effects."""

    def __init__(self, path: str, entries: list[TraceEntry]) -> None:
        self.path = path
        self.entries = entries

    def __len__(self) -> int:
        return len(self.entries)

    def copy(self) -> "Behaviour":
        """Return a copy whose events can be changed without affecting this behaviour."""
        copies = {
            id(old): TraceEntry(old.place, old.node, old.incarnation, old.kind, dict(old.fields), [], old.id)
            for old in self.entries
        }
        for old in self.entries:
            copies[id(old)].causes = [copies[id(cause)] for cause in old.causes]
        return Behaviour(self.path, list(copies.values()))

    def of(self, kind: str) -> list[int]:
        """Return the indexes in `entries` of the events of a kind."""
        return [number for number, entry in enumerate(self.entries) if entry.kind == kind]

    def effects(self, entry: TraceEntry) -> list[TraceEntry]:
        """Return the events that name `entry` as a cause, in order.

        The first call caches the effects of all events, so make it before changing any causes.
        """
        return self._effects.get(id(entry), [])

    @cached_property
    def _effects(self) -> dict[int, list[TraceEntry]]:
        found: dict[int, list[TraceEntry]] = {}
        for entry in self.entries:
            for cause in entry.causes:
                found.setdefault(id(cause), []).append(entry)
        return found

    def later(self, entry: TraceEntry) -> Iterator[TraceEntry]:
        """Yield the events that follow `entry` on the same node."""
        for other in self.entries[self.entries.index(entry) + 1 :]:
            if other.node == entry.node:
                yield other

    def cut(self, after: int) -> None:
        """Keep only the first `after` events. The result is still a trace, because causes precede their effects."""
        del self.entries[after:]

    def sort(self) -> None:
        self.entries.sort(key=lambda entry: entry.place)


def behaviours(run: Path, *, later: int = 0, first_incarnation: int = 1) -> list[Behaviour]:
    """Load the traces of a run, and return the events of each path as a `Behaviour`, shortest first.

    To combine behaviours from several runs, give each run a higher `later`, which orders its events after those of the
    previous run, and a `first_incarnation` with which no incarnation number is reused.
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
    """Write (path, behaviour) pairs into `folder` as one run with an empty history, and return `folder`.

    Each behaviour's events are recorded under its paired path, and the `id` of each entry is updated.
    """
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
        start = {"schema": 3, "cluster_id": "corpus", "nodes": list(nodes)}
        texts = [_line(node, incarnation, 1, "Start", start)]
        for seq, (_, _, path, entry) in enumerate(lines, start=2):
            fields = {**_about(path, entry.kind), "cause": [cause.id for cause in entry.causes], **_own(entry)}
            texts.append(_line(node, incarnation, seq, entry.kind, fields))
        texts.append(_line(node, incarnation, len(lines) + 2, "Stop", {}))
        (folder / "traces" / f"{node}.{incarnation}.ndjson").write_text("".join(texts))
    (folder / "history.ndjson").touch()
    return folder


def _about(path: str, kind: str) -> Fields:
    """Return the fields that assign an event of a kind to this path's behaviour, and to no other."""
    if kind in MEMBERSHIP.kinds and MEMBERSHIP.kinds[kind].everywhere:
        return {"slots": [slot_of(path, SLOTS)], "total_slots": SLOTS}
    return {"path": path}


def _own(entry: TraceEntry) -> Fields:
    return {name: value for name, value in entry.fields.items() if name not in COMMON_FIELDS | {MANIFEST.split_by}}


def _line(node: str, incarnation: int, seq: int, kind: str, fields: Fields) -> str:
    head = {"node": node, "incarnation": incarnation, "seq": seq, "time_ms": seq, "event": kind}
    return json.dumps({**head, **fields}, separators=(",", ":")) + "\n"


def run_of_processes(folder: Path, scenario: str, *, seed: int = 3, mutants: Sequence[str] = ()) -> Path:
    """Run a scenario on real server processes, replace `folder` with the run's files, and return `folder`."""
    shutil.rmtree(folder, ignore_errors=True)
    command = [str(BIN / "tracegen"), "run", scenario, "--seed", str(seed), "--out", str(folder)]
    for mutant in mutants:
        command += ["--mutant", mutant]
    done = subprocess.run(command, capture_output=True, text=True, timeout=400, cwd=ROOT)
    assert done.returncode in (0, 1), f"exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
    return folder


def run_of_simulator(folder: Path, scenario: str, *, seed: int = 3, mutants: Sequence[str] = ()) -> Path:
    """Run a scenario in the simulator, replace `folder` with the run's files, and return `folder`.

    The simulator runs the real server code on simulated processes, network and disks.
    """
    shutil.rmtree(folder, ignore_errors=True)
    run_paths = RunPaths(folder)
    run_paths.make()
    report = simulate(scenarios.find(scenario), seed, run_paths, mutants=mutants)
    assert report.adequate, report.inadequate
    return folder
