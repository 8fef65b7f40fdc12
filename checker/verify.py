"""Checks one run, from its directory to a verdict: load, order, split, replay, history, explain.

This module only sequences the stages. An inadequate run is unchecked: one that never did what its scenario demands
proves nothing.
"""

import os
import time
from array import array
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Final

import msgspec

from checker.errors import CannotCheck, Incompatible, unexpected
from checker.history import HISTORY_FILE, TracedRun, find_model
from checker.history.catalog import FILE_SUFFIXES, included_model
from checker.history.model import ModelOfOneRelease
from checker.replay import mapping_gaps, unconstrained
from checker.replay.actions_taken import actions_taken, guessed_actions
from checker.replay.coverage import never_taken
from checker.replay.explain import EXPLAINED_MAX, RefusedKey, explain
from checker.replay.replay import Replay, Replayed
from checker.replay.session import Session
from checker.run.provenance.choice import ChosenSpecs, WhichSpecs, chosen_specs
from checker.run.provenance.releases import other_release
from checker.run.run_file import RunFile, earlier_parts, recognised_manifest, unstopped
from checker.support.untrusted import require_regular_files
from checker.tla import tlc
from checker.trace import manifest as manifests
from checker.trace.behaviours import behaviours_of, only_since, read_traces
from checker.trace.checkpoint import ReplayCheckpoint
from checker.trace.load import Traces, is_trace_folder
from checker.trace.manifest import Manifest
from checker.trace.omissions import require_every_node, unheard_nodes
from checker.trace.piece import Piece
from checker.verdict import COMPATIBILITY, HISTORY, RUN, TRACE, Anomaly, Check, ReplayDetails, Verdict, run_check
from checker.verdict.scope import GUESSED, Detail, Inputs, Scope, Unconstrained, counted, listed

NOTHING_TO_CHECK: Final = "so there is nothing to check"
UNCHECKED_FIELDS: Final = "nothing checks these logged fields"
REAL_TIME: Final = Detail(
    "the order of events is causal, from the traces; real time between clients is checked on their histories alone"
)


@dataclass(frozen=True, slots=True)
class Options:
    """The settings with which `verify` checks a run.

    If `resume` or `checkpoint` is given, the run is checked as a piece of a longer run. `is_brief` and `session` save
    time if there are many runs, and never change the status of a verdict.

    Attributes:
        manifest: The manifest that maps events to the spec, or None to choose one from the run.
        tlc_jar: The tla2tools.jar to use, or None for the default.
        jvms: The number of TLCs that run at once. The default is one for each core or cluster thread, or 1 with a
            session.
        timeout_s: The time limit for each run of TLC, or None for no limit.
        order_seed: A seed that selects a random order of events among those that respect causality.
        cluster: The address of a Dask scheduler whose workers run TLC instead of this machine.
        libraries: Folders and jars to search for modules before the manifest's own libraries.
        since_ms: A time in milliseconds since 1970. Only keys with an event from then on are replayed.
        resume: The checkpoint file from which to continue.
        checkpoint: The file to which the new checkpoint is written, unless the piece could not be checked.
        more_dirs: The trace folders or logs of further nodes.
        is_brief: Whether a refusal names only its first false condition, and the verdict lists neither
            unconstrained fields nor actions.
        session: A cache that supplies TLC and the manifests, in place of `tlc_jar`, `cluster` and `libraries`.
        varies_fields: Whether to try the logged fields with other values, if the manifest asks for that.
        specs: The request for the run's own copies of its specs, or for the current ones. Without it and without
            `manifest`, a run that has recorded other specs than the current ones gets no verdict.
        is_for_harness: Whether the caller checks the run's history and the problems in its run.json by itself.
    """

    manifest: Path | None = None
    tlc_jar: Path | None = None
    jvms: int | None = None
    timeout_s: float | None = None
    order_seed: int | None = None
    cluster: str | None = None
    libraries: tuple[Path, ...] = ()
    since_ms: int | None = None
    resume: Path | None = None
    checkpoint: Path | None = None
    more_dirs: tuple[Path, ...] = ()
    is_brief: bool = False
    session: Session | None = None
    varies_fields: bool = True
    specs: WhichSpecs | None = None
    is_for_harness: bool = False


