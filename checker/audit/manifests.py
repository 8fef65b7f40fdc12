"""Audits a manifest on runs that it accepts. The manifest's trace module may be generated or hand-written."""

import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from checker.audit.guards import ALONG_PATH, Guards
from checker.errors import CannotCheck
from checker.replay.actions_taken import actions_taken, guessed_actions
from checker.replay.driver import IN_NEXT, Driver, driver_of
from checker.replay.replay import Replay
from checker.replay.unconstrained import logged_fields
from checker.replay.variation.changes import Change, Sampling
from checker.replay.variation.engine import Engine
from checker.replay.variation.gaps import AUDIT, NOT_ACCEPTED, Findings
from checker.replay.variation.replays import RunSubject
from checker.run.provenance.choice import current_manifest
from checker.run.run_file import manifest_of
from checker.support.progress import Notify
from checker.support.untrusted import require_regular_files
from checker.tla import tlc, tlc_config
from checker.tla.libraries import write_modules
from checker.trace import manifest as manifests
from checker.trace.behaviours import behaviours_of, read_traces
from checker.trace.manifest import Manifest
from checker.verdict import TRACE, Check, ReplayDetails, Verdict
from checker.verdict.scope import Scope, counted
from checker.verify import Options

SAMPLING: Final = Sampling(sites=40, following=20, events=1_200)
UNBATCHED_SAMPLING: Final = SAMPLING._replace(sites=3)


def audit_runs(
    runs: Sequence[Path], waivers: Mapping[str, str], options: Options, notify: Notify = lambda stage: None
) -> Verdict:
    """Audit one manifest on runs or logs, and return the verdict. Errors go into its `reasons`.

    Of `options`, only `manifest`, `tlc_jar`, `libraries`, `timeout_s` and `session` apply.
    """
    name = str(runs[0]) if len(runs) == 1 else counted(len(runs), "run")
    try:
        for run in runs:
            require_regular_files(run)
        audit = _Audit(_manifest(runs[0], options), options, notify)
        for run in runs:
            audit.add(run)
    except CannotCheck as error:
        return Verdict(run=name, checks=[Check(AUDIT, reasons=[str(error)])])
    others = ", ".join(each.name for each in audit.manifest.also)
    return Verdict(
        run=name,
        checks=[Check(TRACE, observations=audit.events), audit.findings().check(waivers)],
        notes=[f"the manifests under `also` need audits of their own: {others}"] if others else [],
        replay=ReplayDetails(spec=audit.manifest.name, canary=None),
        scope=Scope([audit.tool.release], [audit.driver.checks]),
    )


def _manifest(run: Path, options: Options) -> Manifest:
    """Read the manifest to audit. If the run's own manifest has it under `also`, it ignores the others' events."""

    def family(manifest: Manifest) -> Iterator[Manifest]:
        yield manifest
        for other in manifest.also:
            yield from family(other)

    file = current_manifest(run, options.manifest)
    with suppress(CannotCheck):  # a run need not have a manifest of its own
        for each in family(manifests.read(manifest_of(run), options.libraries, options.tlc_jar)):
            if each.path.resolve() == file.resolve():
                return each
    return manifests.read(file, options.libraries, options.tlc_jar)


def _has_constants_from_traces(driver: Driver) -> bool:
    """Return whether the spec's constants are computed from events, so that one altered trace could affect another."""
    values = (
        driver.source.named(each.removeprefix("<-").strip()) for each in tlc_config.assignments(driver.config).values()
    )
    return any(
        each.operator in ("Traces", "TraceStarts") for each in driver.source.behind(*(v for v in values if not v.level))
    )


