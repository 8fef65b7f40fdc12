"""The search of any plug-in: it repeats the saved scenarios, and then draws a short scenario from each seed.

Each run has only a few kinds of fault, so that those recur and combine (Groce et al., Swarm Testing, 2012). The seed
alone determines a scenario. Earlier results do not, so a search with a fixed seed always runs the same scenarios.
"""

import random
import shlex
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import count
from pathlib import Path
from typing import Final

from checker.verdict import Verdict, run_check
from checker.verdict.identity import Identity
from tracegen.clients.generators import chosen_generator
from tracegen.core.errors import HarnessError
from tracegen.core.nemesis import Capability
from tracegen.core.redaction import redacted
from tracegen.core.run_paths import RunPaths
from tracegen.core.scenario import Rotation, Scenario
from tracegen.core.system import System
from tracegen.faults.registry import NEMESES, OF_LINKS, PRESETS, declaration, may_follow_up
from tracegen.faults.schedule import FOR_S_MIN
from tracegen.runner.backends import check_backend, check_presets, default_backend
from tracegen.runner.scenario_file import relative_to, to_toml
from tracegen.search.scenario_run import ScenarioRun, plugin_digest
from tracegen.search.shrink import rerunning
from tracegen.search.strategy import Outcome, SearchSpace, ShrunkTest, Strategy
from tracegen.search.workers import Job
from tracegen.systems.loading import default_scenario, load, load_scenario

RUN_S: Final = 15.0
KINDS: Final = (1, 2, 2, 3, 3)
"""The numbers from which a run draws how many kinds of fault it has."""
OVERLAP: Final = 2
IN_TURN_SHARE: Final = 0.2
"""The share of runs in which faults do not overlap, except for follow-ups."""
FAULT_FACTORS: Final = (0.5, 1.0, 1.0, 1.5)
"""The factors from which a run draws how much longer than usual its faults last."""
TRIGGERED_SHARE: Final = 0.7
"""The share of runs in which further faults are aimed at trace events, if the plug-in has a manifest."""
EVENT_SHARE: Final = 0.6
"""The probability with which such a run may use a given kind of event. Among those, it favours the rare ones."""