def verify(run_dir: Path, options: Options, notify: Callable[[str], None] = lambda stage: None) -> Verdict:
    """Check a run's traces against their TLA+ spec and its history against its model, and return the verdict.

    Errors are not raised. Their messages go into the verdict's `reasons`, and the run is then not accepted. The verdict
    includes the checks of the run's earlier parts, which are in `earlier/`.

    Args:
        run_dir: A run directory, a folder of trace files, or a log that the manifest describes.
        notify: A function that is called with the name of each stage as the stage begins.
    """
    verdict = _verify_part(run_dir, options, notify)
    for part in () if options.resume or options.checkpoint or verdict.is_incompatible else earlier_parts(run_dir):
        earlier = _verify_part(part, options, notify)
        note = f"the part {part.relative_to(run_dir)} is included in this verdict; by itself it is {earlier.status}"
        verdict = verdict.extended(*earlier.checks, notes=[Detail(note)])
    return verdict


def _verify_part(run_dir: Path, options: Options, notify: Callable[[str], None]) -> Verdict:
    verification = _Verification(run_dir, options, notify)
    try:
        for directory in (run_dir, *options.more_dirs):
            require_regular_files(directory)
        if options.more_dirs and not all(map(_has_only_traces, (run_dir, *options.more_dirs))):
            raise CannotCheck("several directories must be the trace folders of one cluster; check runs one at a time")
        with (
            chosen_specs(run_dir, options.manifest, options.specs, options.more_dirs, options.libraries) as specs,
            _replayer(options) as (tool, jvms),
        ):
            verification.run(specs, tool, jvms)
    except Incompatible as error:
        verification.checks = [Check(COMPATIBILITY, reasons=[str(error)])]
    except CannotCheck as error:
        verification.checks.append(Check(TRACE, reasons=[str(error)]))
    except Exception as error:  # the command must still print a verdict, and write its JUnit report
        verification.checks.append(Check(TRACE, reasons=[unexpected(error)]))
    return verification.verdict()


def check_traced_history(run: TracedRun, model_name: str) -> list[Check]:
    """Check the client history of a run that also has traces against the named model, and return the model's checks.

    Errors are not raised. If the model is unknown or fails, the result is a single "unchecked" check with the reason.
    """
    try:
        checks = find_model(model_name).check_run(run)
        if not isinstance(checks, list) or not checks or not all(isinstance(each, Check) for each in checks):
            raise CannotCheck(f"check_run of the model {model_name} returned {checks!r}; return a list of Check")
    except CannotCheck as error:
        return [Check(HISTORY, reasons=[str(error)])]
    except (Exception, SystemExit) as error:  # the model may be a user's, whose exit code would look like a verdict
        return [Check(HISTORY, reasons=[f"the model {model_name} failed: {unexpected(error)}"])]
    return checks


