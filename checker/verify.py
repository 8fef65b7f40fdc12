"""Judges one run, from its directory to a verdict: load, order, split, replay, history, explain.

This module only sequences the stages and decides the status. A refused trace, a fault in the clients' histories or a
problem that the run itself reports makes the run refused, whatever else went wrong. Otherwise, anything that prevented
a check makes it unchecked. So does an inadequate run: one that never did what its scenario demands proves nothing.
"""

import os
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck, unexpected
from checker.replay import unconstrained
from checker.replay.behaviours import behaviours_of, only_since, read_traces
from checker.replay.coverage import never_taken
from checker.replay.replay import Replay, Replayed
from checker.run_file import RunFile, manifest_of, read_run_file, unstopped
from checker.tla import tlc
from checker.trace import manifest as manifests
from checker.trace.load import Traces
from checker.trace.manifest import Manifest
from checker.untrusted import require_regular_files
from checker.verdict import Refusal, Verdict

REAL_TIME: Final = (
    "the order of events is causal, from the traces; real time between clients is judged on their histories alone"
)


@dataclass(frozen=True, slots=True)
class Options:
    """How to judge a run; None means the default. `order_seed` picks a random linear extension of the causal order.

    `cluster` is the address of a Dask scheduler whose workers run TLC, instead of this machine. `libraries` are
    searched for modules before those of the manifest. With `since_ms`, only keys with an event from then on are
    replayed.
    """

    manifest: Path | None = None
    tlc_jar: Path | None = None
    jvms: int | None = None
    timeout_s: float | None = None
    order_seed: int | None = None
    cluster: str | None = None
    libraries: tuple[Path, ...] = ()
    since_ms: int | None = None


class Stages:
    """Measures the seconds spent in each stage; calls `notify` with a stage's name as it begins."""

    def __init__(self, notify: Callable[[str], None]) -> None:
        self.seconds: dict[str, float] = {}
        self._notify = notify

    @contextmanager
    def stage(self, name: str) -> Iterator[None]:
        self._notify(name)
        began = time.monotonic()
        try:
            yield
        finally:
            self.seconds[name] = self.seconds.get(name, 0.0) + round(time.monotonic() - began, 3)


def verify(run_dir: Path, options: Options, notify: Callable[[str], None] = lambda stage: None) -> Verdict:
    """Return the verdict on a run. Never raises: the message of an error goes into the verdict's `reasons`."""
    began = time.monotonic()
    verdict = Verdict(
        status="unchecked",
        run=run_dir.resolve().name,
        spec="",
        events=0,
        traces=0,
        refused=[],
        history=[],
        distinct_states=0,
        expected_states=0,
        canary=False,
        collision="",
        coverage={},
        never_taken=[],
        stages={},
        notes=[],
        reasons=[],
    )
    stages = Stages(notify)
    try:
        require_regular_files(run_dir)
        with _replayer(options) as (tool, jvms):
            if isinstance(tool, tlc.Tool):  # a cluster's workers report theirs with each outcome
                verdict.scope.tlc.append(tool.release)
            _verify(run_dir, options, verdict, stages, tool, jvms)
    except CannotCheck as error:
        verdict.reasons.append(str(error))
    except Exception as error:  # without a verdict, an earlier one would stay in the run's directory
        verdict.reasons.append(unexpected(error))
    if verdict.refused or verdict.history or verdict.problems:
        verdict.status = "refused"
    elif not verdict.reasons:
        verdict.status = "accepted"
    verdict.stages = {**stages.seconds, "total": round(time.monotonic() - began, 3)}
    return verdict


@contextmanager
def _replayer(options: Options) -> Iterator[tuple[tlc.Replayer, int]]:
    """What runs TLC, and how many at a time."""
    if options.cluster is None:
        yield tlc.locate(options.tlc_jar), options.jvms or os.cpu_count() or 1
        return
    if options.tlc_jar is not None:
        raise CannotCheck(
            "--tlc-jar is a file of this machine, and on a cluster each worker has a TLC of its own: the file that its "
            f"${tlc.JAR_VARIABLE} names, or the one that pip installed there; leave one of the two options out"
        )
    from checker.dask_cluster import connect
    from checker.tla.cluster_tlc import ClusterTlc

    with connect(options.cluster) as cluster:
        yield ClusterTlc(cluster), options.jvms or cluster.threads