class _Audit:
    """The audit of a manifest in progress. Each run is asked only about what the earlier runs have left open."""

    def __init__(self, manifest: Manifest, options: Options, notify: Notify) -> None:
        self.manifest = manifest
        self.tool = options.session.tool if options.session else tlc.locate(options.tlc_jar).with_resident()
        self.driver = driver_of(manifest)
        self.events = 0
        self._timeout_s = options.timeout_s
        self._engine = Engine(notify)
        source = self.driver.source
        self._guards = Guards(source, [source.named(kind.replay) for kind in manifest.kinds.values()])
        self._guards_failure = ""
        self._kinds: set[str] = set()
        self._actions: list[dict[str, bool | None]] = []
        self._guessed: list[str] = []

    def add(self, run: Path) -> None:
        """Audit the manifest on one more run. Raises CannotCheck unless the run is accepted."""
        self._engine.notify(f"replaying {run}")
        traces = read_traces(run, self.manifest)
        behaviours = behaviours_of(traces, self.manifest)
        if not any(behaviours):
            raise CannotCheck(f"{run}: the traces have no event of {self.manifest.name}; leave this run out")
        with Replay(self.manifest, traces, self.tool, jvms=1, timeout_s=self._timeout_s, driver=self.driver) as replay:
            replay.start(behaviours)
            replayed = replay.finish()
            if replayed.refused or replay.broken_rules or replayed.reasons:
                raise CannotCheck(f"{run}: {NOT_ACCEPTED}")
            self.events += sum(map(len, behaviours))
            self._kinds.update(traces.kind_of(index) for each in behaviours for index in each)
            self._actions.append(actions_taken(replay))
            self._guessed = guessed_actions(replay)
            self._watch_guards(replay)
            is_batched = not _has_constants_from_traces(self.driver)
            subject = RunSubject(replay, SAMPLING if is_batched else UNBATCHED_SAMPLING, is_batched=is_batched)
            self._engine.run(subject, lambda change: change.path != self.manifest.split_by)
        _, undeclared = logged_fields(self.manifest, traces)
        self._engine.known.update(Change(kind, "field", path) for kind, path in undeclared)

    def findings(self) -> Findings:
        """Return the gaps that no run has closed."""
        found = self._engine.findings()
        found.add("unseen", (kind for kind in self.manifest.kinds if kind not in self._kinds))
        for kind in sorted(self._kinds - {each.kind for each in self._engine.known if each.sort == "drop"}):
            found.undecided[f"event {kind}"] = "it occurs only late in long traces; add a shorter run"
        found.add("guess", self._guessed)
        found.add_actions(self._actions)
        if self._guards_failure:
            found.undecided["guard"] = self._guards_failure
        else:
            found.add("guard", self._guards.unexercised())
        return found

    def _watch_guards(self, replay: Replay) -> None:
        """Replay a run without the comparison with Next, which evaluates guards of its own, as invariants do."""
        texts, is_search = self._guards.watching(self.driver.source.texts), replay.driver.is_search
        config = tlc_config.without(replay.driver.config, "INVARIANT", "PROPERTY")
        definitions = "AnyStep__(e__) == TRUE\n"
        if is_search and (own := replay.driver.behaviour):
            definitions += f"{ALONG_PATH}View__ == {own.view}"
            config = f"{replay.driver.pruning}INIT Init__ NEXT Next__ VIEW View__ CONSTRAINT Report__\n"
            config += "CONSTANT TraceBegin <- Begin__ TraceStepKept = TRUE\n"
        config += f"CONSTANT {IN_NEXT} <- AnyStep__\n" if self.manifest.spec else ""
        driver = replace(replay.driver, module=texts[self.manifest.trace_module], config=config)
        with tempfile.TemporaryDirectory(prefix="audit-") as scratch:
            folder = write_modules(texts, Path(scratch))
            manifest = replace(self.manifest, modules=folder, libraries=self.manifest.search_path)
            with Replay(
                manifest, replay.traces, self.tool, jvms=1, timeout_s=self._timeout_s, driver=driver
            ) as watched:
                packer, behaviours = watched.packer, map(replay.behaviour, range(len(replay.traces.keys)))
                packed = [packer.pack(key, own, packer.records(own)) for key, own in enumerate(behaviours) if own]
                outcome, _ = watched.run_beside(packed, "TraceGuards", definitions, "")
        self._guards.record(outcome.printed, is_along_path=is_search)
        self._guards_failure = self._guards_failure or outcome.error or ""