class _Verification:
    """The verification of one run in progress. Results are collected as they come, so that an error loses none."""

    def __init__(self, run_dir: Path, options: Options, notify: Callable[[str], None]) -> None:
        self.checks: list[Check] = []
        self._run_dir = run_dir
        self._options = options
        self._notify = notify
        self._began_s = time.monotonic()
        self._run_file = RunFile()
        self._installed: Path | None = None
        self._notes: list[str] = []
        self._details = ReplayDetails()
        self._scope = Scope()
        self._inputs = _InputsRead(run_dir)
        self._required: list[str] = []
        self._stages: dict[str, float] = {}

    def run(self, specs: ChosenSpecs, tool: tlc.Replayer, jvms: int) -> None:
        """Run all checks. Raises CannotCheck."""
        if isinstance(tool, tlc.Tool):  # a cluster's workers report theirs with each outcome
            self._scope = Scope([tool.release])
        options = self._options
        self._installed = specs.installed
        self._notes += specs.notes
        manifest = self._manifest(specs.manifest)
        if options.more_dirs and (options.resume or options.checkpoint):
            raise CannotCheck("a piece of a run must be in one directory; give only that")
        self._details.spec = manifest.name
        self._required = list(_required_actions(manifest))
        self._read_run_file(manifest)
        if options.resume or options.checkpoint:
            self._check_piece(manifest, tool, jvms)
            return
        traces = self._load(manifest)
        self._notes += traces.notes
        self._inputs.add(manifest, traces)
        with self._stage("order"):
            behaviours = self._behaviours(traces, manifest)
        if not self._is_from_harness:
            require_every_node(traces, manifest, self._run_file.nodes)
            if manifest.has_unlogged_steps:  # they may be all that a node does
                self._notes += unheard_nodes(traces, manifest)
            else:
                self.checks.append(Check(TRACE, reasons=list(unheard_nodes(traces, manifest))))
        with self._replay(manifest, traces, tool, jvms) as replay:
            self._start(replay, behaviours)
            with self._stage("history"):
                self._check_history(manifest, traces)
            replayed = self._finish(replay)
            if not (replayed.refused or replayed.reasons or replay.broken_rules):
                with self._stage("scope"):
                    reasons = mapping_gaps.without_progress(replay, self._scope.specs[-1].actions)
                    self.checks.append(Check(TRACE, reasons=list(reasons)))
                self._notes += _notes_on_mapping(manifest, self._scope.specs[-1].unconstrained)
        self._replay_others(manifest, traces, tool, jvms)

    def verdict(self) -> Verdict:
        """Return the verdict from the checks that have been made so far."""
        stages = {**self._stages, "total": round(time.monotonic() - self._began_s, 3)}
        name = self._run_file.id or self._run_dir.resolve().name
        verdict = Verdict(
            run=name,
            checks=[],
            notes=self._notes,
            inputs=self._inputs.summary(),
            replay=self._details,
            scope=self._scope,
            stages=stages,
        )
        return verdict.extended(*sorted(self.checks, key=lambda check: check.name == RUN)).requiring(self._required)

    @property
    def _is_from_harness(self) -> bool:
        """Whether a harness has gathered the run's files, and has chosen what checks them."""
        return bool(self._run_file.release or self._run_file.history_checked_by)

    @contextmanager
    def _stage(self, name: str) -> Iterator[None]:
        self._notify(name)
        began_s = time.monotonic()
        try:
            yield
        finally:
            self._stages[name] = round(self._stages.get(name, 0.0) + time.monotonic() - began_s, 3)

    def _manifest(self, file: Path) -> Manifest:
        if session := self._options.session:
            return session.manifest(file)
        return manifests.read(file, self._options.libraries, self._options.tlc_jar)

    def _load(self, manifest: Manifest) -> Traces:
        with self._stage("load"):
            return read_traces(self._run_dir, manifest, self._options.more_dirs)

    def _read_run_file(self, manifest: Manifest) -> None:
        run = self._run_file = RunFile.read(self._run_dir)
        if self._options.is_for_harness:
            run = self._run_file = RunFile(run.id, history_checked_by="the workload's model")
        if manifest.log is None and not (self._run_dir / "run.json").is_file():
            self._notes.append(
                "there is no run.json, so nothing shows that the records are complete, or how the run ended"
            )
        inadequate = run.inadequate or ([] if run.adequate else ["no reason given"])
        self.checks.append(run_check(run.problems, (f"the run is inadequate: {reason}" for reason in inadequate)))
        self._notes += run.unchecked

    def _check_piece(self, manifest: Manifest, tool: tlc.Replayer, jvms: int) -> None:
        options = self._options
        if options.since_ms is not None or options.order_seed is not None:
            raise CannotCheck("--since-ms and --seed-order are for whole runs; leave them out with a checkpoint")
        with self._stage("load"):
            before = ReplayCheckpoint.read(options.resume) if options.resume else None
            piece = Piece(self._run_dir, manifest, self._run_file.nodes, before)
        self._notes.append(f"this is a piece of a run: only its traces were checked, and only against {manifest.name}")
        self._details.skipped_events = piece.skipped
        if piece.skipped:
            self._notes.append(f"{piece.skipped:,} events were skipped: their keys are too busy or not followed")
        with self._replay(manifest, piece, tool, jvms) as replay:
            self._start(replay, piece.behaviours)
            replayed = self._finish(replay)
        if options.checkpoint and not replayed.reasons:
            with self._stage("checkpoint"):
                piece.advance(replayed.ends).write(options.checkpoint)

    def _behaviours(self, traces: Traces, manifest: Manifest) -> list["array[int]"]:
        self._notes += _notes_on_search(manifest, traces)
        behaviours, since_ms = behaviours_of(traces, manifest, self._options.order_seed), self._options.since_ms
        if since_ms is not None:
            behaviours = only_since(traces, behaviours, since_ms)
            self._notes.append(f"only keys with an event at time_ms {since_ms} or later were replayed")
        if not any(behaviours):
            what = manifest.name + ("" if since_ms is None else " in that time")
            raise CannotCheck(f"{self._run_dir}: the traces have no event of {what}, {NOTHING_TO_CHECK}")
        return behaviours

    def _check_history(self, manifest: Manifest, traces: Traces) -> None:
        if not manifest.history:
            file = self._run_dir / HISTORY_FILE
            is_intended = manifest.history == "" or self._is_from_harness or self._run_file.traces_only
            if not is_intended and file.is_file() and file.stat().st_size and file not in traces.writers:
                advice = f'set `history` in {manifest.path} to a consistency model, or to "" to check only the traces'
                self.checks.append(Check(HISTORY, reasons=[f"nothing checks {file}; {advice}"]))
            note = "the manifest names no check of clients' histories, so none was made"
            self._notes.append(Detail(note) if self._run_file.history_checked_by else note)
            return
        run = TracedRun(self._run_dir, manifest, traces)
        model = str(
            manifest.path.parent / manifest.history if manifest.history.endswith(FILE_SUFFIXES) else manifest.history
        )
        if by := self._run_file.history_checked_by:
            self._notes.append(f"the history was not checked here: run.json says that {by} did so during the run")
            self._check_stops(manifest, traces)
        elif self._run_file.traces_only and not (self._run_dir / HISTORY_FILE).exists():
            self._notes.append("run.json says that the run has only traces, so no history of clients was checked")
            self._check_stops(manifest, traces)
        elif manifest.log is None and _has_only_traces(self._run_dir):
            self._notes.append("there are only traces, so no client history was checked")
        elif isinstance(included_model(model), ModelOfOneRelease) and (reason := other_release(self._run_dir)):
            self.checks.append(Check(HISTORY, reasons=[f"the model {model} is for this release, but {reason}"]))
            return
        else:
            self.checks += check_traced_history(run, model)
            self._notes.append(REAL_TIME)
            if not self._run_file.operations and (self._run_dir / "run.json").is_file():
                self._notes.append("run.json counts no operations, so nothing shows that the history is complete")
            return
        self._notes += find_model(model).left_unchecked(run)

    def _check_stops(self, manifest: Manifest, traces: Traces) -> None:
        """Check that each node that ended cleanly has traced its stop. Beside a log, its own trace has that event."""
        of_nodes = next((other for other in manifest.also if not other.log), None)
        if manifest.log and of_nodes and self._run_file.stopped:
            traces = read_traces(self._run_dir, self._for_node_traces(of_nodes))
        self.checks.append(run_check(unstopped(self._run_file, traces)))

    def _replay_others(self, manifest: Manifest, traces: Traces, tool: tlc.Replayer, jvms: int) -> None:
        """Replay each manifest of `also` for which the run has events, if necessary without a canary."""
        for other in manifest.also:
            if manifest.log and not other.log:
                if is_trace_folder(self._run_dir / "traces"):
                    self._replay_also(self._for_node_traces(other), tool, jvms)
                continue
            # The reader of a log drops the records that its manifest ignores.
            loaded = self._load(other) if other.log else None
            own = traces if loaded is None else loaded
            if own.of_kinds({canary.event for canary in other.canaries} or other.kinds):
                self._replay_also(other, tool, jvms, loaded)
            elif own.of_kinds(other.kinds.keys() - manifest.kinds.keys() - {manifest.start and manifest.start.event}):
                self._replay_also(replace(other, canaries=()), tool, jvms, loaded)
            elif other.log and not (other.silent_nodes or self._is_from_harness):
                reason = (
                    f"{other.path} is in `also`, but would replay nothing; correct its [log], events or canaries, "
                    "or set silent_nodes = true there if a run may have none"
                )
                self.checks.append(Check(TRACE, reasons=[reason]))

    def _for_node_traces(self, named: Manifest) -> Manifest:
        """Return `named`, or the manifest that extends it if the traces need that, as after a change of members."""
        file = recognised_manifest(self._run_dir, (), self._installed)
        return self._manifest(file) if file and manifests.extends(file, named.path) else named

    def _replay_also(self, manifest: Manifest, tool: tlc.Replayer, jvms: int, loaded: Traces | None = None) -> None:
        """Replay the same run against another spec. `loaded` has the events of that manifest, if they were read."""
        self._details.spec += f" and {manifest.name}"
        traces = self._load(manifest) if loaded is None else loaded
        self._inputs.add(manifest, traces)
        with self._replay(manifest, traces, tool, jvms) as replay:
            self._start(replay, behaviours_of(traces, manifest, self._options.order_seed))
            self._finish(replay)
        self._replay_others(manifest, traces, tool, jvms)

    def _replay(self, manifest: Manifest, traces: Traces, tool: tlc.Replayer, jvms: int) -> Replay:
        session = self._options.session
        driver = session.driver(manifest) if session else None
        manifest = manifest if self._options.varies_fields else replace(manifest, vary_fields=False)
        return Replay(manifest, traces, tool, jvms=jvms, timeout_s=self._options.timeout_s, driver=driver)

    def _start(self, replay: Replay, behaviours: list["array[int]"]) -> None:
        mapping_gaps.require_nodes(replay)
        self.checks.append(
            Check(TRACE, reasons=list(mapping_gaps.unchecked(replay)), observations=sum(map(len, behaviours)))
        )
        self._details.traces += sum(map(bool, behaviours))
        with self._stage("pack"):
            replay.start(behaviours)

    def _finish(self, replay: Replay) -> Replayed:
        with self._stage("replay"):
            replayed = replay.finish()
        _add_details(self._details, replay, replayed)
        self._notes += replayed.notes
        self.checks.append(Check(TRACE, reasons=list(replayed.reasons)))
        with self._stage("scope"):
            self._scope = _extended_scope(self._scope, replay, replayed, self._options.is_brief)
        with self._stage("explain"):
            in_full = 0 if self._options.is_brief else EXPLAINED_MAX
            self.checks.append(Check(TRACE, _refusals(replay, replayed, in_full, self._notes)))
        return replayed