class DrawnScenarios(Strategy):
    """The strategy that draws workloads, faults, triggers and options from what a plug-in declares.

    The constructor raises `HarnessError` if the plug-in or its backend does not support some part of `space`.
    """

    runs_per_core = 2  # real nodes spend most of a run waiting
    keeps = True
    needs_verdicts = True
    """Whether each run must get a verdict. A run that has tested too little is then repeated."""

    def __init__(self, system: System, space: SearchSpace) -> None:
        whole = default_scenario(system, space.faults, files=space.files or "")
        assert whole.rotation is not None
        self.faults = whole.rotation.faults
        self.backend = space.backend or default_backend(system)
        check_backend(self.backend, whole, system.own_faults())
        check_presets(system, self.faults)
        for entry in space.known:
            if unknown := entry.fault_kinds - {*NEMESES, *PRESETS, *system.own_faults()}:
                raise HarnessError(
                    f"the known finding {entry.identity} needs {min(unknown)!r}; name a fault as in --faults"
                )
        for workload in space.targets:
            chosen_generator(system, workload)
        self._system = system
        self._space = space
        self._runs: dict[str, ScenarioRun] = {}

    def saved_jobs(self) -> Sequence[Job[Outcome]]:
        folder, jobs = self._system.scenarios, []
        for number, file in enumerate(sorted(folder.rglob("*.toml")), start=1):
            _, scenario = load_scenario(str(file), self._system.source, self._space.options)
            jobs.append(self._job(f"saved-{number}-{file.stem}", scenario))
        return jobs

    def drawn_jobs(self) -> Iterator[Job[Outcome]]:
        for seed in count(self._space.seed):
            scenario = self.draw(seed)
            yield self._job(f"{scenario.name}-{seed}", scenario)

    def draw(self, seed: int) -> Scenario:
        """Return the scenario of a seed. Raises `HarnessError` if the plug-in refuses the drawn options."""
        rng, space = random.Random(f"{seed}/search"), self._space
        drawn = {name: rng.choice(values) for name, values in self._system.variable_options.items()}
        system = load(self._system.source, {**drawn, **space.options}) if drawn else self._system
        workloads = space.targets or [each if isinstance(each, str) else each.name for each in system.workloads]
        tolerated = [kind for kind in self.faults if space.faults is not None or kind in system.faults]
        faults = _few_faults(tolerated, seed, rng)
        damages_files = any(declaration(kind).needs is Capability.FILES for kind in faults)
        has_triggers = rng.random() < TRIGGERED_SHARE and any(
            map(may_follow_up, set(faults) - set(system.own_faults()))
        )
        events = default_scenario(system).event_kinds() if has_triggers else ()
        scenario = default_scenario(
            system,
            faults,
            duration_s=RUN_S if space.seconds is None else space.seconds,
            fault_s=max(FOR_S_MIN, (space.fault_seconds or Rotation.for_s) * rng.choice(FAULT_FACTORS)),
            files=space.files if space.files and damages_files else "",
            overlap=1 if rng.random() < IN_TURN_SHARE else space.overlap or OVERLAP,
            when=[kind for kind in events if rng.random() < EVENT_SHARE],
            workload=rng.choice(workloads or [""]),
        )
        return replace(scenario, seed=seed)

    def outcome(self, name: str, result: Outcome | HarnessError) -> Outcome:
        if isinstance(result, HarnessError):
            result = Outcome(name, Verdict(checks=[run_check((), [redacted(str(result), self._system.options)])]))
        if result.result != "refused":
            del self._runs[name]
        return result

    def write_test(self, run: Path, identity: Identity, directory: Path) -> Path:
        scenario = relative_to(self._runs[run.name].scenario, directory)
        files = (directory / f"{run.name}{f'-{number}' if number > 1 else ''}.toml" for number in count(1))
        file = next(each for each in files if not each.exists())
        file.write_text(to_toml(replace(scenario, description=f"A search found: {identity}")), encoding="utf-8")
        return file

    def shrinking(self, run: Path, identity: Identity, test: Path) -> Job[ShrunkTest]:
        return Job(str(identity), partial(_shrink, self._runs[run.name], identity, test))

    def shrink_command(self, run: Path, identity: Identity) -> str:
        drawn = self._system.variable_options
        options = {
            name: value for name, value in self._runs[run.name].options.items() if value not in drawn.get(name, ())
        }
        sets = (word for name, value in options.items() for word in ("--set", f"{name}={redacted(value, options)}"))
        words = ["tracegen", "shrink", str(run), "--system", self._space.system, *sets, "--finding", str(identity)]
        return shlex.join(words)

    def _job(self, name: str, scenario: Scenario) -> Job[Outcome]:
        options = {**scenario.options, **self._space.options}
        run = self._runs[name] = ScenarioRun(
            name=name,
            plugin=self._system.source,
            digest=plugin_digest(load(self._system.source, options)),
            options=options,
            scenario=scenario,
            backend=self.backend,
            known=self._space.known,
            needs_verdict=self.needs_verdicts,
            keeps=self._space.keep,
        )
        return Job(name, run.execute)


def _few_faults(kinds: Sequence[str], seed: int, rng: random.Random) -> list[str]:
    """Draw a few kinds of fault that can share a run. Consecutive seeds have each kind in turn, so none is missed."""
    if not kinds:
        return []
    chosen, size = [kinds[seed % len(kinds)]], rng.choice(KINDS)
    # faults of links cannot overlap with each other, so those of nodes are preferred as partners
    for kind in sorted(kinds, key=lambda each: rng.random() * (3 if _is_of_links(each) else 1)):
        if len(chosen) < size and kind not in chosen and can_share_a_run([*chosen, kind]):
            chosen.append(kind)
    return rng.sample(chosen, len(chosen))


def _is_of_links(kind: str) -> bool:
    return kind in PRESETS and PRESETS[kind].nemesis in OF_LINKS


def can_share_a_run(kinds: Sequence[str]) -> bool:
    """Return whether one run can have all these faults. Its links use either packet filters or proxies."""
    return not {Capability.PACKET_FILTER, Capability.PROXIES} <= {declaration(kind).needs for kind in kinds}


def _shrink(run: ScenarioRun, identity: Identity, test: Path, runs: Path) -> ShrunkTest:
    rerun = rerunning.shrink_by_rerunning(
        RunPaths(runs / run.name), run.new_system, rerunning.TRIES, rerunning.BUDGET_S, finding=str(identity)
    )
    if not rerun.reduction.rate.failures:
        raise HarnessError("the smaller scenario did not fail again")
    rerun.write(test)
    return ShrunkTest(test, {identity}, rerun.summary())