def _verify(run_dir: Path, options: Options, verdict: Verdict, stages: Stages, tool: tlc.Replayer, jvms: int) -> None:
    manifest = manifests.read(manifest_of(run_dir, options.manifest), options.libraries)
    verdict.spec = manifest.name
    run = read_run_file(run_dir)
    verdict.run = run.id or verdict.run
    if manifest.order.by == "clock":
        verdict.notes.append("events are ordered by clock where no cause orders them: skew can refuse a correct run")
    if manifest.log is None and not (run_dir / "run.json").is_file():
        verdict.notes.append("there is no run.json, so nothing shows that the records are whole, or how the run ended")
    if run.inadequate or not run.adequate:
        verdict.reasons.extend(f"the run is inadequate: {reason}" for reason in run.inadequate or ["it says no more"])
    verdict.problems.extend(run.problems)
    with stages.stage("load"):
        traces = read_traces(run_dir, manifest)
        verdict.notes.extend((*run.unchecked, *traces.notes))
    with stages.stage("order"):
        behaviours = behaviours_of(traces, manifest, options.order_seed)
    if options.since_ms is not None:
        behaviours = only_since(traces, behaviours, options.since_ms)
        verdict.notes.append(f"only keys with an event at time_ms {options.since_ms} or later were replayed")
    verdict.events = sum(map(len, behaviours))
    verdict.traces = sum(map(bool, behaviours))
    if verdict.events == 0:
        when = "" if options.since_ms is None else " in that time"
        raise CannotCheck(f"{run_dir}: the traces have no event of {manifest.name}{when}, so there is nothing to check")
    with Replay(manifest, traces, tool, jvms=jvms, timeout_s=options.timeout_s) as replay:
        with stages.stage("pack"):
            replay.start(behaviours)
        with stages.stage("history"):
            _judge_history(run_dir, manifest, traces, run, verdict)
        with stages.stage("replay"):
            replayed = replay.finish()
        _take(verdict, replay, replayed)
        with stages.stage("scope"):
            _add_scope(verdict, replay, replayed)
        with stages.stage("explain"):
            verdict.refused.extend(_refusals(replay, replayed, verdict.notes))
    if manifest.spec is not None and not _has_step(manifest, traces):
        verdict.reasons.append(
            f"no event is a step of {manifest.name}: none has an `action` or `steps` in the manifest"
        )
    kinds = {traces.kinds[number] for number in set(traces.kind)} if manifest.also else set()
    for other in manifest.also:
        if any(canary.event in kinds for canary in other.canaries):
            with stages.stage(other.name):
                _replay_also(run_dir, other, options, verdict, tool, jvms)


def _replay_also(
    run_dir: Path, manifest: Manifest, options: Options, verdict: Verdict, tool: tlc.Replayer, jvms: int
) -> None:
    """Replay the same traces against another spec, and add the result to the verdict."""
    traces = read_traces(run_dir, manifest)
    behaviours = behaviours_of(traces, manifest, options.order_seed)
    with Replay(manifest, traces, tool, jvms=jvms, timeout_s=options.timeout_s) as replay:
        replay.start(behaviours)
        replayed = replay.finish()
        _take(verdict, replay, replayed)
        _add_scope(verdict, replay, replayed)
        verdict.refused.extend(_refusals(replay, replayed, verdict.notes))
    verdict.spec += f" and {manifest.name}"
    verdict.events += sum(map(len, behaviours))
    verdict.traces += sum(map(bool, behaviours))


def _has_step(manifest: Manifest, traces: Traces) -> bool:
    """To stay in the initial state is a behaviour of every spec."""
    steps = {name for name, kind in manifest.kinds.items() if kind.transition.steps}
    return any(traces.kind_of(index) in steps for index in range(len(traces)))


def _judge_history(run_dir: Path, manifest: Manifest, traces: Traces, run: RunFile, verdict: Verdict) -> None:
    if manifest.history is None:
        verdict.notes.append("the manifest names no check of clients' histories, so none was made")
        return
    if run.traces_only and not (run_dir / "history.ndjson").exists():
        verdict.notes.append("run.json says that the run has only traces, so no history of clients was checked")
        verdict.problems.extend(unstopped(run, traces))
        return
    from checker.history.amberio.models import Recorded, judge

    judgement = judge(manifest.history, Recorded(run_dir, manifest, traces, run))
    verdict.problems.extend(problem for problem in judgement.problems if problem not in run.problems)
    verdict.history.extend(judgement.faults)
    verdict.notes.extend((REAL_TIME, *judgement.notes))
    if not run.operations and (run_dir / "run.json").is_file():
        verdict.notes.append("run.json counts no operations, so nothing shows that the history is whole")


def _take(verdict: Verdict, replay: Replay, replayed: Replayed) -> None:
    earlier = verdict.canary if verdict.coverage else True
    verdict.canary = replayed.canary and earlier and (None if replayed.is_stopped else True)
    verdict.distinct_states += replayed.distinct
    verdict.expected_states += replayed.expected
    verdict.collision = verdict.collision or replayed.collision
    verdict.coverage |= replay.coverage.table()
    verdict.never_taken = never_taken(verdict.coverage)
    verdict.notes.extend(replayed.notes)
    verdict.reasons.extend(replayed.troubles)


def _add_scope(verdict: Verdict, replay: Replay, replayed: Replayed) -> None:
    verdict.scope.tlc.extend(sorted(replayed.releases.difference(verdict.scope.tlc), key=str))
    if replayed.troubles and not replay.cause_faults:
        return  # nothing was checked for certain
    found = unconstrained.find(replay, is_accepted=not (replayed.refused or replay.cause_faults))
    checks = replay.driver.checks
    skipped = {} if replay.manifest.vary_fields else {"the effect of each field": "vary_fields is false"}
    verdict.scope.specs.append(
        msgspec.structs.replace(checks, not_checked=checks.not_checked | skipped, unconstrained=found)
    )


def _refusals(replay: Replay, replayed: Replayed, notes: list[str]) -> list[Refusal]:
    """One refusal for each key that TLC or a rule on causes refused; if both did, at the earlier event."""
    names = replay.traces.keys
    keys = sorted(replayed.refused.keys() | replay.cause_faults.keys(), key=names.__getitem__)
    if not keys:
        return []
    from checker.replay.explain import EXPLAINED_MAX, Found, explain

    if len(keys) > EXPLAINED_MAX:
        notes.append(
            f"{len(keys)} traces were refused; the first {EXPLAINED_MAX} are explained in full, the others briefly"
        )
    refused = []
    for key in keys:
        fault, place = replay.cause_faults.get(key), replayed.refused.get(key)
        if fault is not None and place is not None:
            if fault.position > place:
                fault = None
            elif fault.position < place:
                place = None
        refused.append(Found(key, place, fault))
    return explain(replay, refused)