class _InputsRead:
    """The files, nodes and ignored lines of a run, collected from each manifest that is replayed."""

    def __init__(self, run_dir: Path) -> None:
        self._folder = run_dir.parent if run_dir.is_file() else run_dir
        self._nodes: set[str] = set()
        self._ignored: dict[tuple[Path, ...], Counter[str]] = {}

    def add(self, manifest: Manifest, traces: Traces) -> None:
        if manifest.log is None or manifest.log.node:
            self._nodes.update(*traces.writers.values())
        files, ignored = tuple(traces.writers), Counter(traces.ignored)
        self._ignored[files] = self._ignored.get(files, ignored) & ignored  # unless one of the specs has replayed it

    def summary(self) -> Inputs:
        paths = dict.fromkeys(path for files in self._ignored for path in files)
        names = (path.relative_to(self._folder) if path.is_relative_to(self._folder) else path for path in paths)
        ignored = sum(self._ignored.values(), Counter[str]())
        return Inputs(tuple(map(str, names)), tuple(sorted(self._nodes)), dict(sorted(ignored.items())))


@contextmanager
def _replayer(options: Options) -> Iterator[tuple[tlc.Replayer, int]]:
    """Yield the local or remote runner of TLC that the options select, and the number of TLCs to run at once."""
    if options.session:
        yield options.session.tool, options.jvms or 1
        return
    if options.cluster is None:
        yield tlc.locate(options.tlc_jar), options.jvms or os.cpu_count() or 1
        return
    if options.tlc_jar is not None:
        raise CannotCheck(
            "--tlc-jar is a file of this machine, and on a cluster each worker has a TLC of its own: the file that its "
            f"${tlc.JAR_VARIABLE} names, or the one that pip installed there; leave one of the two options out"
        )
    from checker.support.dask_cluster import connect
    from checker.tla.cluster_tlc import ClusterTlc

    with connect(options.cluster) as cluster:
        yield ClusterTlc(cluster), options.jvms or cluster.threads


