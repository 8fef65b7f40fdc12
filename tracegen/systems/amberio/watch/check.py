"""All fast checks of a run, without TLC: its traces, its clients' history, and the problems that it reports.

An unmutated cluster must have no anomaly with any seed. TLC checks all refused runs, and a sample of the others.
"""

import re
from array import array
from collections.abc import Sequence
from functools import cache
from pathlib import Path
from typing import Final, NamedTuple

import msgspec

from checker.errors import CannotCheck
from checker.history import check_history, read_history
from checker.history.amberio.model import find_anomalies
from checker.history.amberio.shared_cache import SharedCache
from checker.history.amberio.traced import ResponseEvents
from checker.resources import spec_file
from checker.run_file import RunFile
from checker.trace import manifest as manifests
from checker.trace.behaviours import by_key
from checker.trace.causes import CauseRules
from checker.trace.load import Traces, load
from checker.trace.order import linear_extension
from checker.trace.pack import Packer, Record, kind_of
from checker.verdict import HISTORY, TRACE, Anomaly, Check, RefusedEvent, Verdict, run_check
from tracegen.core.run_paths import RunPaths
from tracegen.systems.amberio import CACHE_MANIFEST_NAME
from tracegen.systems.amberio.watch.guards import Grants, check_locks, check_stripes
from tracegen.systems.amberio.watch.healing import Healing
from tracegen.systems.amberio.watch.membership import Membership
from tracegen.systems.amberio.watch.reached import Reached, reached_in
from tracegen.systems.amberio.watch.register import Register
from tracegen.systems.amberio.watch.tiering import Tiering

MANIFEST: Final = "spec/membership/manifest.toml"
"""It extends the register's, so it has every kind of event."""
_DETAILS: Final = re.compile(r"(?<! ): .*")
"""The values that follow a false conjunct."""


class TraceResult(NamedTuple):
    """The anomalies in a run's traces, the number of their events, and what these reached."""

    anomalies: list[Anomaly]
    events: int = 0
    reached: frozenset[Reached] = frozenset()


def check_run(run_paths: RunPaths) -> tuple[Verdict, frozenset[Reached]]:
    """The verdict on a completed run, whether it is adequate or not, and what its traces reached."""
    run = RunFile.read(run_paths.root)
    try:
        anomalies, events, reached = check_traces(run_paths.root)
    except (CannotCheck, msgspec.DecodeError) as error:  # the server wrote these traces, so that counts against it
        anomalies, events, reached = TraceResult([Anomaly("malformed-trace", str(error))])
    trace = Check(TRACE, anomalies, observations=events)
    if run.manifest == CACHE_MANIFEST_NAME:
        history = check_history(SharedCache(), read_history(run_paths.root))
    else:
        responses = ResponseEvents.of(_manifest(run.manifest))
        history = Check(HISTORY, [] if run.history_checked_by else find_anomalies(run_paths.root, responses))
    return Verdict(run=run.id, checks=[trace, history, run_check(run.problems)]), reached


def check_traces(run: Path) -> TraceResult:
    """Replay a run's traces. Raises CannotCheck if they cannot be read or ordered."""
    manifest = _manifest(MANIFEST)
    traces = load(run, manifest)
    packer, rules = Packer(manifest, traces), CauseRules(manifest, traces)
    nodes = sorted({node for file in traces.files for node in (file.node, *traces.record(file.first)["nodes"])})
    anomalies: list[Anomaly] = []
    reached: set[Reached] = set()
    for path, indices in sorted(zip(traces.keys, by_key(traces, linear_extension(traces)), strict=True)):
        events = packer.records(indices)
        reached |= reached_in(events)
        replay, miscaused = _PathReplay(traces, indices, events, nodes), rules.first_broken(indices, events)
        for place, event in enumerate(events):
            if miscaused and miscaused.position == place:
                broken = f"{miscaused.rule}: {miscaused.text}"
            else:
                broken = replay.take(event)
            if broken:
                refused = RefusedEvent(id=traces.id(indices[place]), action=kind_of(event), position=place + 1)
                text = f"{path}: {refused.action} {refused.id} breaks: {broken}"
                anomalies.append(Anomaly(_DETAILS.sub("", broken), text, key=path, event=refused))
                break
    striping = manifest.also[0]
    anomalies += (*check_stripes(traces, striping.kinds), *check_locks(traces))
    return TraceResult(anomalies, len(traces), frozenset(reached))


@cache
def _manifest(name: str) -> manifests.Manifest:
    return manifests.read(spec_file(name))


class _PathReplay:
    """PathTrace.tla: the specs of one path together. `events` are the decoded lines at these indices."""

    def __init__(self, traces: Traces, indices: "array[int]", events: Sequence[Record], nodes: Sequence[str]) -> None:
        def causes_of(event: Record) -> list[Record]:
            own = next(index for index, each in zip(indices, events, strict=True) if each is event)
            return [events[indices.index(cause)] for cause in traces.causes_of(own)]

        register = Register(*_parameters(events, nodes), nodes)
        tiering, has_epochs = Tiering(register), "Enter" in map(kind_of, events)
        healing = Healing(register, tiering, has_epochs=has_epochs)
        self._grants = Grants()
        self._membership = Membership(register, tiering, events, causes_of) if has_epochs else None
        self._actions = register.actions() | tiering.actions() | self._grants.actions() | healing.actions()
        self._actions |= self._membership.actions() if self._membership else {}

    def take(self, event: Record) -> str:
        """Take the event's step. Returns the conjunct that is false, or ""."""
        kind = kind_of(event)
        return (
            self._grants.broken(event, kind)
            or (self._membership.broken(event, kind) if self._membership else "")
            or self._actions[kind](event)
        )


def _parameters(events: Sequence[Record], nodes: Sequence[str]) -> tuple[tuple[str, ...], str, int]:
    """The register's replicas, preferred replica and write quorum, from the first event that contains them."""
    for event in events:
        if kind_of(event) in ("Claim", "Prepare", "Read"):
            return event.replicas, event.preferred, event.write_quorum
    return tuple(nodes), nodes[0], len(nodes) // 2 + 1