def _required_actions(manifest: Manifest) -> Iterator[str]:
    yield from (f"{manifest.name}.{action}" for action in manifest.required_actions)
    for other in manifest.also:
        yield from _required_actions(other)


def _has_only_traces(directory: Path) -> bool:
    """Return whether no harness has recorded a run here. A recorded run that has lost its history gets no verdict."""
    return not any((directory / name).exists() for name in ("run.json", HISTORY_FILE))


def _notes_on_search(manifest: Manifest, traces: Traces) -> Iterator[str]:
    """Yield notes on the freedom that the manifest gives TLC, or that a clock may need."""
    if manifest.unlogged:
        yield f"TLC may guess up to {counted(manifest.unlogged.bound, 'unlogged step')} before each event"
    if pending := traces.intervals and traces.intervals.pending(traces.intervals.order):
        yield f"{counted(pending, 'event')} had no end, and may have been left out"
    if manifest.log and manifest.log.format == "history":
        return
    if delayed := traces.intervals and traces.intervals.delayed:
        first = traces.place(delayed[0])
        yield f"the time of {counted(len(delayed), 'event')} contradicts a cause or an earlier line, first at {first}"
    if traces.open_order:
        yield "the times leave the order of some events open, and any order that fits is accepted"
        if len(traces.keys) > 1:
            yield "each key may have an order of its own, so nothing checks that one order fits all keys"
    if manifest.order.by == "clock" and not manifest.order.uncertainty and len(traces.nodes) > 1:
        yield "the nodes' clocks are taken to be exact, so skew can refuse a correct run; see order.uncertainty"


def _notes_on_mapping(manifest: Manifest, found: Unconstrained) -> Iterator[str]:
    """Yield notes on the logged fields that nothing has checked, and on the file of a spec that may be in a library."""
    if (manifest.spec or manifest.log) and (fields := sorted((*found.unread_fields, *found.ineffective_fields))):
        yield f"{UNCHECKED_FIELDS}: {listed(fields)}"
    if manifest.spec and manifest.libraries and (file := manifest.file(f"{manifest.spec.module}.tla")).is_file():
        yield Detail(f'the spec "{manifest.name}" is {file}')


def _add_details(details: ReplayDetails, replay: Replay, replayed: Replayed) -> None:
    is_tried = replay.manifest.canaries and not replayed.is_stopped
    earlier = details.canary if details.coverage else True
    details.canary = replayed.canary and earlier and (True if is_tried else None)
    details.distinct_states += replayed.distinct
    details.expected_states += replayed.expected
    details.has_branched |= replayed.distinct > replayed.expected and not replayed.reasons
    details.collision = details.collision or replayed.collision
    for action, branches in replay.coverage.table().items():
        # Two specs of one run may have actions with the same name.
        details.coverage[f"{replay.manifest.name}.{action}" if action in details.coverage else action] = branches
    details.never_taken = never_taken(details.coverage)


def _extended_scope(scope: Scope, replay: Replay, replayed: Replayed, is_brief: bool) -> Scope:
    releases = [*scope.tlc, *sorted(replayed.releases.difference(scope.tlc), key=str)]
    is_refused = bool(replayed.refused or replay.broken_rules)
    if replayed.reasons and not is_refused:
        return Scope(releases, scope.specs)  # nothing was checked for certain
    found = Unconstrained() if is_brief else unconstrained.find(replay, is_accepted=not is_refused)
    checks = msgspec.structs.replace(replay.driver.checks, assumptions=dict(replay.manifest.assumptions))
    skipped: dict[str, str] = (
        {} if replay.manifest.vary_fields else {"the effect of each field": Detail("vary_fields is false")}
    )
    if replay.manifest.has_unlogged_steps:
        skipped |= dict.fromkeys(guessed_actions(replay), GUESSED)
    if not (is_refused or replay.traces.is_piece) and (replay.manifest.required_actions or not is_brief):
        checks = msgspec.structs.replace(checks, actions=actions_taken(replay))
    if replay.traces.states:
        skipped["the initial states of resumed keys"] = "they are from the checkpoint"
        checks = msgspec.structs.replace(checks, covers_specification=False)
    checks = msgspec.structs.replace(checks, not_checked=checks.not_checked | skipped, unconstrained=found)
    return Scope(releases, [*scope.specs, checks])


def _refusals(replay: Replay, replayed: Replayed, in_full: int, notes: list[str]) -> list[Anomaly]:
    """Return an anomaly for each key that TLC or a rule on causes refused. If both did, the earlier event is used."""
    names = replay.traces.keys
    keys = sorted(replayed.refused.keys() | replay.broken_rules.keys(), key=names.__getitem__)
    if not keys:
        return []
    if 0 < in_full < len(keys):
        notes.append(
            Detail(f"{len(keys)} traces were refused; the first {in_full} are explained in full, the others briefly")
        )
    refused, prefixes = [], replay.accepted_prefixes(replayed)
    left = {key: len(replay.behaviour(key)) - length for key, length in prefixes.items()}
    behind = {key: left.pop(key) - 1 for key in keys}
    for key in keys:
        broken, place = replay.broken_rules.get(key), replayed.refused.get(key)
        if broken is not None and place is not None:
            if broken.position > place:
                broken = None
            elif broken.position < place:
                place = None
        abandoned = sum(left.pop(other, 0) for other in replayed.abandoned.get(key, ()))
        refused.append(
            RefusedKey(key, place, broken, behind[key] + abandoned, key in replayed.pruned and place is not None)
        )
    return explain(replay, refused, in_full)
